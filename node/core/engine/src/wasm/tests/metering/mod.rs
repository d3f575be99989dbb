//! Where fuel runs out, and what is used after a trap.
//!
//! The golden files have the results of wasmtime 48's own fuel, with which c2421df8 wrote its logs.
//! `BALSA_BLESS=1` adds new cases to them; a line that is there must never change.

mod cases;
mod long;
mod programs;

use std::path::Path;

use super::fixture::{Try, bare, function, load};
use crate::command::Outcome;
use crate::testing::on_a_wasm_thread;
use crate::wasm::Module;

/// More than any case needs that ends at all.
const AMPLE: u64 = 100_000;
const PROGRAMS: u64 = 100;

/// A module without imports. It has a memory and a table, unless `items` begin with them.
fn module(items: &str, body: &str) -> Vec<u8> {
    let usual = if items.starts_with("(memory") { "" } else { "(memory 1 3) (table 4 9 funcref)" };
    bare(&format!(
        r#"{usual} {items} (export "memory" (memory 0)) (func $leaf (export "balsa_abi_1")) {}"#,
        function(&format!("{body} (i32.const 5)"))
    ))
}

/// How a call with `len` bytes of input ends, and the fuel that it used.
fn run(module: &Module, len: usize, fuel: u64) -> (&'static str, u64) {
    let call = Try { input: vec![0; len], fuel, memory_bytes: 32 << 20, ..Try::default() };
    let result = call.run(module).unwrap();
    match result.outcome {
        Outcome::Trap(class) => (class.name(), result.fuel_used),
        _ => ("returns", result.fuel_used),
    }
}

/// The least fuel that does not run out, or [`AMPLE`].
fn least(module: &Module, len: usize) -> u64 {
    let (mut low, mut high) = (0, AMPLE);
    while low < high {
        // Most calls need little.
        let fuel = low.midpoint(high).min(2 * low + 128);
        match run(module, len, fuel).0 {
            "out_of_fuel" => low = fuel + 1,
            _ => high = fuel,
        }
    }
    low
}

fn compare(file: &str, lines: impl Iterator<Item = String> + Send) {
    let lines: Vec<_> = on_a_wasm_thread(|| lines.collect());
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/wasm/golden").join(file);
    if std::env::var_os("BALSA_BLESS").is_some() {
        std::fs::write(&path, lines.join("\n") + "\n").unwrap();
    }
    let golden = std::fs::read_to_string(path).unwrap();
    let changed: Vec<_> = golden.lines().zip(&lines).filter(|(was, is)| was != is).collect();
    assert!(changed.is_empty(), "{changed:#?}");
    assert_eq!(golden.lines().count(), lines.len());
}

#[test]
fn each_limit_of_fuel_has_its_recorded_outcome() {
    let lines = cases::all().into_iter().map(|(name, wasm)| {
        let module = load(&wasm);
        let (least, (how, used)) = (least(&module, 0), run(&module, 0, AMPLE));
        let last = if least > 2_000 { 300 } else { least.max(used) + 2 };
        for fuel in 0..=last {
            let expected = if fuel < least { ("out_of_fuel", fuel) } else { (how, used.min(fuel)) };
            assert_eq!(run(&module, 0, fuel), expected, "{name} with {fuel}");
        }
        format!("needs {least:>6}  uses {used:>6}  {how:<14} {name}")
    });
    compare("limits.txt", lines);
}

#[test]
fn random_programs_have_their_recorded_outcomes() {
    let lines = (0..PROGRAMS).map(|seed| {
        let (wasm, inputs) = programs::generate(seed);
        let module = load(&wasm);
        let results: Vec<_> =
            (0..inputs).map(|len| (least(&module, len), run(&module, len, AMPLE))).collect();
        format!("{seed} {:.16}", blake3::hash(format!("{results:?}").as_bytes()).to_hex())
    });
    compare("programs.txt", lines);
}
