//! Implements openraft's `RaftStateMachine` by queueing entries for the apply thread.
//!
//! The apply thread owns the [`StateMachine`]. It applies entries, replies to their proposers, and
//! publishes the new state. So modules never block openraft, which runs on the async runtime.
//! Checkpoints are written on another thread, so that modules do not wait for the disk.
//!
//! openraft considers an entry applied when it is queued. Reads, readiness and status use the
//! *published* index instead.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc as blocking;
use std::thread;
use std::time::Instant;

use balsa_engine::command::{Reply, Timing};
use balsa_engine::fail_point::FailPoint;
use balsa_engine::marks::Event;
use balsa_engine::measure::Stopwatch;
use balsa_engine::state_machine::StateMachine;
use balsa_engine::wasm::{self, HostFault};
use balsa_protocol::raft as pb;
use futures::{Stream, TryStreamExt};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::{mpsc, oneshot};

use super::codec::{ToPb, ToRaft};
use super::invariants::assert_membership_follows;
use super::snapshot::SnapshotData;
use super::types::{LogId, StoredMembership, TypeConfig, command_of, trace_of};
use crate::deliver::{Deliver, Group};
use crate::fatal::Fatal;
use crate::log_store::LogHandle;
use balsa_telemetry::measure::ApplyMeter;
use balsa_telemetry::traces::Traces;

/// Jobs in the queue: one being executed, the others ready.
const QUEUE: usize = 4;
/// Entries of a job.
const JOB_ENTRIES_MAX: usize = 1024;
/// Bytes of its commands. Only the last one may exceed this.
const JOB_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Committed entries, each with the channel to its proposer if it was proposed here.
type Batch = Vec<EntryResponder<TypeConfig>>;
type SnapshotMeta = SnapshotMetaOf<TypeConfig>;
type Snapshot = SnapshotOf<TypeConfig, SnapshotData>;

type Work = Box<dyn FnOnce(&mut ApplyThread) -> Result<(), HostFault> + Send>;

/// For the thread that writes checkpoints.
type Write = Box<dyn FnOnce() + Send>;

enum Job {
    Apply(Batch),
    Run(Work),
    Stop(oneshot::Sender<()>),
}

/// Sends jobs to the apply thread.
#[derive(Debug, Clone)]
pub struct Applier {
    jobs: mpsc::Sender<Job>,
    log: LogHandle,
    /// The state of the last checkpoint, from which openraft continues after a restart.
    at_start: Arc<(Option<LogId>, StoredMembership)>,
    meter: ApplyMeter,
}

/// The thread ended after a fault, which it has reported.
fn stopped() -> io::Error {
    io::Error::other("the apply thread has stopped")
}

impl Applier {
    /// Starts the thread that owns `state_machine`.
    pub fn start(
        state_machine: StateMachine,
        log: LogHandle,
        traces: Traces,
        fatal: Fatal,
    ) -> Self {
        let at_start = Arc::new((
            state_machine.last_applied().map(ToRaft::raft),
            membership(state_machine.membership()),
        ));
        let (jobs, mut queue) = mpsc::channel(QUEUE);
        let meter = ApplyMeter::default();

        let (checkpoints, writes) = blocking::channel::<Write>();
        let guard = fatal.guard("checkpoint");
        let write = move || {
            let _guard = guard;
            writes.into_iter().for_each(|write| write());
        };
        let spawned = thread::Builder::new().name("checkpoint".into()).spawn(write);
        spawned.expect("a thread can be started");

        let mut thread = ApplyThread {
            state_machine,
            log: log.clone(),
            jobs: jobs.downgrade(),
            checkpoints,
            traces,
            meter: meter.clone(),
            replies: Deliver::start(&fatal),
        };

        let run = move || {
            let _guard = fatal.guard("apply");
            match thread.run(&mut queue) {
                Ok(done) => {
                    drop((queue, thread));
                    if let Some(done) = done {
                        let _ = done.send(());
                    }
                }
                // Before the thread's state is dropped, which may wait for the disk.
                Err(fault) => {
                    fatal.raise(fault);
                    drop(queue);
                }
            }
        };
        wasm::spawn("apply", run).expect("a thread can be started");
        Self { jobs, log, at_start, meter }
    }

    async fn send(&self, job: Job) -> io::Result<()> {
        self.jobs.send(job).await.map_err(|_| stopped())
    }

