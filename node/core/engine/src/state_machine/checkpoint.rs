//! Checkpoints: the state becomes durable while entries are applied.
//!
//! [`StateMachine::begin_checkpoint`] freezes what has changed, which takes no time. Another thread
//! [writes](Checkpoint::write) it, and [`StateMachine::end_checkpoint`] frees its memory. There is
//! one checkpoint at a time. Entries [wait](super::throttle) only if they would fill the memory for
//! changes before it ends.
//!
//! A checkpoint reads the pages again that commands have read. If those came from the disk, it must
//! begin while the kernel still has them. So they count like a second memory for changes, except
//! that they only slow entries down, and never stop them.
//!
//! A failed checkpoint is a host fault: the next change returns it, and nothing more is applied.

use std::fmt;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use balsa_protocol::raft::LogId;

use super::StateMachine;
use super::periods::Periods;
use super::throttle::Throttle;
use crate::measure::Stopwatch;
use crate::storage::{Frozen, Offer, Written};
use crate::wasm::HostFault;

/// Deleted rows that scans may step over before a checkpoint removes them. That takes some
/// milliseconds in all, about as long as a small checkpoint.
const SKIPPED_MAX: u64 = 100_000;
/// Bytes of rows for a step of a compaction, and so its rate per second on an idle node.
const STEP_BYTES_MAX: usize = 16 * 1024 * 1024;
/// If a checkpoint has slowed entries down and they used this share of the memory for changes, the
/// next one follows at once.
const BEHIND_SHARE: f64 = 0.3;
/// What commands may read from the disk between two checkpoints, within two to eight times the
/// memory for changes. The kernel's cache should hold about five times as much.
const COLD_BYTES: usize = 40 * 1024 * 1024;
/// A small row changes at most so many times its memory in pages. Further reads do not count.
const COLD_PER_CHANGED: usize = 64;
/// The longest wait of a batch while that memory is not full.
const THROTTLE_MAX: Duration = Duration::from_millis(250);

pub(super) struct Checkpoints {
    /// Memory for changes until a checkpoint must begin.
    pub(super) bytes_max: usize,
    pub(super) cold_bytes_max: usize,
    /// Of a compaction. It stays when checkpoints shrink, since a full disk needs compaction most.
    step_bytes: u64,
    /// What commands had read from the disk when the last checkpoint began.
    cold_bytes_before: usize,
    /// The checkpoint that is being written.
    pub(super) writing: Option<Writing>,
    /// The last entry in the last checkpoint, after which a restart continues.
    pub(super) durable: Option<LogId>,
    periods: Periods,
    throttle: Throttle,
    /// Whether entries have waited for the last checkpoint that began.
    has_throttled: bool,
}

impl Checkpoints {
    pub(super) fn new(bytes_max: usize, durable: Option<LogId>) -> Self {
        Self {
            bytes_max,
            cold_bytes_max: cold_bytes_max(bytes_max),
            step_bytes: STEP_BYTES_MAX.min(bytes_max / 2) as u64,
            cold_bytes_before: 0,
            writing: None,
            durable,
            periods: Periods::default(),
            throttle: Throttle::default(),
            has_throttled: false,
        }
    }
}

fn cold_bytes_max(bytes_max: usize) -> usize {
    COLD_BYTES.clamp(bytes_max.saturating_mul(2), bytes_max.saturating_mul(8))
}

/// Changes to be made durable. Dropping them without [`write`](Self::write) is a fault.
pub struct Checkpoint {
    last: LogId,
    changes: Frozen,
    began: Arc<OnceLock<Stopwatch>>,
    written: mpsc::Sender<Result<Written, HostFault>>,
}

/// The other end of a [`Checkpoint`].
pub(super) struct Writing {
    last: LogId,
    /// Empty until it is being written.
    began: Arc<OnceLock<Stopwatch>>,
    /// Its share of the memory for changes.
    share: f64,
    written: mpsc::Receiver<Result<Written, HostFault>>,
}

