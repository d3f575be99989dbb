//! A whole cluster and its clients in one process, from one seed. `docs/internals/testing.md` is
//! its manual.
//!
//! Unchanged nodes run on a simulated [`kernel`]. A seed chooses the [`scenario`], the [`faults`],
//! and the order of all threads and packets. [`clients`] call a [`module`] and check their
//! [`history`]; the [`world`] demands progress. The [`observer`] checks Raft's [`promises`].
//! [`written`] scenarios take the place of the random faults.

mod archive;
mod clients;
mod cluster;
mod copies;
mod corners;
mod damage;
mod effects;
mod etcd;
mod faults;
mod history;
mod kernel;
mod lines;
mod module;
mod moves;
mod observer;
mod ordeals;
mod pages;
mod promises;
mod queues;
mod report;
mod scenario;
mod scraps;
mod seeds;
mod sequences;
mod squeeze;
mod versions;
mod world;
mod written;

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::process::ExitCode;

use balsa_engine::fail_point::FailPoint;
use balsa_engine::marks;
use clap::Parser;
use rustix::thread::{CpuSet, sched_getcpu, sched_setaffinity};
use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;
use tracing_subscriber::filter::{LevelFilter, Targets};

const BUGS: [(&str, FailPoint); 24] = [
    ("stale-read", FailPoint::StaleRead),
    ("no-step-down", FailPoint::NoStepDown),
    ("hung-leader", FailPoint::HungLeader),
    ("reply-before-sync", FailPoint::ReplyBeforeSync),
    ("early-checkpoint", FailPoint::EarlyCheckpoint),
    ("forgotten-key", FailPoint::ForgottenKey),
    ("missed-wake-up", FailPoint::MissedWakeUp),
    ("unnoticed-loss", FailPoint::UnnoticedLoss),
    ("no-log-repair", FailPoint::NoLogRepair),
    ("uncounted-replies", FailPoint::UncountedReplies),
    ("fixed-timeouts", FailPoint::FixedTimeouts),
    ("pinned-log", FailPoint::PinnedLog),
    ("copy-votes", FailPoint::CopyVotes),
    ("answer-twice", FailPoint::AnswerTwice),
    ("key-of-leader", FailPoint::KeyOfLeader),
    ("lost-effect", FailPoint::LostEffect),
    ("effect-of-failure", FailPoint::EffectOfFailure),
    ("callee-not-undone", FailPoint::CalleeNotUndone),
    ("late-retry-runs", FailPoint::LateRetryRuns),
    ("stuck-horizon", FailPoint::StuckHorizon),
    ("key-by-request", FailPoint::KeyByRequest),
    ("lost-key-runs", FailPoint::LostKeyRuns),
    ("random-effect-key", FailPoint::RandomEffectKey),
    ("overdue-effect-sent", FailPoint::OverdueEffectSent),
];

/// Simulates a Balsa cluster under faults, and checks what its clients see
#[derive(Debug, Parser)]
struct Arguments {
    /// Seeds and ranges of seeds: 7, or 1-200, or 3,10-20, or 1000- with --minutes
    #[arg(required = true, value_delimiter = ',', value_parser = seeds)]
    seeds: Vec<RangeInclusive<u64>>,
    /// Plays the written scenarios with this in their name, or `all`, with the timing of each seed
    #[arg(long, value_name = "NAME", value_parser = name_part, conflicts_with_all = ["etcd", "effects"])]
    scenario: Option<String>,
    /// Begins no seed after this time
    #[arg(long)]
    minutes: Option<u64>,
    /// Begins no seed after so many have failed
    #[arg(long, default_value_t = 10)]
    failures: usize,
    /// Seeds at a time [default: one for each core]
    #[arg(long)]
    jobs: Option<usize>,
    /// Puts a known bug back
    #[arg(long, value_parser = bug)]
    bug: Option<(&'static str, FailPoint)>,
    /// Runs this build of modules/etcd too, with clients of its own
    #[arg(long, value_name = "FILE", value_parser = |path: &str| std::fs::canonicalize(path))]
    etcd: Option<PathBuf>,
    /// Runs a module that calls another and sends effects, with a target that fails
    #[arg(long)]
    effects: bool,
    /// Prints the logs of all nodes: a level, or such as info,openraft=debug
    #[arg(long, value_parser = levels)]
    log: Option<Targets>,
    /// Prints the hash of each seed's trace
    #[arg(long)]
    traces: bool,
    /// Runs the first seed in this process and its working directory
    #[arg(long, hide = true)]
    here: bool,
}

fn seeds(text: &str) -> Result<RangeInclusive<u64>, String> {
    let number = |text: &str| text.parse().map_err(|_| format!("{text:?} is not a number"));
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let first = number(first)?;
    let seeds = first..=if last.is_empty() { u64::MAX } else { number(last)? };
    if seeds.is_empty() { Err("the range is empty".into()) } else { Ok(seeds) }
}

fn name_part(part: &str) -> Result<String, String> {
    let part = if part == "all" { "" } else { part };
    let names: Vec<_> = written::all().map(|(name, _)| name).collect();
    match names.iter().any(|name| name.contains(part)) {
        true => Ok(part.into()),
        false => Err(format!("the scenarios are\n  {}", names.join("\n  "))),
    }
}

fn levels(text: &str) -> Result<Targets, String> {
    // `Targets` takes a mistyped level for the name of a crate.
    match text.split(',').find(|part| !part.contains('=') && part.parse::<LevelFilter>().is_err()) {
        Some(part) => Err(format!("{part:?} is neither a level nor CRATE=LEVEL")),
        None => text.parse::<Targets>().map_err(|error| error.to_string()),
    }
}

fn bug(name: &str) -> Result<(&'static str, FailPoint), String> {
    let known = || format!("the bugs are {}", BUGS.map(|(name, _)| name).join(", "));
    BUGS.into_iter().find(|(its, _)| *its == name).ok_or_else(known)
}

/// The runtime of a simulated process, like that of a node.
fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().expect("a runtime can be built")
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if !marks::observe(observer::observe) || arguments.bug.is_some_and(|(_, bug)| !bug.switch_on())
    {
        eprintln!("error: the simulator needs a build with debug assertions");
        return ExitCode::from(2);
    }
    if !arguments.here {
        return seeds::run(&arguments);
    }
    // Threads take turns faster on one core, and nodes count the same cores on every machine.
    let mut core = CpuSet::new();
    core.set(sched_getcpu());
    sched_setaffinity(None, &core).expect("it runs there already");
    report::catch_panics();
    lines::read(arguments.log.unwrap_or_default());
    if let Some(module) = &arguments.etcd {
        std::fs::copy(module, "etcd.wasm").expect("the module can be copied");
    }
    let seed = *arguments.seeds[0].start();
    kernel::start(seed);
    LocalSet::new().block_on(&runtime(), async {
        match &arguments.scenario {
            Some(name) => written::play(name).await,
            None => world::run(seed, arguments.etcd.is_some(), arguments.effects).await,
        }
    });
    report::end(None)
}
