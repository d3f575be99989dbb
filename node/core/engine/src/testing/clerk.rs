//! A module that names and withdraws effects for the target `mail`. Each request is a key.
//!
//! `Name` sends with it, and `Forget` does so without a handler. `Plain` lets the host choose the
//! key. `Replace` is `Withdraw` and then `Name`, and `Regret` withdraws and fails. The handler
//! stores the last `Answer` under the key `a`.

use prost::Message;

use super::section::{COMMAND, ModuleSection, append_section};

/// The effect is at 0, with its handler last. A `Text` is at 64.
const CLERK: &str = r#"(module
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "send" (func $send (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "send_keyed" (func $keyed (param i32 i32 i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "withdraw" (func $host_withdraw (param i32 i32 i32 i32)))
  (memory (export "memory") 1)
  (data (i32.const 0) "\0a\04mail\12\04POST\2a\02{}\32\01a")
  (data (i32.const 64) "\0a")
  (func (export "balsa_abi_1"))
  (func $reply (param $result i64) (result i32)
    (local $code i32)
    (i64.store8 (i32.const 65) (local.get $result))
    (if (local.tee $code (i32.wrap_i64 (i64.shr_u (local.get $result) (i64.const 32))))
      (then (call $output (i32.const 66) (i32.wrap_i64 (local.get $result))))
      (else (call $output (i32.const 64) (i32.add (call $length) (i32.const 2)))))
    (local.get $code))
  (func $length (result i32) (i32.load8_u (i32.const 65)))
  (func $name (param $len i32) (result i32)
    (call $reply (call $keyed
      (i32.const 0) (local.get $len) (i32.const 66) (call $length) (i32.const 66) (i32.const 999))))
  (func $withdraw (call $host_withdraw (i32.const 2) (i32.const 4) (i32.const 66) (call $length)))

  (func (export "balsa_call") (param $method i32) (param $len i32) (result i32)
    (call $input_read (i32.const 64) (i32.const 0) (local.get $len))
    (block $regret (block $withdraw (block $plain (block $forget (block $name (block $replace
      (br_table $replace $name $forget $plain $withdraw $regret (local.get $method)))
      (call $withdraw))
      (return (call $name (i32.const 19))))
      (return (call $name (i32.const 16))))
      (return (call $reply (call $send (i32.const 0) (i32.const 19) (i32.const 66) (i32.const 99)))))
      (call $withdraw)
      (return (call $reply (i64.const 0))))
    (call $withdraw)
    (i32.const 9))

  (func (export "balsa_answer") (param $len i32) (result i32)
    (call $input_read (i32.const 64) (i32.const 0) (local.get $len))
    (call $put (i32.const 18) (i32.const 1) (i32.const 64) (local.get $len))
    (i32.const 0)))"#;

/// The module `name`, which serves `<name>.v1.Tape`.
pub fn wasm(name: &str) -> Vec<u8> {
    let methods = ["Replace", "Name", "Forget", "Plain", "Withdraw", "Regret"];
    let section = ModuleSection::of_service(name, "Tape", &methods.map(|it| (it, COMMAND)), false);
    let mut wasm = wat::parse_str(CLERK).expect("it is a module");
    append_section(&mut wasm, "balsa.module", &section.encode_to_vec());
    wasm
}
