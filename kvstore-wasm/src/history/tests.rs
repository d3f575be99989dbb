//! Tests of the history and of `Watch`, on the SDK's in-memory host.

use std::collections::BTreeSet;
use std::time::Duration;

use balsa_sdk::abi::{Edit, FailedRow, Mode, RowEdit};
use balsa_sdk::testing::{Host, Live};
use balsa_sdk::{Bytes, Code, Item, Value};

use crate::operation::Operation as Kind;
use crate::*;

type Watching = Live<WatchRequest, WatchResponse>;

/// The settings as version 0.1 has them.
const OLD_KEPT: Item<u64> = Item::new("history");
const KIB: usize = 1024;

fn keeping(changes: u64, max_bytes: usize) -> KeepHistoryRequest {
    KeepHistoryRequest { changes, max_bytes: max_bytes as u64 }
}

/// With a history that was switched on at index 1.
fn host() -> Host {
    let mut host = Host::new();
    host.on_alarm(expiry::expire);
    host.command(Kv::keep_history, keeping(2_500, 0)).unwrap();
    host
}

fn watch(prefix: &str, after_index: u64) -> Watching {
    let prefix = Bytes::copy_from_slice(prefix.as_bytes());
    Live::new(Kv::watch, WatchRequest { prefix, after_index, history_id: 0 })
}

fn put(key: &'static str, value: &'static str) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..Default::default() }
}

/// The events of a watch as text: `3 a=x` or, for a deleted key, `4 a`; and the last index.
fn told(watch: &mut Watching, host: &mut Host) -> (Vec<String>, Option<u64>) {
    let responses = watch.next(host).unwrap();
    let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
    let line = |event: &Event| {
        let value = event.value.as_ref().map(|value| format!("={}", text(value)));
        format!("{} {}{}", event.index, text(&event.key), value.unwrap_or_default())
    };
    let events = responses.iter().flat_map(|response| &response.events);
    (events.map(line).collect(), responses.last().map(|response| response.index))
}

#[test]
fn a_watch_sends_the_index_every_30_seconds_but_not_all_at_once() {
    let next = |now_ms, key: u64| super::next_progress(now_ms, format!("k{key}").as_bytes());
    for now_ms in [0, 29_999, 1_000_000] {
        let times: BTreeSet<_> = (0..1000).map(|key| next(now_ms, key)).collect();
        assert!(times.iter().all(|time| (now_ms + 1..=now_ms + 30_000).contains(time)));
        assert!(times.len() > 900);
    }
    assert_eq!(next(next(0, 1), 1), next(0, 1) + 30_000);
}

#[test]
fn a_watch_sends_each_change_once() {
    let mut host = host();
    let (mut all, mut some) = (watch("", 0), watch("b", 0));
    assert_eq!(told(&mut all, &mut host), (vec![], Some(1)), "the first response comes at once");
    assert_eq!(told(&mut some, &mut host), (vec![], Some(1)));
    for request in [put("a", "1"), put("b", "2"), put("a", "3")] {
        host.command(Kv::put, request).unwrap();
    }
    let expected = ["2 a=1", "3 b=2", "4 a=3"].map(str::to_owned).to_vec();
    assert_eq!(told(&mut all, &mut host), (expected, Some(4)));
    assert_eq!(told(&mut all, &mut host), (vec![], None));
    assert_eq!(told(&mut some, &mut host), (vec!["3 b=2".to_owned()], Some(4)));
    host.command(Kv::put, put("a", "4")).unwrap();
    assert_eq!(told(&mut some, &mut host), (vec![], None), "it does not wait for `a`");
    host.advance(Duration::from_secs(30));
    assert_eq!(told(&mut some, &mut host), (vec![], Some(5)));
}

#[test]
fn all_ways_to_change_a_key_are_told() {
    let mut host = host();
    let mut watch = watch("", 1);
    host.command(Kv::put, PutRequest { ttl_ms: 1_000, ..put("short", "1") }).unwrap();
    host.advance(Duration::from_secs(1));
    let operation = |kind| Operation { operation: Some(kind) };
    let range =
        |prefix: &'static str| DeleteRangeRequest { prefix: prefix.into(), ..Default::default() };
    let success = vec![
        operation(Kind::Put(put("a", "1"))),
        operation(Kind::Put(put("b", "2"))),
        operation(Kind::DeleteRange(range("a"))),
    ];
    host.command(Kv::txn, TxnRequest { success, ..Default::default() }).unwrap();
    host.command(Kv::delete_range, range("b")).unwrap();
    let delete = DeleteRequest { key: "b".into(), ..Default::default() };
    host.command(Kv::delete, delete.clone()).unwrap();
    let if_present = Some(put_request::Condition::IfAbsent(false));
    let refused = PutRequest { condition: if_present, ..put("b", "3") };
    host.command(Kv::put, refused).unwrap();
    host.command(Kv::put, put("b", "4")).unwrap();
    host.command(Kv::delete, delete).unwrap();
    let expected = ["2 short=1", "3 short", "4 a=1", "4 b=2", "4 a", "5 b", "8 b=4", "9 b"];
    assert_eq!(told(&mut watch, &mut host), (expected.map(str::to_owned).to_vec(), Some(9)));
}

