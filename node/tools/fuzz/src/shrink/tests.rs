use balsa_engine::testing::{COMMAND, ModuleSection, courier, engine, on_a_wasm_thread};
use balsa_host::script::examples;
use balsa_host::{Activation, Call, Code, START_MS};
use prost::Message;
use serde_json::{Value, json};

use super::*;

/// `Issue` replies with the next letter. The others trap: `Redeem` for the last such letter, `Late`
/// after 90 seconds, `Deep` from log index 20 on, and `Long` for a request above 100 bytes.
const DESK: &str = r#"(module
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (import "balsa_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "context" (func $context (param i32 i32) (result i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\0a\01@")
  (func (export "balsa_abi_1"))
  (func $trap_if (param i32) (result i32)
    (if (local.get 0) (then unreachable))
    (call $output (i32.const 0) (i32.const 0))
    (i32.const 0))
  (func (export "balsa_call") (param $method i32) (param $len i32) (result i32)
    (drop (call $get (i32.const 0) (i32.const 1) (i32.const 2) (i32.const 1)))
    (drop (call $context (i32.const 16) (i32.const 48)))
    (call $input_read (i32.const 64) (i32.const 0) (local.get $len))
    (block $issue (block $long (block $deep (block $late (block $redeem
      (br_table $issue $redeem $late $deep $long (local.get $method)))
      (return (call $trap_if (i32.eq (i32.load (i32.const 0)) (i32.load (i32.const 64))))))
      (return (call $trap_if (i64.ge_u (i64.load (i32.const 24)) (i64.const LATE)))))
      (return (call $trap_if (i64.ge_u (i64.load (i32.const 16)) (i64.const 20)))))
      (return (call $trap_if (i32.gt_u (local.get $len) (i32.const 100)))))
    (i32.store8 (i32.const 2) (i32.add (i32.load8_u (i32.const 2)) (i32.const 1)))
    (call $put (i32.const 0) (i32.const 1) (i32.const 2) (i32.const 1))
    (call $output (i32.const 0) (i32.const 3))
    (i32.const 0)))"#;

fn host() -> Host {
    let mut desk = wat::parse_str(DESK.replace("LATE", &(START_MS + 90_000).to_string())).unwrap();
    let methods = ["Issue", "Redeem", "Late", "Deep", "Long"].map(|name| (name, COMMAND));
    ModuleSection::of_service("desk", "Desk", &methods, false).append_to(&mut desk);
    let mut host = Host::new(engine(), 0).unwrap();
    host.set_target(balsa_host::target("mail")).unwrap();
    for wasm in [desk, courier::wasm("post", "0.1.0")] {
        host.activate(&Code::load(&engine(), wasm).unwrap(), &Activation::default()).unwrap();
    }
    host.take_runs();
    host
}

fn steps(lines: &[Value]) -> Vec<Step> {
    let text: Vec<_> = lines.iter().map(Value::to_string).collect();
    examples(text.join("\n").as_bytes(), &host()).unwrap()
}

/// What the last step finds. No other may find anything.
fn finding(host: &mut Host, start: &Mark, steps: &[Step]) -> Finding {
    host.reset(start).unwrap();
    let mut found: Vec<_> = steps.iter().map(|it| it.run_checked(host).unwrap().finding).collect();
    assert_eq!(found.iter().flatten().count(), 1);
    found.pop().unwrap().unwrap()
}

fn shrunk_while(steps: Vec<Step>, mut goes_on: impl FnMut(usize) -> bool + Send) -> Vec<Step> {
    on_a_wasm_thread(|| {
        let host = &mut host();
        let start = host.mark().unwrap();
        let failure = Failure { finding: finding(host, &start, &steps), steps };
        let shrunk = shrink(host, &start, failure, &mut goes_on).unwrap();
        assert_eq!(finding(host, &start, &shrunk.steps), shrunk.finding);
        shrunk.steps
    })
}

fn shrunk(lines: &[Value]) -> Vec<Step> {
    shrunk_while(steps(lines), |_| true)
}

fn call(method: &str, text: &str) -> Value {
    json!({ "call": format!("Desk/{method}"), "request": { "text": text } })
}

/// Calls of `Issue`, and then `last`.
fn after_issues(count: usize, last: Value) -> Vec<Value> {
    let issue = json!({ "call": "Desk/Issue", "request": { "text": "x" }, "as": "token:ann" });
    [vec![issue; count], vec![last]].concat()
}

#[test]
fn a_token_follows_the_reply_that_it_is_from() {
    let shrunk = shrunk(&after_issues(26, call("Redeem", "Z")));
    assert_eq!(shrunk, steps(&[call("Issue", ""), call("Redeem", "A")]));
}

#[test]
fn an_answer_follows_its_effect() {
    let send = |handler| {
        let request = courier::effect("mail", handler).encode_to_vec().into();
        Step::Call(Call { method: courier::path("post", "Send"), request, ..Call::default() })
    };
    let answer = |skip: usize| steps(&[json!({ "answer": "mail", "skip": skip, "status": 200 })]);
    let sends = ["store", "store", "store", "trap", "store"].map(send).to_vec();
    let shrunk = shrunk_while([sends, answer(0), answer(2)].concat(), |_| true);
    assert_eq!(shrunk, [vec![send("trap")], answer(0)].concat());
}

#[test]
fn jumps_of_time_become_one_that_is_round() {
    let jump = json!({ "advance": "31s 7ms", "limit": 16 });
    let shrunk = shrunk(&[jump.clone(), call("Late", ""), jump.clone(), jump, call("Late", "")]);
    assert_eq!(shrunk, steps(&[json!({ "advance": "10m" }), call("Late", "")]));
}

#[test]
fn steps_that_only_take_log_indexes_become_one() {
    let shrunk = shrunk(&after_issues(30, call("Deep", "")));
    assert_eq!(shrunk, steps(&[json!({ "index": 19 }), call("Deep", "")]));
}

#[test]
fn a_text_is_halved_as_long_as_it_fails() {
    let long = |length| [call("Long", &"é".repeat(length))];
    assert_eq!(shrunk(&long(4096)), steps(&long(64)));
}

#[test]
fn shrinking_does_not_slip_to_another_bug() {
    // Without the `Issue`, `Redeem` would trap.
    let lines = [call("Issue", ""), call("Redeem", "@"), call("Long", &"a".repeat(128))];
    assert_eq!(shrunk(&lines), steps(&lines[2..]));
}

#[test]
fn shrinking_that_is_ended_early_returns_the_steps_that_it_has() {
    let shrunk = shrunk_while(steps(&after_issues(26, call("Redeem", "Z"))), |length| length == 27);
    assert!((3..27).contains(&shrunk.len()), "{}", shrunk.len());
}
