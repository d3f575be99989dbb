//! Rewritten modules under newer versions of wasmtime, from its own package for Python.

use std::process::Command;

use serde_json::{Value, json};

use super::{AMPLE, PROGRAMS, cases, least, load, on_a_wasm_thread, programs, run};
use crate::wasm::{Inspection, fuel, stack};

/// The first whose own fuel differs, and a recent one.
const VERSIONS: [&str; 2] = ["49.0.0", "51.0.0"];

fn output(program: &str, args: &[&str]) -> Vec<u8> {
    let output = Command::new(program).args(args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    output.stdout
}

/// What `newer.py` needs to repeat calls of `wasm`, and their results here.
fn calls(wasm: &[u8], inputs: usize) -> (Value, Value) {
    let (module, inspection) = (load(wasm), Inspection::of(wasm).unwrap());
    let rewritten = fuel::instrument(&stack::instrument(wasm, &inspection.frames).unwrap());
    let around_the_limit = |len| {
        let least = least(&module, len);
        [least / 2, least - 1, least, least + 1, AMPLE].map(|fuel| (len, fuel))
    };
    let calls: Vec<_> = (0..inputs).flat_map(around_the_limit).collect();
    let result = |&(len, fuel): &(usize, u64)| match run(&module, len, fuel) {
        // The host's name for this trap after it has denied growth.
        ("out_of_memory", used) => ("unreachable", used),
        other => other,
    };
    let results: Vec<_> = calls.iter().map(result).collect();
    (json!([rewritten.unwrap(), inspection.instance_fuel, calls]), json!(results))
}

#[test]
#[ignore = "long"]
fn newer_versions_of_wasmtime_give_the_same_fuel_and_traps() {
    let written = cases::all().into_iter().map(|(name, wasm)| (name, (wasm, 1)));
    let random = (0..PROGRAMS).map(|seed| (format!("program {seed}"), programs::generate(seed)));
    let all = written.chain(random).map(|(name, (wasm, inputs))| (name, calls(&wasm, inputs)));
    let (names, (jobs, expected)): (Vec<_>, (Vec<_>, Vec<_>)) = on_a_wasm_thread(|| all.unzip());
    for version in VERSIONS {
        let temporary = tempfile::tempdir().unwrap();
        let dir = temporary.path().to_str().unwrap();
        let (pip, package) = (format!("{dir}/bin/pip"), format!("wasmtime=={version}"));
        output("python3", &["-m", "venv", dir]);
        output(&pip, &["install", "-q", &package]);
        let file = format!("{dir}/jobs.json");
        std::fs::write(&file, json!(jobs).to_string()).unwrap();
        let found = output(&format!("{dir}/bin/python"), &["-c", include_str!("newer.py"), &file]);
        let found: Vec<Value> = serde_json::from_slice(&found).unwrap();
        assert_eq!(found.len(), expected.len());
        for ((name, found), expected) in names.iter().zip(&found).zip(&expected) {
            assert_eq!(found, expected, "{name} under wasmtime {version}");
        }
    }
}
