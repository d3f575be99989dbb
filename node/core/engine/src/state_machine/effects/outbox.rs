//! Reading outboxes. Their counts are in memory, their rows in the state.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use balsa_protocol::command::{self as pb, EffectState};
use balsa_protocol::limits::{ANSWERS_BYTES_MAX, OUTBOX_BYTES_MAX};
use prost::Message;

use super::{EffectEvent, Fate};
use crate::state_machine::{View, rows};
use crate::storage::ReadView;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

/// The rows that are held in memory too.
#[derive(Debug, Clone, Default)]
pub(in crate::state_machine) struct Outboxes {
    by_target: BTreeMap<String, pb::Outbox>,
    pub(super) pauses: pb::Pauses,
}

/// The counts of the effects of one target.
#[derive(Debug, Clone, PartialEq)]
pub struct Outbox {
    pub(super) row: pb::Outbox,
    pub(super) pauses: pb::Pauses,
}

impl Outboxes {
    pub(in crate::state_machine) fn load(view: &ReadView) -> Result<Self, HostFault> {
        let outboxes = rows::load_all::<pb::Outbox>(view, keys::outboxes())?;
        Ok(Self {
            by_target: outboxes.into_iter().map(|row| (row.target.clone(), row)).collect(),
            pauses: rows::load(view, Key::Pauses)?.unwrap_or_default(),
        })
    }
}

/// Notes a row that was written, if it is that of an outbox, or of an effect that waits.
pub(in crate::state_machine) fn note(
    outboxes: &mut Arc<Outboxes>,
    events: &mut Vec<EffectEvent>,
    key: &[u8],
    value: Option<&[u8]>,
) {
    const OURS: &str = "it has just been encoded";
    match keys::of_effects(key).zip(value) {
        Some((Key::Outbox(target), row)) => {
            let row = pb::Outbox::decode(row).expect(OURS);
            Arc::make_mut(outboxes).by_target.insert(target.to_owned(), row);
        }
        Some((Key::Effect { state: EffectState::Waiting, .. }, row)) => {
            let row = pb::Effect::decode(row).expect(OURS);
            if !row.is_withdrawn {
                events.push(EffectEvent::new(row, Fate::Asked));
            }
        }
        _ => {}
    }
}

/// The length of all pauses up to `now_ms`.
pub(super) fn paused_ms(pauses: pb::Pauses, now_ms: u64) -> u64 {
    pauses.ended_ms + pauses.since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms))
}

impl Outbox {
    /// The name of its target.
    pub fn target(&self) -> &str {
        &self.row.target
    }

    /// The effects in one state. All fields are 0 if there are none.
    pub fn queue(&self, state: EffectState) -> pb::EffectQueue {
        self.row.queues.get(state as usize).copied().unwrap_or_default()
    }

    /// The held effects that may have been sent before a restore, and wait for an operator.
    pub fn in_doubt(&self) -> u64 {
        self.row.in_doubt
    }

    /// Whether any held effect has an answer, which the leader gives to its handler again.
    pub fn has_held_answers(&self) -> bool {
        self.queue(EffectState::Held).count > self.in_doubt()
    }

    /// The number of the row that last entered any of its queues.
    pub fn last_number(&self) -> u64 {
        self.row.last_number
    }

    /// See [`View::are_effects_paused`].
    pub fn is_paused(&self) -> bool {
        self.pauses.since_ms.is_some()
    }

    /// Whether it has no room for further answers that handlers do not take. Nothing is sent then,
    /// since answers can be far larger than their requests.
    pub fn is_clogged(&self) -> bool {
        self.queue(EffectState::Held).bytes + self.queue(EffectState::Failed).bytes
            >= OUTBOX_BYTES_MAX
    }

    /// How long `row` has been in its queue, without pauses.
    pub fn waited_ms(&self, row: &pb::Effect, now_ms: u64) -> u64 {
        let paused_ms = paused_ms(self.pauses, now_ms).saturating_sub(row.paused_ms);
        now_ms.saturating_sub(row.since_ms).saturating_sub(paused_ms)
    }

    /// The first step that retries all rows which a queue has now.
    pub fn retry(&self, state: EffectState) -> pb::ChangeEffects {
        pb::ChangeEffects {
            target: self.row.target.clone(),
            state: state.into(),
            first: self.queue(state).first,
            last: self.last_number(),
            ..pb::ChangeEffects::default()
        }
    }

    /// Whether it has more than commands may put into it.
    pub(super) fn exceeds(&self, rows_max: u64) -> bool {
        let states = [EffectState::Waiting, EffectState::Held, EffectState::Failed];
        let queues = states.map(|state| self.queue(state));
        queues.iter().map(|queue| queue.count).sum::<u64>() > rows_max
            || queues.iter().map(|queue| queue.bytes).sum::<u64>() > OUTBOX_BYTES_MAX
    }

