//! The changes since a checkpoint: one table that all views of them share.
//!
//! A clone of a [`Layer`] pins its *generation*, and the next change begins a new one. Each key has
//! the values that pinned generations see. So a change copies nothing, whereas an immutable tree
//! copies a path for each. The lock is held for one key, or for a few in a scan.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};

use parking_lot::{RwLock, RwLockWriteGuard};

use super::buffers::{Buffers, Held, Value};
use super::order::Order;
use super::table::{Hashed, Id, Table};
use super::{Change, Read, step};

/// Memory of a key besides its bytes: its places in the table, in the order and in a checkpoint.
const KEY_BYTES: usize = 128;

/// Changes on top of other rows. A clone takes no time, and does not see later changes. A clone that
/// is changed itself copies all rows first.
#[derive(Debug, Default)]
pub(crate) struct Layer {
    pub(super) shared: Arc<RwLock<Shared>>,
    pub(super) generation: Arc<u64>,
    bytes: usize,
    is_clone: bool,
}

#[derive(Debug)]
pub(super) struct Shared {
    rows: Table<Version>,
    /// Readers sort its leaves. It has a lock of its own, because a checkpoint holds the outer lock
    /// for as long as it writes.
    order: RwLock<Order>,
    /// Earlier generations that may still be read, oldest first.
    pinned: Vec<(u64, Weak<u64>)>,
    /// Keys that only generations before the given one see, oldest first.
    forgotten: VecDeque<(u64, Id)>,
    /// How many versions are behind the newest one of their key.
    older_versions: usize,
}

#[derive(Debug, Default)]
struct Version {
    /// The first generation that sees it.
    since: u64,
    /// If not, the rows below the layer count.
    is_change: bool,
    /// A deleted row has none.
    value: Option<Held>,
    before: Option<Box<Version>>,
}

/// A key's value in a layer, `Some(None)` if the row is deleted, or `None` if it is unchanged.
pub(super) type Seen<'a> = Option<Option<Value<'a>>>;

impl Clone for Layer {
    fn clone(&self) -> Self {
        let Self { shared, generation, bytes, .. } = self;
        Self {
            shared: shared.clone(),
            generation: generation.clone(),
            bytes: *bytes,
            is_clone: true,
        }
    }
}

impl Layer {
    /// Returns all changes so far, and goes on without them. Later changes reuse their memory.
    pub(in crate::storage) fn freeze(&mut self) -> Self {
        let mut next = Self::default();
        if !self.is_clone {
            let rows = self.shared.write().rows.successor();
            next.shared = Arc::new(RwLock::new(Shared::new(rows)));
        }
        Self { is_clone: true, ..std::mem::replace(self, next) }
    }

    /// Sets the value of a key, or deletes it.
    pub(in crate::storage) fn insert(&mut self, key: Hashed<'_>, value: Option<Value<'_>>) {
        self.set(key, Some(value));
    }

    /// Forgets that `key` was changed.
    pub(in crate::storage) fn forget(&mut self, key: Hashed<'_>) {
        self.set(key, None);
    }

    /// Adds all changes of another layer.
    pub(in crate::storage) fn extend(&mut self, other: &Self) {
        let shared = other.shared.read();
        for (key, value) in shared.changes(*other.generation) {
            self.insert(Hashed::new(key), value);
        }
    }

    fn set(&mut self, key: Hashed<'_>, change: Seen<'_>) {
        if self.is_clone {
            let shared = std::mem::take(self);
            self.extend(&shared);
        }
        let mut shared = self.shared.write();
        if Arc::strong_count(&self.generation) > 1 {
            shared.pin(&self.generation);
            self.generation = Arc::new(*self.generation + 1);
        }
        shared.set(key, change, *self.generation);
        self.bytes = shared.bytes();
    }

    /// Whether `key` has a row, if it was changed. `read` must not use this layer.
    pub(in crate::storage) fn read(&self, key: Hashed<'_>, read: &mut Read<'_>) -> Option<bool> {
        if self.bytes == 0 {
            return None;
        }
        let shared = self.shared.read();
        match shared.seen(shared.rows.find(key)?, *self.generation)? {
            None => return Some(false),
            Some(Value::Bytes(value)) => read(value),
            Some(Value::Shared(value)) => {
                // Commands do not wait while a query copies a large value.
                let value = value.clone();
                drop(shared);
                read(&value);
            }
        }
        Some(true)
    }

