//! Effects, and the answers that a leader would log for them. None is ever sent.

use std::collections::BTreeSet;

use balsa_engine::sending::{self, NotAgain, WITHDRAWN};
use balsa_engine::state_machine::Departure;
use balsa_protocol::command::EffectState::{self, Failed, Waiting};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::limits::ANSWER_BYTES_MAX;
use balsa_sdk::abi::GRPC;
use prost::Message;

use crate::{Answer, Error, Fate, Host, Outcome, entries};

/// Effects of one target and state that are listed.
const LISTED_MAX: usize = 1_000;
const NO_RESPONSE: &str = "no response has come";
const UNREACHABLE: &str = "the target cannot be reached";

/// What the present leader knows of the attempts of waiting effects.
#[derive(Debug, Clone, Default)]
pub(crate) struct Attempts {
    /// An earlier leader may have sent the effects of the entries up to this index.
    inherited: u64,
    /// The others that may have arrived, by target and number.
    arrived: BTreeSet<(String, u64)>,
}

impl Attempts {
    pub(crate) fn after(index: u64) -> Self {
        Self { inherited: index, arrived: BTreeSet::new() }
    }
}

impl Host {
    /// The effects that wait, oldest first; the first 1000 of each target. One that is withdrawn
    /// stays until time moves, since its response may be under way.
    pub fn effects(&self) -> Result<Vec<pb::Effect>, Error> {
        self.queued(Waiting)
    }

    /// Ends an attempt of a waiting effect. Returns what has become of it, unless it still waits.
    pub fn answer(&mut self, effect: &pb::Effect, answer: Answer) -> Result<Option<Fate>, Error> {
        let row = self.view().effect(&effect.target, Waiting, effect.number)?;
        let Some(effect) = &row.filter(|row| row.key == effect.key) else {
            return Err(Error::Invalid(format!("the effect {} does not wait", effect.key)));
        };
        let target = self.target_of(effect);
        let cause = match answer {
            Answer::Response(response) if is_retried(&target, effect, response.status)? => {
                format!("status {}", response.status)
            }
            Answer::Response(it)
                if it.body.len() > ANSWER_BYTES_MAX && !effect.handler.is_empty() =>
            {
                let why = format!("the answer is larger than {} KiB", ANSWER_BYTES_MAX / 1024);
                return self.end(effect, Err(why), false);
            }
            Answer::Response(mut response) => {
                response.headers.iter_mut().for_each(|header| header.name.make_ascii_lowercase());
                let is_certain = sending::is_conclusive(response.status);
                return self.end(effect, Ok(response), is_certain);
            }
            Answer::Lost => NO_RESPONSE.into(),
            Answer::Unknown => return self.give_up(effect, NO_RESPONSE, false),
            Answer::Unsent => return self.give_up(effect, UNREACHABLE, true),
        };
        if effect.intent.is_some() || target.at_most_once {
            return self.end(effect, Err(format!("{}: {cause}", NotAgain::AtMostOnce)), false);
        }
        if effect.is_withdrawn {
            return self.give_up(effect, &cause, false);
        }
        self.leader.attempts.arrived.insert((target.name, effect.number));
        Ok(None)
    }

    /// Before an attempt: gives a waiting effect up, or holds it, if its target could act twice.
    /// Returns whether it has.
    pub fn withhold(&mut self, effect: &pb::Effect, key_lifetime_ms: u64) -> Result<bool, Error> {
        let Some(since_ms) = self.arrived_since(effect) else { return Ok(false) };
        let (target, age_ms) = (self.target_of(effect), self.now_ms().saturating_sub(since_ms));
        let why = sending::why_not_again(&self.view(), &target, key_lifetime_ms, effect, age_ms);
        let Some(why) = why else { return Ok(false) };

        match sending::doubt(effect, why) {
            Some(it) => {
                _ = self.log(Kind::Answers(pb::Answers { answers: vec![it], bounded: false }))?
            }
            None => _ = self.end(effect, Err(why.to_string()), false)?,
        }
        Ok(true)
    }

    /// From when on an attempt may have arrived.
    fn arrived_since(&self, effect: &pb::Effect) -> Option<u64> {
        let Attempts { inherited, arrived } = &self.leader.attempts;
        match self.view().departure(effect) {
            Departure::Possible { since_ms } => Some(since_ms),
            Departure::Unlogged { index, since_ms } if index <= *inherited => Some(since_ms),
            _ => {
                arrived.contains(&(effect.target.clone(), effect.number)).then_some(effect.since_ms)
            }
        }
    }

    /// Runs the handlers again that have failed, as an operator can.
    pub fn retry_handlers(&mut self) -> Result<(), Error> {
        for row in self.queued(Failed)?.into_iter().filter(|row| !row.handler.is_empty()) {
            let all = self.view().outbox(&row.target).retry(Failed);
            let one = pb::ChangeEffects { first: row.number, last: row.number, ..all };
            self.log(Kind::ChangeEffects(one))?;
        }
        Ok(())
    }

    /// The first 1000 effects of each target in this state.
    pub fn queued(&self, state: EffectState) -> Result<Vec<pb::Effect>, Error> {
        self.first_queued(state, LISTED_MAX)
    }