#[test]
fn an_event_has_version_and_previous_value() {
    let mut host = host();
    host.command(Kv::put, put("a", "1")).unwrap();
    host.command(Kv::put, put("a", "2")).unwrap();
    let large = PutRequest { value: vec![b'x'; 1025].into(), ..put("a", "") };
    host.command(Kv::put, large).unwrap();
    host.command(Kv::put, put("a", "")).unwrap();
    let responses = watch("", 1).next(&mut host).unwrap();
    let events = responses[0].events.iter();
    let events: Vec<_> = events
        .map(|event| (event.version, event.previous.as_ref().map(|value| value.to_vec())))
        .collect();
    let previous = |value: &str| Some(value.as_bytes().to_vec());
    assert_eq!(events, [(1, None), (2, previous("1")), (3, previous("2")), (4, None)]);
}

#[test]
fn a_watch_continues_after_an_index_until_that_is_forgotten() {
    let mut host = host();
    for _ in 0..10 {
        host.command(Kv::put, put("a", "1")).unwrap();
    }
    assert_eq!(told(&mut watch("", 9), &mut host).0, ["10 a=1", "11 a=1"]);
    let code = |after, host: &mut Host| watch("", after).next(host).unwrap_err().code();
    host.set_index(20);
    host.command(Kv::keep_history, keeping(0, 0)).unwrap();
    assert_eq!(code(9, &mut host), Code::FailedPrecondition);
    host.command(Kv::keep_history, keeping(2_500, 0)).unwrap();
    assert_eq!(code(21, &mut host), Code::OutOfRange, "there was none at 21");
    for _ in 0..3_000 {
        host.command(Kv::put, put("a", "1")).unwrap();
    }
    assert_eq!(code(22, &mut host), Code::OutOfRange);
    assert_eq!(told(&mut watch("", 600), &mut host).1, Some(3_022));
    assert!(host.state().len() < 2_500 + 70);
}

#[test]
fn old_changes_with_large_values_are_deleted_too() {
    let mut host = host();
    host.change(|ctx| OLD_KEPT.set(ctx, &10)).unwrap();
    for _ in 0..70 {
        let large = PutRequest { value: vec![b'x'; 1024 * 1024].into(), ..put("a", "") };
        host.command(Kv::put, large).unwrap();
    }
    // Each of these changes has two rows.
    assert!(host.state().len() < 30, "{} rows", host.state().len());
}

#[test]
fn a_watch_ends_when_the_history_is_switched_off() {
    let mut host = host();
    let mut watch = watch("a", 0);
    watch.next(&mut host).unwrap();
    host.command(Kv::keep_history, keeping(0, 0)).unwrap();
    assert_eq!(watch.next(&mut host).unwrap_err().code(), Code::FailedPrecondition);
    let few = keeping(2_499, 0);
    let status = host.command(Kv::keep_history, few).unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
}

#[test]
fn the_largest_command_fits_one_response() {
    let mut host = host();
    let value = "x".repeat(1024);
    for number in 0..2_000 {
        let key = format!("{number:04}{}", "k".repeat(100)).into();
        let request = PutRequest { key, value: value.clone().into(), ..Default::default() };
        host.command(Kv::put, request).unwrap();
    }
    let before = host.index();
    let operation = |kind| Operation { operation: Some(kind) };
    let delete_range = DeleteRangeRequest { all: true, ..Default::default() };
    let mut success = vec![operation(Kind::DeleteRange(delete_range))];
    success.push(operation(Kind::Put(PutRequest {
        value: vec![b'x'; 1024 * 1024].into(),
        ..put("large", "")
    })));
    let response = host.command(Kv::txn, TxnRequest { success, ..Default::default() });
    assert!(response.unwrap().succeeded);
    let responses = watch("", before).next(&mut host).unwrap();
    let events: Vec<_> = responses.iter().map(|response| response.events.len()).collect();
    assert_eq!(events, [2_001]);
}

