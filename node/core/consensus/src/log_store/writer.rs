//! The writer thread of the log.
//!
//! It takes everything that is queued, completes the frames, writes the records, syncs once, and
//! then completes all waiters. Records that arrive meanwhile form the next batch, so batches grow
//! on a slow disk.
//!
//! A batch that does not fit into the segment is split. The old segment is synced before the new
//! one begins, so only the last segment can hold unsynced records.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError};

use balsa_engine::marks::Mark;
use balsa_engine::measure::Stopwatch;
use openraft::storage::IOFlushed;

use super::allocator::SegmentAllocator;
use super::error::Error;
use super::handle::LogHandle;
use super::receipt::{Place, Receipt, ReceiptFile};
use super::record::{self, FRAME_BYTES, Key, Record};
use super::segment::Segment;
use super::state::{State, next};
use super::view::View;
use crate::raft::types::{Entry, LogId, TypeConfig};

/// What a queued record takes besides its bytes: its place in the cache, and its callback.
const RECORD_OVERHEAD_BYTES: usize = 256;

/// Encoded records whose frames are incomplete, and callbacks for when they are durable.
#[derive(Default)]
pub(super) struct Batch {
    bytes: Vec<u8>,
    /// Each record with its size in `bytes`.
    records: Vec<(Record, usize)>,
    pub(super) waiting: Vec<IOFlushed<TypeConfig>>,
}

impl Batch {
    /// Adds a record that is not an entry.
    pub(super) fn push(&mut self, record: Record) {
        let size = record.push(&mut self.bytes);
        self.records.push((record, size));
    }

    /// Adds an entry, and returns its size.
    pub(super) fn push_entry(&mut self, entry: &Entry) -> usize {
        let size = record::push_entry(&mut self.bytes, entry);
        self.records.push((Record::Entry(entry.log_id), size));
        size
    }

    /// About how much memory it takes until it is written.
    pub(super) fn memory_bytes(&self) -> usize {
        self.bytes.len() + self.records.len() * RECORD_OVERHEAD_BYTES
    }

    fn append(&mut self, mut other: Self) {
        self.bytes.append(&mut other.bytes);
        self.records.append(&mut other.records);
        self.waiting.append(&mut other.waiting);
    }
}

/// The end of the log on disk.
#[derive(Debug)]
pub(super) struct Tail {
    pub(super) segment: Arc<Segment>,
    /// Offset of the next record.
    pub(super) end: u64,
    /// Up to where the segment is durable.
    pub(super) synced: u64,
}

impl Tail {
    /// Up to where the log is durable.
    pub(super) fn durable(&self) -> Place {
        (self.segment.number, self.synced)
    }
}

#[derive(Debug)]
pub(super) struct Writer {
    log: LogHandle,
    queue: Receiver<Batch>,
    pub(super) allocator: SegmentAllocator,
    pub(super) tail: Tail,
    pub(super) receipt: ReceiptFile,
    /// The state after the last written record.
    state: State,
    /// The last record is a seal.
    sealed: bool,
    /// There may be segments that were purged completely.
    retiring: bool,
}

impl Writer {
    pub(super) fn new(
        log: LogHandle,
        queue: Receiver<Batch>,
        allocator: SegmentAllocator,
        tail: Tail,
        receipt: ReceiptFile,
        state: State,
    ) -> Self {
        Self { log, queue, allocator, tail, receipt, state, sealed: false, retiring: true }
    }

    /// Completes the opening: writes lost `records` again, and then a durable receipt, since Raft
    /// acknowledges all that it finds in the log.
    pub(super) fn restore(&mut self, records: Vec<Record>) -> Result<(), Error> {
        let mut batch = Batch::default();
        records.into_iter().for_each(|record| batch.push(record));
        // Until they are durable, the old receipt has the only copy of these records.
        self.write_records(&mut batch, |_| Ok(()))?;
        self.log.update(|view| {
            *view = View::new(self.state.clone(), std::mem::take(&mut view.index), view.lost);
        });
        self.write_receipt(false)?;
        self.receipt.sync()
    }

    /// Runs until the log is closed. After a failure, all waiters get an error.
    pub(super) fn run(mut self) {
        while self.step() {}
    }

