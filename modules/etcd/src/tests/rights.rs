//! Rights to keys. `../tests/test_rights.py` compares the common calls with etcd.

use proptest::prelude::*;

use super::*;
use crate::error::PERMISSION_DENIED as DENIED;
use crate::v1::{BeginRequest, FinishRequest, Import, ReadLeasesRequest};
use crate::v3electionpb::*;
use crate::v3lockpb::*;

const RIGHTS: &str = "root readwrite *, app readwrite a*, app readwrite c*, app read r*, \
    app write w*, monitor read *,";

fn store_for(role: &str) -> Store {
    let mut store = Store::with(&[("rights", RIGHTS)]);
    store.0.set_caller("user:ann", &[role]);
    store
}

#[track_caller]
fn denied_without_code(result: Result<impl Debug, Status>) {
    assert_eq!(result.unwrap_err(), error::without_code(DENIED.into()));
}

#[test]
fn mistakes_in_the_setting_are_refused() {
    for (text, why) in [
        (" , ", "is empty"),
        ("app read", "three words"),
        ("app read a* other read b*", "three words"),
        ("root read *, app raed a*", "\"app raed a*\": the second word"),
        ("app read /*/a", "only be at the end"),
        ("app read 5%", "two hexadecimal digits"),
        ("app read %+1", "two hexadecimal digits"),
        ("* read a", "name one role"),
    ] {
        let refusal = Store::new().0.configure(&[("rights", text)], configure).unwrap_err();
        assert!(refusal.message().contains(why), "{text}: {refusal:?}");
    }
}

#[test]
fn rights_end_only_by_a_setting_that_says_so() {
    let mut store = store_for("stranger");
    let without = [("max_txn_ops", "5")];
    let refusal = store.0.configure(&without, configure).unwrap_err();
    assert!(refusal.message().contains("config.rights = \"off\""));
    fails(store.range(all()), DENIED);
    for settings in [[("rights", "off")], without] {
        store.0.configure(&settings, configure).unwrap();
        store.0.set_caller("cert:ann", &[]);
        store.range(all()).unwrap();
    }
}

#[test]
fn a_caller_without_rights_gets_nothing() {
    let mut store = store_for("ap");
    fails(store.range(range("a", "")), DENIED);
    fails(store.grant(1, 5), DENIED);
    store.0.set_caller("", &[]);
    fails(store.range(range("a", "")), error::NO_USER);
}

#[test]
fn nested_transactions_need_the_rights_of_single_calls() {
    let mut store = store_for("root");
    store.grant(1, 60).unwrap();
    store.attach("r", 1);
    store.0.set_caller("user:ann", &["app"]);
    let nested = |op| {
        let unused = TxnRequest { failure: txn([op]).success, ..Default::default() };
        [Request::RequestPut(put("a", "")), Request::RequestTxn(unused)]
    };
    let compare = vec![Compare { key: bytes("w"), ..Default::default() }];
    for op in [
        Request::RequestRange(range("w", "")),
        Request::RequestPut(put("r", "")),
        Request::RequestPut(PutRequest { prev_kv: true, ..put("w", "") }),
        Request::RequestPut(PutRequest { lease: 1, ..put("w", "") }),
        Request::RequestDeleteRange(delete("w", "")),
        Request::RequestTxn(TxnRequest { compare, ..Default::default() }),
    ] {
        fails(store.txn(nested(op)), DENIED);
    }
    store.txn(nested(Request::RequestPut(put("w", "")))).unwrap();
}

#[test]
fn a_lease_needs_the_rights_to_all_its_keys() {
    for (key, read, write) in [
        ("a2", true, true),
        ("0", false, false),
        ("b", false, false),
        ("r", true, false),
        ("w", false, true),
    ] {
        let mut store = store_for("root");
        for (id, keys) in [(1, ["a", "a1"]), (2, ["c", key])] {
            store.grant(id, 60).unwrap();
            keys.iter().for_each(|key| store.attach(key, id));
        }
        store.attach("a3", 2);
        let Store(host) = &mut store;
        host.set_caller("user:ann", &["app"]);
        assert_eq!(host.query(Etcd::lease_leases, LeaseLeasesRequest {}).is_ok(), read);
        for (id, read, write) in [(1, true, true), (2, read, write)] {
            let ask = |keys| LeaseTimeToLiveRequest { id, keys };
            host.query(Etcd::lease_time_to_live, ask(false)).unwrap();
            assert_eq!(host.query(Etcd::lease_time_to_live, ask(true)).is_ok(), read);
            let done = [
                host.command(Etcd::put, PutRequest { lease: id, ..put("a4", "") }).is_ok(),
                host.command(Etcd::lease_keep_alive, LeaseKeepAliveRequest { id }).is_ok(),
                host.command(Etcd::lease_revoke, LeaseRevokeRequest { id }).is_ok(),
            ];
            assert_eq!(done, [write; 3], "{key}");
        }
        store.pass(61);
        assert_eq!(store.rows("keys"), 0, "an expiry needs no rights");
    }
}

#[test]
fn the_check_of_a_lease_does_not_grow_with_its_keys() {
    let mut store = store_for("app");
    store.grant(1, 60).unwrap();
    let [few, many] = [10, 1000].map(|count| {
        (0..count).for_each(|number| store.attach(&format!("a{number}"), 1));
        store.0.command(Etcd::lease_keep_alive, LeaseKeepAliveRequest { id: 1 }).unwrap();
        store.0.fuel()
    });
    assert_eq!(few, many);
}

