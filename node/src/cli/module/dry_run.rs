//! `balsa module dry-run FILE --backup BACKUP`: the review of a version, on a backup.
//!
//! What the module logs goes to standard error. With an archive, a replay of its commands follows.

mod differences;
mod report;

use std::path::PathBuf;

use balsa_archive::store::Place;
use balsa_archive::{Point, Replay, Scratch};
use balsa_engine::state_machine::{StateMachine, View};
use balsa_engine::wasm::{Engine, Module};
use balsa_history::{Differences, InvariantCheck, StateCopy, changed_rows, judge};
use balsa_host::Code;
use balsa_protocol::ids::ModuleHash;
use balsa_review::compare::predecessors;
use balsa_review::{Bounds, Candidate, Evidence, Review};

use self::report::Report;
use super::rehearsal::origin;
use super::verdict::{Overrides, Reviewed};
use crate::common::code::{engine, load_code, older, on_a_deep_stack};
use crate::common::log::logged;
use crate::common::output::time;
use crate::common::progress::Reading;
use crate::common::{Error, Exit, Terminal, place};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A .wasm file, or a .wasm.zst
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The path or URL of a backup, or - for standard input
    #[arg(long, value_name = "FILE", required_unless_present = "replay")]
    #[arg(conflicts_with_all = ["replay", "from", "until", "limit"], value_parser = place::input())]
    backup: Option<Place>,
    /// Also replay the commands of this archive; exit code 1 if responses or rows differ
    #[arg(long, value_name = "DIR|URL", value_parser = place::archive())]
    replay: Option<Place>,
    /// With --replay: the first log index or time, such as '1d ago' [default: the first]
    #[arg(long, value_name = "TIME|INDEX")]
    from: Option<Point>,
    /// With --replay: the last log index or time [default: the end of the archive]
    #[arg(long, visible_alias = "to", value_name = "TIME|INDEX")]
    until: Option<Point>,
    /// With --replay: how many differences of each method are listed
    #[arg(long, value_name = "N", default_value_t = 10)]
    limit: usize,
    /// Exit code 1 unless the invariant has run and passes, also after --replay
    #[arg(long)]
    require_invariant: bool,
    #[command(flatten)]
    decrypt: place::Decrypt,
    #[command(flatten)]
    overrides: Overrides,
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let engine = engine()?;
    let code = load_code(&engine, &args.file, terminal)?;
    if args.require_invariant && !code.has_invariant() {
        return Err(Error::Usage("the module has no invariant"));
    }

    on_a_deep_stack(|| {
        let report = match args.replay {
            None => on_backup(&code, &engine, args, terminal)?,
            Some(_) => on_archive(&code, &engine, args, terminal)?,
        };
        let doubt = report.doubt();
        let ok = report.failure.is_none()
            && report.differences.as_ref().is_none_or(Differences::is_same)
            && (doubt.is_none() || !args.require_invariant);

        if terminal.is_json() {
            terminal.line(report.to_json(&code.module, ok).to_string())?;
        } else {
            report.print(&code.module, ok, terminal)?;
        }
        Ok(if ok { Exit::Ok } else { Exit::No })
    })
}

impl Args {
    fn place(&self) -> &Place {
        self.backup.as_ref().or(self.replay.as_ref()).expect("clap requires one")
    }
}

fn on_backup(
    code: &Code,
    engine: &Engine,
    args: &Args,
    terminal: &mut Terminal,
) -> Result<Report, Error> {
    let backup = args.decrypt.backup(args.place(), terminal)?;
    let origin = origin(&backup.header);
    let mut scratch = Scratch::new(engine.clone())?;
    backup.install(&mut scratch.machine, &mut Reading::on(terminal))?;
    review(&scratch.machine, origin, code, engine, args)
}

