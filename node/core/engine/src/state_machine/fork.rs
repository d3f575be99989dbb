//! A second state machine, which continues from a view of the real one to try a new version.
//!
//! A fork applies entries with the code of the real state machine, so it misses none of its rules.
//! Making one takes no time, and the real state goes on changing meanwhile. A fork leaves no trace:
//! it has its own rows, nobody sends its effects, and no log or metric sees its calls. It runs each
//! call, and takes from an idempotency key only the keys of the call's effects.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::{Entry, entry::Payload};
use balsa_sdk::abi::Work;
use prost::Message;

use super::digest::Fold;
use super::fork_file::{Backing, ScratchFiles};
use super::{StateMachine, View, sdk_rows};
use crate::command::Reply;
use crate::guest_log::{GuestLog, Tally};
use crate::storage::{OwnedRow, Txn};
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
    pub tally: Tally,
    /// The stored keys that the last entry has written or deleted.
    pub written: BTreeSet<Vec<u8>>,
    /// Its own commands run at the index and the time of the last entry, and its effects wait. So
    /// it can [replay](Self::replay) the real entries that follow, with the answers to effects.
    pub keeps_index: bool,
}

impl Fork {
    /// Without `files`, all changes stay in memory. The calls of an urgent fork wait for no other.
    pub fn of(
        real: &View,
        candidate: &Module,
        is_urgent: bool,
        files: Option<ScratchFiles>,
    ) -> Result<Self, HostFault> {
        let engine = candidate.rehearsal_engine(is_urgent);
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
            written: BTreeSet::new(),
            keeps_index: false,
        })
    }

    /// Another fork, which continues from an earlier state of this one, in memory.
    pub fn at(&self, earlier: &View) -> Result<Self, HostFault> {
        let engine = self.machine.engine.clone();
        let on_publish = Arc::new(|_: &View| ());
        Ok(Self {
            machine: StateMachine::without_directory(engine, earlier.clone(), on_publish)?,
            candidate: self.candidate.clone(),
            backing: Backing::default(),
            tally: Tally::default(),
            written: BTreeSet::new(),
            keeps_index: self.keeps_index,
        })
    }

    /// The name of the candidate.
    pub fn name(&self) -> &str {
        self.candidate.name()
    }

    /// Gives all further calls the caps of a trial.
    pub fn cap_calls(&self) {
        self.machine.engine.cap_calls();
    }

    /// Whether the lines that modules log go to this program's log, as in a dry run.
    pub fn show_logs(&self, shows: bool) {
        self.machine.view.guest_log.unmute(shows);
    }

    /// The rows after the last entry.
    pub fn rows(&self) -> Txn {
        Txn::new(self.view().state().clone())
    }

    /// Lets log time pass as on an idle cluster, so that the next entry sees no outage.
    pub fn idle_until(&mut self, time_ms: u64) {
        self.machine.idle_until(0, time_ms);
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
    pub fn replay(&mut self, entry: &Entry) -> Result<Reply, HostFault> {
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
        let (reply, written) = self.machine.with_written(apply);
        self.written = written;

        self.tally = self.machine.view.take_tally();
        self.backing.note(&self.tally);
        reply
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
    pub fn activate_untried(&mut self, activate: &pb::Activate) -> Result<Reply, HostFault> {
        self.deviating(Deviation::UntriedSteps, |fork| fork.activate(activate))
    }

    /// Runs the candidate's alarm, or the next steps of its backfill.
    pub fn ring(&mut self) -> Result<Reply, HostFault> {
        self.log(Kind::Alarm(pb::Alarm { module: self.candidate.name().into(), bounded: false }))
    }

    /// Replaces the row `name` of `balsa.work`, and runs one step of it before all other tasks.
    pub fn step_work(&mut self, name: &str, work: Work) -> Result<Reply, HostFault> {
        let StateMachine { view, txn, .. } = &mut self.machine;
        let module = self.candidate.name();
        // The earliest task runs first.
        sdk_rows::set_work(txn, module, name, &Work { time_ms: 0, ..work });
        // Cancelling the alarm also forgets its earlier failures, and their delay.
        view.set_alarm(txn, module, 0)?;
        view.set_alarm(txn, module, 1)?;
        self.machine.merge_unlogged()?;

        self.deviating(Deviation::OneTask, Self::ring)
    }

    /// Replaces that row by one whose next step is never due.
    pub fn suspend_work(&mut self, name: &str, work: Work) -> Result<(), HostFault> {
        let work = Work { time_ms: u64::MAX, ..work };
        sdk_rows::set_work(&mut self.machine.txn, self.candidate.name(), name, &work);
        self.publish_unlogged()
    }

    /// Gives each of these stored keys a value, or deletes it.
    pub fn put_rows(&mut self, rows: impl IntoIterator<Item = OwnedRow>) -> Result<(), HostFault> {
        for (key, value) in rows {
            match value {
                Some(value) => self.machine.txn.put(key, value),
                None => self.machine.txn.delete(key),
            }
        }
        self.publish_unlogged()
    }

    pub(super) fn publish_unlogged(&mut self) -> Result<(), HostFault> {
        self.machine.merge_unlogged()?;
        self.machine.publish();
        Ok(())
    }

    /// Changes the quota of the candidate, which must be active.
    pub fn set_quota(&mut self, max_bytes: u64) {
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
    fn without_trace(&self, engine: &Engine) -> Self {
        Self {
            registry: Arc::new(self.registry.in_rehearsal(engine)),
            guest_log: Arc::new(GuestLog::muted()),
            ..self.clone()
        }
    }

    /// The state of a fork, whose queries get the node of `real`, and all the same random bytes.
    pub fn in_place_of(&self, real: &Self) -> Self {
        let mut view = Self { surroundings: real.surroundings.clone(), ..self.clone() };
        view.progress.digest.fill(0);
        view
    }

    /// The calls that have left no trace, since this was last called.
    pub fn take_tally(&self) -> Tally {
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
