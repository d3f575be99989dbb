//! The changes since a checkpoint: one map that all views of them share.
//!
//! A clone of a [`Layer`] pins its *generation*, and the next change begins a new one. Each key has
//! the rows that pinned generations see. So a change copies nothing, whereas an immutable tree
//! copies a path for each. The lock is held for one key, or for a few in a scan.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{self, Excluded, Included, Unbounded};
use std::sync::{Arc, Weak};

use parking_lot::RwLock;

use super::Row;
use super::filter::Filter;

/// Keys up to this length are in the nodes of the map, so that a search reads no other memory.
const SHORT_BYTES: usize = 46;
/// Memory of a row besides its bytes: its place in the map, and the overhead of an allocation.
const ROW_BYTES: usize = 144;
/// Keys that a scan reads at once, at most.
const STEP_KEYS_MAX: usize = 64;

/// Changes on top of other rows. A clone takes no time, and does not see later changes. If both
/// are changed, the second one copies all rows first.
#[derive(Debug, Clone, Default)]
pub(crate) struct Layer {
    shared: Arc<RwLock<Shared>>,
    generation: Arc<u64>,
    bytes: usize,
}

#[derive(Debug, Default)]
struct Shared {
    rows: BTreeMap<Key, Version>,
    /// Of all keys in `rows`, and of some that it had earlier.
    filter: Filter,
    newest: u64,
    /// Earlier generations that may still be read, oldest first.
    pinned: Vec<(u64, Weak<u64>)>,
    /// Keys that only generations before the given one see, oldest first.
    forgotten: VecDeque<(u64, Key)>,
}

#[derive(Debug)]
struct Version {
    /// The first generation that sees it.
    since: u64,
    /// `None`: the key is unchanged.
    row: Option<Row>,
    before: Option<Box<Version>>,
}

impl Layer {
    /// Sets the value of a key, or deletes it.
    pub(super) fn insert(&mut self, row: Row) {
        self.set(Key::from(row.key()), Some(row));
    }

    /// Forgets that `key` was changed.
    pub(super) fn forget(&mut self, key: &[u8]) {
        self.set(key.into(), None);
    }

    fn set(&mut self, key: Key, row: Option<Row>) {
        let mut shared = self.shared.write();
        if shared.newest != *self.generation {
            drop(shared);
            let mut own = Self::default();
            self.iter().for_each(|row| own.insert(row));
            *self = own;
            return self.set(key, row);
        }
        if Arc::strong_count(&self.generation) > 1 {
            self.bytes -= shared.begin_generation(&self.generation);
            self.generation = Arc::new(shared.newest);
        }
        debug_assert_eq!(Arc::strong_count(&self.generation), 1, "a view would see this change");
        let Shared { rows, filter, newest, pinned, forgotten } = &mut *shared;
        let (new, key_bytes) = (Version { since: *newest, row, before: None }, key.memory());
        match rows.entry(key) {
            Entry::Vacant(_) if new.row.is_none() => {}
            Entry::Vacant(entry) => {
                filter.add(entry.key().borrow());
                self.bytes += key_bytes + entry.insert(new).memory();
            }
            Entry::Occupied(mut entry) => {
                self.bytes -= entry.get().memory();
                entry.get_mut().replace(new, pinned);
                self.bytes += entry.get().memory();
                if entry.get().all().all(|version| version.row.is_none()) {
                    self.bytes -= key_bytes + entry.remove().memory();
                } else if entry.get().row.is_none() {
                    forgotten.push_back((*newest, entry.key().clone()));
                    self.bytes += size_of::<(u64, Key)>() + key_bytes;
                }
            }
        }
        if filter.is_too_small_for(rows.len()) {
            *filter = Filter::large(rows.keys().map(<Key as Borrow<[u8]>>::borrow));
        }
    }

    /// The row of `key`, if it was changed.
    pub(super) fn get(&self, key: &[u8]) -> Option<Row> {
        if self.bytes == 0 {
            return None;
        }
        let shared = self.shared.read();
        if !shared.filter.may_have(key) {
            debug_assert!(!shared.rows.contains_key(key), "the filter hides a changed row");
            return None;
        }
        shared.rows.get(&Key::from(key))?.seen_by(*self.generation)
    }

