//! Applies entries: entries in, outcomes out.
//!
//! Every entry changes the state, the rolling digest, and `last_applied`. In this order:
//!
//! 1. its index must be the next one;
//! 2. log time moves on to its stamp, never back;
//! 3. old idempotency keys, and uploads that were not activated in time, are deleted, a bounded
//!    number of them;
//! 4. the entry is carried out in an overlay of its own, which is merged if it succeeded and
//!    dropped if not;
//! 5. the digest folds the entry, all writes and the outcome;
//! 6. the proposer gets the reply. The entry is durable in the log of a majority and every replica
//!    computes the same, so the reply need not wait for the end of the batch. Readers do: they wait
//!    for the published index.
//!
//! At the end of a batch, the new state is published, with its progress row.

use std::collections::BTreeSet;
use std::sync::Arc;

use balsa_protocol::command as pb;
use balsa_protocol::limits::SMALL_REPLY_BYTES;
use balsa_protocol::raft::{Entry, entry::Payload};
use bytes::Bytes;
use prost::Message;

use super::digest::Fold;
use super::execute::Job;
use super::sequences::{self, SequenceKey};
use super::sessions::{self, Attempt, KeyLookup, Slot};
use super::versions::Feature;
use super::{StateMachine, View, alarms, effects, footprints, history, settings};
use crate::command::{APPLY_VERSION, Outcome, Refusal, Reply, TrapClass};
use crate::fail_point::FailPoint;
use crate::guest_log;
use crate::policy::Caller;
use crate::storage::keys::Key;
use crate::wasm::{Call, CallResult, Context, HostFault, MethodKind, Module};

/// So many failed streams are remembered. Each matters only until the commands that were logged
/// behind its failure are applied.
const FAILED_STREAMS_MAX: usize = 256;

/// Where the outcome of a command is kept for its retries.
#[expect(clippy::large_enum_variant, reason = "most commands have a key, and need no allocation")]
enum Memory {
    Key(Slot),
    Sequence(Box<sequences::NextCommand>),
}

impl StateMachine {
    /// Applies entries as one batch, until all are applied or the memory for changes is full;
    /// returns how many were. The caller begins a checkpoint if one is due, and continues with the
    /// rest.
    ///
    /// `reply` gets each entry's position and reply, as soon as it is known; then the batch is
    /// published, and before that at each entry whose state was [requested](super::SnapshotAt). An
    /// error is this host's and final: the node must stop.
    pub fn apply(
        &mut self,
        entries: &[Entry],
        reply: &mut dyn FnMut(usize, Reply),
    ) -> Result<usize, HostFault> {
        if entries.is_empty() {
            return Ok(0);
        }

        self.throttle()?;
        self.begin_change()?;
        self.feed.begin();
        let mut applied = 0;

        let reader = self.reader();
        let mut taps = reader.shared.taps.lock();
        if taps.wants_keys() {
            self.feed.written = Some(BTreeSet::new());
        }

        let mut scouts = reader.shared.scouts.commands.window(entries);
        for (position, entry) in entries.iter().enumerate() {
            scouts.advance(|later| reader.scout_of(later));
            let made = self.apply_entry(entry)?;
            taps.feed(entry, &made, &self.view);
            reply(position, self.view.charged(made));
            applied = position + 1;
            let ends = applied == entries.len() || self.is_full();
            if ends || self.shared.requests.is_due(entry.index) {
                self.commit();
            }
            if ends {
                break;
            }
        }

        debug_assert!(self.digests.is_empty(), "the batch has ended with unpublished entries");
        if let Some(written) = self.feed.written.take_if(|_| taps.wants_keys()) {
            taps.feed_keys(&written);
        }
        drop(taps);

        self.end_change();
        self.hurry_if_nearly_full();
        self.sessions.expiring.read_ahead(&reader, self.view.progress.time_ms);
        Ok(applied)
    }

