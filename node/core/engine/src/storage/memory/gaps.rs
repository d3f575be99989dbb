//! Ranges of keys that are known to have no rows, so that a search or a scan need not look there.

use std::collections::BTreeMap;
use std::ops::Bound::{Included, Unbounded};

/// Enough for about 2000 ranges with short keys. With more, all are forgotten and found again.
const BYTES_MAX: usize = 256 * 1024;
/// Memory of a range besides its two keys.
const RANGE_BYTES: usize = 96;

/// Some ranges of keys without rows.
#[derive(Debug, Default)]
pub(in crate::storage) struct Gaps {
    /// The end of each range, which is not included, by its start. No two ranges overlap.
    ends: BTreeMap<Vec<u8>, Vec<u8>>,
    bytes: usize,
}

impl Gaps {
    /// The end of the range around `key`, if there is one.
    pub(in crate::storage) fn end(&self, key: &[u8]) -> Option<&[u8]> {
        self.last_from(key).map(|(_, end)| end).filter(|end| key < *end)
    }

    /// Adds a range without rows, and joins it with those that it overlaps or touches.
    pub(in crate::storage) fn add(&mut self, mut start: Vec<u8>, mut end: Vec<u8>) {
        debug_assert!(start < end, "a range has no keys");
        while let Some((other, _)) = self.last_from(&end).filter(|(_, to)| start[..] <= **to) {
            let other = other.to_vec();
            end = end.max(self.remove(&other));
            start = start.min(other);
        }
        if self.bytes + memory(&start, &end) > BYTES_MAX {
            *self = Self::default();
        }
        self.insert(start, end);
    }

    /// Shortens the range around `key`, which has a row now.
    pub(in crate::storage) fn fill(&mut self, key: &[u8]) {
        let Some((start, _)) = self.last_from(key).filter(|(_, end)| key < *end) else { return };
        let start = start.to_vec();
        self.remove(&start);
        if start[..] < *key {
            self.add(start, key.to_vec());
        }
    }

    /// The last range that starts at `key` or before it.
    fn last_from(&self, key: &[u8]) -> Option<(&[u8], &[u8])> {
        let (start, end) = self.ends.range::<[u8], _>((Unbounded, Included(key))).next_back()?;
        Some((start, end))
    }

    fn insert(&mut self, start: Vec<u8>, end: Vec<u8>) {
        self.bytes += memory(&start, &end);
        self.ends.insert(start, end);
    }

    /// Returns the end of the removed range.
    fn remove(&mut self, start: &[u8]) -> Vec<u8> {
        let end = self.ends.remove(start).expect("a range starts there");
        self.bytes -= memory(start, &end);
        end
    }
}

fn memory(start: &[u8], end: &[u8]) -> usize {
    RANGE_BYTES + start.len() + end.len()
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn no_range_hides_a_row(steps in vec((0..30_u8, 0..6_u8), 1..60)) {
            let mut gaps = Gaps::default();
            let mut is_empty = [false; 36];
            for (key, length) in steps {
                if length == 0 {
                    gaps.fill(&[key]);
                    is_empty[usize::from(key)] = false;
                } else {
                    gaps.add(vec![key], vec![key + length]);
                    is_empty[usize::from(key)..usize::from(key + length)].fill(true);
                    prop_assert!(gaps.end(&[key]) >= Some(&[key + length][..]));
                }
                for key in 0..36 {
                    let end = gaps.end(&[key]).map_or(key, |end| end[0]);
                    prop_assert!((key..end).all(|key| is_empty[usize::from(key)]));
                }
                prop_assert_eq!(gaps.bytes, gaps.ends.len() * (RANGE_BYTES + 2));
            }
        }
    }

    #[test]
    fn many_ranges_take_little_memory() {
        let mut gaps = Gaps::default();
        for queue in 0..10_000_u32 {
            let [start, end] = [0, 1].map(|row| [&queue.to_be_bytes()[..], &[row]].concat());
            gaps.add(start.clone(), end.clone());
            assert_eq!(gaps.end(&start), Some(&end[..]));
            assert!(gaps.ends.len() <= BYTES_MAX / RANGE_BYTES);
        }
    }
}
