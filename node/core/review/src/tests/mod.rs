//! Reviews on a real state machine: what rejects a version, what is only reported, and what is no
//! fault of the version.

#![allow(clippy::unwrap_used)]

mod bounds;
mod calls;
mod earlier;
mod invariants;
mod lacks;
mod migrations;
mod remembered;
mod shares;
mod unchanged;
mod untried;
mod work;

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use balsa_engine::command::{APPLY_VERSION, Outcome};
use balsa_engine::testing::harness::{call, open};
use balsa_engine::testing::shop::{self, Shop};
use balsa_engine::testing::sim_disk::SimDisk;
use balsa_engine::testing::{
    COMMAND, ModuleSection, QUERY, Text, append_section, engine, on_a_wasm_thread,
};
use balsa_engine::wasm::Module;
use balsa_protocol::admin::TrialDetail;
use balsa_protocol::command::{self as pb, TrialFindingKind, TrialVerdict, command::Kind};
use prost::Message;

use crate::{Bounds, Candidate, Listening, Review, ReviewedCopy, Rewind};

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
    /// The only step of a long migration, which `migrate` must begin.
    backfill: &'a str,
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
            + &export(r#"(export "balsa_backfill") (param i32)"#, self.backfill)
            + &export(r#"(export "balsa_alarm")"#, &format!("nop {}", self.alarm));
        let metadata = r#"(import "balsa_v1" "metadata" (func (param i32 i32) (result i32)))"#;
        let backfill = r#"(import "balsa_v1" "backfill" (func $backfill (param i32 i32)))"#;
        let imports = [(metadata, self.reads_tenant), (backfill, !self.backfill.is_empty())];
        let imports = imports.map(|(import, is_used)| if is_used { import } else { "" });
        let text = POT.replace("IMPORTS", &imports.concat());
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

/// The real state.
struct Real<'a>(&'a mut Shop);

impl Deref for Real<'_> {
    type Target = Shop;

    fn deref(&self) -> &Shop {
        self.0
    }
}

impl DerefMut for Real<'_> {
    fn deref_mut(&mut self) -> &mut Shop {
        self.0
    }
}

fn with_pot(active: Pot<'_>, test: impl FnOnce(&mut Real<'_>) + Send) {
    with_module("pot", &active.wasm("0.1.0"), test);
}

/// The replica has no other module.
fn with_module(name: &str, wasm: &[u8], test: impl FnOnce(&mut Real<'_>) + Send) {
    on_a_wasm_thread(|| {
        let machine = open(&SimDisk::default());
        let mut real = Shop { machine, now_ms: 1_000_000, log: Vec::new() };
        real.enter(Kind::UseVersion(pb::UseVersion { apply_version: APPLY_VERSION }));
        real.activate(name, wasm, None);
        test(&mut Real(&mut real));
    });
}

fn with_shop(test: impl FnOnce(&mut Real<'_>) + Send) {
    shop::with_shop(|shop| test(&mut Real(shop)));
}

/// A review that has taken its state, and can still be told how to go on.
struct Begun {
    candidate: Candidate,
    listening: Listening,
    remembered: Vec<pb::Call>,
    rewinds: Vec<Rewind>,
    bounds: Bounds,
}

impl Real<'_> {
    /// Returns the index of the call.
    fn put(&mut self, request: &str) -> u64 {
        assert!(matches!(self.enter(keyed(PUT, request, "")), Outcome::Ok(_)));
        self.view().index()
    }

    fn begin(&self, wasm: &[u8]) -> Begun {
        let module = Module::load(&engine(), wasm).unwrap();
        let candidate = Candidate::pushed(&module, Some(&self.view()));
        let listening = Listening::begin(&self.machine.reader(), &candidate, true);
        let mut bounds = Bounds::new(Arc::new(|_, _| Ok(())), Some(self.machine.scratch_files()));
        // An endless invariant would take half a minute.
        bounds.invariant_fuel /= 1_000;
        Begun { candidate, listening, remembered: Vec::new(), rewinds: Vec::new(), bounds }
    }

    /// The review of a version on the entries of `traffic`.
    fn trial(&mut self, wasm: &[u8], traffic: impl FnOnce(&mut Self)) -> Report {
        let begun = self.begin(wasm);
        traffic(self);
        begun.finish()
    }

    fn try_pot(&mut self, candidate: Pot<'_>, requests: &[&str]) -> Report {
        self.trial(&candidate.wasm("0.2.0"), |real| {
            for request in requests {
                real.put(request);
            }
        })
    }

    /// The review of a version on an idle cluster that remembers these methods and requests.
    fn recall(&self, candidate: Pot<'_>, calls: &[(&str, &str)]) -> Report {
        self.begin(&candidate.wasm("0.2.0")).remembering(calls).finish()
    }
}

impl Begun {
    fn remembering(mut self, calls: &[(&str, &str)]) -> Self {
        let call = |(method, request): &(&str, &str)| pb::Call {
            method: format!("/{method}"),
            request: text(request).into(),
            ..pb::Call::default()
        };
        self.remembered.extend(calls.iter().map(call));
        self
    }

    fn run(self) -> (Review, Option<ReviewedCopy>) {
        let mut review = Review::new(&self.candidate);
        let evidence = self.listening.stop().with_calls(self.remembered, self.rewinds);
        let copy = review.rehearse(&self.candidate, evidence, &self.bounds);
        (review, copy)
    }

    fn finish(self) -> Report {
        Report::of(&self.run().0)
    }
}

#[derive(Debug)]
struct Report {
    trial: pb::Trial,
    details: Vec<TrialDetail>,
}

impl Report {
    fn of(review: &Review) -> Self {
        let trial = review.record().unwrap_or_else(|| panic!("{:?}", review.rejection()));
        assert_eq!(review.rejection().is_some(), trial.verdict() == TrialVerdict::Rejected);
        assert!(trial.verdict() != TrialVerdict::Passed || trial.unchecked.is_empty());
        Self { trial, details: review.details() }
    }

    /// Equal, different and trapped.
    fn counts(&self, method: &str) -> [u64; 3] {
        let tried = self.trial.methods.iter().find(|tried| tried.method == method).unwrap();
        [tried.equal, tried.different, tried.trapped]
    }

    fn found(&self) -> Vec<(TrialFindingKind, &str, u64)> {
        self.trial.findings.iter().map(|it| (it.kind(), it.method.as_str(), it.index)).collect()
    }

    fn warned(&self) -> Vec<TrialFindingKind> {
        self.trial.warnings.iter().map(|warning| warning.kind()).collect()
    }

    /// What is unchecked, apart from the methods, timers and handlers that no call has reached.
    fn gaps(&self) -> Vec<&str> {
        let is_uncalled = |what: &&str| {
            ["methods without", "timers, since", "handlers of"]
                .iter()
                .any(|it| what.starts_with(it))
        };
        self.trial.unchecked.iter().map(String::as_str).filter(|what| !is_uncalled(what)).collect()
    }

    /// It has no findings, and each of its [gaps](Self::gaps) has one of these parts.
    #[track_caller]
    fn assert_harmless(&self, unchecked: &[&str]) {
        let Self { trial, details } = self;
        assert!(trial.findings.is_empty() && details.len() == trial.warnings.len(), "{self:?}");
        assert_eq!(self.gaps().len(), unchecked.len(), "{trial:?}");
        for (text, part) in self.gaps().iter().zip(unchecked) {
            assert!(text.contains(part), "{text}");
        }
    }
}
