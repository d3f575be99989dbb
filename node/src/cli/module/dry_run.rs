//! `balsa module dry-run FILE --backup BACKUP`: the change to a module, on a copy of a real state.
//!
//! The backup becomes a state machine in a temporary directory, as on a node that receives it as a
//! snapshot. After the leader's checks, it applies the entries that a leader would log: the upload,
//! the activation, and everything that is then due immediately, such as the steps of a backfill.
//! What the module logs goes to standard error. With an archive, a [replay](super::replay) follows.

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use balsa_archive::store::Place;
use balsa_archive::{Backup, BackupHeader, History, Point, Replay, Scratch, damaged};
use balsa_engine::command::Outcome;
use balsa_engine::guest_log::TARGET;
use balsa_engine::inspect::Change;
use balsa_engine::inspect::collections::{DONE, kind};
use balsa_engine::state_machine::{Fate, Registry, StateMachine, View, upload_parts};
use balsa_engine::storage::keys;
use balsa_engine::wasm::{Engine, HostFault, Module};
use balsa_host::{Code, entries};
use balsa_protocol::admin::Task;
use balsa_protocol::command::command::Kind;
use balsa_protocol::command::{self as pb, Activated};
use balsa_protocol::ids::{ModuleHash, short};
use balsa_protocol::limits::Replicated;
use balsa_sdk::Item;
use balsa_sdk::abi::RECORD;
use balsa_server::api::RowDecoder;
use balsa_server::config::LogFormat;
use bytes::Bytes;
use serde_json::json;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;

use super::replay::{Differences, is_due};
use super::verdict::{Compared, Overrides};
use super::{check, engine, load, on_a_deep_stack, read, rows};
use crate::cli::archive::{Verdict, judge};
use crate::cli::backup::place;
use crate::cli::output::{BAD, WARNING, escape, time};
use crate::cli::progress::Reading;
use crate::cli::serve::lines;
use crate::cli::{Error, Exit, Terminal};

/// A limit for modules that set their alarm to the present time again and again.
const STEPS_MAX: usize = 100_000;
/// Changed rows that are shown.
pub(super) const ROWS_SHOWN: usize = 5;
/// Characters of a value that are shown.
const VALUE_SHOWN: usize = 60;
/// The same for a decoded row.
const ROW_SHOWN: usize = 160;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A .wasm file, or a .wasm.zst
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// The path or URL of a backup, or - for standard input
    #[arg(long, value_name = "FILE", required_unless_present = "replay")]
    #[arg(conflicts_with_all = ["replay", "from", "until", "limit"], value_parser = place::input())]
    backup: Option<Place>,
    /// An archive, whose commands it also runs; exit code 1 if answers or rows differ
    #[arg(long, value_name = "DIR|URL", value_parser = place::archive())]
    replay: Option<Place>,
    /// With --replay: the first log index or time, such as '1d ago' [default: the first]
    #[arg(long, value_name = "TIME|INDEX")]
    from: Option<Point>,
    /// With --replay: the last one [default: the end of the archive]
    #[arg(long, visible_alias = "to", value_name = "TIME|INDEX")]
    until: Option<Point>,
    /// With --replay: how many differences of each method are listed
    #[arg(long, value_name = "N", default_value_t = 10)]
    limit: usize,
    /// Exit code 1 unless the invariant has run and holds, also after --replay
    #[arg(long)]
    require_invariant: bool,
    #[command(flatten)]
    decrypt: place::Decrypt,
    #[command(flatten)]
    overrides: Overrides,
}

/// A copy of a cluster's state.
pub(super) struct Rehearsal {
    scratch: Scratch,
    /// Where the state is from, in words.
    origin: String,
    /// Whether entries of a log will follow, which must keep their indexes.
    keeps_index: bool,
    /// How many effects its own entries have asked for, by target. Nothing here sends them.
    effects: BTreeMap<String, usize>,
}

/// What the report needs of the state before the change. A view would keep all its pages.
struct Before {
    line: String,
    index: u64,
    registry: Registry,
    limits: Replicated,
    compared: Compared,
}

