//! Answers, and their handlers.
//!
//! One entry has many answers, and each has a transaction of its own. The texts in this file enter
//! the state, so they cannot change.

use balsa_protocol::command::{self as pb, EffectState};
use balsa_protocol::limits::{ANSWERS_BYTES_MAX, ANSWERS_MAX, REASON_BYTES_MAX};
use balsa_sdk::abi;
use prost::Message;

use super::{EffectEvent, Fate, without_request};
use crate::command::{Outcome, Reply};
use crate::fail_point::FailPoint;
use crate::state_machine::digest::Fold;
use crate::state_machine::execute::Job;
use crate::state_machine::versions::Feature;
use crate::state_machine::{StateMachine, tasks};
use crate::wasm::{Call, CallResult, Context, HostFault};

/// An entry begins no further handler after this part of a command's fuel, since commands wait.
const FUEL_DIVISOR: u64 = 8;

/// The work of one entry.
pub(super) struct Step {
    /// `None`: an operator has skipped the entry, so no handler runs.
    pub(super) context: Option<Context>,
    /// No disk is full.
    may_grow: bool,
    fuel_left: u64,
    /// Effects that it has dealt with.
    pub(super) count: u64,
}

/// The state of a row whose handler has not taken its answer, and why.
type Kept = (EffectState, String);

impl Step {
    pub(super) fn is_over(&self) -> bool {
        self.fuel_left == 0
    }

    pub(super) fn reply(&self, next: Option<u64>) -> Reply {
        let step = pb::EffectsStep { count: self.count, next };
        Reply::with(&Outcome::Ok(step.encode_to_vec().into()))
    }
}

impl StateMachine {
    pub(super) fn step(&self, context: Option<Context>, bounded: bool) -> Step {
        let fuel_left = self.view.limits.command_fuel / FUEL_DIVISOR;
        Step { context, may_grow: !bounded, fuel_left, count: 0 }
    }

    /// Applies the answers of effects that still wait. Without `context` the entry is skipped:
    /// answers for handlers are kept as failed.
    pub(in crate::state_machine) fn apply_answers(
        &mut self,
        entry: pb::Answers,
        context: Option<Context>,
        fold: &mut Fold,
    ) -> Result<Reply, HostFault> {
        // A small answer can move a large row.
        let (mut step, mut row_bytes) = (self.step(context, entry.bounded), 0);
        for (position, answer) in entry.answers.into_iter().enumerate() {
            if step.is_over() || position == ANSWERS_MAX || row_bytes >= ANSWERS_BYTES_MAX {
                return Ok(step.reply(Some(position as u64)));
            }
            let stored = self.effect(&answer.target, EffectState::Waiting, answer.number)?;
            let Some(stored) = stored.filter(|row| row.key == answer.key) else { continue };
            row_bytes += stored.encoded_len();
            let events = self.effects.len();
            let (response, reason) = (answer.response, shortened(answer.reason));
            let mut row = pb::Effect { response, reason, ..stored.clone() };
            row.is_certain = answer.is_certain;
            if self.view.progress.has(Feature::Excerpts) {
                row.excerpt = shortened(answer.excerpt);
            }
            if self.view.is_dropped(&row.module) {
                self.end_effect(&stored, row, Fate::Dropped)?;
            } else if answer.is_in_doubt && !row.is_withdrawn {
                row.is_in_doubt = true;
                self.move_effect(&stored, &mut row, EffectState::Held)?;
                self.effects.push(EffectEvent::new(row, Fate::Held));
            } else if !row.handler.is_empty() {
                self.handle(&stored, row, &mut step)?;
            } else if has_succeeded(&row) || FailPoint::LostEffect.is_on() {
                self.end_effect(&stored, row, Fate::Done)?;
            } else if row.is_withdrawn {
                self.end_effect(&stored, row, Fate::Dropped)?;
            } else {
                self.move_effect(&stored, &mut row, EffectState::Failed)?;
                self.effects.push(EffectEvent::new(row, Fate::Failed));
            }
            if !self.room()?.fits(0) {
                // The effect still waits, and the leader logs its answer again.
                self.txn.roll_back();
                self.effects.truncate(events);
                return Ok(step.reply(Some(position as u64)));
            }
            step.count += 1;
            self.merge(fold)?;
        }
        Ok(step.reply(None))
    }

    /// Deletes `stored`, and reports it as `row`.
    pub(super) fn end_effect(
        &mut self,
        stored: &pb::Effect,
        row: pb::Effect,
        fate: Fate,
    ) -> Result<(), HostFault> {
        self.effects.push(EffectEvent::new(row, fate));
        self.remove_effect(stored)
    }

