//! The pages that were written since the last commit.

use std::collections::BTreeMap;
use std::ops::Range;
use std::thread::{self, ThreadId};

/// Bytes that are written to the disk between two pauses.
const STEP_BYTES: u64 = 1024 * 1024;
/// Pages that are read again together.
const REREAD_PAGES: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Unsynced {
    /// In the order of their writes.
    places: Vec<Range<u64>>,
    /// Where each offset is among them.
    positions: BTreeMap<u64, usize>,
    writer: Option<ThreadId>,
}

impl Unsynced {
    pub(super) fn add(&mut self, place: Range<u64>) {
        self.writer.get_or_insert_with(|| thread::current().id());
        self.positions.insert(place.start, self.places.len());
        self.places.push(place);
    }

    /// What this thread will read after the page at `offset`. To commit, redb reads the pages again
    /// that did not fit its cache, in about the same order.
    pub(super) fn read_after(&self, offset: u64) -> Vec<Range<u64>> {
        if self.writer != Some(thread::current().id()) {
            return Vec::new();
        }
        let later = self.positions.get(&offset).into_iter().flat_map(|at| &self.places[*at..]);
        later.take(REREAD_PAGES).cloned().collect()
    }

    /// Parts of the file that each have a step's worth of these pages. A smaller rest is left out.
    pub(super) fn into_steps(self) -> Vec<Range<u64>> {
        let mut steps = Vec::new();
        let mut start = 0;
        let mut bytes = 0;
        for place in self.positions.values().map(|at| &self.places[*at]) {
            bytes += place.end - place.start;
            if bytes >= STEP_BYTES && place.end > start {
                steps.push(start..place.end);
                start = place.end;
                bytes = 0;
            }
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_depend_on_the_written_pages_and_not_on_the_size_of_the_file() {
        let page = |number: u64| number << 30..(number << 30) + 4096;
        let mut unsynced = Unsynced::default();
        (0..600).chain((0..600).rev()).for_each(|number| unsynced.add(page(number)));
        assert_eq!(unsynced.read_after(page(9).start)[..2], [page(9), page(8)]);
        assert_eq!(unsynced.into_steps(), [0..page(255).end, page(255).end..page(511).end]);
    }
}
