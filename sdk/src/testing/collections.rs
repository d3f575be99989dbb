//! Modules with a declaration in tests: new versions, timers, and work in steps.

use std::time::Duration;

use super::{COMMAND, Host, MIGRATION};
use crate::abi::{self, Concern, Record, Successor};
use crate::collections::{Collections, Exported, MIGRATED, resume_backfill};
use crate::context::Context;
use crate::item::Item;
use crate::scan::Range;
use crate::status::Status;
use crate::version::Version;

/// The version before the first one that a test names.
const NO_VERSION: &str = "0.0.0";

impl Host {
    /// Creates a host like [`new`](Self::new), for a module with these
    /// [collections](mod@crate::collections). [`advance`](Self::advance) runs their timers.
    pub fn with(collections: &'static Collections) -> Self {
        let mut host = Self::new();
        let exported = Exported { collections, version: NO_VERSION, alarm: None };
        let activate = |ctx: &mut Context| exported.activate(ctx, None, &mut |_, _| Ok(()));
        host.run(MIGRATION, activate).expect("the state is empty");
        host.declared = Some((collections, NO_VERSION.to_owned()));
        host
    }

    /// Lets another version of the module take over the state, at the next index, and runs its
    /// `migrate`. That gets the version of the last call, or 0.0.0.
    ///
    /// Fails like a node if the version does not fit the state, but does not compare the fields of
    /// values. [`step`](Self::step) or [`advance`](Self::advance) build new indexes, and run
    /// migrations in steps.
    pub fn activate(
        &mut self,
        version: &str,
        collections: &'static Collections,
        migrate: impl FnOnce(&mut Context, Version) -> Result<(), Status>,
    ) -> Result<(), Status> {
        if let Some((old, from)) = self.declared.clone() {
            let record = self.read(|view| Item::<Record>::new(abi::RECORD).get(view))?;
            let new = Successor { version, declaration: &collections.declaration() };
            let old = old.declaration();
            let findings = new.findings(&from, &old, record.as_ref()).into_iter();
            let standing = findings.filter(|finding| match finding.concern {
                Concern::Undeclared(lost) | Concern::Deleted(lost) if new.precedes(&from) => {
                    self.has_rows_of(lost)
                }
                _ => true,
            });
            let mut objections: Vec<_> = standing.map(|finding| finding.text).collect();
            let rows: Vec<_> = self.read(|view| MIGRATED.range(view, ..).collect())?;
            // Going back, a migration counts only once it has changed data.
            let record = record.as_ref().filter(|_| !new.precedes(&from));
            objections.extend(rows.iter().filter_map(|(name, row)| new.lacks(name, row, record)));
            if !objections.is_empty() {
                return Err(Status::failed_precondition(objections.join("; ")));
            }
        }
        self.activate_breaking(version, collections, migrate)
    }

    /// Whether a collection has rows, or entries that wait for a retry.
    fn has_rows_of(&mut self, of: &abi::Collection) -> bool {
        let (name, end) = (of.name.as_bytes(), u8::from(of.kind() != abi::Kind::Item));
        let retries = [abi::FAILED.as_bytes(), &[1], name, &[0]].concat();
        [[name, &[end]].concat(), retries].into_iter().any(|prefix| {
            let first = Range::prefix(prefix).limit(1);
            self.read(|view| Ok(view.scan_unguarded(&first).last_key().is_some())).unwrap_or(true)
        })
    }

    /// The same with `allow_breaking`.
    pub(crate) fn activate_breaking(
        &mut self,
        version: &str,
        collections: &'static Collections,
        migrate: impl FnOnce(&mut Context, Version) -> Result<(), Status>,
    ) -> Result<(), Status> {
        let own = Some(self.module.exports.version).filter(|it| !it.is_empty());
        let from =
            self.declared.as_ref().map_or(own.unwrap_or(NO_VERSION), |(_, from)| from).to_owned();
        let exported = Exported { collections, version, alarm: self.on_alarm };
        let had_migrations = self.declared.as_ref().is_some_and(|(old, _)| old.has_migrations());
        let mut migrate = Some(migrate);
        self.migrate(&from, |ctx, from| {
            if had_migrations && !collections.has_migrations() {
                // Their steps end.
                crate::imports::with(|call| call.backfill = Some(None));
            }
            exported.activate(ctx, Some(from.text()), &mut |ctx, from| {
                migrate.take().expect("it runs once")(ctx, from)
            })?;
            resume_backfill(ctx);
            Ok(())
        })?;
        self.declared = Some((collections, version.to_owned()));
        Ok(())
    }

