//! What would take a node's memory or time to compile is refused before it is compiled, unless it
//! is active already.

use super::fixture::{engine, function, with_items};
use crate::testing::{hostile_wasm, module_wasm};
use crate::wasm::compile_memory::CompileCost;
use crate::wasm::{Inspection, Module, Rejection, embedded};

/// The smallest module, and `items`.
fn with(items: &str) -> Vec<u8> {
    with_items(&format!("{items} {}", function("(i32.const 5)")))
}

fn check(wasm: &[u8]) -> Result<(), Rejection> {
    Inspection::of(wasm)?.compile_cost.check(wasm)
}

#[test]
fn a_function_that_is_too_large_to_compile_is_refused_by_name_unless_the_log_has_it() {
    let branch =
        "(local.set 1 (if (result i32) (local.get 0) (then (i32.const 1)) (else (local.get 1))))";
    let wasm = with(&format!("(func $huge (param i32) (local i32) {})", branch.repeat(4_200)));
    let refusal = Module::load_new(engine(), &wasm).unwrap_err();
    assert_eq!(
        refusal.to_string(),
        "the function huge is too large to compile: it would take more than 128 MiB of memory; \
         build with opt-level \"s\", or split it"
    );
    assert!(!refusal.is_of_this_node());
    Module::load(engine(), &wasm).unwrap();
}

#[test]
fn code_that_is_too_large_to_compile_as_a_whole_is_refused() {
    let refusal = Module::load_new(engine(), &with(&"(func)".repeat(50_000))).unwrap_err();
    let why = "the module would take more than 256 MiB of memory to compile";
    assert!(refusal.to_string().starts_with(why), "{refusal}");
}

#[test]
fn functions_that_may_be_slow_to_compile_are_refused_when_there_are_many() {
    let slow = format!("(func (param i32) {})", "(br_if 0 (local.get 0))".repeat(17_500));
    check(&with(&slow.repeat(2))).unwrap();
    let refusal = check(&with(&slow.repeat(3))).unwrap_err();
    assert!(refusal.to_string().starts_with("the module may take 1"), "{refusal}");
}

#[test]
fn locals_that_are_set_after_many_branches_take_memory() {
    let sets =
        (0..16_000).map(|local| format!("(local.set {local} (i32.const 1))")).collect::<String>();
    let branches = "(br_if 0 (i32.load (i32.const 0)))".repeat(8_000);
    let wasm = with(&format!("(func (local {}) {branches} {sets})", "i32 ".repeat(16_000)));
    assert!(check(&wasm).unwrap_err().to_string().contains("too large to compile"));
}

#[test]
fn a_few_bytes_cannot_keep_the_estimate_busy() {
    let loops = "(loop (local.set 0 (local.get 1)))".repeat(100_000);
    let wasm = with(&format!("(func (local {}) {loops})", "i32 ".repeat(40_000)));
    assert!(check(&wasm).unwrap_err().to_string().contains("too large to compile"));
}

#[test]
fn an_estimate_beyond_all_measure_is_refused() {
    let mut cost = CompileCost::default();
    cost.add(0, 1 << 50);
    cost.add(1, 1 << 50);
    assert!(cost.check(&[]).unwrap_err().to_string().contains("too large to compile"));
}

#[test]
fn ordinary_modules_are_far_below_the_limits() {
    for wasm in [embedded::KVSTORE.to_vec(), hostile_wasm(), module_wasm("queue")] {
        check(&wasm).unwrap();
    }
}
