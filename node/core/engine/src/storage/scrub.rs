//! The scrub: reads the whole state from the disk, slowly, again and again.
//!
//! It finds damage in pages that nothing else reads, or that are read only from a cache. It walks
//! through the rows of the last commit with a redb of its own ([`image`]). So it never meets a free
//! page, leaves the state's cache alone, and keeps no page from being reused. After each further
//! commit, it continues in that one at the same key. If commits keep it from getting any further,
//! the next one waits for a step. Its thread has the normal priority, since its rate is limited.

mod runs;

use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, MutexGuard};

use self::runs::Runs;
use super::pages::Pages;
use super::sums::Commit;
use super::view::open_table;
use super::{Disk, Error, image, usage};
use crate::measure::Stopwatch;

/// The rate for a node: at most 256 reads a second, and a pass over 1 GiB in 17 minutes.
pub const SCRUB_BYTES_PER_SECOND: u64 = 1024 * 1024;
/// Bytes that are read between two pauses.
const STEP_BYTES: u64 = 64 * 1024;
/// A pass takes at least as long as these bytes would, so that a small state is not read all the
/// time.
const PASS_BYTES_MIN: u64 = 16 * 1024 * 1024;

/// Commits in a row that may interrupt the scrub at the same key.
const SETBACKS_MAX: u32 = 3;

/// What the scrub has done since the state was opened. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Scrubbed(Arc<Counters>);

#[derive(Debug, Default)]
struct Counters {
    bytes: AtomicU64,
    passes: AtomicU64,
    last_pass: Mutex<Option<SystemTime>>,
}

/// The scrub of one file.
pub(super) struct Scrub {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) pages: Arc<Pages>,
    pub(super) bytes_per_second: u64,
    pub(super) scrubbed: Scrubbed,
}

impl Scrubbed {
    /// Bytes that were verified.
    pub fn bytes(&self) -> u64 {
        self.0.bytes.load(Ordering::Relaxed)
    }

    /// Passes over the whole state that have found no damage.
    pub fn passes(&self) -> u64 {
        self.0.passes.load(Ordering::Relaxed)
    }

    /// When the last of them ended.
    pub fn last_pass(&self) -> Option<SystemTime> {
        *self.0.last_pass.lock()
    }

    #[allow(clippy::disallowed_methods, reason = "the time is only for metrics")]
    fn end_pass(&self) {
        *self.0.last_pass.lock() = Some(SystemTime::now());
        self.0.passes.fetch_add(1, Ordering::Relaxed);
    }
}

impl Scrub {
    /// Runs until the file is sealed or found damaged.
    pub(super) fn run(&self) -> Result<(), Error> {
        loop {
            let before = self.scrubbed.bytes();
            let passed = self.pass();
            if self.pages.seal.is_set() {
                return Ok(());
            }
            match passed {
                Ok(()) => self.scrubbed.end_pass(),
                // It may be temporary, like a lack of file descriptors, and no call depends on it.
                Err(error @ Error::Io { .. }) => tracing::error!(%error, "the scrub begins again"),
                Err(error) => return Err(self.pages.condemn(error)),
            }
            self.pause(PASS_BYTES_MIN.saturating_sub(self.scrubbed.bytes() - before));
        }
    }

    fn pass(&self) -> Result<(), Error> {
        let (mut done, mut setbacks) = (Bound::Unbounded, 0);
        while !self.pages.seal.is_set() {
            let hold = (setbacks >= SETBACKS_MAX).then(|| self.pages.committing.lock());
            let (commit, before) = (self.pages.committed(), done.clone());
            match self.walk(&commit, &mut done, hold) {
                // Its pages may have been reused, so the error means nothing.
                Err(_) if self.pages.committed() != commit => {
                    setbacks = if done == before { setbacks + 1 } else { 0 };
                    self.pause(STEP_BYTES);
                }
                walked => return walked.and_then(|()| self.pages.verify_files(&*self.disk)),
            }
        }
        Ok(())
    }

    /// Reads the rows of `commit` after the key in `done`, and moves that key along. Releases
    /// `hold` before the first pause.
    fn walk(
        &self,
        commit: &Commit,
        done: &mut Bound<Vec<u8>>,
        mut hold: Option<MutexGuard<'_, ()>>,
    ) -> Result<(), Error> {
        let redb = image::open(commit.clone(), self.reader(commit.clone()), 0)?;
        usage::stored(&redb)?;
        let (table, mut paused_at) = (open_table(&redb)?, self.scrubbed.bytes());
        let start = done.clone();
        for row in table.range::<&[u8]>((start.as_ref().map(Vec::as_slice), Bound::Unbounded))? {
            *done = Bound::Excluded(row?.0.value().to_vec());
            let bytes = self.scrubbed.bytes() - paused_at;
            if bytes >= STEP_BYTES {
                drop(hold.take());
                self.pause(bytes);
                paused_at += bytes;
            }
        }
        Ok(())
    }

    /// Reads pages while `commit` is the last one.
    fn reader(&self, commit: Commit) -> impl Fn(u64, &mut [u8]) -> Result<(), Error> + use<> {
        let (pages, scrubbed) = (self.pages.clone(), self.scrubbed.clone());
        let runs = Mutex::new(Runs::default());
        move |offset, bytes| {
            pages.check()?;
            runs.lock().read(&pages, &commit.header, offset, bytes)?;
            // After the read: a reused page matches its new checksum.
            if pages.committed() != commit || pages.seal.is_set() {
                return Err(redb::Error::DatabaseClosed.into());
            }
            scrubbed.0.bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
            Ok(())
        }
    }

    /// Waits for as long as `bytes` may take. The thread is unparked when the file is sealed.
    fn pause(&self, bytes: u64) {
        let pause = Duration::from_secs_f64(bytes as f64 / self.bytes_per_second as f64);
        let watch = Stopwatch::start();
        while let Some(left) = pause.checked_sub(watch.stop().elapsed())
            && !self.pages.seal.is_set()
        {
            thread::park_timeout(left);
        }
    }
}