    /// Writes one batch, or a seal if nothing is queued for a while, and retires a segment. Returns
    /// false when the log is closed.
    pub(super) fn step(&mut self) -> bool {
        let is_done = self.sealed && !self.retiring;
        let next = if is_done || self.log.check().is_err() {
            self.queue.recv().map_err(|_| RecvTimeoutError::Disconnected)
        } else {
            self.queue.recv_timeout(self.log.0.options.seal_after)
        };
        let is_open = !matches!(next, Err(RecvTimeoutError::Disconnected));

        let (result, waiting) = match next {
            Ok(mut batch) => {
                self.queue.try_iter().for_each(|more| batch.append(more));
                let bytes = batch.memory_bytes();
                let written = self.write(&mut batch);
                self.log.backlog().remove(bytes);
                (written, batch.waiting)
            }
            Err(_) if is_open => (self.seal().and_then(|()| self.retire()), Vec::new()),
            // Writes the commit index, if it has changed.
            Err(_) => (self.write(&mut Batch::default()).and_then(|()| self.seal()), Vec::new()),
        };

        let result = result.map_err(Arc::new);
        if let Err(error) = &result {
            self.log.poison(error.clone());
        }

        // In reverse order: for openraft, a flushed append includes all earlier ones, so the first
        // callback wakes it for the whole batch.
        for flushed in waiting.into_iter().rev() {
            flushed.io_completed(result.clone().map_err(|error| Error::Poisoned(error).into()));
        }
        is_open
    }

    /// Makes a batch and the commit index durable.
    fn write(&mut self, batch: &mut Batch) -> Result<(), Error> {
        self.log.check()?;
        let is_new = |id: &LogId| id.index >= next(self.state.committed);
        if let Some(committed) = self.log.committed().filter(is_new) {
            batch.push(Record::Committed(committed));
        }
        if batch.records.is_empty() {
            return Ok(());
        }

        self.write_records(batch, |writer| writer.write_receipt(true))?;
        debug_assert_eq!(self.tail.synced, self.tail.end, "a batch is durable before its receipt");
        self.write_receipt(false)?;
        self.retire()?;

        if self.tail.end > self.tail.segment.file_bytes / 2 {
            self.allocator.prepare(self.tail.segment.number + 1);
        }
        if self.tail.end > self.tail.segment.file_bytes / 4 * 3 {
            self.allocator.end_pauses();
        }
        Ok(())
    }