    /// Runs one timer, entry of a schedule, or step of work, if one is due and no backfill is under
    /// way. Returns whether there was one, or its error. Then it is retried later, as on a node.
    /// The steps of migrations come first.
    pub fn step(&mut self) -> Result<bool, Status> {
        if self.step_migrations()? {
            return Ok(true);
        }
        let Some((collections, _)) = self.declared else { return Ok(false) };
        if self.backfill.is_some() || self.alarm_ms.is_none_or(|it| it > self.time_ms.max(1)) {
            return Ok(false);
        }
        self.alarm_ms = None;
        self.index += 1;
        let exported = Exported { collections, version: "", alarm: self.on_alarm };
        let ran = self.without_caller(|host| host.run(COMMAND, |ctx| exported.run_task(ctx)));
        let Err(error) = ran else { return Ok(true) };
        self.run(COMMAND, |ctx| exported.set_task_aside(ctx, error.message()))
            .unwrap_or_else(|status| panic!("the alarm failed: {error}; and then: {status}"));
        Err(error)
    }

    #[cfg(test)]
    pub(crate) fn is_backfilling(&self) -> bool {
        self.backfill.is_some()
    }

    /// Runs the next step of a migration as a node does, which asks for so many rows.
    #[cfg(test)]
    pub(crate) fn step_batch(&mut self, rows: u32) -> Result<(), Status> {
        let (collections, _) = self.declared.clone().expect("it has a declaration");
        let module = crate::collections::private::Module::new(collections, "");
        let input = [abi::SMALL_STEP, &rows.to_le_bytes()].concat();
        self.transition(None, COMMAND, |ctx| module.run_step(ctx, input.into()))
    }

    /// Runs the next step of a migration. Returns whether there was one.
    fn step_migrations(&mut self) -> Result<bool, Status> {
        let Some((collections, _)) = self.declared else { return Ok(false) };
        if self.backfill.is_none() || !collections.has_migrations() {
            return Ok(false);
        }
        let step = |ctx: &mut Context| collections.step_migrations(ctx);
        self.without_caller(|host| host.transition(None, COMMAND, step)).map(|()| true)
    }

    /// Like [`advance`](Self::advance), but returns the errors of timers, schedules and work,
    /// instead of panicking at the first one.
    pub fn try_advance(&mut self, by: Duration) -> Vec<Status> {
        let (mut errors, now_ms) = (Vec::new(), self.time_ms + by.as_millis() as u64);
        self.run_tasks(now_ms, |error| errors.push(error));
        self.run_until(Duration::from_millis(now_ms));
        errors
    }

    /// Advances the log time, and runs nothing, as on a node whose timers are late.
    pub fn advance_without_timers(&mut self, by: Duration) {
        self.time_ms += by.as_millis() as u64;
    }

    /// Runs all that is due up to a log time, each at its time.
    pub(super) fn run_tasks(&mut self, until_ms: u64, mut failed: impl FnMut(Status)) {
        while self.step_migrations().map_err(&mut failed) == Ok(true) {}
        while let Some((alarm_ms, module)) = self.first_alarm(until_ms) {
            self.time_ms = self.time_ms.max(alarm_ms);
            self.within(module, |host| match host.on_alarm.filter(|_| host.declared.is_none()) {
                Some(alarm) => {
                    host.alarm_ms = None;
                    let ran = host.without_caller(|host| host.change(alarm));
                    ran.unwrap_or_else(|status| panic!("the alarm failed: {status}"));
                }
                None => host.step().map(drop).unwrap_or_else(&mut failed),
            });
        }
    }
}