#[test]
fn only_the_watchers_that_lose_their_rights_are_cancelled() {
    let mut store = store_for("root");
    let mut stream = watch(watcher("a", "", 0));
    // So many that they share groups.
    (1..200).for_each(|id| stream.send(create(watcher(["a", "b", "c"][id % 3], "", 0))));
    assert_eq!(store.read(&mut stream).len(), 200);
    store.txn(["a", "b", "c"].map(|key| Request::RequestPut(put(key, "")))).unwrap();
    store.0.set_caller("user:ann", &["app"]);
    let responses = store.read(&mut stream);
    assert_eq!(responses.len(), 200);
    for response in responses {
        let is_lost = response.watch_id % 3 == 1;
        assert_eq!((response.canceled, response.events.is_empty()), (is_lost, is_lost));
    }
    store.0.set_caller("user:ann", &["root"]);
    store.put("b", "");
    assert_eq!(store.read(&mut stream), []);
}

#[test]
fn contenders_need_rights_to_their_keys() {
    let Store(mut host) = store_for("root");
    let mut led = Vec::new();
    for name in ["a", "r", "w"].map(bytes) {
        let campaign = CampaignRequest { name, ..Default::default() };
        led.push((host.command(Etcd::campaign, campaign.clone()).unwrap(), campaign));
    }
    host.set_caller("user:ann", &["app"]);
    for (queued, campaign) in led {
        let (name, leader) = (campaign.name.clone(), queued.leader.clone());
        let LeaderKey { key, lease, .. } = leader.clone().unwrap();
        let (read, write) = (name != "w", name != "r");
        let ask = LeaderRequest { name: name.clone() };
        let proclaim = ProclaimRequest { leader: leader.clone(), value: bytes("v") };
        for (is_allowed, result) in [
            (read, host.query(Etcd::leader, ask.clone()).map(drop)),
            (read, Live::new(Etcd::observe, ask).next(&mut host).map(drop)),
            (read && write, Live::new(Etcd::await_campaign, queued).next(&mut host).map(drop)),
            (read && write, host.command(Etcd::campaign, campaign).map(drop)),
            (read && write, host.command(Etcd::lock, LockRequest { name, lease }).map(drop)),
            (read && write, host.command(Etcd::proclaim, proclaim).map(drop)),
            (read && write, host.command(Etcd::resign, ResignRequest { leader }).map(drop)),
            (write, host.command(Etcd::unlock, UnlockRequest { key }).map(drop)),
        ] {
            if is_allowed { result.unwrap() } else { denied_without_code(result) }
        }
    }
}

#[test]
fn work_on_the_whole_store_needs_all_rights() {
    let mut store = store_for("root");
    store.compact(1).unwrap();
    let begin = BeginRequest { revision: 1, compact_revision: 0 };
    let attempt = store.0.command(Etcd::begin, begin).unwrap().attempt;
    store.0.set_caller("user:ann", &["app", "monitor"]);
    fails(store.compact(1), DENIED);
    let Store(host) = &mut store;
    host.command(Etcd::alarm, AlarmRequest::default()).unwrap();
    for action in [1, 2] {
        fails(host.command(Etcd::alarm, AlarmRequest { action, member_id: 1, alarm: 1 }), DENIED);
    }
    fails(host.query(Etcd::hash, HashRequest {}), DENIED);
    fails(host.command(Etcd::begin, begin), DENIED);
    fails(host.command(Etcd::finish, FinishRequest { attempt }), DENIED);
    fails(host.query(Etcd::read_range, all()), DENIED);
    fails(host.query(Etcd::read_leases, ReadLeasesRequest {}), DENIED);
}

fn short_key() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(prop::sample::select(&[0, 1, 254, 255][..]), 1..3)
}

proptest! {
    #[test]
    fn a_range_is_readable_if_each_possible_key_is(
        rights in prop::collection::vec((short_key(), any::<bool>()), 1..12),
        key in short_key(),
        end in short_key(),
    ) {
        let text = rights.iter().map(|(key, is_prefix)| {
            let key: Vec<_> = key.iter().map(|byte| format!("%{byte:02x}")).collect();
            format!("app read {}{}", key.concat(), if *is_prefix { "*" } else { "" })
        });
        let mut store = Store::with(&[("rights", &text.collect::<Vec<_>>().join(","))]);
        store.0.set_caller("user:ann", &["app"]);
        let digits = [0, 1, 2, 254, 255];
        let pairs = digits.into_iter().flat_map(|a| digits.map(|b| (a, b)));
        let is_readable = pairs
            .flat_map(|(a, b)| [vec![a], vec![a, b], vec![a, b, 0]])
            .filter(|it| *it == key || (*it > key && (end == [0] || *it < end)))
            .all(|it| rights.iter().any(|(own, all)| it == *own || (*all && it.starts_with(own))));
        let request = RangeRequest { key: key.into(), range_end: end.into(), ..all() };
        prop_assert_eq!(store.range(request).is_ok(), is_readable);
    }
}

#[test]
fn users_have_no_keys_until_the_settings_say_which() {
    let mut store = Store::with(&[]);
    store.0.set_caller("cert:ann", &[]);
    store.range(range("a", "")).unwrap();
    store.0.set_caller("user:ann", &["root"]);
    assert!(store.range(range("a", "")).unwrap_err().message().contains("config.rights"));
    drop(store);

    let mut store = Store::with(&[("rights", "off")]);
    store.0.set_caller("user:ann", &[]);
    store.range(range("a", "")).unwrap();
}
