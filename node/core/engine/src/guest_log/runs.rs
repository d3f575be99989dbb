//! Each run of a module, which a test host keeps in place of a log.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use super::Call;
use crate::command::Outcome;
use crate::wasm::{CallResult, Export, LogLine, Stacks};

/// Runs that are kept until they are taken. As many more are kept if they have failed, or have used
/// half of their fuel.
const RUNS_MAX: usize = 10_000;

/// One run of a module's code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Run {
    /// Its name.
    pub module: String,
    /// The path of a method, or words such as `timer NAME`, `handler NAME` or `migrate`.
    pub source: String,
    /// The export that has run.
    pub export: Export,
    /// Whether another module has called it. The run of that one comes later.
    pub is_callee: bool,
    /// Of its entry, or at which a query has read.
    pub index: u64,
    /// Log time then.
    pub time_ms: u64,
    /// How it has ended.
    pub outcome: Outcome,
    /// The text of a trap or a refusal.
    pub detail: Option<String>,
    /// What it has used, with its callees.
    pub fuel: u64,
    /// What it could have used.
    pub fuel_limit: u64,
    /// Where its fuel went. Empty unless the engine profiles.
    pub profile: Stacks,
    /// Its puts and deletes, also if they were undone.
    pub writes: u64,
    /// What it has logged.
    pub logs: Vec<LogLine>,
}

/// The runs that were not taken yet. A node keeps none.
#[derive(Debug, Default)]
pub struct Runs {
    are_kept: AtomicBool,
    list: Mutex<Vec<Run>>,
}

impl Runs {
    /// Sets whether further runs are kept here, or logged.
    pub fn keep(&self, on: bool) {
        self.are_kept.store(on, Ordering::Relaxed);
    }

    /// In the order in which they have ended.
    pub fn take(&self) -> Vec<Run> {
        std::mem::take(&mut self.list.lock())
    }

    pub(super) fn are_kept(&self) -> bool {
        self.are_kept.load(Ordering::Relaxed)
    }

    pub(super) fn push(&self, call: Call<'_>, result: &CallResult) {
        if result.fuel_limit == 0 {
            return;
        }
        let mut list = self.list.lock();
        // The last one stays until here, since it could still be undone.
        if list.len() > RUNS_MAX {
            let is_full = list.len() > 2 * RUNS_MAX;
            list.pop_if(|last| {
                is_full || matches!(last.outcome, Outcome::Ok(_)) && last.fuel < last.fuel_limit / 2
            });
        }
        list.push(Run {
            module: call.module.into(),
            source: result.task.as_ref().map_or_else(|| call.method.into(), ToString::to_string),
            export: result.export,
            is_callee: result.is_callee,
            index: call.index,
            time_ms: call.time_ms,
            outcome: result.outcome.clone(),
            detail: result.trap_detail.clone(),
            fuel: result.fuel_used,
            fuel_limit: result.fuel_limit,
            profile: result.profile.clone(),
            writes: result.written.count,
            logs: result.logs.clone(),
        });
    }

    /// The host has refused what the last run did.
    pub(crate) fn undo_last(&self, result: &CallResult) {
        if self.are_kept()
            && let Some(last) = self.list.lock().last_mut()
        {
            (last.outcome, last.detail) = (result.outcome.clone(), result.trap_detail.clone());
        }
    }

    /// Does `work`, and forgets its runs.
    pub(crate) fn without<T>(&self, work: impl FnOnce() -> T) -> T {
        let (before, done) = (self.take(), work());
        *self.list.lock() = before;
        done
    }
}
