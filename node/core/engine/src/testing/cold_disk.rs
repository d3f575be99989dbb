//! A disk whose reads take a millisecond, below a cache such as the kernel's.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use parking_lot::Mutex;

const PAGE: u64 = 4096;
const DELAY: Duration = Duration::from_millis(1);

/// What a [`SimDisk`](super::sim_disk::SimDisk) has read since its cache was dropped.
#[derive(Debug, Clone, Copy, Default)]
pub struct Misses {
    /// Reads that have waited.
    pub waits: u64,
    /// The most of them at once.
    pub overlap: u64,
    /// Pages that came from the disk, also by advice.
    pub pages: u64,
}

#[derive(Debug, Default)]
pub(super) struct ColdCache(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// By inode.
    pages: BTreeSet<(usize, u64)>,
    waiting: u64,
    misses: Misses,
}

fn pages(inode: usize, bytes: &Range<u64>) -> impl Iterator<Item = (usize, u64)> {
    (bytes.start / PAGE..bytes.end.div_ceil(PAGE)).map(move |page| (inode, page))
}

impl ColdCache {
    pub(super) fn read(&self, inode: usize, bytes: &Range<u64>) {
        let mut state = self.0.lock();
        if pages(inode, bytes).all(|page| state.pages.contains(&page)) {
            return;
        }
        state.waiting += 1;
        state.misses.waits += 1;
        state.misses.overlap = state.misses.overlap.max(state.waiting);
        drop(state);
        std::thread::park_timeout(DELAY);
        self.0.lock().waiting -= 1;
        self.fetch(inode, bytes);
    }

    pub(super) fn fetch(&self, inode: usize, bytes: &Range<u64>) {
        let mut state = self.0.lock();
        state.pages.extend(pages(inode, bytes));
        state.misses.pages = state.pages.len() as u64;
    }

    pub(super) fn misses(&self) -> Misses {
        self.0.lock().misses
    }
}