fn put_bytes(host: &mut Host, key: &str, bytes: usize) {
    let (key, value) = (key.to_owned().into(), vec![b'x'; bytes].into());
    host.command(Kv::put, PutRequest { key, value, ..Default::default() }).unwrap();
}

/// Bytes of the rows with this prefix, as a quota counts them.
fn size(host: &Host, prefix: &str) -> usize {
    let rows = host.state().iter().filter(|(key, _)| key.starts_with(prefix.as_bytes()));
    rows.map(|(key, value)| key.len() + value.len()).sum()
}

fn resumed(last: &WatchResponse, prefix: &'static str) -> Watching {
    let WatchResponse { index: after_index, history_id, .. } = *last;
    Live::new(Kv::watch, WatchRequest { prefix: prefix.into(), after_index, history_id })
}

#[test]
fn a_woken_watch_sends_the_same_as_a_resumed_one() {
    let events = |watch: &mut Watching, host: &mut Host| -> Vec<Event> {
        watch.next(host).unwrap().into_iter().flat_map(|response| response.events).collect()
    };
    let mut host = host();
    let mut woken = watch("ab", 0);
    woken.next(&mut host).unwrap();
    // Lengths of one, two and three bytes; more than a page; changes of two rows.
    for bytes in [0, 200, 20 * KIB, 200 * KIB, 1_024 * KIB] {
        let long = format!("ab{}", "c".repeat(bytes.min(20 * KIB)));
        for (keys, own) in [(&["ab"][..], 1), (&["a", "ab", "bb", &long, "ac"], 2)] {
            let before = host.index();
            keys.iter().for_each(|key| put_bytes(&mut host, key, bytes));
            let sent = events(&mut woken, &mut host);
            assert_eq!(sent.len(), own);
            assert!(sent == events(&mut watch("ab", before), &mut host), "with {bytes} bytes");
        }
    }
}

#[test]
fn a_woken_watch_does_not_decode_the_changes_of_other_keys() {
    let mut host = host();
    let mut own = watch("a", 0);
    let mut all = watch("", 0);
    own.next(&mut host).unwrap();
    all.next(&mut host).unwrap();
    host.command(Kv::put, put("a", "1")).unwrap();
    host.command(Kv::put, put("b", "2")).unwrap();
    // The event of `b` now ends within its last field.
    let mut rows = host.state_mut().iter_mut();
    let (_, row) = rows.rfind(|(key, _)| key.starts_with(b"history.events")).unwrap();
    *row.last_mut().unwrap() = 0x80;
    assert_eq!(told(&mut own, &mut host).0, ["2 a=1"]);
    assert!(all.next(&mut host).is_err());
}

#[test]
fn a_put_over_an_expired_key_is_told_as_a_delete_and_a_put() {
    let mut host = Host::new();
    host.command(Kv::keep_history, keeping(2_500, 0)).unwrap();
    host.command(Kv::put, PutRequest { ttl_ms: 1_000, ..put("a", "1") }).unwrap();
    host.advance(Duration::from_secs(1));
    host.command(Kv::put, put("a", "2")).unwrap();
    host.change(expiry::expire).unwrap();
    assert_eq!(told(&mut watch("", 2), &mut host).0, ["3 a", "3 a=2"]);
}

#[test]
fn a_watch_does_not_continue_in_another_history() {
    let mut old = host();
    let last = watch("", 0).next(&mut old).unwrap().remove(0);
    assert!(resumed(&last, "").next(&mut old).is_ok());

    let mut new = Host::new();
    new.set_random([7; 32]);
    new.command(Kv::keep_history, keeping(2_500, 0)).unwrap();
    new.command(Kv::put, put("a", "1")).unwrap();
    assert_eq!(resumed(&last, "").next(&mut new).unwrap_err().code(), Code::OutOfRange);

    let larger = old.command(Kv::keep_history, keeping(5_000, 0)).unwrap();
    assert_eq!(larger.history_id, last.history_id);
}

#[test]
fn a_watch_does_not_continue_from_an_index_that_is_lost_or_ahead() {
    let mut host = host();
    host.restore_at(1_000);
    host.command(Kv::put, put("a", "1")).unwrap();
    host.set_stale(false);
    for index in [2, 999, 1_002] {
        assert_eq!(watch("", index).next(&mut host).unwrap_err().code(), Code::OutOfRange);
    }
    assert_eq!(told(&mut watch("", 1), &mut host).0, ["1001 a=1"]);
    host.set_stale(true);
    assert_eq!(told(&mut watch("", 1_002), &mut host), (vec![], Some(1_002)));
}

