//! Paces the giving up of overdue effects. No round trip to the target slows that down, so their
//! handlers would take all of the apply thread's time.

use std::time::{Duration, Instant};

/// Effects that are given up together. A client's command can wait for their handlers.
pub(super) const BATCH_MAX: usize = 32;
/// The pause after a batch, as a multiple of the time that it took.
const PAUSE_FACTOR: u32 = 4;
/// A batch can also be slow because the log was.
const PAUSE_MAX: Duration = Duration::from_secs(2);

pub(super) struct Backlog {
    /// The last effect of the batch under way, and when the batch began.
    batch: Option<(u64, Instant)>,
    next: Instant,
}

impl Backlog {
    pub(super) fn new(now: Instant) -> Self {
        Self { batch: None, next: now }
    }

    /// When the next batch may begin. `None` while one is under way.
    pub(super) fn next(&self) -> Option<Instant> {
        self.batch.is_none().then_some(self.next)
    }

    pub(super) fn wait_until(&mut self, at: Instant) {
        self.next = self.next.max(at);
    }

    pub(super) fn give_up(&mut self, number: u64, now: Instant) {
        self.batch = Some((number, now));
    }

    /// Notes that the outcome of an effect is applied.
    pub(super) fn settle(&mut self, number: u64, now: Instant) {
        if let Some((_, begun)) = self.batch.take_if(|(last, _)| *last == number) {
            self.wait_until(now + ((now - begun) * PAUSE_FACTOR).min(PAUSE_MAX));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_waits_for_the_one_before_and_for_a_pause() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        for (took, next) in [(10, 50), (60_000, 62_000)] {
            let mut backlog = Backlog::new(start);
            (1..=2).for_each(|number| backlog.give_up(number, start));
            backlog.settle(1, at(1));
            assert_eq!(backlog.next(), None);
            backlog.settle(2, at(took));
            assert_eq!(backlog.next(), Some(at(next)));
        }
    }
}