fn on_archive(
    code: &Code,
    engine: &Engine,
    args: &Args,
    terminal: &mut Terminal,
) -> Result<Report, Error> {
    let archive = args.decrypt.archive(args.place(), terminal)?;
    // Two engines, so that the versions do not take each other's instance.
    let mut real = Scratch::new(self::engine()?)?;
    let history = archive.histories.iter().rfind(|it| it.overlaps(args.from, args.until));
    let history = history.ok_or_else(|| archive.refuse("it has nothing in that range"))?;
    terminal.note(&format!("history {history}"));

    let (start, real) = (args.from.unwrap_or(Point::Index(0)).before(), &mut real.machine);
    let mut reading = Reading::on(terminal);
    let replay = Replay::begin(&archive, history, Some(start), args.until, real, &mut reading)?;
    let (cluster, time) = (&history.folder.cluster_id, time(real.progress().time_ms));
    let origin = format!("archive of cluster {cluster}, at {time}");

    let mut copy = StateCopy::beside(real, engine.clone())?;
    let mut report = reading.above(|_| review(copy.machine(), origin, code, engine, args))?;
    if report.failure.is_none() {
        report.failure = copy.activate(&code.module, code.wasm.clone())?;
    }
    if report.failure.is_some() {
        return Ok(report);
    }

    let name = code.module.name();
    let found = Differences::find(name, args.limit, (replay, real), &mut copy, &mut reading)?;
    drop(reading);
    report.differences = Some(found);
    if !matches!(report.check, None | Some(InvariantCheck::Exhausted(_))) {
        report.last_check = Some(judge(&code.module, &copy.machine().reader().view())?);
    }
    Ok(report)
}

/// Reviews the version as a leader would, but without clients' calls.
fn review(
    machine: &StateMachine,
    origin: String,
    code: &Code,
    engine: &Engine,
    args: &Args,
) -> Result<Report, Error> {
    let module = &code.module;
    let before = machine.reader().view();
    let allowed = args.overrides.allowed();
    let stopped = predecessors(&before, module.name(), module, &Default::default(), &allowed);
    let old = if allowed.all { None } else { replaced(&before, module, engine, args.place())? };

    let candidate = Candidate { allowed, ..Candidate::pushed(module, Some(&before)) };
    let mut review =
        Review::compare(&candidate, old.as_ref(), Some(&before.after_stopping(&stopped)))?;
    let mut after = Some(before.clone()).filter(|_| review.rejection().is_none());
    if after.is_some() && candidate.needs_rehearsal(&before) {
        let bounds = Bounds { shows_logs: true, ..Bounds::offline(Some(machine.scratch_files())) };
        let evidence = Evidence::of_state(&machine.reader());
        after = logged(|| review.rehearse(&candidate, evidence, &bounds)).map(|copy| copy.view);
    }
    if let Some(warning) = review.figures.activated.warning.take() {
        review.warn(warning);
    }

    // The review runs no check that only compares indexes, and none of a first version.
    let mut check = review.invariant.take();
    let mut rows = Default::default();
    if let Some(after) = &after {
        rows = changed_rows(&before, after, module.name())?;
        if check.is_none() && module.has_check() {
            check = Some(judge(module, after)?);
        }
    }

    let reviewed = Reviewed::of(&candidate, &review);
    Ok(Report {
        origin,
        index: before.index(),
        registry: before.registry().clone(),
        limits: *before.limits(),
        failure: reviewed.failure(),
        reviewed,
        figures: review.figures,
        rows_changed: rows.0,
        first_rows: rows.1,
        check,
        has_invariant: code.has_invariant(),
        differences: None,
        last_check: None,
    })
}

/// The version that has the name of `new` in a backup, also if it is stopped.
fn replaced(
    view: &View,
    new: &Module,
    engine: &Engine,
    backup: &Place,
) -> Result<Option<Module>, Error> {
    let Some(row) = view.registry().row(new.name()) else { return Ok(None) };
    let hash = ModuleHash::try_from(&row.hash[..]).ok();
    let wasm = hash.map(|hash| view.wasm(hash)).transpose()?.flatten();
    let wasm = wasm.ok_or_else(|| balsa_archive::Error::NotABackup(backup.to_string()))?;
    older(engine, &wasm).map(Some)
}
