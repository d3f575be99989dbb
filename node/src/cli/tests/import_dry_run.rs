//! An import on a copy, and the invariant on its result.

use balsa_engine::testing::{COMMAND, ModuleSection, shelf};
use balsa_host::{Activation, Code, Host};
use balsa_tables::import::Options;
use futures::FutureExt;
use prost::Message;

use super::*;
use crate::common::code::engine;
use crate::common::import_dry_run::on_host;

/// Any edit stores the key `x`.
const EDITABLE: &str = r#"(module
  (import "balsa_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "running" (func (result i64)))
  (memory (export "memory") 1)
  (data (i32.const 0) "xy")
  (func (export "balsa_abi_1"))
  (func (export "balsa_call") (param i32 i32) (result i32) (i32.const 0))
  (func (export "balsa_edit") (param i32) (result i32)
    (call $put (i32.const 0) (i32.const 1) (i32.const 0) (i32.const 1)) (i32.const 0))"#;

/// An invariant: the key `x` (0) or `y` (1) must be absent.
fn forbids(key: u32) -> String {
    format!(
        r#"(func (export "balsa_check") (result i32) (i32.mul (i32.const 13) (i64.ge_s
          (call $get (i32.const {key}) (i32.const 1) (i32.const 0) (i32.const 0)) (i64.const 0))))"#
    )
}

fn dry_run(rule: &str, module: &str, rows: &str) -> Ran {
    let mut wasm = wat::parse_str(format!("{EDITABLE}{rule})")).unwrap();
    let section = ModuleSection::of_service("shelf", "Shelf", &[("Put", COMMAND)], false);
    let declaration = Some(shelf::declaration().encode_to_vec());
    ModuleSection { declaration, ..section }.append_to(&mut wasm);
    let mut host = Host::new(engine().unwrap(), 0).unwrap();
    host.activate(&Code::load(host.engine(), wasm).unwrap(), &Activation::default()).unwrap();

    Shell::new(&[]).file("totals.csv", rows.as_bytes()).run_with(|_, terminal| {
        let (directory, paths) = (terminal.directory.clone(), vec!["totals.csv".into()]);
        let options = Options { directory, paths, needs_no_counter: true, ..Options::default() };
        let result =
            on_host(host, String::new(), module, &options, terminal).now_or_never().unwrap();
        result.inspect_err(|error| terminal.error(error)).unwrap_or_else(|it| it.exit()).into()
    })
}

#[test]
fn the_invariant_runs_on_the_imported_rows() {
    for (rule, exit, end) in [
        (forbids(1), Exit::Ok, "\ncheck: holds\nOK\n"),
        (forbids(0), Exit::No, "\ncheck: broken: INTERNAL: \nNOT OK\n"),
        (String::new(), Exit::Ok, "\ncheck: the module has no invariant\nOK\n"),
    ] {
        let ran = dry_run(&rule, "shelf", "key,value\ntea,1\n").exits(exit);
        assert!(ran.text().starts_with("totals: ") && ran.text().ends_with(end), "{}", ran.text());
    }
}

#[test]
fn a_breach_from_before_the_import_is_named() {
    let rule = r#"(func (export "balsa_check") (result i32) (i32.const 13))"#;
    let ran = dry_run(rule, "shelf", "key,value\ntea,1\n").exits(Exit::No);
    assert!(ran.text().contains("check before the import: broken"), "{}", ran.text());
}

#[test]
fn a_bad_row_or_module_fails_as_in_an_import() {
    let ran = dry_run("", "shelf", "key,value\ntea,much\n").exits(Exit::Usage);
    assert!(ran.err.contains("totals.csv:2"), "{}", ran.err);
    let ran = dry_run("", "shop", "").exits(Exit::Usage);
    assert!(ran.err.contains("no active module is called \"shop\""), "{}", ran.err);
}