    /// The rows from `start` up to `end` (not included; `None`: to the last), descending if
    /// `reverse`.
    pub(super) fn range(&self, start: &[u8], end: Option<&[u8]>, reverse: bool) -> Range<'_> {
        let rest = (Included(start.into()), end.map_or(Unbounded, |end| Excluded(end.into())));
        Range { layer: self, rest: Some(rest), reverse, step: 2, read: VecDeque::new(), unseen: 0 }
    }

    /// All rows, in order of their keys.
    pub(super) fn iter(&self) -> Range<'_> {
        self.range(b"", None, false)
    }

    /// The approximate memory of the rows, with those that are kept for earlier clones.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Shared {
    /// Returns the memory that it has freed.
    fn begin_generation(&mut self, last: &Arc<u64>) -> usize {
        self.pinned.retain(|(_, pin)| pin.strong_count() > 0);
        debug_assert!(
            self.pinned.last().is_none_or(|(pin, _)| *pin < **last),
            "pinned generations are out of order"
        );
        self.pinned.push((**last, Arc::downgrade(last)));
        self.newest += 1;
        let (oldest, mut freed) = (self.pinned[0].0, 0);
        let due = self.forgotten.partition_point(|(since, _)| *since <= oldest);
        for (_, key) in self.forgotten.drain(..due) {
            freed += size_of::<(u64, Key)>() + key.memory();
            if let Entry::Occupied(entry) = self.rows.entry(key)
                && entry.get().row.is_none()
                && entry.get().since <= oldest
            {
                freed += entry.key().memory() + entry.remove().memory();
            }
        }
        freed
    }
}

impl Version {
    /// This one and those before it.
    fn all(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |version| version.before.as_deref())
    }

    fn seen_by(&self, generation: u64) -> Option<Row> {
        self.all().find(|version| version.since <= generation)?.row.clone()
    }

    /// Keeps only those older versions that a pinned generation sees.
    fn replace(&mut self, new: Self, pinned: &[(u64, Weak<u64>)]) {
        debug_assert!(new.since >= self.since, "the versions of a row are out of order");
        let mut older = Some(std::mem::replace(self, new));
        let mut kept = self;
        while let Some(mut version) = older {
            older = version.before.take().map(|before| *before);
            let next = pinned.get(pinned.partition_point(|(pin, _)| *pin < version.since));
            if next.is_some_and(|(pin, _)| *pin < kept.since) {
                kept = kept.before.insert(Box::new(version));
            }
        }
    }

    fn memory(&self) -> usize {
        self.all().map(|version| ROW_BYTES + version.row.as_ref().map_or(0, Row::bytes)).sum()
    }
}

/// A scan of a [`Layer`].
pub(super) struct Range<'a> {
    layer: &'a Layer,
    /// The keys that were not read yet.
    rest: Option<(Bound<Key>, Bound<Key>)>,
    reverse: bool,
    /// How many are read next. It doubles: many scans want only their first row.
    step: usize,
    read: VecDeque<Row>,
    /// Keys that it has stepped over, because only other generations see them.
    pub(super) unseen: u64,
}

impl Iterator for Range<'_> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        while self.read.is_empty() {
            let ((start, end), shared) = (self.rest.take()?, self.layer.shared.read());
            let mut keys = shared.rows.range::<Key, _>((start.as_ref(), end.as_ref()));
            let mut keys = std::iter::from_fn(|| super::view::step(&mut keys, self.reverse));
            for (_, version) in keys.by_ref().take(self.step) {
                match version.seen_by(*self.layer.generation) {
                    Some(row) => self.read.push_back(row),
                    None => self.unseen += 1,
                }
            }
            let next = keys.next().map(|(key, _)| Included(key.clone()));
            self.rest = next.map(|next| if self.reverse { (start, next) } else { (next, end) });
            self.step = (self.step * 2).min(STEP_KEYS_MAX);
        }
        self.read.pop_front()
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Key {
    /// Its length, and its bytes followed by zeros.
    Short(u8, [u8; SHORT_BYTES]),
    Long(Box<[u8]>),
}

impl Key {
    /// What it takes outside the map.
    fn memory(&self) -> usize {
        match self {
            Self::Short(..) => 0,
            Self::Long(bytes) => bytes.len(),
        }
    }
}

impl From<&[u8]> for Key {
    fn from(key: &[u8]) -> Self {
        let mut bytes = [0; SHORT_BYTES];
        let Some(place) = bytes.get_mut(..key.len()) else { return Self::Long(key.into()) };
        place.copy_from_slice(key);
        Self::Short(key.len() as u8, bytes)
    }
}

impl Borrow<[u8]> for Key {
    fn borrow(&self) -> &[u8] {
        match self {
            Self::Short(length, bytes) => &bytes[..usize::from(*length)],
            Self::Long(bytes) => bytes,
        }
    }
}

