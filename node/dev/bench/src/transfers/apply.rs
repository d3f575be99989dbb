//! Applies transfers with idempotency keys in this process, for profiles. There is no Raft and no
//! network. As in a node, another thread writes checkpoints meanwhile.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use balsa_engine::state_machine::{Options, StateMachine};
use balsa_engine::wasm::on_a_deep_stack;
use balsa_protocol::command::{self as pb, command::Kind, outcome};
use prost::Message;
use serde_json::{Value, json};

use super::ledger;
use super::pairs::{Choice, Pairs};
use crate::apply::{BATCH, START_MS, entry_at, key_at, with_module};

/// As in a node with plenty of memory.
const CACHE_BYTES: usize = 1 << 30;
const CHECKPOINT_BYTES: usize = 32 << 20;
const CHECKPOINT_INTERVAL_MS: u64 = 10_000;

#[derive(Debug, clap::Args)]
#[group(requires = "ledger", args = ["accounts", "zipf", "transfers", "rate"])]
pub(crate) struct Args {
    /// Apply transfers with idempotency keys instead, with this build of modules/ledger
    #[arg(long, value_name = "FILE")]
    pub(crate) ledger: Option<PathBuf>,
    #[command(flatten)]
    choice: Choice,
    /// Number of transfers
    #[arg(long, default_value_t = 300_000, value_parser = clap::value_parser!(u32).range(1..))]
    transfers: u32,
    /// Transfers in a second of log time, by which keys expire and checkpoints are due
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    rate: u64,
}

#[derive(Default)]
struct Cost {
    applying: Duration,
    /// To begin checkpoints, which can mean to wait for the previous one.
    waiting: Duration,
    fuel: u64,
    checkpoints: u32,
}

/// Returns the microseconds and the fuel for a transfer.
pub(crate) fn run(ledger: &Path, args: &Args) -> Result<Value> {
    let wasm =
        std::fs::read(ledger).with_context(|| format!("cannot read {}", ledger.display()))?;
    let cost = on_a_deep_stack(|| measure(wasm, args, CHECKPOINT_BYTES))??;
    let each = |time: Duration| time.as_secs_f64() * 1e6 / f64::from(args.transfers);
    Ok(json!({
        "transfer_us": each(cost.applying),
        "checkpoint_wait_us": each(cost.waiting),
        "fuel": cost.fuel / u64::from(args.transfers),
        "checkpoints": cost.checkpoints,
    }))
}

fn measure(wasm: Vec<u8>, args: &Args, checkpoint_bytes: usize) -> Result<Cost> {
    let (directory, pairs) = (tempfile::tempdir()?, Pairs::new(&args.choice)?);
    let mut options = Options::new(directory.path());
    (options.cache_bytes, options.checkpoint_bytes) = (CACHE_BYTES, checkpoint_bytes);
    let mut machine = with_module(options, "ledger", wasm.into())?;
    let open = |at| (START_MS, call(ledger::OPEN, &ledger::open(at)));
    apply(&mut machine, (0..args.choice.accounts).map(open))?;
    let transfer = |at| {
        let time_ms = START_MS + u64::from(at) * 1000 / args.rate;
        let call = call(ledger::TRANSFER, &ledger::transfer(pairs.random()));
        (time_ms, pb::Call { key: key_at(time_ms), ..call })
    };
    apply(&mut machine, (0..args.transfers).map(transfer))
}

fn call(method: &str, request: &impl Message) -> pb::Call {
    let (method, request) = (format!("/{method}"), request.encode_to_vec().into());
    pb::Call { method, request, ..pb::Call::default() }
}

/// Applies calls at their times, and makes the state durable. All of them must succeed.
fn apply(machine: &mut StateMachine, calls: impl Iterator<Item = (u64, pb::Call)>) -> Result<Cost> {
    let (mut cost, mut checkpoint_ms) = (Cost::default(), START_MS);
    let mut log = (machine.progress().index() + 1..)
        .zip(calls)
        .map(|(index, (time_ms, call))| entry_at(index, time_ms, Kind::Call(call)));
    let mut entries = Vec::new();
    loop {
        // A batch ends early when the memory for changes is full.
        entries.extend(log.by_ref().take(BATCH as usize - entries.len()));
        if entries.is_empty() {
            break;
        }
        let (mut replies, begin) = (Vec::with_capacity(entries.len()), Instant::now());
        let count = machine.apply(&entries, &mut |_, reply| replies.push(reply))?;
        entries.drain(..count);
        let now_ms = machine.progress().time_ms;
        let applied = Instant::now();
        machine.end_checkpoint(false)?;
        let is_due =
            machine.is_checkpoint_due() || now_ms >= checkpoint_ms + CHECKPOINT_INTERVAL_MS;
        if is_due && let Some(checkpoint) = machine.begin_checkpoint()? {
            let write = move || checkpoint.write(|_| Ok(()));
            thread::Builder::new().name("checkpoint".into()).spawn(write)?;
            checkpoint_ms = now_ms;
            cost.checkpoints += 1;
        }
        cost.applying += applied - begin;
        cost.waiting += applied.elapsed();
        for reply in replies {
            let outcome = pb::Outcome::decode(reply.outcome)?.kind;
            ensure!(matches!(outcome, Some(outcome::Kind::Ok(_))), "a call failed: {outcome:?}");
            cost.fuel += reply.timing.ran.context("the module did not run")?.1;
        }
    }
    machine.checkpoint(&mut |_| Ok(()))?;
    Ok(cost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ledger_accepts_transfers_for_longer_than_keys_are_kept() {
        let choice = Choice { accounts: 1200, zipf: 0.5 };
        let args = Args { ledger: None, choice, transfers: 200, rate: 1 };
        let wasm = balsa_engine::testing::module_wasm("ledger");
        let cost = on_a_deep_stack(|| measure(wasm, &args, 400_000)).unwrap().unwrap();
        assert!(cost.fuel > 200_000 && cost.checkpoints > 0);
    }
}
