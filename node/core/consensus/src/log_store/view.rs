//! The log in memory, behind one lock that is never held during I/O.
//!
//! `state` and `cache` change before a record is queued: they are the log that Raft sees. `index`
//! and `flushed` change after the sync: they are the log on disk. Entries that are not on disk yet
//! are in the cache.

use std::ops::Range;
use std::sync::Weak;

use super::cache::Cache;
use super::error::Error;
use super::index::Index;
use super::record::Record;
use super::state::{State, next};
use crate::raft::invariants::{assert_follows, assert_keeps_committed};
use crate::raft::types::{Entry, LogId};

#[derive(Debug, Default)]
pub(super) struct View {
    /// The log that Raft sees, except that the vote is the durable one.
    pub(super) state: State,
    pub(super) cache: Cache,
    pub(super) index: Index,
    /// The last durable entry.
    pub(super) flushed: Option<LogId>,
    /// The last entry that the disk has lost, until `flushed` reaches it.
    pub(super) lost: Option<LogId>,
    /// The writer has ended.
    pub(super) closed: bool,
    /// First indexes to keep, while their [`Pin`](super::Pin)s exist.
    pub(super) pins: Vec<Weak<u64>>,
}

impl View {
    /// The view of a log that was just opened.
    pub(super) fn new(mut state: State, index: Index, lost: Option<LogId>) -> Self {
        state.committed = std::cmp::min_by_key(state.committed, state.last, |id| next(*id));
        Self { flushed: state.last, state, index, lost, ..Self::default() }
    }

    /// Indexes of the log.
    pub(super) fn range(&self) -> Range<u64> {
        let first = match self.state.purged {
            Some(purged) => purged.index + 1,
            None => self.index.first().unwrap_or_else(|| self.cache.first()),
        };
        let end = next(self.state.last);
        first.min(end)..end
    }

    /// Appends entries, each with its bytes in the log.
    pub(super) fn append(&mut self, entries: Vec<(Entry, usize)>) -> Result<(), Error> {
        for (entry, bytes) in entries {
            let last = self.state.last;
            self.state.apply(&Record::Entry(entry.log_id)).map_err(Error::Gap)?;
            assert_follows(entry.log_id, last);
            self.cache.push(entry, bytes);
        }
        Ok(())
    }

    /// Truncates the log after `after`; returns false if it ends there already.
    pub(super) fn truncate(&mut self, after: Option<LogId>) -> bool {
        if next(after) >= next(self.state.last) {
            return false;
        }
        assert_keeps_committed(after.max(self.state.purged), self.state.committed);
        self.state.apply(&Record::Truncate(after)).expect("a truncation always applies");
        self.cache.truncate(next(self.state.last));
        debug_assert!(self.cache.get(self.range().end).is_none(), "no truncated entry is cached");
        true
    }

    /// Purges the log up to `upto`; returns false if it was purged before.
    pub(super) fn purge(&mut self, upto: LogId) -> bool {
        if Some(upto) <= self.state.purged {
            return false;
        }
        self.state.apply(&Record::Purge(upto)).expect("a purge always applies");
        self.cache.purge(upto.index + 1);
        debug_assert_eq!(self.range().start, upto.index + 1, "the log begins after its purge");
        true
    }

    /// The id of the entry at `index`.
    pub(super) fn log_id(&self, index: u64) -> Option<LogId> {
        let cached = self.cache.get(index).map(|entry| entry.log_id);
        cached.or_else(|| self.index.log_id(index)).filter(|_| self.range().contains(&index))
    }

    /// The error that the entry at `index` is not in the log.
    pub(super) fn missing(&self, index: u64) -> Error {
        let Range { start: first, end } = self.range();
        Error::Missing { index, first, end }
    }
}
