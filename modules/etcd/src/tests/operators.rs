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

fn is_full(store: &mut Store) -> bool {
    let listed = store.0.command(Etcd::alarm, AlarmRequest::default()).unwrap().alarms;
    let health = store.0.query(Etcd::health, ProbeRequest::default());
    assert_eq!(listed.is_empty(), health.is_ok());
    health.is_err()
}

#[test]
fn the_largest_put_fits_unless_the_store_is_full() {
    for size in [100_000, 1536 << 10] {
        let mut store = Store::with(&[("max_request_bytes", &size.to_string())]);
        let largest = put(&"k".repeat(65_000), &"v".repeat(size - 65_030));
        let mut quota = (1 << 20) + size as u64;
        store.0.set_quota(Some(quota));
        fails(store.0.command(Etcd::put, largest.clone()), error::NO_SPACE);
        store.put("small", "");
        while is_full(&mut store) {
            quota += 1000;
            store.0.set_quota(Some(quota));
        }
        assert!(quota < 1_200_000 + size as u64);
        store.0.command(Etcd::put, largest).unwrap();
        assert!(is_full(&mut store));
    }
}

#[test]
fn a_transaction_that_stores_more_than_any_put_is_told_so() {
    let mut store = Store::new();
    let copies = ["a", "b"].map(|key| {
        store.put(key, &"v".repeat(1_400_000));
        Request::RequestPut(PutRequest { ignore_value: true, ..put(key, "") })
    });
    store.0.set_quota(Some(store.size() + (3 << 20)));
    fails(store.txn(copies), error::STORES_TOO_MUCH);
    assert!(!is_full(&mut store));
}

#[test]
fn a_learner_is_not_ready() {
    let Store(mut host) = Store::new();
    host.set_members(vec![balsa_sdk::Member { id: 1, ..Default::default() }]);
    let error = host.query(Etcd::ready, ProbeRequest::default()).unwrap_err();
    assert!(error.message().contains("[-]non_learner failed"));
}
