//! Counters of the log, for `/metrics` and traces.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;

use balsa_engine::measure::{Histogram, Span};
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use super::Backlog;
use super::record::Record;
use crate::measure::{Labels, SYNC_NS};

/// The indexes of a batch's entries, and when it was written.
type Flush = (RangeInclusive<u64>, Span);

/// Counters since the log was opened. Clones share them.
#[derive(Debug, Clone)]
pub struct Metrics {
    /// Entries made durable.
    pub entries: Counter,
    /// Bytes of records made durable, frames included.
    pub bytes: Counter,
    /// Nanoseconds to write and sync a batch.
    pub syncs: Histogram,
    /// Records that are not synced yet.
    pub backlog: Backlog,
    /// Segments begun after the one that was open at the start.
    pub segments_begun: Counter,
    /// Those of them whose file was not ready in time.
    pub segment_waits: Counter,
    /// Entries read, by `source`.
    pub reads: Family<Labels, Counter>,
    pub(super) memory_reads: Counter,
    pub(super) disk_reads: Counter,
    flushes: Arc<Mutex<VecDeque<Flush>>>,
}

/// Batches that are remembered for traces, which need them when their entries are applied.
const FLUSHES_KEPT: usize = 4096;

impl Default for Metrics {
    fn default() -> Self {
        let reads = Family::<Labels, Counter>::default();
        let [memory_reads, disk_reads] =
            ["memory", "disk"].map(|source| reads.get_or_create(&[("source", source)]).clone());
        Self {
            entries: Counter::default(),
            bytes: Counter::default(),
            syncs: Histogram::new(SYNC_NS),
            backlog: Backlog::default(),
            segments_begun: Counter::default(),
            segment_waits: Counter::default(),
            reads,
            memory_reads,
            disk_reads,
            flushes: Arc::default(),
        }
    }
}

impl Metrics {
    /// Counts a batch.
    pub(super) fn synced(&self, records: &[(Record, usize)], bytes: u64, took: Span) {
        let mut indexes = records.iter().filter_map(|(record, _)| match record {
            Record::Entry(id) => Some(id.index),
            _ => None,
        });
        self.bytes.inc_by(bytes);
        self.syncs.took(took.elapsed());
        let Some(first) = indexes.next() else { return };
        let last = indexes.next_back().unwrap_or(first);
        self.entries.inc_by((last + 1).saturating_sub(first));
        let mut flushes = self.flushes.lock();
        if flushes.len() == FLUSHES_KEPT {
            flushes.pop_front();
        }
        flushes.push_back((first..=last, took));
    }

    /// When the entry at `index` was written and synced, and the number of entries in its batch, if
    /// that is remembered.
    pub fn flush_of(&self, index: u64) -> Option<(Span, u64)> {
        let flushes = self.flushes.lock();
        let (batch, span) = flushes.iter().rev().find(|(batch, _)| batch.contains(&index))?;
        Some((*span, batch.end() - batch.start() + 1))
    }
}
