//! What a command sees and writes: the state, under the writes of the command itself.
//!
//! These are merged into the state if the command succeeds, and dropped if it fails. The state is
//! this transaction's own copy until it is published, so the merge changes it in place.

use std::mem::{replace, take};
use std::ops::ControlFlow;

use super::gaps::Gaps;
use super::keys::Key;
use super::row_cache::RowCache;
use super::{Error, Overlay, ReadView, Reads, Row, Trail, Visit, keys};
use crate::wasm::{HostFault, ScanRange, State};

/// After so many missing rows, a call is taken to fill an empty range, as an import does.
const MISSES_OF_A_LOAD: u64 = 32;

/// The state after the last command, and the writes of the running one.
#[derive(Debug)]
pub struct Txn {
    pub(super) view: ReadView,
    command: Overlay,
    /// Some ranges of keys without rows in `view`.
    gaps: Gaps,
    /// Some rows of `view`.
    cache: RowCache,
    /// The writes since the last savepoint, if there is one.
    undo: Option<Undo>,
}

/// Rows in the order in which they were written, each with the one that it replaced in the overlay.
type Undo = Vec<(Row, Option<Row>)>;

/// A stored key, and its value if it has one.
pub type OwnedRow = (Vec<u8>, Option<Vec<u8>>);

/// A point of the running command to which it can go back. Savepoints end in reverse order.
#[must_use]
pub(crate) struct Savepoint(Option<Undo>);

impl Txn {
    /// Nothing written yet over `view`.
    pub fn new(view: ReadView) -> Self {
        let (command, gaps, cache) = Default::default();
        Self { view, command, gaps, cache, undo: None }
    }

    /// The same, for one that lasts. It keeps so many bytes of the rows that modules read.
    pub(crate) fn with_row_cache(view: ReadView, bytes: usize) -> Self {
        Self { cache: RowCache::new(bytes), ..Self::new(view) }
    }

    /// Begins anew over another state.
    pub(crate) fn restart(&mut self, view: ReadView) {
        *self = Self::with_row_cache(view, self.cache.bytes_max());
    }

    /// The state without the running command's writes.
    pub fn view(&self) -> &ReadView {
        &self.view
    }

