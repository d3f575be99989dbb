//! Deletions that take several steps, and large answers. The model has random cases.

use super::*;
use crate::v3electionpb::{CampaignRequest, Election, LeaderRequest};

/// The keys 00 to 19, of which the even ones have the lease 1.
fn filled() -> Store {
    STEP_KEYS.set(2);
    let mut store = Store::new();
    store.grant(1, 100).unwrap();
    (0..20).for_each(|n| store.attach(&format!("{n:02}"), 1 - n % 2));
    store
}

fn revoke(store: &mut Store) -> Result<i64, Status> {
    let response = store.0.command(Etcd::lease_revoke, LeaseRevokeRequest { id: 1 })?;
    Ok(response.header.unwrap().revision)
}

fn revisions(store: &mut Store, stream: &mut Stream) -> Vec<i64> {
    store.events(stream).into_iter().map(|event| event.kv.unwrap().mod_revision).collect()
}

#[test]
fn keys_of_a_revoked_lease_are_gone_before_their_rows() {
    let mut store = filled();
    let campaign = CampaignRequest { name: bytes("e"), lease: 1, value: bytes("") };
    store.0.command(Etcd::campaign, campaign).unwrap();
    revoke(&mut store).unwrap();
    assert_eq!((store.rows("keys"), store.range(all()).unwrap().count), (19, 10));
    fails(store.0.query(Etcd::leader, LeaderRequest { name: bytes("e") }), error::NOBODY_ELECTED);
    store.grant(1, 100).unwrap();
    store.attach("16", 1);
    for _ in 0..2 {
        let request = LeaseTimeToLiveRequest { id: 1, keys: true };
        assert_eq!(store.0.query(Etcd::lease_time_to_live, request).unwrap().keys, ["16"]);
        assert_eq!(store.range(range("16", "")).unwrap().kvs[0].version, 1);
        store.pass(1);
    }
    assert_eq!((store.rows("keys"), store.rows("attached")), (11, 1));
}

#[test]
fn only_watchers_of_the_deleted_keys_wait_and_idle_ones_miss_nothing() {
    let mut store = filled();
    let mut streams = [("0", "2"), ("19", ""), ("z", "")].map(|(a, b)| watch(watcher(a, b, 0)));
    streams.iter_mut().for_each(|stream| drop(store.read(stream)));
    let [whole, idle, other] = &mut streams;
    assert_eq!(store.delete("0", "2").deleted, 20);
    assert_eq!(revoke(&mut store), Ok(22), "it has no keys left");
    let later: Vec<_> = (0..30).map(|_| store.put("z", "")).collect();
    store.compact(later[29]).unwrap();
    assert_eq!(revisions(&mut store, other), later);
    assert_eq!((store.read(whole), store.read(idle)), (vec![], vec![]));
    store.0.advance(Duration::from_millis(100));
    assert_eq!(revisions(&mut store, whole), [22; 20]);
    assert_eq!(revisions(&mut store, idle), [22]);
}

#[test]
fn a_rollback_is_barred_until_the_last_delete_is_written() {
    let mut store = filled();
    store.delete("0", "1");
    store.delete("1", "2");
    while store.rows("keys") > 0 {
        assert_eq!(store.rows("unfinished_delete"), 1);
        store.0.advance(Duration::from_millis(1));
    }
    store.pass(1);
    assert_eq!(store.rows("unfinished_delete"), 0);
}

#[test]
fn steps_need_no_room() {
    let mut store = filled();
    STEP_KEYS.set(5);
    let mut stream = watch(watcher("0", "2", 0));
    store.read(&mut stream);
    store.0.set_quota(Some(1));
    let mut sizes = vec![store.size()];
    store.delete("0", "2");
    for _ in 0..10 {
        sizes.push(store.size());
        store.0.advance(Duration::from_millis(1));
    }
    assert!(sizes.is_sorted_by(|a, b| a >= b), "{sizes:?}");
    assert_eq!(revisions(&mut store, &mut stream), [22; 20]);
}

#[test]
fn more_keys_than_a_revision_can_delete_are_refused_but_expire() {
    let mut store = Store::new();
    store.grant(1, 5).unwrap();
    (0..422).for_each(|n| store.attach(&format!("{n:60000}"), 1));
    let request = DeleteRangeRequest { prev_kv: false, ..delete("\0", "\0") };
    fails(store.0.command(Etcd::delete_range, request), error::TOO_MANY_DELETIONS);
    fails(revoke(&mut store), error::TOO_MANY_DELETIONS);
    store.pass(5);
    store.0.elect();
    let renewed = store.0.command(Etcd::lease_keep_alive, LeaseKeepAliveRequest { id: 1 });
    assert_eq!((store.range(all()).unwrap().count, renewed.unwrap().ttl), (3, 0));
    store.pass(1);
    assert_eq!((store.rows("keys"), store.rows("leases")), (0, 0));
}

#[test]
fn a_query_answers_a_transaction_as_the_command_does() {
    let mut store = filled();
    store.put("05", &"v".repeat(100_000));
    let few = Request::RequestRange(RangeRequest { limit: 2, ..all() });
    let nested = Request::RequestTxn(txn([Request::RequestRange(all()), few.clone()]));
    let ops = [few, nested, Request::RequestRange(range("none", ""))];
    let read = store.0.query(Etcd::read_txn, txn(ops.clone())).unwrap();
    assert_eq!((read.succeeded, read.responses), (true, store.txn(ops).unwrap().responses));
    let writing = txn([Request::RequestRange(all()), Request::RequestPut(put("a", ""))]);
    fails(store.0.query(Etcd::read_txn, writing), error::TXN_WRITES);
    assert!(store.0.fuel() < 10_000, "it has read the range");
}