    /// Calls `work` with all changes, in order of their keys. No change can be made meanwhile, so
    /// this is for a [frozen](Self::freeze) layer.
    pub(in crate::storage) fn with_changes<T>(&self, work: impl FnOnce(&[Change<'_>]) -> T) -> T {
        let shared = self.shared.read();
        let mut changes = Vec::with_capacity(shared.rows.len());
        let rows = shared.changes(*self.generation);
        changes.extend(rows.map(|(key, value)| (key, value.map(Value::bytes))));
        work(&changes)
    }

    /// The approximate memory of the rows, with those that are kept for earlier clones.
    pub(in crate::storage) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Default for Shared {
    fn default() -> Self {
        Self::new(Table::default())
    }
}

impl Shared {
    fn new(rows: Table<Version>) -> Self {
        let order = RwLock::new(Order::lazy());
        Self { rows, order, pinned: Vec::new(), forgotten: VecDeque::new(), older_versions: 0 }
    }

    /// Adds the first `keys` of a range to `ids`.
    pub(super) fn find_range(
        &self,
        range: (&[u8], Option<&[u8]>),
        reverse: bool,
        keys: usize,
        ids: &mut impl Extend<Id>,
    ) {
        let mut order = self.order.read();
        if order.first_unsorted(range, reverse, keys).is_some() {
            drop(order);
            let mut sorting = self.order.write();
            while let Some(leaf) = sorting.first_unsorted(range, reverse, keys) {
                sorting.keep_sorted(&self.rows, leaf);
            }
            order = RwLockWriteGuard::downgrade(sorting);
        }
        let mut found = order.range(&self.rows, range.0, range.1);
        ids.extend(std::iter::from_fn(|| step(&mut found, reverse)).take(keys));
    }

    /// The changes that a generation sees, in order of their keys.
    fn changes(&self, generation: u64) -> impl Iterator<Item = (&[u8], Option<Value<'_>>)> {
        // Scans go on between two leaves. They may split a leaf, but leave none unsorted.
        let mut leaf = 0;
        while self.order.write().sort(&self.rows, leaf) {
            leaf += 1;
        }
        let ids = Vec::from_iter(self.order.read().range(&self.rows, b"", None));
        ids.into_iter().filter_map(move |id| Some((self.key(id), self.seen(id, generation)?)))
    }

    pub(super) fn key(&self, id: Id) -> &[u8] {
        self.rows.key(id)
    }

    pub(super) fn seen(&self, id: Id, generation: u64) -> Seen<'_> {
        let version = self.rows.data(id).all().find(|version| version.since <= generation)?;
        version.is_change.then(|| version.value.as_ref().map(|held| self.rows.buffers.get(held)))
    }

    fn set(&mut self, key: Hashed<'_>, change: Seen<'_>, generation: u64) {
        let id = match self.rows.find(key) {
            Some(id) => id,
            None if change.is_none() => return,
            None => {
                let id = self.rows.add(key, Version { since: generation, ..Version::default() });
                self.order.get_mut().insert(&self.rows, id);
                id
            }
        };

        let (newest, buffers) = self.rows.data_mut(id);
        let versions_before = newest.all().count();
        newest.make_way(generation, &self.pinned, buffers);
        self.older_versions = self.older_versions + newest.all().count() - versions_before;
        newest.is_change = change.is_some();
        buffers.replace(&mut newest.value, change.flatten());

        if newest.all().all(|version| !version.is_change) {
            self.remove(id);
        } else if change.is_none() {
            self.forgotten.push_back((generation, id));
        }
    }

    /// Keeps what the generation that ends now sees, and frees the keys that no generation sees.
    fn pin(&mut self, ending: &Arc<u64>) {
        self.pinned.retain(|(_, pin)| pin.strong_count() > 0);
        self.pinned.push((**ending, Arc::downgrade(ending)));
        debug_assert!(self.pinned.is_sorted_by(|a, b| a.0 < b.0), "generations are out of order");

        let oldest = self.pinned[0].0;
        while let Some((_, id)) = self.forgotten.pop_front_if(|(since, _)| *since <= oldest) {
            // The key may have been changed again, or its id may be another key's by now.
            let newest = self.rows.has(id).then(|| self.rows.data(id));
            if newest.is_some_and(|newest| !newest.is_change && newest.since <= oldest) {
                self.remove(id);
            }
        }
    }

    fn remove(&mut self, id: Id) {
        self.order.get_mut().remove(&self.rows, id);
        let newest = self.rows.remove(id);
        self.older_versions -= newest.all().count() - 1;
        let mut next = Some(newest);
        while let Some(Version { mut value, before, .. }) = next {
            self.rows.buffers.replace(&mut value, None);
            next = before.map(|before| *before);
        }

        if self.rows.len() == 0 {
            self.rows.clear();
            self.order.get_mut().clear();
            self.forgotten.clear();
        }
    }

    fn bytes(&mut self) -> usize {
        self.rows.buffers.bytes()
            + self.order.get_mut().bytes()
            + self.rows.peak_len() * KEY_BYTES
            + self.older_versions * size_of::<Version>()
            + self.forgotten.len() * size_of::<(u64, Id)>()
    }
}

impl Version {
    /// This one and those before it.
    fn all(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |version| version.before.as_deref())
    }

    /// Becomes the version of `generation`, which may be overwritten. Keeps only those earlier
    /// values that a pinned generation sees.
    fn make_way(&mut self, generation: u64, pinned: &[(u64, Weak<u64>)], buffers: &mut Buffers) {
        debug_assert!(generation >= self.since, "the versions of a row are out of order");
        if self.since == generation {
            return;
        }
        let is_pinned = |generations: Range<u64>| {
            let next = pinned.get(pinned.partition_point(|(pin, _)| *pin < generations.start));
            next.is_some_and(|(pin, _)| *pin < generations.end)
        };

        let mut unused = None;
        let mut kept = &mut *self;
        while let Some(mut version) = kept.before.take() {
            if is_pinned(version.since..kept.since) {
                kept = kept.before.insert(version);
            } else {
                buffers.replace(&mut version.value, None);
                kept.before = version.before.take();
                unused = Some(version);
            }
        }

        if is_pinned(self.since..generation) {
            let mut before = unused.unwrap_or_default();
            std::mem::swap(self, &mut before);
            self.before = Some(before);
        }
        self.since = generation;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::super::Cursor;
    use super::*;

    type Row = (Vec<u8>, Option<Vec<u8>>);

    fn key() -> impl Strategy<Value = Vec<u8>> {
        let len = prop_oneof![0..3_usize, 12..14_usize, 512..514_usize];
        (0..3_u8, len).prop_map(|(byte, len)| vec![byte; len])
    }

    fn insert(layer: &mut Layer, key: &[u8], value: Option<&[u8]>) {
        layer.insert(Hashed::new(key), value.map(Value::Bytes));
    }

    fn get(layer: &Layer, key: &[u8]) -> Option<Option<Vec<u8>>> {
        let mut found = None;
        layer.read(Hashed::new(key), &mut |value| found = Some(value.to_vec())).map(|_| found)
    }

    fn scan(layer: &Layer, start: &[u8], end: Option<&[u8]>, reverse: bool) -> Vec<Row> {
        let mut cursor = Cursor::new(layer, start, end, reverse);
        let mut rows = Vec::new();
        while let Some((key, value)) = cursor.row() {
            rows.push((key.to_vec(), value.map(Vec::from)));
            cursor.advance();
        }
        rows
    }

    proptest! {
        #[test]
        fn each_clone_is_a_map_of_its_own(steps in vec((0..20, key(), any::<Index>()), 1..120)) {
            let mut clones = vec![(Layer::default(), BTreeMap::new())];
            for (count, (what, key, other)) in (0_u8..).zip(steps) {
                let other = other.index(clones.len());
                match what {
                    0..8 => {
                        let (layer, model) = &mut clones[if what == 0 { other } else { 0 }];
                        let value = (what != 1).then(|| vec![count; if what == 2 { 2000 } else { 1 }]);
                        insert(layer, &key, value.as_deref());
                        model.insert(key.clone(), value);
                    }
                    8..11 => {
                        clones[0].0.forget(Hashed::new(&key));
                        clones[0].1.remove(&key);
                    }
                    11..15 => clones.push(clones[0].clone()),
                    _ if other > 0 => drop(clones.remove(other)),
                    _ => {}
                }
                for (layer, model) in &clones {
                    assert_eq!(get(layer, &key).as_ref(), model.get(&key));
                    let mut before = model.clone();
                    assert!(scan(layer, &key, None, false).into_iter().eq(before.split_off(&key)));
                    assert!(scan(layer, b"", Some(&key), true).into_iter().rev().eq(before));
                }
            }
        }
    }

    #[test]
    fn memory_does_not_grow_with_rows_that_are_replaced_or_forgotten() {
        let mut layer = Layer::default();
        let value = Some(&[0; 1000][..]);
        insert(&mut layer, b"hot", value);
        let backup = layer.clone();
        for _ in 0..100 {
            let _published = layer.clone();
            insert(&mut layer, b"hot", value);
        }
        assert!((3000..4000).contains(&layer.bytes()), "{}", layer.bytes());
        drop(backup);
        for key in 1..100 {
            let _published = layer.clone();
            insert(&mut layer, &[key], value);
            layer.forget(Hashed::new(&[key - 1]));
        }
        assert!(layer.bytes() < 7000, "{}", layer.bytes());
    }

    #[test]
    fn a_frozen_layer_keeps_its_rows_while_the_next_one_fills() {
        let mut layer = Layer::default();
        let keys = || (0..5000_u32).map(u32::to_be_bytes);
        let mut frozen = Layer::default();
        for round in 0..3 {
            keys().for_each(|key| insert(&mut layer, &key, Some(&[round; 40])));
            frozen.with_changes(|rows| {
                assert!(rows.iter().all(|row| row.1.unwrap()[0] == round - 1))
            });
            frozen = layer.freeze();
            frozen.with_changes(|rows| assert!(rows.iter().map(|row| row.0).eq(keys())));
            assert_eq!((layer.bytes(), get(&layer, &[0; 4])), (0, None));
        }
    }

    #[test]
    fn a_scan_sees_one_generation_while_another_thread_writes() {
        let (sender, clones) = std::sync::mpsc::sync_channel(2);
        std::thread::spawn(move || {
            let mut layer = Layer::default();
            for round in 0..100_u8 {
                (round..round + 150).for_each(|key| insert(&mut layer, &[key], Some(&[round])));
                sender.send(layer.clone()).unwrap();
                layer.forget(Hashed::new(&[round]));
            }
        });
        for round in 0..100 {
            let expected = (round..round + 150).map(|key| (vec![key], Some(vec![round])));
            assert!(scan(&clones.recv().unwrap(), b"", None, false).into_iter().eq(expected));
        }
    }
}
