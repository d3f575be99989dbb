//! What counts as a bug of a module.

use std::fmt;

use balsa_engine::wasm::{Export, HostFault, MethodKind};

use crate::{Broken, Error, Host, Outcome, Run, why};

/// Work that has failed gets these times to recover: a minute, an hour and a month.
const RECOVERY_MS: [u64; 3] = [60_000, 3_600_000, 30 * 86_400_000];
/// The alarms within each of them.
const RECOVERY_ENTRIES: usize = 32;

/// A bug that a step has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finding {
    /// What is wrong.
    pub kind: Kind,
    /// The module that has it.
    pub module: String,
    /// A method's path, a task such as `timer expiries`, or `check`.
    pub place: String,
    /// The cause. That of a trap has several lines.
    pub message: String,
}

/// The kinds of [`Finding`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Code has panicked, or reached a limit.
    Trap,
    /// The invariant fails, or an index differs from its rows.
    Invariant,
    /// A command or a handler has used half of its fuel or more.
    Fuel,
    /// A timer, a handler or a migration fails for ever, or work never ends.
    Stuck,
}

impl Kind {
    /// Its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Trap => "trap",
            Self::Invariant => "invariant",
            Self::Fuel => "fuel",
            Self::Stuck => "stuck",
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, module, place, message } = self;
        match kind {
            Kind::Trap => write!(f, "{module} traps in {place}: {message}"),
            Kind::Invariant => write!(f, "an invariant of {module} is broken: {message}"),
            Kind::Fuel => write!(f, "{module} is near its fuel in {place}: {message}"),
            Kind::Stuck => write!(f, "{module} is stuck in {place}: {message}"),
        }
    }
}

impl Finding {
    fn of(run: &Run, kind: Kind, message: String) -> Self {
        Self { kind, module: run.module.clone(), place: run.source.clone(), message }
    }
}

/// Runs the invariant of each module, and compares its indexes with their rows.
pub fn check(host: &mut Host) -> Result<Option<Finding>, Error> {
    // A missing callee or a state that is too large says nothing about the invariant.
    let could_not_run = |it: &Broken| {
        matches!(it.outcome, Outcome::Refused(_))
            || matches!(it.outcome, Outcome::Trap(class) if class.is_limit())
    };
    let finding = |Broken { module, why, .. }| Finding {
        kind: Kind::Invariant,
        module,
        place: "check".into(),
        message: why,
    };
    let known = &host.leader.known;
    match host.check_where(&|it| could_not_run(it) || known.lacks(&finding(it.clone())))? {
        Some(it) if could_not_run(&it) => {
            Err(HostFault(format!("the check of {} could not run: {}", it.module, it.why)).into())
        }
        broken => Ok(broken.map(finding)),
    }
}

/// What the runs of a step show.
pub(super) fn among(runs: &[Run], host: &mut Host) -> Result<Option<Finding>, Error> {
    match trap(runs, host).or_else(|| near_its_fuel(runs, host)) {
        None => stuck(runs, host),
        found => Ok(found),
    }
}

pub(super) fn trap(runs: &[Run], host: &Host) -> Option<Finding> {
    entries(runs).filter_map(trap_of).find(|it| host.leader.known.lacks(it))
}

/// Each run, after those of its callees.
fn entries(runs: &[Run]) -> impl Iterator<Item = &[Run]> {
    runs.split_inclusive(|run| !run.is_callee)
}

fn trap_of(entry: &[Run]) -> Option<Finding> {
    // Background work that reaches a limit is tried again in smaller steps.
    let adapts = matches!(entry.last()?.export, Export::Alarm | Export::Backfill);
    let run = entry.iter().find(|run| match run.outcome {
        Outcome::Trap(class) => !(adapts && class.is_limit()),
        _ => false,
    })?;
    Some(Finding::of(run, Kind::Trap, why(&run.outcome, run.detail.as_deref())?))
}

/// A known trap is not found again as a lack of fuel, or as work that is stuck.
fn without_traps(runs: &[Run]) -> impl Iterator<Item = &Run> {
    entries(runs).filter(|entry| trap_of(entry).is_none()).flatten()
}

/// Queries and background work may use what they have, and stop in time.
fn near_its_fuel(runs: &[Run], host: &Host) -> Option<Finding> {
    let is_command = |path: &str| {
        let modules = host.modules();
        modules.iter().filter_map(|it| it.method(path)).any(|it| it.kind == MethodKind::Command)
    };
    without_traps(runs)
        .filter(|run| !run.is_callee && run.fuel >= run.fuel_limit / 2)
        .filter(|run| matches!(run.export, Export::Answer) || is_command(&run.source))
        .map(|run| {
            Finding::of(run, Kind::Fuel, format!("it used {} of {}", run.fuel, run.fuel_limit))
        })
        .find(|it| host.leader.known.lacks(it))
}

/// Looks ahead whether work that has just failed would recover, and leaves the host as it was.
fn stuck(runs: &[Run], host: &mut Host) -> Result<Option<Finding>, Error> {
    let has_failed = |run: &&Run| match run.export {
        Export::Call(_) => false,
        _ => !matches!(run.outcome, Outcome::Ok(_)),
    };
    let failed: Vec<_> = without_traps(runs).filter(has_failed).collect();
    if failed.is_empty() {
        return Ok(None);
    }
    let mut standing = host.failures()?;
    standing.retain(|failure| failed.iter().any(|run| run.module == failure.module));
    if !host.leader.known.is_empty() {
        // A handler's older failures can be known traps.
        let has_run = |task: &str| failed.iter().any(|run| task.starts_with(&run.source));
        standing.retain(|it| !it.is_handler || has_run(&it.task));
        standing.reverse();
    }
    let mark = host.mark()?;
    let looked = RECOVERY_MS.into_iter().try_for_each(|ms| {
        if !standing.is_empty() {
            host.advance_within(ms, RECOVERY_ENTRIES)?;
            host.retry_handlers()?;
            let later = host.failures()?;
            standing.retain(|old| {
                later.iter().any(|it| it.module == old.module && it.task == old.task)
            });
        }
        Ok::<_, Error>(())
    });
    host.take_runs();
    host.reset(&mark)?;
    looked?;
    let mut findings = standing.into_iter().map(|failure| Finding {
        kind: Kind::Stuck,
        module: failure.module,
        place: failure.task,
        message: failure.why,
    });
    Ok(findings.find(|it| host.leader.known.lacks(it)))
}

/// For a host on which work is still due after all the entries that it allows.
pub(super) fn endless(host: &Host) -> Option<Finding> {
    let module = host.view().next_alarm().map(|(name, _)| name.into()).unwrap_or_default();
    let message = "it is due again and again, although no time passes".into();
    let finding = Finding { kind: Kind::Stuck, module, place: "alarm".into(), message };
    Some(finding).filter(|it| host.leader.known.lacks(it))
}
