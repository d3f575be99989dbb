//! Runs a module that serves, and decides whether its writes stay.

use balsa_protocol::command as pb;

use super::calls::Calls;
use super::versions::Feature;
use super::{ActiveModule, StateMachine, tasks};
use crate::command::{Outcome, Refusal};
use crate::fail_point::FailPoint;
use crate::guest_log;
use crate::storage::keys;
use crate::wasm::{Call, CallResult, Context, Export, HostFault};

/// What a module may add beyond its quota for a task that has failed. Otherwise that one would hold
/// up the others, also those that delete.
const SET_ASIDE_BYTES: i64 = 4096;

/// Why the writes of a call must not stay, perhaps with a text.
type Refused = Option<(Refusal, Option<String>)>;

/// The circumstances of a command, an edit, an alarm, a step of a backfill, or an answer's handler.
#[derive(Clone, Copy)]
pub(super) struct Job<'a> {
    pub(super) name: &'a str,
    pub(super) active: &'a ActiveModule,
    /// For the log: a path, or what else it runs for.
    pub(super) method: &'a str,
    /// No disk is full.
    pub(super) may_grow: bool,
    /// An earlier attempt wrote nothing, and its client may have got that reply.
    pub(super) ran_before: bool,
    /// Its idempotency key has no time, so it looks new even if a restore has lost its first run.
    pub(super) has_opaque_key: bool,
    /// The trace that its effects continue. Empty: none.
    pub(super) traceparent: &'a str,
    /// For a handler: the effect with its answer.
    pub(super) answered: Option<&'a pb::Effect>,
}

impl<'a> Job<'a> {
    /// Work that no client has asked for.
    pub(super) fn new(
        name: &'a str,
        active: &'a ActiveModule,
        method: &'a str,
        may_grow: bool,
    ) -> Self {
        Self {
            name,
            active,
            method,
            may_grow,
            ran_before: false,
            has_opaque_key: false,
            traceparent: "",
            answered: None,
        }
    }

    fn logged(&self, Context { index, time_ms, .. }: Context) -> guest_log::Call<'a> {
        let Self { name: module, method, .. } = *self;
        guest_log::Call { module, method, index, time_ms, is_replicated: true }
    }
}

impl StateMachine {
    /// Runs `call`, with its callees. If it succeeds, their writes, alarms and effects are left in
    /// the transaction. Otherwise all of the transaction is rolled back.
    pub(super) fn execute(
        &mut self,
        job: Job<'_>,
        mut call: Call,
    ) -> Result<CallResult, HostFault> {
        let (Job { name, active, may_grow, .. }, export) = (job, call.export);
        call.situation = self.view.situation(&self.txn, name, active.limits.max_bytes, may_grow)?;
        let Call { context, is_batch, .. } = call;
        call.config.clone_from(&active.config);
        call.uses_names = self.view.progress.has(Feature::NamedEffects);
        call.counts_equal_effects = active.counts_equal_effects;
        let calls = self.view.connect(name, active, &mut call, may_grow);
        let mut result = self.run(name, job.method, &active.module, call)?;
        // Its view would keep the rows that the next merge replaces.
        result.state = Box::new(());
        let mut writers = Vec::new();
        if let Some(tally) = calls.map(Calls::finish) {
            (result.nested, result.ends_entry) = (tally.nested, !tally.spent.is_empty());
            writers.extend(tally.writers);
        }
        if let Some((refusal, detail)) = self.settle(job, export, &mut result, &writers)? {
            self.txn.roll_back();
            (result.outcome, result.trap_detail) = (Outcome::Refused(refusal), detail);
            if !is_batch {
                self.view.guest_log.runs.undo_last(&result);
            }
        }
        debug_assert!(
            matches!(result.outcome, Outcome::Ok(_))
                || !self.txn.has_written()
                || FailPoint::EffectOfFailure.is_on(),
            "a call of {name} has failed, and left writes"
        );
        debug_assert!(
            !(job.ran_before && self.txn.has_written()),
            "a repeated command has written"
        );
        debug_assert!(result.interrupted.is_none(), "a deadline or a client has ended a command");

        result.ends_entry &= matches!(result.outcome, Outcome::Ok(_));
        if is_batch {
            self.observe_batch(job, context, &result);
        } else {
            self.observe(job, context, &result);
        }
        Ok(result)
    }

