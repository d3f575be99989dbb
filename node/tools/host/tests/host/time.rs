//! Timers, outages and elections.

use balsa_engine::testing::{Tape, almanac, module_wasm};
use balsa_host::START_MS;

use super::*;

fn with_alarm(after_ms: u64) -> Host {
    let mut host = host_with([Tape { alarm: true, ..Tape::default() }.wasm()]);
    let request = [&b"\x0a\x0a@="[..], &(START_MS + after_ms).to_le_bytes()].concat();
    ok(&mut host, &call("/tape.v1.Tape/Put", request));
    host
}

fn alarms(host: &mut Host) -> Vec<u64> {
    let runs = host.take_runs().into_iter().filter(|run| run.source == "alarm");
    runs.map(|run| run.time_ms - START_MS).collect()
}

#[test]
fn an_alarm_runs_at_its_time_and_idle_time_is_no_outage() {
    let host = &mut with_alarm(DAY_MS);
    host.advance(DAY_MS - 1).unwrap();
    assert!(alarms(host).is_empty());
    assert!(host.advance(365 * DAY_MS + 1).unwrap());
    assert_eq!(alarms(host), [DAY_MS]);
    assert_eq!(host.view().progress().running_ms(), START_MS + 366 * DAY_MS);
    fails(host.advance(u64::MAX), "the year 9999");
}

#[test]
fn an_outage_stops_running_time_and_brings_a_new_leader() {
    let host = &mut with_alarm(5_000);
    activate(host, almanac::wasm("0.1.0")).unwrap();
    host.outage(DAY_MS).unwrap();
    host.advance(60_000).unwrap();
    assert_eq!(alarms(host), [DAY_MS]);
    let elected = |host: &mut Host| almanac::told(ok(host, &call(almanac::ASK, ""))).0 - START_MS;
    assert_eq!(elected(host), 2_000);
    host.elect().unwrap();
    assert_eq!(elected(host), 62_000);
}

#[test]
fn an_alarm_that_always_fails_is_reported_and_does_not_hold_up_time() {
    let host = &mut with_alarm(1_000);
    ok(host, &tape("Put", "t=1"));
    assert!(host.advance_within(DAY_MS, 3).unwrap());
    assert_eq!(alarms(host), [1_000, 2_000, 4_000, DAY_MS]);
    let [failure] = &host.failures().unwrap()[..] else { panic!() };
    assert_eq!((&*failure.task, failure.count), ("alarm", 4));
    ok(host, &tape("Delete", "t"));
    host.advance(60_000).unwrap();
    assert_eq!(host.failures().unwrap(), []);
}

#[test]
fn work_that_is_still_due_at_the_limit_is_reported() {
    let host = &mut host_with([Tape { backfill: 10, ..Tape::default() }.wasm()]);
    assert!(!host.advance_within(5, 2).unwrap());
    assert!(host.advance_within(0, 3).unwrap());
}

#[test]
fn a_timer_that_the_sdk_sets_aside_is_a_failure() {
    let host = &mut host_with([module_wasm("balsa-sdk-declared")]);
    let mut plan = [text("refuse"), text("well")].concat();
    prost::encoding::uint64::encode(2, &(START_MS + 10), &mut plan);
    ok(host, &call("/declared.v1.Seats/Plan", plan));
    host.advance(10).unwrap();
    let timers = host.take_runs().into_iter().filter(|run| run.source == "timer jobs");
    assert_eq!(
        Vec::from_iter(timers.map(|run| matches!(run.outcome, Outcome::Ok(_)))),
        [false, true]
    );
    let [failure] = &host.failures().unwrap()[..] else { panic!() };
    assert_eq!((&*failure.task, &*failure.why), ("timer jobs", r#"key "refuse": on purpose"#));
}