/// What the change did.
#[derive(Default)]
pub(super) struct Ran {
    /// By `init` or `migrate`.
    activated: Activated,
    pub(super) failure: Option<String>,
    /// The activation, and each entry after it.
    steps: usize,
    longest: Duration,
    total: Duration,
    rows_changed: usize,
    first_rows: Rows,
    /// Of the invariant and the indexes, afterwards.
    check: Option<Verdict>,
    /// Otherwise, a check only compares indexes.
    has_invariant: bool,
    /// The check after the commands of an archive.
    last_check: Option<Verdict>,
    /// Of timers that were due, by target.
    effects: BTreeMap<String, usize>,
}

/// Values before and after, by the module's own key.
pub(super) type Rows = BTreeMap<Vec<u8>, (Option<Vec<u8>>, Option<Vec<u8>>)>;

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let engine = engine()?;
    let code = load_code(&engine, &args.file, terminal)?;
    let module = code.module.clone();
    let has_invariant = code.has_invariant();
    if args.require_invariant && !has_invariant {
        return Err(Error::Usage("the module has no invariant"));
    }
    let place = args.backup.as_ref().or(args.replay.as_ref()).expect("clap requires one");
    let change = |rehearsal: &mut Rehearsal| {
        let view = rehearsal.machine().reader().view();
        let compared = compare(&view, &module, &args.overrides, &engine, place)?;
        let mut ran = match &compared.refusal {
            Some(why) => Ran { failure: Some(refused(why)), ..Ran::default() },
            None => logged(|| rehearsal.activate(&module, code.wasm, None))?,
        };
        if ran.failure.is_none() && module.has_check() {
            ran.has_invariant = has_invariant;
            ran.check = Some(judge(&module, &rehearsal.machine().reader().view())?);
        }
        // Rows that were wrong before must not keep out the version that may be their remedy.
        if matches!(ran.check, Some(Verdict::Broken(_))) && ran.rows_changed > 0 {
            let old = view.registry().get(module.name());
            let before = old.map(|old| judge(&old.module, &view)).transpose()?;
            if !matches!(before, Some(Verdict::Broken(_) | Verdict::Exhausted(_))) {
                ran.failure =
                    Some("the activation changes rows, and leaves the invariant broken".into());
            }
        }
        let (registry, limits) = (view.registry().clone(), *view.limits());
        let line = rehearsal.describe(&view);
        Ok::<_, Error>((Before { line, index: view.index(), registry, limits, compared }, ran))
    };
    on_a_deep_stack(|| {
        if args.replay.is_none() {
            let backup = args.decrypt.backup(place, terminal)?;
            let mut rehearsal = Rehearsal::open(backup, engine.clone(), terminal)?;
            return report(&module, change(&mut rehearsal)?, None, args, terminal);
        }
        let archive = args.decrypt.archive(place, terminal)?;
        // Two engines, so that the versions do not take each other's instance.
        let mut real = Scratch::new(super::engine()?)?;
        let history = archive.histories.iter().rfind(|it| it.overlaps(args.from, args.until));
        let history = history.ok_or_else(|| archive.refuse("it has nothing in that range"))?;
        let (start, real) = (args.from.unwrap_or(Point::Index(0)).before(), &mut real.machine);
        terminal.note(&format!("history {history}"));
        let mut reading = Reading::on(terminal);
        let replay = Replay::begin(&archive, history, Some(start), args.until, real, &mut reading)?;
        let mut rehearsal = Rehearsal::beside(real, history, engine.clone())?;
        let (state, mut ran) = reading.above(|_| change(&mut rehearsal))?;
        let differences = ran.failure.is_none().then(|| {
            Differences::find(
                module.name(),
                args.limit,
                (replay, real),
                &mut rehearsal,
                &mut reading,
            )
        });
        drop(reading);
        let differences = differences.transpose()?;
        if differences.is_some() && !matches!(ran.check, None | Some(Verdict::Exhausted(_))) {
            ran.last_check = Some(judge(&module, &rehearsal.machine().reader().view())?);
        }
        report(&module, (state, ran), differences, args, terminal)
    })
}

pub(crate) fn load_code(
    engine: &Engine,
    file: &Path,
    terminal: &mut Terminal,
) -> Result<Code, Error> {
    let wasm = read(file, terminal)?;
    Ok(Code { module: load(engine, &file.display().to_string(), &wasm)?, wasm: wasm.into() })
}