    /// Up to `max` of each target.
    pub(crate) fn first_queued(
        &self,
        state: EffectState,
        max: usize,
    ) -> Result<Vec<pb::Effect>, Error> {
        let (view, mut all) = (self.view(), Vec::new());
        for outbox in view.outboxes() {
            let (mut after, mut left) = (0, max.min(outbox.queue(state).count as usize));
            while left > 0 {
                let page = view.effects(outbox.target(), state, after, left)?;
                let Some(last) = page.last() else { break };
                (after, left) = (last.number, left - page.len());
                all.extend(page);
            }
        }
        all.sort_by_key(|effect| effect.index);
        Ok(all)
    }

    /// Gives each held answer to its handler again.
    pub(crate) fn retry_held(&mut self) -> Result<(), Error> {
        for outbox in self.view().outboxes() {
            let held = outbox.queue(EffectState::Held);
            let mut next = outbox.has_held_answers().then_some(held.first);
            while let Some(first) = next.take() {
                let change = pb::ChangeEffects { first, ..outbox.retry(EffectState::Held) };
                let reply = self.log(Kind::ChangeEffects(change))?;
                if let (Outcome::Ok(step), _) = entries::outcome(&reply) {
                    next = pb::EffectsStep::decode(step).ok().and_then(|step| step.next);
                }
            }
        }
        Ok(())
    }

    /// Returns whether there were any.
    pub(crate) fn end_withdrawn(&mut self) -> Result<bool, Error> {
        let mut withdrawn = self.effects()?;
        withdrawn.retain(|effect| effect.is_withdrawn);
        withdrawn.iter().try_for_each(|it| self.end(it, Err(WITHDRAWN.into()), true).map(drop))?;
        Ok(!withdrawn.is_empty())
    }

    /// The effect that is given up next, with the log time of that.
    pub(crate) fn next_deadline(&self) -> Result<Option<(u64, pb::Effect)>, Error> {
        let (view, now_ms, mut firsts) = (self.view(), self.now_ms(), Vec::new());
        for target in &view.policy().pb().targets {
            if let Some(first) = view.effects(&target.name, Waiting, 0, 1)?.pop() {
                let waited_ms = view.outbox(&target.name).waited_ms(&first, now_ms);
                let left_ms = target.give_up_after_ms.saturating_sub(waited_ms);
                // An attempt that has begun gets its time.
                let timeout_ms = first.since_ms.saturating_add(target.timeout_ms);
                firsts.push((now_ms.saturating_add(left_ms).max(timeout_ms), first));
            }
        }
        Ok(firsts.into_iter().min_by_key(|(time_ms, _)| *time_ms))
    }

    /// Gives that one up if its time has come, and returns whether it has.
    pub(crate) fn end_overdue(&mut self) -> Result<bool, Error> {
        let overdue = self.next_deadline()?.filter(|(time_ms, _)| *time_ms <= self.now_ms());
        let Some((_, effect)) = overdue else { return Ok(false) };
        self.give_up(&effect, NO_RESPONSE, false).map(|_| true)
    }

    /// A backup can have effects for a target that was removed.
    fn target_of(&self, effect: &pb::Effect) -> pb::Target {
        let name = &effect.target;
        self.view().target(name).cloned().unwrap_or_else(|| sending::target(name))
    }

    fn give_up(
        &mut self,
        effect: &pb::Effect,
        cause: &str,
        is_certain: bool,
    ) -> Result<Option<Fate>, Error> {
        let why = match effect.is_withdrawn {
            true => WITHDRAWN.into(),
            false => sending::given_up(&self.target_of(effect), cause),
        };
        self.end(effect, Err(why), is_certain)
    }

    /// Logs a response, or why there is none. `is_certain` speaks only of the last attempt.
    fn end(
        &mut self,
        effect: &pb::Effect,
        result: Result<pb::Response, String>,
        is_certain: bool,
    ) -> Result<Option<Fate>, Error> {
        let is_certain = is_certain && self.arrived_since(effect).is_none();
        let id = (effect.target.clone(), effect.number);
        self.leader.attempts.arrived.remove(&id);
        let ((target, number), key) = (id, effect.key.clone());
        let mut answer = pb::Answer { target, number, key, is_certain, ..pb::Answer::default() };
        match result {
            Ok(response) => answer.response = Some(response),
            Err(reason) => answer.reason = reason,
        }
        let reply =
            self.log(Kind::Answers(pb::Answers { answers: vec![answer.clone()], bounded: false }))?;
        let fate = reply.effects.iter().map(|event| event.fate).find(|fate| *fate != Fate::Asked);
        if fate.is_some() {
            self.leader.sent.note(effect, Some(answer));
        }
        Ok(fate)
    }
}

fn is_retried(target: &pb::Target, effect: &pb::Effect, status: u32) -> Result<bool, Error> {
    let expected = match (effect.method == GRPC, status) {
        (true, 0..=16) => return Ok(sending::retries_grpc(target, status)),
        (false, 100..=599) => return Ok(sending::retries_http(target, status)),
        (true, _) => "a code of gRPC, from 0 to 16",
        (false, _) => "a status of HTTP, from 100 to 599",
    };
    Err(Error::Invalid(format!("the answer to this effect needs {expected}, and not {status}")))
}
