//! The Raft log on disk: append-only segments.
//!
//! An acknowledged entry or vote survives any crash. If the disk loses one, the node restores it,
//! or knows that it is [`Lost`], or refuses to start.
//! `docs/internals/formats.md` documents the files.
//!
//! # How it works
//!
//! [`LogStore`] implements openraft's log storage. It encodes each entry once, adds it to the cache
//! used by every [`LogHandle`], and queues the bytes. A single writer thread drains the queue,
//! writes the batch, calls `fdatasync` once, and completes all waiters.
//!
//! Entries, votes, truncations and purges are records of one stream, so they reach the disk in the
//! order of the calls. Appends, votes and truncations are durable before they complete. A purge is
//! durable before it deletes files.
//!
//! After a failed write or sync, it is unknown what the disk holds. So every waiting and later call
//! fails, and [`LogHandle::failed`] tells the node to stop.
//!
//! Recovery reads records until none is valid. Each record has a watermark, `synced`, which
//! distinguishes a torn write (truncated) from damage (repaired by `repair.rs` and `kept.rs`). A
//! separate file, the receipt, shows whether records at the end are missing.
//!
//! # Assumptions
//!
//! - `fdatasync`, and `fsync` of a directory, are reliable.
//! - An interrupted write leaves each sector of 512 bytes either old or new.
//!
//! # Limitations
//!
//! - Memory for queued entries is bounded by callers, who wait for the [`Backlog`].
//! - Damage to the last batches before a power cut can look like a torn write: see `receipt.rs`.

mod allocator;
mod backlog;
mod cache;
mod dir;
mod error;
mod handle;
mod index;
mod kept;
mod loss;
mod reader;
mod receipt;
mod record;
mod recover;
mod repair;
mod scan;
mod scrub;
mod segment;
mod skipped;
mod state;
#[cfg(test)]
mod tests;
mod view;
mod writer;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, SendError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use balsa_engine::fail_point::FailPoint;
use balsa_engine::storage::{Disk, Files};
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use self::allocator::{SegmentAllocator, new_segment_bytes};
pub use self::backlog::Backlog;
use self::dir::Dir;
pub(crate) use self::error::is_unreadable;
pub use self::error::{Damage, Error};
pub use self::handle::{LogHandle, Pin};
pub use self::index::Size;
pub use self::loss::Lost;
pub(crate) use self::receipt::RECEIPT;
use self::record::Record;
use self::recover::Recovered;
pub(crate) use self::repair::REPAIRED;
pub use self::skipped::Skipped;
use self::view::View;
use self::writer::{Batch, Writer};
use crate::config::LogSizes;
use crate::raft::invariants::assert_vote_advances;
use crate::raft::types::{Entry, LogId, TypeConfig, Vote};

/// Options of a log. They may differ at each start.
#[derive(Debug, Clone)]
pub struct Options {
    /// Size of new segment files, while the disk has room. Larger ones are created more rarely,
    /// smaller ones free space sooner.
    pub segment_bytes: u64,
    /// Size of a page in the page cache. Writes are padded to a page boundary.
    pub page_bytes: u64,
    /// Bytes of recent entries kept in memory.
    pub cache_bytes: usize,
    /// Approximate size of a message to a follower, unless a single entry is larger.
    pub read_bytes_max: usize,
    /// Entries in a message to a follower.
    pub read_entries_max: u64,
    /// Idle time before the last batch gets a seal. Until then, only the receipt shows that it was
    /// synced. A shorter time costs more writes under light load.
    pub seal_after: Duration,
    /// Entries to read as a `Skip`.
    pub skipped: Vec<Skipped>,
    /// No node will run on this log, so it is repaired even if that forgets a vote.
    pub is_copy: bool,
    /// The file system.
    pub disk: Arc<dyn Disk>,
}

impl Default for Options {
    fn default() -> Self {
        let LogSizes { segment_bytes, cache_bytes } = LogSizes::default();
        Self {
            segment_bytes,
            page_bytes: 4096,
            cache_bytes,
            read_bytes_max: 4 * 1024 * 1024,
            read_entries_max: 4096,
            seal_after: Duration::from_millis(10),
            skipped: Vec::new(),
            is_copy: false,
            disk: Arc::new(Files),
        }
    }
}

/// Raft's log storage. Dropping it writes what is queued.
#[derive(Debug)]
pub struct LogStore {
    log: LogHandle,
    /// To the writer; `None` when the log is closed.
    queue: Option<Sender<Batch>>,
    writer: Option<JoinHandle<()>>,
}

impl LogStore {
    /// Opens the log in `dir`, or creates one. Blocks while it reads and checks all of it. A
    /// damaged log has no entries until [`Self::take_back`].
    pub fn open(dir: &Path, options: Options) -> Result<Self, Error> {
        let (mut store, mut writer) =
            Self::repaired(Dir::open(options.disk.clone(), dir)?, options)?;
        writer.receipt.sync_in_background(store.handle())?;
        let thread = std::thread::Builder::new().name("log".to_owned());
        let started = thread.spawn(move || writer.run());
        store.writer = Some(started.map_err(Error::io("start a thread for", dir))?);
        Ok(store)
    }

