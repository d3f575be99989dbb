//! Messages in parts, counts of keys, and facts about the node.

use super::fixture::{Rows, Try, call, function, load, map, metadata, sink, with_metadata};
use super::stream::{WATCH, described};
use crate::command::{Outcome, TrapClass};
use crate::wasm::metadata::{Limits, Metadata};
use crate::wasm::{Call, CallResult, Module};

const ITEMS: &str = r#"
    (import "balsa_v1" "output" (func $output (param i32 i32)))
    (import "balsa_v1" "append" (func $append (param i32 i32)))
    (import "balsa_v1" "count" (func $count (param i32 i32 i32 i32 i32) (result i32)))
    (import "balsa_v1" "node" (func $node (param i32 i32) (result i32)))
    (import "balsa_v1" "members" (func $members (param i32 i32) (result i32)))
    (memory (export "memory") 16)
    (func (export "balsa_abi_1"))
    (data (i32.const 0) "abcd")
"#;
const A: &str = "(call $append (i32.const 0) (i32.const 1))";
const MIB: &str = "(call $append (i32.const 0) (i32.const 0x100000))";
const B: &str = "(call $output (i32.const 1) (i32.const 1))";
const EMPTY: &str = "(call $output (i32.const 0) (i32.const 0))";

fn module(body: &[&str], code: u32, metadata: &Metadata) -> Module {
    let function = function(&format!("{} (i32.const {code})", body.concat()));
    load(&with_metadata(&format!("{ITEMS} {function}"), metadata))
}

fn run(how: Try, body: &[&str]) -> CallResult {
    how.run(&module(body, 0, &metadata())).unwrap()
}

#[test]
fn parts_come_before_their_output_and_need_one() {
    assert_eq!(run(Try::default(), &[A, A, B]).output(), b"aab");
    for body in [&[A][..], &[B, A]] {
        assert_eq!(run(Try::query(), body).trap(), TrapClass::BadResult);
    }
}

#[test]
fn a_stream_never_sends_the_parts_of_a_message_that_was_not_ended() {
    for (end, code, trap) in [
        (EMPTY, 5, None),
        ("", 0, Some(TrapClass::BadResult)),
        ("unreachable", 0, Some(TrapClass::Unreachable)),
    ] {
        let module = module(&[A, B, B, A, end], code, &described(false, true, true));
        let (sink, sent) = sink(usize::MAX);
        let call = Call { sink, ..call(&module, WATCH, Default::default()) };
        let result = module.call(call, map(Rows::new())).unwrap();
        assert_eq!(*sent.lock(), ["ab", "b"]);
        match trap {
            Some(trap) => assert_eq!(result.trap(), trap),
            None => assert!(matches!(result.outcome, Outcome::Status(it) if it.code == 5)),
        }
    }
}

#[test]
fn a_message_ends_at_the_declared_limit_and_only_a_query_gets_new_fuel() {
    assert_eq!(run(Try::query(), &[&MIB.repeat(4), EMPTY]).trap(), TrapClass::BadResult);
    let limits = Some(Limits { response_bytes: 12 << 20, ..Limits::default() });
    let ending = |last| module(&[&MIB.repeat(12), last], 0, &Metadata { limits, ..metadata() });
    assert_eq!(Try::query().run(&ending(EMPTY)).unwrap().output().len(), 12 << 20);
    assert_eq!(Try::query().run(&ending(B)).unwrap().trap(), TrapClass::BadResult);
    assert_eq!(Try::default().run(&ending(EMPTY)).unwrap().trap(), TrapClass::OutOfFuel);
    let endless = "(loop (call $append (i32.const 0) (i32.const 0)) (br 0))";
    assert_eq!(run(Try::query(), &[endless]).trap(), TrapClass::OutOfFuel);
}

#[test]
fn keys_are_counted_up_to_a_limit_and_each_costs_fuel() {
    let count = |arguments: [i32; 5]| {
        let arguments = arguments.map(|it| format!("(i32.const {it})")).concat();
        let count = format!("(i32.store8 (i32.const 1) (call $count {arguments}))");
        let rows = Try::default().rows(&[(b"a", b""), (b"b", b""), (b"c", b"")]);
        let result = run(rows, &[&count, B]);
        (result.output()[0], result.fuel_used)
    };
    let (none, fuel) = count([0, 0, 0, 0, 0]);
    assert_eq!((none, count([0, 0, 0, 0, -1])), (0, (3, fuel + 600)));
    assert_eq!(count([0, 0, 0, 0, 2]), (2, fuel + 400));
    assert_eq!([count([1, 1, 2, 1, -1]).0, count([2, 1, 1, 1, -1]).0], [1, 0]);
}

#[test]
fn only_a_query_can_ask_about_its_node() {
    for (import, len) in [("node", 56), ("members", 0)] {
        let ask =
            format!("(call $output (i32.const 0) (call ${import} (i32.const 0) (i32.const 99)))");
        assert_eq!(run(Try::query(), &[&ask]).output(), vec![0; len]);
        assert_eq!(run(Try::default(), &[&ask]).trap(), TrapClass::BadHostCall);
    }
}
