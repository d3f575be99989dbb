//! Counters of the log, for `/metrics` and traces.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::measure::{Histogram, Span};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use crate::measure::{Labels, SYNC_NS};

/// The indexes of a batch's entries, and when it was written.
type Flush = (RangeInclusive<u64>, Span);

/// Counters since the log was opened. Clones share them.
#[derive(Debug, Clone)]
pub struct LogMeter {
    /// Entries made durable.
    pub entries: Counter,
    /// Bytes of records made durable, frames included.
    pub bytes: Counter,
    /// Nanoseconds to write and sync a batch.
    pub syncs: Histogram,

    /// Segments begun after the one that was open at the start.
    pub segments_begun: Counter,
    /// Begun segments whose file was not ready in time.
    pub segment_waits: Counter,
    /// Entries read, by `source`.
    pub reads: Family<Labels, Counter>,
    /// Those from memory.
    pub memory_reads: Counter,
    /// Those from the disk.
    pub disk_reads: Counter,
    flushes: Arc<Mutex<VecDeque<Flush>>>,
    last_sync: Arc<Mutex<Option<(Instant, Duration)>>>,
    voted_at: Arc<Mutex<Option<Instant>>>,
}

/// Batches that are remembered for traces, which need them when their entries are applied.
const FLUSHES_KEPT: usize = 4096;

impl Default for LogMeter {
    fn default() -> Self {
        let reads = Family::<Labels, Counter>::default();
        let [memory_reads, disk_reads] =
            ["memory", "disk"].map(|source| reads.get_or_create(&[("source", source)]).clone());
        Self {
            entries: Counter::default(),
            bytes: Counter::default(),
            syncs: Histogram::new(SYNC_NS),

            segments_begun: Counter::default(),
            segment_waits: Counter::default(),
            reads,
            memory_reads,
            disk_reads,
            flushes: Arc::default(),
            last_sync: Arc::default(),
            voted_at: Arc::default(),
        }
    }
}

impl LogMeter {
    /// Counts a batch, which has the entries with these indexes.
    pub fn synced(
        &self,
        mut indexes: impl DoubleEndedIterator<Item = u64>,
        bytes: u64,
        took: Span,
    ) {
        self.bytes.inc_by(bytes);
        self.syncs.took(took.elapsed());
        *self.last_sync.lock() = Some((Instant::now(), took.elapsed()));
        let Some(first) = indexes.next() else { return };
        let last = indexes.next_back().unwrap_or(first);
        self.entries.inc_by((last + 1).saturating_sub(first));
        let mut flushes = self.flushes.lock();
        if flushes.len() == FLUSHES_KEPT {
            flushes.pop_front();
        }
        flushes.push_back((first..=last, took));
    }

    /// When the last batch became durable, and how long that took.
    pub fn last_sync(&self) -> Option<(Instant, Duration)> {
        *self.last_sync.lock()
    }

    /// Notes that a vote, or the result of an election, has become durable.
    pub fn voted(&self) {
        *self.voted_at.lock() = Some(Instant::now());
    }

    /// When [`Self::voted`] was last called.
    pub fn voted_at(&self) -> Option<Instant> {
        *self.voted_at.lock()
    }

    /// When the entry at `index` was written and synced, and the number of entries in its batch, if
    /// that is remembered.
    pub fn flush_of(&self, index: u64) -> Option<(Span, u64)> {
        let flushes = self.flushes.lock();
        let (batch, span) = flushes.iter().rev().find(|(batch, _)| batch.contains(&index))?;
        Some((*span, batch.end() - batch.start() + 1))
    }
}