    /// Runs `work` on the apply thread, after the queued jobs.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce(&mut ApplyThread) -> Result<T, HostFault> + Send + 'static,
    ) -> io::Result<T> {
        let (result, done) = oneshot::channel();
        let work = move |thread: &mut ApplyThread| {
            let _ = result.send(work(thread)?);
            Ok(())
        };
        self.send(Job::Run(Box::new(work))).await?;
        let Ok(result) = done.await else {
            // The thread reports its fault first. Otherwise the node would name this error.
            self.jobs.closed().await;
            return Err(stopped());
        };
        Ok(result)
    }

    /// Metrics of the apply thread.
    pub fn meter(&self) -> &ApplyMeter {
        &self.meter
    }

    /// Ends an interval between checkpoints, and begins one unless it may be put off. At most
    /// `periods_max` such periods pass between two checkpoints.
    pub async fn end_period(&self, periods_max: u32) -> io::Result<()> {
        let end = move |thread: &mut ApplyThread| {
            let is_due = thread.state_machine.end_period(periods_max);
            if is_due { thread.begin_checkpoint() } else { Ok(()) }
        };
        self.run(end).await
    }

    /// Sets how many bytes of changes the next checkpoints may have, and begins one if it is due.
    pub async fn resize_checkpoints(&self, bytes: usize) -> io::Result<()> {
        let resize = move |thread: &mut ApplyThread| {
            thread.state_machine.resize_checkpoints(bytes);
            let is_due = thread.state_machine.is_checkpoint_due();
            if is_due { thread.begin_checkpoint() } else { Ok(()) }
        };
        self.run(resize).await
    }

    /// Advances a compaction of the state file, if one is due and fits into `room_bytes`.
    /// Call it once a second.
    pub async fn compact(&self, room_bytes: u64) -> io::Result<()> {
        let step = move |thread: &mut ApplyThread| {
            thread.end_checkpoint()?;
            let is_due = thread.state_machine.allow_compaction(room_bytes);
            if is_due { thread.begin_checkpoint() } else { Ok(()) }
        };
        self.run(step).await
    }

    /// A checkpoint with at least everything that was applied when this was called. openraft may
    /// purge the log up to it. Entries are applied while it is written.
    pub(super) async fn snapshot(&self) -> io::Result<Option<Snapshot>> {
        let applied = self.run(|thread| Ok(thread.state_machine.last_applied())).await?;
        loop {
            // The first round may only wait for an earlier checkpoint.
            let written = self.run(|thread| {
                thread.begin_checkpoint()?;
                let (done, written) = oneshot::channel();
                thread.write(move || {
                    let _ = done.send(());
                });
                Ok(written)
            });
            // If the thread for checkpoints has ended, the next call returns an error.
            let _ = written.await?.await;

            let snapshot = self.run(move |thread| {
                thread.end_checkpoint()?;
                let is_durable = thread.state_machine.durable() >= applied;
                is_durable.then(|| thread.snapshot()).transpose()
            });
            if let Some(snapshot) = snapshot.await? {
                return Ok(snapshot);
            }
        }
    }

    /// Notes durably that this node's state differs from the cluster's.
    pub async fn fence(&self, reason: String) -> io::Result<()> {
        self.run(move |thread| Ok(thread.state_machine.fence().set(&reason)?)).await
    }

    /// Makes the state durable and ends the thread.
    pub async fn stop(&self) -> io::Result<()> {
        let (done, ended) = oneshot::channel();
        self.send(Job::Stop(done)).await?;
        ended.await.map_err(|_| stopped())
    }
}

impl RaftStateMachine<TypeConfig> for Applier {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((*self.at_start).clone())
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let mut entries = self.log.with_commands(entries.try_collect().await?);
        while let Some(batch) = next_job(&mut entries)? {
            self.send(Job::Apply(batch)).await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: SnapshotData,
    ) -> io::Result<()> {
        let meta = meta.clone();
        self.run(move |thread| thread.install(&meta, snapshot)).await
    }

    /// The last checkpoint, because openraft applies nothing until this returns.
    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.run(|thread| thread.snapshot()).await
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Applier {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let snapshot = self.snapshot().await?;
        snapshot.ok_or_else(|| io::Error::other("nothing was applied yet"))
    }
}

