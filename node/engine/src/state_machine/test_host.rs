//! What a host for tests of modules needs. Nodes use none of it.

use super::changes::Changes;
use super::sessions::Sessions;
use super::uploads::Uploads;
use super::{ActiveModule, StateMachine, View, tasks};
use crate::command::{Executed, Outcome, Refusal};
use crate::guest_log::Runs;
use crate::storage::{SavedRows, Txn};
use crate::wasm::{Access, Call, Export, HostFault};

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
    /// Runs `balsa_check` like a query, with the fuel of a migration. `None` if the module has
    /// none, or if it or a callee is converting its data.
    pub fn check(&self, name: &str, active: &ActiveModule) -> Result<Option<Executed>, HostFault> {
        if !active.module.has_check() || self.is_backfilling(name) {
            return Ok(None);
        }
        let context = self.context(self.index(), self.progress.digest().0);
        let mut call = Call {
            export: Export::Check,
            config: active.config.clone(),
            access: Access::Read { deadline: None },
            situation: self.query_situation(),
            ..Call::transition(None, context, &self.limits_of(active))
        };
        self.connect(name, active, &mut call, false);
        let state = Txn::new(self.state.clone()).give(name);
        let ran = self.guest_log.runs.without(|| active.module.call(call, state))?;
        let waits = ran.outcome == Outcome::Refused(Refusal::Backfilling)
            || tasks::waits_for_index(&ran.outcome).is_some();
        let executed = Executed::new(self.index(), ran.outcome);
        Ok((!waits).then_some(Executed { trap_detail: ran.trap_detail, ..executed }))
    }
}
