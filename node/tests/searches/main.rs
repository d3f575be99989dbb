//! `balsa module fuzz` finds nothing in the example modules, but finds the bugs planted in them.
//!
//! `$BALSA_BINARY` tests another binary. Searches are bounded by steps, so a faster one has the
//! same results.

#![allow(clippy::unwrap_used, missing_docs)]

mod bugs;
mod builds;
mod long;

use std::env::var_os;
use std::path::Path;
use std::process::Command;

use balsa_engine::testing::module_path as built;
use serde_json::Value;

use crate::builds::scratch;

const MODULES: [&str; 4] = ["ledger", "lock", "queue", "booking"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn balsa() -> Command {
    let other = var_os("BALSA_BINARY").filter(|path| !path.is_empty());
    let mut balsa = Command::new(root().join(other.unwrap_or(env!("CARGO_BIN_EXE_balsa").into())));
    balsa.env("XDG_CACHE_HOME", scratch().join("cache"));
    balsa
}

/// Searches a build of a module as its README says, and returns the report.
fn search(module: &str, wasm: &Path, from: Option<&Path>, seed: u64, steps: u64) -> Value {
    let mut balsa = balsa();
    balsa.args(["module", "fuzz"]).arg(wasm).args(["--output", "json"]);
    balsa.args([format!("--seed={seed}"), format!("--steps={steps}")]);
    balsa.arg("--save").arg(scratch().join("failures"));
    let examples = root().join(format!("modules/{module}/examples.jsonl"));
    if examples.exists() {
        balsa.arg("--examples").arg(examples);
    }
    if module == "booking" {
        balsa.arg("--module").arg(built("ledger"));
        balsa.args(["--settings", r#"{"confirm_ms":60000}"#]);
    }
    if let Some(old) = from {
        balsa.arg("--from").arg(old);
    }
    let output = balsa.output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout)
        .unwrap_or_else(|_| panic!("{balsa:?}: {}", String::from_utf8_lossy(&output.stderr)));
    assert_eq!(output.status.code(), Some(i32::from(report["ok"] != true)), "{report:#}");
    report
}

/// Checks that a search has found nothing, although each method of the module has succeeded.
fn is_sound(module: &str, report: &Value) {
    assert_eq!(report["ok"], true, "{report:#}");
    let methods = report["methods"].as_array().unwrap().iter();
    let own: Vec<_> =
        methods.filter(|it| it["method"].as_str().unwrap().contains(module)).collect();
    assert!(!own.is_empty() && own.iter().all(|it| it["succeeded"] != 0), "{report:#}");
}

fn survives_a_short_search(module: &str) -> Value {
    let report = search(module, &built(module), None, 1, 8000);
    is_sound(module, &report);
    report
}

#[test]
fn the_books_balance() {
    assert!(survives_a_short_search("ledger")["timers"].as_u64() > Some(0));
}

#[test]
fn leases_end_and_tokens_rise() {
    assert!(survives_a_short_search("lock")["timers"].as_u64() > Some(0));
}

#[test]
fn no_message_is_lost() {
    assert!(survives_a_short_search("queue")["timers"].as_u64() > Some(0));
}

#[test]
fn each_taken_seat_has_one_deposit() {
    assert!(survives_a_short_search("booking")["answers"].as_u64() > Some(0));
}