    /// Whether the outbox is too full for the effects of handlers. They have twice the room, so
    /// that clients cannot keep them from running. Only waiting effects count, or held answers
    /// would wait for each other.
    pub(super) fn exceeds_for_handlers(&self, rows_max: u64) -> bool {
        let waiting = self.queue(EffectState::Waiting);
        waiting.count > rows_max.saturating_mul(2) || waiting.bytes > 2 * OUTBOX_BYTES_MAX
    }
}

impl View {
    /// A target of the policy.
    pub fn target(&self, name: &str) -> Option<&pb::Target> {
        self.policy.pb().targets.iter().find(|target| target.name == name)
    }

    /// Whether effects of `module` may be sent to `target`.
    pub fn may_send(&self, module: &str, target: &str) -> bool {
        let names_it = |it: &pb::Target| it.modules.iter().any(|it| it == module || it == "*");
        self.target(target).is_some_and(names_it) && !self.is_dropped(module)
    }

    /// Whether the state of a module is deleted, or is being deleted.
    pub(super) fn is_dropped(&self, module: &str) -> bool {
        self.registry.row(module).is_none_or(|row| row.serving() == pb::Serving::Dropping)
    }

    /// Whether nothing is sent until an operator resumes it.
    pub fn are_effects_paused(&self) -> bool {
        self.outboxes.pauses.since_ms.is_some()
    }

    /// How many rows have entered any queue. The sender waits for this to change.
    pub fn effects_entered(&self) -> u64 {
        self.outboxes.by_target.values().map(|row| row.last_number).sum()
    }

    /// The outbox of a target; an empty one if it has none.
    pub fn outbox(&self, target: &str) -> Outbox {
        let empty = || pb::Outbox { target: target.to_owned(), ..pb::Outbox::default() };
        let row = self.outboxes.by_target.get(target).cloned().unwrap_or_else(empty);
        Outbox { row, pauses: self.outboxes.pauses }
    }

    /// The outboxes of the policy's targets, and of earlier targets that still have rows, by name.
    pub fn outboxes(&self) -> Vec<Outbox> {
        let has_rows = |row: &&pb::Outbox| row.queues.iter().any(|queue| queue.count > 0);
        let used = self.outboxes.by_target.values().filter(has_rows).map(|row| &row.target);
        let named = self.policy.pb().targets.iter().map(|target| &target.name);
        BTreeSet::from_iter(used.chain(named)).into_iter().map(|name| self.outbox(name)).collect()
    }

    /// The rows of a queue with numbers above `after`: up to `rows_max`, or about a megabyte.
    pub fn effects(
        &self,
        target: &str,
        state: EffectState,
        after: u64,
        rows_max: usize,
    ) -> Result<Vec<pb::Effect>, HostFault> {
        page(&self.state, &self.outbox(target), state, after, rows_max)
    }

    /// One row.
    pub fn effect(
        &self,
        target: &str,
        state: EffectState,
        number: u64,
    ) -> Result<Option<pb::Effect>, HostFault> {
        if !self.outboxes.by_target.contains_key(target) {
            return Ok(None);
        }
        rows::load(&self.state, Key::Effect { target, state, number })
    }
}

/// See [`View::effects`].
pub(super) fn page(
    view: &ReadView,
    outbox: &Outbox,
    state: EffectState,
    after: u64,
    rows_max: usize,
) -> Result<Vec<pb::Effect>, HostFault> {
    let queue = outbox.queue(state);
    if queue.count == 0 || rows_max == 0 || after >= outbox.last_number() {
        return Ok(Vec::new());
    }
    // A scan from before the first row would step over each deleted one.
    let (start, end) = keys::effects_from(outbox.target(), state, queue.first.max(after + 1));
    let (mut page, mut bytes) = (Vec::new(), 0);
    view.each(&start, Some(&end), |_, row| {
        page.push(rows::decode(row));
        bytes += row.len();
        let is_full = page.len() >= rows_max || bytes >= ANSWERS_BYTES_MAX;
        if is_full { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
    })?;
    page.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_fill_an_outbox_and_only_those_that_are_held_or_failed_clog_it() {
        let half = OUTBOX_BYTES_MAX / 2;
        for (bytes, expected) in [
            ([half, half, 0, 9 * half], (false, false, false)),
            ([half, half, 1, 0], (true, false, false)),
            ([0, half, half, 0], (false, false, true)),
            ([2 * half, 3 * half, 0, 0], (true, false, true)),
            ([4 * half + 1, 0, 0, 0], (true, true, false)),
        ] {
            let queues = bytes.map(|bytes| pb::EffectQueue { bytes, ..<_>::default() }).into();
            let row = pb::Outbox { queues, ..pb::Outbox::default() };
            let it = Outbox { row, pauses: pb::Pauses::default() };
            assert_eq!((it.exceeds(1), it.exceeds_for_handlers(1), it.is_clogged()), expected);
        }
    }
}
