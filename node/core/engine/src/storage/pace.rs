//! Pauses of a checkpoint, which keep the latency of commands low.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

use crate::measure::Stopwatch;

/// Time on a core before other threads get it. The scheduler's own time slices take milliseconds,
/// and a command would wait for one at each thread that it passes.
const CPU_STEP: Duration = Duration::from_micros(300);
/// A write-back that is faster than this has found no dirty pages.
const CLEAN_STEP: Duration = Duration::from_micros(100);
/// A pause for the disk takes this many times as long as the step before it, up to a maximum.
const PAUSE_STEPS: u32 = 2;
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// When the present step of a checkpoint began; `None` if there are no pauses. Clones share it.
#[derive(Debug, Clone, Default)]
pub(super) struct Pace(Arc<Mutex<Option<Stopwatch>>>);

impl Pace {
    /// Enables pauses.
    pub(super) fn slow_down(&self) {
        *self.0.lock() = Some(Stopwatch::start());
    }

    /// Ends the pauses, because something waits for the checkpoint.
    pub(super) fn hurry(&self) {
        *self.0.lock() = None;
    }

    pub(super) fn is_urgent(&self) -> bool {
        self.0.lock().is_none()
    }

    /// Lets other threads run first, once this step has taken [`CPU_STEP`].
    pub(super) fn share_cpu(&self) {
        if self.step().is_some_and(|step| step >= CPU_STEP) {
            thread::yield_now();
            self.begin_step();
        }
    }

    /// Runs `write`, and then leaves the disk to the log for a while.
    pub(super) fn share_disk<T>(&self, write: impl FnOnce() -> T) -> T {
        self.begin_step();
        let written = write();
        if let Some(step) = self.step().filter(|step| *step > CLEAN_STEP) {
            thread::park_timeout(PAUSE_MAX.min(PAUSE_STEPS * step));
        }
        written
    }

    fn step(&self) -> Option<Duration> {
        self.0.lock().map(|watch| watch.stop().elapsed())
    }

    fn begin_step(&self) {
        if let Some(watch) = &mut *self.0.lock() {
            *watch = Stopwatch::start();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hurry_during_a_step_ends_all_pauses() {
        let pace = Pace::default();
        pace.slow_down();
        pace.share_disk(|| assert!(!pace.is_urgent()));
        pace.share_disk(|| pace.clone().hurry());
        pace.share_disk(|| pace.share_cpu());
        assert!(pace.is_urgent());
    }
}