    pub(super) fn apply_entry(&mut self, entry: &Entry) -> Result<Reply, HostFault> {
        // A part of the log must not be taken for all of it, nor a purged log for a new one.
        let last = self.last_applied();
        let got = entry.log_id();
        if !last.map_or(got.index <= 1, |last| got.index == last.index + 1 && got > last) {
            let last = last.map_or("nothing".into(), |id| format!("entry {id}"));
            return Err(HostFault(format!(
                "entry {got} came where the one after {last} was to be applied; a part of the log \
                 is missing or came twice"
            )));
        }

        assert!(!self.txn.has_written(), "entry {got} would take over writes from before it");
        debug_assert!(self.effects.is_empty(), "entry {got} would report effects from before it");
        let mut fold = std::mem::take(&mut self.fold).next(self.view.progress.digest(), entry);
        let time_ms = self.view.progress.time_ms;
        let changed_bytes = self.txn.view().recent_bytes();
        self.budget = None;
        let mut reply = match &entry.payload {
            None => Reply::default(),
            Some(Payload::Membership(membership)) => {
                self.set_membership(entry.log_id(), membership.clone());
                Reply::default()
            }
            Some(Payload::Command(command)) => {
                self.apply_command(entry.index, command, &mut fold)?
            }
        };
        // Otherwise, it is the index of an earlier attempt.
        if reply.index == 0 {
            reply.index = entry.index;
        }
        self.merge(&mut fold)?;
        reply.timing.changed_bytes = self.txn.view().recent_bytes().saturating_sub(changed_bytes);
        reply.effects = std::mem::take(&mut self.effects);
        for event in &reply.effects {
            self.view.guest_log.effect(event, entry.index, self.view.progress.time_ms);
        }
        let progress = &mut self.view.progress;
        assert!(reply.index <= entry.index, "entry {got} has the outcome of a later one");
        assert!(progress.time_ms >= time_ms, "entry {got} has set log time back");
        let digest = fold.finish(progress.time_ms, reply.replayed, &reply.outcome);
        self.fold = fold;
        digest.0[..].clone_into(&mut progress.digest);
        progress.last_applied = Some(entry.log_id());
        self.digests.push((entry.index, digest));
        Ok(reply)
    }

    pub(super) fn apply_command(
        &mut self,
        index: u64,
        command: &Bytes,
        fold: &mut Fold,
    ) -> Result<Reply, HostFault> {
        use pb::command::Kind;
        let malformed =
            |why: &dyn std::fmt::Display| HostFault(format!("entry {index} is malformed: {why}"));

        // Shares the entry's memory: a request may have a megabyte.
        let command = pb::Command::decode(command.clone()).map_err(|error| malformed(&error))?;
        if !(1..=APPLY_VERSION).contains(&command.apply_version) {
            return Err(HostFault(format!(
                "entry {index} needs apply version {}, this balsa knows version {APPLY_VERSION}; \
                 upgrade this node",
                command.apply_version
            )));
        }
        let kind = command.kind.ok_or_else(|| {
            HostFault(format!(
                "entry {index} is of a kind that this balsa does not know; upgrade this node"
            ))
        })?;

        self.use_version(command.apply_version, &command.random, fold)?;
        self.begin_budget(command.budget_bytes);
        self.advance_time(command.time_ms, command.clock_ms, &kind, fold)?;
        let context = <[u8; 32]>::try_from(&command.random[..])
            .map(|random| self.view.context(index, random))
            .map_err(|_| malformed(&"it needs 32 random bytes"));

        match kind {
            Kind::Call(call) => self.apply_call(index, &call, Some(context?), true, fold),
            Kind::BoundedCall(call) => self.apply_call(index, &call, Some(context?), false, fold),
            Kind::Skip(skip) => self.apply_skip(index, skip.command, fold),
            Kind::Alarm(alarm) => self.apply_alarm(&alarm, context?, fold),
            Kind::Answers(answers) => self.apply_answers(answers, Some(context?), fold),
            Kind::ChangeEffects(change) => self.apply_change_effects(&change, Some(context?), fold),
            Kind::EditRows(edit) => self.apply_edit(&edit, context?),
            Kind::Intent(intent) => self.apply_intent(&intent, fold),
            Kind::PauseEffects(pause) => Ok(self.pause_effects(pause.paused)),
            Kind::Activate(activate) => self.apply_activate(&activate, context?),
            Kind::Want(want) => self.apply_want(index, want),
            Kind::Upload(part) => self.apply_upload(&part),
            Kind::Refuse(refuse) => self.apply_refuse(index, refuse),
            Kind::Deactivate(stop) => self.apply_deactivate(index, &stop),
            Kind::Drop(drop) => self.apply_drop(index, &drop),
            Kind::Retry(retry) => self.apply_retry(&retry),
            Kind::TrimKeys(trim) => self.apply_trim(index, &trim),
            Kind::Tick(_) | Kind::UseVersion(_) => Ok(Reply::ok()),
            Kind::SetLimits(set) => Ok(self.apply_limits(set)),
            Kind::SetPolicy(set) => Ok(self.apply_policy(set.policy.unwrap_or_default())),
        }
    }

