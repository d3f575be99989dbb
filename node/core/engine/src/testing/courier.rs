//! A module that sends the effects and makes the calls that a test gives it.
//!
//! | method | request | response |
//! |---|---|---|
//! | `Send` | an encoded `Effect`, such as an [`effect`] | a `Text` with its key |
//! | `SendTwice` | the same | the second key |
//! | `SendAndFail` | the same | FAILED_PRECONDITION |
//! | `Sneak`, a query | the same | a trap |
//! | `Invoke` | an [`invocation`] | that of the callee |
//! | `Try` | the same | an empty one, also if the callee fails |
//! | `Get`, a query | a `Text` with a key | the last `Answer` for it, or an empty one |
//! | `Count`, a query | any | a [`Count`] |
//!
//! Each handler stores and counts its answer, and `store` does no more. `again` sends its tag, and
//! `invoke` takes it for an invocation. `trap`, `error` and `gone` fail, but only in version 0.1.0.

use balsa_protocol::command as pb;
pub use balsa_sdk::abi::{Answer, Effect};
use balsa_sdk::abi::{Collection, Declaration};
use prost::Message;
pub use prost_types::field_descriptor_proto::Type;
use prost_types::{FieldDescriptorProto, FileDescriptorSet};

use super::section::{COMMAND, ModuleSection, QUERY, Text, append_section};

const METHODS: [(&str, u32); 8] = [
    ("Send", COMMAND),
    ("SendTwice", COMMAND),
    ("SendAndFail", COMMAND),
    ("Sneak", QUERY),
    ("Invoke", COMMAND),
    ("Try", COMMAND),
    ("Get", QUERY),
    ("Count", QUERY),
];

/// The count is at 0, a key at 16, and the input or a result at 64.
const COURIER: &str = r#"(module
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (import "balsa_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "send" (func $host_send (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "invoke" (func $host_invoke (param i32 i32 i32 i32 i32 i32) (result i64)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\09")
  (data (i32.const 62) "\0a\24")
  (func (export "balsa_abi_1"))
  (func $read (param $len i32)
    (drop (memory.grow (i32.shr_u (i32.add (local.get $len) (i32.const 64)) (i32.const 16))))
    (call $input_read (i32.const 64) (i32.const 0) (local.get $len)))
  (func $reply (param $result i64) (result i32)
    (call $output (i32.const 64) (i32.wrap_i64 (local.get $result)))
    (i32.wrap_i64 (i64.shr_u (local.get $result) (i64.const 32))))
  (func $send (param $at i32) (param $len i32) (result i32)
    (local $result i64)
    (local.set $result
      (call $host_send (local.get $at) (local.get $len) (i32.const 64) (i32.const 65000)))
    (if (i64.ne (local.get $result) (i64.const 36))
      (then (return (call $reply (local.get $result)))))
    (call $output (i32.const 62) (i32.const 38))
    (i32.const 0))
  (func $invoke (param $at i32) (param $len i32) (result i64)
    (local $path i32)
    (local.set $path (i32.load8_u offset=1 (local.get $at)))
    (local.set $at (i32.add (local.get $at) (i32.const 2)))
    (call $host_invoke (local.get $at) (local.get $path) (i32.add (local.get $at) (local.get $path))
      (i32.sub (local.get $len) (i32.add (local.get $path) (i32.const 2)))
      (i32.const 64) (i32.const 65000)))
  (func $count (drop (call $get (i32.const 0) (i32.const 1) (i32.const 1) (i32.const 8))))

  (func (export "balsa_call") (param $method i32) (param $len i32) (result i32)
    (local $found i64)
    (call $read (local.get $len))
    (block $count (block $get (block $try (block $invoke (block $fail (block $send (block $twice
      (br_table $send $twice $fail $send $invoke $try $get $count (local.get $method)))
      (drop (call $host_send (i32.const 64) (local.get $len) (i32.const 16) (i32.const 36))))
      (return (call $send (i32.const 64) (local.get $len))))
      (drop (call $host_send (i32.const 64) (local.get $len) (i32.const 16) (i32.const 36)))
      (return (i32.const 9)))
      (return (call $reply (call $invoke (i32.const 64) (local.get $len)))))
      (drop (call $invoke (i32.const 64) (local.get $len)))
      (return (call $reply (i64.const 0))))
      (drop (memory.grow (i32.const 5)))
      (local.set $found (call $get (i32.const 66) (i32.const 36) (i32.const 64) (i32.const 327680)))
      (return (call $reply
        (select (local.get $found) (i64.const 0) (i64.gt_s (local.get $found) (i64.const 0))))))
    (call $count)
    (call $output (i32.const 0) (i32.const 9))
    (i32.const 0))

  (func $is (param $letter i32) (result i32)
    (i32.eq (i32.load8_u (i32.const 104)) (local.get $letter)))
  (func (export "balsa_answer") (param $len i32) (result i32)
    (local $tag i32)
    (call $read (local.get $len))
    (call $put (i32.const 66) (i32.const 36) (i32.const 64) (local.get $len))
    (call $count)
    (i64.store (i32.const 1) (i64.add (i64.load (i32.const 1)) (i64.const 1)))
    (call $put (i32.const 0) (i32.const 1) (i32.const 1) (i32.const 8))
    ;; A tag that is used has fewer than 128 bytes.
    (local.set $tag (i32.add (i32.const 106) (i32.load8_u (i32.const 103))))
    (local.set $len (i32.load8_u (i32.sub (local.get $tag) (i32.const 1))))
    (if (call $is (i32.const 97)) (then (return (call $send (local.get $tag) (local.get $len)))))
    (if (call $is (i32.const 105))
      (then (return (call $reply (call $invoke (local.get $tag) (local.get $len))))))
    (if (i32.const FAILS) (then
      (if (call $is (i32.const 116)) (then unreachable))
      (if (call $is (i32.const 101)) (then (return (i32.const 9))))
      (if (call $is (i32.const 103)) (then (return (i32.const 12))))))
    (i32.const 0)))"#;