/// Lets a version take over a copy of a state, and convert its rows. The copy keeps its log index.
pub(crate) fn convert_copy(
    scratch: Scratch,
    code: Code,
    config: Option<&str>,
) -> Result<Scratch, Error> {
    let Code { module, wasm } = code;
    let failed = |why| Error::Conversion { module: module.name().into(), why };
    if scratch.machine.reader().registry().row(module.name()).is_none() {
        return Err(failed("the state has no module with this name".into()));
    }

    let mut copy =
        Rehearsal { scratch, origin: String::new(), keeps_index: true, effects: BTreeMap::new() };
    match logged(|| copy.convert(&module, wasm, config))? {
        Some(why) => Err(failed(why)),
        None => Ok(copy.scratch),
    }
}

fn report(
    module: &Module,
    (state, ran): (Before, Ran),
    differences: Option<Differences>,
    args: &Args,
    terminal: &mut Terminal,
) -> Result<Exit, Error> {
    let before = state.registry.row(module.name());
    let doubt = ran.doubt();
    let ok = ran.failure.is_none()
        && differences.as_ref().is_none_or(Differences::is_same)
        && (doubt.is_none() || !args.require_invariant);
    if terminal.is_json() {
        let figures = ran.has_run_code().then(|| {
            json!({
                "fuel": ran.activated.fuel, "writes": ran.activated.writes,
                "bytes": ran.activated.bytes, "rows": ran.rows_changed, "steps": ran.steps,
                "longest_ms": ms(ran.longest), "ms": ms(ran.total), "effects": ran.effects,
            })
        });
        let mut json = json!({
            "ok": ok, "index": state.index, "name": module.name(),
            "version": module.version(), "from_version": before.map(|row| &row.version),
            "failure": ran.failure, "ran": figures,
        });
        if let Some(warning) = &ran.activated.warning {
            json["warning"] = json!(warning);
        }
        if let Some(check) = &ran.check {
            json["check"] = check.to_json();
            json["has_invariant"] = ran.has_invariant.into();
        }
        if module.checks_effects() {
            json["effects_unchecked"] = true.into();
        }
        differences.inspect(|found| json["replay"] = found.to_json());
        if let Some(check) = &ran.last_check {
            json["replay"]["check"] = check.to_json();
        }
        terminal.line(state.compared.add_to(json).to_string())?;
    } else {
        terminal.line(&state.line)?;
        let (name, version, hash) = (module.name(), module.version(), module.hash().short());
        let place = before.map_or_else(String::new, |row| {
            format!(", in place of {} {}", row.version, short(&row.hash))
        });
        terminal.line(format!("{name} {version} {hash}{place}"))?;
        if ran.has_run_code() {
            ran.print(&state, module, terminal)?;
        }
        let print = |name: &str, check: &Option<Verdict>, terminal: &mut Terminal| match check {
            Some(Verdict::Holds) if !ran.has_invariant => {
                terminal.line(format!("{name}: indexes agree; the module has no invariant"))
            }
            Some(check) if *check == Verdict::Holds || !ok => {
                terminal.line(format!("{name}: {check}"))
            }
            Some(check) => terminal.warn(format!("{name}: {check}")),
            None => Ok(()),
        };
        print("check", &ran.check, terminal)?;
        if let Some(failure) = &ran.failure {
            terminal.styled(BAD, failure)?;
        }
        differences.iter().try_for_each(|found| found.print(terminal))?;
        print("check after the replay", &ran.last_check, terminal)?;
        ran.activated.warning.iter().try_for_each(|warning| terminal.warn(warning))?;
        check::warnings(module).iter().try_for_each(|warning| terminal.warn(warning))?;
        if module.checks_effects() {
            terminal.warn(balsa_host::EFFECTS_UNCHECKED)?;
        }
        state.compared.note_unchecked(terminal);
        match doubt.filter(|_| ok) {
            Some(doubt) => terminal.styled(WARNING, format!("OK, but {doubt}"))?,
            None => terminal.verdict(ok)?,
        }
    }
    Ok(if ok { Exit::Ok } else { Exit::No })
}

pub(super) fn refused(why: &str) -> String {
    format!("it would be refused: {why}")
}

pub(super) fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

/// Runs `work`, and writes what modules log to standard error, as a node does.
fn logged<T>(work: impl FnOnce() -> T) -> T {
    let targets = Targets::new().with_target(TARGET, LevelFilter::INFO);
    let lines = lines(LogFormat::Text, io::stderr).with_filter(targets);
    tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), work)
}

