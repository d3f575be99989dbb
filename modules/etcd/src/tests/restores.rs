//! Revisions after restores.

use std::collections::BTreeMap;

use super::*;
use crate::STATE;
use crate::v1::{BeginRequest, FinishRequest, Import, State};

type Backup = BTreeMap<Vec<u8>, Vec<u8>>;

/// What clients may write in a second.
const RATE: i64 = 100_000;

fn edit(store: &mut Store, edit: impl FnOnce(State) -> State) {
    store.0.change(|ctx| STATE.set(ctx, &edit(State::read(ctx)?))).unwrap();
}

/// Returns the new revision.
fn restore_after(store: &mut Store, seconds: u64, backup: &Backup) -> i64 {
    store.0.set_now(store.0.now() + Duration::from_secs(seconds));
    store.0.state_mut().clone_from(backup);
    store.0.restore_at(store.0.now().as_micros() as u64);
    store.range(all()).unwrap().header.unwrap().revision
}

/// Restores older and newer backups, with a second at the full rate before each. Returns the last
/// revision.
fn rises_over_restores(store: &mut Store) -> i64 {
    let mut backups = vec![store.0.state().clone()];
    let mut last = store.put("a", "");
    for backup in [0, 0, 2, 1, 4, 0] {
        let revision = restore_after(store, 1, &backups[backup]);
        assert!(revision > last + RATE - 10, "{revision} follows {last}");
        last = store.put("a", "");
        backups.push(store.0.state().clone());
    }
    last
}

#[test]
fn each_restore_skips_revisions_and_compacts_once() {
    let mut store = Store::new();
    store.put("a", "1");
    for _ in 0..2 {
        let backup = store.0.state().clone();
        let at = restore_after(&mut store, 1, &backup);
        fails(store.at(at - 1), error::COMPACTED);
        assert_eq!(store.read(&mut watch(watcher("a", "", 9)))[1].compact_revision, at);
        let mut stream = watch(watcher("a", "", at));
        assert_eq!(store.events(&mut stream), []);
        store.pass(3602);
        assert_eq!(store.rows("changes"), 1);
        assert_eq!([store.put("a", "2"), store.put("a", "1")], [at + 1, at + 2]);
        assert_eq!((store.events(&mut stream).len(), &*store.at(at).unwrap()), (2, "a=1"));
    }
}

#[test]
fn a_store_that_is_created_after_a_restore_skips_nothing() {
    let mut store = Store(Host::with(&COLLECTIONS));
    store.0.restore_at(1 << 50);
    store.0.init(init).unwrap();
    assert_eq!(store.put("a", ""), 2);
}

#[test]
fn revisions_rise_and_have_14_digits_until_2056() {
    let mut store = Store(Host::with(&COLLECTIONS));
    store.0.set_now(Duration::from_secs(2_713_910_400));
    store.0.init(init).unwrap();
    assert!(rises_over_restores(&mut store) < 10_i64.pow(14));
}

#[test]
fn an_older_store_keeps_microseconds_since_it_may_have_had_them() {
    let mut store = Store::new();
    store.0.state_mut().remove(&b"lead"[..]).unwrap();
    assert_eq!(rises_over_restores(&mut store), store.0.now().as_micros() as i64 + 1);
}

#[test]
fn imported_revisions_rise_however_high_they_are() {
    for revision in [1000, 10_i64.pow(13), 1_800_000_000_000_000, 1 << 60] {
        let mut store = Store::new();
        let begin = BeginRequest { revision, compact_revision: revision };
        let attempt = store.0.command(Etcd::begin, begin).unwrap().attempt;
        store.0.command(Etcd::finish, FinishRequest { attempt }).unwrap();
        assert!(rises_over_restores(&mut store) < revision + 10_i64.pow(13));
    }
}

#[test]
fn a_backup_knows_that_clients_were_faster_than_the_rate() {
    let mut store = Store::new();
    let last = rises_over_restores(&mut store);
    edit(&mut store, |state| State { revision: last + 3 * RATE, ..state });
    store.put("a", "");
    rises_over_restores(&mut store);
}

#[test]
fn a_restore_with_a_slow_clock_stays_above_its_backup() {
    let mut store = Store::new();
    let last = store.put("a", "");
    store.0.restore_at(1 << 50);
    assert!(store.put("a", "") > last + 3600 * RATE);
}
