//! Watchers.

use super::*;

fn progress() -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::ProgressRequest(WatchProgressRequest {})) }
}

fn cancel(watch_id: i64) -> WatchRequest {
    WatchRequest {
        request_union: Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id })),
    }
}

/// Id, revision and number of events of each new response.
fn outline(store: &mut Store, stream: &mut Stream) -> Vec<(i64, i64, usize)> {
    let outline = |it: &WatchResponse| (it.watch_id, it.header.unwrap().revision, it.events.len());
    store.read(stream).iter().map(outline).collect()
}

#[test]
fn watchers_have_ids_and_filters_until_they_are_cancelled() {
    let mut store = Store::new();
    let no_put = WatchCreateRequest { watch_id: 1, filters: vec![0], ..watcher("a", "", 0) };
    let mut stream = watch(no_put.clone());
    for request in [no_put, watcher("a", "", 0), watcher("b", "a", 0), watcher("a", "", 0)] {
        stream.send(create(request));
    }
    stream.send(cancel(0));
    stream.send(cancel(0));
    let ids: Vec<_> = store.read(&mut stream).iter().map(|it| (it.watch_id, it.canceled)).collect();
    assert_eq!(ids, [(1, false), (-1, true), (0, false), (-1, true), (2, false), (0, true)]);
    store.put("a", "1");
    store.delete("a", "");
    assert_eq!(outline(&mut store, &mut stream), [(1, 3, 1), (2, 2, 1), (2, 3, 1)]);
}

#[test]
fn a_watcher_wakes_for_keys_with_any_bytes() {
    let mut store = Store::new();
    for (start, end, key) in [
        ("\0", "", "\0"),
        ("\0", "\0", "z"),
        ("a\0", "a\x01", "a\0z"),
        ("a\x01", "a\x02", "a\x01"),
        ("a", "a\x01", "a\0"),
    ] {
        let mut stream = watch(watcher(start, end, 0));
        store.read(&mut stream);
        store.put(key, "");
        assert_eq!(store.events(&mut stream).len(), 1, "{start:?}");
    }
}

#[test]
fn progress_comes_after_all_events_and_not_before_the_start() {
    let mut store = Store::new();
    let last = (0..2500).map(|_| store.put("a", "")).max().unwrap();
    let mut stream = watch(watcher("a", "", 1));
    stream.send(progress());
    let expected = [(0, 0), (0, 1000), (0, 1000), (0, 500), (-1, 0)].map(|(id, n)| (id, last, n));
    assert_eq!(outline(&mut store, &mut stream), expected);
    stream.send(create(watcher("a", "", last + 5)));
    stream.send(progress());
    assert_eq!(outline(&mut store, &mut stream), [(1, last, 0)]);
}

#[test]
fn an_interval_without_events_is_reported() {
    let mut store = Store::with(&[("progress_interval_ms", "5000")]);
    let mut stream = watch(WatchCreateRequest { progress_notify: true, ..watcher("a", "", 0) });
    store.read(&mut stream);
    for (key, expected) in [("a", (0, 2, 1)), ("b", (0, 3, 0))] {
        store.put(key, "");
        store.pass(5);
        assert_eq!(outline(&mut store, &mut stream), [expected]);
    }
}

#[test]
fn a_compaction_ends_only_watchers_that_miss_events() {
    let mut store = Store::new();
    let [mut idle, mut quick, mut slow] = ["a", "b", "b"].map(|key| watch(watcher(key, "", 0)));
    for stream in [&mut idle, &mut quick, &mut slow] {
        store.read(stream);
    }
    store.put("b", "1");
    store.delete("b", "");
    store.compact(3).unwrap();
    assert_eq!(store.events(&mut quick).len(), 2);
    assert_eq!(store.read(&mut watch(watcher("b", "", 2)))[1].compact_revision, 3);
    store.pass(2);
    assert_eq!(store.read(&mut slow)[0].compact_revision, 3);
    assert_eq!(outline(&mut store, &mut watch(watcher("b", "", 3))), [(0, 3, 0), (0, 3, 1)]);
    idle.send(progress());
    assert_eq!(outline(&mut store, &mut idle), [(-1, 3, 0)]);
    store.put("a", "1");
    assert_eq!(outline(&mut store, &mut idle), [(0, 4, 1)]);
}

#[test]
fn a_watcher_does_not_read_the_changes_of_others() {
    let fuel_after = |others| {
        let (mut store, mut stream) = (Store::new(), watch(watcher("a", "", 0)));
        store.read(&mut stream);
        (0..others).for_each(|_| store.attach("b", 0));
        store.put("a", "");
        assert_eq!(store.events(&mut stream).len(), 1);
        store.0.fuel()
    };
    assert!(fuel_after(900) < 2 * fuel_after(0));
}

#[test]
fn the_watcher_of_one_key_does_not_read_the_batch_that_updates_it() {
    let fuel_among = |others| {
        let mut store = Store::new();
        store.put("a", "");
        let mut stream = watch(watcher("a", "", 0));
        store.read(&mut stream);
        store.put("a", "");
        (0..others).for_each(|_| store.attach("b", 0));
        store.put("a", "");
        assert_eq!(store.events(&mut stream).len(), 2);
        store.0.fuel()
    };
    assert!(fuel_among(500) < fuel_among(0) * 11 / 10);
}

