//! Allocation of segment files.
//!
//! A sync of a file that was written to its full length before has no metadata to write, so it is
//! several times faster than a sync of a growing file. Filling a file with zeros takes long, so a
//! thread does it when the current segment is half full, with pauses in which the disk is free for
//! the log. A purged file is reused as it is.
//!
//! The log needs several files even while it is short. So they are smaller on a disk with little
//! free space.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use balsa_engine::storage::Files;

use super::dir::Dir;
use super::error::Error;
use super::segment::{Segment, segment_name};

/// A pause takes this many times as long as the step before it.
const PAUSE_STEPS: u32 = 4;
/// Files kept for the next segments. A purge frees a few at once.
const READY_MAX: usize = 2;
/// The free space is at least so many times a new file.
const FILES_IN_FREE_SPACE: u64 = 16;
/// A lack of space makes no file smaller than this.
const SMALL_SEGMENT_BYTES: u64 = 1024 * 1024;

/// The size of a new segment in `dir`: `usual_bytes`, unless the disk has little free space.
pub(super) fn new_segment_bytes(dir: &Dir, usual_bytes: u64) -> u64 {
    let free_bytes = Files.capacity(&dir.path).map_or(u64::MAX, |disk| disk.available);
    usual_bytes.min(affordable_bytes(free_bytes))
}

/// A power of two, so that the size rarely changes, and files can be reused.
fn affordable_bytes(free_bytes: u64) -> u64 {
    1 << (free_bytes / FILES_IN_FREE_SPACE).max(SMALL_SEGMENT_BYTES).ilog2()
}

/// Creates, reuses and removes segment files. The numbers of the `ready` ones follow the current
/// segment without gaps.
#[derive(Debug)]
pub(super) struct SegmentAllocator {
    dir: Dir,
    segment_bytes: u64,
    ready: VecDeque<Segment>,
    /// Creates a file, if none is ready.
    creating: Option<JoinHandle<Result<Segment, Error>>>,
    /// That file is needed soon.
    is_urgent: Arc<AtomicBool>,
}

impl SegmentAllocator {
    pub(super) fn new(dir: Dir, segment_bytes: u64) -> Self {
        Self {
            dir,
            segment_bytes,
            ready: VecDeque::new(),
            creating: None,
            is_urgent: Arc::default(),
        }
    }

    /// Begins to create the file of segment `number`, if none is ready.
    pub(super) fn prepare(&mut self, number: u64) {
        if self.ready.is_empty() && self.creating.is_none() {
            let (dir, bytes) = (self.dir.clone(), self.file_bytes());
            self.is_urgent = Arc::default();
            let is_urgent = self.is_urgent.clone();
            let pause = move |step: Duration| {
                if !is_urgent.load(Ordering::Relaxed) {
                    thread::park_timeout(PAUSE_STEPS * step);
                }
            };
            let thread = thread::Builder::new().name("log-files".to_owned());
            // If there is no thread, `take` creates the file.
            self.creating = thread.spawn(move || Segment::create(&dir, number, bytes, pause)).ok();
        }
    }

    /// Whether the next file is there without a wait.
    pub(super) fn is_ready(&self) -> bool {
        !self.ready.is_empty() || self.creating.as_ref().is_some_and(JoinHandle::is_finished)
    }

    /// Returns the file of segment `number`. If an earlier attempt to create it failed, this tries
    /// again, because the disk may have room now.
    pub(super) fn take(&mut self, number: u64) -> Result<Segment, Error> {
        self.collect();
        match self.ready.pop_front() {
            Some(segment) => Ok(segment),
            None => Segment::create(&self.dir, number, self.file_bytes(), drop),
        }
    }

    /// Ends the pauses of the thread, because the file is needed soon.
    pub(super) fn end_pauses(&self) {
        self.is_urgent.store(true, Ordering::Relaxed);
        self.creating.iter().for_each(|thread| thread.thread().unpark());
    }

    /// Waits for the thread.
    pub(super) fn collect(&mut self) {
        self.end_pauses();
        let created = self.creating.take().and_then(|thread| thread.join().ok());
        self.ready.extend(created.and_then(Result::ok));
    }

    /// Reuses or removes the file of a segment that was purged durably. `newest` is the current
    /// segment. A file that is still being read is removed; its readers keep it open.
    pub(super) fn retire(&mut self, segment: Arc<Segment>, newest: u64) -> Result<(), Error> {
        assert!(segment.number < newest, "the segment that is being written stays");

        let name = segment_name(segment.number);
        let is_reusable =
            Arc::into_inner(segment).is_some_and(|segment| segment.file_bytes == self.file_bytes());
        if !is_reusable || self.creating.is_some() || self.ready.len() == READY_MAX {
            return self.dir.remove(&name);
        }
        let number = newest + 1 + self.ready.len() as u64;
        self.dir.rename(&name, &segment_name(number))?;
        self.ready.push_back(Segment::open(&self.dir, number)?);
        Ok(())
    }

    fn file_bytes(&self) -> u64 {
        new_segment_bytes(&self.dir, self.segment_bytes)
    }
}

impl Drop for SegmentAllocator {
    /// Waits, so that nothing changes the directory afterwards.
    fn drop(&mut self) {
        self.collect();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_file_takes_at_most_a_sixteenth_of_the_free_space() {
        let mib = |free_mib: u64| affordable_bytes(free_mib << 20) >> 20;
        assert_eq!([0, 31, 64, 1023, 1024].map(mib), [1, 1, 4, 32, 64]);
    }
}