impl Checkpoint {
    /// Writes the changes. The state machine gets the result.
    ///
    /// `wait_log_flushed` is called first and must return only when the Raft log is durable up to
    /// that entry: a state that is ahead of its log after a crash cannot be started from.
    pub fn write(self, wait_log_flushed: impl FnOnce(LogId) -> Result<(), HostFault>) {
        let written = wait_log_flushed(self.last).and_then(|()| {
            self.began.get_or_init(Stopwatch::start);
            Ok(self.changes.write()?)
        });
        // Fails if the state machine was dropped.
        let _ = self.written.send(written);
    }
}

impl StateMachine {
    /// Whether a checkpoint should begin: the memory for changes is full, entries are faster than
    /// checkpoints, or scans step over many deleted rows.
    pub fn is_checkpoint_due(&self) -> bool {
        let is_behind = self.checkpoints.has_throttled && self.used_share() >= BEHIND_SHARE;
        self.is_full() || is_behind || self.txn.view().skipped() >= SKIPPED_MAX
    }

    /// Ends a period of the timer for checkpoints, and returns whether one should begin. Under a
    /// heavy load, up to `periods_max` periods pass between two checkpoints.
    pub fn end_period(&mut self, periods_max: u32) -> bool {
        self.checkpoints.periods.end(self.txn.view().recent_bytes(), periods_max)
    }

    /// Replaces [`Options::checkpoint_bytes`](super::Options::checkpoint_bytes).
    pub fn resize_checkpoints(&mut self, bytes_max: usize) {
        self.checkpoints.bytes_max = bytes_max;
        self.checkpoints.cold_bytes_max = cold_bytes_max(bytes_max);
    }

    /// Lets checkpoints compact the state file, with `room_bytes` of the disk. Call it once a
    /// second. Returns whether a checkpoint should begin for that.
    pub fn allow_compaction(&mut self, room_bytes: u64) -> bool {
        self.database.offer(Offer { room_bytes, step_bytes: self.checkpoints.step_bytes });
        self.database.is_compaction_due()
    }

    /// Whether the memory for changes is full. That for reads from the disk counts only if a
    /// checkpoint can begin at once.
    pub(super) fn is_full(&self) -> bool {
        let can_begin = self.checkpoints.writing.is_none();
        self.changed_share(self.room_bytes()) >= 1.0 || can_begin && self.cold_share() >= 1.0
    }

    /// How much of the fuller memory is used.
    fn used_share(&self) -> f64 {
        self.share_of(self.room_bytes())
    }

    /// Views from before a checkpoint keep its changes in memory, which leaves less for others.
    fn room_bytes(&self) -> usize {
        self.checkpoints.bytes_max >> self.database.held().min(4)
    }

    fn share_of(&self, bytes_max: usize) -> f64 {
        self.changed_share(bytes_max).max(self.cold_share())
    }

    fn changed_share(&self, bytes_max: usize) -> f64 {
        self.txn.view().recent_bytes() as f64 / bytes_max.max(1) as f64
    }

    fn cold_share(&self) -> f64 {
        let bytes = self.shared.scouts.commands.cold_bytes() - self.checkpoints.cold_bytes_before;
        let bytes = bytes.min(COLD_PER_CHANGED * self.txn.view().recent_bytes());
        bytes as f64 / self.checkpoints.cold_bytes_max.max(1) as f64
    }

    /// Waits until further entries may be applied. Ends a checkpoint that is finished by then.
    pub(super) fn throttle(&mut self) -> Result<(), HostFault> {
        let wait = self.checkpoints.writing.as_ref().and_then(|writing| {
            let allowed = self.checkpoints.throttle.allows(writing.share, self.used_share());
            allowed.checked_sub(writing.elapsed()?)
        });
        let wait = wait.unwrap_or_default().min(THROTTLE_MAX);
        self.checkpoints.has_throttled |= !wait.is_zero();
        self.end_checkpoint_within(wait)
    }

    /// The last entry in the last checkpoint.
    pub fn durable(&self) -> Option<LogId> {
        self.checkpoints.durable
    }

