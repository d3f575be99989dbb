//! Metadata of requests and responses.

use balsa_protocol::command::Metadatum;

use super::fixture::{DO, Rows, call, function, load, map, metadata, refusal, with_metadata};
use crate::command::{Outcome, TrapClass};
use crate::wasm::metadata::Metadata;
use crate::wasm::{Call, CallResult};

const START: &str = r#"(import "balsa_v1" "output" (func $output (param i32 i32)))
    (memory (export "memory") 1) (func (export "balsa_abi_1"))"#;

/// A module that answers with its metadata.
fn reading(names: &[&str]) -> Vec<u8> {
    let import = r#"(import "balsa_v1" "metadata" (func $metadata (param i32 i32) (result i32)))"#;
    let body = "(call $output (i32.const 0) (call $metadata (i32.const 0) (i32.const 99))) \
                (i32.const 0)";
    let request_metadata = names.iter().map(|name| name.as_bytes().into()).collect();
    let items = format!("{import} {START} {}", function(body));
    with_metadata(&items, &Metadata { request_metadata, ..metadata() })
}

/// Calls `set_metadata` so many times, and ends like this.
fn set(place: u32, name: &str, value: &str, times: usize, end: &str) -> CallResult {
    let import = r#"(import "balsa_v1" "set_metadata" (func $set (param i32 i32 i32 i32 i32)))"#;
    let data = format!("(data (i32.const 0) {name:?}) (data (i32.const 100) {value:?})");
    let arguments = [place as usize, 0, name.len(), 100, value.len()];
    let set = format!("(call $set {})", arguments.map(|it| format!("(i32.const {it})")).concat());
    let body = format!("{} (call $output (i32.const 0) (i32.const 0)) {end}", set.repeat(times));
    let items = format!("{import} {START} {data} {}", function(&body));
    let module = load(&with_metadata(&items, &metadata()));
    assert!(module.sets_metadata());
    module.call(call(&module, DO, "".into()), map(Rows::new())).unwrap()
}

#[test]
fn a_module_reads_the_metadata_that_it_declares() {
    let module = load(&reading(&["x-tenant", "a", "a"]));
    assert_eq!(module.request_metadata(), ["a", "x-tenant"]);
    let call = Call { metadata: "a\t1".into(), ..call(&module, DO, "".into()) };
    assert_eq!(module.call(call, map(Rows::new())).unwrap().output(), b"a\t1");
    for (names, why) in [
        (&["X-Tenant"][..], "\"X-Tenant\" is not 1 to 64 lower-case letters"),
        (&["authorization"], "is reserved"),
        (&["balsa-index"], "is reserved"),
        (&[], "declares 0 names"),
    ] {
        let refusal = refusal(&reading(names)).to_string();
        assert!(refusal.contains(why), "{refusal}");
    }
}

#[test]
fn a_response_and_an_error_have_metadata_and_a_trap_has_none() {
    let etag = |is_trailer| Metadatum { name: "etag".into(), value: "a b".into(), is_trailer };
    assert_eq!(set(0, "etag", "a b", 2, "(i32.const 0)").metadata, [etag(false), etag(false)]);
    assert_eq!(set(1, "etag", "a b", 1, "(i32.const 5)").metadata, [etag(true)]);
    assert_eq!(set(1, "etag", "a b", 1, "unreachable").metadata, []);
}

#[test]
fn metadata_that_is_not_valid_traps() {
    for (place, name, value, times, class) in [
        (0, "set-cookie", "a", 1, TrapClass::BadHostCall),
        (0, "grpc-status", "0", 1, TrapClass::BadHostCall),
        (0, "a b", "a", 1, TrapClass::BadHostCall),
        (0, "a", "1\r\nb: 2", 1, TrapClass::BadHostCall),
        (0, "a", "1 ", 1, TrapClass::BadHostCall),
        (2, "a", "1", 1, TrapClass::BadHostCall),
        (0, "a", "1", 33, TrapClass::TooLarge),
        (0, "a", &"1".repeat(2048), 2, TrapClass::TooLarge),
    ] {
        let ended = set(place, name, value, times, "(i32.const 0)");
        assert_eq!(ended.outcome, Outcome::Trap(class), "{name}: {value}");
    }
}