impl PartialOrd for Key {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Key {
    /// The order of the bytes. Most short keys are told apart by whole words, which is much faster
    /// than a call of `memcmp`.
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        if let (Self::Short(_, left), Self::Short(_, right)) = (self, other) {
            for (left, right) in left.as_chunks().0.iter().zip(right.as_chunks().0) {
                let (left, right) = (u64::from_be_bytes(*left), u64::from_be_bytes(*right));
                if left != right {
                    return left.cmp(&right);
                }
            }
        }
        <[u8]>::cmp(self.borrow(), other.borrow())
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::super::filter::SMALL_KEYS_MAX;
    use super::*;

    type Model = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

    fn key() -> impl Strategy<Value = Vec<u8>> {
        (0..3_u8, prop_oneof![0..3_usize, 45..48_usize]).prop_map(|(byte, count)| vec![byte; count])
    }

    fn pair(row: Row) -> (Vec<u8>, Option<Vec<u8>>) {
        (row.key().into(), row.value().map(Vec::from))
    }

    proptest! {
        #[test]
        fn keys_have_the_order_of_their_bytes(
            start in vec(any::<u8>(), 0..48),
            ends in [vec(0..2_u8, 0..4), vec(0..2_u8, 0..4)],
        ) {
            let [left, right] = ends.map(|end| [&start[..], &end].concat());
            assert_eq!(Key::from(&left[..]).cmp(&Key::from(&right[..])), left.cmp(&right));
        }

        #[test]
        fn each_clone_is_a_map_of_its_own(steps in vec((0..20, key(), any::<Index>()), 1..120)) {
            let mut clones = vec![(Layer::default(), Model::new())];
            for (count, (what, key, other)) in (0_u8..).zip(steps) {
                let other = other.index(clones.len());
                match what {
                    0..8 => {
                        let (layer, model) = &mut clones[if what == 0 { other } else { 0 }];
                        let value = (what != 1).then(|| vec![count]);
                        layer.insert(Row::new(&[&key], value.as_deref()));
                        model.insert(key.clone(), value);
                    }
                    8..11 => {
                        clones[0].0.forget(&key);
                        clones[0].1.remove(&key);
                    }
                    11..15 => clones.push(clones[0].clone()),
                    _ if other > 0 => drop(clones.remove(other)),
                    _ => {}
                }
                for (layer, model) in &clones {
                    assert_eq!(layer.get(&key).map(|row| pair(row).1).as_ref(), model.get(&key));
                    let mut before = model.clone();
                    assert!(layer.range(&key, None, false).map(pair).eq(before.split_off(&key)));
                    assert!(layer.range(b"", Some(&key), true).map(pair).eq(before.into_iter().rev()));
                }
            }
        }
    }

    #[test]
    fn memory_does_not_grow_with_rows_that_are_replaced_or_forgotten() {
        let (mut layer, row) = (Layer::default(), |key: &[u8]| Row::new(&[key], Some(&[0; 1000])));
        layer.insert(row(b"hot"));
        let backup = layer.clone();
        for _ in 0..100 {
            let _published = layer.clone();
            layer.insert(row(b"hot"));
        }
        assert!((3000..4000).contains(&layer.bytes()), "{}", layer.bytes());
        drop(backup);
        for key in 1..100 {
            let _published = layer.clone();
            layer.insert(row(&[key]));
            layer.forget(&[key - 1]);
        }
        assert!(layer.bytes() < 7000, "{}", layer.bytes());
    }

    #[test]
    fn old_and_new_clones_find_their_rows_after_the_filter_has_grown() {
        let mut layer = Layer::default();
        let row = |key: &[u8]| Row::new(&[key], None);
        layer.insert(row(b"early"));
        let early = layer.clone();
        layer.forget(b"early");
        let keys = || (0..=SMALL_KEYS_MAX).map(usize::to_be_bytes);
        keys().for_each(|key| layer.insert(row(&key)));
        assert!(!layer.shared.read().filter.is_too_small_for(usize::MAX));
        assert!(keys().all(|key| layer.get(&key).is_some()));
        assert!(early.get(b"early").is_some() && layer.get(b"early").is_none());
    }

    #[test]
    fn a_scan_sees_one_generation_while_another_thread_writes() {
        let (sender, clones) = std::sync::mpsc::sync_channel(2);
        std::thread::spawn(move || {
            let mut layer = Layer::default();
            for round in 0..100_u8 {
                (round..round + 150)
                    .for_each(|key| layer.insert(Row::new(&[&[key]], Some(&[round]))));
                sender.send(layer.clone()).unwrap();
                layer.forget(&[round]);
            }
        });
        for round in 0..100 {
            let expected = (round..round + 150).map(|key| (vec![key], Some(vec![round])));
            assert!(clones.recv().unwrap().iter().map(pair).eq(expected));
        }
    }
}
