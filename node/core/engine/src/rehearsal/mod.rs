//! Tries a new version on a copy of the state, before the activation is logged.
//!
//! A [`Fork`] of the real state machine applies the activation and all steps of the migrations, and
//! then compares the unique indexes with their maps. The leader, `balsa module dry-run` and
//! `balsa module check --against-cluster` all get their verdict here, so that they agree. On the
//! leader, a [`trial`] on the cluster's own calls follows.

mod findings;
pub mod invariant;
mod pause;
pub mod replay;
mod timers;
pub mod trial;

use std::time::Duration;

use balsa_protocol::command as pb;
use balsa_protocol::command::activation::Outcome as Recorded;
use balsa_sdk::abi::{self, Collection, Phase, Work};
use prost::Message;

use self::findings::{FAILED, WITHHELD};
pub use self::findings::{Findings, Forecast, has_refused};
pub use self::pause::Pause;
use crate::command::{Outcome, Refusal, Reply};
use crate::fail_point::FailPoint;
use crate::inspect::collections::describe_next_step;
use crate::inspect::why_refused;
use crate::measure::Stopwatch;
pub use crate::state_machine::ScratchFiles;
use crate::state_machine::{Fork, View, sdk_rows};
use crate::storage::Txn;
use crate::wasm::{HostFault, Module};

/// How far a rehearsal has come.
#[derive(Debug, Clone, Copy)]
pub enum Stage<'a> {
    /// So many rows are in the file.
    Copying(u64),
    /// So many steps have run.
    Migrating(u64),
    /// So many rows were compared with this index.
    Comparing(&'a str, u64),
}

/// Gets each stage, and whether the rehearsal writes to the disk. An error ends it, with a warning.
pub type Watcher<'a> = dyn FnMut(Stage<'_>, bool) -> Result<(), String> + 'a;

/// One version, and the state on which it is to be tried.
pub struct Rehearsal {
    /// A rollback waits for no other rehearsal.
    pub is_rollback: bool,
    /// Whether the findings may name rows and quote the module, which can show users' data.
    pub shows_data: bool,
    real: View,
    /// Whether the leader stops another module before the activation.
    is_takeover: bool,
    module: Module,
    activate: pb::Activate,
    new_timers: Vec<String>,
    /// `None`: all changes stay in memory.
    files: Option<ScratchFiles>,
    /// Whether a trial follows: see [`Fork::keeps_index`].
    keeps_index: bool,
}

/// A rehearsal under way. It holds no view of the real state, apart from that in its fork.
struct Running<'a, 'w> {
    fork: Fork,
    module: Module,
    shows_data: bool,
    watcher: &'a mut Watcher<'w>,
    findings: &'a mut Findings,
}

/// Why a rehearsal has ended early. That is no fault of the version.
struct Unfinished(String);

impl From<HostFault> for Unfinished {
    fn from(fault: HostFault) -> Self {
        Self(fault.to_string())
    }
}

impl Rehearsal {
    /// For an activation that follows. `None` if that entry will find all that a rehearsal could.
    /// A module that is converting its data does not serve, so the version that corrects its
    /// migration is not delayed either.
    pub fn of(
        view: &View,
        module: &Module,
        activate: &pb::Activate,
        files: Option<ScratchFiles>,
    ) -> Option<Self> {
        // After the activation's entry, it is too late to keep the other module serving.
        if view.registry().taken(module.name(), module).is_some() {
            return Self::for_check(view, module, activate, files);
        }

        view.registry().row(module.name()).filter(|_| !view.is_backfilling(module.name()))?;
        Self::for_check(view, module, activate, files).filter(Self::has_work_after_activation)
    }

    /// For a check, which no activation follows. `None` if no code of the module would run.
    pub fn for_check(
        view: &View,
        module: &Module,
        activate: &pb::Activate,
        files: Option<ScratchFiles>,
    ) -> Option<Self> {
        let old = view.registry().row(module.name());
        // A stopped module that returns with its own code can still fail in `configure`.
        let is_takeover = view.registry().taken(module.name(), module).is_some();
        if !is_takeover && old.is_some_and(|old| old.hash == module.hash().0[..]) {
            return None;
        }

        let rehearsal = Self::new(view, module, activate, files);
        let begins = if old.is_some() { module.has_migrate() } else { module.has_init() };
        let runs_code = begins || module.has_configure() || rehearsal.has_work_after_activation();
        runs_code.then_some(rehearsal)
    }

