//! The last entries of the log, decoded. Apply and replication nearly always read from here.
//!
//! The cache is bounded by bytes, but it keeps every entry until the writer has written it.

use std::collections::VecDeque;
use std::ops::Range;

use crate::raft::types::Entry;

#[derive(Debug, Default)]
pub(super) struct Cache {
    /// Consecutive entries, each with its bytes in the log.
    entries: VecDeque<(Entry, usize)>,
    bytes: usize,
}

impl Cache {
    /// Index of the first entry; `u64::MAX` if there is none.
    pub(super) fn first(&self) -> u64 {
        self.entries.front().map_or(u64::MAX, |(entry, _)| entry.log_id.index)
    }

    /// Appends the next entry of the log.
    pub(super) fn push(&mut self, entry: Entry, bytes: usize) {
        let last = self.entries.back().map(|(last, _)| last.log_id.index);
        assert!(last.is_none_or(|last| last + 1 == entry.log_id.index), "the cache has no gap");

        self.bytes += bytes;
        self.entries.push_back((entry, bytes));
    }

    /// Removes the entries from `end` on.
    pub(super) fn truncate(&mut self, end: u64) {
        let kept = self.entries.partition_point(|(entry, _)| entry.log_id.index < end);
        self.bytes -= self.entries.drain(kept..).map(|(_, bytes)| bytes).sum::<usize>();
    }

    /// Removes the entries before `first`.
    pub(super) fn purge(&mut self, first: u64) {
        while self.first() < first {
            self.pop_front();
        }
    }

    /// Removes the oldest entries until at most `bytes_max` remain, but none from `unwritten` on.
    pub(super) fn shrink(&mut self, bytes_max: usize, unwritten: u64) {
        while self.bytes > bytes_max && self.first() < unwritten {
            self.pop_front();
        }
    }

    fn pop_front(&mut self) {
        self.bytes -= self.entries.pop_front().map_or(0, |(_, bytes)| bytes);
        debug_assert!(self.bytes == 0 || !self.entries.is_empty(), "an empty cache has no bytes");
    }

    /// The entry at `index`.
    pub(super) fn get(&self, index: u64) -> Option<&Entry> {
        let at = index.checked_sub(self.first())?;
        self.entries.get(at as usize).map(|(entry, _)| entry)
    }

    /// The first entries of `range`, which must be cached: at least one, and at most `bytes_max`.
    pub(super) fn read(&self, range: Range<u64>, bytes_max: usize) -> Vec<Entry> {
        let at = |index: u64| (index - self.first()) as usize;
        let mut taken = 0;
        let fits = |(_, bytes): &&(Entry, usize)| {
            taken += bytes;
            taken == *bytes || taken <= bytes_max
        };
        let entries = self.entries.range(at(range.start)..at(range.end));
        entries.take_while(fits).map(|(entry, _)| entry.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_store::tests::blank;

    fn cache(range: Range<u64>) -> Cache {
        let mut cache = Cache::default();
        range.for_each(|index| cache.push(blank(1, index), 10));
        cache
    }

    fn indexes(entries: Vec<Entry>) -> Vec<u64> {
        entries.into_iter().map(|entry| entry.log_id.index).collect()
    }

    #[test]
    fn entries_that_are_not_written_are_kept() {
        let mut cache = cache(5..15);
        cache.shrink(20, 11);
        assert_eq!((cache.first(), cache.bytes), (11, 40));
        cache.shrink(20, 15);
        assert_eq!((cache.first(), cache.bytes), (13, 20));
    }

    #[test]
    fn a_read_returns_at_least_one_entry_and_at_most_the_byte_limit() {
        assert_eq!(indexes(cache(5..15).read(7..12, 25)), [7, 8]);
        assert_eq!(indexes(cache(5..15).read(7..12, 0)), [7]);
        assert_eq!(indexes(cache(5..15).read(7..9, 1000)), [7, 8]);
    }

    #[test]
    fn truncating_removes_the_last_entries() {
        let mut cache = cache(5..15);
        cache.truncate(8);
        assert_eq!((cache.first(), cache.entries.len(), cache.bytes), (5, 3, 30));
        cache.truncate(3);
        assert_eq!((cache.first(), cache.entries.len(), cache.bytes), (u64::MAX, 0, 0));
    }
}