    /// Like [`Self::assemble`], after a repair if one is needed.
    fn repaired(dir: Dir, options: Options) -> Result<(Self, Writer), Error> {
        repair::restore_salt(&dir)?;
        if !options.is_copy {
            repair::expect_receipt(&dir)?;
        }
        match Self::assemble(dir.clone(), options.clone()) {
            Err(damage @ Error::Damaged { .. }) if !FailPoint::NoLogRepair.is_on() => {
                repair::set_aside(&dir, &options, damage).map_err(|error| match error {
                    Error::Damaged { .. } => Error::Unrepaired(Box::new(error)),
                    error => error,
                })?;
                Self::assemble(dir, options)
            }
            assembled => assembled,
        }
    }

    /// The store, and the writer for its thread.
    fn assemble(dir: Dir, options: Options) -> Result<(Self, Writer), Error> {
        let segment_bytes = options.segment_bytes;
        let Recovered { salt, state, index, tail, receipt, loss } =
            recover::open(&dir, new_segment_bytes(&dir, segment_bytes))?;
        let log =
            LogHandle::new(dir.clone(), options, salt, View::new(state.clone(), index, loss.last));
        // Not crossbeam's, whose receiver spins and yields before it sleeps.
        let (queue, batches) = mpsc::channel();
        let allocator = SegmentAllocator::new(dir, segment_bytes);
        let mut writer = Writer::new(log.clone(), batches, allocator, tail, receipt, state);
        writer.restore(loss.records)?;
        Ok((Self { log, queue: Some(queue), writer: None }, writer))
    }

    /// Shared access to the log.
    pub fn handle(&self) -> LogHandle {
        self.log.clone()
    }

    /// Purges entries up to `covered`, but keeps about the last `bytes` of the log. Must be called
    /// before Raft uses the log.
    pub fn shorten(&self, covered: Option<LogId>, bytes: u64) -> Result<(), Error> {
        let view = self.log.0.view.lock();
        let index = view.index.index_with(bytes).and_then(|index| index.checked_sub(1));
        let upto = index.and_then(|index| view.log_id(index)).min(covered);
        drop(view);
        upto.map_or(Ok(()), |upto| self.purge_upto(upto))
    }

    /// Saves the first vote of a new cluster. It may be lower than a forged one before it.
    pub(crate) async fn begin_votes(&self, vote: Vote) -> Result<(), io::Error> {
        self.write_durably(Record::Vote(vote)).await
    }

    /// Encodes entries, makes them readable, and queues them.
    fn append_entries(
        &self,
        entries: impl IntoIterator<Item = Entry>,
        flushed: IOFlushed<TypeConfig>,
    ) -> Result<(), Error> {
        self.log.check()?;
        let mut batch = Batch::default();
        let mut sized = Vec::new();
        for entry in entries {
            let bytes = batch.push_entry(&entry);
            sized.push((entry, bytes));
        }
        self.log.0.view.lock().append(sized)?;
        if FailPoint::ReplyBeforeSync.is_on() {
            flushed.io_completed(Ok(()));
            return self.send(batch, IOFlushed::noop());
        }
        self.send(batch, flushed)
    }

    /// Queues `record`.
    fn write(&self, record: Record, flushed: IOFlushed<TypeConfig>) -> Result<(), Error> {
        let mut batch = Batch::default();
        batch.push(record);
        self.send(batch, flushed)
    }

    fn send(&self, mut batch: Batch, flushed: IOFlushed<TypeConfig>) -> Result<(), Error> {
        self.log.check()?;
        batch.waiting.push(flushed);
        let queue = self.queue.as_ref().ok_or(Error::Closed)?;
        self.log.backlog().add(batch.memory_bytes());
        queue.send(batch).map_err(|SendError(_)| Error::Closed)
    }

    /// Writes `record` and waits until it is durable.
    async fn write_durably(&self, record: Record) -> Result<(), io::Error> {
        let (flushed, done) = TypeConfig::oneshot();
        self.write(record, IOFlushed::signal(flushed))?;
        done.await.unwrap_or_else(|_| Err(Error::Closed.into()))
    }

    /// Purges up to `upto`: immediately for readers, and later on disk.
    fn purge_upto(&self, upto: LogId) -> Result<(), Error> {
        let purged = self.log.0.view.lock().purge(upto);
        if purged { self.write(Record::Purge(upto), IOFlushed::noop()) } else { Ok(()) }
    }
}

impl Drop for LogStore {
    fn drop(&mut self) {
        self.queue = None;
        // If the thread panicked, the log has failed already.
        let _ = self.writer.take().map(JoinHandle::join);
        self.log.update(|view| view.closed = true);
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogHandle;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let view = self.log.0.view.lock();
        Ok(LogState { last_purged_log_id: view.state.purged, last_log_id: view.state.last })
    }

    async fn get_log_reader(&mut self) -> LogHandle {
        self.handle()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        assert_vote_advances(vote, self.log.vote());
        self.write_durably(Record::Vote(*vote)).await?;
        self.log.metrics().voted();
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.log.check()?;
        self.log.0.view.lock().state.committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.log.committed())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        Ok(self.append_entries(entries, callback)?)
    }

    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> Result<(), io::Error> {
        self.log.check()?;
        let truncated = self.log.0.view.lock().truncate(last_log_id);
        if truncated { self.write_durably(Record::Truncate(last_log_id)).await } else { Ok(()) }
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), io::Error> {
        self.log.check()?;
        Ok(self.purge_upto(log_id)?)
    }
}
