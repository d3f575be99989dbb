//! The activation on the copy, and the steps during which the module answers no calls.

use std::time::Duration;

use balsa_engine::command::{Outcome, Refusal, Reply};
use balsa_engine::fail_point::FailPoint;
use balsa_engine::inspect::collections::describe_next_step;
use balsa_engine::state_machine::Fork;
use balsa_engine::wasm::HostFault;
use balsa_protocol::command::activation::Outcome as Recorded;

use super::indexes::derived;
use super::pause::Pause;
use super::{Rehearsal, Unfinished, stored_prefix};
use crate::compare::{add_warnings, why_refused};
use crate::replay::{has_succeeded, outcome};
use crate::words::{FAILED, WITHHELD};
use crate::{Stage, Urgency};

impl Rehearsal<'_> {
    /// Returns whether the candidate serves on the copy.
    pub(super) fn migrate(&mut self) -> Result<bool, Unfinished> {
        let was_serving = self.copy.fork.view().registry().get(self.candidate.name()).is_some();
        let Some(took) = self.activate()? else { return Ok(false) };
        self.note_migrated_maps();

        let mut pause =
            (was_serving && self.is_migrating()).then(|| Pause::of(&self.candidate.module));
        pause.iter_mut().for_each(|pause| pause.add_entry(took));
        let has_succeeded = self.run_steps(&mut pause);

        // Even a part of the steps can take too long. A rollback is urgent, however long it takes.
        if let Some(pause) = pause.filter(|_| !matches!(has_succeeded, Ok(false))) {
            self.review.pause_ms = pause.ms();
            if let Some((objection, why)) = pause.objection()
                && self.candidate.urgency != Urgency::Rollback
            {
                self.copy.has_objection = !self.review.accepts(&objection);
                self.review.object(vec![objection], why);
            }
        }
        has_succeeded
    }

    /// Returns the time of the activation. `None` if the version is not active on the copy.
    fn activate(&mut self) -> Result<Option<Duration>, Unfinished> {
        let candidate = self.candidate;
        let before = self.copy.fork.view();
        let is_takeover = before.registry().taken(candidate.name(), &candidate.module).is_some();
        let replaces = before.registry().row(candidate.name()).is_some();
        drop(before);

        let (reply, took) = self.apply(|fork| fork.activate(&candidate.activate))?;
        let view = self.copy.fork.view();
        let mut row = view.history(Some(candidate.name()))?.pop().unwrap_or_default();
        let Some(Outcome::Refused(refusal)) = outcome(&reply) else {
            add_warnings(&view, &mut row)?;
            if let Some(Recorded::Activated(activated)) = row.outcome {
                self.review.figures.activated = activated;
            }
            return Ok(Some(took));
        };

        // The history has these refusals. Other ones pass, such as that of a full disk.
        let is_recorded = matches!(
            refusal,
            Refusal::InvalidModule
                | Refusal::ServiceTaken
                | Refusal::MigrationFailed
                | Refusal::QuotaExceeded
        );
        let Some(Recorded::Refused(mut refused)) = row.outcome.filter(|_| is_recorded) else {
            return Err(Unfinished(refusal.to_string()));
        };
        if let Some(status) = refused.status.as_mut().filter(|_| !candidate.shows_data) {
            status.message = WITHHELD.into();
        }
        let why = match (refusal, reply.trap_detail) {
            (Refusal::QuotaExceeded, Some(detail)) => format!("{refusal}: {detail}"),
            _ => why_refused(&refused),
        };

        let panic = self.copy.fork.tally.panic.clone().filter(|_| candidate.shows_data);

        // The activation undoes the steps that it tries, so it cannot name the row that fails.
        if replaces
            && refused.by_step
            && has_succeeded(&self.copy.fork.activate_untried(&candidate.activate)?)
            && self.run_steps(&mut None).is_ok_and(|has_succeeded| !has_succeeded)
        {
            return Ok(None);
        }
        // After the real activation's entry, it would be too late to keep the other module serving.
        self.review.fails_in_activation = !is_takeover;
        self.review.reject(match panic {
            _ if is_takeover => format!("{FAILED}: {why}"),
            Some(panic) => format!("{why}: {panic}"),
            None => why,
        });
        Ok(None)
    }

    /// Runs all steps. Returns whether they have succeeded.
    fn run_steps(&mut self, pause: &mut Option<Pause>) -> Result<bool, Unfinished> {
        let mut steps = 0;
        while self.is_migrating() && !FailPoint::UnrehearsedMigration.is_on() {
            self.prepare(Stage::Migrating(steps))?;
            let (reply, took) = self.apply(Fork::ring)?;
            steps += self.copy.fork.tally.steps;
            pause.iter_mut().for_each(|pause| pause.add_entry(took));
            self.note_migrated_maps();

            if let Some(why) = self.why_failed(&reply)? {
                let place = self.place()?;
                self.review.reject(format!("{FAILED} in step {steps}, {place}: {why}"));
                return Ok(false);
            }
            let hopeless = pause.as_ref().filter(|pause| pause.is_hopeless());
            if let Some((objection, _)) = hopeless.and_then(Pause::objection)
                && !self.review.accepts(&objection)
            {
                return Err(Unfinished("their pause is far too long already".into()));
            }
        }

        pause.iter_mut().for_each(|pause| pause.is_complete = true);
        Ok(true)
    }

    fn is_migrating(&self) -> bool {
        self.copy.fork.view().is_backfilling(self.candidate.name())
    }

    /// Notes which maps with an index, a copy or a conversion the last entry has written to.
    fn note_migrated_maps(&mut self) {
        let sources = derived(&self.candidate.module).map(|it| it.source());
        for map in sources.chain(self.copy.converted.iter().map(|map| map.name.as_str())) {
            let prefix = stored_prefix(self.candidate.name(), map);
            let first = self.copy.fork.written.range(prefix.clone()..).next();
            if first.is_some_and(|key| key.starts_with(&prefix)) {
                self.copy.migrated_maps.insert(map.into());
            }
        }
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
            Outcome::Trap(class) => match self.copy.fork.tally.panic.clone() {
                Some(panic) => self.shown(panic),
                None => class.to_string(),
            },
            // These causes pass, and the real step is retried until then.
            Outcome::Refused(refusal @ (Refusal::OutboxFull | Refusal::Backfilling)) => {
                return Err(Unfinished(refusal.to_string()));
            }
            // The detail of another refusal can have a name that the module has chosen.
            Outcome::Refused(refusal) => {
                let is_shown = self.candidate.shows_data || refusal == Refusal::QuotaExceeded;
                let detail = reply.trap_detail.clone().filter(|_| is_shown);
                detail.unwrap_or_else(|| refusal.to_string())
            }
        }))
    }

    /// The migration whose step is next, and its row.
    fn place(&self) -> Result<String, HostFault> {
        let place = describe_next_step(&self.copy.fork.rows(), self.candidate.name())?;
        let is_shown = self.candidate.shows_data && !place.is_empty();
        Ok(if is_shown { place } else { "the backfill".into() })
    }

    /// A text of the module, if the reader may see users' data.
    fn shown(&self, text: String) -> String {
        if self.candidate.shows_data { text } else { WITHHELD.into() }
    }
}