impl Rehearsal {
    pub(super) fn open(
        backup: Backup,
        engine: Engine,
        terminal: &mut Terminal,
    ) -> Result<Self, Error> {
        let BackupHeader { cluster_id, made_ms, .. } = &backup.header;
        let origin = format!("backup of cluster {cluster_id}, made {}", time(*made_ms));
        let mut scratch = Scratch::new(engine)?;
        backup.install(&mut scratch.machine, &mut Reading::on(terminal))?;
        Ok(Self { scratch, origin, keeps_index: false, effects: BTreeMap::new() })
    }

    pub(super) fn empty(engine: Engine) -> Result<Self, Error> {
        let scratch = Scratch::new(engine)?;
        Ok(Self { scratch, origin: String::new(), keeps_index: false, effects: BTreeMap::new() })
    }

    /// A copy of a state that is being replayed.
    fn beside(real: &StateMachine, history: &History, engine: Engine) -> Result<Self, Error> {
        let mut scratch = Scratch::new(engine)?;
        let copy = || {
            let mut chunks = real.reader().snapshot().expect("it is of a backup").reader();
            let mut writer = scratch.machine.receiver().begin()?;
            while let Some(chunk) = chunks.next_chunk()? {
                writer.write(&chunk)?;
            }
            writer.finish()
        };
        let received = copy().map_err(damaged(std::env::temp_dir().display()))?;
        scratch.machine.install(received)?;
        let (cluster, time) = (&history.folder.cluster_id, time(real.progress().time_ms));
        let origin = format!("archive of cluster {cluster}, at {time}");
        Ok(Self { scratch, origin, keeps_index: true, effects: BTreeMap::new() })
    }

    pub(super) fn machine(&mut self) -> &mut StateMachine {
        &mut self.scratch.machine
    }

    /// A line about the origin, whose state is `view`.
    pub(super) fn describe(&self, view: &View) -> String {
        format!("{}, after index {}", self.origin, view.index())
    }

    /// Activates the module, and then runs everything that is due immediately. Without `config`,
    /// it keeps its settings.
    pub(super) fn activate(
        &mut self,
        module: &Module,
        wasm: Bytes,
        config: Option<&str>,
    ) -> Result<Ran, Error> {
        let (name, before) = (module.name(), self.scratch.machine.reader().view());
        for part in upload_parts(module.hash(), wasm) {
            self.apply(Kind::Upload(part))?;
        }
        let activate = entries::activation(&before, module, config);
        let begun = Instant::now();
        let (outcome, longest) = self.apply(Kind::Activate(activate))?;
        let mut ran = Ran { steps: 1, longest, ..Ran::default() };
        match entries::activated(&self.scratch.machine.reader().view(), name, &outcome)? {
            Ok(activated) => ran.activated = activated,
            Err(why) => ran.failure = Some(refused(&why)),
        }
        while ran.failure.is_none()
            && ran.steps < STEPS_MAX
            && let Some(module) = self.due(name)?
        {
            let what = format!("the alarm or the backfill of {module} would fail");
            // It sets a task aside that fails, and may succeed with smaller steps.
            let registry = self.scratch.machine.reader().registry();
            let goes_on = registry.get(&module).is_some_and(|active| active.module.has_tasks());
            let (outcome, took) = self.apply(Kind::Alarm(pb::Alarm { module, bounded: false }))?;
            ran.steps += 1;
            ran.longest = ran.longest.max(took);
            ran.failure =
                failure(&outcome).filter(|_| !goes_on).map(|why| format!("{what}: {why}"));
        }
        // There is no log to sync.
        self.scratch.machine.checkpoint(&mut |_| Ok(()))?;
        ran.total = begun.elapsed();
        ran.effects = std::mem::take(&mut self.effects);
        let after = self.scratch.machine.reader().view();
        let mut tasks = after.tasks()?.into_iter().filter(|task| task.module == name);
        let stopped = tasks.find(|task| task.failures > 0 && task.kind != kind::RETRY);
        ran.failure = ran.failure.or(stopped.map(|task| {
            let Task { kind, collection, detail, .. } = task;
            format!("its work would stop: {kind} `{collection}`: {detail}")
        }));
        (ran.rows_changed, ran.first_rows) = changed_rows(&before, &after, name)?;
        Ok(ran)
    }

