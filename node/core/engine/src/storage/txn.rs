//! What a command sees and writes: the state, under the writes of the command itself.
//!
//! These are merged into the state if the command succeeds, and dropped if it fails. The state is
//! this transaction's own copy until it is published, so the merge changes it in place.

use std::mem::take;

use super::keys::Key;
use super::memory::{Gaps, Hashed, Read, RowCache, Savepoint};
use super::{Error, ModuleState, Overlay, ReadView, Visit, keys};
use crate::wasm::{HostFault, State};

/// One in so many searches that miss in the file also looks how far the gap reaches. That saves the
/// search for each later row of an import or a history, and is wasted on scattered keys. It is a
/// prime number, so that each of the few keys that all commands miss gets its turn.
const MISSES_PER_GAP: u64 = 13;

/// The state after the last command, and the writes of the running one.
#[derive(Debug)]
pub struct Txn {
    pub(super) view: ReadView,
    pub(super) command: Overlay,
    pub(super) known: Known,
}

/// What a transaction keeps from one command to the next, to save work.
#[derive(Debug, Default)]
pub(super) struct Known {
    /// Some rows of the view.
    cache: RowCache,
    /// Some ranges without rows in the view's file, whatever was changed since.
    pub(super) file_gaps: Gaps,
    /// How many searches in the file have found no row.
    misses: u64,
    /// Ranges without rows in the view, each from the start of a scan up to its first row. Deleted
    /// rows stay until the next checkpoint, and each scan of a queue would step over them.
    pub(super) queue_heads: Gaps,
    /// Memory for a module's key with its prefix.
    pub(super) full_key: Vec<u8>,
}

/// A stored key, and its value if it has one.
pub type OwnedRow = (Vec<u8>, Option<Vec<u8>>);

impl Txn {
    /// Nothing written yet over `view`.
    pub fn new(view: ReadView) -> Self {
        Self::with_row_cache(view, 0)
    }

    /// The same, for one that lasts. It keeps so many bytes of the rows that modules read.
    pub(crate) fn with_row_cache(view: ReadView, bytes: usize) -> Self {
        let known = Known { cache: RowCache::new(bytes), ..Known::default() };
        Self { view, command: Overlay::default(), known }
    }

    /// Begins anew over another state.
    pub(crate) fn restart(&mut self, view: ReadView) {
        *self = Self::with_row_cache(view, self.known.cache.bytes_max());
    }

    /// The state without the running command's writes.
    pub fn view(&self) -> &ReadView {
        &self.view
    }

