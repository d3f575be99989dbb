//! A second state machine, which continues from a view of the real one to try a new version.
//!
//! A fork applies entries with the code of the real state machine, so it misses none of its rules.
//! Making one takes no time, and the real state goes on changing meanwhile. A fork leaves no trace:
//! it has its own rows, nobody sends its effects, and no log or metric sees its calls.

use std::fmt;
use std::sync::Arc;

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::ids::Digest;
use balsa_protocol::raft::{Entry, entry::Payload};
use balsa_sdk::abi::Work;
use prost::Message;

use super::digest::Fold;
use super::fork_file::{Backing, ScratchFiles};
use super::{StateMachine, View, sdk_rows};
use crate::command::Reply;
use crate::guest_log::{GuestLog, Tally};
use crate::rehearsal::replay::is_about_versions;
use crate::storage::keys;
use crate::wasm::{Engine, HostFault, Module};

/// How an entry of a fork differs from that of a log, so that a rehearsal learns more from it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Deviation {
    /// An activation does not try the first steps of its backfill.
    UntriedSteps,
    /// An alarm ends after one task.
    OneTask,
}

/// A copy of a state, on which a candidate can be activated and called.
pub struct Fork {
    pub(super) machine: StateMachine,
    pub(super) candidate: Module,
    pub(super) backing: Backing,
    /// The calls of the last entry.
    pub(crate) tally: Tally,
    /// Its own commands run at the index and the time of the last entry, and its effects wait. So
    /// it can [replay](Self::replay) the real entries that follow, with the answers to effects.
    pub(crate) keeps_index: bool,
}

impl Fork {
    /// Without `files`, all changes stay in memory.
    pub fn of(
        real: &View,
        candidate: &Module,
        is_rollback: bool,
        files: Option<ScratchFiles>,
    ) -> Result<Self, HostFault> {
        let engine = candidate.rehearsal_engine(is_rollback);
        let view = View {
            state: real.state.fork(),
            surroundings: Arc::default(),
            ..real.without_trace(&engine)
        };
        Ok(Self {
            machine: StateMachine::without_directory(engine, view, Arc::new(|_: &View| ()))?,
            candidate: candidate.clone(),
            backing: Backing::new(files),
            tally: Tally::default(),
            keeps_index: false,
        })
    }

    /// Another fork, which continues from an earlier state of this one, in memory.
    pub(crate) fn at(&self, earlier: &View) -> Result<Self, HostFault> {
        let (engine, on_publish) = (self.machine.engine.clone(), Arc::new(|_: &View| ()));
        Ok(Self {
            machine: StateMachine::without_directory(engine, earlier.clone(), on_publish)?,
            candidate: self.candidate.clone(),
            backing: Backing::default(),
            tally: Tally::default(),
            keeps_index: self.keeps_index,
        })
    }

    /// The name of the candidate.
    pub(crate) fn name(&self) -> &str {
        self.candidate.name()
    }

    /// Gives all further calls the caps of a trial.
    pub(crate) fn cap_calls(&self) {
        self.machine.engine.cap_calls();
    }

    /// Whether the candidate has changed its data, and not only the rows about its versions.
    pub(crate) fn has_changed_rows(&self) -> bool {
        let prefix = keys::state_prefix(self.name());
        let is_data = |key: &[u8]| key.starts_with(&prefix) && !is_about_versions(key);
        self.is_on_disk() || self.machine.txn.view().has_recent_change(is_data)
    }

    /// The state after the last entry, for queries.
    pub fn view(&self) -> Arc<View> {
        self.machine.reader().view()
    }

    /// Applies a command as the next entry. Its effects count as sent, and get no answers.
    pub fn apply(&mut self, command: &pb::Command) -> Result<Reply, HostFault> {
        let command = command.encode_to_vec().into();
        if self.keeps_index {
            return self.tallied(|machine| machine.run_aside(&command));
        }

        let last = self.machine.last_applied().unwrap_or_default();
        let payload = Some(Payload::Command(command));
        self.replay(&Entry { term: last.term, index: last.index + 1, payload })
    }

    /// Applies the next entry.
    pub(crate) fn replay(&mut self, entry: &Entry) -> Result<Reply, HostFault> {
        let keeps_effects = self.keeps_index;
        self.tallied(|machine| {
            machine.begin_change()?;
            machine.feed.begin();
            let reply = machine.apply_entry(entry)?;
            if !keeps_effects {
                machine.forget_asked(&reply.effects)?;
                machine.merge_unlogged()?;
            }
            machine.commit();
            machine.end_change();
            Ok(reply)
        })
    }