    fn new(
        view: &View,
        module: &Module,
        activate: &pb::Activate,
        files: Option<ScratchFiles>,
    ) -> Self {
        Self {
            is_rollback: false,
            shows_data: true,
            real: view.clone(),
            is_takeover: view.registry().taken(module.name(), module).is_some(),
            module: module.clone(),
            activate: activate.clone(),
            new_timers: timers::added(view, module),
            files,
            keeps_index: false,
        }
    }

    fn has_work_after_activation(&self) -> bool {
        self.module.has_backfill()
            || compares_indexes(&self.real, &self.module)
            || !self.new_timers.is_empty()
    }

    /// Blocks for as long as the migrations take.
    pub fn run(self, watcher: &mut Watcher<'_>) -> Findings {
        self.run_and_keep(watcher).0
    }

    /// The same. Also returns the copy, if the version serves on it.
    pub fn run_and_keep(self, watcher: &mut Watcher<'_>) -> (Findings, Option<Fork>) {
        if self.real.is_backfilling(self.module.name()) {
            return (Findings::not_rehearsed("the active version is still migrating"), None);
        }

        let is_takeover = self.is_takeover;
        let mut findings = Findings::default();
        let fork = self.run_all(watcher, &mut findings).unwrap_or_else(|Unfinished(why)| {
            let what = "migrations and unique indexes were not rehearsed to the end";
            findings.unfinished = Some(format!("{what}: {why}"));
            None
        });
        if is_takeover && let Some(why) = findings.refused.take() {
            findings.failure.get_or_insert(format!("{FAILED}: {why}"));
        }
        (findings, fork)
    }

    fn run_all(
        self,
        watcher: &mut Watcher<'_>,
        findings: &mut Findings,
    ) -> Result<Option<Fork>, Unfinished> {
        let keeps_index = self.keeps_index;
        let Self { is_rollback, shows_data, real, module, activate, new_timers, files, .. } = self;
        let fork = |files| Fork::of(&real, &module, is_rollback, files);
        let set_by_init = match new_timers.is_empty() {
            true => Vec::new(),
            false => timers::set_by_init(fork(None)?, &activate, &new_timers)?,
        };
        let mut fork = fork(files)?;
        fork.keeps_index = keeps_index;
        // Otherwise the state's file could reuse no page until the end.
        drop(real);

        let mut running = Running { fork, module, shows_data, watcher, findings };
        let was_serving = running.fork.view().registry().get(&activate.name).is_some();
        let watch = Stopwatch::start();
        if !running.activate(&activate)? {
            return Ok(None);
        }
        if was_serving {
            running.begin_pause(watch.stop().elapsed());
        }
        if !running.migrate()? {
            return Ok(None);
        }
        running.compare_indexes(activate.limits.and_then(|limits| limits.max_bytes))?;

        let Running { fork, module, findings, .. } = running;
        let warnings = timers::warnings(&fork.view(), module.name(), &new_timers, &set_by_init)?;
        findings.warnings.extend(warnings);
        Ok(findings.refused.is_none().then_some(fork))
    }
}

impl Running<'_, '_> {
    /// Returns whether the version is active on the copy.
    fn activate(&mut self, activate: &pb::Activate) -> Result<bool, Unfinished> {
        let replaces = self.fork.view().registry().row(&activate.name).is_some();
        let reply = self.fork.activate(activate)?;
        let Some(Outcome::Refused(refusal)) = outcome(&reply) else { return Ok(true) };

        let view = self.fork.view();
        let row = view.history(Some(&activate.name))?.pop().filter(|it| it.index == view.index());
        let Some(Recorded::Refused(mut refused)) = row.and_then(|row| row.outcome) else {
            return Err(Unfinished(refusal.to_string()));
        };
        if let Some(status) = refused.status.as_mut().filter(|_| !self.shows_data) {
            status.message = WITHHELD.into();
        }

        self.findings.refused = Some(match (refusal, reply.trap_detail) {
            (Refusal::QuotaExceeded, Some(detail)) => format!("{refusal}: {detail}"),
            _ => why_refused(&refused),
        });

        // The activation undoes the steps that it tries, so it cannot name the row that fails.
        Ok(replaces && refused.by_step && has_succeeded(&self.fork.activate_untried(activate)?))
    }

