//! A module with live streams.

use super::section::{COMMAND, ModuleSection, QUERY};

/// The command: `Put "k=v"`, with one letter of key.
pub const PUT: &str = "/board.v1.Board/Put";
/// The live stream: `Follow "k"` sends the value under `k` at first, and whenever it is written.
pub const FOLLOW: &str = "/board.v1.Board/Follow";
/// The same, but each further message of the client is the key to follow from then on.
pub const HEAR: &str = "/board.v1.Board/Hear";

/// A module with the methods [`PUT`], [`FOLLOW`] and [`HEAR`].
pub fn board() -> Vec<u8> {
    let mut wasm = wat::parse_str(BOARD).expect("the text below is a module");
    let methods = [("Put", COMMAND), ("Follow", QUERY), ("Hear", QUERY)];
    ModuleSection::of_service("board", "Board", &methods, true).append_to(&mut wasm);
    wasm
}

/// The request lies at 0: tag, length, then at 2 the text. A message is built at 100 in the same
/// form. A stream waits for the keys from `k` up to `k` with a zero byte behind it.
const BOARD: &str = r#"
(module
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (import "balsa_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "wait_range" (func $wait_range (param i32 i32 i32 i32)))
  (import "balsa_v1" "keep" (func $keep (param i32 i32)))
  (import "balsa_v1" "kept" (func $kept (param i32 i32) (result i32)))
  (import "balsa_v1" "has_input" (func $has_input (result i32)))
  (memory (export "memory") 1)
  (func (export "balsa_abi_1"))
  (func (export "balsa_call") (param $method i32) (param $len i32) (result i32)
    (local $value i32)
    (call $input_read (i32.const 0) (i32.const 0) (local.get $len))
    (if (i32.eqz (local.get $method))
      (then
        (call $put (i32.const 2) (i32.const 1) (i32.const 4)
          (i32.sub (local.get $len) (i32.const 4)))
        (call $output (i32.const 0) (i32.const 0))
        (return (i32.const 0))))
    (if (i32.eq (local.get $method) (i32.const 2))
      (then
        (if (call $has_input)
          (then (call $keep (i32.const 2) (i32.const 1)))
          (else (drop (call $kept (i32.const 2) (i32.const 1)))))))
    (local.set $value (i32.wrap_i64
      (call $get (i32.const 2) (i32.const 1) (i32.const 102) (i32.const 100))))
    (if (i32.ge_s (local.get $value) (i32.const 0))
      (then
        (i32.store8 (i32.const 100) (i32.const 10))
        (i32.store8 (i32.const 101) (local.get $value))
        (call $output (i32.const 100) (i32.add (local.get $value) (i32.const 2)))))
    (call $wait_range (i32.const 2) (i32.const 1) (i32.const 2) (i32.const 2))
    (i32.const 0))
)
"#;
