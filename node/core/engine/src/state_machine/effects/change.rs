//! What operators do with effects: retry, drop, pause and resume.

use std::ops::ControlFlow;
use std::sync::Arc;

use balsa_protocol::command::{self as pb, EffectState};
use balsa_protocol::limits::{ANSWERS_MAX, DROP_BYTES_MAX, DROP_ROWS_MAX};
use bytes::Bytes;
use prost::Message;

use super::answers::Step;
use super::intents::retried;
use super::outbox::{page, paused_ms};
use super::{Fate, has_request};
use crate::command::Reply;
use crate::state_machine::digest::Fold;
use crate::state_machine::versions::Feature;
use crate::state_machine::{StateMachine, rows};
use crate::storage::keys::{self, Key};
use crate::wasm::{Context, HostFault};

/// Why the outcome of a dropped effect is unknown. Modules get these words, so they cannot change.
const DROPPED: &str = "an operator has dropped the effect";

impl StateMachine {
    /// Retries or drops one page of a queue. Without `context`, no handler runs.
    pub(in crate::state_machine) fn apply_change_effects(
        &mut self,
        change: &pb::ChangeEffects,
        context: Option<Context>,
        fold: &mut Fold,
    ) -> Result<Reply, HostFault> {
        let (mut step, state) = (self.step(context, change.bounded), change.state());
        let is_confirmed = change.is_confirmed && self.view.progress.has(Feature::NamedEffects);
        // The leader ends the back-off of a waiting effect without an entry.
        let is_leaders = state == EffectState::Waiting && !is_confirmed;
        if !change.drop && (is_leaders || state == EffectState::Unknown) {
            return Ok(step.reply(None));
        }
        let (outbox, mut after) =
            (self.view.outbox(&change.target), change.first.saturating_sub(1));
        let rows_max = change.last.saturating_sub(after).min(ANSWERS_MAX as u64) as usize;
        for row in page(self.txn.view(), &outbox, state, after, rows_max)? {
            if step.is_over() || row.number > change.last {
                break;
            }
            after = row.number;
            let needs_operator =
                row.is_in_doubt && (change.proposed_by.is_empty() || context.is_none());
            if !needs_operator && (change.module.is_empty() || change.module == row.module) {
                if is_confirmed && has_request(&row) && !self.view.is_dropped(&row.module) {
                    self.wait_again(&row, true, &step)?;
                } else {
                    self.change_effect(&row, change.drop, &mut step)?;
                }
                step.count += 1;
                self.merge(fold)?;
            }
        }
        let next = page(self.txn.view(), &outbox, state, after, 1)?.pop();
        Ok(step.reply(next.map(|row| row.number).filter(|next| *next <= change.last)))
    }

    fn change_effect(
        &mut self,
        stored: &pb::Effect,
        drop: bool,
        step: &mut Step,
    ) -> Result<(), HostFault> {
        let row = pb::Effect { is_in_doubt: false, ..stored.clone() };
        let has_handler = !row.handler.is_empty();
        // In another queue, the steps that drop its module could miss it.
        if self.view.is_dropped(&row.module) {
            return self.end_effect(stored, row, Fate::Dropped);
        }
        match (drop, has_handler) {
            (true, true) if row.state() == EffectState::Waiting || stored.is_in_doubt => {
                let row = pb::Effect { reason: DROPPED.into(), is_dropped: true, ..row };
                self.handle(stored, row, step)
            }
            (true, _) => self.end_effect(stored, row, Fate::Dropped),
            (false, true) if !stored.is_in_doubt => self.handle(stored, row, step),
            // The operator vouches that the target has not acted on one that was in doubt.
            (false, _) => self.wait_again(stored, row.is_certain || stored.is_in_doubt, step),
        }
    }

    /// Lets an effect wait at the end of its queue. With `is_new`, it counts as never sent.
    fn wait_again(
        &mut self,
        stored: &pb::Effect,
        is_new: bool,
        step: &Step,
    ) -> Result<(), HostFault> {
        let row = pb::Effect { is_in_doubt: false, is_certain: is_new, ..stored.clone() };
        let row = retried(row, step.context.map_or(0, |entry| entry.index));
        let mut row = pb::Effect { response: None, reason: String::new(), ..row };
        row.excerpt.clear();
        self.remove_effect(stored)?;
        self.push_effect(&mut row, EffectState::Waiting).map(drop)
    }

    /// Keeps the leader from running the handlers of a skipped entry again: they may stop every
    /// node. Their answers are kept as failed.
    pub(in crate::state_machine) fn skip_effects(
        &mut self,
        skipped: pb::command::Kind,
        fold: &mut Fold,
    ) -> Result<(), HostFault> {
        use pb::command::Kind;
        match skipped {
            Kind::Answers(answers) => self.apply_answers(answers, None, fold).map(drop),
            Kind::ChangeEffects(change) if change.state() == EffectState::Held && !change.drop => {
                self.apply_change_effects(&change, None, fold).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Stops or resumes sending. Modules can still ask for effects, and still get answers.
    pub(in crate::state_machine) fn pause_effects(&mut self, paused: bool) -> Reply {
        let now_ms = self.view.progress.time_ms;
        let notes_end = !paused && self.view.progress.has(Feature::LastPause);
        let pauses = &mut Arc::make_mut(&mut self.view.outboxes).pauses;
        if let Some(since_ms) = pauses.since_ms.filter(|_| notes_end) {
            (pauses.last_since_ms, pauses.last_until_ms) = (since_ms, now_ms);
        }

        let ended_ms = paused_ms(*pauses, now_ms);
        *pauses = pb::Pauses { since_ms: paused.then_some(now_ms), ended_ms, ..*pauses };
        self.txn.put(Key::Pauses.encode(), pauses.encode_to_vec());
        Reply::ok()
    }

    /// Deletes the effects of a module that is dropped, among as many rows as one entry may read.
    /// Returns the key at which the next entry goes on.
    pub(in crate::state_machine) fn drop_effects_of(
        &mut self,
        module: &pb::ActiveModule,
    ) -> Result<Option<Bytes>, HostFault> {
        let (start, end) = keys::effects();
        let start = start.max(module.next_effect.to_vec());
        let (mut read, mut bytes, mut next) = (Vec::new(), 0, None);
        self.txn.scan(&start, Some(&end), false, &mut |key, row| {
            if read.len() == DROP_ROWS_MAX || bytes >= DROP_BYTES_MAX {
                next = Some(Bytes::copy_from_slice(key));
                return ControlFlow::Break(());
            }
            read.push(rows::decode::<pb::Effect>(row));
            bytes += row.len();
            ControlFlow::Continue(())
        })?;
        for row in read {
            let row = row?;
            if row.module == module.name {
                self.remove_effect(&row)?;
            }
        }
        Ok(next)
    }
}
