//! Tries a new version on a copy of its module's rows, before the activation is logged.
//!
//! It runs the activation and all steps of the migrations, and then compares the unique indexes with
//! their maps. These calls cannot reach other modules or targets, and their lines are not logged.

mod rows;
mod timers;

use balsa_protocol::command as pb;
use balsa_protocol::limits::Replicated;
use balsa_sdk::abi::{Collection, Phase, Work};
use bytes::Bytes;

use self::rows::Rows;
pub use self::rows::ScratchFiles;
use crate::command::Outcome;
use crate::fail_point::FailPoint;
use crate::inspect::collections::describe_next_step;
use crate::state_machine::{ActiveModule, View, sdk_rows};
use crate::wasm::{Call, CallResult, Context, Export, HostFault, Module, Situation};

/// How the reason begins for which a rehearsal refuses a version.
const FAILED: &str = "its rehearsal has failed";

/// Whether the refusal in a row of the history is by a rehearsal.
pub fn has_refused(refused: &pb::Refused) -> bool {
    refused.by_rehearsal || has_refused_before_version_13(&refused.reason)
}

/// Up to apply version 12, the log has only the words of a refusal.
fn has_refused_before_version_13(reason: &str) -> bool {
    reason.starts_with("its rehearsal has failed")
}

/// What a rehearsal has found.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Findings {
    /// Why a migration would stop.
    pub failure: Option<String>,
    /// Why a unique index that differs cannot be repaired. It would never take a new key again.
    beyond_repair: Option<String>,
    /// For [`pb::Activate::changed_indexes`].
    pub changed_indexes: Vec<String>,
    /// Such as that the rehearsal has not come to its end.
    pub warnings: Vec<String>,
}

impl Findings {
    /// Why the version is to be refused. An index blocks no rollback, and becomes a warning.
    pub fn refusal(&mut self, is_rollback: bool) -> Option<String> {
        match self.beyond_repair.take() {
            Some(why) if is_rollback => self.warnings.push(format!("{why}; it takes no new keys")),
            Some(why) => return Some(format!("{FAILED}: {why}")),
            None => {}
        }
        self.failure.take()
    }

    fn note_check(&mut self, index: &String, check: &Work) {
        if check.repaired > 0 && !self.changed_indexes.contains(index) {
            self.changed_indexes.push(index.clone());
        }

        let why = || format!("the index `{index}` cannot be checked: {}", check.error);
        match (check.failures, check.repaired) {
            (0, _) => {}
            (_, 0) => self.warnings.push(why()),
            _ => self.beyond_repair = Some(why()),
        }
    }
}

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

/// One version on its copy.
pub struct Rehearsal {
    new: ActiveModule,
    from_version: String,
    new_timers: Vec<String>,
    rows: Rows,
    /// The name under which calls find the rows.
    state: String,
    /// `None`: all changes stay in memory.
    files: Option<ScratchFiles>,
    limits: Replicated,
    /// The context of the last call.
    context: Context,
    situation: Situation,
    findings: Findings,
}

/// Why a rehearsal has ended early. That is no fault of the version.
struct Unfinished(String);

impl From<HostFault> for Unfinished {
    fn from(fault: HostFault) -> Self {
        Self(fault.to_string())
    }
}

impl Rehearsal {
    /// `None` if there can be nothing to rehearse. A module that is converting its data does not
    /// serve, so the version that corrects its migration is not delayed either.
    pub fn of(
        view: &View,
        module: &Module,
        activate: &pb::Activate,
        files: Option<ScratchFiles>,
    ) -> Option<Self> {
        let name = module.name();
        let old = view.registry().row(name).filter(|old| old.hash != module.hash().0[..])?;
        let new_timers = timers::added(view, module);
        let has_work = module.has_backfill() || has_unique_index(module) || !new_timers.is_empty();
        if view.is_backfilling(name) || !has_work {
            return None;
        }

        let new = ActiveModule {
            generation: view.index() + 1,
            module: module.clone(),
            limits: activate.limits.unwrap_or_default(),
            config: activate.config.clone(),
            counts_equal_effects: old.counts_equal_effects,
        };
        let situation = Situation {
            follows_undeclared: module.declaration().is_some()
                && view.registry().get(name).is_some_and(|old| old.module.declaration().is_none()),
            alarm_ms: Some(
                view.alarms().find(|it| it.module == name).map_or(u64::MAX, |it| it.time_ms),
            ),
            gaps: view.gaps().into(),
            ..Situation::default()
        };
        Some(Self {
            from_version: old.version.clone(),
            new_timers,
            rows: Rows::over(view.state().clone()),
            state: name.into(),
            files,
            limits: view.limits_of(&new),
            context: view.context(view.index(), view.progress().digest().0),
            situation,
            findings: Findings::default(),
            new,
        })
    }

