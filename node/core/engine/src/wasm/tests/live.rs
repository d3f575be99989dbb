//! What a streaming query waits for, and keeps for its next call.

use balsa_protocol::limits::{KEPT_BYTES_MAX, WAIT_RANGES_MAX};

use super::fixture::{Rows, Try, call, function, load, map, sink, with_metadata};
use super::stream::{WATCH, described};
use crate::command::TrapClass;
use crate::wasm::{Access, Call, CallResult, Engine, KeyRange, Module, Resumed, Waits};

const ITEMS: &str = r#"
    (import "balsa_v1" "output" (func $output (param i32 i32)))
    (import "balsa_v1" "wait_range" (func $wait_range (param i32 i32 i32 i32)))
    (import "balsa_v1" "wait_until" (func $wait_until (param i64)))
    (import "balsa_v1" "keep" (func $keep (param i32 i32)))
    (import "balsa_v1" "kept" (func $kept (param i32 i32) (result i32)))
    (import "balsa_v1" "seen" (func $seen (result i64)))
    (import "balsa_v1" "has_input" (func $has_input (result i32)))
    (memory (export "memory") 2)
    (func (export "balsa_abi_1"))
    (data (i32.const 16) "abcdefgh")
"#;
const WAIT: &str = "(call $wait_until (i64.const 0))";

fn binary(body: &str) -> Vec<u8> {
    with_metadata(&format!("{ITEMS} {}", function(body)), &described(false, true, true))
}

fn module(body: &str) -> Module {
    load(&binary(body))
}

/// Runs `body` as a streaming query; what it sent, and how it ended.
fn run(body: &str, resumed: Option<Resumed>) -> (Vec<u8>, CallResult) {
    run_in(&module(body), resumed)
}

fn run_in(module: &Module, resumed: Option<Resumed>) -> (Vec<u8>, CallResult) {
    let (sink, sent) = sink(usize::MAX);
    let (fuel, access) = (10_000_000, Access::Read { deadline: None });
    let call = Call { fuel, access, sink, resumed, ..call(module, WATCH, Default::default()) };
    let finished = module.call(call, map(Rows::new())).expect("no host fault");
    let sent = sent.lock().iter().flatten().copied().collect();
    (sent, finished)
}

fn range(start: &str, end: Option<&str>) -> KeyRange {
    KeyRange { start: start.into(), end: end.map(Into::into) }
}

#[test]
fn a_stream_names_ranges_a_time_and_what_it_keeps() {
    let body = "(call $wait_range (i32.const 16) (i32.const 1) (i32.const 17) (i32.const 2)) \
        (call $wait_range (i32.const 16) (i32.const 0) (i32.const 0) (i32.const 0)) \
        (call $wait_until (i64.const 5000)) (call $wait_until (i64.const 3000)) \
        (call $wait_until (i64.const 4000)) (call $keep (i32.const 16) (i32.const 3)) \
        (i32.const 0)";
    let expected = Waits {
        ranges: vec![range("a", Some("bc")), range("", None)],
        until_ms: Some(3000),
        kept: "abc".into(),
    };
    assert_eq!(run(body, None).1.waits, Some(expected));
}

#[test]
fn a_stream_that_waits_for_nothing_has_ended() {
    let keep = "(call $keep (i32.const 16) (i32.const 3)) (i32.const 0)";
    assert_eq!(run(keep, None).1.waits, None);
    assert_eq!(run(&format!("{WAIT} (i32.const 9)"), None).1.waits, None);
    assert_eq!(run(&format!("{WAIT} unreachable"), None).1.waits, None);
}

#[test]
fn the_next_call_knows_what_was_kept_and_up_to_where_the_stream_has_seen() {
    // Sends the lengths, and then as much as fits four bytes.
    let body = format!(
        "(i32.store (i32.const 64) (call $kept (i32.const 72) (i32.const 4))) \
         (i32.store (i32.const 68) (i32.wrap_i64 (call $seen))) \
         (call $output (i32.const 64) (i32.const 12)) {WAIT} (i32.const 0)"
    );
    let sent = |length: i32, seen: i32, kept: &[u8]| {
        [&length.to_le_bytes()[..], &seen.to_le_bytes(), kept].concat()
    };
    assert_eq!(run(&body, None).0, sent(-1, 0, &[0; 4]));
    let resumed = Resumed { kept: "before".into(), seen: 7, has_input: false };
    let (told, finished) = run(&body, Some(resumed.clone()));
    assert_eq!(told, sent(6, 7, b"befo"));
    assert_eq!(finished.waits.unwrap().kept, "before", "it stays until it is replaced");
    let replaced = format!("{WAIT} (call $keep (i32.const 16) (i32.const 0)) (i32.const 0)");
    assert_eq!(run(&replaced, Some(resumed)).1.waits.unwrap().kept, "");
}

