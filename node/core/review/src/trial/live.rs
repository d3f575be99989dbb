//! Runs the entries that followed the copied state, and compares with the real replies.

use balsa_engine::command::{Outcome, Refusal, Reply, TrapClass};
use balsa_engine::state_machine::{EffectEvent, Fate, Tapped};
use balsa_engine::wasm::{HostFault, Module};
use balsa_protocol::command::{self as pb, command::Kind};
use bytes::Bytes;

use super::TRAPS_ENOUGH;
use super::compare::{Comparer, End, Pair};
use crate::Bounds;
use crate::rehearsal::Unfinished;
use crate::replay::{self, ANSWERS, TIMER, has_succeeded, outcome};
use crate::score::Gap;

impl Comparer<'_> {
    pub(super) fn try_entries(
        &mut self,
        entries: &[Tapped],
        bounds: &Bounds,
    ) -> Result<(), Unfinished> {
        for real in entries {
            if self.review.score.traps() >= TRAPS_ENOUGH {
                break;
            }
            self.watch(bounds)?;
            self.branch.expect_room()?;

            let command = replay::command_of(&real.entry);
            let changes_a_module =
                command.kind.as_ref().is_some_and(|it| self.changes_a_module(it));
            if changes_a_module && has_succeeded(&real.reply) {
                return Err(Unfinished("a module has changed".into()));
            }
            self.try_entry(real, command)?;
        }
        Ok(())
    }

    fn try_entry(&mut self, real: &Tapped, mut command: pb::Command) -> Result<(), HostFault> {
        let lacks_metadata =
            command.kind.as_mut().is_some_and(|kind| self.adapt(kind, &real.reply));
        let entry = match &command.kind {
            Some(_) => replay::entry_with(&real.entry, &command),
            None => real.entry.clone(),
        };
        let copy = self.branch.apply(Some(entry))?;

        match &command.kind {
            Some(Kind::Call(call) | Kind::BoundedCall(call)) => {
                self.compare_call(call, real, &copy, lacks_metadata);
            }
            Some(Kind::Alarm(alarm)) => self.compare_timers(&alarm.module, real, &copy),
            Some(Kind::Answers(_) | Kind::ChangeEffects(_)) => self.compare_handlers(real, &copy),
            Some(Kind::EditRows(_)) => {
                self.branch.lacks_writes |= has_succeeded(&real.reply) && !has_succeeded(&copy);
            }
            _ => {}
        }

        // If the real alarm is due too, the log has an entry for it.
        if !real.is_due && self.branch.may_ring() {
            let reply = self.branch.apply(None)?;
            self.compare_own_timers(&reply, real.entry.index, self.active.has_failing_timer);
        }
        Ok(())
    }

    /// Whether a command changes code or settings that the candidate depends on. The leader also
    /// logs an activation that changes nothing, for example when an earlier file comes back.
    fn changes_a_module(&self, kind: &Kind) -> bool {
        let registry = &self.active.registry;
        match kind {
            Kind::Activate(new) => {
                let is_same = registry.row(&new.name).is_some_and(|old| {
                    old.serving() == pb::Serving::Serving
                        && old.hash == new.hash
                        && old.limits == new.limits
                        && old.config == new.config
                });
                !is_same && self.depends_on(&new.name)
            }
            Kind::Deactivate(stop) => {
                registry.get(&stop.name).is_some() && self.depends_on(&stop.name)
            }
            _ => false,
        }
    }

    /// Whether the entries of a module can make a difference to the candidate.
    fn depends_on(&self, module: &str) -> bool {
        module == self.candidate.name()
            || self.candidate.invokes()
            || self.active.registry.modules().any(Module::invokes)
    }

    /// Makes a real command one for the copy. Returns whether it lacks metadata there.
    fn adapt(&self, kind: &mut Kind, real: &Reply) -> bool {
        let registry = &self.active.registry;
        let copy = self.branch.view();
        // A retry that was answered from memory has not run, and a refusal has left nothing.
        let has_run = real.timing.ran.is_some()
            && !real.replayed
            && !matches!(outcome(real), Some(Outcome::Refused(_)));

        match kind {
            Kind::Call(call) | Kind::BoundedCall(call)
                if has_run
                    && self.owner(&call.method).is_some_and(|name| self.depends_on(&name)) =>
            {
                // The real state has decided that it runs.
                call.turn = None;
                return replay::adapt_metadata(&call.method, &mut call.metadata, registry, &copy);
            }
            Kind::EditRows(edit) if has_run && self.depends_on(&edit.module) => {
                replay::adapt_edit(edit, registry, &copy);
            }
            Kind::Answers(answers) => self.branch.effects.adapt(answers),
            Kind::Alarm(alarm) if self.depends_on(&alarm.module) => {}
            Kind::ChangeEffects(_)
            | Kind::PauseEffects(_)
            | Kind::SetLimits(_)
            | Kind::SetPolicy(_)
            | Kind::Tick(_) => {}
            // Only the index and the time of the entry are left.
            _ => *kind = Kind::UseVersion(pb::UseVersion::default()),
        }
        false
    }

    fn compare_call(&mut self, call: &pb::Call, real: &Tapped, copy: &Reply, lacks_metadata: bool) {
        let Some(module) = self.owner(&call.method) else { return };
        let Some((old, new)) = End::of_reply(&real.reply).zip(End::of_reply(copy)) else { return };
        self.compare(&Pair {
            module: &module,
            method: &call.method,
            index: real.entry.index,
            request: Some(&call.request),
            real: &old,
            copy: &new,
            doubt: lacks_metadata.then_some(Gap::Metadata),
            is_logged: true,
        });
    }

    /// One entry runs many timers, and its reply is that of the first one that fails.
    fn compare_timers(&mut self, module: &str, real: &Tapped, copy: &Reply) {
        let index = real.entry.index;
        match End::of_reply(&real.reply).zip(End::of_reply(copy)) {
            Some((old, new)) => self.compare(&Pair {
                module,
                method: TIMER,
                index,
                request: None,
                real: &old,
                copy: &new,
                doubt: None,
                is_logged: true,
            }),
            None if module == self.candidate.name() => {
                self.compare_own_timers(copy, index, self.active.has_failing_timer);
            }
            None => {}
        }
    }

    fn compare_handlers(&mut self, real: &Tapped, copy: &Reply) {
        let has_run = |event: &&EffectEvent| event.timing.ran.is_some() && event.fate != Fate::Held;
        let mut others: Vec<_> = copy.effects.iter().filter(|it| it.fate != Fate::Asked).collect();
        let trap = self.branch.tally().trap;

        for old in real.reply.effects.iter().filter(has_run) {
            // The handler of another request would misread the answer.
            let is_same = |new: &&EffectEvent| request_of(old) == request_of(new);
            let new = others.iter().position(is_same).map(|at| others.remove(at));

            let unrun =
                || End::of_run(Outcome::Refused(Refusal::UnknownMethod), &<_>::default(), None);
            self.compare(&Pair {
                module: &old.effect.module,
                method: ANSWERS,
                index: real.entry.index,
                request: None,
                real: &end_of_handler(old, Some(TrapClass::Unreachable)),
                copy: &new.map_or_else(unrun, |new| end_of_handler(new, trap)),
                doubt: new.is_none().then_some(Gap::Effect),
                is_logged: true,
            });
        }
    }
}

/// What an effect has asked for, as far as its event tells.
fn request_of(event: &EffectEvent) -> [&String; 5] {
    let pb::Effect { module, target, key, method, path, .. } = &event.effect;
    [module, target, key, method, path]
}

/// An event has no outcome, but only a trap and a refusal have a text.
fn end_of_handler(event: &EffectEvent, trap: Option<TrapClass>) -> End {
    let outcome = match (event.fate, trap.filter(|_| event.detail.is_some())) {
        (Fate::Held, _) => Outcome::Refused(Refusal::CalleeMissing),
        (Fate::Failed, Some(class)) => Outcome::Trap(class),
        (Fate::Failed, None) => Outcome::Status(pb::Status::default()),
        _ => Outcome::Ok(Bytes::new()),
    };
    End::of_run(outcome, &event.timing, event.detail.clone())
}
