//! Modules from `modules/`, compiled, in the host that serves them: their conformance scripts, and
//! the counter in Rust against its twin in C. The SDK's own fixture has scripts, too, for features
//! that no other module uses.
//!
//! A script is a golden file in the module's `conformance/`: calls and their replies. The `README`
//! there explains the format. `UPDATE_GOLDENFILES=1 cargo test -p balsa-engine conformance` updates
//! the replies to those of the modules in Rust. The module in C is built without any Rust, which
//! shows that `sdk/ABI.md` is complete.

use std::sync::OnceLock;

use balsa_conformance::{Ended, Export, Occasion, RANDOM, Result, Runner, Subject, scripts};
use balsa_protocol::limits::Replicated;
use balsa_sdk::testing::scripted;
use bytes::Bytes;
use proptest::prelude::*;

use super::fixture::{Rows, load, map, sink};
use crate::command::Outcome;
use crate::testing::{counter_in_c, module_wasm};
use crate::wasm::{Call, Context, MethodKind, Module};

fn passes_its_scripts(package: &str, folder: &str) {
    let module = load(&module_wasm(package));
    for file in scripts(folder).unwrap() {
        goldenscript::run(&mut runner(&module), file).unwrap();
    }
}

#[test]
fn the_counter_passes_its_scripts() {
    passes_its_scripts("counter", "modules/counter");
}

#[test]
fn the_ledger_passes_its_scripts() {
    passes_its_scripts("ledger", "modules/ledger");
}

#[test]
fn the_lock_passes_its_scripts() {
    passes_its_scripts("lock", "modules/lock");
}

#[test]
fn the_queue_passes_its_scripts() {
    passes_its_scripts("queue", "modules/queue");
}

#[test]
fn the_sdks_fixture_passes_its_scripts() {
    passes_its_scripts("balsa-sdk-fixture", "sdk/fixture");
}

#[test]
fn the_counter_in_c_passes_the_same_scripts() {
    let Some([_, module]) = twins() else { return };
    for file in scripts("modules/counter").unwrap() {
        runner(module).compare(&file).unwrap();
    }
}

/// The counter in Rust and in C.
fn twins() -> Option<&'static [Module; 2]> {
    static TWINS: OnceLock<[Module; 2]> = OnceLock::new();
    let in_c = counter_in_c()?;
    Some(TWINS.get_or_init(|| [load(&module_wasm("counter")), load(&in_c)]))
}

#[test]
fn the_counters_in_rust_and_c_have_the_same_descriptors() {
    let Some([rust, c]) = twins() else { return };
    assert_eq!(rust.name(), c.name());
    let services = |module: &Module| {
        let described = module
            .descriptors()
            .services()
            .map(|service| service.service_descriptor_proto().clone());
        described.collect::<Vec<_>>()
    };
    assert_eq!(services(rust), services(c));
    let messages = |module: &Module| {
        let described =
            module.descriptors().all_messages().map(|message| message.descriptor_proto().clone());
        described.collect::<Vec<_>>()
    };
    assert_eq!(messages(rust), messages(c));
}

/// Bytes that look like a request often enough to get behind the first check.
fn request() -> impl Strategy<Value = Vec<u8>> {
    let key = prop_oneof![4 => Just(0x0a_u8), 3 => Just(0x10), 2 => Just(0x1a), 1 => any::<u8>()];
    let value = prop_oneof![
        4 => "[ab\\x00\\x01]{0,3}".prop_map(|text| [&[text.len() as u8], text.as_bytes()].concat()),
        2 => any::<u64>()
            .prop_map(|number| {
                let mut bytes = Vec::new();
                prost::encoding::encode_varint(number, &mut bytes);
                bytes
            }),
        1 => prop::collection::vec(any::<u8>(), 0..6),
    ];
    let field = (key, value).prop_map(|(key, value)| [vec![key], value].concat());
    prop::collection::vec(field, 0..4).prop_map(|fields| fields.concat())
}

/// Found by chance rather than written down: a whole life of both, on the same bytes.
#[test]
fn the_counters_in_rust_and_c_answer_alike() {
    let Some([rust, c]) = twins() else { return };
    let lives = prop::collection::vec((0..4_usize, request()), 1..20);
    proptest!(ProptestConfig::with_cases(200), |(calls in lives)| {
        let (mut rust, mut c) = (runner(rust), runner(c));
        for (method, request) in calls {
            let method = ["Add", "Remove", "Get", "List"][method];
            let answers = [&mut rust, &mut c].map(|twin| twin.run_bytes(method, &request).unwrap());
            prop_assert_eq!(&answers[0], &answers[1]);
            prop_assert_eq!(rust.dump(), c.dump());
        }
    });
}

/// A compiled module and its state.
struct Compiled<'a> {
    module: &'a Module,
    rows: Rows,
    index: u64,
    /// The token for the next step of a backfill.
    backfill: Option<Bytes>,
}

fn runner(module: &Module) -> Runner<Compiled<'_>> {
    let compiled = Compiled { module, rows: Rows::new(), index: 0, backfill: None };
    Runner::new(compiled, module.descriptors().clone())
}

impl Subject for Compiled<'_> {
    fn run(&mut self, export: Export, occasion: &Occasion) -> Result<Ended> {
        let Occasion { time_ms, running_ms, caller, claims } = occasion.clone();
        let index = self.index + 1;
        let mut context =
            Context { index, time_ms, running_ms, random: RANDOM, ..Context::default() };
        let limits = Replicated { query_fuel: 50_000_000, ..Replicated::default() };
        let (sink, sent) = sink(usize::MAX);
        let call = match export {
            Export::Call(path, request) => {
                let method = self.module.method(path).ok_or("every method is in the table")?;
                context.index -= u64::from(method.kind != MethodKind::Command);
                let sink = sink.filter(|_| method.streaming);
                Call {
                    caller,
                    claims,
                    sink,
                    ..Call::new(method, request.to_vec().into(), context, &limits)
                }
            }
            Export::Init => Call::transition(None, context, &limits),
            Export::Migrate(from) => Call::transition(Some(from), context, &limits),
            Export::Alarm => Call::alarm(context, &limits),
            Export::Backfill => Call::backfill(
                self.backfill.take().ok_or("no backfill has begun")?,
                context,
                &limits,
            ),
        };
        self.index = context.index;
        let finished = self.module.call(call, map(self.rows.clone()))?;
        let result = match &finished.outcome {
            Outcome::Ok(output) => Ok(output.to_vec()),
            Outcome::Status(it) => Err(scripted::status(it.code, &it.message, &it.details)),
            other => return Err(format!("{other:?}: {:?}", finished.trap_detail).into()),
        };
        let alarm_ms = finished.written.alarm;
        if result.is_ok() {
            self.backfill = finished.written.backfill.clone().or(self.backfill.take());
            self.rows = finished.rows();
        }
        let sent = sent.lock().iter().map(|message| message.to_vec()).collect();
        Ok(Ended { sent, result, alarm_ms, backfill: self.backfill.clone() })
    }

    fn rows(&self) -> Vec<(&[u8], &[u8])> {
        self.rows.iter().map(|(key, value)| (&key[..], &value[..])).collect()
    }
}