#[test]
fn later_calls_of_streams_reuse_an_instance_and_find_nothing_in_it() {
    // Sends a byte, and then changes it.
    let body = format!(
        "(call $output (i32.const 16) (i32.const 1)) (i32.store8 (i32.const 16) (i32.const 0)) \
         {WAIT} (i32.const 0)"
    );
    let engine = Engine::new(1).unwrap();
    let module = Module::load(&engine, &binary(&body)).unwrap();
    let run = || run_in(&module, Some(Resumed::default()));
    let (first, second) = (run(), run());
    assert_eq!(engine.shared.live.idle(), 1);
    assert_eq!((first.0, second.0), (b"a".to_vec(), b"a".to_vec()));
    assert_eq!(first.1.fuel_used, second.1.fuel_used);
}

#[test]
fn a_stream_knows_whether_its_input_is_a_new_message() {
    let body = "(i32.store8 (i32.const 64) (call $has_input)) \
        (call $output (i32.const 64) (i32.const 1)) (i32.const 0)";
    assert_eq!(run(body, None).0, [1], "the first call always has one");
    for has_input in [false, true] {
        let resumed = Resumed { has_input, ..Resumed::default() };
        assert_eq!(run(body, Some(resumed)).0, [u8::from(has_input)]);
    }
}

#[test]
fn ranges_and_what_is_kept_have_limits() {
    let ranges = |count| {
        let wait = "(call $wait_range (i32.const 16) (i32.const 1) (i32.const 0) (i32.const 0))";
        let next = "(local.tee $len (i32.add (local.get $len) (i32.const 1)))";
        let again = format!("(br_if 0 (i32.lt_u {next} (i32.const {count})))");
        let module = module(&format!("(loop {wait} {again}) (i32.const 0)"));
        let call = Call { sink: sink(0).0, ..call(&module, WATCH, Default::default()) };
        module.call(call, map(Rows::new())).expect("no host fault")
    };
    assert_eq!(ranges(WAIT_RANGES_MAX).waits.unwrap().ranges.len(), WAIT_RANGES_MAX);
    assert_eq!(ranges(WAIT_RANGES_MAX + 1).trap(), TrapClass::BadHostCall);
    let long = "(call $wait_range (i32.const 0) (i32.const 100000) (i32.const 0) (i32.const 0))";
    // Of each, as much counts as a key can have.
    assert_eq!(run(&format!("{} (i32.const 0)", long.repeat(63)), None).1.trap_detail, None);
    let finished = run(&format!("{} (i32.const 0)", long.repeat(64)), None).1;
    assert_eq!(finished.trap(), TrapClass::BadHostCall, "4 MiB of bounds");
    let keep = |bytes| {
        let keep = format!("(call $keep (i32.const 0) (i32.const {bytes}))");
        run(&format!("(drop (memory.grow (i32.const 64))) {WAIT} {keep} (i32.const 0)"), None).1
    };
    assert_eq!(keep(KEPT_BYTES_MAX).waits.unwrap().kept.len(), KEPT_BYTES_MAX);
    assert_eq!(keep(KEPT_BYTES_MAX + 1).trap(), TrapClass::TooLarge);
    let past = run("(call $wait_until (i64.const -1)) (i32.const 0)", None).1;
    assert_eq!(past.trap(), TrapClass::BadHostCall);
}

#[test]
fn the_messages_of_a_later_call_share_the_fuel() {
    let body = "(loop $again (call $output (i32.const 0) (i32.const 100000)) (br $again)) \
        (i32.const 0)";
    let (sent, finished) = run(body, Some(Resumed::default()));
    assert_eq!(
        (sent.len(), finished.trap(), finished.fuel_used),
        (9_900_000, TrapClass::OutOfFuel, 10_000_000)
    );
}

#[test]
fn a_later_call_warns_of_the_fuel_for_its_messages() {
    let messages = "(call $output (i32.const 0) (i32.const 100000))".repeat(60);
    let warning = |resumed| run(&format!("{messages} (i32.const 0)"), resumed).1.fuel_warning;
    assert!(warning(None).is_none() && warning(Some(Resumed::default())).is_some());
}

/// Each of the imports; the pointer is left open.
const CALLS: [&str; 7] = [
    "(call $wait_range (i32.const {}) (i32.const 1) (i32.const 0) (i32.const 0))",
    "(call $wait_range (i32.const 0) (i32.const 0) (i32.const {}) (i32.const 1))",
    "(call $keep (i32.const {}) (i32.const 1))",
    "(drop (call $kept (i32.const {}) (i32.const 1)))",
    "(call $wait_until (i64.const 0))",
    "(drop (call $seen))",
    "(drop (call $has_input))",
];

#[test]
fn only_streaming_queries_can_wait() {
    for call in CALLS {
        let module = module(&format!("{} (i32.const 0)", call.replace("{}", "16")));
        for trial in [Try::default(), Try::query()] {
            let finished = trial.run(&module).unwrap();
            assert_eq!(finished.trap(), TrapClass::BadHostCall, "{call}");
            assert!(finished.detail().starts_with("only a query that returns a stream"), "{call}");
        }
    }
}

#[test]
fn wild_pointers_are_bad_host_calls() {
    for call in &CALLS[..4] {
        for pointer in [2 * 65_536, u32::MAX] {
            let body = format!("{} (i32.const 0)", call.replace("{}", &pointer.to_string()));
            assert_eq!(run(&body, None).1.trap(), TrapClass::BadHostCall, "{call} at {pointer}");
        }
    }
}
