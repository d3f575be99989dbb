//! Measures the overhead of WebAssembly: the same puts are applied by the state machine with the
//! module of the key/value store, and by native code. There is no Raft, and nothing is synced.
//!
//! Equal digests show that both produce the same writes and replies.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use balsa_client::load::key;
use balsa_engine::command::{APPLY_VERSION, Outcome};
use balsa_engine::state_machine::digest::Fold;
use balsa_engine::state_machine::{Options, Progress, StateMachine, upload_parts};
use balsa_engine::storage::keys::Key;
use balsa_engine::storage::{ModuleState, ReadView, Txn};
use balsa_engine::wasm::{Engine, State, embedded, on_a_deep_stack};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::ids::{Digest, ModuleHash};
use balsa_protocol::kvstore::{PutRequest, PutResponse};
use balsa_protocol::raft::{Entry, entry::Payload};
use bytes::Bytes;
use prost::Message;
use prost::encoding::{decode_varint, encode_varint};
use serde_json::{Value, json};
use tempfile::TempDir;

pub(crate) const BATCHES: u32 = 2_000;
/// Puts in a batch, as with 64 in flight.
pub(crate) const BATCH: u32 = 64;
const KEYS: u32 = 10_000;
/// Log time of the first entries.
pub(crate) const START_MS: u64 = 1_800_000_000_000;
pub(crate) const PUT: &str = "/kvstore.v1.KvStore/Put";
const VALUE: [u8; 256] = [7; 256];

/// A copy of the state, to which native code applies the puts.
struct Native {
    txn: Txn,
    digest: Digest,
    /// Held as the state machine does for queries, so the next batch copies what it changes.
    _published: ReadView,
}

/// Returns the microseconds per put.
pub(crate) fn run() -> Result<Value> {
    let times = on_a_deep_stack(|| measure(BATCHES))??;
    let [module, native] = times.map(|time| time.as_secs_f64() * 1e6 / f64::from(BATCHES * BATCH));
    Ok(json!({ "module_us": module, "native_us": native }))
}

/// Returns the time for all batches, with the module and with native code.
fn measure(batches: u32) -> Result<[Duration; 2]> {
    let (mut machine, _directory) = store(Bytes::from_static(embedded::KVSTORE))?;
    let mut native = Native::new(&machine);
    let [mut with_module, mut without] = [Duration::ZERO; 2];
    for _ in 0..batches {
        let puts = puts(&machine);
        let begin = Instant::now();
        machine.apply(&puts, &mut |_, _| ())?;
        let middle = Instant::now();
        native.apply(&puts, machine.progress())?;
        with_module += middle - begin;
        without += middle.elapsed();
        ensure!(
            native.digest == machine.progress().digest(),
            "native code and the module produce different digests"
        );
    }
    Ok([with_module, without])
}

impl Native {
    /// Starts from the current state of the state machine.
    fn new(machine: &StateMachine) -> Self {
        let view = machine.reader().view();
        let (state, digest) = (view.state(), view.progress().digest());
        Self { txn: Txn::new(state.clone()), digest, _published: state.clone() }
    }

    /// Applies a batch of puts. `progress` is what the state machine has stored after it.
    fn apply(&mut self, entries: &[Entry], progress: &Progress) -> Result<()> {
        for entry in entries {
            let mut fold = Fold::begin(self.digest, entry);
            let Some(Payload::Command(command)) = &entry.payload else { continue };
            let command = pb::Command::decode(command.clone())?;
            let Some(Kind::Call(call)) = command.kind else { continue };
            let mut state = self.txn.lend(embedded::NAME);
            let response = apply_put(&mut state, entry.index, &PutRequest::decode(call.request)?)?;
            self.txn.take_back(&mut *state);
            let outcome = pb::Outcome::from(&Outcome::Ok(response.encode_to_vec().into()));
            self.txn.merge(|key, value| fold.write(key, value));
            self.digest = fold.finish(command.time_ms, false, &outcome.encode_to_vec());
        }
        self.txn.put(Key::Progress.encode(), progress.encode_to_vec());
        self.txn.merge(|_, _| ());
        self._published = self.txn.view().clone();
        Ok(())
    }
}

