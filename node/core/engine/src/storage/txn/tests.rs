use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use proptest::collection::{btree_map, vec};
use proptest::option::of;
use proptest::prelude::*;

use super::super::{Database, ModuleState};
use super::*;
use crate::testing::sim_disk::SimDisk;
use crate::wasm::ScanRange;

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
        let misses = state.txn.known.misses;
        assert!(misses < 50, "{misses} searches have found nothing");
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
    let range = ScanRange { start: start.into(), end, reverse };
    let mut rows = Vec::new();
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

        let mut expected = before;
        let mut written = Changes::new();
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

#[test]
fn a_row_that_was_missed_is_found_once_a_checkpoint_has_written_it() {
    let (mut database, mut txn) = open();
    let get = |txn: &mut Txn| {
        let mut state = txn.lend("m");
        let value = state.get(b"setting").unwrap();
        txn.take_back(&mut *state);
        value
    };
    assert!((0..100).all(|_| get(&mut txn).is_none()));
    assert_eq!(txn.known.misses, MISSES_PER_GAP);

    write_by_command(&mut txn, &Changes::from([(b"setting".to_vec(), Some(vec![1]))]), true);
    assert_eq!(get(&mut txn), Some(vec![1]));
    database.checkpoint(&mut txn).unwrap();
    assert_eq!(get(&mut txn), Some(vec![1]));
}