/// How many answers its handlers have taken.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct Count {
    #[prost(fixed64, tag = "1")]
    pub answers: u64,
}

/// The module `name`, which serves `<name>.v1.Courier`.
pub fn wasm(name: &str, version: &str) -> Vec<u8> {
    listing(name, version, &[])
}

/// The same, with a list of handlers in its section.
pub fn listing(name: &str, version: &str, handlers: &[&str]) -> Vec<u8> {
    let text = COURIER.replace("FAILS", if version == "0.1.0" { "1" } else { "0" });
    let mut wasm = wat::parse_str(text).expect("it is a module");
    let section = ModuleSection::of_service(name, "Courier", &METHODS, false);
    let mut section = ModuleSection { version: version.into(), ..section }.encode_to_vec();
    for handler in handlers {
        prost::encoding::string::encode(10, &(*handler).to_owned(), &mut section);
    }
    append_section(&mut wasm, "balsa.module", &section);
    wasm
}

/// More fields of a courier's message, numbered from 2.
pub type Fields<'a> = &'a [(&'a str, Type)];

/// A courier that declares its needs. It sends to `mail`, with the handlers `store` and `error`.
#[derive(Debug, Clone, Copy, Default)]
pub struct Declaring<'a> {
    pub name: &'a str,
    pub fields: Fields<'a>,
    /// The courier whose `Send` it calls, with the fields in its copy.
    pub callee: Option<(&'a str, Fields<'a>)>,
    /// The message of its tags, and their version.
    pub tag: (&'a str, u32),
    /// The message that `store` decodes, if its effects are of gRPC.
    pub answer: Option<&'a str>,
    pub shares_index: bool,
}

impl Declaring<'_> {
    pub fn wasm(&self) -> Vec<u8> {
        let mut wasm = wat::parse_str(COURIER.replace("FAILS", "1")).expect("it is a module");
        let (section, shares_index) = (with_fields(self.name, self.fields), self.shares_index);
        let mut section = ModuleSection { shares_index, ..section }.encode_to_vec();
        let mut add =
            |field, bytes: Vec<u8>| prost::encoding::bytes::encode(field, &bytes, &mut section);
        let (mut tags, (value, version)) = (Declaration::default(), self.tag);
        for handler in ["store", "error"] {
            add(10, handler.into());
            let (name, value) = (handler.into(), value.into());
            tags.collections.push(Collection { name, value, version, ..Collection::default() });
        }
        add(12, tags.encode_to_vec());
        if let Some(message) = self.answer {
            let store =
                Collection { name: "store".into(), value: message.into(), ..<_>::default() };
            add(14, Declaration { collections: vec![store], ..<_>::default() }.encode_to_vec());
        }
        let mut marks = "<balsa.sends mail>".to_owned();
        if let Some((callee, fields)) = self.callee {
            add(13, with_fields(callee, fields).file_descriptor_set);
            marks += &format!("<balsa.calls {}>", path(callee, "Send"));
        }
        append_section(&mut wasm, "marks", marks.as_bytes());
        append_section(&mut wasm, "balsa.module", &section);
        wasm
    }
}

fn with_fields(name: &str, fields: Fields<'_>) -> ModuleSection {
    let section = ModuleSection::of_service(name, "Courier", &METHODS, false);
    let mut set = FileDescriptorSet::decode(&*section.file_descriptor_set).expect("it is a set");
    let all = &mut set.file[0].message_type[0].field;
    for (number, &(name, kind)) in (2..).zip(fields) {
        let (name, number, r#type) = (Some(name.into()), Some(number), Some(kind.into()));
        all.push(FieldDescriptorProto { name, number, r#type, json_name: None, ..all[0].clone() });
    }
    ModuleSection { file_descriptor_set: set.encode_to_vec(), ..section }
}

/// The path of one of its methods.
pub fn path(name: &str, method: &str) -> String {
    format!("/{name}.v1.Courier/{method}")
}

/// `POST /things` with the body `{}`.
pub fn effect(target: &str, handler: &str) -> Effect {
    Effect {
        target: target.into(),
        method: "POST".into(),
        path: "/things".into(),
        body: "{}".into(),
        handler: handler.into(),
        ..Effect::default()
    }
}

/// The request that has it call the method at `path`.
pub fn invocation(path: &str, request: &[u8]) -> Vec<u8> {
    [&Text { text: path.into() }.encode_to_vec(), request].concat()
}

/// A target for all modules.
pub fn target(name: &str) -> pb::Target {
    pb::Target {
        name: name.into(),
        modules: vec!["*".into()],
        timeout_ms: 10_000,
        give_up_after_ms: 3_600_000,
        max_in_flight: 64,
        max_waiting: 100_000,
        retry_on: Vec::new(),
        at_most_once: false,
    }
}
