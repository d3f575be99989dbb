//! The watchers of a stream, in groups of neighbouring keys. A group stays encoded until something
//! concerns it, and the stream waits for one range of keys for each.

use balsa_sdk::{Status, Value};

use crate::span::{Span, ZERO};
use crate::v1::{Removal, State, WatchStream, Watcher, WatcherGroup, Watchers};

const GROUPS_MAX: usize = 64;
/// Groups are formed anew when one of so many watchers is new.
const REGROUP_SHARE: usize = 32;

impl Watcher {
    pub(super) fn span(&self) -> Span<'_> {
        Span::new(&self.key, &self.range_end)
    }
}

impl WatcherGroup {
    pub(super) fn span(&self) -> Span<'_> {
        Span::new(&self.key, &self.range_end)
    }

    pub(super) fn open(&self) -> Result<Vec<Watcher>, Status> {
        let mut watchers = Watchers::from_stored(self.watchers.clone())?.all;
        watchers.iter_mut().for_each(|watcher| watcher.next = watcher.next.max(self.next));
        Ok(watchers)
    }

    fn ids(&self) -> impl ExactSizeIterator<Item = i64> {
        self.ids.as_chunks().0.iter().copied().map(i64::from_le_bytes)
    }
}

impl From<Vec<Watcher>> for WatcherGroup {
    fn from(all: Vec<Watcher>) -> Self {
        let ends: Option<Vec<_>> = all.iter().map(|watcher| watcher.span().end()).collect();
        Self {
            key: all.iter().map(|watcher| &watcher.key).min().unwrap_or(&ZERO).clone(),
            range_end: ends.and_then(|ends| ends.into_iter().max()).unwrap_or(ZERO.clone()),
            next: all.iter().map(|watcher| watcher.next).min().unwrap_or(i64::MAX),
            latest_start: all.iter().map(|watcher| watcher.start_revision).max().unwrap_or(0),
            ids: all.iter().flat_map(|watcher| watcher.id.to_le_bytes()).collect(),
            watchers: Watchers { all }.to_stored().into(),
        }
    }
}

impl WatchStream {
    /// The first revision that a watcher needs.
    pub(super) fn next(&self) -> i64 {
        self.groups.iter().map(|group| group.next).min().unwrap_or(i64::MAX)
    }

    /// The last revision up to which all changes are written that its watchers need.
    pub(super) fn complete(&self, state: &State) -> i64 {
        let is_needed = |removal: &&Removal| {
            self.groups.iter().any(|it| it.next <= removal.revision && removal.overlaps(it.span()))
        };
        state.removals.iter().find(is_needed).map_or(state.revision, |it| it.revision - 1)
    }

    pub(super) fn has(&self, id: i64) -> bool {
        self.group_of(id).is_some()
    }

    pub(super) fn new_id(&mut self) -> i64 {
        while self.has(self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    pub(super) fn add(&mut self, watcher: Watcher) -> Result<(), Status> {
        self.added += 1;
        let count: usize = self.groups.iter().map(|group| group.ids().len()).sum();
        if self.added as usize * REGROUP_SHARE <= count {
            let place = self.groups.iter().rposition(|group| group.key <= watcher.key);
            let group = &mut self.groups[place.unwrap_or(0)];
            let mut watchers = group.open()?;
            watchers.push(watcher);
            *group = watchers.into();
            return Ok(());
        }
        let mut all = Vec::with_capacity(count + 1);
        for group in &self.groups {
            all.extend(group.open()?);
        }
        all.push(watcher);
        all.sort_by(|a, b| a.key.cmp(&b.key));
        let groups = all.chunks(all.len().div_ceil(GROUPS_MAX));
        (self.groups, self.added) = (groups.map(|group| group.to_vec().into()).collect(), 0);
        Ok(())
    }

    /// Returns whether there was such a watcher.
    pub(super) fn remove(&mut self, id: i64) -> Result<bool, Status> {
        let Some(place) = self.group_of(id) else { return Ok(false) };
        let mut watchers = self.groups.remove(place).open()?;
        watchers.retain(|watcher| watcher.id != id);
        if !watchers.is_empty() {
            self.groups.insert(place, watchers.into());
        }
        Ok(true)
    }

    fn group_of(&self, id: i64) -> Option<usize> {
        self.groups.iter().position(|group| group.ids().any(|own| own == id))
    }
}
