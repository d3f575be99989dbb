//! Leases.

use super::*;

fn left(store: &mut Store, id: i64) -> (i64, Vec<Bytes>) {
    let request = LeaseTimeToLiveRequest { id, keys: true };
    store.0.query(Etcd::lease_time_to_live, request).map(|it| (it.ttl, it.keys)).unwrap()
}

fn renew(store: &mut Store, id: i64) -> i64 {
    store.0.command(Etcd::lease_keep_alive, LeaseKeepAliveRequest { id }).unwrap().ttl
}

#[test]
fn a_lease_ends_with_its_keys_unless_it_is_renewed_or_the_cluster_is_down() {
    let mut store = Store::new();
    let id = store.grant(0, 10).unwrap().id;
    store.attach("a", id);
    store.attach("b", id);
    store.put("b", "free");
    store.pass(9);
    assert_eq!(left(&mut store, id).0, 0);
    assert_eq!(renew(&mut store, id), 10);
    store.0.pass_outage(Duration::from_secs(100));
    store.pass(15);
    assert_eq!(left(&mut store, id), (4, vec![bytes("a")]));
    store.pass(5);
    assert_eq!((left(&mut store, id).0, renew(&mut store, id)), (-1, 0));
    assert_eq!(store.at(0).unwrap(), "b=free");
}

#[test]
fn a_new_leader_renews_a_lease() {
    let mut store = Store::new();
    store.grant(1, 10).unwrap();
    store.pass(9);
    store.0.elect();
    store.pass(5);
    assert_eq!(left(&mut store, 1).0, 4);
    store.pass(5);
    assert_eq!(left(&mut store, 1).0, -1);
}

#[test]
fn a_revocation_is_one_revision_and_leaves_nothing() {
    let mut store = Store::new();
    assert_eq!(store.grant(-5, -1).unwrap().ttl, 2);
    fails(store.grant(-5, 10), error::LEASE_EXISTS);
    fails(store.grant(6, i64::MAX), error::TTL_TOO_LARGE);
    let listed = store.0.query(Etcd::lease_leases, LeaseLeasesRequest {}).unwrap();
    assert_eq!(listed.leases, [LeaseStatus { id: -5 }]);
    store.attach("a", -5);
    store.attach("b", -5);
    let mut revoke = || store.0.command(Etcd::lease_revoke, LeaseRevokeRequest { id: -5 });
    assert_eq!(revoke().unwrap().header.unwrap().revision, 4);
    fails(revoke(), error::LEASE_NOT_FOUND);
    assert_eq!(["keys", "leases", "attached", "expiries"].map(|map| store.rows(map)), [0; 4]);
}

#[test]
fn leases_of_one_millisecond_are_listed_in_the_order_of_their_grants() {
    let mut store = Store::new();
    let granted = [200, 7, 255, 90, 31, 1].map(|random| {
        store.0.set_random([random; 32]);
        LeaseStatus { id: store.grant(0, 10).unwrap().id }
    });
    let listed = store.0.query(Etcd::lease_leases, LeaseLeasesRequest {}).unwrap();
    assert_eq!(listed.leases, granted);
}