    /// The value under `key`, as the running command sees it.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        match self.command.get(key) {
            Some(value) => Ok(value.map(<[u8]>::to_vec)),
            None => self.view.get(key),
        }
    }

    /// The length of the value under `key`, as the running command sees it.
    pub fn value_len(&self, key: &[u8]) -> Result<Option<usize>, Error> {
        match self.command.get(key) {
            Some(value) => Ok(value.map(<[u8]>::len)),
            None => self.view.value_len(key),
        }
    }

    /// Writes for the running command.
    pub fn put(&mut self, key: Vec<u8>, value: impl AsRef<[u8]>) {
        self.write(Row::new(&[&key], Some(value.as_ref())));
    }

    /// Deletes for the running command.
    pub fn delete(&mut self, key: Vec<u8>) {
        self.write(Row::new(&[&key], None));
    }

    fn write(&mut self, row: Row) {
        match &mut self.undo {
            Some(undo) => undo.push((row.clone(), self.command.replace(row))),
            None => self.command.insert(row),
        }
    }

    /// Whether the running command has written or deleted `key`.
    pub(crate) fn has_changed(&self, key: &[u8]) -> bool {
        self.command.get(key).is_some()
    }

    /// Whether the running command has written or deleted any key with this prefix.
    pub(crate) fn has_changed_any(&self, prefix: &[u8]) -> bool {
        self.command.range(prefix, keys::after_prefix(prefix).as_deref()).next().is_some()
    }

    /// The keys with this prefix under which the running command has stored a value.
    pub(crate) fn put_keys(&self, prefix: &[u8]) -> impl Iterator<Item = &[u8]> {
        let changes = self.command.range(prefix, super::keys::after_prefix(prefix).as_deref());
        changes.filter_map(|(key, value)| value.map(|_| key))
    }

    /// The modules' rows that the running command has changed, with their values before it. `None`
    /// if they have more than `bytes_max`, or cannot be read.
    pub fn earlier_rows(&self, bytes_max: usize) -> Option<Vec<OwnedRow>> {
        let keys = self.command.iter().map(|(key, _)| key);
        let mut room = bytes_max;
        let mut rows = Vec::new();
        for key in keys.filter(|key| matches!(Key::decode(key), Some(Key::State { .. }))) {
            room = room.checked_sub(key.len() + self.view.value_len(key).ok()?.unwrap_or(0))?;
            rows.push((key.to_vec(), self.view.get(key).ok()?));
        }
        Some(rows)
    }

    pub(crate) fn savepoint(&mut self) -> Savepoint {
        Savepoint(self.undo.replace(Vec::new()))
    }

    /// The [growth](Self::growth) of the rows with this prefix since the last savepoint.
    pub(crate) fn recent_growth(&self, prefix: &[u8]) -> Result<i64, HostFault> {
        debug_assert!(self.undo.is_some(), "there is no savepoint to count from");
        let mut growth = 0;
        for (row, before) in self.undo.iter().flatten() {
            let Some(key) = row.key().strip_prefix(prefix) else { continue };
            let before = match before {
                Some(before) => before.value().map(<[u8]>::len),
                None => self.view.value_len(row.key())?,
            };
            let bytes = |value: Option<usize>| value.map_or(0, |value| (key.len() + value) as i64);
            growth += bytes(row.value().map(<[u8]>::len)) - bytes(before);
        }
        Ok(growth)
    }

    /// Keeps the writes since a savepoint. An earlier one can still undo them.
    pub(crate) fn release(&mut self, Savepoint(earlier): Savepoint) {
        debug_assert!(self.undo.is_some(), "the savepoint is of another transaction");
        let since = replace(&mut self.undo, earlier).unwrap_or_default();
        if let Some(earlier) = &mut self.undo {
            earlier.extend(since);
        }
    }

    /// Undoes the writes since a savepoint.
    pub(crate) fn roll_back_to(&mut self, Savepoint(earlier): Savepoint) {
        assert!(self.undo.is_some(), "the writes since the savepoint were not recorded");
        for (row, before) in replace(&mut self.undo, earlier).into_iter().flatten().rev() {
            match before {
                Some(before) => self.command.insert(before),
                None => self.command.forget(row.key()),
            }
        }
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
        debug_assert!(self.undo.is_none(), "a savepoint could bring the writes back");
        self.command = Overlay::default();
    }

    /// Merges the running command's writes into the state, showing each to `seen`, in order of
    /// their keys.
    pub fn merge(&mut self, mut seen: impl FnMut(&[u8], Option<&[u8]>)) {
        assert!(self.undo.is_none(), "writes are merged that a savepoint may still undo");
        for row in take(&mut self.command).into_rows() {
            seen(row.key(), row.value());
            if row.value().is_some() {
                self.gaps.fill(row.key());
                debug_assert!(self.gaps.end(row.key()).is_none(), "a gap hides a new row");
                debug_assert!(self.gaps.queues.end(row.key()).is_none(), "scans skip a new row");
            }
            self.cache.update(&row);
            self.view.change(row);
        }
    }

    /// Lends this transaction to the module called `name`, until [`Txn::take_back`].
    pub fn lend(&mut self, name: &str) -> Box<ModuleState> {
        let (command, gaps) = (take(&mut self.command), take(&mut self.gaps));
        let (cache, undo) = (take(&mut self.cache), self.undo.take());
        Self { view: self.view.clone(), command, gaps, cache, undo }.give(name)
    }

    /// The same for good.
    pub(crate) fn give(self, name: &str) -> Box<ModuleState> {
        let prefix = keys::state_prefix(name);
        Box::new(ModuleState { txn: self, prefix, misses: 0, reads: None, trail: None })
    }

    /// Takes what was written to `state`, which [`Txn::lend`] made.
    pub fn take_back(&mut self, state: &mut dyn State) {
        assert!(!self.has_written(), "writes beside a lent transaction would be lost");
        let lent = &mut ModuleState::of(state).txn;
        (self.undo, self.cache) = (lent.undo.take(), take(&mut lent.cache));
        (self.command, self.gaps) = (take(&mut lent.command), take(&mut lent.gaps));
    }
}

