//! Calls and effects through the Rust SDK and through `balsa.h`: `sdk/fixture/mirror`.

use std::process::Command;

use balsa_protocol::command as pb;
use wasmparser::{Parser, Payload};

use crate::command::Outcome;
use crate::testing::courier::invocation;
use crate::testing::harness::{call, called_by};
use crate::testing::shop::{SHOP, Shop, answer, message, request};
use crate::testing::{append_section, counter_in_c, module_wasm, on_a_wasm_thread};

const ADD: &str = "/mirror.v1.Mirror/Add";
/// Adds 5 to the counter `a`.
const FIVE: &[u8] = b"\x0a\x01a\x10\x05";

/// The mirror in C, with the metadata of the one in Rust.
fn in_c(in_rust: &[u8]) -> Vec<u8> {
    let build = tempfile::tempdir().unwrap();
    let mut make = Command::new("make");
    make.current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../../sdk/fixture/mirror"));
    let made = make.arg(format!("BUILD={}", build.path().display())).output().unwrap();
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let mut wasm = std::fs::read(build.path().join("mirror.wasm")).unwrap();
    for payload in Parser::new(0).parse_all(in_rust) {
        if let Payload::CustomSection(section) = payload.unwrap()
            && section.name() == "balsa.module"
        {
            append_section(&mut wasm, section.name(), section.data());
        }
    }
    wasm
}

fn check(mirror: &[u8], counter: &[u8]) {
    let mut shop = Shop::new();
    shop.activate("counter", counter, None);
    shop.activate("mirror", mirror, None);
    let module = shop.view().registry().get("mirror").unwrap().module.clone();
    assert_eq!((module.handlers().unwrap(), module.shares_index()), (vec!["added"], true));
    for total in [5, 10] {
        let nested = request(SHOP, "Invoke", invocation(ADD, FIVE), "");
        assert_eq!(message::<i64>(shop.enter(called_by("cert:ann", nested))), total);
    }
    let failed = shop.enter(call(ADD, "".into(), ""));
    let Outcome::Status(status) = failed else { panic!("{failed:?}") };
    assert_eq!((status.code, &*status.message), (3, "the name is empty"));

    let [first, second] = shop.rows(pb::EffectState::Waiting).try_into().unwrap();
    assert_eq!((&*first.method, &*first.path), ("GRPC", "/counter.v1.Counter/Add"));
    assert_eq!(first.body, FIVE);
    // OK with an empty message has no bytes, but is an answer.
    let empty = pb::Answer { response: Some(pb::Response::default()), ..answer(&first, Some(0)) };
    for (answer, last) in [(empty, "cert:ann"), (answer(&second, None), &second.key)] {
        let answers = pb::Answers { answers: vec![answer], ..pb::Answers::default() };
        shop.enter(pb::command::Kind::Answers(answers));
        let read = shop.view().query("/mirror.v1.Mirror/Last", "", "".into(), None).unwrap();
        assert_eq!(message::<String>(read.outcome), last);
    }
}

#[test]
fn a_module_in_rust_calls_sends_and_gets_answers() {
    on_a_wasm_thread(|| check(&module_wasm("balsa-sdk-mirror"), &module_wasm("counter")));
}

#[test]
fn a_module_in_rust_declares_its_tags_its_targets_and_only_the_methods_that_it_calls() {
    on_a_wasm_thread(|| {
        let mut shop = Shop::new();
        shop.activate("mirror", &module_wasm("balsa-sdk-mirror"), None);
        let view = shop.view();
        let needs = view.registry().get("mirror").unwrap().module.needs();
        assert_eq!(Vec::from_iter(needs.calls.keys()), ["/counter.v1.Counter/Add"]);
        assert_eq!(Vec::from_iter(&needs.targets), ["mail"]);
        let tags = Vec::from_iter(needs.tags.iter().map(|tag| (&*tag.name, &*tag.value)));
        assert_eq!(tags, [("added", "google.protobuf.StringValue")]);
        let answers = Vec::from_iter(needs.answers.iter().map(|it| (&*it.name, &*it.value)));
        assert_eq!(answers, [("added", "counter.v1.AddResponse")]);
    });
}

#[test]
fn a_module_in_c_calls_sends_and_gets_answers() {
    let Some(counter) = counter_in_c() else { return };
    on_a_wasm_thread(|| check(&in_c(&module_wasm("balsa-sdk-mirror")), &counter));
}
