//! Invariants on archives and backups.

use std::path::Path;

use balsa_engine::testing::{install, relay};
use balsa_protocol::command::{self as pb, command::Kind};

use super::archive::Recorder;
use super::*;

/// The key `x` must be absent.
const RULE: &str = r#"(data (i32.const 3000) "x")
  (func (export "balsa_check") (result i32)
    (i32.mul (i32.const 13) (i64.ge_s
      (call $get (i32.const 3000) (i32.const 1) (i32.const 0) (i32.const 0)) (i64.const 0))))"#;
const BAD_MIGRATION: &str = r#"(func (export "balsa_migrate") (param i32) (result i32)
    (call $put (i32.const 3000) (i32.const 1) (i32.const 3000) (i32.const 1)) (i32.const 0))"#;

fn command(steps: &str) -> Kind {
    let (method, request) = relay::request(&format!("AC{steps}"));
    Kind::Call(pb::Call { method, request, caller: "token:ann".into(), ..Default::default() })
}

/// A version without the rule is active from index 4 on.
fn recorder(dir: &Path) -> Recorder {
    let mut recorder = Recorder::begin(dir, "a");
    recorder.file(install("a", &relay::wasm("a", "A", ""), 0));
    recorder
}

fn audit(dir: &Path, rule: &str, more: &str) -> Ran {
    let words = ["audit", "--archive", dir.to_str().unwrap(), "--invariant", "a.wasm"];
    let words: Vec<_> = words.into_iter().chain(more.split_whitespace()).collect();
    Shell::new(&words).file("a.wasm", &relay::wasm("a", "A", rule)).run()
}

#[test]
fn a_rule_of_today_names_the_command_that_broke_it() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    recorder(dir).file((5..=1500).map(|index| match index {
        10 | 1234 => command("+x1"),
        11 => command("-x"),
        _ => command("+a1"),
    }));
    // With the largest distance, all three replays are needed.
    for (more, index) in [("", "1234"), ("--every 5000", "1234"), ("--every 1", "10")] {
        let found = audit(dir, RULE, &format!("-o json {more}")).exits(Exit::No).json();
        assert_eq!(found["ranges"][0]["message"], "a is not active");
        let found = &found["broken_by"];
        assert_eq!([&found["index"], &found["before"]["verdict"]], [index, "holds"]);
        let entry = &found["entry"];
        assert_eq!([&entry["caller"], &entry["rows"][0]["row"]], ["token:ann", "x"]);
    }
    let held = audit(dir, RULE, "--from 20 --to 1233").exits(Exit::Ok);
    assert!(held.text().contains("index 19 to 1233: holds\none state in"), "{}", held.text());
    let late = audit(dir, RULE, "--from 1300").exits(Exit::No);
    assert!(late.text().starts_with("index 1299: broken") && !late.text().contains("entry"));
    assert!(audit(dir, RULE, "--to 3").exits(Exit::No).text().contains("not checked"));
    assert!(audit(dir, "", "").exits(Exit::Usage).err.contains("has no invariant"));
}

#[test]
fn the_fuel_of_a_rule_grows_with_the_state_and_still_ends() {
    let dir = tempfile::tempdir().unwrap();
    recorder(dir.path()).file([command("K")]);
    let endless = r#"(func (export "balsa_check") (result i32) (loop (br 0)) (i32.const 0))"#;
    let ran = audit(dir.path(), endless, "--every 9").exits(Exit::No);
    assert!(ran.text().contains("index 5 to 5: not checked"), "{}", ran.text());
    assert!(ran.text().contains("the limit is 20202"), "{}", ran.text());
}

#[test]
fn a_dry_run_fails_if_its_migration_leaves_the_rule_broken() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = recorder(dir.path());
    let dry_run = |backup: PathBuf, code: &str| {
        let words = ["module", "dry-run", "a.wasm", "--backup", backup.to_str().unwrap()];
        Shell::new(&words).file("a.wasm", &relay::wasm("a", "A", code)).run()
    };
    assert!(dry_run(recorder.back_up(), RULE).exits(Exit::Ok).text().contains("check: holds"));
    let migrated = dry_run(recorder.back_up(), &[RULE, BAD_MIGRATION].concat()).exits(Exit::No);
    assert!(migrated.text().contains("check: broken"));
    recorder.file([command("+x1")]);
    let untouched = dry_run(recorder.back_up(), RULE).exits(Exit::Ok);
    assert!(untouched.text().contains("warning: check: broken"));
    recorder.file(install("a", &relay::wasm("a", "A", RULE), 4));
    let known = dry_run(recorder.back_up(), &[RULE, BAD_MIGRATION].concat()).exits(Exit::Ok);
    assert!(known.text().contains("rows changed: 1"), "{}", known.text());
}
