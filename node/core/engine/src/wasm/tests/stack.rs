//! The counter trips long before the native stack ends, whatever the compiler makes of a function.

use std::any::Any;
use std::ops::ControlFlow;

use proptest::prelude::*;

use super::fixture::{DO, call, function, load, metadata, with_items, with_metadata};
use crate::command::TrapClass;
use crate::fuzz;
use crate::wasm::engine::Engine;
use crate::wasm::metadata::{Limits, Metadata};
use crate::wasm::thread::MODULE_BYTES;
use crate::wasm::{Call, CallResult, HostFault, Module, ScanRange, State};

/// Notes how far down the native stack its callers have got.
#[derive(Debug, Default)]
struct Plumb {
    top: usize,
    bottom: usize,
}

impl State for Plumb {
    fn read(&mut self, _key: &[u8], _read: &mut dyn FnMut(&[u8])) -> Result<bool, HostFault> {
        Ok(false)
    }

    fn put(&mut self, _key: &[u8], _value: &[u8]) -> Result<(), HostFault> {
        let local = 0_u8;
        let here = std::ptr::from_ref(std::hint::black_box(&local)) as usize;
        self.top = self.top.max(here);
        self.bottom = if self.bottom == 0 { here } else { self.bottom.min(here) };
        Ok(())
    }

    fn delete(&mut self, _key: &[u8]) -> Result<Option<usize>, HostFault> {
        Ok(None)
    }

    fn scan(
        &mut self,
        _: &ScanRange,
        _: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), HostFault> {
        Ok(())
    }
}

fn run(module: &Module) -> CallResult {
    let mut call = Call { fuel: u64::from(u32::MAX), ..call(module, DO, Default::default()) };
    call.context.has_own_stack = true;
    module
        .call(call, Box::<Plumb>::default())
        .expect("nothing a module does is a fault of the host")
}

/// Bytes of native stack that `items` used when the counter tripped.
fn native_bytes(items: &str) -> usize {
    let finished =
        run(&load(&with_items(&format!("{items} {}", function("(call $start) (i32.const 0)")))));
    assert_eq!(finished.trap(), TrapClass::StackOverflow, "{:?}", finished.trap_detail);
    let state: Box<dyn Any> = finished.state;
    let plumb = state.downcast::<Plumb>().unwrap();
    plumb.top - plumb.bottom
}

/// Values of one type that are needed twice, so that the compiler computes them once and keeps them
/// all.
#[derive(Debug, Clone, Copy)]
struct Values {
    ty: &'static str,
    /// `#` stands for a number of each value's own, `$x` for a local.
    text: &'static str,
    count: usize,
}

const VALUES: &[(&str, &str)] = &[
    ("f64", "f64.const #.5 f64.sqrt"),
    ("f64", "local.get $f64 f64.const #.5 f64.div"),
    ("f64", "local.get $i64 i64.const # i64.add f64.convert_i64_u"),
    ("f32", "f32.const #.5 f32.ceil"),
    ("f32", "local.get $f32 f32.const #.5 f32.min"),
    ("i64", "local.get $i64 i64.const # i64.mul"),
    ("i64", "local.get $i64 i64.const # i64.rotl i64.popcnt"),
    ("i32", "local.get $i32 i32.const # i32.xor i32.ctz"),
    ("v128", "v128.const i64x2 # 1"),
    ("v128", "local.get $v128 v128.const i32x4 # 1 2 3 i32x4.mul"),
    ("v128", "f64.const #.5 f64x2.splat f64x2.sqrt"),
];

