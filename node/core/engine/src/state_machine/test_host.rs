//! What a host for tests of modules needs. Of this, nodes only run invariants, in a review.

use std::ops::ControlFlow;

use balsa_protocol::limits::{MEMORY_BYTES_MAX, Replicated};
use bytes::Bytes;

use super::changes::Changes;
use super::sessions::Sessions;
use super::uploads::Uploads;
use super::{ActiveModule, StateMachine, View, tasks};
use crate::command::{Executed, Outcome, Refusal, TrapClass};
use crate::guest_log::Runs;
use crate::storage::{SavedRows, Txn, keys};
use crate::wasm::{Access, Call, Export, HostFault, Pace};

/// What a check of a large state gets. An endless one ends in a time that grows with the state.
const CHECK_FUEL_PER_ROW: u64 = 250_000;
const CHECK_FUEL_PER_BYTE: u64 = 500;

/// What an invariant may use in a review.
#[derive(Debug, Clone)]
pub struct CheckBounds {
    /// From one call of the host to the next.
    pub fuel: u64,
    /// Of its instance.
    pub memory_bytes: u64,
    /// Slows the invariant down, and ends it.
    pub pace: Pace,
}

/// A state that its state machine can [return to](StateMachine::return_to).
#[derive(Debug, Clone)]
pub struct Saved {
    view: View,
    rows: SavedRows,
    uploads: Uploads,
}

impl StateMachine {
    /// Saves the state in memory. No checkpoint may be under way, or be made later.
    pub fn save(&self) -> Saved {
        let rows = SavedRows::of(self.txn.view());
        let view = View { state: rows.below.clone(), ..self.view.clone() };
        Saved { view, rows, uploads: self.uploads.clone() }
    }

    /// Replaces the state, in a time that does not depend on its size.
    pub fn return_to(&mut self, saved: &Saved) -> Result<(), HostFault> {
        self.begin_change()?;
        (self.view, self.uploads) = (saved.view.clone(), saved.uploads.clone());
        (self.txn, self.sessions) = (saved.rows.begin(), Sessions::default());
        self.feed.changes = Changes::all();
        self.shared.restart(&self.view.progress);
        self.publish();
        self.end_change();
        Ok(())
    }

    /// Stands for the ticks of an idle cluster up to this index and log time, so the time is no
    /// outage. The next entry publishes it.
    pub fn idle_until(&mut self, index: u64, time_ms: u64) {
        let progress = &mut self.view.progress;
        progress.time_ms = progress.time_ms.max(time_ms);
        // Otherwise the next entry would see a leap of the clocks, and keep idempotency keys longer.
        if progress.time_ms >= progress.leap_until_ms {
            let before_ms = progress.time_ms.saturating_sub(self.view.limits.idempotency_window_ms);
            progress.forgotten_before_ms = progress.forgotten_before_ms.max(before_ms);
        }
        if let Some(kept) = &mut progress.kept {
            kept.idle_until(progress.time_ms);
        }
        if let Some(last) = &mut progress.last_applied {
            last.index = last.index.max(index);
        }
    }

    /// What its modules have run.
    pub fn runs(&self) -> &Runs {
        &self.view.guest_log.runs
    }
}

impl View {
    /// Runs `balsa_check` like a query. `None` if the module has none, or if it or a callee is
    /// converting its data.
    pub fn check(&self, name: &str, active: &ActiveModule) -> Result<Option<Executed>, HostFault> {
        if !active.module.has_check() {
            return Ok(None);
        }
        self.run_check(name, active, Export::Check, &Bytes::new())
    }

    /// The same in one attempt, for a module with a check. If its pace ends it, it is out of fuel.
    pub fn check_bounded(
        &self,
        name: &str,
        active: &ActiveModule,
        CheckBounds { fuel, memory_bytes, pace }: CheckBounds,
    ) -> Result<Option<Executed>, HostFault> {
        if self.is_backfilling(name) {
            return Ok(None);
        }
        let limits = Replicated { migrate_fuel: fuel, memory_bytes, ..self.limits };
        self.check_within(name, active, Export::Check, &Bytes::new(), &limits, Some(pace))
    }

    /// The same for `balsa_check_effects`, which the module must have, with its input.
    pub fn check_effects(
        &self,
        name: &str,
        active: &ActiveModule,
        input: &Bytes,
    ) -> Result<Option<Executed>, HostFault> {
        self.run_check(name, active, Export::CheckEffects, input)
    }

    fn run_check(
        &self,
        name: &str,
        active: &ActiveModule,
        export: Export,
        input: &Bytes,
    ) -> Result<Option<Executed>, HostFault> {
        if self.is_backfilling(name) {
            return Ok(None);
        }
        let mut limits = self.limits_of(active);
        let ran = self.check_within(name, active, export, input, &limits, None)?;
        if !ran
            .as_ref()
            .is_some_and(|it| matches!(it.outcome, Outcome::Trap(class) if class.is_limit()))
        {
            return Ok(ran);
        }
        // Only now are the rows counted: a search checks a small state after each step.
        limits.migrate_fuel += self.fuel_for_all_rows()? + CHECK_FUEL_PER_BYTE * input.len() as u64;
        limits.memory_bytes = MEMORY_BYTES_MAX;
        self.check_within(name, active, export, input, &limits, None)
    }

    /// What an invariant may need to read each row of each module. This scans those rows.
    pub fn fuel_for_all_rows(&self) -> Result<u64, HostFault> {
        let mut fuel = 0;
        for (name, _) in self.registry().iter() {
            let prefix = keys::state_prefix(name);
            self.state.each(&prefix, keys::after_prefix(&prefix).as_deref(), |_, value| {
                fuel += CHECK_FUEL_PER_ROW + CHECK_FUEL_PER_BYTE * value.len() as u64;
                ControlFlow::Continue(())
            })?;
        }
        Ok(fuel)
    }

    fn check_within(
        &self,
        name: &str,
        active: &ActiveModule,
        export: Export,
        input: &Bytes,
        limits: &Replicated,
        pace: Option<Pace>,
    ) -> Result<Option<Executed>, HostFault> {
        let context = self.context(self.index(), self.progress.digest().0);
        let mut call = Call {
            export,
            input: input.clone(),
            config: active.config.clone(),
            access: Access::Read { deadline: None },
            pace,
            situation: self.query_situation(),
            ..Call::transition(None, context, limits)
        };
        self.connect(name, active, &mut call, false);
        let state = Txn::new(self.state.clone()).give(name);
        let ran = self.guest_log.runs.without(|| active.module.call(call, state))?;
        let waits = ran.outcome == Outcome::Refused(Refusal::Backfilling)
            || tasks::waits_for_index(&ran.outcome).is_some();
        let outcome = ran.interrupted.map_or(ran.outcome, |_| Outcome::Trap(TrapClass::OutOfFuel));
        let executed = Executed::new(self.index(), outcome);
        Ok((!waits).then_some(Executed { trap_detail: ran.trap_detail, ..executed }))
    }
}
