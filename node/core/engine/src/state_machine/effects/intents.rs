//! What the log knows about the attempts of a waiting effect.
//!
//! Attempts of ordinary effects are not logged. An effect for a target with `at_most_once` is sent
//! only by the attempt whose *intent* its row has, so every leader knows whether it may have left.

use balsa_protocol::command::{self as pb, EffectState};

use crate::command::Reply;
use crate::state_machine::digest::Fold;
use crate::state_machine::{StateMachine, View};
use crate::wasm::HostFault;

/// Whether a waiting effect may have reached its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Departure {
    /// It has not.
    Never,
    /// Only the leaders since an entry know.
    Unlogged {
        /// Of that entry.
        index: u64,
        /// Log time then.
        since_ms: u64,
    },
    /// It may have.
    Possible {
        /// The earliest log time of that.
        since_ms: u64,
    },
}

impl View {
    /// Whether a waiting `row` may have reached its target.
    pub fn departure(&self, row: &pb::Effect) -> Departure {
        if let Some(since_ms) = row.repeats_ms {
            return Departure::Possible { since_ms };
        }
        let (index, since_ms) = match row.renewed_index {
            // It has waited before, and an operator has retried it.
            0 if row.since_ms != row.time_ms => {
                return Departure::Possible { since_ms: row.time_ms };
            }
            0 => (row.index, row.time_ms),
            index => (index, row.since_ms),
        };
        // A restore or a recovery can lose intents.
        let is_restored = self.gaps.last().is_some_and(|gap| index < gap.end);
        // An effect that was asked for during a pause has not left before the pause ended.
        let pb::Pauses { last_since_ms, last_until_ms, .. } = self.outboxes.pauses;
        let was_paused = !is_restored && (last_since_ms + 1..last_until_ms).contains(&since_ms);
        let since_ms = if was_paused { last_until_ms } else { since_ms };

        match row.intent {
            None => Departure::Unlogged { index, since_ms },
            Some(0) if !is_restored => Departure::Never,
            Some(_) => Departure::Possible { since_ms },
        }
    }

    /// From when on an effect may have reached its target, if an operator retries it now.
    pub fn arrival_before_retry_ms(&self, row: &pb::Effect) -> Option<u64> {
        // An operator's retry of an effect in doubt already is an approval.
        if !super::has_request(row) || row.is_in_doubt {
            return None;
        }
        if row.state() != EffectState::Waiting {
            return (!row.is_certain).then(|| row.repeats_ms.unwrap_or(row.time_ms));
        }
        match self.departure(row) {
            Departure::Never => None,
            Departure::Unlogged { since_ms, .. } | Departure::Possible { since_ms } => {
                Some(since_ms)
            }
        }
    }

    /// From when on the cluster before a restore may have given this response to its handler.
    pub(in crate::state_machine) fn handled_since(&self, row: &pb::Effect) -> Option<u64> {
        row.response.as_ref()?;
        let is_restored = row.index.max(row.renewed_index) < self.gaps.last()?.end;
        row.repeats_ms.or(is_restored.then_some(row.time_ms))
    }
}

impl StateMachine {
    /// Sets or clears an intent. The row keeps its size, so this works on a full disk.
    pub(in crate::state_machine) fn apply_intent(
        &mut self,
        intent: &pb::Intent,
        fold: &mut Fold,
    ) -> Result<Reply, HostFault> {
        let mut step = self.step(None, false);
        let (from, to) = if intent.is_unused { (intent.id, 0) } else { (0, intent.id) };
        if let Some(stored) = self.effect(&intent.target, EffectState::Waiting, intent.number)?
            && [Some(from), Some(to)].contains(&stored.intent)
            && (intent.is_unused || !(stored.is_withdrawn || self.view.are_effects_paused()))
        {
            let events = self.effects.len();
            let mut row = pb::Effect { intent: Some(to), ..stored.clone() };
            self.move_effect(&stored, &mut row, EffectState::Waiting)?;
            self.merge(fold)?;
            // It is no new effect.
            self.effects.truncate(events);
            step.count = 1;
        }
        Ok(step.reply(None))
    }
}

/// A row with its request, which entry `index` lets wait again. It counts as new if the
/// target has certainly not acted.
pub(super) fn retried(row: pb::Effect, index: u64) -> pb::Effect {
    let is_new = row.is_certain;
    pb::Effect {
        renewed_index: if is_new { index } else { 0 },
        intent: row.intent.map(|id| if is_new { 0 } else { id }),
        repeats_ms: row.repeats_ms.filter(|_| !is_new),
        is_certain: false,
        ..row
    }
}