    /// Ends the encoded command `skipped` as a trap, without running its module.
    fn apply_skip(
        &mut self,
        index: u64,
        skipped: Bytes,
        fold: &mut Fold,
    ) -> Result<Reply, HostFault> {
        use pb::command::Kind;
        match pb::Command::decode(skipped).ok().and_then(|command| command.kind) {
            Some(Kind::Call(call) | Kind::BoundedCall(call)) => {
                return self.apply_call(index, &call, None, true, fold);
            }
            Some(Kind::Alarm(alarm)) => self.skip_alarm(&alarm.module),
            Some(Kind::Activate(activate)) => self.skip_activation(index, &activate)?,
            Some(other) => self.skip_effects(other, fold)?,
            None => {}
        }
        Ok(Reply::with(&Outcome::Trap(TrapClass::Skipped)))
    }

    /// Notes the apply version of an entry, and prepares the state if that version is new.
    fn use_version(
        &mut self,
        version: u32,
        random: &[u8],
        fold: &mut Fold,
    ) -> Result<(), HostFault> {
        let has_evicted_before = self.evicts_sequences();
        self.view.progress.use_version(version);
        if self.evicts_sequences() && !has_evicted_before {
            self.review_sequences()?;
            self.merge(fold)?;
        }

        let progress = &self.view.progress;
        if progress.has(Feature::LateRetries) && progress.fingerprints.is_none() {
            self.begin_lineage(random)?;
        }
        Ok(())
    }

    /// Moves log time, and deletes what is past the window then.
    fn advance_time(
        &mut self,
        stamp_ms: u64,
        clock_ms: u64,
        kind: &pb::command::Kind,
        fold: &mut Fold,
    ) -> Result<(), HostFault> {
        let View { progress, limits, .. } = &mut self.view;
        let before_ms = progress.time_ms;
        self.sessions.advance(progress, limits, stamp_ms, clock_ms);
        progress.count_outage(before_ms);
        if progress.election.is_some() {
            progress.note_election();
        }
        if progress.has(Feature::KeptKeys) && progress.kept.is_none() {
            let has_had_modules = !(self.view.registry.is_empty()
                && history::activations(self.txn.view(), None)?.is_empty());
            self.sessions.begin_keeping(&mut self.txn, &mut self.view.progress, has_had_modules)?;
        }

        let is_tick = matches!(kind, pb::command::Kind::Tick(_));
        self.evict_keys(is_tick)?;
        // The entry that stands for a skipped one has no time.
        if stamp_ms > 0 && self.view.progress.has(Feature::LateRetries) {
            self.note_restore();
        }
        if is_tick || self.view.progress.index().is_multiple_of(sequences::EXPIRY_EVERY) {
            self.expire_sequences()?;
        }
        self.expire_uploads();
        self.merge(fold)
    }

