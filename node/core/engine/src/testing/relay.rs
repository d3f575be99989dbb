//! A module that calls others, as the text of its request says. Its bytes never change with a
//! compiler.
//!
//! Its service has one letter, and so do its methods: the command `C`, the query `Q`, the stream
//! `S`, and the stream of commands `L`. Keys and values have one letter too.
//!
//! | step | |
//! |---|---|
//! | `(BC...)` | calls `C` of service `B` with these steps; says the reply, or the status code |
//! | `+kv`, `-k`, `?k` | puts; deletes; says the value |
//! | `K` | puts 40 000 bytes |
//! | `*`, `%` | says the number of keys; reads 1000 keys |
//! | `c`, `o`, `s`, `x`, `n` | says the caller, origin, settings, 72 bytes of context, or node |
//! | `@v` | sets the alarm to as many days as the code of `v` |
//! | `=...` | sets the alarm to run these steps at once. A failure's reason is put under `f` |
//! | `e` | sends `GET /` to the target `t` |
//! | `w` | waits |
//! | `m1` to `m9` | counts in that page of its memory, and says the count |
//! | `g` | grows by 2 MiB |
//! | `^` | takes the remaining steps on a stack that is nearly used up |
//! | `!`, `b`, `#`, `~` | returns 9; waits for an index; panics; spins |

use balsa_sdk::abi::BUILDING;
use bytes::Bytes;
use prost::Message;
use prost_types::FileDescriptorSet;

use super::section::{COMMAND, ModuleSection, QUERY, Text};

/// For [`wasm`]: it migrates by a backfill of one step.
pub const BACKFILLS: &str = r#"(func (export "balsa_migrate") (param i32) (result i32)
    (call $backfill (i32.const 0) (i32.const 0)) (i32.const 0))"#;

/// For [`wasm`]: while it has the key `f`, each response begins with the caller.
pub const GREETS: &str = r#"(func (export "balsa_call") (param i32 i32) (result i32)
    (if (i64.ge_s (call $get (i32.const 14) (i32.const 1) (i32.const 0) (i32.const 0)) (i64.const 0))
      (then (call $said (call $caller (global.get $out) (i32.const 100)))))
    (call $call (local.get 0) (local.get 1)))"#;

/// For [`wasm`]: it takes a request as an edit too.
pub const EDITS: &str = r#"(func (export "balsa_call") (param i32 i32) (result i32)
      (call $call (local.get 0) (local.get 1)))
    (func (export "balsa_edit") (param i32) (result i32) (call $call (i32.const 0) (local.get 0)))"#;

/// The module with this name and service, and `more` functions.
pub fn wasm(name: &str, service: &str, more: &str) -> Vec<u8> {
    sharing(name, service, more, true)
}

/// The same, with or without `shares_index`.
pub fn sharing(name: &str, service: &str, more: &str, shares_index: bool) -> Vec<u8> {
    let (mut wasm, section) = parts(name, service, more, shares_index);
    section.append_to(&mut wasm);
    wasm
}

/// One that declares its stack, as the SDK does.
pub fn with_stack(name: &str, service: &str, bytes: u64) -> Vec<u8> {
    let (mut wasm, section) = parts(name, service, "", true);
    let limits = balsa_sdk::Limits::new().stack_bytes(bytes);
    let data = [&section.encode_to_vec()[..], &limits.stack_section(), &limits.section()].concat();
    super::append_section(&mut wasm, "balsa.module", &data);
    wasm
}

fn parts(name: &str, service: &str, more: &str, shares_index: bool) -> (Vec<u8>, ModuleSection) {
    let size = BUILDING.len();
    let status = format!(r"\08\0e\12\04wait\1a\{:02x}\0a\{size:02x}{BUILDING}", size + 2);
    let text = TEXT.replace("STATUS_BYTES", &(size + 12).to_string()).replace("STATUS", &status);
    // A letter between single quotes stands for its code.
    let code = |(at, part): (usize, &str)| match at % 2 {
        0 => part.to_owned(),
        _ => format!("(i32.const {})", part.as_bytes()[0]),
    };
    let text: String = text.split('\'').enumerate().map(code).collect();
    let export = r#"(export "balsa_call")"#;
    let text = if more.contains(export) { text.replace(export, "$call") } else { text };
    let wasm = wat::parse_str(format!("(module {text} {more})")).expect("it is a module");
    let methods = [("C", COMMAND), ("Q", QUERY), ("S", QUERY), ("L", COMMAND)];
    let section = ModuleSection::of_service("relay", service, &methods, false);
    let mut files = FileDescriptorSet::decode(&section.file_descriptor_set[..]).expect("just made");
    let methods = &mut files.file[0].service[0].method;
    methods[2..].iter_mut().for_each(|method| method.server_streaming = Some(true));
    methods[3].client_streaming = Some(true);
    let (name, file_descriptor_set) = (name.into(), files.encode_to_vec());
    (wasm, ModuleSection { name, file_descriptor_set, shares_index, ..section })
}