#[test]
fn a_quiet_watch_in_a_busy_store_can_always_resume() {
    // The history is bounded by its changes, by its bytes, and by a quota.
    for (max_bytes, quota, bytes, puts) in
        [(0, None, 1, 6_000), (64 * KIB, None, KIB, 300), (0, Some(128 * 1024), KIB, 300)]
    {
        let mut host = host();
        host.command(Kv::keep_history, keeping(2_500, max_bytes)).unwrap();
        host.set_quota(quota);
        let mut quiet = watch("quiet", 0);
        let mut responses = quiet.next(&mut host).unwrap();
        for number in 0..puts {
            put_bytes(&mut host, "busy", bytes);
            if number % (puts / 100) == 0 {
                responses.extend(quiet.next(&mut host).unwrap());
                resumed(responses.last().unwrap(), "quiet").next(&mut host).unwrap();
            }
        }
        assert!(resumed(&responses[0], "quiet").next(&mut host).is_err(), "it was replaced");
        assert!(responses.len() < 30, "{} responses", responses.len());
    }
}

#[test]
fn a_watch_sends_its_position_half_a_history_after_its_last_event() {
    let mut host = host();
    let mut watch = watch("a", 0);
    watch.next(&mut host).unwrap();
    let mut responses_after = |key, puts| {
        (0..puts).for_each(|_| put_bytes(&mut host, key, 1));
        watch.next(&mut host).unwrap().len()
    };
    for _ in 0..2 {
        assert_eq!(responses_after("a", 1), 1);
        assert_eq!(responses_after("b", 1_200), 0);
    }
    assert_eq!(responses_after("b", 50), 1);
    assert_eq!(responses_after("b", 1_200), 0);
    assert_eq!(responses_after("b", 50), 1);
}

#[test]
fn the_history_keeps_within_its_bytes() {
    let mut host = host();
    host.command(Kv::keep_history, keeping(2_500, 3_000 * KIB)).unwrap();
    for bytes in [1, 1_024 * KIB, 300, 64 * KIB, 0].repeat(8) {
        put_bytes(&mut host, "a", bytes);
        assert!(size(&host, "history.events") <= 3_000 * KIB);
    }
    let counted = host.read(|ctx| Ok(usage::Usage::load(ctx))).unwrap().bytes;
    assert_eq!(counted as usize + usage::ROW_KEY_BYTES, size(&host, "history.events"));
    assert_eq!(told(&mut watch("", host.index() - 10), &mut host).0.len(), 10);
    assert_eq!(watch("", 2).next(&mut host).unwrap_err().code(), Code::OutOfRange);

    assert!(!host.command(Kv::keep_history, keeping(2_500, KIB)).unwrap().more);
    assert!(size(&host, "history.events") <= KIB);
}

#[test]
fn the_history_leaves_a_quota_to_the_keys() {
    let (mut host, quota) = (host(), 256 * KIB);
    host.set_quota(Some(quota as u64));
    for _ in 0..100 {
        put_bytes(&mut host, "config", 16 * KIB);
        assert!(size(&host, "history.events") <= quota / 2);
    }
    assert_eq!(told(&mut watch("", host.index() - 5), &mut host).0.len(), 5);
    // The last one fits only without its event.
    let mut all = watch("", 0);
    all.next(&mut host).unwrap();
    for (key, bytes) in [("a", 90 * KIB), ("b", 149 * KIB)] {
        put_bytes(&mut host, key, bytes);
        assert!(size(&host, "") <= quota);
    }
    assert_eq!(all.next(&mut host).unwrap_err().code(), Code::OutOfRange);
    let index = host.index();
    put_bytes(&mut host, "c", 1);
    assert_eq!(told(&mut watch("", index), &mut host).0.len(), 1);
}