/// Takes as many entries as fit into a job, if any are left.
fn next_job(
    entries: &mut impl Iterator<Item = io::Result<EntryResponder<TypeConfig>>>,
) -> io::Result<Option<Batch>> {
    let mut batch = Batch::new();
    let mut bytes = 0;
    while batch.len() < JOB_ENTRIES_MAX && bytes < JOB_BYTES_MAX {
        let Some((entry, responder)) = entries.next().transpose()? else { break };
        bytes += command_of(&entry).map_or(0, |command| command.bytes.len());
        batch.push((entry, responder));
    }
    Ok((!batch.is_empty()).then_some(batch))
}

fn membership(stored: &pb::StoredMembership) -> StoredMembership {
    stored.clone().raft().expect("it was encoded by this node")
}

/// Waits until the log is durable up to `last`: after a crash, the state must not be ahead of it.
fn wait_flushed(log: &LogHandle, last: pb::LogId) -> Result<(), HostFault> {
    if FailPoint::EarlyCheckpoint.is_on() {
        return Ok(());
    }
    log.wait_flushed(last.raft()).map_err(|error| HostFault(error.to_string()))
}

struct ApplyThread {
    state_machine: StateMachine,
    log: LogHandle,
    /// To this thread.
    jobs: mpsc::WeakSender<Job>,
    /// To the thread that writes checkpoints.
    checkpoints: blocking::Sender<Write>,
    traces: Traces,
    meter: ApplyMeter,
    replies: Deliver,
}

impl ApplyThread {
    /// Returns the channel of [`Job::Stop`].
    fn run(
        &mut self,
        queue: &mut mpsc::Receiver<Job>,
    ) -> Result<Option<oneshot::Sender<()>>, HostFault> {
        let mut jobs = Vec::new();
        while queue.blocking_recv_many(&mut jobs, QUEUE) > 0 {
            // Several jobs are one batch.
            let mut batch = Batch::new();
            for job in jobs.drain(..) {
                match job {
                    Job::Apply(entries) => batch.extend(entries),
                    Job::Run(work) => {
                        self.apply(std::mem::take(&mut batch))?;
                        work(self)?;
                    }
                    Job::Stop(done) => {
                        self.apply(batch)?;
                        self.checkpoint()?;
                        return Ok(Some(done));
                    }
                }
            }
            self.apply(batch)?;
        }
        Ok(None)
    }

    /// Applies entries in as few batches as their writes allow. A checkpoint begins between two of
    /// them if it is due.
    fn apply(&mut self, mut batch: Batch) -> Result<(), HostFault> {
        // openraft's suite, among this crate's tests, replaces the voters in one step.
        if !cfg!(test) {
            self.assert_memberships(&batch);
        }

        let entries: Vec<_> = batch.iter().map(|(entry, _)| entry.pb()).collect();
        entries.iter().for_each(|entry| Event::Applies(entry).note());

        let mut next = 0;
        while next < entries.len() {
            next += self.apply_batch(&entries[next..], &mut batch[next..])?;
            self.measure();
            if self.state_machine.is_checkpoint_due() {
                self.begin_checkpoint()?;
            }
        }
        Ok(())
    }

    fn assert_memberships(&self, batch: &Batch) {
        let mut before = None;
        for (entry, _) in batch {
            if let EntryPayload::Membership(new) = &entry.payload {
                let applied = || membership(self.state_machine.membership()).membership().clone();
                assert_membership_follows(
                    new,
                    &before.replace(new.clone()).unwrap_or_else(applied),
                );
            }
        }
    }

    /// Applies the entries whose writes fit into one batch, and returns how many.
    fn apply_batch(
        &mut self,
        entries: &[pb::Entry],
        batch: &mut [EntryResponder<TypeConfig>],
    ) -> Result<usize, HostFault> {
        let Self { state_machine, log, traces, meter, replies, .. } = self;
        let watch = Stopwatch::start();
        let mut entry_watch = watch;
        let mut replies = Group::new(replies, Instant::now());

        let applied = state_machine.apply(entries, &mut |at, reply| {
            let span = entry_watch.lap();
            let timing = Timing { applied: Some(span), ..reply.timing };
            let (entry, responder) = &mut batch[at];
            debug_assert!(reply.index <= entry.log_id.index, "no reply is of a later entry");
            meter.applied.store(entry.log_id.index, Ordering::Relaxed);

            if let Some(responder) = responder.take() {
                reply.effects.iter().for_each(|event| traces.handled(event));
                replies.add(move || responder.send(Reply { timing, ..reply }));
            } else if let Some(parent) = trace_of(entry) {
                // On the leader, the proposer makes these spans.
                traces.applied(parent, log.metrics().flush_of(entry.log_id.index), timing);
            }

            if at + 1 == entries.len() {
                // Before the batch is published, which takes time.
                replies.send();
            } else {
                replies.send_if_due(span.to);
            }
        })?;

        debug_assert!((1..=entries.len()).contains(&applied), "each batch makes progress");
        meter.batch.took(watch.stop().elapsed());
        Ok(applied)
    }

