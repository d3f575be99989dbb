//! Compaction: by a client, by the settings, for lack of room, and by a restore.

use super::*;

#[test]
fn a_compaction_holds_at_once_and_deletes_in_steps() {
    let mut store = Store::new();
    let last = (0..3000).map(|_| store.put("a", "1")).max().unwrap();
    fails(store.compact(last + 1), error::FUTURE_REVISION);
    store.compact(last).unwrap();
    fails(store.compact(last), error::COMPACTED);
    fails(store.at(last - 1), error::COMPACTED);
    store.pass(1);
    assert!((2..3000).contains(&store.rows("changes")));
    store.pass(1);
    assert_eq!((store.rows("changes"), &*store.at(last).unwrap()), (1, "a=1"));
}

#[test]
fn the_settings_keep_a_time_or_a_number_of_revisions() {
    for setting in [("keep_history_ms", "10000"), ("keep_revisions", "10")] {
        let mut store = Store::with(&[setting]);
        for _ in 0..60 {
            let revision = store.put("a", "1");
            store.pass(1);
            store.at(revision - 9).unwrap();
            assert!(store.rows("changes") <= 22);
        }
    }
    for wrong in [("keep_revisions", "0"), ("keep_history", "1")] {
        let refusal = Store::new().0.configure(&[wrong], configure).unwrap_err();
        assert!(refusal.message().contains(wrong.0));
    }
}

#[test]
fn without_room_compactions_and_deletes_do_not_enlarge_the_state() {
    let mut store = Store::new();
    for key in ["a", "b", "a", "a"] {
        store.put(key, "");
    }
    let mut stream = watch(watcher("a", "", 0));
    store.read(&mut stream);
    store.compact(0).unwrap();
    let full = store.size();
    store.0.set_quota(Some(full));
    store.compact(3).unwrap();
    store.pass(2);
    assert_eq!(store.size(), full);
    store.delete("a", "");
    assert!(store.size() < full);
    fails(store.at(5), error::COMPACTED);
    let kv = Some(KeyValue { key: bytes("a"), mod_revision: 6, ..Default::default() });
    assert_eq!(store.events(&mut stream), [Event { r#type: 1, kv, prev_kv: None }]);
    store.pass(1);
    assert_eq!((store.rows("changes"), &*store.at(6).unwrap()), (2, "b="));
}

#[test]
fn near_the_quota_puts_are_refused_so_that_deletes_keep_the_history() {
    let mut store = Store::with(&[("reserve_bytes", "1000")]);
    store.0.set_quota(Some(store.size() + 3000));
    fails(store.txn([Request::RequestPut(put("a", &"v".repeat(2000)))]), error::NO_SPACE);
    let revision = store.put("a", &"v".repeat(1860));
    let nested = Request::RequestTxn(txn([Request::RequestPut(put("b", ""))]));
    fails(store.txn([nested]), error::NO_SPACE);
    fails(store.grant(1, 5), error::NO_SPACE);
    store.delete("a", "");
    assert!(store.events(&mut watch(watcher("a", "", revision)))[1].prev_kv.is_some());
    store.compact(revision + 1).unwrap();
    store.pass(2);
    assert_eq!(store.put("b", ""), revision + 2);
}
