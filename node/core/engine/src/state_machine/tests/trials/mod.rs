//! Trials: what rejects a version, what is only reported, and what is no fault of the version.

#![allow(clippy::disallowed_methods, reason = "a trial has a deadline")]

mod bounds;
mod calls;
mod copies;
mod invariants;

use std::time::{Duration, Instant};

use balsa_protocol::command::{self as pb, TrialFindingKind, TrialVerdict, command::Kind};
use prost::Message;

use super::harness::{call, open};
use super::outbox::Shop;
use crate::command::Outcome;
use crate::rehearsal::trial::{Prepared, Report, Sampler, Step, Trial};
use crate::rehearsal::{Findings, Rehearsal};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{
    COMMAND, ModuleSection, QUERY, Text, append_section, engine, on_a_wasm_thread,
};
use crate::wasm::Module;

const PUT: &str = "pot.v1.Pot/Put";
const GET: &str = "pot.v1.Pot/Get";
const SPARE: &str = "pot.v1.Pot/Spare";

/// For a request that begins with `!`.
const TRAPS: &str = "(if (call $is (i32.const 33)) (then unreachable))";

/// A command stores its request under the first letter of that. Each method answers with the index,
/// the time and the random bytes of its call.
const POT: &str = r#"(module
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (import "balsa_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "context" (func $context (param i32 i32) (result i32)))
  (import "balsa_v1" "delete" (func $delete (param i32 i32) (result i32)))
  (import "balsa_v1" "alarm" (func $alarm (param i64)))
  IMPORTS
  (memory (export "memory") 2)
  (func (export "balsa_abi_1"))
  (func $is (param $letter i32) (result i32)
    (i32.eq (i32.load8_u (i32.const 2)) (local.get $letter)))
  (func $has (param $key i32) (result i32)
    (i32.store8 (i32.const 70000) (local.get $key))
    (i64.ge_s (call $get (i32.const 70000) (i32.const 1) (i32.const 0) (i32.const 0))
      (i64.const 0)))
  (func $set (param $key i32)
    (i32.store8 (i32.const 70000) (local.get $key))
    (call $put (i32.const 70000) (i32.const 1) (i32.const 0) (i32.const 1)))
  (func (export "balsa_call") (param $method i32) (param $len i32) (result i32)
    (call $input_read (i32.const 0) (i32.const 0) (local.get $len))
    CALL
    (if (i32.ne (local.get $method) (i32.const 1))
      (then (call $put (i32.const 2) (i32.const 1) (i32.const 0) (local.get $len))))
    (drop (call $context (i32.const 70002) (i32.const 48)))
    (i32.store16 (i32.const 70000) (i32.const 0x300a))
    (call $output (i32.const 70000) (i32.const 50))
    (i32.const 0))
  EXPORTS)"#;

/// A version of [`POT`], with more instructions.
#[derive(Clone, Copy, Default)]
struct Pot<'a> {
    /// At the start of each call.
    call: &'a str,
    /// Its invariant, if it has one.
    check: &'a str,
    migrate: &'a str,
    alarm: &'a str,
    declaration: Option<&'a [u8]>,
    lacks_spare: bool,
    reads_tenant: bool,
}