    /// Activates the module, and runs only as much as converts its rows. Returns why that has failed.
    fn convert(
        &mut self,
        module: &Module,
        wasm: Bytes,
        config: Option<&str>,
    ) -> Result<Option<String>, Error> {
        let (name, reader) = (module.name(), self.scratch.machine.reader());
        for part in upload_parts(module.hash(), wasm) {
            self.apply(Kind::Upload(part))?;
        }
        let activate = entries::activation(&reader.view(), module, config);
        let (outcome, _) = self.apply(Kind::Activate(activate))?;
        if let Err(why) = entries::activated(&reader.view(), name, &outcome)? {
            return Ok(Some(refused(&why)));
        }

        let converts =
            |it: &Task| it.module == name && [kind::BACKFILL, kind::REWRITE].contains(&&*it.kind);
        loop {
            let Some(task) = reader.view().tasks()?.into_iter().find(converts) else {
                return Ok(None);
            };
            if task.failures > 0 || !is_due(&reader.view(), name) {
                return Ok(Some(format!("its {} stops: {}", task.kind, task.detail)));
            }
            // A timer that always sets itself for now would keep a rewrite waiting at one time.
            let later_ms =
                self.scratch.machine.progress().time_ms + u64::from(task.kind == kind::REWRITE);
            self.scratch.machine.idle_until(0, later_ms);
            self.apply(Kind::Alarm(pb::Alarm { module: name.into(), bounded: false }))?;
        }
    }

    /// The module whose alarm, or step of a backfill, is due.
    fn due(&self, changed: &str) -> Result<Option<String>, HostFault> {
        let view = self.scratch.machine.reader().view();
        if !self.keeps_index {
            let due = view.next_alarm().filter(|(_, time_ms)| *time_ms <= view.progress().time_ms);
            return Ok(due.map(|(name, _)| name.into()));
        }
        // Timers run when the log says so.
        let work = [kind::INDEX, kind::CHECK, kind::REWRITE, kind::DELETE, kind::BACKFILL];
        let has_work = view
            .tasks()?
            .iter()
            .any(|it| it.module == changed && it.phase != DONE && work.contains(&&*it.kind));
        Ok((has_work && is_due(&view, changed)).then(|| changed.into()))
    }

    /// Applies the next entry. Returns its outcome, and how long it delays other commands.
    pub(super) fn apply(&mut self, kind: Kind) -> Result<(Outcome, Duration), Error> {
        let machine = &mut self.scratch.machine;
        let progress = machine.progress();
        let command = entries::command(kind, progress.time_ms, progress.digest().0);
        let begun = Instant::now();
        let reply = if self.keeps_index {
            machine.apply_aside(&command)?
        } else {
            let entry = entries::next(machine, command);
            entries::apply(machine, &entry)?
        };
        let took = begun.elapsed();
        self.scratch.machine.checkpoint_if_due()?;
        let (outcome, _) = entries::outcome(&reply);
        for event in reply.effects.into_iter().filter(|event| event.fate == Fate::Asked) {
            *self.effects.entry(event.effect.target).or_default() += 1;
        }
        Ok((outcome, took))
    }
}

/// Makes the leader's check on the state of a backup.
pub(super) fn compare(
    view: &View,
    new: &Module,
    overrides: &Overrides,
    engine: &Engine,
    backup: &Place,
) -> Result<Compared, Error> {
    let (name, allowed) = (new.name(), &overrides.allowed());
    let load = |row: &pb::ActiveModule| {
        let hash = ModuleHash::try_from(&row.hash[..]).ok();
        let wasm = hash.map(|hash| view.wasm(hash)).transpose()?.flatten();
        let wasm = wasm.ok_or_else(|| balsa_archive::Error::NotABackup(backup.to_string()))?;
        check::older(engine, &wasm)
    };
    let old = view.registry().row(name).filter(|_| !allowed.all).map(load).transpose()?;
    let (old, view) = (old.as_ref(), Some(view));
    Compared::of(&Change { name, old, new, view, is_rollback: false, allowed })
}

pub(super) fn failure(outcome: &Outcome) -> Option<String> {
    entries::why(outcome, None)
}

