//! The numbers in an outbox that the leader has not looked at yet.

use std::collections::VecDeque;
use std::ops::Range;

/// Beyond this, ranges are joined, and the numbers between them are looked at again.
const RANGES_MAX: usize = 4096;

/// Ranges in ascending order. None is empty.
#[derive(Default)]
pub(super) struct Untried(VecDeque<Range<u64>>);

impl Untried {
    /// Adds numbers above all others.
    pub(super) fn push(&mut self, new: Range<u64>) {
        let is_full = self.0.len() >= RANGES_MAX;
        match self.0.back_mut() {
            _ if new.is_empty() => {}
            Some(last) if last.end == new.start || is_full => last.end = new.end,
            _ => self.0.push_back(new),
        }
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        let at = self.0.partition_point(|range| range.end <= number);
        self.0.get(at).is_some_and(|range| range.contains(&number))
    }

    pub(super) fn first(&self) -> Option<u64> {
        self.0.front().map(|range| range.start)
    }

    pub(super) fn last(&self) -> Option<u64> {
        self.0.back().map(|range| range.end - 1)
    }

    pub(super) fn remove_below(&mut self, number: u64) {
        self.0.drain(..self.0.partition_point(|range| range.end <= number));
        if let Some(first) = self.0.front_mut() {
            first.start = first.start.max(number);
        }
    }

    pub(super) fn remove_last(&mut self) {
        if let Some(last) = self.0.pop_back() {
            self.push(last.start..last.end - 1);
        }
    }
}