/// A transaction as one module sees it: only its own keys, under the names that it gave them.
/// Owned, so that a wasm instance can hold it without a lifetime.
#[derive(Debug)]
pub struct ModuleState {
    pub(crate) txn: Txn,
    prefix: Vec<u8>,
    /// How many searches have found no row.
    misses: u64,
    /// What the module reads, if that is recorded.
    pub(crate) reads: Option<Reads>,
    /// What the module's migrations touch, if that is recorded.
    pub(crate) trail: Option<Box<Trail>>,
}

impl ModuleState {
    /// A state that [`Txn::lend`] made.
    pub(crate) fn of(state: &mut dyn State) -> &mut Self {
        let state: &mut dyn std::any::Any = state;
        state.downcast_mut().expect("a call hands back the state it was given")
    }

    fn full(&self, key: &[u8]) -> Vec<u8> {
        [&self.prefix, key].concat()
    }

    /// Notes that the state has no row under `key`. In a load, it also looks how far the gap
    /// reaches, which saves the search for each later row. It does so ever more rarely, since that
    /// is wasted on scattered keys.
    fn note_miss(&mut self, key: Vec<u8>) -> Result<(), Error> {
        self.misses += 1;
        let mut end = [&key, &[0][..]].concat();
        if self.misses >= MISSES_OF_A_LOAD && self.misses.is_power_of_two() {
            let next = self.txn.view.next_key(&end)?;
            end = next.or_else(|| keys::after_prefix(&self.prefix)).unwrap_or(end);
        }
        self.txn.gaps.add(key, end);
        Ok(())
    }
}

impl State for ModuleState {
    fn note_caller(&mut self) {
        if let Some(reads) = &mut self.reads {
            reads.has_caller = true;
        }
    }

    fn note_clock(&mut self) {
        if let Some(reads) = &mut self.reads {
            reads.has_clock = true;
        }
    }

