//! What a run counts, and how it ends.

use std::collections::BTreeMap;
use std::fmt::Display;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::kernel::{self, WORLD};

/// The result of one seed.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) failure: Option<String>,
    pub(crate) seconds: f64,
    /// Of every step of the scheduler, and every line that was logged at the level `info`.
    pub(crate) trace: String,
    /// By group and name.
    pub(crate) counts: BTreeMap<String, BTreeMap<String, u64>>,
    /// The longest time until a healed majority served.
    pub(crate) recovery_seconds: f64,
}

#[derive(Default)]
struct Run {
    report: Report,
    lines: blake3::Hasher,
}

static RUN: Mutex<Option<Run>> = Mutex::new(None);

fn with<T>(work: impl FnOnce(&mut Run) -> T) -> T {
    kernel::unsimulated(|| work(RUN.lock().get_or_insert_default()))
}

/// Lets a panic on any thread fail the run.
pub(crate) fn catch_panics() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        kernel::unsimulated(|| print(panic));
        fail(panic);
    }));
}

/// Counts something in a group.
pub(crate) fn count(group: &str, name: &str) {
    with(|run| {
        *run.report.counts.entry(group.into()).or_default().entry(name.into()).or_default() += 1;
    });
}

/// Records how long a healed majority took to serve.
pub(crate) fn recovered(seconds: f64) {
    with(|run| run.report.recovery_seconds = run.report.recovery_seconds.max(seconds));
}

/// Adds a logged line to the trace.
pub(crate) fn trace(line: &str) {
    with(|run| _ = run.lines.update(line.as_bytes()));
}

/// Ends the run, because a check has failed.
pub(crate) fn fail(why: impl Display) -> ! {
    let (now, host, _) = kernel::position();
    let place = if host == WORLD { String::new() } else { format!(" on node {host}") };
    end(Some(format!("after {:.6} s{place}: {why}", now.as_secs_f64())))
}

/// Prints the report, and ends the real process.
pub(crate) fn end(failure: Option<String>) -> ! {
    let (now, _, steps) = kernel::position();
    with(|run| {
        let trace = run.lines.update(&steps.to_le_bytes()).finalize().to_hex()[..16].into();
        let report = std::mem::take(&mut run.report);
        let report = Report { failure, seconds: now.as_secs_f64(), trace, ..report };
        println!("{}", serde_json::to_string(&report).expect("it has only texts and numbers"));
    });
    kernel::exit()
}
