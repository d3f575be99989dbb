//! How the responses of the two versions compare.
//!
//! A trap is a finding only if the copy cannot be its cause. So a call that the candidate cannot
//! run as the active version did is unchecked. Later traps are unchecked then too, since a later
//! call may rely on the writes of that call. Each such trap is a warning.

use std::collections::BTreeSet;

use balsa_engine::command::{Nested, Outcome, Refusal, Reply, Timing, TrapClass};
use balsa_engine::wasm::{Method, MethodKind, Module, exceeds_caps};
use balsa_protocol::command::{self as pb, TrialFinding, TrialFindingKind};
use bytes::Bytes;
use prost::Message;

use super::ActiveResponses;
use super::branch::Branch;
use crate::rehearsal::Unfinished;
use crate::replay::{self, TIMER, outcome};
use crate::score::{Answer, Gap};
use crate::{Bounds, Review, Stage};

/// Larger messages are not decoded: that takes many times their size in memory.
const DECODED_BYTES_MAX: usize = 256 * 1024;
/// Of a larger response to a remembered call, only the hash is kept.
const KEPT_BYTES_MAX: usize = 512;
/// A call that uses more of its fuel limit gets a warning.
const FUEL_PERCENT_MAX: u64 = 80;

/// How one version has ended a call, a timer or a handler.
#[derive(Clone)]
pub(super) struct End {
    pub(super) outcome: Outcome,
    pub(super) metadata: Vec<pb::Metadatum>,
    pub(super) fuel: u64,
    pub(super) nested: Vec<Nested>,
    pub(super) detail: Option<String>,
}

/// One call on both states.
pub(super) struct Pair<'a> {
    /// The module that the call has begun in. That can be a caller of the candidate.
    pub(super) module: &'a str,
    /// A path, [`TIMER`] or [`replay::ANSWERS`].
    pub(super) method: &'a str,
    /// 0 for a call that no log has.
    pub(super) index: u64,
    pub(super) request: Option<&'a Bytes>,
    pub(super) real: &'a End,
    pub(super) copy: &'a End,
    /// Why the copy has not run the same as the real state.
    pub(super) doubt: Option<Gap>,
    /// Otherwise it is a query.
    pub(super) is_logged: bool,
}

/// Runs calls on one branch of the copy, and adds their results to the review.
pub(super) struct Comparer<'a> {
    pub(super) branch: &'a mut Branch,
    pub(super) candidate: &'a Module,
    pub(super) active: &'a ActiveResponses,
    pub(super) review: &'a mut Review,
}

impl End {
    pub(super) fn of_run(outcome: Outcome, timing: &Timing, detail: Option<String>) -> Self {
        let fuel = timing.ran.map_or(0, |(_, fuel)| fuel);
        Self { outcome, metadata: Vec::new(), fuel, nested: timing.nested.clone(), detail }
    }

    /// `None` for an alarm that was not due.
    pub(super) fn of_reply(reply: &Reply) -> Option<Self> {
        let metadata = pb::Outcome::decode(reply.outcome.clone()).ok()?.metadata;
        let end = Self::of_run(outcome(reply)?, &reply.timing, reply.trap_detail.clone());
        Some(Self { metadata, ..end })
    }

    /// The same, in little memory. Two of these are equal if their responses were.
    pub(super) fn shortened(mut self) -> Self {
        let kept = |bytes: &[u8]| match bytes.len() {
            ..=KEPT_BYTES_MAX => Bytes::copy_from_slice(bytes),
            _ => blake3::hash(bytes).as_bytes().to_vec().into(),
        };
        if let Outcome::Ok(response) = &mut self.outcome {
            *response = kept(response);
        }
        self
    }

    fn is_ok(&self) -> bool {
        matches!(self.outcome, Outcome::Ok(_))
    }

    fn has_trapped(&self) -> bool {
        matches!(self.outcome, Outcome::Trap(_))
    }

    /// The fuel of its calls of the method at `path`.
    fn fuel_of(&self, path: &str) -> u64 {
        self.nested.iter().filter(|call| call.method == path).map(|call| call.ran.1).sum()
    }
}

