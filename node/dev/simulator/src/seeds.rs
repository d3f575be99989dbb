//! Runs seeds, each in a process of its own, and sums up their reports.

use std::collections::BTreeMap;
use std::io::{IsTerminal, Read};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use balsa_engine::marks::Mark;
use parking_lot::Mutex;

use crate::damage::Harm;
use crate::faults::Kind;
use crate::kernel::Part;
use crate::ordeals::LOGS_BOUNDED;
use crate::report::Report;
use crate::{Arguments, kernel, written};

/// A seed takes seconds. One that takes this long is in a loop that never calls the kernel.
const REAL_TIME_MAX: Duration = Duration::from_secs(900);
/// Between two lines of progress, unless they overwrite each other.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
const DIR_PREFIX: &str = "balsa-simulator-";

/// A seed, and the written scenario that takes the place of its own.
type Job<'a> = (u64, Option<&'a str>);

#[derive(Default)]
struct Totals {
    seeds: usize,
    /// The commands that replay them.
    failed: Vec<String>,
    simulated: f64,
    /// Summed over the processes.
    real: f64,
    recovery: f64,
    counts: BTreeMap<String, BTreeMap<String, u64>>,
}

/// Runs the seeds until all are done, the time is over, or enough have failed.
pub(crate) fn run(arguments: &Arguments) -> ExitCode {
    if !kernel::fix_addresses() {
        eprintln!("warning: this sandbox forbids fixed addresses, so a replay may rarely differ");
    }
    remove_leftovers();
    let begun = Instant::now();
    let cores = thread::available_parallelism().map_or(1, usize::from);
    // Logs of two seeds would be mixed.
    let jobs = if arguments.log.is_some() { 1 } else { arguments.jobs.unwrap_or(cores).max(1) };
    let names = written::all().map(|(name, _)| name);
    let names: Vec<_> = match &arguments.scenario {
        Some(part) => names.filter(|name| name.contains(part)).map(Some).collect(),
        None => vec![None],
    };
    let with_names = |seed| names.iter().map(move |name| (seed, name.as_deref()));
    let seeds = Mutex::new(arguments.seeds.iter().cloned().flatten().flat_map(with_names));
    let (totals, shown) = (Mutex::new(Totals::default()), Mutex::new(begun));
    let goes_on = || {
        arguments.minutes.is_none_or(|minutes| begun.elapsed().as_secs() < minutes * 60)
            && totals.lock().failed.len() < arguments.failures
    };
    let work = || {
        while let Some(seed) = goes_on().then(|| seeds.lock().next()).flatten() {
            let started = Instant::now();
            let report = run_seed(seed, arguments);
            let mut totals = totals.lock();
            totals.failed.extend(report.failure.as_ref().map(|_| replay(seed, arguments)));
            totals.add(&report, started.elapsed());
            show(seed, &report, &totals, arguments, &mut shown.lock());
        }
    };
    thread::scope(|scope| (0..jobs).for_each(|_| _ = scope.spawn(work)));
    let totals = totals.into_inner();
    eprintln!();
    totals.print(arguments.scenario.is_none());
    if !totals.failed.is_empty() {
        println!("To replay what has failed:");
        totals.failed.iter().for_each(|command| println!("    {command}"));
    }
    if totals.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Where seeds have their files: in memory, if possible.
fn scratch() -> PathBuf {
    Some("/dev/shm".into()).filter(|dir: &PathBuf| dir.is_dir()).unwrap_or_else(env::temp_dir)
}

/// Removes the files of runs that were interrupted.
fn remove_leftovers() {
    for dir in fs::read_dir(scratch()).into_iter().flatten().flatten() {
        let age = || dir.metadata().ok()?.modified().ok()?.elapsed().ok();
        let is_ours = dir.file_name().to_string_lossy().starts_with(DIR_PREFIX);
        if is_ours && age().is_some_and(|age| age > REAL_TIME_MAX) {
            let _ = fs::remove_dir_all(dir.path());
        }
    }
}

fn run_seed((seed, name): Job<'_>, arguments: &Arguments) -> Report {
    let failed = |why| Report { failure: Some(why), ..Report::default() };
    let dir = tempfile::Builder::new().prefix(DIR_PREFIX).tempdir_in(scratch());
    let dir = dir.expect("a temporary directory can be created");
    // The same program, even if its file was rebuilt.
    let mut command = Command::new("/proc/self/exe");
    command.args(["--here", &seed.to_string()]).current_dir(&dir).stdout(Stdio::piped());
    command.args(name.map(|name| format!("--scenario={name}")));
    command.args(arguments.bug.iter().map(|(name, _)| format!("--bug={name}")));
    command.args(arguments.log.iter().map(|targets| format!("--log={targets}")));
    command.args(arguments.etcd.iter().flat_map(|path| ["--etcd".as_ref(), path.as_os_str()]));
    command.args(arguments.effects.then_some("--effects"));
    let mut child = command.spawn().expect("this program can be started");
    let (mut output, (sender, printed)) = (child.stdout.take().expect("a pipe"), mpsc::channel());
    thread::spawn(move || {
        let mut text = String::new();
        let _ = sender.send(output.read_to_string(&mut text).map(|_| text));
    });
    let printed = printed.recv_timeout(REAL_TIME_MAX).inspect_err(|_| _ = child.kill());
    let status = child.wait().expect("it was started");
    match printed.map(|text| serde_json::from_str(&text.unwrap_or_default())) {
        Ok(Ok(report)) => report,
        Ok(Err(_)) => failed(format!("its process has ended without a report ({status})")),
        Err(_) => failed(format!("it has not ended after {REAL_TIME_MAX:?}")),
    }
}

/// The command that replays a seed.
fn replay((seed, name): Job<'_>, arguments: &Arguments) -> String {
    let bug = arguments.bug.map_or(String::new(), |(name, _)| format!(" BUG={name}"));
    let etcd = if arguments.etcd.is_some() { " ETCD=1" } else { "" };
    let effects = if arguments.effects { " EFFECTS=1" } else { "" };
    let name = name.map_or(String::new(), |name| format!(" SCENARIO={name}"));
    format!("make simulate SEEDS={seed}{name}{etcd}{effects}{bug} LOG=info")
}

fn show(
    job: Job<'_>,
    report: &Report,
    totals: &Totals,
    arguments: &Arguments,
    shown: &mut Instant,
) {
    let (seed, is_terminal) = (job.0, std::io::stderr().is_terminal());
    if is_terminal {
        eprint!("\r\x1b[K");
    }
    if let Some(why) = &report.failure {
        println!("seed {seed} failed {why}\n    {}", replay(job, arguments));
    }
    if arguments.traces {
        println!("seed {seed} has the trace {}", report.trace);
    }
    if is_terminal {
        eprint!("{}", totals.line());
    } else if shown.elapsed() >= PROGRESS_INTERVAL {
        *shown = Instant::now();
        eprintln!("{}", totals.line());
    }
}

impl Totals {
    fn add(&mut self, report: &Report, took: Duration) {
        self.seeds += 1;
        self.simulated += report.seconds;
        self.real += took.as_secs_f64();
        self.recovery = self.recovery.max(report.recovery_seconds);
        for (group, counts) in &report.counts {
            for (name, count) in counts {
                let group = self.counts.entry(group.clone()).or_default();
                *group.entry(name.clone()).or_default() += count;
            }
        }
    }

    fn line(&self) -> String {
        let Self { seeds, simulated, real, .. } = self;
        let (failed, speed) = (self.failed.len(), simulated / real.max(0.001));
        format!(
            "{seeds} seeds, {failed} failed: {simulated:.0} s simulated in {real:.0} s of one core, \
             {speed:.1} times as fast"
        )
    }

    fn print(&self, lists_missed: bool) {
        let mut counts = self.counts.clone();
        let faults = Kind::ALL.iter().map(|kind| ("faults", kind.name()));
        let paths = Mark::ALL.iter().map(|mark| ("paths", mark.name()));
        let harms = [Part::Log, Part::State].map(|part| Harm::ALL.map(|harm| harm.name(part)));
        let harms = harms.iter().flatten().map(|name| ("damage", name.as_str()));
        let expected = faults.chain(paths).chain(harms).chain([("checks", LOGS_BOUNDED)]);
        for (group, name) in expected.filter(|_| lists_missed) {
            counts.entry(group.into()).or_default().entry(name.into()).or_default();
        }
        for (group, counts) in counts {
            println!("{group}:");
            counts.iter().for_each(|(name, count)| println!("{count:10}  {name}"));
        }
        if self.recovery > 0.0 {
            println!("A healed majority served after at most {:.1} s.", self.recovery);
        }
        println!("{}", self.line());
    }
}