    /// Deletes some idempotency keys and responses that are no longer needed; more in a tick.
    fn evict_keys(&mut self, is_tick: bool) -> Result<(), HostFault> {
        let rows_max =
            if is_tick { sessions::EVICTED_PER_TICK } else { sessions::EVICTED_PER_ENTRY };
        let View { progress, limits, .. } = &mut self.view;
        self.sessions.evict(&mut self.txn, progress, limits, rows_max)?;
        if progress.kept.is_some() {
            self.sessions.advance_kept(progress, limits);
            return self.evict_kept(rows_max).map(drop);
        }

        if let Some(fingerprints) = &mut progress.fingerprints {
            fingerprints.advance(limits, progress.forgotten_before_ms, self.sessions.now_ms());
        }
        if is_tick {
            self.sessions.evict_fingerprints(&mut self.txn, progress, limits)?;
        }
        Ok(())
    }

    /// Refuses a call if an earlier one of its stream has failed: nobody would get its reply.
    fn apply_call(
        &mut self,
        index: u64,
        call: &pb::Call,
        context: Option<Context>,
        may_grow: bool,
        fold: &mut Fold,
    ) -> Result<Reply, HostFault> {
        let stream = call.turn.as_ref().map_or(0, |turn| turn.stream);
        if stream == 0 {
            return self.attempt_call(index, call, context, may_grow, fold);
        }
        if self.view.progress.failed_streams.contains(&stream) {
            return Ok(Reply::refused(Refusal::OutOfTurn, None));
        }

        let reply = self.attempt_call(index, call, context, may_grow, fold)?;
        let outcome = pb::Outcome::decode(reply.outcome.clone()).expect("it was encoded here");
        if !matches!(outcome.kind, Some(pb::outcome::Kind::Ok(_))) {
            let failed = &mut self.view.progress.failed_streams;
            debug_assert!(!failed.contains(&stream), "stream {stream} went on after a failure");
            if failed.len() == FAILED_STREAMS_MAX {
                failed.remove(0);
            }
            failed.push(stream);
        }
        Ok(reply)
    }

    /// Without `context` the call is skipped: it is remembered as trapped, and the module does not
    /// run.
    fn attempt_call(
        &mut self,
        index: u64,
        call: &pb::Call,
        context: Option<Context>,
        may_grow: bool,
        fold: &mut Fold,
    ) -> Result<Reply, HostFault> {
        let registry = self.view.registry.clone();
        let Some((name, active, method)) = registry.resolve(&call.method) else {
            return Ok(Reply::refused(Refusal::UnknownMethod, None));
        };
        if method.kind != MethodKind::Command {
            return Ok(Reply::refused(Refusal::NotACommand, None));
        }
        let caller = Caller { name: &call.caller, claims: &call.claims, metadata: "" };
        if !self.view.admits(caller, method) {
            return Ok(Reply::refused(Refusal::NotAllowed, None));
        }

        let has_sequences = self.view.progress.has(Feature::Sequences);
        let lookup = match SequenceKey::parse(&call.key).filter(|_| has_sequences) {
            // The real state has decided that the call runs. A fork on disk lacks keys and sequences.
            _ if self.is_fork() => None,
            Some(SequenceKey { id, place: None }) => return self.open_sequence(index, caller, id),
            Some(SequenceKey { id, place: Some(place) }) => {
                Some(self.check_turn(name, call, id, place)?)
            }
            None if call.key.is_empty() => None,
            None if self.view.progress.kept.is_some() && !call.has_key_of_node => {
                let (View { progress, limits, .. }, key) = (&self.view, &call.key);
                let attempt = Attempt::of(name, call, key);
                Some(self.sessions.check_kept(&self.txn, progress, limits, &attempt, call)?)
            }
            None => Some(self.check_plain_key(name, call, &call.key)?),
        };
        let (slot, ran_at) = match lookup {
            None => (None, None),
            Some(KeyLookup::New(slot)) => {
                let slot = slot.received_at(call.received_ms);
                if let Some(refusal) = slot.why_too_late(&self.view.progress) {
                    return Ok(Reply::refused(refusal, None));
                }
                (Some(Memory::Key(slot)), None)
            }
            Some(KeyLookup::InTurn(turn)) => (Some(Memory::Sequence(turn)), None),
            Some(KeyLookup::Again(first)) => (None, Some(first)),
            Some(KeyLookup::Replay(row)) => return Ok(replay(row)),
            Some(KeyLookup::Refused(refusal)) => return Ok(Reply::refused(refusal, None)),
        };

        // An expired session that is replaced was deleted. That stays, also if the call fails.
        self.merge(fold)?;
        let Some(context) = context else {
            let skipped = &Outcome::Trap(TrapClass::Skipped);
            return self.remember(slot, index, skipped.into(), None);
        };

        if self.view.is_backfilling(name) {
            return Ok(Reply::refused(Refusal::Backfilling, None));
        }
        if active.module.misses_any(&call.metadata) {
            return Ok(Reply::refused(Refusal::LacksMetadata, None));
        }

        let limits = self.view.limits_of(active);
        let progress = &self.view.progress;
        let cause = match &slot {
            _ if !active.module.leads_to_effects() => None,
            Some(Memory::Key(slot)) => slot.cause(progress),
            None if self.is_fork() => Attempt::of(name, call, &call.key).cause(progress),
            _ => None,
        };
        let run = Call {
            cause,
            caller: self.view.policy.caller(caller),
            claims: call.claims.clone(),
            metadata: call.metadata.clone(),
            ..Call::new(method, call.request.clone(), context, &limits)
        };
        let job = Job {
            ran_before: ran_at.is_some(),
            has_opaque_key: run.cause.is_some()
                && matches!(&slot, Some(Memory::Key(slot)) if slot.made_ms().is_none()),
            traceparent: &call.traceparent,
            ..Job::new(name, active, &method.path, may_grow)
        };

        debug_assert!(!self.txn.has_written(), "a failed call would undo writes of the host");
        let result = self.execute(job, run)?;
        if let Some(observe) = &self.feed.call_observer {
            observe(call, &active.module, &self.txn);
        }

        let timing = result.timing();
        let reply = match result.outcome {
            // The command's key is not used up, so that a retry runs again.
            Outcome::Refused(refusal) => Reply::refused(refusal, result.trap_detail),
            _ => {
                let outcome = pb::Outcome { metadata: result.metadata, ..(&result.outcome).into() };
                let reply = self.remember(slot, index, outcome, result.trap_detail)?;
                // A command that ran again only for its reply keeps its place in its stream.
                let keeps_place = call.turn.is_some() && matches!(result.outcome, Outcome::Ok(_));
                Reply { index: ran_at.filter(|_| keeps_place).unwrap_or(0), ..reply }
            }
        };
        Ok(Reply { timing, ..reply })
    }