impl Comparer<'_> {
    /// Before each call.
    pub(super) fn watch(&self, bounds: &Bounds) -> Result<(), Unfinished> {
        (bounds.watcher)(Stage::Calling(self.review.score.calls()), false).map_err(Unfinished)
    }

    /// The module that serves `path` in the real state.
    pub(super) fn owner(&self, path: &str) -> Option<String> {
        self.active.registry.resolve(path).map(|(name, ..)| name.to_owned())
    }

    /// For timers that have no counterpart in the active version's entries.
    pub(super) fn compare_own_timers(&mut self, reply: &Reply, index: u64, may_fail: bool) {
        let Some(mut copy) = End::of_reply(reply) else { return };
        // The reply is that of the first timer that fails, and a later one may have trapped.
        if let Some(class) = self.branch.tally().trap.filter(|_| !copy.has_trapped()) {
            copy = End {
                outcome: Outcome::Trap(class),
                detail: self.branch.tally().panic.clone(),
                ..copy
            };
        }

        let is_expected = copy.is_ok() || may_fail && !copy.has_trapped();
        let outcome = if is_expected { copy.outcome.clone() } else { Outcome::Ok(Bytes::new()) };
        let real = End { outcome, ..copy.clone() };
        self.compare(&Pair {
            module: self.candidate.name(),
            method: TIMER,
            index,
            request: None,
            real: &real,
            copy: &copy,
            doubt: None,
            is_logged: true,
        });
    }

    pub(super) fn compare(&mut self, pair: &Pair<'_>) {
        let methods = self.methods_run(pair);
        if let Some(method) = methods.last().filter(|_| pair.is_logged) {
            self.branch.name_last(method);
        }
        match self.judge_answer(pair) {
            Ok(answer) => self.count(pair, &methods, answer),
            Err(gap) => self.leave_out(pair, &methods, gap),
        }
    }

    fn count(&mut self, pair: &Pair<'_>, methods: &[String], answer: Answer) {
        let Pair { real, copy, .. } = pair;
        let Some((last, earlier)) = methods.split_last() else { return };
        // A call that ends early in one version would distort the change in fuel.
        let is_comparable =
            !real.has_trapped() && !copy.has_trapped() && real.is_ok() == copy.is_ok();
        let fuel = |path: &str| match pair.module == self.candidate.name() {
            _ if !is_comparable => [0, 0],
            true => [real.fuel, copy.fuel],
            false => [real.fuel_of(path), copy.fuel_of(path)],
        };

        let score = &mut self.review.score;
        for method in earlier {
            let answer = if answer == Answer::Equal { answer } else { Answer::Different };
            score.count(method, answer, fuel(method));
        }
        score.count(last, answer, fuel(last));
        if real.is_ok() || copy.is_ok() || answer == Answer::Trapped {
            methods.iter().for_each(|method| score.note_success(method));
        }

        match (answer, &copy.outcome) {
            (Answer::Trapped, Outcome::Trap(class)) => {
                self.list_trap(pair, last, *class, TrialFindingKind::Trap);
            }
            (_, Outcome::Trap(_)) => {}
            _ => self.warn_of_fuel(pair),
        }
    }

    fn leave_out(&mut self, pair: &Pair<'_>, methods: &[String], gap: Gap) {
        let Pair { real, copy, .. } = pair;
        let is_own = |call: &Nested| self.active.module.method(&call.method).is_some();
        let is_involved = !methods.is_empty() || real.nested.iter().any(is_own);
        let can_read_writes = is_involved || self.candidate.invokes();
        self.branch.lacks_writes |= pair.is_logged && real.is_ok() && can_read_writes;

        if is_involved {
            self.review.score.note(gap);
        }
        if let (Some(method), Outcome::Trap(class)) = (methods.last(), &copy.outcome)
            && !real.has_trapped()
        {
            self.list_trap(pair, method, *class, TrialFindingKind::ExcusedTrap);
        }
    }

    /// What the candidate has run in a call, each once. A method that has failed is the last one.
    fn methods_run(&self, pair: &Pair<'_>) -> Vec<String> {
        if pair.module == self.candidate.name() {
            return vec![pair.method.into()];
        }

        let own =
            pair.copy.nested.iter().filter(|call| self.candidate.method(&call.method).is_some());
        let last = own.clone().rfind(|call| !call.is_ok).or_else(|| own.clone().next_back());
        let last = last.map(|call| call.method.as_str());
        let earlier: BTreeSet<_> =
            own.map(|call| call.method.as_str()).filter(|method| Some(*method) != last).collect();
        earlier.into_iter().chain(last).map(str::to_owned).collect()
    }

    fn judge_answer(&self, pair: &Pair<'_>) -> Result<Answer, Gap> {
        if self.is_same(pair) {
            return Ok(Answer::Equal);
        }
        if let Some(doubt) = pair.doubt {
            return Err(doubt);
        }

        match pair.copy.outcome {
            Outcome::Refused(Refusal::Backfilling) => Err(Gap::Building),
            Outcome::Refused(Refusal::UnknownMethod | Refusal::NotACommand)
                if pair.module == self.candidate.name() =>
            {
                Err(Gap::Removed)
            }
            Outcome::Refused(_) => Err(Gap::Refused),
            Outcome::Trap(_) if pair.real.has_trapped() => Ok(Answer::Different),
            Outcome::Trap(class) if self.is_own_limit(class, pair.module) => Err(Gap::Limit),
            Outcome::Trap(_) if self.branch.lacks_writes => Err(Gap::FollowUp),
            Outcome::Trap(_) => Ok(Answer::Trapped),
            Outcome::Status(_) if pair.real.is_ok() => Ok(Answer::NewError),
            _ => Ok(Answer::Different),
        }
    }

    fn is_same(&self, pair: &Pair<'_>) -> bool {
        let Pair { real, copy, method, .. } = pair;
        let (Outcome::Ok(old), Outcome::Ok(new)) = (&real.outcome, &copy.outcome) else {
            return real.outcome == copy.outcome && real.metadata == copy.metadata;
        };

        // A map can be encoded in any order.
        let means_the_same = || {
            let output = |served: Option<(_, _, &Method)>| Some(served?.2.descriptor.output());
            let view = self.branch.view();
            replay::message(old, output(self.active.registry.resolve(method)))
                == replay::message(new, output(view.registry().resolve(method)))
        };
        real.metadata == copy.metadata
            && (old == new || old.len().max(new.len()) <= DECODED_BYTES_MAX && means_the_same())
    }

    /// Whether the call might have succeeded with the limits that it has outside a trial.
    fn is_own_limit(&self, class: TrapClass, module: &str) -> bool {
        let view = self.branch.view();
        let may_have_run = |name: &str| {
            name == module
                || name == self.candidate.name()
                || class == TrapClass::OutOfMemory && self.candidate.invokes()
        };
        let mut modules = view.registry().iter().filter(|(name, _)| may_have_run(name));
        modules.any(|(_, active)| exceeds_caps(&view.limits_of(active), class))
    }

    /// A slightly larger request, or a few more rows, would make such a call fail.
    fn warn_of_fuel(&mut self, pair: &Pair<'_>) {
        let view = self.branch.view();
        let Some((name, active, method)) = view.registry().resolve(pair.method) else { return };
        let limits = view.limits_of(active);
        let limit = match method.kind {
            MethodKind::Command => limits.command_fuel,
            MethodKind::Query => limits.query_fuel,
        };

        // A stream gets new fuel with each message.
        let fuel = pair.copy.fuel;
        let is_near = !method.streaming && fuel.saturating_mul(100) > limit * FUEL_PERCENT_MAX;
        let kind = TrialFindingKind::NearFuelLimit;
        if is_near
            && name == self.candidate.name()
            && self.review.score.lists_warning(kind, pair.method)
        {
            let method = pair.method.into();
            let warning = TrialFinding { kind: kind.into(), method, index: pair.index, trap: 0 };
            let request = self.shown_request(pair);
            self.review.score.warn(
                warning,
                request,
                &format!("it has used {fuel} of {limit} fuel"),
            );
        }
    }

    fn list_trap(
        &mut self,
        pair: &Pair<'_>,
        method: &str,
        class: TrapClass,
        kind: TrialFindingKind,
    ) {
        let is_excused = kind == TrialFindingKind::ExcusedTrap;
        let has_room = match is_excused {
            true => self.review.score.lists_warning(kind, method),
            false => self.review.score.lists_trap_of(method),
        };
        if !has_room {
            return;
        }

        let method = method.into();
        let finding =
            TrialFinding { kind: kind.into(), method, index: pair.index, trap: class as u32 };
        let request = self.shown_request(pair);
        let text = pair.copy.detail.clone().unwrap_or_else(|| class.to_string());
        if is_excused {
            return self.review.score.warn(finding, request, &text);
        }
        let timer_of = (pair.method == TIMER).then_some(pair.module);
        self.review.score.find(finding, request, &text, timer_of);
    }

    fn shown_request(&self, pair: &Pair<'_>) -> String {
        pair.request
            .map(|request| self.active.shown_request(pair.method, request))
            .unwrap_or_default()
    }
}

impl ActiveResponses {
    /// A request of the method at `path`, in JSON.
    pub(super) fn shown_request(&self, path: &str, request: &Bytes) -> String {
        if request.len() > DECODED_BYTES_MAX {
            return format!("\"{} bytes\"", request.len());
        }
        let method = self.registry.resolve(path).map(|(_, _, method)| method);
        replay::request(request, method).to_string()
    }
}
