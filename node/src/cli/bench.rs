//! `balsa bench`: throughput and latency of puts and gets.
//!
//! A fixed number of requests is in flight. So the figures show what the cluster does at that
//! concurrency, and not what happens when requests arrive faster than they are served.

mod report;
mod swap;

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use balsa_client::load::{self, Answer, Connection, Load, Store, random_value};
use balsa_client::{Client, Read};
use balsa_protocol::limits::VALUE_BYTES_MAX;

use crate::common::query::Freshness;
use crate::common::{self, Exit, Session};
use report::Report;
use swap::Swap;

/// Puts in flight while the keys for gets are written.
const FILL_IN_FLIGHT: usize = 64;

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Each response triggers the next request, for a random key. Nothing is retried: errors are counted \
by their code. The keys are overwritten, and stay in the key/value module, under \"bench/\".")]
pub(super) struct Args {
    /// What to send: put, get, or mixed:N for N percent of puts among gets
    #[arg(long = "mix", default_value = "put", value_name = "put|get|mixed:N", value_parser = mix)]
    puts: u8,
    /// How long to measure
    #[arg(long, default_value = "10s", value_parser = humantime::parse_duration)]
    duration: Duration,
    /// How long to send before measuring
    #[arg(long, default_value = "1s", value_name = "DURATION")]
    #[arg(value_parser = humantime::parse_duration)]
    warmup: Duration,
    /// Connections, spread over the endpoints
    #[arg(long, default_value_t = 1, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000))]
    connections: u32,
    /// Requests in flight, over all connections
    #[arg(long, default_value_t = 64, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=100_000))]
    in_flight: u32,
    /// Bytes of each value
    #[arg(long, default_value_t = 256, value_name = "BYTES")]
    value_size: usize,
    /// Number of keys
    #[arg(long, default_value_t = 10_000, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    keys: u32,
    /// Send an idempotency key with each put, as `balsa put` does; each costs the cluster a row
    #[arg(long, value_enum, default_value_t = Switch::Off, value_name = "on|off")]
    idempotency_keys: Switch,
    /// Send all requests to the leader
    #[arg(long)]
    leader: bool,
    /// Deploy this version of the key/value module halfway through, and show the longest gaps
    /// between responses; the version stays deployed
    #[arg(long, value_name = "FILE")]
    swap: Option<PathBuf>,
    #[command(flatten)]
    freshness: Freshness,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Switch {
    On,
    Off,
}

/// Returns the percentage of puts.
fn mix(text: &str) -> Result<u8, &'static str> {
    match (text, text.strip_prefix("mixed:").map(str::parse)) {
        ("put", _) => Ok(100),
        ("get", _) => Ok(0),
        (_, Some(Ok(percent @ 0..=100))) => Ok(percent),
        _ => Err("write put, get, or mixed:N with N from 0 to 100"),
    }
}

/// Why nothing was measured.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("--value-size is {0}, and a value has at most {VALUE_BYTES_MAX} bytes")]
    ValueSize(usize),
    #[error("the cluster has no leader at present")]
    NoLeader,
    #[error(transparent)]
    Connect(Box<load::Error>),
    #[error("cannot write the keys that gets read: {0}")]
    Fill(Box<load::Error>),
    #[error("the module was not swapped: {0}")]
    Swap(String),
    #[error(
        "the swap was not over when the benchmark was; measure for longer than --duration {}",
        humantime::format_duration(*.0)
    )]
    SlowSwap(Duration),
    #[error("no request succeeded: {0}")]
    Nothing(String),
}

impl From<Error> for common::Error {
    fn from(error: Error) -> Self {
        let exit = match error {
            Error::ValueSize(_) | Error::SlowSwap(_) => Exit::Usage,
            Error::Swap(_) => Exit::Rejected,
            _ => Exit::Unavailable,
        };
        Self::Own { error: error.into(), exit }
    }
}

/// For `map_err`. Wrong credentials are reported as by other commands.
fn failed(step: fn(Box<load::Error>) -> Error) -> impl Fn(load::Error) -> common::Error {
    move |error| match error {
        load::Error::Credentials(error) => error.into(),
        error => step(error.into()).into(),
    }
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, common::Error> {
    if args.value_size > VALUE_BYTES_MAX {
        return Err(Error::ValueSize(args.value_size).into());
    }
    if args.swap.is_some() {
        session.uses(&["socket", "peers"]);
    }
    let client = session.client()?;
    let client = if args.leader { leader(&client).await? } else { client };
    let swap = match &args.swap {
        Some(file) => Some(Swap::prepare(file, args.duration, session).await?),
        None => None,
    };
    let load = Load {
        store: Store::BUILT_IN,
        keys: args.keys,
        value: random_value(args.value_size),
        in_flight: args.in_flight as usize,
        puts: args.puts,
        stale: args.freshness.read() != Read::Linearizable,
        idempotency_keys: args.idempotency_keys == Switch::On,
        opaque_keys: false,
    };
    // More connections than requests would be idle.
    let count = args.connections.min(args.in_flight) as usize;
    let connections = Connection::open_all(&client, count).await.map_err(failed(Error::Connect))?;
    if load.puts < 100 {
        let fill = Load { in_flight: FILL_IN_FLIGHT, ..load.clone() };
        fill.fill(&connections).await.map_err(failed(Error::Fill))?;
    }

    let report = RefCell::new(Report::new(args, &load, client.endpoints(), count));
    let (start, window) = (Instant::now(), args.warmup..args.warmup.saturating_add(args.duration));
    let record = |answer: Answer| {
        if window.contains(&(answer.received - start)) {
            report.borrow_mut().record(&answer);
            swap.iter().for_each(|swap| swap.record(&answer));
        }
    };
    let send = async {
        let ran = load.run(&connections, || start.elapsed() >= window.end, record).await;
        ran.map_err(common::Error::from)
    };
    let push = async {
        let Some(swap) = &swap else { return Ok(None) };
        tokio::time::sleep(args.warmup.saturating_add(args.duration / 2)).await;
        let pushed = tokio::time::timeout(args.duration / 2, swap.push()).await;
        Ok(Some(pushed.unwrap_or(Err(Error::SlowSwap(args.duration)))?))
    };
    let ((), pushed) = tokio::try_join!(send, push)?;
    let swapped = swap.zip(pushed).map(|(swap, pushed)| swap.report(&pushed));
    report.into_inner().print(swapped, session.terminal).map(|()| Exit::Ok)
}

/// A client of the leader alone.
async fn leader(client: &Client) -> Result<Client, common::Error> {
    let nodes = client.status().await?.nodes;
    let leaders = nodes.iter().filter(|node| node.reachable && node.role == "leader");
    let address = leaders.max_by_key(|node| node.term).map(|node| &node.client_addr);
    Ok(client.pinned(address.and_then(|address| address.parse().ok()).ok_or(Error::NoLeader)?))
}
