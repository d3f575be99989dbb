//! Where a state has no rows.
//!
//! In many modules, each command looks for the same missing row, such as a setting, or for the
//! first row of a queue, after many deleted ones. Both are slow, so the last results are kept.

use std::collections::VecDeque;

use super::queue_heads::QueueHeads;

/// How many gaps around missed rows are kept.
const GAPS_MAX: usize = 8;

/// Ranges of keys without rows, each up to a key that is not included.
#[derive(Debug, Default)]
pub(super) struct Gaps {
    /// Around the rows that commands have missed.
    missed: VecDeque<(Vec<u8>, Vec<u8>)>,
    /// Where scans have stepped over deleted rows.
    pub(super) queues: QueueHeads,
}

impl Gaps {
    /// The end of the gap around `key`, if there is one.
    pub(super) fn end(&self, key: &[u8]) -> Option<&[u8]> {
        let gap = self.missed.iter().find(|(start, end)| start[..] <= *key && *key < end[..]);
        gap.map(|(_, end)| &end[..])
    }

    /// Adds a gap, or extends the one that it overlaps or follows.
    pub(super) fn add(&mut self, start: Vec<u8>, end: Vec<u8>) {
        debug_assert!(start < end, "a gap has no keys");
        match self.missed.iter_mut().find(|gap| gap.0 <= start && start <= gap.1) {
            Some(gap) if gap.1 >= end => {}
            Some(gap) => gap.1 = end,
            None => {
                self.missed.truncate(GAPS_MAX - 1);
                self.missed.push_front((start, end));
            }
        }
    }

    /// Shortens the gap around `key`, which has a row now.
    pub(super) fn fill(&mut self, key: &[u8]) {
        self.queues.fill(key);
        self.missed.retain_mut(|(start, end)| {
            if *key >= end[..] || *key < start[..] {
                return true;
            }
            key.clone_into(end);
            // An empty one would only take the place of another.
            start < end
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_rows_displace_no_gaps() {
        let mut gaps = Gaps::default();
        gaps.add(b"a".to_vec(), b"b".to_vec());
        for key in 0..2 * GAPS_MAX {
            let key = format!("new/{key}").into_bytes();
            gaps.add(key.clone(), [&key[..], &[0]].concat());
            gaps.fill(&key);
        }
        assert_eq!(gaps.end(b"a"), Some(&b"b"[..]));
    }
}
