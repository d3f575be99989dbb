//! Compares a put that a module makes with one that a client sends: on the state machine, in
//! alternating batches. There is no Raft and no network.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use balsa_engine::state_machine::StateMachine;
use balsa_engine::wasm::{embedded, on_a_deep_stack};
use balsa_protocol::command::{Call, Outcome, command::Kind, outcome};
use bytes::Bytes;
use prost::Message;
use serde_json::{Value, json};

use crate::apply::{BATCH, BATCHES, PUT, START_MS, activate, entry_at, key_at, put, store};

/// Methods, and whether their commands have idempotency keys.
const COMMANDS: [(&str, bool); 4] = [
    (PUT, false),
    (PUT, true),
    ("/relay.v1.Relay/Forward", false),
    ("/relay.v1.Relay/Ignore", false),
];

/// Returns the median microseconds of a put as a command, and what it adds to a command as a call.
pub(crate) fn run(relay: &Path) -> Result<Value> {
    let wasm = std::fs::read(relay).with_context(|| format!("cannot read {}", relay.display()))?;
    on_a_deep_stack(|| {
        let (mut machine, _directory) = store(Bytes::from_static(embedded::KVSTORE))?;
        activate(&mut machine, "relay", wasm.into())?;
        let mut times = [const { Vec::new() }; 4];
        for which in [0, 1, 2, 3, 1, 0, 3, 2].repeat(BATCHES as usize) {
            times[which].push(batch(&mut machine, COMMANDS[which])?);
        }
        let [put, keyed, forward, ignore] = times.map(|mut times| {
            times.sort_by(f64::total_cmp);
            times[times.len() / 2]
        });
        Ok(json!({ "command_us": put, "keyed_us": keyed, "call_us": forward - ignore }))
    })?
}

/// Returns the microseconds for each command of a batch.
fn batch(machine: &mut StateMachine, (method, has_key): (&str, bool)) -> Result<f64> {
    if machine.is_checkpoint_due() {
        machine.checkpoint(&mut |_| Ok(()))?;
    }
    let entry = |index| {
        let time_ms = START_MS + index / 10;
        let key = if has_key { key_at(time_ms) } else { String::new() };
        entry_at(index, time_ms, Kind::Call(Call { method: method.into(), key, ..put() }))
    };
    let entries: Vec<_> =
        (machine.progress().index() + 1..).take(BATCH as usize).map(entry).collect();
    let mut outcomes = Vec::with_capacity(entries.len());
    let begin = Instant::now();
    let count = machine.apply(&entries, &mut |_, reply| outcomes.push(reply.outcome))?;
    let time = begin.elapsed();
    for outcome in outcomes {
        let outcome = Outcome::decode(outcome)?.kind;
        ensure!(matches!(outcome, Some(outcome::Kind::Ok(_))), "{method} failed: {outcome:?}");
    }
    Ok(time.as_secs_f64() * 1e6 / count as f64)
}