    /// Blocks for as long as the migrations take.
    pub fn run(mut self, watcher: &mut Watcher<'_>) -> Findings {
        if let Err(Unfinished(why)) = self.run_all(watcher) {
            let warning =
                format!("migrations and unique indexes were not rehearsed to the end: {why}");
            self.findings.warnings.push(warning);
        }
        self.findings
    }

    fn run_all(&mut self, watcher: &mut Watcher<'_>) -> Result<(), Unfinished> {
        // If this fails, so does the real activation, which records why.
        let Ok(token) = self.activate(Some(&self.from_version.clone()))? else { return Ok(()) };

        let token = token.filter(|_| !FailPoint::UnrehearsedMigration.is_on());
        self.findings.failure = self.migrate(token, watcher)?;
        if self.findings.failure.is_some() || FailPoint::UncomparedIndex.is_on() {
            return Ok(());
        }

        for index in declared(&self.new.module.clone()).filter(|it| it.unique) {
            self.compare_index(&index.name, watcher)?;
        }
        Ok(self.compare_new_timers()?)
    }

    /// Returns the token of the first step, if there is one, or the module's error.
    fn activate(&mut self, from: Option<&str>) -> Result<Result<Option<Bytes>, String>, HostFault> {
        let migrated = self.call(Call::transition(from, self.context, &self.limits))?;
        self.situation.follows_undeclared = false;
        if migrated.is_err() || !self.new.module.has_configure() {
            return Ok(migrated);
        }

        let configure = Call::transition(None, self.context, &self.limits);
        Ok(self.call(Call { export: Export::Configure, ..configure })?.and(migrated))
    }

    /// Runs all steps. Returns why one has failed.
    fn migrate(
        &mut self,
        mut next: Option<Bytes>,
        watcher: &mut Watcher<'_>,
    ) -> Result<Option<String>, Unfinished> {
        let mut steps = 0;
        while let Some(token) = next {
            self.prepare(Stage::Migrating(steps), watcher)?;
            steps += 1;
            next = match self.call(Call::backfill(token, self.context, &self.limits))? {
                Ok(next) => next,
                Err(why) => {
                    let place = describe_next_step(&self.rows.txn, self.new.module.name())?;
                    let place = if place.is_empty() { "the backfill" } else { &place };
                    return Ok(Some(format!("{FAILED} in step {steps}, {place}: {why}")));
                }
            };
        }
        Ok(None)
    }

    /// Runs the SDK's check of an index until that has added all missing keys. An earlier SDK begins
    /// with another phase, and would make no use of the result.
    fn compare_index(
        &mut self,
        index: &String,
        watcher: &mut Watcher<'_>,
    ) -> Result<(), Unfinished> {
        let module = self.new.module.name().to_owned();
        while let Some(check) = sdk_rows::check(&self.rows.txn, &module, index)? {
            self.findings.note_check(index, &check);
            if check.failures > 0 || check.phase() != Phase::Fill {
                break;
            }
            self.prepare(Stage::Comparing(index, check.rows), watcher)?;

            // The earliest task runs first.
            sdk_rows::set_check(&mut self.rows.txn, &module, index, &Work { time_ms: 0, ..check });
            if let Err(why) = self.call(Call::alarm(self.context, &self.limits))? {
                self.call(Call::alarm_failed(why, self.context, &self.limits))?
                    .map_err(Unfinished)?;
            }
        }
        Ok(())
    }