/// A function that calls itself with `params` parameters, and needs `values` before and after.
fn dive(values: &[Values], params: usize, per_call: usize) -> String {
    let ty = |at: usize| ["f64", "i64", "f32", "i32"][at % 4];
    let (mut sinks, mut body, mut number) = (String::new(), String::new(), 0);
    for (at, Values { ty, text, count }) in values.iter().enumerate() {
        sinks += &format!("(func $sink{at} (param {}))", format!("{ty} ").repeat(per_call));
        for _ in 0..count.div_ceil(per_call) {
            for _ in 0..per_call {
                number += 1;
                body += &format!("{text}\n").replace('#', &number.to_string());
            }
            body += &format!("call $sink{at}\n");
        }
    }
    let types = (0..params).map(&ty).collect::<Vec<_>>().join(" ");
    let zeros = (0..params).map(|at| format!("({}.const 0)", ty(at))).collect::<String>();
    let again = (0..params).map(|at| format!("(local.get {at})")).collect::<String>();
    // A vector makes the whole function dearer.
    let vector = match body.contains("v128") {
        true => ("(local $v128 v128)", "(local.set $v128 (v128.load (i32.const 4128)))"),
        false => ("", ""),
    };
    format!(
        "{sinks}
        (func $start (call $dive {zeros}))
        (func $dive (param {types}) (local $f64 f64) (local $f32 f32) (local $i64 i64) \
         (local $i32 i32) {}
            (local.set $f64 (f64.load (i32.const 4096))) (local.set $f32 (f32.load \
         (i32.const 4104)))
            (local.set $i64 (i64.load (i32.const 4112))) (local.set $i32 (i32.load \
         (i32.const 4120)))
            {}
            {body}
            (call $put (i32.const 16) (i32.const 1) (i32.const 64) (i32.const 4))
            (call $dive {again})
            {body})",
        vector.0, vector.1
    )
}

fn values() -> impl Strategy<Value = Values> {
    (prop::sample::select(VALUES), 0_usize..1_000).prop_map(|((ty, text), count)| Values {
        ty,
        text,
        count,
    })
}

proptest! {
    #![proptest_config(fuzz::config(12))]

    #[test]
    fn the_counter_trips_long_before_the_native_stack_ends(
        values in prop::collection::vec(values(), 0..4),
        params in 0_usize..300,
        per_call in 1_usize..200,
    ) {
        let native = native_bytes(&dive(&values, params, per_call));
        println!("{native} bytes of {MODULE_BYTES}");
        prop_assert!(native < MODULE_BYTES / 16, "{native} bytes");
    }
}

#[test]
fn the_largest_frames_that_we_know_of_end_in_a_trap() {
    let bytes = |&(ty, text)| native_bytes(&dive(&[Values { ty, text, count: 2_000 }], 0, 100));
    let worst = VALUES.iter().map(bytes).max().unwrap_or_default();
    assert!(
        (1 << 20..4 << 20).contains(&worst),
        "{worst} bytes: what `thread.rs` says is not true any more"
    );
}

#[test]
fn the_end_of_the_native_stack_is_a_trap_too() {
    let engine = Engine::with_a_small_stack();
    let wasm =
        with_items(&format!("{} {}", dive(&[], 0, 1), function("(call $start) (i32.const 0)")));
    let finished = run(&Module::load(&engine, &wasm).unwrap());
    assert_eq!(finished.trap(), TrapClass::StackOverflow);
    assert!(
        finished.detail().starts_with("the limit is 65536 slots of 8 bytes for all frames"),
        "{}",
        finished.detail()
    );
}

#[test]
fn the_largest_frames_fit_the_largest_stack() {
    let limits = Some(Limits { stack_bytes: u64::MAX, ..Limits::default() });
    let (ty, text) = VALUES[0];
    let items = format!(
        r#"(import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
        (memory (export "memory") 1) (func (export "balsa_abi_1")) {} {}"#,
        dive(&[Values { ty, text, count: 2_000 }], 0, 100),
        function("(call $start) (i32.const 0)")
    );
    let module = load(&with_metadata(&items, &Metadata { limits, ..metadata() }));
    let finished = run(&module);
    assert!(finished.detail().starts_with("the limit is 1048576 slots"), "{}", finished.detail());
    let plumb = (finished.state as Box<dyn Any>).downcast::<Plumb>().unwrap();
    let native = plumb.top - plumb.bottom;
    assert!((8 << 20..MODULE_BYTES / 2).contains(&native), "{native} bytes");
}

#[test]
fn the_backtrace_of_an_endless_recursion_has_its_beginning() {
    // Other names stay when this one is cut.
    let long = "x".repeat(10_000);
    let items = format!(
        "(func ${long}) (func $deeper (call $deeper)) (func $method (call $deeper)) {}",
        function("(call $method) (i32.const 0)")
    );
    let finished = run(&load(&with_items(&items)));
    let frames: Vec<_> = finished.detail().lines().skip(1).collect();
    assert!(frames[0].starts_with("  in deeper, ") && frames[0].ends_with(" times"), "{frames:?}");
    assert_eq!(frames[1], "  in method");
}
