//! Fuzz tests: no module and no request may cause a panic or a host fault.
//!
//! - [`modules`]: arbitrary bytes, mutated real modules, and valid modules that call the host with
//!   arbitrary arguments ([`generate`]). Those that load are run.
//! - [`requests`]: arbitrary and mutated messages to every method of real modules.
//!
//! A normal run takes a few seconds. `BALSA_FUZZ_CASES=100000 cargo test -p balsa-engine fuzz` runs
//! more cases. Failures are reduced to a minimal example.

mod generate;
mod modules;
mod requests;

use std::ops::ControlFlow;

use balsa_protocol::limits::Replicated;
use bytes::Bytes;
use proptest::prelude::*;

use crate::testing::{Rows, cases, engine, map};
use crate::wasm::{Access, Call, CallResult, Context, Method, Module, Sink, State};

/// Modules that are what they should be: the smallest one, the default one.
const TINY: &[u8] = include_bytes!("../../../../tests/fixtures/abi-1/tiny.wasm");
const KVSTORE: &[u8] = include_bytes!("../../../../tests/fixtures/abi-1/kvstore.wasm");
/// Little, so that a loop is no delay.
const FUEL: u64 = 200_000;
/// Each message of a stream renews its fuel, so an endless one ends only when its client leaves.
const MESSAGES: u32 = 100;

/// As many cases as `usual`, unless a longer run is asked for.
pub(crate) fn config(usual: u32) -> ProptestConfig {
    ProptestConfig { cases: cases(usual), failure_persistence: None, ..ProptestConfig::default() }
}

fn load(wasm: &[u8]) -> Module {
    Module::load(&engine(), wasm).unwrap_or_else(|error| panic!("{error}"))
}

/// Runs `method` with `input`.
fn run(module: &Module, method: &Method, input: Bytes) -> CallResult {
    let call = Call::new(method, input, CONTEXT, &Replicated::default());
    let mut wanted = 0..MESSAGES;
    let client = move |_| match wanted.next() {
        Some(_) => ControlFlow::Continue(()),
        None => ControlFlow::Break(()),
    };
    let sink = method.streaming.then(|| Box::new(client) as Sink);
    let call = Call { fuel: FUEL, sink, ..call };
    module.call(call, state()).expect("nothing a module does is a fault of the host")
}

/// Runs `balsa_migrate` or `balsa_init`.
fn take_over(module: &Module, from: Option<&str>) -> CallResult {
    let call = Call {
        fuel: FUEL,
        access: Access::Write { writes_max: 10, bytes_max: 1_000 },
        ..Call::transition(from, CONTEXT, &Replicated::default())
    };
    module.call(call, state()).expect("nothing a module does is a fault of the host")
}

const CONTEXT: Context = Context {
    has_seeds: true,
    has_own_stack: true,
    index: 7,
    time_ms: 1_700_000_000_123,
    running_ms: 1_700_000_000_000,
    elected_ms: 0,
    restored_at: 0,
    random: [9; 32],
};

/// What modules find in their state.
fn state() -> Box<dyn State> {
    let row = |key: &[u8], value: &[u8]| (key.to_vec(), value.to_vec());
    map(Rows::from([row(b"a", b"1"), row(b"key", b"contents"), row(b"other", &[7; 3_000])]))
}

/// A change of bytes, as by a bit flip, a torn write or an editor.
#[derive(Debug, Clone)]
enum Mutation {
    Set(prop::sample::Index, u8),
    Insert(prop::sample::Index, Vec<u8>),
    Remove(prop::sample::Index, usize),
    Repeat(prop::sample::Index, usize),
    Cut(prop::sample::Index),
}

fn mutations() -> impl Strategy<Value = Vec<Mutation>> {
    let at = any::<prop::sample::Index>;
    let mutation = prop_oneof![
        8 => (at(), any::<u8>()).prop_map(|(at, byte)| Mutation::Set(at, byte)),
        2 => (at(), prop::collection::vec(any::<u8>(), 1..8))
            .prop_map(|(at, bytes)| Mutation::Insert(at, bytes)),
        2 => (at(), 1..16_usize).prop_map(|(at, count)| Mutation::Remove(at, count)),
        2 => (at(), 1..64_usize).prop_map(|(at, count)| Mutation::Repeat(at, count)),
        1 => at().prop_map(Mutation::Cut),
    ];
    prop::collection::vec(mutation, 1..5)
}

fn mutated(mut bytes: Vec<u8>, mutations: &[Mutation]) -> Vec<u8> {
    for mutation in mutations {
        if bytes.is_empty() {
            return bytes;
        }
        let len = bytes.len();
        match mutation {
            Mutation::Set(at, byte) => bytes[at.index(len)] = *byte,
            Mutation::Insert(at, more) => {
                drop(bytes.splice(at.index(len)..at.index(len), more.iter().copied()))
            }
            Mutation::Remove(at, count) => {
                drop(bytes.drain(at.index(len)..(at.index(len) + count).min(len)))
            }
            Mutation::Repeat(at, count) => {
                let range = at.index(len)..(at.index(len) + count).min(len);
                let part = bytes[range.clone()].to_vec();
                bytes.splice(range.start..range.start, part);
            }
            Mutation::Cut(at) => bytes.truncate(at.index(len)),
        }
    }
    bytes
}