/// The path and the request for the letters of a service and a method, and fewer than 128 of steps.
pub fn request(script: &str) -> (String, Bytes) {
    let path = format!("/relay.v1.{}/{}", &script[..1], &script[1..2]);
    (path, Text { text: script[2..].into() }.encode_to_vec().into())
}

/// What a response says.
pub fn said(response: &[u8]) -> String {
    String::from_utf8_lossy(&response[2..]).into_owned()
}

/// The request lies at 512, a callee's reply at 1024, and the response at 2048. Each has two bytes
/// before its text.
const TEXT: &str = r#"
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (import "balsa_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "delete" (func $delete (param i32 i32) (result i32)))
  (import "balsa_v1" "count" (func $count (param i32 i32 i32 i32 i32) (result i32)))
  (import "balsa_v1" "invoke" (func $invoke (param i32 i32 i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "send" (func $send (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "caller" (func $caller (param i32 i32) (result i32)))
  (import "balsa_v1" "origin" (func $origin (param i32 i32) (result i32)))
  (import "balsa_v1" "config" (func $config (param i32 i32) (result i32)))
  (import "balsa_v1" "context" (func $context (param i32 i32) (result i32)))
  (import "balsa_v1" "node" (func $node (param i32 i32) (result i32)))
  (import "balsa_v1" "alarm" (func $alarm (param i64)))
  (import "balsa_v1" "backfill" (func $backfill (param i32 i32)))
  (import "balsa_v1" "wait_until" (func $wait_until (param i64)))
  (import "balsa_v1" "panic" (func $panic (param i32 i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "/relay.v1.B/Q=foopsSTATUS")
  (data (i32.const 128) "\0a\01t\12\03GET\1a\01/")
  (global $at (mut i32) (i32.const 514))
  (global $end (mut i32) (i32.const 0))
  (global $out (mut i32) (i32.const 2050))
  (func (export "balsa_abi_1"))

  (func $take (result i32)
    (global.get $at)
    (global.set $at (i32.add (global.get $at) (i32.const 1))))
  (func $said (param $len i32)
    (if (i32.gt_s (local.get $len) (i32.const 0))
      (then (global.set $out (i32.add (global.get $out) (local.get $len))))))
  (func $digit (param $digit i32)
    (i32.store8 (global.get $out) (i32.add '0' (local.get $digit)))
    (call $said (i32.const 1)))

  (func $relay (local $from i32) (local $open i32) (local $n i32) (local $result i64)
    (local.set $from (global.get $at))
    (i32.store8 (i32.const 10) (i32.load8_u (call $take)))
    (i32.store8 (i32.const 12) (i32.load8_u (call $take)))
    (loop $next
      (local.set $n (i32.load8_u (call $take)))
      (local.set $open (i32.add (local.get $open)
        (i32.sub (i32.eq (local.get $n) '(') (i32.eq (local.get $n) ')'))))
      (br_if $next (i32.ge_s (local.get $open) (i32.const 0))))
    (local.set $result (call $invoke (i32.const 0) (i32.const 13) (local.get $from)
      (i32.sub (global.get $at) (i32.add (local.get $from) (i32.const 1)))
      (i32.const 1024) (i32.const 1024)))
    (if (local.tee $n (i32.wrap_i64 (i64.shr_u (local.get $result) (i64.const 32))))
      (then (return (call $digit (local.get $n)))))
    (local.set $n (i32.sub (i32.wrap_i64 (local.get $result)) (i32.const 2)))
    (memory.copy (global.get $out) (i32.const 1026) (local.get $n))
    (call $said (local.get $n)))

  (func $sink (param $n i32) (result i32)
    (if (result i32) (local.get $n)
      (then (call $sink (i32.sub (local.get $n) (i32.const 1))))
      (else (call $steps))))

  (func $steps (result i32) (local $s i32) (local $n i32)
    (loop $next
      (if (i32.ge_u (global.get $at) (global.get $end)) (then (return (i32.const 0))))
      (local.set $s (i32.load8_u (call $take)))
      (if (i32.eq (local.get $s) '(') (then (call $relay)))
      (if (i32.eq (local.get $s) '+')
        (then (call $put (call $take) (i32.const 1) (call $take) (i32.const 1))))
      (if (i32.eq (local.get $s) '-') (then (drop (call $delete (call $take) (i32.const 1)))))
      (if (i32.eq (local.get $s) '?') (then (call $said (i32.wrap_i64
        (call $get (call $take) (i32.const 1) (global.get $out) (i32.const 100))))))
      (if (i32.eq (local.get $s) 'K')
        (then (call $put (i32.const 0) (i32.const 1) (i32.const 0) (i32.const 40000))))
      (if (i32.eq (local.get $s) '*') (then (call $digit
        (call $count (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 0) (i32.const 9)))))
      (if (i32.eq (local.get $s) '%') (then (loop $read
        (i32.store (i32.const 256) (i32.add (i32.load (i32.const 256)) (i32.const 1)))
        (drop (call $get (i32.const 256) (i32.const 4) (i32.const 0) (i32.const 0)))
        (br_if $read (i32.lt_u (i32.load (i32.const 256)) (i32.const 1000))))))
      (if (i32.eq (local.get $s) 'c')
        (then (call $said (call $caller (global.get $out) (i32.const 100)))))
      (if (i32.eq (local.get $s) 'o')
        (then (call $said (call $origin (global.get $out) (i32.const 100)))))
      (if (i32.eq (local.get $s) 's')
        (then (call $said (call $config (global.get $out) (i32.const 100)))))
      (if (i32.eq (local.get $s) 'n')
        (then (call $said (call $node (global.get $out) (i32.const 100)))))
      (if (i32.eq (local.get $s) 'x')
        (then (drop (call $context (global.get $out) (i32.const 72))) (call $said (i32.const 72))))
      (if (i32.eq (local.get $s) '@')
        (then (call $alarm (i64.mul (i64.load8_u (call $take)) (i64.const 86400000)))))
      (if (i32.eq (local.get $s) '=') (then
        (call $put (i32.const 13) (i32.const 1)
          (global.get $at) (i32.sub (global.get $end) (global.get $at)))
        (call $alarm (i64.const 1))
        (return (i32.const 0))))
      (if (i32.eq (local.get $s) 'e')
        (then (drop (call $send (i32.const 128) (i32.const 11) (i32.const 0) (i32.const 0)))))
      (if (i32.eq (local.get $s) 'w') (then (call $wait_until (i64.const 0x7fffffffffffffff))))
      (if (i32.eq (local.get $s) 'm') (then
        (local.set $n (i32.shl (i32.sub (i32.load8_u (call $take)) '0') (i32.const 12)))
        (i32.store (local.get $n) (i32.add (i32.load (local.get $n)) (i32.const 1)))
        (call $digit (i32.load (local.get $n)))))
      (if (i32.eq (local.get $s) 'g') (then (drop (memory.grow (i32.const 32)))))
      (if (i32.eq (local.get $s) '^') (then (return (call $sink (i32.const 2000)))))
      (if (i32.eq (local.get $s) '!') (then (return (i32.const 9))))
      (if (i32.eq (local.get $s) 'b')
        (then (call $output (i32.const 19) (i32.const STATUS_BYTES)) (return (i32.const 14))))
      (if (i32.eq (local.get $s) '#') (then (call $panic (i32.const 15) (i32.const 4)) unreachable))
      (if (i32.eq (local.get $s) '~') (then (loop $spin (br $spin))))
      (br $next))
    unreachable)

  (func (export "balsa_call") (param i32) (param $len i32) (result i32) (local $code i32)
    (call $input_read (i32.const 512) (i32.const 0) (local.get $len))
    (global.set $end (i32.add (i32.const 512) (local.get $len)))
    (if (local.tee $code (call $steps)) (then (return (local.get $code))))
    (i32.store8 (i32.const 2048) (i32.const 10))
    (i32.store8 (i32.const 2049) (i32.sub (global.get $out) (i32.const 2050)))
    (call $output (i32.const 2048) (i32.sub (global.get $out) (i32.const 2048)))
    (i32.const 0))
  (func (export "balsa_alarm") (result i32)
    (global.set $end (i32.add (i32.const 514)
      (i32.wrap_i64 (call $get (i32.const 13) (i32.const 1) (i32.const 514) (i32.const 128)))))
    (call $steps))
  (func (export "balsa_alarm_failed") (param $len i32) (result i32)
    (call $input_read (i32.const 512) (i32.const 0) (local.get $len))
    (call $put (i32.const 14) (i32.const 1) (i32.const 512) (local.get $len))
    (drop (call $context (i32.const 512) (i32.const 16)))
    (call $alarm (i64.add (i64.load (i32.const 520)) (i64.const 1000)))
    (i32.const 0))
  (func (export "balsa_backfill") (param i32) (result i32) (i32.const 0))
"#;
