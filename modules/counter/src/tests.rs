//! Tests of what `counter.proto` documents, on the SDK's in-memory host.

use std::time::Duration;

use balsa_sdk::testing::Host;
use balsa_sdk::{Bytes, Code};

use super::*;

fn add(host: &mut Host, name: &str, amount: i64) -> Result<i64, Status> {
    host.command(Counters::add, AddRequest { name: name.into(), amount })
        .map(|response| response.value)
}

fn get(host: &mut Host, name: &str) -> i64 {
    host.query(Counters::get, GetRequest { name: name.into() }).unwrap().value
}

fn list(
    host: &mut Host,
    prefix: &str,
    limit: u32,
    page_token: Bytes,
) -> (Vec<(String, i64)>, Bytes) {
    let response = host
        .query(Counters::list, ListRequest { prefix: prefix.into(), limit, page_token })
        .unwrap();
    (
        response.counters.into_iter().map(|counter| (counter.name, counter.value)).collect(),
        response.next_page_token,
    )
}

#[test]
fn the_conformance_scripts_pass_on_this_host_too() {
    balsa_conformance::run_natively::<CounterServer<Counters>>(BALSA_EXPORTS, "modules/counter")
        .unwrap();
}

#[test]
fn a_counter_starts_at_0() {
    let mut host = Host::with(&COLLECTIONS);
    assert_eq!(get(&mut host, "visits"), 0);
    assert_eq!(add(&mut host, "visits", 5).unwrap(), 5);
    assert_eq!(add(&mut host, "visits", -7).unwrap(), -2);
    assert_eq!((get(&mut host, "visits"), get(&mut host, "errors")), (-2, 0));
}

#[test]
fn a_removed_counter_is_0_and_not_listed() {
    let mut host = Host::with(&COLLECTIONS);
    add(&mut host, "visits", 5).unwrap();
    let removed = host.command(Counters::remove, RemoveRequest { name: "visits".into() }).unwrap();
    assert_eq!((removed.value, get(&mut host, "visits")), (5, 0));
    assert!(host.dump().is_empty());
}

#[test]
fn a_sum_that_does_not_fit_changes_nothing() {
    let mut host = Host::with(&COLLECTIONS);
    add(&mut host, "visits", i64::MAX).unwrap();
    let refused = add(&mut host, "visits", 1).unwrap_err();
    assert_eq!(refused.code(), Code::OutOfRange);
    assert_eq!(refused.message(), "9223372036854775807 + 1 does not fit 64 bits");
    assert_eq!(get(&mut host, "visits"), i64::MAX);
}

#[test]
fn a_name_has_1_to_256_bytes() {
    let mut host = Host::with(&COLLECTIONS);
    assert_eq!(add(&mut host, "", 1).unwrap_err().message(), "the name is empty");
    assert_eq!(add(&mut host, &"n".repeat(257), 1).unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(add(&mut host, &"n".repeat(256), 1).unwrap(), 1);
}

#[test]
fn a_list_continues_after_the_previous_page() {
    let mut host = Host::with(&COLLECTIONS);
    for name in ["us-1", "eu-2", "eu-3", "eu-1"] {
        add(&mut host, name, 1).unwrap();
    }
    let (first, token) = list(&mut host, "eu-", 2, Bytes::new());
    assert_eq!(first, [("eu-1".into(), 1), ("eu-2".into(), 1)]);
    let (second, token) = list(&mut host, "eu-", 2, token);
    assert_eq!((second, token), (vec![("eu-3".into(), 1)], Bytes::new()));
}

#[test]
fn a_page_token_of_another_list_is_refused() {
    let mut host = Host::with(&COLLECTIONS);
    for token in [vec![b'a'; 3], vec![b'p'; 100_000]] {
        let request = ListRequest { prefix: "p".into(), limit: 0, page_token: token.into() };
        assert_eq!(host.query(Counters::list, request).unwrap_err().code(), Code::InvalidArgument);
    }
}

#[test]
fn a_list_can_have_1000_names_of_maximum_length() {
    let mut host = Host::with(&COLLECTIONS);
    for number in 0..1001 {
        // Each of these characters is stored in two bytes.
        add(&mut host, &format!("{number:\u{1}>256}"), i64::MIN).unwrap();
    }
    let (counters, token) = list(&mut host, "", u32::MAX, Bytes::new());
    assert_eq!(counters.len(), 1000);
    assert_eq!(list(&mut host, "", 0, token).0.len(), 1);
}

#[test]
fn the_stored_keys_are_those_of_the_module_in_c() {
    let mut host = Host::with(&COLLECTIONS);
    add(&mut host, "a\0b", 300).unwrap();
    assert_eq!(host.dump(), "values\\x01a\\x01\\x01b\\x00 = \\x08\\xac\\x02\n");
}

#[test]
fn a_reset_deletes_all_counters_at_its_time() {
    let mut host = Host::with(&COLLECTIONS);
    for number in 0..2_500 {
        add(&mut host, &format!("visits/{number}"), 1).unwrap();
    }
    for time_ms in [1_000, 2_000] {
        host.command(Counters::reset_at, ResetAtRequest { time_ms }).unwrap();
    }
    host.advance(Duration::from_millis(1_999));
    assert_eq!(host.read(|ctx| Ok(VALUES.range(ctx, ..).count())), Ok(2_500));
    host.advance(Duration::from_millis(1));
    assert!(host.dump().is_empty() && host.alarm().is_none());
}

#[test]
fn a_reset_that_an_earlier_version_has_planned_runs_unless_it_is_cancelled() {
    for (cancels, left) in [(false, 0), (true, 5)] {
        let mut host = Host::new();
        host.change(|ctx| VALUES.insert(ctx, "visits", &5).map(|()| ctx.alarm_at(1_000))).unwrap();
        host.activate("0.2.0", &COLLECTIONS, |_, _| Ok(())).unwrap();
        if cancels {
            host.command(Counters::reset_at, ResetAtRequest { time_ms: 0 }).unwrap();
        }
        host.advance(Duration::from_secs(1));
        assert_eq!(get(&mut host, "visits"), left);
    }
}