    /// Ends the pauses of a checkpoint before the memory for changes is full. Steps of migrations
    /// stop earlier.
    pub(super) fn hurry_if_nearly_full(&self) {
        if self.share_of(self.checkpoints.bytes_max) >= 0.75 {
            self.database.hurry();
        }
    }

    /// Begins a checkpoint of everything applied so far, to be written on another thread. `None` if
    /// the last one is still being written, or if it has it all and no compaction is due.
    pub fn begin_checkpoint(&mut self) -> Result<Option<Checkpoint>, HostFault> {
        self.end_checkpoint(self.is_full())?;
        let is_durable = self.checkpoints.durable == self.last_applied();
        let last = self.last_applied().filter(|_| !is_durable || self.database.is_compaction_due());
        let (None, Some(last)) = (&self.checkpoints.writing, last) else { return Ok(None) };
        assert!(self.sessions.is_written_back(), "checkpoint {last} would lack idempotency keys");
        debug_assert!(self.digests.is_empty(), "checkpoint {last} would have a part of a batch");

        let (sender, written) = mpsc::channel();
        let began = Arc::new(OnceLock::new());
        let share = self.share_of(self.checkpoints.bytes_max);
        self.checkpoints.cold_bytes_before = self.shared.scouts.commands.cold_bytes();
        self.checkpoints.writing = Some(Writing { last, began: began.clone(), share, written });
        self.checkpoints.has_throttled = false;
        self.checkpoints.periods.note_checkpoint(self.txn.view().recent_bytes());
        let changes = self.database.begin_checkpoint(&mut self.txn);
        Ok(Some(Checkpoint { last, changes, began, written: sender }))
    }

    /// Ends the checkpoint that is being written, if it is finished. With `wait`, waits for that.
    pub fn end_checkpoint(&mut self, wait: bool) -> Result<(), HostFault> {
        self.end_checkpoint_within(if wait { Duration::MAX } else { Duration::ZERO })
    }

    fn end_checkpoint_within(&mut self, wait: Duration) -> Result<(), HostFault> {
        self.begin_change()?;
        if !wait.is_zero() {
            self.database.hurry();
        }
        if let Some(writing) = &self.checkpoints.writing
            && let Some(written) = writing.result(wait)
        {
            let last = writing.last;
            self.checkpoints.throttle.learn(writing.share, writing.elapsed().unwrap_or_default());
            assert!(Some(last) >= self.checkpoints.durable, "checkpoint {last} is an old one");
            debug_assert!(Some(last) <= self.last_applied(), "checkpoint {last} is ahead");
            let memory = self.database.end_checkpoint(&mut self.txn, written?)?;
            (self.checkpoints.writing, self.checkpoints.durable) = (None, Some(last));
            self.publish();
            // Freeing many thousands of rows takes time, and entries would wait.
            let _ = thread::Builder::new().spawn(move || drop(memory));
        }
        self.end_change();
        Ok(())
    }

    /// Makes everything applied so far durable, on this thread; see [`Checkpoint::write`]. Cancels
    /// a compaction, which would delay that.
    pub fn checkpoint(
        &mut self,
        wait_log_flushed: &mut dyn FnMut(LogId) -> Result<(), HostFault>,
    ) -> Result<(), HostFault> {
        self.end_checkpoint(true)?;
        self.database.cancel_compaction();
        if let Some(checkpoint) = self.begin_checkpoint()? {
            self.database.hurry();
            checkpoint.write(wait_log_flushed);
            self.end_checkpoint(true)?;
        }
        debug_assert_eq!(self.durable(), self.last_applied(), "applied entries are not durable");
        Ok(())
    }
}

impl Writing {
    fn elapsed(&self) -> Option<Duration> {
        self.began.get().map(|began| began.stop().elapsed())
    }

    fn result(&self, wait: Duration) -> Option<Result<Written, HostFault>> {
        match self.written.recv_timeout(wait) {
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => {
                Some(Err(HostFault("a checkpoint was abandoned".into())))
            }
            Ok(written) => Some(written),
        }
    }
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkpoint").field("last", &self.last).finish_non_exhaustive()
    }
}