    /// The value under `key`, as the running command sees it.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        match self.command.get(Hashed::new(key)) {
            Some(value) => Ok(value.map(<[u8]>::to_vec)),
            None => self.view.get(key),
        }
    }

    /// The length of the value under `key`, as the running command sees it.
    pub fn value_len(&self, key: &[u8]) -> Result<Option<usize>, Error> {
        match self.command.get(Hashed::new(key)) {
            Some(value) => Ok(value.map(<[u8]>::len)),
            None => self.view.value_len(key),
        }
    }

    /// Whether `key` has a row, as the running command sees it. Uses and extends what is [`Known`].
    pub(super) fn read(&mut self, key: &[u8], read: &mut Read<'_>) -> Result<bool, Error> {
        let key = Hashed::new(key);
        if let Some(value) = self.command.get(key) {
            return Ok(value.map(read).is_some());
        }

        let Self { view, known, .. } = self;
        view.base.pages.check()?;
        if let Some(value) = known.cache.get(key) {
            debug_assert_eq!(Some(value), view.get(key.bytes)?.as_deref(), "the cache is outdated");
            read(value);
            return Ok(true);
        }
        if let Some(has_row) = view.read_changed(key, read) {
            return Ok(has_row);
        }
        if known.file_gaps.end(key.bytes).is_some() {
            debug_assert_eq!(view.value_len(key.bytes)?, None, "a gap hides a row");
            return Ok(false);
        }

        let has_row = view.base.read(key.bytes, &mut |value| {
            known.cache.add(key, value);
            read(value);
        })?;
        known.misses += u64::from(!has_row);
        if !has_row && known.misses.is_multiple_of(MISSES_PER_GAP) {
            // Without a later row, the gap covers at least the keys of this kind.
            let end = view.base.next_key(key.bytes)?;
            if let Some(end) = end.or_else(|| keys::after_prefix(key.bytes.get(..1)?)) {
                known.file_gaps.add(key.bytes.to_vec(), end);
            }
        }
        Ok(has_row)
    }

    /// Writes for the running command.
    pub fn put(&mut self, key: Vec<u8>, value: impl AsRef<[u8]>) {
        self.command.insert(&key, Some(value.as_ref()));
    }

    /// Deletes for the running command.
    pub fn delete(&mut self, key: Vec<u8>) {
        self.command.insert(&key, None);
    }

    /// Whether the running command has written or deleted `key`.
    pub(crate) fn has_changed(&self, key: &[u8]) -> bool {
        self.command.get(Hashed::new(key)).is_some()
    }

    /// Whether the running command has written or deleted any key with this prefix.
    pub(crate) fn has_changed_any(&self, prefix: &[u8]) -> bool {
        self.command.range(prefix, keys::after_prefix(prefix).as_deref()).next().is_some()
    }

    /// The keys with this prefix under which the running command has stored a value.
    pub(crate) fn put_keys(&self, prefix: &[u8]) -> impl Iterator<Item = &[u8]> {
        let changes = self.command.range(prefix, keys::after_prefix(prefix).as_deref());
        changes.filter_map(|(key, value)| value.map(|_| key))
    }

    /// How many rows the running command has written or deleted.
    pub fn changed_rows(&self) -> usize {
        self.command.len()
    }

    /// The modules' rows that the running command has changed, with their values before it. `None`
    /// if they have more than `bytes_max`, or cannot be read.
    pub fn earlier_rows(&self, bytes_max: usize) -> Option<Vec<OwnedRow>> {
        let keys = || {
            let keys = self.command.iter().map(|(key, _)| key);
            keys.filter(|key| matches!(Key::decode(key), Some(Key::State { .. })))
        };
        let mut room = keys().try_fold(bytes_max, |room, key| room.checked_sub(key.len()))?;
        let mut rows = Vec::new();
        for key in keys() {
            let value = self.view.get(key).ok()?;
            room = room.checked_sub(value.as_ref().map_or(0, Vec::len))?;
            rows.push((key.to_vec(), value));
        }
        Some(rows)
    }

    pub(crate) fn savepoint(&mut self) -> Savepoint {
        self.command.savepoint()
    }

    /// The [growth](Self::growth) of the rows with this prefix since the last savepoint.
    pub(crate) fn recent_growth(&self, prefix: &[u8]) -> Result<i64, HostFault> {
        let mut growth = 0;
        for (full_key, before, after) in self.command.recent() {
            let Some(key) = full_key.strip_prefix(prefix) else { continue };
            let before = before.map_or_else(|| self.view.value_len(full_key), Ok)?;
            let bytes = |value: Option<usize>| value.map_or(0, |value| (key.len() + value) as i64);
            growth += bytes(after) - bytes(before);
        }
        Ok(growth)
    }

    /// Keeps the writes since a savepoint. An earlier one can still undo them.
    pub(crate) fn release(&mut self, savepoint: Savepoint) {
        self.command.release(savepoint);
    }

    /// Undoes the writes since a savepoint.
    pub(crate) fn roll_back_to(&mut self, savepoint: Savepoint) {
        self.command.roll_back_to(savepoint);
    }

    /// Calls `visit` for each key from `start` up to `end` (not included; `None`: to the last),
    /// descending if `reverse`.
    pub fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        self.view.scan_under(&self.command, start, end, reverse, visit)
    }

    /// By how many bytes the rows from `start` up to `end` (not included; `None`: to the last) grew
    /// through the running command. Of each key, `prefix` bytes do not count.
    pub fn growth(&self, start: &[u8], end: Option<&[u8]>, prefix: usize) -> Result<i64, Error> {
        let mut growth = 0;
        for (key, value) in self.command.range(start, end) {
            let bytes =
                |value: Option<usize>| value.map_or(0, |value| (key.len() - prefix + value) as i64);
            growth += bytes(value.map(<[u8]>::len)) - bytes(self.view.value_len(key)?);
        }
        Ok(growth)
    }

    /// Whether the running command has written anything.
    pub fn has_written(&self) -> bool {
        !self.command.is_empty()
    }

    /// Forgets the running command's writes.
    pub fn roll_back(&mut self) {
        self.command.clear();
    }

    /// Merges the running command's writes into the state, showing each to `seen`, in order of
    /// their keys.
    pub fn merge(&mut self, mut seen: impl FnMut(&[u8], Option<&[u8]>)) {
        if self.has_written() {
            for (key, value) in self.command.values() {
                seen(key, value.as_deref());
                if value.is_some() {
                    self.known.queue_heads.fill(key);
                    debug_assert!(
                        self.known.queue_heads.end(key).is_none(),
                        "scans skip a new row"
                    );
                }
                let key = Hashed::new(key);
                self.known.cache.update(key, value);
                self.view.change(key, value);
            }
        }
        self.command.clear();
    }

    /// Lends this transaction to the module called `name`, until [`Txn::take_back`].
    pub fn lend(&mut self, name: &str) -> Box<ModuleState> {
        let command = take(&mut self.command);
        Self { view: self.view.clone(), command, known: take(&mut self.known) }.give(name)
    }

    /// The same for good.
    pub(crate) fn give(self, name: &str) -> Box<ModuleState> {
        Box::new(ModuleState::new(self, name))
    }

    /// Takes what was written to `state`, which [`Txn::lend`] made.
    pub fn take_back(&mut self, state: &mut dyn State) {
        assert!(!self.has_written(), "writes beside a lent transaction would be lost");
        let lent = &mut ModuleState::of(state).txn;
        std::mem::swap(&mut self.command, &mut lent.command);
        std::mem::swap(&mut self.known, &mut lent.known);
    }
}

#[cfg(test)]
mod tests;
