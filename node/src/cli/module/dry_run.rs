//! `balsa module dry-run FILE --backup BACKUP`: the change to a module, on a copy of a real state.
//!
//! What the module logs goes to standard error. With an archive, a replay of its commands follows.

mod differences;
mod report;

use std::path::PathBuf;

use balsa_archive::store::Place;
use balsa_archive::{Point, Replay, Scratch};
use balsa_engine::rehearsal::invariant::has_held;
use balsa_engine::wasm::Engine;
use balsa_history::{Differences, Ran, Rehearsal, Verdict, judge, refused};
use balsa_host::Code;

use self::report::Report;
use super::rehearsal::{compare, origin};
use super::verdict::Overrides;
use crate::common::code::{engine, load_code, on_a_deep_stack};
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
        let ok = report.ran.failure.is_none()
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
    let mut rehearsal = Rehearsal::open(backup, engine.clone(), &mut Reading::on(terminal))?;
    change(&mut rehearsal, origin, code, engine, args)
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

    let mut rehearsal = Rehearsal::beside(real, engine.clone())?;
    let mut report = reading.above(|_| change(&mut rehearsal, origin, code, engine, args))?;
    if report.ran.failure.is_some() {
        return Ok(report);
    }

    let name = code.module.name();
    let found = Differences::find(name, args.limit, (replay, real), &mut rehearsal, &mut reading)?;
    drop(reading);
    report.differences = Some(found);
    if !matches!(report.check, None | Some(Verdict::Exhausted(_))) {
        report.last_check = Some(judge(&code.module, &rehearsal.machine().reader().view())?);
    }
    Ok(report)
}

/// Makes the leader's checks, activates the version, and checks the state afterwards.
fn change(
    rehearsal: &mut Rehearsal,
    origin: String,
    code: &Code,
    engine: &Engine,
    args: &Args,
) -> Result<Report, Error> {
    let (module, view) = (&code.module, rehearsal.machine().reader().view());
    let mut compared = compare(&view, module, &args.overrides, engine, args.place())?;
    let allowed = &args.overrides.allowed();
    let mut ran = match &compared.refusal {
        Some(why) => Ran { failure: Some(refused(why)), ..Ran::default() },
        None => logged(|| rehearsal.activate(module, code.wasm.clone(), None, allowed))?,
    };
    compared.add_pause(&ran);

    let mut check = None;
    if ran.failure.is_none() && module.has_check() {
        check = Some(judge(module, &rehearsal.machine().reader().view())?);
    }
    if matches!(check, Some(Verdict::Broken(_))) && ran.rows_changed > 0 {
        let old = view.registry().get(module.name());
        let before = old.map(|old| judge(&old.module, &view)).transpose()?;
        if !before.as_ref().is_some_and(Verdict::excuses_activation) || has_held(module, &view)? {
            let why = "the activation changes rows, and leaves the invariant broken";
            ran.failure = Some(why.into());
        }
    }

    Ok(Report {
        origin,
        index: view.index(),
        registry: view.registry().clone(),
        limits: *view.limits(),
        compared,
        ran,
        check,
        has_invariant: code.has_invariant(),
        differences: None,
        last_check: None,
    })
}