impl Pot<'_> {
    fn wasm(&self, version: &str) -> Vec<u8> {
        self.named("pot", version)
    }

    fn named(&self, name: &str, version: &str) -> Vec<u8> {
        let export = |head: &str, code: &str| match code {
            "" => String::new(),
            code => format!("(func {head} (result i32) {code} (i32.const 0))"),
        };
        let exports = export(r#"(export "balsa_check")"#, self.check)
            + &export(r#"(export "balsa_migrate") (param i32)"#, self.migrate)
            + &export(r#"(export "balsa_alarm")"#, &format!("nop {}", self.alarm));
        let import = r#"(import "balsa_v1" "metadata" (func (param i32 i32) (result i32)))"#;
        let text = POT.replace("IMPORTS", if self.reads_tenant { import } else { "" });
        let text = text.replace("CALL", self.call).replace("EXPORTS", &exports);

        let methods = [("Put", COMMAND), ("Get", QUERY), ("Spare", COMMAND)];
        let methods = &methods[..if self.lacks_spare { 2 } else { 3 }];
        let section = ModuleSection {
            version: version.into(),
            declaration: self.declaration.map(Vec::from),
            request_metadata: Vec::from_iter(self.reads_tenant.then(|| "x-tenant".into())),
            ..ModuleSection::of_service(name, "Pot", methods, false)
        };
        let mut wasm = wat::parse_str(text).unwrap();
        section.append_to(&mut wasm);
        wasm
    }
}

/// The same code, with another hash.
fn rebuilt(mut wasm: Vec<u8>) -> Vec<u8> {
    append_section(&mut wasm, "build", b"2");
    wasm
}

fn text(text: &str) -> Vec<u8> {
    Text { text: text.into() }.encode_to_vec()
}

fn keyed(method: &str, request: &str, key: &str) -> Kind {
    call(&format!("/{method}"), text(request).into(), key)
}

fn with_pot(active: Pot<'_>, test: impl FnOnce(&mut Shop) + Send) {
    with_module("pot", &active.wasm("0.1.0"), test);
}

/// The replica has no other module.
fn with_module(name: &str, wasm: &[u8], test: impl FnOnce(&mut Shop) + Send) {
    on_a_wasm_thread(|| {
        let machine = open(&SimDisk::default());
        let mut real = Shop { machine, now_ms: 1_000_000, log: Vec::new() };
        real.activate(name, wasm, None);
        test(&mut real);
    });
}

impl Shop {
    /// Returns the index of the call.
    fn put(&mut self, request: &str) -> u64 {
        assert!(matches!(self.enter(keyed(PUT, request, "")), Outcome::Ok(_)));
        self.view().index()
    }

    fn prepare(&self, wasm: &[u8]) -> Option<Prepared> {
        let module = Module::load(&engine(), wasm).unwrap();
        let activate = pb::Activate {
            name: module.name().into(),
            expected_generation: self.view().registry().row(module.name())?.generation,
            hash: module.hash().0.to_vec().into(),
            // It is outdated, which must not keep a trial from running.
            checked: Some(pb::Checked { rows: vec![<_>::default()], ..<_>::default() }),
            ..pb::Activate::default()
        };
        let files = Some(self.machine.scratch_files());
        Rehearsal::with_trial(&self.machine.reader(), &module, &activate, files)
    }

    fn begin(&self, wasm: &[u8]) -> (Trial, Sampler) {
        let prepared = self.prepare(wasm).unwrap();
        let sampler = prepared.sampler();
        let (mut findings, trial) = prepared.run(&mut |_, _| Ok(()));
        findings.pause = None;
        assert_eq!(findings, Findings::default());
        (trial.unwrap(), sampler)
    }

    /// The trial of a version on the entries of `traffic`.
    fn trial(&mut self, wasm: &[u8], traffic: impl FnOnce(&mut Self)) -> Report {
        let (trial, _) = self.begin(wasm);
        traffic(self);
        finish(trial)
    }

    fn try_pot(&mut self, candidate: Pot<'_>, requests: &[&str]) -> Report {
        self.trial(&candidate.wasm("0.2.0"), |real| {
            for request in requests {
                real.put(request);
            }
        })
    }
}

fn catch_up(trial: &mut Trial) -> Step {
    std::iter::repeat_with(|| trial.step()).find(|step| *step != Step::Advanced).unwrap()
}

fn finish(mut trial: Trial) -> Report {
    catch_up(&mut trial);
    trial.finish(Instant::now() + Duration::from_secs(3600))
}

impl Report {
    /// Equal, different and trapped.
    fn counts(&self, method: &str) -> [u64; 3] {
        let it = self.trial.methods.iter().find(|it| it.method == method).unwrap();
        [it.equal, it.different, it.trapped]
    }

    fn found(&self) -> Vec<(TrialFindingKind, &str, u64)> {
        self.trial.findings.iter().map(|it| (it.kind(), it.method.as_str(), it.index)).collect()
    }

    fn warned(&self) -> Vec<TrialFindingKind> {
        self.trial.warnings.iter().map(|it| it.kind()).collect()
    }

    /// It has no findings, and each text of `unchecked` has one of these parts.
    #[track_caller]
    fn assert_harmless(&self, unchecked: &[&str]) {
        let Self { trial, details } = self;
        assert!(trial.findings.is_empty() && details.len() == trial.warnings.len(), "{self:?}");
        assert_ne!(trial.verdict(), TrialVerdict::Rejected);
        assert_eq!(trial.unchecked.len(), unchecked.len(), "{trial:?}");
        for (text, part) in trial.unchecked.iter().zip(unchecked) {
            assert!(text.contains(part), "{text}");
        }
    }
}