    /// Before each step: reports it, and moves the rows to a file when it is time.
    fn prepare(&mut self, stage: Stage<'_>, watcher: &mut Watcher<'_>) -> Result<(), Unfinished> {
        if let Some(new_file) = self.files.as_ref().filter(|_| self.rows.needs_file()) {
            let mut report = |rows| watcher(Stage::Copying(rows), true).map_err(Unfinished);
            report(0)?;
            self.rows.move_to(
                new_file().map_err(HostFault::from)?,
                self.new.module.name(),
                report,
            )?;
        }
        watcher(stage, self.rows.is_on_disk()).map_err(Unfinished)
    }

    /// Runs a call at an index of its own. Returns its token, or its error after undoing it.
    fn call(&mut self, mut call: Call) -> Result<Result<Option<Bytes>, String>, HostFault> {
        self.context.index += 1;
        // A step may wait for a time.
        self.context.time_ms += 1;
        self.context.random = blake3::hash(&self.context.random).into();
        call.context = self.context;
        call.config.clone_from(&self.new.config);
        call.situation = self.situation.clone();
        call.is_rehearsed = true;

        let txn = &mut self.rows.txn;
        let savepoint = txn.savepoint();
        let mut result = self.new.module.call(call, txn.lend(&self.state))?;
        txn.take_back(&mut *result.state);
        if let Some(why) = failure(&result) {
            txn.roll_back_to(savepoint);
            return Ok(Err(why));
        }

        txn.release(savepoint);
        self.rows.note(&result.written, result.fuel_used)?;
        Ok(Ok(result.written.backfill))
    }
}

/// Whether a rehearsal of this module can find [changed indexes](Findings::changed_indexes).
pub fn has_unique_index(module: &Module) -> bool {
    declared(module).any(|it| it.unique)
}

fn declared(module: &Module) -> impl Iterator<Item = &Collection> {
    module.declaration().into_iter().flat_map(|it| &it.collections)
}

fn failure(result: &CallResult) -> Option<String> {
    Some(match (&result.outcome, &result.panic) {
        (Outcome::Ok(_), _) => return None,
        (Outcome::Status(status), _) => status.message.clone(),
        (Outcome::Trap(class), _) if class.is_limit() => format!(
            "{class}; a step has the limits of a command, so convert one row at a time, with \
             `Migration::each_row` or `migration.eachRow`"
        ),
        (Outcome::Trap(_), Some(panic)) => panic.clone(),
        (Outcome::Trap(class), None) => class.to_string(),
        (Outcome::Refused(refusal), _) => refusal.to_string(),
    })
}

impl std::fmt::Debug for Rehearsal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rehearsal").field("findings", &self.findings).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_that_cannot_be_repaired_refuses_a_new_version_but_no_rollback() {
        let check = Work { repaired: 1, failures: 1, error: "no mail".into(), ..Work::default() };
        let mut findings = Findings::default();
        findings.note_check(&"by-mail".into(), &check);

        let why = "the index `by-mail` cannot be checked: no mail";
        assert_eq!(findings.clone().refusal(false), Some(format!("{FAILED}: {why}")));
        assert_eq!(findings.refusal(true), None);
        assert_eq!(findings.warnings, [format!("{why}; it takes no new keys")]);
    }

    #[test]
    fn a_refusal_by_a_rehearsal_is_known_by_its_flag_or_by_the_text_of_0_4_0() {
        let by_text = |reason: &str| {
            has_refused(&pb::Refused { reason: reason.into(), ..pb::Refused::default() })
        };
        assert!(has_refused(&pb::Refused { by_rehearsal: true, ..pb::Refused::default() }));
        assert!(by_text("its rehearsal has failed: the index `a` cannot be checked: no"));
        assert!(by_text(FAILED), "a cluster that holds version 12 logs only the text");
        assert!(!by_text("it would break clients"));
    }
}