    /// Logs and measures a batch of a migration, unless it has failed and single rows follow.
    fn observe_batch(&self, job: Job<'_>, context: Context, result: &CallResult) {
        if matches!(result.outcome, Outcome::Ok(_)) {
            self.view.guest_log.finished(job.logged(context), result);
            self.observe(job, context, result);
        }
    }

    /// Measures a timer or a handler, and notes its error.
    fn observe(&self, job: Job<'_>, context: Context, result: &CallResult) {
        let Some(task) = &result.task else { return };
        task.meter.observe(result);
        // Traps and effects have lines of their own.
        let is_noted = job.answered.is_some() || matches!(result.outcome, Outcome::Trap(_));
        if !is_noted && let Some(why) = tasks::failure(result) {
            self.view.guest_log.failed(job.logged(context), result, &why);
        }
    }

    /// Stores the effects of a call, and charges each module for its writes.
    fn settle(
        &mut self,
        job: Job<'_>,
        export: Export,
        result: &mut CallResult,
        callees: &[String],
    ) -> Result<Refused, HostFault> {
        if !matches!(result.outcome, Outcome::Ok(_)) && !FailPoint::EffectOfFailure.is_on() {
            let can_wait = matches!(export, Export::Call(_) | Export::Answer | Export::Edit)
                && self.view.progress.has(Feature::Tasks);
            let why = tasks::waits_for_index(&result.outcome).filter(|_| can_wait);
            return Ok(why.map(|why| (Refusal::Backfilling, Some(why))));
        }
        if job.has_opaque_key {
            self.note_retry(job, &result.written)?;
        }
        let repeat = match export {
            Export::Alarm | Export::Answer => self.note_repeat(job, &result.written)?,
            _ => None,
        };
        if !result.written.effects.is_empty() {
            self.mark_repeats(job, repeat, &mut result.written.effects);
            result.written.sign(job.name);
            let effects = std::mem::take(&mut result.written.effects);
            if let Some(refused) = self.store_effects(effects, job)? {
                return Ok(Some(refused));
            }
        }
        if !self.txn.has_written() {
            return Ok(None);
        }
        if job.ran_before {
            return Ok(Some((Refusal::ReplyTooLarge, None)));
        }
        for name in callees {
            let quota = self.view.registry.get(name).and_then(|callee| callee.limits.max_bytes);
            if let Some(refused) = self.charge(name, quota, job.may_grow)? {
                return Ok(Some(refused));
            }
        }
        let is_exempt = export == Export::AlarmFailed && self.growth(job.name)? <= SET_ASIDE_BYTES;
        let quota = job.active.limits.max_bytes.map(|max| if is_exempt { u64::MAX } else { max });
        self.charge(job.name, quota, job.may_grow)
    }

    fn charge(
        &mut self,
        name: &str,
        quota: Option<u64>,
        may_grow: bool,
    ) -> Result<Refused, HostFault> {
        if !may_grow && self.growth(name)? > 0 {
            return Ok(Some((Refusal::DiskFull, None)));
        }
        let exceeded = self.charge_quota(name, quota)?;
        Ok(exceeded.map(|detail| (Refusal::QuotaExceeded, Some(detail))))
    }

    /// By how many bytes the running command has enlarged the state of a module.
    fn growth(&self, name: &str) -> Result<i64, HostFault> {
        let prefix = keys::state_prefix(name);
        Ok(self.txn.growth(&prefix, keys::after_prefix(&prefix).as_deref(), prefix.len())?)
    }
}