/// Counts the rows of a module that have changed, and returns the first ones.
fn changed_rows(before: &View, after: &View, name: &str) -> Result<(usize, Rows), HostFault> {
    let (prefix, mut count, mut first) = (keys::state_prefix(name), 0, Rows::new());
    // Each activation of a module with a declaration changes it.
    let record = Item::<()>::new(RECORD).stored_key();
    // First those that were there before, then those that were not.
    for (view, other, is_new) in [(before, after, false), (after, before, true)] {
        let mut read = Ok(());
        view.state().each(&prefix, keys::after_prefix(&prefix).as_deref(), |key, value| {
            if key[prefix.len()..] == record {
                return ControlFlow::Continue(());
            }
            let values = match other.state().get(key) {
                Ok(None) if is_new => (None, Some(value.to_vec())),
                Ok(now) if !is_new && now.as_deref() != Some(value) => (Some(value.to_vec()), now),
                Ok(_) => return ControlFlow::Continue(()),
                Err(error) => {
                    read = Err(error);
                    return ControlFlow::Break(());
                }
            };
            count += 1;
            first.insert(key[prefix.len()..].to_vec(), values);
            if first.len() > ROWS_SHOWN {
                first.pop_last();
            }
            ControlFlow::Continue(())
        })?;
        read?;
    }
    Ok((count, first))
}

impl Ran {
    /// The worst result of the checks, unless they hold.
    fn doubt(&self) -> Option<&'static str> {
        let mut checks = self.check.iter().chain(&self.last_check);
        if checks.clone().any(Verdict::is_broken) {
            return Some("an invariant is broken");
        }
        checks.any(|it| *it != Verdict::Holds).then_some("the state was not checked")
    }

    /// Whether code of a module ran, in `init`, `migrate`, `configure` or a later step.
    fn has_run_code(&self) -> bool {
        self.activated.fuel > 0 || self.activated.configured.is_some() || self.steps > 1
    }

    fn print(&self, state: &Before, module: &Module, terminal: &mut Terminal) -> Result<(), Error> {
        let migrated = state.registry.row(module.name()).is_some();
        let (Activated { fuel, writes, bytes, .. }, limits) = (&self.activated, &state.limits);
        terminal.line(format!(
            "{}:\n  writes  {writes} of {}\n  bytes   {bytes} of {}\n  fuel    {fuel} of {}\n  \
             steps   {}{}\n  time    {:.1} ms here; other commands wait for {:.1} ms at most",
            if migrated { "migrate" } else { "init" },
            limits.migrate_writes,
            limits.migrate_bytes,
            limits.migrate_fuel,
            self.steps,
            if self.steps == STEPS_MAX { " or more" } else { "" },
            ms(self.total),
            ms(self.longest),
        ))?;
        if let Some(it) = self.activated.configured {
            let (writes, bytes, fuel) = (it.writes, it.bytes, it.fuel);
            terminal.line(format!("configure: {writes} writes, {bytes} bytes, {fuel} fuel"))?;
        }
        for (target, count) in &self.effects {
            terminal.line(format!("effects for {target}: {count}, not sent"))?;
        }
        terminal.line(format!("rows changed: {}", self.rows_changed))?;
        let Some(new) = RowDecoder::new(module) else {
            return print_rows(&self.first_rows, terminal);
        };
        let old = state.registry.get(module.name()).and_then(|old| RowDecoder::new(&old.module));
        for (key, (before, after)) in &self.first_rows {
            let sides = [('-', old.as_ref().unwrap_or(&new), before), ('+', &new, after)];
            for (sign, decoder, value) in sides {
                let Some(value) = value else { continue };
                let row =
                    rows::text(&decoder.decode(key.clone().into(), value.clone().into(), None));
                let end = row.char_indices().nth(ROW_SHOWN).map_or(row.len(), |(end, _)| end);
                let more = if end < row.len() { "..." } else { "" };
                terminal.line(format!("  {sign} {}{more}", &row[..end]))?;
            }
        }
        Ok(())
    }
}

pub(super) fn print_rows(rows: &Rows, terminal: &mut Terminal) -> Result<(), Error> {
    for (key, (before, after)) in rows {
        let key = escape(key);
        terminal.line(match (before, after) {
            (None, Some(after)) => format!("  + {key} = {}", shown(after)),
            (Some(before), Some(after)) => {
                format!("  ~ {key} = {} (was {})", shown(after), shown(before))
            }
            (_, None) => format!("  - {key}"),
        })?;
    }
    Ok(())
}

fn shown(value: &[u8]) -> String {
    let text = escape(value);
    match text.char_indices().nth(VALUE_SHOWN) {
        Some((end, _)) => format!("{}... ({} bytes)", &text[..end], value.len()),
        None => text,
    }
}