#[test]
fn without_room_no_delete_enlarges_the_state() {
    for kept in [0, 3, 200] {
        let mut host = Host::new();
        for number in 0..200 {
            if number == 200 - kept {
                host.command(Kv::keep_history, keeping(2_500, 0)).unwrap();
            }
            let ttl_ms = u64::from(number % 2 == 0);
            let request = PutRequest { key: number.to_string().into(), ttl_ms, ..put("", "") };
            host.command(Kv::put, request).unwrap();
        }
        host.command(Kv::keep_history, keeping(2_500, 0)).unwrap();
        host.set_quota(Some(0));
        let mut shrinks = |change: &dyn Fn(&mut Host)| {
            let before = size(&host, "");
            change(&mut host);
            assert!(size(&host, "") <= before, "with {kept} changes");
        };
        for number in 0..50 {
            let request = DeleteRequest { key: number.to_string().into(), prev_kv: false };
            shrinks(&|host| assert!(host.command(Kv::delete, request.clone()).unwrap().deleted));
        }
        shrinks(&|host| {
            host.advance(Duration::from_secs(1));
            host.change(expiry::expire).unwrap();
        });
        let all = DeleteRangeRequest { all: true, ..Default::default() };
        shrinks(&|host| {
            assert_eq!(host.command(Kv::delete_range, all.clone()).unwrap().deleted, 75)
        });
    }
}

#[test]
fn a_history_of_version_0_1_goes_on() {
    let mut host = Host::new();
    host.change(|ctx| OLD_KEPT.set(ctx, &2_500)).unwrap();
    let event = Event { key: "old".into(), ..Default::default() };
    for _ in 0..2_600 {
        host.change(|ctx| super::EVENTS.append(ctx, &event)).unwrap();
    }
    host.change(|ctx| super::EVENTS.trim(ctx, 2_500)).unwrap();
    let last = watch("", 2_600).next(&mut host).unwrap().remove(0);
    assert_eq!((last.events.len(), last.history_id), (1, 0));

    for _ in 0..200 {
        host.command(Kv::put, put("a", "1")).unwrap();
    }
    let next = resumed(&last, "").next(&mut host).unwrap().remove(0);
    assert!(next.events.len() == 200 && next.history_id > 0);
    assert!(host.state().len() < 2_500 + 70);
    assert_eq!(host.read(|ctx| OLD_KEPT.get(ctx)), Ok(Some(2_500)), "0.1 can take over again");
}

/// A row of version 9 from log index 99, which expires at this time.
fn imported(key: &str, value: &[u8], expires_ms: u8) -> RowEdit {
    let value = Some([&[2, 9, 99, 0, expires_ms], value].concat().into());
    RowEdit { key: format!("k{key}").into(), value, ..Default::default() }
}

#[test]
fn edited_rows_are_watched_and_expire_like_those_of_puts() {
    let mut host = host();
    let mut edit = |rows: &[RowEdit]| {
        let edited = host.command(edit::run, Edit { rows: rows.into() });
        edited.map(|edited| edited.changed).map_err(|status| status.code())
    };
    let rows = [imported("a", b"x", 50), imported("b", b"", 50), imported("c", b"z", 0)];
    assert_eq!(edit(&rows), Ok(3));
    let mode = Mode::Overwrite.into();
    let kept = RowEdit { mode, ..imported("a", b"x", 0) };
    let removed = RowEdit { mode, value: None, ..imported("c", b"", 0) };
    assert_eq!(edit(&[kept, imported("b", b"", 50), removed]), Ok(2));
    assert_eq!(edit(&[imported("a", b"y", 0)]), Err(Code::AlreadyExists));
    let settings = RowEdit { key: "history\0".into(), ..imported("", b"", 0) };
    assert_eq!(edit(&[settings]), Err(Code::InvalidArgument));

    host.advance(Duration::from_millis(50));
    let expired = format!("{} b", host.index());
    host.command(edit::run, Edit { rows: vec![imported("late", b"x", 50)] }).unwrap();
    let (events, _) = told(&mut watch("", 1), &mut host);
    assert_eq!(events, ["2 a=x", "2 b=", "2 c=z", "3 a=x", "3 c", &expired]);
    let kv = host.query(Kv::get, GetRequest { key: "a".into() }).unwrap().kv.unwrap();
    assert_eq!((kv.version, kv.create_index, kv.mod_index), (2, 2, 3));
}

#[test]
fn an_edit_whose_events_a_watch_could_not_send_is_too_large() {
    for (last, bytes) in [(2_000, 0), (1, KIB * KIB)] {
        let rows = (0..=last).map(|key| imported(&key.to_string(), &vec![0; bytes], 0)).collect();
        let status = host().command(edit::run, Edit { rows }).unwrap_err();
        let failed = FailedRow::from_stored(status.details()[0].value.clone().into()).unwrap();
        assert_eq!((failed.row, failed.is_too_large), (last, true));
    }
}
