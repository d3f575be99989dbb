//! Measures what idempotency keys cost the apply thread: two state machines take turns with the same
//! puts, one at the previous apply version. Checkpoints count, and there is no Raft.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use balsa_engine::command::{APPLY_VERSION, OLDEST_APPLY_VERSION};
use balsa_engine::state_machine::{StateMachine, key_in_stream, place_in_stream};
use balsa_engine::wasm::{embedded, on_a_deep_stack};
use balsa_protocol::command::{self as pb, command::Kind};
use bytes::Bytes;
use serde_json::{Value, json};

use crate::apply::{BATCH, START_MS, entry_of_version, key_at, put, store_of_version};

/// The puts arrive at about 20 000 a second of log time.
const BATCH_MS: u64 = 3;
/// Four million puts fill it, so the later ones evict.
const ROOM_BYTES: u64 = 256 << 20;
/// The figures are of so many equal parts of the run.
const PARTS: u64 = 5;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[arg(long, value_enum, default_value_t = KeyKind::Uuid7)]
    kind: KeyKind,
    #[arg(long, default_value_t = 12_500_000)]
    puts: u64,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum KeyKind {
    Uuid7,
    Opaque,
    /// Those of one stream with a UUIDv7, which must end within the previous version's window
    Stream,
}

/// Returns the microseconds per put, for each part of the run.
pub(crate) fn run(args: &Args) -> Result<Value> {
    let batches = (args.puts / PARTS).div_ceil(BATCH.into());
    let times = on_a_deep_stack(|| measure(args.kind, batches))??;
    let per_put = |time: &Duration| time.as_secs_f64() * 1e6 / (batches * u64::from(BATCH)) as f64;
    let [previous, current] = times.map(|parts| Vec::from_iter(parts.iter().map(per_put)));
    Ok(json!({ "previous_us": previous, "current_us": current }))
}

fn measure(kind: KeyKind, batches: u64) -> Result<[[Duration; PARTS as usize]; 2]> {
    let versions = [OLDEST_APPLY_VERSION, APPLY_VERSION];
    let store = |version| store_of_version(version, Bytes::from_static(embedded::KVSTORE));
    let mut stores = [store(versions[0])?, store(versions[1])?];
    let room = pb::TrimKeys { room_bytes: Some(ROOM_BYTES), ..pb::TrimKeys::default() };
    apply(&mut stores[1].0, APPLY_VERSION, START_MS, vec![Kind::TrimKeys(room)])?;

    let (stream, mut times) = (key_at(START_MS), [[Duration::ZERO; PARTS as usize]; 2]);
    for batch in 0..PARTS * batches {
        let time_ms = START_MS + batch * BATCH_MS;
        let call = |number: u64| {
            let (key, place) = match kind {
                KeyKind::Uuid7 => (key_at(time_ms), 0),
                KeyKind::Opaque => (format!("order-{number}"), 0),
                KeyKind::Stream => {
                    (key_in_stream(&stream, number), place_in_stream(&stream, "", number))
                }
            };
            Kind::Call(pb::Call { key, place, ..put() })
        };
        let first = batch * u64::from(BATCH);
        let calls = Vec::from_iter((first..first + u64::from(BATCH)).map(call));

        for at in if batch % 2 == 0 { [0, 1] } else { [1, 0] } {
            let took = apply(&mut stores[at].0, versions[at], time_ms, calls.clone())?;
            times[at][(batch / batches) as usize] += took;
        }
    }
    Ok(times)
}

/// Applies entries that must succeed. Returns the time of that, and of the checkpoints that were due.
fn apply(
    machine: &mut StateMachine,
    version: u32,
    time_ms: u64,
    kinds: Vec<Kind>,
) -> Result<Duration> {
    let entry = |(index, kind)| entry_of_version(version, index, time_ms, kind);
    let entries = Vec::from_iter((machine.progress().index() + 1..).zip(kinds).map(entry));
    let (begun, mut rest, mut outcomes) = (Instant::now(), &entries[..], Vec::new());
    while !rest.is_empty() {
        rest = &rest[machine.apply(rest, &mut |_, reply| outcomes.push(reply.outcome))?..];
        if machine.is_checkpoint_due() {
            machine.checkpoint(&mut |_| Ok(()))?;
        }
    }
    let took = begun.elapsed();

    for outcome in outcomes {
        let kind = <pb::Outcome as prost::Message>::decode(outcome)?.kind;
        ensure!(matches!(kind, Some(pb::outcome::Kind::Ok(_))), "a put has failed: {kind:?}");
    }
    Ok(took)
}