    /// Begins the estimate, if steps follow the activation.
    fn begin_pause(&mut self, activation: Duration) {
        if self.findings.refused.is_none() && self.fork.view().is_backfilling(self.module.name()) {
            self.findings.pause.insert(Pause::of(&self.module)).add_entry(activation);
        }
    }

    /// Runs all steps. Returns whether they have succeeded.
    fn migrate(&mut self) -> Result<bool, Unfinished> {
        let mut steps = 0;
        while self.fork.view().is_backfilling(self.module.name())
            && !FailPoint::UnrehearsedMigration.is_on()
        {
            self.prepare(Stage::Migrating(steps))?;
            let watch = Stopwatch::start();
            let reply = self.fork.ring()?;
            steps += self.fork.tally.steps;
            if let Some(pause) = &mut self.findings.pause {
                pause.add_entry(watch.stop().elapsed());
            }

            if let Some(why) = self.why_failed(&reply)? {
                let place = self.place()?;
                self.findings.failure = Some(format!("{FAILED} in step {steps}, {place}: {why}"));
                self.findings.pause = None;
                return Ok(false);
            }
        }

        if let Some(pause) = &mut self.findings.pause {
            pause.is_complete = true;
        }
        Ok(true)
    }

    /// Why the last call of an entry has failed. An error if the real call might still succeed.
    fn why_failed(&self, reply: &Reply) -> Result<Option<String>, Unfinished> {
        let Some(outcome) = outcome(reply) else {
            return Err(Unfinished("the module lacks the export for its next step".into()));
        };
        Ok(Some(match outcome {
            Outcome::Ok(_) => return Ok(None),
            Outcome::Status(status) => self.shown(status.message),
            Outcome::Trap(class) if class.is_limit() => format!(
                "{class}; a step has the limits of a command, so convert one row at a time, with \
                 `Migration::each_row` or `migration.eachRow`; if only values change, \
                 `.versioned(..)` or `value.versioned` needs no migration"
            ),
            Outcome::Trap(class) => match self.fork.tally.panic.clone() {
                Some(panic) => self.shown(panic),
                None => class.to_string(),
            },
            // These causes pass, and the real step is retried until then.
            Outcome::Refused(refusal @ (Refusal::OutboxFull | Refusal::Backfilling)) => {
                return Err(Unfinished(refusal.to_string()));
            }
            Outcome::Refused(Refusal::CalleeMissing) if self.fork.is_on_disk() => {
                return Err(Unfinished("the copy lacks the rows of a module that it calls".into()));
            }
            // The detail of another refusal can have a name that the module has chosen.
            Outcome::Refused(refusal) => {
                let is_shown = self.shows_data || refusal == Refusal::QuotaExceeded;
                let detail = reply.trap_detail.clone().filter(|_| is_shown);
                detail.unwrap_or_else(|| refusal.to_string())
            }
        }))
    }

    /// The migration whose step is next, and its row.
    fn place(&self) -> Result<String, HostFault> {
        let place = describe_next_step(&self.rows(), self.module.name())?;
        Ok(if place.is_empty() || !self.shows_data { "the backfill".into() } else { place })
    }

    fn compare_indexes(&mut self, quota: Option<u64>) -> Result<(), Unfinished> {
        if FailPoint::UncomparedIndex.is_on() {
            return Ok(());
        }

        // The quota would undo a repair, and the index would pass for one that does not differ.
        if quota.is_some() {
            self.fork.set_quota(u64::MAX);
        }
        let module = self.module.clone();
        for index in indexes(&module) {
            let check = sdk_rows::check(&self.rows(), module.name(), &index.name)?;
            self.compare_index(index)?;
            if check.is_some_and(|it| it.follows_conversion) && self.has_agreed(&index.name)? {
                self.findings.unchanged_indexes.push(index.name.clone());
            }
        }
        let Some(max_bytes) = quota else { return Ok(()) };
        self.fork.set_quota(max_bytes);

        let bytes = self.fork.view().usage(self.module.name())?.unwrap_or_default().bytes;
        let changed = &self.findings.changed_indexes;
        if bytes > max_bytes && indexes(&module).any(|it| it.unique && changed.contains(&it.name)) {
            self.findings.warnings.push(format!(
                "the repair of its unique indexes needs {bytes} bytes, above the quota of \
                 {max_bytes}; they take no new keys until you raise max_bytes of the module"
            ));
        }
        Ok(())
    }