    /// Makes the records of a batch durable, in as many segments as they need.
    fn write_records(
        &mut self,
        Batch { bytes, records, .. }: &mut Batch,
        before_roll: fn(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut from = 0;
        let mut at = 0;
        let mut first = 0;
        for (n, (_, size)) in records.iter().enumerate() {
            if !self.fits(at - from + size) {
                self.commit(&bytes[from..at], &records[first..n])?;
                before_roll(self)?;
                self.roll(*size)?;
                (from, first) = (at, n);
            }
            record::stamp(&mut bytes[at..at + FRAME_BYTES], self.key(), self.tail.synced);
            at += size;
        }
        debug_assert_eq!(at, bytes.len(), "the records make up the batch");

        self.fill_page(bytes, from);
        self.commit(&bytes[from..], &records[first..])
    }

    /// Notes how far the log is durable, and whether it has made up for a loss.
    fn write_receipt(&mut self, rolls: bool) -> Result<(), Error> {
        let mut view = self.log.0.view.lock();
        let regained = view.lost.take_if(|id| Some(*id) <= self.state.last);
        let lost = view.lost;
        drop(view);
        if let Some(id) = regained {
            Mark::LogRegained.note();
            tracing::info!(index = id.index, "the log is complete again");
        }
        let receipt = Receipt::new(self.tail.durable(), &self.state, lost);
        self.receipt.write(Receipt { rolls, ..receipt })
    }

    fn key(&self) -> Key {
        Key { salt: self.log.0.salt, segment: self.tail.segment.number }
    }

    /// Whether `bytes` and a seal fit into the segment.
    fn fits(&self, bytes: usize) -> bool {
        self.tail.end + bytes as u64 + FRAME_BYTES as u64 <= self.tail.segment.file_bytes
    }

    /// Pads the next write, `bytes[from..]`, with zeros up to a page boundary. A partial write of a
    /// page that is not cached would first read it from the disk.
    fn fill_page(&self, bytes: &mut Vec<u8>, from: usize) {
        let end = self.tail.end + (bytes.len() - from) as u64;
        let page_end = end.next_multiple_of(self.log.0.options.page_bytes);
        let zeros = page_end.min(self.tail.segment.file_bytes).saturating_sub(end);
        bytes.resize(bytes.len() + zeros as usize, 0);
    }

    /// Writes and syncs records that fit into the segment, and then shows them to readers.
    fn commit(&mut self, bytes: &[u8], records: &[(Record, usize)]) -> Result<(), Error> {
        if records.is_empty() {
            return Ok(());
        }
        let end = self.tail.end + bytes.len() as u64;
        assert!(end <= self.tail.segment.file_bytes, "a start reads no record beyond its segment");
        debug_assert!(self.tail.synced <= self.tail.end, "synced records are never overwritten");

        let watch = Stopwatch::start();
        self.tail.segment.write(bytes, self.tail.end)?;
        match records.iter().rfind(|(record, _)| matches!(record, Record::Vote(_))) {
            Some((Record::Vote(vote), _)) => {
                self.receipt.save_vote(*vote, || self.tail.segment.sync())?;
            }
            _ => self.tail.segment.sync()?,
        }
        let record_bytes = records.iter().map(|(_, size)| *size as u64).sum();
        let indexes = records.iter().filter_map(|(record, _)| match record {
            Record::Entry(id) => Some(id.index),
            _ => None,
        });
        self.log.metrics().synced(indexes, record_bytes, watch.stop());
        let Self { log, state, tail, .. } = self;
        log.update(|view| {
            for (record, size) in records {
                state.apply(record).expect("only valid records are queued");
                let end = tail.end + *size as u64;
                view.index.apply(record, tail.end..end);
                tail.end = end;
            }
            (view.flushed, view.state.vote) = (state.last, state.vote);
            view.cache.shrink(log.0.options.cache_bytes, next(state.last));
        });
        self.tail.synced = self.tail.end;
        self.sealed = false;
        Ok(())
    }

    /// Begins the next segment, with room for a record of `size` bytes. Its header is synced with
    /// the next batch.
    fn roll(&mut self, size: usize) -> Result<(), Error> {
        self.log.metrics().segment_waits.inc_by(u64::from(!self.allocator.is_ready()));
        let mut segment = self.allocator.take(self.tail.segment.number + 1)?;
        assert_eq!(segment.number, self.tail.segment.number + 1, "a gap would look like a loss");
        self.log.metrics().segments_begun.inc();

        let needed = (record::HEADER_BYTES_MAX + size + FRAME_BYTES) as u64;
        if needed > segment.file_bytes {
            segment.grow(needed)?;
        }

        // `synced` and not `end`: an unsynced seal may get lost.
        let header = self.state.header(segment.file_bytes, self.tail.synced);
        self.tail = Tail { segment: Arc::new(segment), end: 0, synced: 0 };
        self.write_unsynced(&header)?;
        self.log.update(|view| view.index.add_segment(self.tail.segment.clone(), self.tail.end));
        debug_assert!(self.fits(size), "a new segment has room for its first record");
        Ok(())
    }

    /// Writes a record that is synced with the next batch.
    fn write_unsynced(&mut self, record: &Record) -> Result<(), Error> {
        let mut bytes = Vec::new();
        let size = record.push(&mut bytes);
        record::stamp(&mut bytes[..FRAME_BYTES], self.key(), self.tail.synced);
        self.fill_page(&mut bytes, 0);
        self.tail.segment.write(&bytes, self.tail.end)?;
        self.tail.end += size as u64;
        Ok(())
    }

    /// Writes a record that says that the last batch was synced. So recovery can tell damage to
    /// that batch from a torn write. The seal itself is not synced: only a power failure loses it.
    fn seal(&mut self) -> Result<(), Error> {
        if !self.sealed {
            self.write_unsynced(&Record::Seal)?;
            self.sealed = true;
        }
        Ok(())
    }

    /// Deletes or reuses the oldest segment, if it was purged completely: one at a time, since the
    /// next batch waits. The purge must be durable first, because it explains to recovery why the
    /// segment is missing.
    fn retire(&mut self) -> Result<(), Error> {
        let dead = self.log.0.view.lock().index.take_dead_segment();
        self.retiring = dead.is_some();
        let newest = self.tail.segment.number;
        match dead.map_or(Ok(()), |segment| self.allocator.retire(segment, newest)) {
            Err(Error::Io { file, source, .. }) if source.kind() == ErrorKind::NotFound => {
                tracing::warn!("{} is missing, and not needed any more", file.display());
                Ok(())
            }
            retired => retired,
        }
    }
}

impl Drop for Writer {
    /// Fails the log if the writer panics.
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.log.poison(Arc::new(Error::Closed));
        }
    }
}
