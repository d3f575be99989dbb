//! Writing the rows of an outbox together with its counts, as a part of the running command.
//!
//! A row enters a queue at its end, so a reader needs only the last number that it has seen. No
//! change takes longer in a long queue.

use std::ops::ControlFlow;

use balsa_protocol::command::{self as pb, EffectState};
use balsa_protocol::limits::{OUTBOX_BYTES_MAX, UNKNOWN_EFFECTS_MAX};
use prost::Message;

use super::outbox::{Outbox, paused_ms};
use super::withdrawal::indexed;
use crate::command::Refusal;
use crate::state_machine::execute::Job;
use crate::state_machine::versions::Feature;
use crate::state_machine::{StateMachine, rows};
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

/// Fields of a [`pb::Effect`] that are read without a copy of its body.
#[derive(Message)]
struct Head {
    #[prost(uint64, tag = "3")]
    since_ms: u64,
    #[prost(uint64, tag = "6")]
    number: u64,
}

fn key_of(row: &pb::Effect) -> Vec<u8> {
    Key::Effect { target: &row.target, state: row.state(), number: row.number }.encode()
}

impl StateMachine {
    /// Stores the effects that the running command has asked for. Returns why it must be undone
    /// instead. The texts of `TargetNotAllowed` enter the state, so they cannot change.
    pub(in crate::state_machine) fn store_effects(
        &mut self,
        effects: Vec<pb::Effect>,
        job: Job<'_>,
    ) -> Result<Option<(Refusal, Option<String>)>, HostFault> {
        let mut effects = effects.into_iter();
        while let Some(mut row) = effects.next() {
            if row.is_withdrawn {
                self.withdraw(&row)?;
                continue;
            }
            let sender = self.view.registry.get(&row.module);
            if let Some(active) = sender.filter(|_| !self.engine.rehearses()) {
                active.module.needs().note_use(&row.target);
            }
            row.is_withdrawable |= sender.is_some_and(|active| active.module.withdraws());
            let (module, target) = (&row.module, &row.target);
            let rows_max = match self.view.target(target) {
                Some(known) if self.view.may_send(module, target) => known.max_waiting,
                known => {
                    let why = match known {
                        Some(_) => "add the module to `modules` of that [[target]]",
                        None => "add a [[target]] with this name",
                    };
                    let why =
                        format!("module {module} may not send to {target:?}; {why} in balsa.toml");
                    return Ok(Some((Refusal::TargetNotAllowed, Some(why))));
                }
            };
            if !job.may_grow {
                return Ok(Some((Refusal::DiskFull, None)));
            }
            row.intent = self.view.target(target).and_then(|it| it.at_most_once.then_some(0));
            job.traceparent.clone_into(&mut row.traceparent);
            let outbox = self.push_effect(&mut row, EffectState::Waiting)?;
            // Waiting effects do not leave a clogged outbox until its held answers are taken.
            let unclogs = |from: &str| from == row.target && self.view.outbox(from).is_clogged();
            let is_full = match job.answered {
                Some(from) => outbox.exceeds_for_handlers(rows_max) && !unclogs(&from.target),
                None => outbox.exceeds(rows_max),
            };
            if is_full {
                let pb::Effect { module, target, .. } = &row;
                let stored = outbox.last_number() - self.view.outbox(target).last_number();
                let more = effects.filter(|it| it.target == *target && !it.is_withdrawn);
                let asked = stored + more.count() as u64;
                let room = rows_max.saturating_mul(if job.answered.is_some() { 2 } else { 1 });
                // No retry can help.
                if asked > room {
                    let why = format!(
                        "module {module} sends {asked} effects to {target:?} at once, which has \
                         room for {room}; raise `max_waiting` of that [[target]] in balsa.toml"
                    );
                    return Ok(Some((Refusal::TargetNotAllowed, Some(why))));
                }
                let why = format!(
                    "the outbox of target {target} is full: at most {rows_max} effects \
                     (max_waiting) or {} MiB can wait, be held or have failed; see `balsa effects \
                     list`",
                    OUTBOX_BYTES_MAX >> 20
                );
                return Ok(Some((Refusal::OutboxFull, Some(why))));
            }
        }
        Ok(None)
    }

    /// For a fork: deletes the effects that an entry has asked for. A leader would send them, so
    /// they must not fill their outbox.
    pub(in crate::state_machine) fn forget_asked(
        &mut self,
        events: &[super::EffectEvent],
    ) -> Result<(), HostFault> {
        for event in events.iter().filter(|event| event.fate == super::Fate::Asked) {
            let pb::Effect { target, number, .. } = &event.effect;
            if let Some(stored) = self.effect(target, EffectState::Waiting, *number)? {
                self.remove_effect(&stored)?;
            }
        }
        Ok(())
    }