    /// Gives the answer in `row` to its handler, or keeps `row` in place of `stored`.
    pub(super) fn handle(
        &mut self,
        stored: &pb::Effect,
        row: pb::Effect,
        step: &mut Step,
    ) -> Result<(), HostFault> {
        let mut row = pb::Effect { failure: String::new(), ..without_request(row) };
        let (kept, result) = match self.run_handler(stored, &row, step)? {
            Ok(result) => (kept_after(&result), Some(result)),
            Err(kept) => (Some(kept), None),
        };
        let fate = match kept {
            Some((state, why)) => {
                row.failure = shortened(why);
                self.move_effect(stored, &mut row, state)?;
                if state == EffectState::Held { Fate::Held } else { Fate::Failed }
            }
            None if row.is_dropped => Fate::Dropped,
            None if row.response.is_some() => Fate::Done,
            None if row.is_withdrawn && row.is_certain => Fate::Dropped,
            None => self.list_unknown(&mut row).map(|()| Fate::Unknown)?,
        };
        if fate != Fate::Held || row != *stored {
            let ran = result.map(|result| (result.timing(), result.trap_detail));
            let (timing, detail) = ran.unwrap_or_default();
            self.effects.push(EffectEvent { timing, detail, ..EffectEvent::new(row, fate) });
        }
        Ok(())
    }

    /// Deletes `stored` and runs the handler, if it can run. If it fails, neither has happened.
    fn run_handler(
        &mut self,
        stored: &pb::Effect,
        row: &pb::Effect,
        step: &mut Step,
    ) -> Result<Result<CallResult, Kept>, HostFault> {
        let keep = |state, why: &str| Ok(Err((state, why.to_owned())));
        let (name, registry) = (row.module.as_str(), self.view.registry.clone());
        let Some(entry) = step.context else {
            return keep(EffectState::Failed, "an operator has skipped its entry");
        };
        let Some(active) = registry.get(name) else {
            return keep(EffectState::Held, "the module is stopped");
        };
        if self.view.is_backfilling(name) {
            return keep(EffectState::Held, "the module is converting its data");
        }
        if !active.module.takes_answers() {
            return keep(EffectState::Failed, "the module has no handlers");
        }
        self.remove_effect(stored)?;
        if FailPoint::AnswerTwice.is_on() && stored.number % 16 == 1 {
            self.push_effect(&mut stored.clone(), stored.state())?;
        }
        let mut random = blake3::keyed_hash(&entry.random, row.key.as_bytes()).into();
        if row.is_withdrawable {
            // Another effect can have the same named key.
            random = blake3::keyed_hash(&random, &step.count.to_le_bytes()).into();
        }
        let (context, limits) = (Context { random, ..entry }, self.view.limits_of(active));
        let call = Call { salt: row.salt.clone(), ..Call::answer(&input(row), context, &limits) };
        let job = Job {
            traceparent: &row.traceparent,
            answered: Some(row),
            ..Job::new(name, active, "answer", step.may_grow)
        };
        let result = self.execute(job, call)?;
        step.fuel_left = match result.outcome {
            // The fuel of a trap depends on where the compiler counts it.
            Outcome::Trap(_) => 0,
            _ if result.ends_entry => 0,
            _ => step.fuel_left.saturating_sub(result.fuel_used),
        };
        Ok(Ok(result))
    }
}

fn kept_after(result: &CallResult) -> Option<Kept> {
    let why = tasks::failure(result)?;
    Some(match &result.outcome {
        Outcome::Refused(_) => (EffectState::Held, why),
        Outcome::Status(it) if why.is_empty() => (EffectState::Failed, format!("code {}", it.code)),
        _ => (EffectState::Failed, why),
    })
}

fn has_succeeded(row: &pb::Effect) -> bool {
    let successes = if row.method == abi::GRPC { 0..1 } else { 200..300 };
    row.response.as_ref().is_some_and(|response| successes.contains(&response.status))
}

fn shortened(mut text: String) -> String {
    text.truncate(text.floor_char_boundary(REASON_BYTES_MAX));
    text
}

/// The input of `balsa_answer`.
fn input(row: &pb::Effect) -> abi::Answer {
    let header = |pb::Header { name, value }| abi::Header { name, value };
    let response = row.response.clone().map(|response| abi::Response {
        status: response.status,
        headers: response.headers.into_iter().map(header).collect(),
        body: response.body,
    });
    let (key, handler, reason) = (row.key.clone(), row.handler.clone(), row.reason.clone());
    abi::Answer { key, handler, tag: row.tag.clone(), response, reason, is_certain: row.is_certain }
}
