//! A module that tells what it knows of elections, restores and its settings.

use bytes::{Buf, Bytes};

use super::section::{COMMAND, ModuleSection, QUERY};

/// A query, whose response [`told`] reads.
pub const ASK: &str = "/almanac.v1.Almanac/Ask";
/// The same as a command.
pub const NOTE: &str = "/almanac.v1.Almanac/Note";

const ALMANAC: &str = r#"(module
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "config" (func $config (param i32 i32) (result i32)))
  (import "balsa_v1" "running" (func $running (result i64)))
  (import "balsa_v1" "elected" (func $elected (result i64)))
  (import "balsa_v1" "restored" (func $restored (result i64)))
  (memory (export "memory") 1)
  (func (export "balsa_abi_1"))
  (func (export "balsa_configure") (result i32)
    (drop (call $config (i32.const 0) (i32.const 1)))
    (if (i32.eq (i32.load8_u (i32.const 0)) (i32.const 0x77))
      (then (call $put (i32.const 0) (i32.const 1) (i32.const 0) (i32.const 1))))
    (i32.const 0))
  (func (export "balsa_call") (param i32 i32) (result i32)
    (i64.store (i32.const 0) (call $elected))
    (i64.store (i32.const 8) (call $restored))
    (drop (call $config (i32.const 16) (i32.const 16)))
    (call $output (i32.const 0) (i32.const 32))
    (i32.const 0)))"#;

/// The module `almanac`. Its `balsa_configure` writes a row if its first setting is `w`.
pub fn wasm(version: &str) -> Vec<u8> {
    let mut wasm = wat::parse_str(ALMANAC).expect("it is a module");
    let methods = [("Ask", QUERY), ("Note", COMMAND)];
    let section = ModuleSection::of_service("almanac", "Almanac", &methods, false);
    ModuleSection { version: version.into(), ..section }.append_to(&mut wasm);
    wasm
}

/// What `elected` and `restored` have returned, and the first letter of the settings.
pub fn told(mut response: Bytes) -> (u64, u64, char) {
    (response.get_u64_le(), response.get_u64_le(), response.get_u8().into())
}

/// The first 16 bytes of the settings.
pub fn settings(response: Bytes) -> String {
    String::from_utf8_lossy(&response[16..]).trim_end_matches('\0').into()
}
