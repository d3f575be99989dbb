//! Alarms, checksums and members.

use super::alarm_request::AlarmAction;
use super::*;
use crate::v1::{ProbeRequest, Probes};

#[test]
fn an_alarm_refuses_puts_until_it_is_disarmed() {
    let mut store = Store::new();
    let alarm =
        |action: AlarmAction| AlarmRequest { action: action.into(), member_id: 1, alarm: 1 };
    store.put("a", "");
    store.0.command(Etcd::alarm, alarm(AlarmAction::Activate)).unwrap();
    fails(store.txn([Request::RequestPut(put("b", ""))]), error::NO_SPACE);
    fails(store.grant(1, 5), error::NO_SPACE);
    assert_eq!(store.delete("a", "").deleted, 1);
    let status = store.0.query(Etcd::status, StatusRequest {}).unwrap();
    assert_eq!(status.errors, ["memberID:1 alarm:NOSPACE "]);
    let health = store.0.query(Etcd::health, ProbeRequest::default());
    assert_eq!(health.unwrap_err().code(), Code::Unavailable);
    assert_eq!(store.0.query(Etcd::ready, ProbeRequest::default()).unwrap().data, "ok\n");
    store.0.command(Etcd::alarm, alarm(AlarmAction::Deactivate)).unwrap();
    assert_eq!(store.put("a", ""), 4);
}

#[test]
fn a_checksum_depends_on_the_keys_at_its_revision() {
    let hash = |values: &[&str]| {
        let mut store = Store::new();
        for value in values {
            store.put("a", value);
        }
        store.0.query(Etcd::hash_kv, HashKvRequest { revision: 2 }).unwrap().hash
    };
    assert_eq!(hash(&["1"]), hash(&["1", "2"]));
    assert_ne!(hash(&["1"]), hash(&["2"]));
}

#[test]
fn members_are_listed_and_changed_with_balsa() {
    let Store(mut host) = Store::new();
    let list = host.query(Etcd::member_list, MemberListRequest::default()).unwrap();
    assert_eq!(list.members[0].id, list.header.unwrap().member_id);
    let refusal = host.query(Etcd::member_add, Unsupported {}).unwrap_err();
    assert!(refusal.message().contains("`balsa member add`"));
}

#[test]
fn the_store_is_full_when_puts_of_its_usual_size_fail() {
    for size in [1000, 300_000] {
        let (mut store, value) = (Store::new(), "v".repeat(size));
        let is_full = |store: &mut Store| {
            let listed = store.0.command(Etcd::alarm, AlarmRequest::default()).unwrap().alarms;
            let health = store.0.query(Etcd::health, ProbeRequest::default());
            assert_eq!(listed.is_empty(), health.is_ok());
            health.is_err()
        };
        store.0.set_quota(Some(2 << 20));
        store.put("a", &value);
        assert!(!is_full(&mut store));
        while store.0.command(Etcd::put, put("a", &value)).is_ok() {}
        assert!(is_full(&mut store));
        store.0.set_quota(Some(3 << 20));
        assert!(!is_full(&mut store));
    }
}

#[test]
fn neither_deletes_nor_compacted_puts_make_the_store_full() {
    let mut store = Store::new();
    let is_full = |store: &mut Store| {
        store.0.set_quota(Some(store.size() + (1 << 20) + 50_000));
        store.0.query(Etcd::health, ProbeRequest::default()).is_err()
    };
    store.put("0", &"v".repeat(1_400_000));
    (1..500).for_each(|n| store.attach(&n.to_string(), 0));
    let ops = [Request::RequestDeleteRange(delete("0", "a")), Request::RequestPut(put("a", ""))];
    let revision = store.txn(ops).unwrap().header.unwrap().revision;
    assert!(is_full(&mut store));
    store.compact(revision).unwrap();
    store.pass(2);
    assert!(!is_full(&mut store));
}

#[test]
fn a_learner_is_not_ready() {
    let Store(mut host) = Store::new();
    host.set_members(vec![balsa_sdk::Member { id: 1, ..Default::default() }]);
    let error = host.query(Etcd::ready, ProbeRequest::default()).unwrap_err();
    assert!(error.message().contains("[-]non_learner failed"));
}