    /// A row, as the running command sees it.
    pub(super) fn effect(
        &self,
        target: &str,
        state: EffectState,
        number: u64,
    ) -> Result<Option<pb::Effect>, HostFault> {
        if target.len() > keys::MODULE_NAME_BYTES_MAX {
            return Ok(None);
        }
        let row = self.txn.get(&Key::Effect { target, state, number }.encode())?;
        row.map(|row| rows::decode(&row)).transpose()
    }

    /// Adds a row to the end of a queue. Returns the outbox with it.
    pub(super) fn push_effect(
        &mut self,
        row: &mut pb::Effect,
        state: EffectState,
    ) -> Result<Outbox, HostFault> {
        let (mut outbox, pauses) = (self.outbox(&row.target)?, self.view.outboxes.pauses);
        outbox.last_number += 1;
        outbox.in_doubt += u64::from(row.is_in_doubt);
        row.set_state(state);
        (row.number, row.since_ms) = (outbox.last_number, self.view.progress.time_ms);
        row.paused_ms = paused_ms(pauses, row.since_ms);
        let (encoded, queue) = (row.encode_to_vec(), &mut outbox.queues[state as usize]);
        if queue.count == 0 {
            (queue.first, queue.since_ms) = (row.number, row.since_ms);
        }
        queue.count += 1;
        queue.bytes += encoded.len() as u64;
        self.txn.put(key_of(row), encoded);
        if let Some(key) = indexed(row) {
            self.txn.put(key, Vec::new());
        }
        self.put_outbox(&outbox);
        Ok(Outbox { row: outbox, pauses })
    }

    /// Lists an effect whose outcome is unknown, in place of the oldest if there are many.
    pub(super) fn list_unknown(&mut self, row: &mut pb::Effect) -> Result<(), HostFault> {
        /// These rows count in no limit of bytes.
        const TAG_BYTES_MAX: usize = 1024;
        let keeps_tags = self.view.progress.has(Feature::Excerpts);
        if !keeps_tags || row.tag.len() > TAG_BYTES_MAX {
            row.tag.clear();
        }
        let queue = self.push_effect(row, EffectState::Unknown)?.queue(EffectState::Unknown);
        if queue.count > UNKNOWN_EFFECTS_MAX
            && let Some(oldest) = self.effect(&row.target, EffectState::Unknown, queue.first)?
        {
            self.remove_effect(&oldest)?;
        }
        Ok(())
    }

    /// Deletes a row, which must be as it is stored.
    pub(super) fn remove_effect(&mut self, stored: &pb::Effect) -> Result<(), HostFault> {
        let mut outbox = self.outbox(&stored.target)?;
        outbox.in_doubt -= u64::from(stored.is_in_doubt);
        let queue = &mut outbox.queues[stored.state() as usize];
        queue.count -= 1;
        queue.bytes -= stored.encoded_len() as u64;
        if queue.first == stored.number {
            let next = if queue.count == 0 { Head::default() } else { self.next_effect(stored)? };
            (queue.first, queue.since_ms) = (next.number, next.since_ms);
        }
        self.txn.delete(key_of(stored));
        if let Some(key) = indexed(stored) {
            self.txn.delete(key);
        }
        self.put_outbox(&outbox);
        Ok(())
    }

    /// Replaces `stored` by `row`. It keeps its place if it keeps its state.
    pub(super) fn move_effect(
        &mut self,
        stored: &pb::Effect,
        row: &mut pb::Effect,
        state: EffectState,
    ) -> Result<(), HostFault> {
        if (stored.state(), stored.is_in_doubt) != (state, row.is_in_doubt) {
            self.remove_effect(stored)?;
            self.push_effect(row, state)?;
        } else if stored != row {
            let mut outbox = self.outbox(&row.target)?;
            let bytes = &mut outbox.queues[state as usize].bytes;
            *bytes = *bytes + row.encoded_len() as u64 - stored.encoded_len() as u64;
            self.txn.put(key_of(row), row.encode_to_vec());
            self.put_outbox(&outbox);
        }
        Ok(())
    }

    /// The row after `row` in its queue, which has one.
    fn next_effect(&self, row: &pb::Effect) -> Result<Head, HostFault> {
        let (start, end) = keys::effects_from(&row.target, row.state(), row.number + 1);
        let mut next = None;
        self.txn.scan(&start, Some(&end), false, &mut |_, row| {
            next = Some(rows::decode(row));
            ControlFlow::Break(())
        })?;
        next.ok_or_else(|| rows::corrupt("an outbox counts more effects than it has"))?
    }

    fn outbox(&self, target: &str) -> Result<pb::Outbox, HostFault> {
        match self.txn.get(&Key::Outbox(target).encode())? {
            Some(row) => rows::decode(&row),
            None => Ok(pb::Outbox {
                target: target.to_owned(),
                queues: vec![pb::EffectQueue::default(); EffectState::Unknown as usize + 1],
                ..pb::Outbox::default()
            }),
        }
    }

    /// It is never deleted, so that no number is used twice.
    fn put_outbox(&mut self, outbox: &pb::Outbox) {
        self.txn.put(Key::Outbox(&outbox.target).encode(), outbox.encode_to_vec());
    }
}