/// What `kvstore-wasm/src/entry.rs` does for a put without a condition.
fn apply_put(state: &mut ModuleState, index: u64, request: &PutRequest) -> Result<PutResponse> {
    let key = [&b"k"[..], &request.key[..]].concat();
    let (mut version, mut create_index) = (0, index);
    if let Some(row) = state.get(&key)? {
        let (_layout, mut header) = row.split_first().context("an empty row")?;
        (version, create_index) = (decode_varint(&mut header)?, decode_varint(&mut header)?);
    }
    version += 1;
    ensure!(state.get(b"history\0")?.is_none(), "there is no history of changes");
    let mut row = vec![1];
    for number in [version, create_index, index - create_index] {
        encode_varint(number, &mut row);
    }
    row.extend_from_slice(&request.value);
    state.put(&key, &row)?;
    Ok(PutResponse { succeeded: true, version, create_index, mod_index: index, prev_kv: None })
}

/// A state machine with this module of the store, and its directory.
pub(crate) fn store(wasm: Bytes) -> Result<(StateMachine, TempDir)> {
    store_of_version(APPLY_VERSION, wasm)
}

pub(crate) fn store_of_version(version: u32, wasm: Bytes) -> Result<(StateMachine, TempDir)> {
    let directory = tempfile::tempdir()?;
    let mut machine = StateMachine::open(Engine::new(1)?, Options::new(directory.path()))?;
    activate_at(version, &mut machine, embedded::NAME, wasm)?;
    Ok((machine, directory))
}

pub(crate) fn activate(machine: &mut StateMachine, module: &str, wasm: Bytes) -> Result<()> {
    activate_at(APPLY_VERSION, machine, module, wasm)
}

fn activate_at(version: u32, machine: &mut StateMachine, module: &str, wasm: Bytes) -> Result<()> {
    let (hash, name) = (ModuleHash::of(&wasm), module.into());
    let activate = pb::Activate { name, hash: hash.0.to_vec().into(), ..pb::Activate::default() };
    let kinds = upload_parts(hash, wasm).map(Kind::Upload).chain([Kind::Activate(activate)]);
    // One by one, because a batch ends early when a checkpoint is due.
    for (index, kind) in (machine.progress().index() + 1..).zip(kinds) {
        machine.apply(&[entry_of_version(version, index, START_MS, kind)], &mut |_, _| ())?;
    }
    ensure!(machine.reader().registry().get(module).is_some(), "the module was refused");
    Ok(())
}

/// The next batch.
fn puts(machine: &StateMachine) -> Vec<Entry> {
    (machine.progress().index() + 1..)
        .zip((0..BATCH).map(|_| Kind::Call(put())))
        .map(entry)
        .collect()
}

/// A put of a random key.
pub(crate) fn put() -> pb::Call {
    let (key, value) = (key(rand::random_range(0..KEYS)), Bytes::from_static(&VALUE));
    let request = PutRequest { key, value, ..PutRequest::default() }.encode_to_vec().into();
    pb::Call { method: PUT.into(), request, ..pb::Call::default() }
}

/// An idempotency key of this time.
pub(crate) fn key_at(time_ms: u64) -> String {
    uuid::Builder::from_unix_timestamp_millis(time_ms, &rand::random()).into_uuid().to_string()
}

fn entry((index, kind): (u64, Kind)) -> Entry {
    entry_at(index, START_MS, kind)
}

pub(crate) fn entry_at(index: u64, time_ms: u64, kind: Kind) -> Entry {
    entry_of_version(APPLY_VERSION, index, time_ms, kind)
}

pub(crate) fn entry_of_version(apply_version: u32, index: u64, time_ms: u64, kind: Kind) -> Entry {
    let command = pb::Command {
        apply_version,
        time_ms,
        random: vec![0; 32].into(),
        kind: Some(kind),
        clock_ms: 0,
        budget_bytes: 0,
    };
    Entry { term: 1, index, payload: Some(Payload::Command(command.encode_to_vec().into())) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn puts_in_rust_do_the_same_as_those_of_the_module() {
        on_a_deep_stack(|| measure(20)).unwrap().unwrap();
    }
}