#[test]
fn the_watcher_of_one_key_gets_each_mix_of_puts_and_deletes() {
    let mut store = Store::new();
    let mut one = watch(watcher("b", "", 0));
    let mut all = watch(watcher("\0", "\0", 0));
    store.read(&mut one);
    store.read(&mut all);
    for steps in ["p", "p", "pppp", "ppppp", "pdp", "dpp", "pd", "pd", "pp"] {
        for step in steps.chars() {
            store.put("a", "");
            store.put("b\0", "");
            if step == 'p' {
                store.put("b", steps);
            } else {
                store.delete("b", "");
            }
        }
        let mut expected = store.events(&mut all);
        expected.retain(|event| event.kv.as_ref().unwrap().key == "b");
        assert_eq!(expected.len(), steps.len());
        assert_eq!(store.events(&mut one), expected, "{steps}");
    }
}

#[test]
fn no_revision_is_skipped_if_several_have_one_log_index() {
    let (mut store, mut stream) = (Store::new(), watch(watcher("a", "", 0)));
    store.read(&mut stream);
    let three = |ctx: &mut _| (0..3).try_for_each(|_| Etcd::put(ctx, put("a", "")).map(drop));
    store.0.change(three).unwrap();
    assert_eq!(store.events(&mut stream).len(), 3);
}

#[test]
fn a_large_revision_is_one_response_or_a_run_of_fragments() {
    let mut store = Store::new();
    for key in ["a", "b", "c", "d", "e"] {
        store.put(key, &"v".repeat(1_000_000));
    }
    let mut stream = watch(watcher("a", "z", 0));
    stream.send(create(WatchCreateRequest { fragment: true, ..watcher("a", "z", 0) }));
    store.read(&mut stream);
    store.delete("a", "z");
    let sent: Vec<_> =
        store.read(&mut stream).iter().map(|it| (it.events.len(), it.fragment)).collect();
    assert_eq!(sent, [(5, false), (2, true), (2, true), (1, false)]);
}

#[test]
fn each_of_many_watchers_of_a_stream_gets_its_own_events() {
    let key = |id: i64| format!("{:100}", id * 389 % 1000);
    let (mut store, mut stream) = (Store::new(), watch(watcher(&key(0), "", 0)));
    (1..1000).for_each(|id| stream.send(create(watcher(&key(id), "", 0))));
    (0..1000).step_by(10).for_each(|id| stream.send(cancel(id)));
    assert_eq!(store.read(&mut stream).len(), 1100);
    let value = "v".repeat(1000);
    let mut expected: Vec<_> = (0..1000).map(|id| (id, store.put(&key(id), &value), 1)).collect();
    expected.retain(|(id, ..)| id % 10 != 0);
    let mut sent = outline(&mut store, &mut stream);
    sent.sort();
    assert_eq!(sent, expected);
}

#[test]
fn a_full_stream_refuses_watchers_and_goes_on() {
    let (mut store, mut stream) = (Store::new(), watch(watcher("a", "", 0)));
    stream.send(create(watcher(&"k".repeat(1_500_000), "", 0)));
    assert!(store.read(&mut stream)[1].cancel_reason.contains("too many watchers"));
    store.put("a", "");
    assert_eq!(store.events(&mut stream).len(), 1);
}

#[test]
fn a_revision_that_is_too_large_ends_only_its_watcher() {
    let mut store = Store::with(&[("max_revision_bytes", "5000")]);
    let last = (0..10).map(|n| store.put(&format!("k{n}"), &"v".repeat(1000))).max().unwrap();
    let mut stream = watch(watcher("k", "l", 0));
    stream.send(create(WatchCreateRequest { prev_kv: false, ..watcher("k", "l", 0) }));
    store.read(&mut stream);
    store.delete("k", "l");
    let sent = store.read(&mut stream);
    let sent: Vec<_> = sent.iter().map(|it| (it.compact_revision, it.events.len())).collect();
    assert_eq!(sent, [(last + 2, 0), (0, 10)]);
}

#[test]
fn a_watcher_does_not_wait_for_one_that_reads_the_history() {
    let (mut store, mut stream) = (Store::new(), watch(watcher("b", "", 0)));
    store.read(&mut stream);
    (0..1500).for_each(|_| store.attach("a", 0));
    let revision = store.put("b", "");
    stream.send(create(watcher("a", "", 1)));
    assert_eq!(outline(&mut store, &mut stream)[0], (0, revision, 1));
}

#[test]
fn the_history_has_a_key_that_lived_within_one_revision() {
    let mut store = Store::new();
    store
        .txn([Request::RequestPut(put("a", "")), Request::RequestDeleteRange(delete("a", "\0"))])
        .unwrap();
    assert_eq!(store.events(&mut watch(watcher("a", "", 2))).len(), 2);
}

#[test]
fn one_event_can_exceed_the_limit_of_a_response() {
    let mut store = Store::with(&[("max_request_bytes", "2097152")]);
    let [_, second] = ["1", "2"].map(|digit| store.put("a", &digit.repeat(2_080_000)));
    assert_eq!(store.events(&mut watch(watcher("a", "", second))).len(), 1);
}
