//! Guesses which pages are read next, so that the system can fetch them together.
//!
//! The system's own guesses are switched off, because they waste reads at random keys. A wrong
//! guess only costs time.

use std::cell::Cell;
use std::ops::Range;

use parking_lot::Mutex;

use super::sums::PAGE_BYTES;

const PAGE: u64 = PAGE_BYTES as u64;
/// Reads that follow each other so closely are a run.
const GAP_BYTES_MAX: u64 = 2 * PAGE;
/// A shorter run may be chance.
const RUN_READS_MIN: u64 = 8;
/// Linux cuts longer advice down to a size that is at least this, by default.
const SPAN_BYTES_MAX: u64 = 128 * 1024;
/// What is fetched together while all of a file is wanted.
const SECTION_BYTES: u64 = 8 * SPAN_BYTES_MAX;
/// The first byte of redb's inner pages.
const BRANCH: u8 = 2;

thread_local! {
    /// Where the last read of this thread has ended, and about how many were in a row.
    static RUN: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

/// For each section of a file, whether it is still to be fetched. The default wants none.
///
/// Checkpoints scatter the pages of neighbouring rows, so a walk through all rows would ask the
/// disk for each page alone.
#[derive(Debug, Default)]
pub(super) struct Sections(Mutex<Vec<bool>>);

impl Sections {
    /// Wants the sections with the first `bytes` of the file, and no others.
    pub(super) fn want(&self, bytes: u64) {
        *self.0.lock() = vec![true; bytes.div_ceil(SECTION_BYTES) as usize];
    }

    /// The section around `offset`, if it is wanted. Each is returned only once, because the system
    /// may have no room to keep it.
    pub(super) fn take(&self, offset: u64) -> Vec<Range<u64>> {
        let number = offset / SECTION_BYTES;
        let is_wanted = self.0.lock().get_mut(number as usize).is_some_and(std::mem::take);
        if !is_wanted {
            return Vec::new();
        }

        let section = number * SECTION_BYTES..(number + 1) * SECTION_BYTES;
        let starts = section.step_by(SPAN_BYTES_MAX as usize);
        starts.map(|start| start..start + SPAN_BYTES_MAX).collect()
    }
}

/// Notes a read of this thread. Returns what follows it, if it continues a run.
pub(super) fn after_run(read: Range<u64>) -> Option<Range<u64>> {
    let (end, reads) = RUN.get();
    let follows = (end..=end + GAP_BYTES_MAX).contains(&read.start);
    // A scan leaves its run for each inner page.
    let reads = if follows { reads + 1 } else { reads / 2 };
    RUN.set((read.end, reads));
    (follows && reads >= RUN_READS_MIN).then_some(read.end..read.end + SPAN_BYTES_MAX)
}

/// The small pages below `page`, in a file with this header. redb's design notes have the layout.
pub(super) fn children(page: &[u8], header: &[u8]) -> Vec<Range<u64>> {
    let [BRANCH, _, low, high, ..] = *page else { return Vec::new() };
    let count = usize::from(u16::from_le_bytes([low, high])) + 1;
    let field = |at: usize| u64::from(u32::from_le_bytes(header.as_chunks().0[at / 4]));
    let region_header_pages = field(16);
    let region_pages = region_header_pages + field(20);
    let place = |number: &[u8; 8]| {
        let number = u64::from_le_bytes(*number);
        let order = number >> 59;
        let region = (number >> 20) & 0xf_ffff;
        let index = number & (0xf_ffff >> order);
        let start = PAGE * (1 + region * region_pages + region_header_pages + (index << order));
        start..start + (PAGE << order)
    };
    // Their checksums come first.
    let numbers = page.get(8 + 16 * count..8 + 24 * count).unwrap_or_default();
    let places = numbers.as_chunks().0.iter().map(place);
    places.filter(|place| place.end - place.start <= SPAN_BYTES_MAX).collect()
}

/// Joins neighbours, since volumes limit the number of requests.
pub(super) fn joined(mut places: Vec<Range<u64>>) -> Vec<Range<u64>> {
    places.sort_unstable_by_key(|place| place.start);
    places.dedup_by(|next, span| {
        let joins = next.start == span.end && next.end - span.start <= SPAN_BYTES_MAX;
        if joins {
            span.end = next.end;
        }
        joins
    });
    places
}