    /// Looks for `call` under `key` in the table of the window.
    pub(super) fn check_plain_key(
        &mut self,
        module: &str,
        call: &pb::Call,
        key: &str,
    ) -> Result<KeyLookup, HostFault> {
        let attempt = Attempt::of(module, call, key);
        let View { progress, limits, .. } = &mut self.view;
        self.sessions.check(&mut self.txn, progress, limits, &attempt)
    }

    /// Runs a module on its state. Its writes, and its alarm, are left in the overlay if it
    /// succeeded.
    pub(super) fn run(
        &mut self,
        name: &str,
        method: &str,
        module: &Module,
        mut call: Call,
    ) -> Result<CallResult, HostFault> {
        let Context { index, time_ms, .. } = call.context;
        if module.takes_alarms() && self.view.progress.has(Feature::Tasks) {
            call.situation.alarm_ms = Some(self.view.alarm_ms(&self.txn, name)?);
        }

        let mut state = self.txn.lend(name);
        state.trail = footprints::trail_for(&self.view.progress, module, &call);
        let Call { export, is_batch, .. } = call;
        let mut result = module.call(call, state)?;

        let call = guest_log::Call { module: name, method, index, time_ms, is_replicated: true };
        // A batch is logged only once its writes are sure to stay.
        if !is_batch {
            self.view.guest_log.finished(call, &result);
        }

        self.txn.take_back(&mut *result.state);
        if !matches!(result.outcome, Outcome::Ok(_)) {
            self.txn.roll_back();
            return Ok(result);
        }

        if let Some(time_ms) = result.written.alarm {
            self.view.set_alarm(&mut self.txn, name, time_ms)?;
        }
        if let Some(token) = &result.written.backfill {
            self.set_backfill(name, token.clone())?;
        }
        self.record_footprints(name, module, export, &mut result)?;
        Ok(result)
    }