    /// Begins to make the state durable, unless that is under way.
    fn begin_checkpoint(&mut self) -> Result<(), HostFault> {
        if let Some(checkpoint) = self.state_machine.begin_checkpoint()? {
            let log = self.log.clone();
            let jobs = self.jobs.clone();
            let meter = self.meter.clone();
            self.write(move || {
                let watch = Stopwatch::start();
                checkpoint.write(|last| wait_flushed(&log, last));
                meter.checkpoint.took(watch.stop().elapsed());
                if let Some(jobs) = jobs.upgrade() {
                    // If the queue is full, the next job notices the end.
                    let _ = jobs.try_send(Job::Run(Box::new(Self::end_checkpoint)));
                }
            });
        }
        self.measure();
        Ok(())
    }

    /// Runs `write` on the thread for checkpoints, after earlier ones. If that thread has ended,
    /// `write` is dropped, and its checkpoint counts as failed.
    fn write(&self, write: impl FnOnce() + Send + 'static) {
        let _ = self.checkpoints.send(Box::new(write));
    }

    /// Frees the memory of a checkpoint that was written, or returns its fault.
    fn end_checkpoint(&mut self) -> Result<(), HostFault> {
        self.state_machine.end_checkpoint(false)?;
        self.measure();
        Ok(())
    }

    /// Makes the state durable, and waits for that.
    fn checkpoint(&mut self) -> Result<(), HostFault> {
        let log = &self.log;
        let watch = Stopwatch::start();
        let dirty = self.state_machine.dirty_bytes();
        self.state_machine.checkpoint(&mut |last| wait_flushed(log, last))?;
        if dirty > 0 {
            self.meter.checkpoint.took(watch.stop().elapsed());
        }
        self.measure();
        Ok(())
    }

    fn measure(&self) {
        self.meter.dirty_bytes.store(self.state_machine.dirty_bytes(), Ordering::Relaxed);
        self.meter.live_bytes.store(self.state_machine.live_bytes(), Ordering::Relaxed);
        self.meter.reusable_bytes.store(self.state_machine.reusable_bytes(), Ordering::Relaxed);
    }

    fn snapshot(&self) -> Result<Option<Snapshot>, HostFault> {
        Ok(self.state_machine.snapshot()?.map(|snapshot| Snapshot {
            meta: SnapshotMeta {
                last_log_id: Some(snapshot.last_applied().raft()),
                last_membership: membership(snapshot.membership()),
            },
            snapshot: SnapshotData::Outgoing {
                pin: self.log.pin(snapshot.last_applied().index + 1),
                snapshot: Box::new(snapshot),
            },
        }))
    }

    fn install(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> Result<(), HostFault> {
        match snapshot {
            SnapshotData::Incoming(received) => self.state_machine.install(*received),
            // At start, openraft installs the node's own snapshot, which is the current state.
            SnapshotData::Outgoing { .. } => {
                tracing::debug!(%meta, "the state is the snapshot");
                Ok(())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use openraft::entry::RaftEntry;

    use super::*;
    use crate::raft::codec::log_id;
    use crate::raft::types::{Command, Entry};

    #[test]
    fn a_job_has_limited_entries_and_bytes() {
        for (count, bytes, expected) in [(1500, 10, [1024, 476]), (5, 1 << 20, [4, 1])] {
            let entry = |index| {
                let command = EntryPayload::Normal(Command::encoded(vec![0_u8; bytes]));
                Ok((Entry::new(log_id(1, index), command), None))
            };
            let mut entries = (0..count).map(entry);
            let jobs = std::iter::from_fn(|| next_job(&mut entries).unwrap());
            assert_eq!(jobs.map(|job| job.len()).collect::<Vec<_>>(), expected);
        }
    }
}
