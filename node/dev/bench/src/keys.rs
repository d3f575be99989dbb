//! Puts with idempotency keys, compared with puts without.
//!
//! They take short turns, so a change of the machine's speed affects both. Puts with keys get most
//! of the time, so that keys pile up. The others go to a cluster of their own: in the same one,
//! they would pay for the keys that expire meanwhile.

use std::cell::Cell;
use std::time::{Duration, Instant};

use anyhow::Result;
use balsa_client::Endpoint;
use balsa_client::load::{Answer, Connection, Load};
use serde_json::{Value, json};

use crate::target::Target;

const WARMUP: Duration = Duration::from_secs(1);
const WITH_KEYS: Duration = Duration::from_millis(1700);
const WITHOUT: Duration = Duration::from_millis(300);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    #[command(flatten)]
    target: Target,
    /// A node of the cluster for the puts without keys
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "etcd")]
    baseline: Endpoint,
    /// How long to measure, after a warm-up of two seconds
    #[arg(long, default_value = "5m", value_parser = humantime::parse_duration)]
    duration: Duration,
}

/// Returns all pairs of turns, with the second at which each began.
pub(crate) async fn run(args: &Args) -> Result<Value> {
    let (target, mut other) = (&args.target, args.target.clone());
    other.endpoints = vec![args.baseline.clone()];
    let cluster = target.connect(target.connections).await?;
    let baseline = other.connect(target.connections).await?;
    let (keyed, plain) = (Load { idempotency_keys: true, ..target.puts() }, target.puts());
    turn(&keyed, &cluster, WARMUP).await?;
    turn(&plain, &baseline, WARMUP).await?;
    // `node/dev/bench/scripts/bench` waits for this line.
    println!("measuring");
    let (start, mut at, mut pairs) = (Instant::now(), Duration::ZERO, Vec::new());
    while at < args.duration {
        let with = turn(&keyed, &cluster, WITH_KEYS).await?;
        let without = turn(&plain, &baseline, WITHOUT).await?;
        pairs.push(json!({ "at": at.as_secs_f64(), "with": with, "without": without }));
        at = start.elapsed();
    }
    Ok(pairs.into())
}

/// Sends puts for this long. The time until the last answer counts too.
async fn turn(load: &Load, connections: &[Connection], length: Duration) -> Result<Value> {
    let (start, puts, errors) = (Instant::now(), Cell::new(0u64), Cell::new(0u64));
    let record = |answer: Answer| {
        let count = if answer.error.is_none() { &puts } else { &errors };
        count.set(count.get() + 1);
    };
    load.run(connections, || start.elapsed() >= length, record).await?;
    let seconds = start.elapsed().as_secs_f64();
    Ok(json!({ "puts": puts.get(), "errors": errors.get(), "seconds": seconds }))
}