    /// Runs the SDK's check of an index that is unique, or whose map has values of a new version.
    fn compare_index(&mut self, index: &Collection) -> Result<(), Unfinished> {
        loop {
            let check = sdk_rows::check(&self.rows(), self.module.name(), &index.name)?;
            let check = check.filter(|check| index.unique || check.follows_conversion);
            let Some(check) = check else { return Ok(()) };
            self.findings.note_check(index, &check, self.shows_data);
            if !can_find_more(index, &check) {
                return Ok(());
            }

            self.prepare(Stage::Comparing(&index.name, check.rows))?;
            let reply = self.fork.step_check(&index.name, check)?;

            // A module notes the failure of a step in the check. Otherwise its whole alarm fails.
            let view = self.fork.view();
            let is_stuck =
                view.alarms().any(|it| it.module == self.module.name() && it.failures > 0);
            if is_stuck || outcome(&reply).is_none() {
                return Err(Unfinished(self.why_failed(&reply)?.unwrap_or_default()));
            }
        }
    }

    /// Whether the check of an index has compared all rows, and has repaired none.
    fn has_agreed(&self, index: &str) -> Result<bool, HostFault> {
        let rows = self.rows();
        let check = sdk_rows::check(&rows, self.module.name(), index)?;
        // After the last step, only the report tells of repairs.
        let report = sdk_rows::work(&rows, self.module.name(), index)?;
        Ok(check.is_none_or(|it| it.phase() == Phase::Verify && it.repaired == 0)
            && report.is_none_or(|it| it.is_check && it.repaired == 0))
    }

    /// Before each entry: reports it, and moves the rows to a file when it is time.
    fn prepare(&mut self, stage: Stage<'_>) -> Result<(), Unfinished> {
        let watcher = &mut *self.watcher;
        self.fork.make_room(|rows| watcher(Stage::Copying(rows), true).map_err(Unfinished))?;
        watcher(stage, self.fork.is_on_disk()).map_err(Unfinished)
    }

    fn rows(&self) -> Txn {
        Txn::new(self.fork.view().state().clone())
    }

    /// A text of the module, if the reader may see users' data.
    fn shown(&self, text: String) -> String {
        if self.shows_data { text } else { WITHHELD.into() }
    }
}

/// Whether further steps of a check can change the findings.
fn can_find_more(index: &Collection, check: &Work) -> bool {
    match check.phase() {
        _ if check.failures > 0 => false,
        // A unique index must get all missing keys, or it would never take a new one.
        Phase::Fill => index.unique || check.repaired == 0,
        // A converted value may have lost its key. An earlier SDK begins with this phase, and would
        // make no use of the result.
        Phase::Sweep => check.follows_conversion && check.repaired == 0,
        _ => false,
    }
}

/// Whether a rehearsal of this module can find [changed](Findings::changed_indexes) or
/// [unchanged indexes](Findings::unchanged_indexes).
pub fn compares_indexes(view: &View, module: &Module) -> bool {
    let active = view.registry().get(module.name());
    indexes(module).any(|index| {
        let is_its_map = |it: &&Collection| it.name == index.map && it.kind() == abi::Kind::Map;
        let old = active.and_then(|active| declared(&active.module).find(is_its_map));
        let maps = old.zip(declared(module).find(is_its_map));
        index.unique || maps.is_some_and(|(old, new)| new.keeps_type && new.version != old.version)
    })
}

fn indexes(module: &Module) -> impl Iterator<Item = &Collection> {
    declared(module).filter(|it| it.kind() == abi::Kind::Index)
}

fn declared(module: &Module) -> impl Iterator<Item = &Collection> {
    module.declaration().into_iter().flat_map(|it| &it.collections)
}

/// `None` for an alarm that could not run.
fn outcome(reply: &Reply) -> Option<Outcome> {
    pb::Outcome::decode(reply.outcome.clone()).ok()?.try_into().ok()
}

fn has_succeeded(reply: &Reply) -> bool {
    matches!(outcome(reply), Some(Outcome::Ok(_)))
}

impl std::fmt::Debug for Rehearsal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rehearsal").field("activate", &self.activate).finish_non_exhaustive()
    }
}