    fn tallied(
        &mut self,
        apply: impl FnOnce(&mut StateMachine) -> Result<Reply, HostFault>,
    ) -> Result<Reply, HostFault> {
        // Queries may have run since the last entry.
        self.machine.view.take_tally();
        let reply = apply(&mut self.machine)?;

        self.tally = self.machine.view.take_tally();
        self.backing.note(&self.tally);
        Ok(reply)
    }

    /// Applies the command that a leader would log next.
    pub fn log(&mut self, kind: Kind) -> Result<Reply, HostFault> {
        let progress = self.machine.progress();
        // A step may wait for a time. But real entries that follow are to keep their times.
        let is_waiting = self.tally.steps > 0 && self.tally.written_bytes == 0;
        let passed_ms = u64::from(is_waiting || !self.keeps_index);
        let command = pb::Command {
            apply_version: progress.next_entry_version(),
            time_ms: progress.time_ms + passed_ms,
            random: progress.digest().0.to_vec().into(),
            kind: Some(kind),
            ..pb::Command::default()
        };
        self.apply(&command)
    }

    /// Activates the candidate. It counts as uploaded, since its bytes would only take memory.
    /// Other modules that have its services stop first: whether they may is for the leader's check.
    pub fn activate(&mut self, activate: &pb::Activate) -> Result<Reply, HostFault> {
        let rivals = self.machine.view.registry.rivals(&activate.name, &self.candidate);
        for (name, expected_generation) in rivals {
            let stop = pb::Deactivate { name, expected_generation, ..pb::Deactivate::default() };
            self.log(Kind::Deactivate(stop))?;
        }

        let hash = self.candidate.hash();
        let size = self.candidate.size() as u64;
        let time_ms = self.machine.progress().time_ms;
        let upload = pb::Uploaded { hash: hash.0.to_vec().into(), size, received: size, time_ms };
        self.machine.uploads.insert(hash, upload);
        self.log(Kind::Activate(activate.clone()))
    }

    /// Activates the candidate without trying the first steps. If one of those fails later, the
    /// state shows at which row.
    pub(crate) fn activate_untried(&mut self, activate: &pb::Activate) -> Result<Reply, HostFault> {
        self.deviating(Deviation::UntriedSteps, |fork| fork.activate(activate))
    }

    /// Runs the candidate's alarm, or the next steps of its backfill.
    pub(crate) fn ring(&mut self) -> Result<Reply, HostFault> {
        self.log(Kind::Alarm(pb::Alarm { module: self.candidate.name().into(), bounded: false }))
    }

    /// Runs one step of the check of an index, before all timers and other work.
    pub(crate) fn step_check(&mut self, index: &str, check: Work) -> Result<Reply, HostFault> {
        let StateMachine { view, txn, .. } = &mut self.machine;
        let name = self.candidate.name();
        // The earliest task runs first.
        sdk_rows::set_check(txn, name, index, &Work { time_ms: 0, ..check });
        // Cancelling the alarm also forgets its earlier failures, and their delay.
        view.set_alarm(txn, name, 0)?;
        view.set_alarm(txn, name, 1)?;
        self.machine.merge_unlogged()?;

        self.deviating(Deviation::OneTask, Self::ring)
    }

    /// Changes the quota of the candidate, which must be active.
    pub(crate) fn set_quota(&mut self, max_bytes: u64) {
        Arc::make_mut(&mut self.machine.view.registry).set_quota(self.candidate.name(), max_bytes);
        self.machine.publish();
    }

    fn deviating<T>(&mut self, deviation: Deviation, work: impl FnOnce(&mut Self) -> T) -> T {
        self.machine.deviation = Some(deviation);
        let done = work(self);
        self.machine.deviation = None;
        done
    }
}

impl View {
    /// The same state, whose calls belong to the rehearsal with this engine, and leave no trace.
    pub(crate) fn without_trace(&self, engine: &Engine) -> Self {
        Self {
            registry: Arc::new(self.registry.in_rehearsal(engine)),
            guest_log: Arc::new(GuestLog::muted()),
            ..self.clone()
        }
    }

    /// The state of a fork, whose queries get the node of `real`, and `digest` as random bytes.
    pub(crate) fn in_place_of(&self, real: &Self, digest: Digest) -> Self {
        let mut view = Self { surroundings: real.surroundings.clone(), ..self.clone() };
        view.progress.digest = digest.0.to_vec();
        view
    }

    /// The calls that have left no trace, since this was last called.
    pub(crate) fn take_tally(&self) -> Tally {
        self.guest_log.take_tally()
    }
}

impl StateMachine {
    /// Merges writes that belong to no entry, and so to no digest.
    fn merge_unlogged(&mut self) -> Result<(), HostFault> {
        self.merge(&mut Fold::begin(self.view.progress.digest(), &Entry::default()))
    }
}

impl fmt::Debug for Fork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fork").field("machine", &self.machine).finish_non_exhaustive()
    }
}