    /// Remembers the outcome for a retry if the client gave a key. Undoes the command if there is
    /// no room for it.
    fn remember(
        &mut self,
        memory: Option<Memory>,
        index: u64,
        outcome: pb::Outcome,
        trap_detail: Option<String>,
    ) -> Result<Reply, HostFault> {
        let reply =
            Reply { outcome: outcome.encode_to_vec().into(), trap_detail, ..Reply::default() };
        let is_kept = match memory {
            None => true,
            Some(Memory::Sequence(turn)) => self.take_turn(*turn, index, outcome)?,
            Some(Memory::Key(slot)) => {
                let slot = if FailPoint::UncountedReplies.is_on() {
                    slot
                } else {
                    slot.within(self.room()?)
                };
                let View { progress, limits, .. } = &mut self.view;
                self.sessions.remember(&mut self.txn, progress, limits, slot, index, outcome)?
            }
        };
        if is_kept {
            return Ok(reply);
        }

        self.txn.roll_back();
        let is_small = reply.outcome.len() <= SMALL_REPLY_BYTES;
        let refusal = if is_small { Refusal::KeysFull } else { Refusal::ReplyTooLarge };
        Ok(Reply::refused(refusal, self.budget.map(|_| "a member's disk is full".into())))
    }

    fn apply_limits(&mut self, set: pb::SetLimits) -> Reply {
        self.view.limits = settings::clamp(set.limits.unwrap_or_default().into());
        self.view.progress.has_fixed_keys = set.has_fixed_keys;
        sessions::change_window(&mut self.view.progress, &self.view.limits);
        self.txn.put(Key::Limits.encode(), settings::encode(self.view.limits));
        Reply::ok()
    }

    fn apply_policy(&mut self, mut policy: pb::Policy) -> Reply {
        policy.closed |= self.view.policy.is_closed();
        self.txn.put(Key::Policy.encode(), policy.encode_to_vec());
        self.view.policy = Arc::new(policy.into());
        Reply::ok()
    }

    /// Merges the command's writes into the state and the digest.
    pub(super) fn merge(&mut self, fold: &mut Fold) -> Result<(), HostFault> {
        self.spend()?;
        let alarms = &mut self.view.alarms;
        let feed = &mut self.feed;
        self.txn.merge(|key, value| {
            fold.write(key, value);
            feed.changes.add(key);
            if let Some(written) = &mut feed.written {
                written.insert(key.to_vec());
            }
            alarms::note(alarms, key, value);
            effects::note(&mut self.view.outboxes, &mut self.effects, key, value);
        });
        Ok(())
    }

    /// Adds the progress of the batch to the state, and publishes it.
    pub(super) fn commit(&mut self) {
        self.txn.put(Key::Progress.encode(), self.view.progress.encode_to_vec());
        self.txn.merge(|_, _| ());
        self.sessions.write_back(&mut self.txn, &self.view.progress);
        self.publish();
    }

    pub(super) fn publish(&mut self) {
        debug_assert!(!self.txn.has_written(), "readers would see a part of an entry");
        debug_assert!(self.sessions.is_written_back(), "readers would miss idempotency keys");
        debug_assert!(
            self.digests.last().is_none_or(|(index, _)| *index == self.view.index()),
            "the last digest is not of the published entry"
        );

        self.view.state = self.txn.view().clone();
        let view = Arc::new(self.view.clone());
        self.shared.view.store(view.clone());
        self.shared.recent.lock().extend(self.digests.drain(..));
        self.feed.publish(&view);
        // After the view is stored: readers that wait for this index then read it.
        (self.shared.on_publish)(&view);
        self.shared.requests.answer(&view);
    }
}

/// The stored outcome of an earlier attempt.
fn replay(row: pb::Session) -> Reply {
    let outcome = row.outcome.unwrap_or_default().encode_to_vec().into();
    Reply { index: row.index, outcome, replayed: true, ..Reply::default() }
}