    fn get(&mut self, key: &[u8]) -> Result<Option<Vec<u8>>, HostFault> {
        if let Some(trail) = &mut self.trail {
            trail.note_get(key);
        }
        let (key, txn) = (self.full(key), &mut self.txn);
        if let Some(reads) = &mut self.reads {
            reads.add(key.clone(), Some([&key, &[0][..]].concat()));
        }
        if let Some(value) = txn.command.get(&key) {
            return Ok(value.map(<[u8]>::to_vec));
        }
        if let Some(row) = txn.cache.get(&key) {
            txn.view.base.pages.check()?;
            let value = row.value().map(<[u8]>::to_vec);
            debug_assert_eq!(value, txn.view.get(&key)?, "the cache has an outdated row");
            return Ok(value);
        }
        if txn.gaps.end(&key).is_some() {
            return Ok(None);
        }
        let value = txn.view.get(&key)?;
        match &value {
            Some(value) => txn.cache.add(&key, value),
            None => self.note_miss(key)?,
        }
        Ok(value)
    }

    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), HostFault> {
        if let Some(trail) = &mut self.trail {
            trail.note_write(key, Some(value));
        }
        self.txn.write(Row::new(&[&self.prefix, key], Some(value)));
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<Option<usize>, HostFault> {
        if let Some(trail) = &mut self.trail {
            trail.note_write(key, None);
        }
        let key = self.full(key);
        let deleted = self.txn.value_len(&key)?;
        self.txn.delete(key);
        Ok(deleted)
    }

    fn scan(
        &mut self,
        range: &ScanRange,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), HostFault> {
        if let Some(trail) = &mut self.trail {
            trail.note_scan(range);
        }
        let mut start = self.full(&range.start);
        let end = match &range.end {
            Some(end) => Some(self.full(end)),
            None => keys::after_prefix(&self.prefix),
        };
        if let Some(reads) = &mut self.reads {
            reads.add(start.clone(), end.clone());
        }
        let (own, txn) = (self.prefix.len(), &mut self.txn);
        let is_unchanged =
            |from: &[u8], to: &[u8]| txn.command.range(from, Some(to)).next().is_none();
        if !range.reverse
            && let Some(end) = txn.gaps.queues.end(&start)
            && is_unchanged(&start, end)
        {
            start = end.to_vec();
        }
        let (mut first, skipped) = (None, txn.view.skipped());
        txn.scan(&start, end.as_deref(), range.reverse, &mut |key, value| {
            debug_assert!(key.starts_with(&self.prefix), "a module sees a row of another");
            first.get_or_insert_with(|| key.to_vec());
            visit(&key[own..], value)
        })?;
        if !range.reverse
            && txn.view.skipped() > skipped
            && let Some(first) = first.or(end).filter(|first| start < *first)
            && is_unchanged(&start, &first)
        {
            txn.gaps.queues.add(start, first);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use proptest::collection::{btree_map, vec};
    use proptest::option::of;
    use proptest::prelude::*;

    use super::super::Database;
    use super::*;
    use crate::testing::sim_disk::SimDisk;

    type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

    /// Few keys, so that layers meet; some are prefixes of others.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        vec(prop_oneof![Just(0), Just(b'a'), Just(b'b'), Just(255)], 0..4)
    }

    fn layer() -> impl Strategy<Value = Changes> {
        btree_map(key(), of(vec(any::<u8>(), 0..3)), 0..12)
    }

    fn open() -> (Database, Txn) {
        let disk = Arc::new(SimDisk::default());
        let database = Database::open(disk, "d".as_ref(), 1024 * 1024).unwrap();
        // The cache has room for only a few rows, so that tests also see it drop some.
        let txn = Txn::with_row_cache(database.view().unwrap(), 500);
        (database, txn)
    }

    #[test]
    fn a_load_finds_the_rows_of_each_layer_between_its_missing_ones() {
        let key = |number: u64| number.to_be_bytes();
        let full = |number| [&keys::state_prefix("m")[..], &key(number)].concat();
        for (stored, older, recent) in [(100, 300, 900), (900, 100, 300), (300, 900, 100)] {
            let (mut database, mut txn) = open();
            let put = |txn: &mut Txn, number| {
                txn.put(full(number), b"row");
                txn.merge(|_, _| ());
            };
            put(&mut txn, stored);
            let written = database.begin_checkpoint(&mut txn).write().unwrap();
            database.end_checkpoint(&mut txn, written).unwrap();
            put(&mut txn, older);
            let _unwritten = database.begin_checkpoint(&mut txn);
            put(&mut txn, recent);

            let mut state = txn.lend("m");
            let found = (0..1000).filter(|number| state.get(&key(*number)).unwrap().is_some());
            assert_eq!(found.collect::<Vec<_>>(), [100, 300, 900]);
            assert!(state.misses < 300, "{} searches have found nothing", state.misses);
        }
    }

    /// What a command writes.
    fn write(txn: &mut Txn, changes: &Changes) {
        for (key, value) in changes.clone() {
            match value {
                Some(value) => txn.put(key, value),
                None => txn.delete(key),
            }
        }
    }

    /// The same for one that succeeds.
    fn commit(txn: &mut Txn, changes: &Changes) {
        write(txn, changes);
        txn.merge(|_, _| ());
    }

    fn model(layers: &[&Changes]) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let merged: Changes = layers.iter().flat_map(|layer| (*layer).clone()).collect();
        merged.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
    }

    fn scanned(
        txn: &Txn,
        start: &[u8],
        end: Option<&[u8]>,
        reverse: bool,
        limit: usize,
    ) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut rows = Vec::new();
        txn.scan(start, end, reverse, &mut |key, value| {
            rows.push((key.to_vec(), value.to_vec()));
            if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })
        .unwrap();
        rows
    }

    /// The same for a module.
    fn scanned_by(
        state: &mut ModuleState,
        start: &[u8],
        end: Option<&[u8]>,
        reverse: bool,
        limit: usize,
    ) -> Vec<(Vec<u8>, Vec<u8>)> {
        let end = end.map(Vec::from);
        let (mut rows, range) = (Vec::new(), ScanRange { start: start.into(), end, reverse });
        let mut add = |key: &[u8], value: &[u8]| {
            rows.push((key.to_vec(), value.to_vec()));
            if rows.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        state.scan(&range, &mut add).unwrap();
        rows
    }

    /// What a module writes.
    fn write_by(state: &mut ModuleState, changes: &Changes) {
        for (key, value) in changes {
            match value {
                Some(value) => state.put(key, value).unwrap(),
                None => drop(state.delete(key).unwrap()),
            }
        }
    }

    /// A command of the module `m`.
    fn write_by_command(txn: &mut Txn, changes: &Changes, succeeds: bool) {
        let mut state = txn.lend("m");
        write_by(&mut state, changes);
        txn.take_back(&mut *state);
        if succeeds { txn.merge(|_, _| ()) } else { txn.roll_back() }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(200))]
        #[test]
        fn all_layers_read_like_one_map_at_each_stage_of_a_checkpoint(
            base in layer(), older in layer(), recent in layer(), command in layer(),
            start in key(), end in of(key()), reverse: bool, limit in 1usize..6, probe in key(),
        ) {
            let model = model(&[&base, &older, &recent, &command]);
            let inside = |key: &Vec<u8>| *key >= start && end.as_ref().is_none_or(|end| key < end);
            let mut expected: Vec<_> =
                model.clone().into_iter().filter(|(key, _)| inside(key)).collect();
            if reverse {
                expected.reverse();
            }
            expected.truncate(limit);
            let check = |txn: &Txn| {
                assert_eq!(txn.get(&probe).unwrap(), model.get(&probe).cloned());
                assert_eq!(txn.value_len(&probe).unwrap(), model.get(&probe).map(Vec::len));
                assert_eq!(scanned(txn, &start, end.as_deref(), reverse, limit), expected);
            };

            let (mut database, mut txn) = open();
            commit(&mut txn, &base);
            database.checkpoint(&mut txn).unwrap();
            commit(&mut txn, &older);
            let frozen = database.begin_checkpoint(&mut txn);
            commit(&mut txn, &recent);
            write(&mut txn, &command);
            check(&txn);
            let written = frozen.write().unwrap();
            check(&txn);
            drop(database.end_checkpoint(&mut txn, written).unwrap());
            check(&txn);
            let mut seen = Vec::new();
            txn.merge(|key, _| seen.push(key.to_vec()));
            assert!(seen.iter().eq(command.keys()), "in order: {seen:?}");
            check(&txn);
        }

        #[test]
        fn a_rolled_back_command_leaves_nothing(before in layer(), command in layer()) {
            let (_database, mut txn) = open();
            commit(&mut txn, &before);
            write(&mut txn, &command);
            txn.roll_back();
            let rows = scanned(&txn, b"", None, false, usize::MAX);
            prop_assert_eq!(rows.into_iter().collect::<BTreeMap<_, _>>(), model(&[&before]));
        }

        #[test]
        fn a_savepoint_undoes_all_that_came_after_it(
            [before, outer, inner, after] in [layer(), layer(), layer(), layer()],
            keeps_outer: bool, keeps_inner: bool,
        ) {
            let (_database, mut txn) = open();
            write(&mut txn, &before);
            let first = txn.savepoint();
            write(&mut txn, &outer);
            let second = txn.savepoint();
            write(&mut txn, &inner);
            if keeps_inner { txn.release(second) } else { txn.roll_back_to(second) }
            write(&mut txn, &after);
            if keeps_outer { txn.release(first) } else { txn.roll_back_to(first) }

            let (mut expected, mut written) = (before, Changes::new());
            let inner = inner.into_iter().filter(|_| keeps_inner);
            expected.extend(outer.into_iter().chain(inner).chain(after).filter(|_| keeps_outer));
            txn.merge(|key, value| drop(written.insert(key.into(), value.map(Vec::from))));
            prop_assert_eq!(written, expected);
        }

        #[test]
        fn a_module_sees_what_earlier_commands_have_changed_if_they_succeeded(
            base in layer(),
            commands in vec((layer(), any::<bool>(), key(), of(key())), 1..12),
        ) {
            let (mut database, mut txn) = open();
            let mut kept = vec![base];
            write_by_command(&mut txn, &kept[0], true);
            // Only deleted rows that the file has are stepped over.
            database.checkpoint(&mut txn).unwrap();
            for (changes, succeeds, start, end) in commands {
                for changes in [&Changes::new(), &changes] {
                    let mut state = txn.lend("m");
                    write_by(&mut state, changes);
                    let seen: Vec<_> = kept.iter().chain([changes]).collect();
                    let mut seen = model(&seen);
                    prop_assert_eq!(state.get(&start).unwrap(), seen.get(&start).cloned());
                    let rows = scanned_by(&mut state, &start, end.as_deref(), false, usize::MAX);
                    let is_before_end = |key: &Vec<u8>| end.as_ref().is_none_or(|end| key < end);
                    let expected = seen.split_off(&start).into_iter();
                    let expected: Vec<_> = expected.filter(|(key, _)| is_before_end(key)).collect();
                    prop_assert_eq!(rows, expected);
                    txn.take_back(&mut *state);
                    txn.roll_back();
                }
                write_by_command(&mut txn, &changes, succeeds);
                if succeeds {
                    kept.push(changes);
                }
            }
        }

        #[test]
        fn a_module_sees_its_own_keys_only(a in layer(), b in layer(), reverse: bool) {
            let (_database, mut txn) = open();
            for (name, rows) in [("m", &a), ("mm", &b)] {
                let mut state = txn.lend(name);
                write_by(&mut state, rows);
                txn.take_back(&mut *state);
            }
            let rows = scanned_by(&mut txn.lend("m"), b"", None, reverse, usize::MAX);
            let mut expected: Vec<_> = model(&[&a]).into_iter().collect();
            if reverse {
                expected.reverse();
            }
            prop_assert_eq!(rows, expected);
        }
    }

    #[test]
    fn commands_step_over_a_deleted_row_once() {
        let (mut database, mut txn) = open();
        let command = |txn: &mut Txn, changes: &Changes| {
            let mut state = txn.lend("m");
            let first = scanned_by(&mut state, b"", None, false, 1);
            write_by(&mut state, changes);
            txn.take_back(&mut *state);
            txn.merge(|_, _| ());
            first.into_iter().map(|(key, _)| key).next()
        };
        let rows = (0..20).map(|key| (vec![key], Some(Vec::new()))).collect();
        assert_eq!(command(&mut txn, &rows), None);
        database.checkpoint(&mut txn).unwrap();
        for key in rows.into_keys() {
            let delete = Changes::from([(key.clone(), None)]);
            assert_eq!(command(&mut txn, &delete), Some(key));
        }
        assert_eq!(txn.view().skipped(), 19);
    }

    #[test]
    fn commands_step_over_a_deleted_row_once_in_each_of_many_queues() {
        let (mut database, mut txn) = open();
        let keys = || (0..5).flat_map(|row| (0..100).map(move |queue| vec![queue, row]));
        let rows = keys().map(|key| (key, Some(Vec::new()))).collect();
        write_by_command(&mut txn, &rows, true);
        database.checkpoint(&mut txn).unwrap();
        for key in keys() {
            let mut state = txn.lend("m");
            assert_eq!(scanned_by(&mut state, &key[..1], None, false, 1)[0].0, key);
            state.delete(&key).unwrap();
            txn.take_back(&mut *state);
            txn.merge(|_, _| ());
        }
        assert_eq!(txn.view().skipped(), 400);
    }

    #[test]
    fn delete_returns_the_length_of_the_old_value() {
        let (_database, mut txn) = open();
        let old = keys::Key::State { module: "m", key: b"old" }.encode();
        commit(&mut txn, &Changes::from([(old, Some(vec![1]))]));
        let mut state = txn.lend("m");
        state.put(b"new", b"2").unwrap();
        for key in [&b"old"[..], b"new"] {
            assert_eq!(state.delete(key).unwrap(), Some(1));
            assert_eq!(state.delete(key).unwrap(), None);
            assert_eq!(state.get(key).unwrap(), None);
        }
    }

    #[test]
    fn a_checkpoint_removes_deleted_rows_that_scans_step_over() {
        let (mut database, mut txn) = open();
        let all = |value: Option<Vec<u8>>, keys: &[u8]| -> Changes {
            keys.iter().map(|key| (vec![*key], value.clone())).collect()
        };
        commit(&mut txn, &all(Some(vec![1]), b"abc"));
        database.checkpoint(&mut txn).unwrap();
        commit(&mut txn, &all(None, b"ab"));
        let first = |txn: &Txn| scanned(txn, b"", None, false, 1);
        let expected = [(b"c".to_vec(), vec![1])];
        assert_eq!((first(&txn), first(&txn)), (expected.to_vec(), expected.to_vec()));
        assert_eq!(txn.view().skipped(), 4);
        database.checkpoint(&mut txn).unwrap();
        assert_eq!((first(&txn), txn.view().skipped()), (expected.to_vec(), 0));
    }
}
