//! Slows down the attempts at a target that fails all of them, or limits their rate.

use std::time::{Duration, Instant};

use crate::target::Failure;

/// After so many failures in a row, a target counts as down.
const FAILURES_MAX: u32 = 16;
/// Between attempts at such a target, while it accepts connections. The cause may be the effects
/// that were tried, so others must get their turn soon.
const GAP: Duration = Duration::from_millis(20);
/// The longest delay while it accepts none.
pub(super) const PROBE_DELAY_MAX: Duration = Duration::from_secs(5);
const FIRST_DELAY: Duration = Duration::from_millis(100);
/// The longest stop for a rate limit, which may concern only some effects. For the rest of the time
/// that the target has asked for, it is the gap between attempts, until one is answered.
const HOLD_MAX: Duration = Duration::from_secs(1);
/// The longest delay that a target can ask for.
pub(super) const RETRY_AFTER_MAX: Duration = Duration::from_secs(3600);
/// An attempt that is only this late does not delay the next, or timers would lower high rates.
const LATENESS_MAX: Duration = Duration::from_millis(5);

/// The delay after this many failures. It doubles up to `max`, less up to a quarter at random.
pub(super) fn back_off(failures: u32, max: Duration) -> Duration {
    let delay = FIRST_DELAY.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1)));
    delay.min(max).mul_f64(rand::random_range(0.75..=1.0))
}

/// The failures of a target since its last answer.
#[derive(Default)]
pub(super) struct Pace {
    failures: u32,
    /// The first and the last one.
    failed: Option<(Instant, Instant)>,
    is_unreachable: bool,
    /// Attempts since it is down.
    probes: u32,
    next: Option<Instant>,
    /// The end of a stop for a rate limit. Answers do not end it.
    held: Option<Instant>,
    /// The end of the time that the target has asked for.
    slowed: Option<Instant>,
}

impl Pace {
    /// When the next attempt may begin, if that is not now.
    pub(super) fn blocked_until(&self, now: Instant) -> Option<Instant> {
        self.next.max(self.held).filter(|next| *next > now)
    }

    /// Whether the target is down, and attempts have been failing for this long.
    pub(super) fn is_down_for(&self, time: Duration) -> bool {
        self.failures >= FAILURES_MAX && self.failed.is_some_and(|(from, to)| to - from >= time)
    }

    pub(super) fn begin(&mut self, now: Instant) {
        if self.failures >= FAILURES_MAX {
            self.probes = if self.is_unreachable { self.probes.saturating_add(1) } else { 0 };
            let gap =
                if self.is_unreachable { back_off(self.probes, PROBE_DELAY_MAX) } else { GAP };
            self.next = Some(now + gap);
        }
        self.next = self.next.max(self.slowed.map(|until| until.min(now + HOLD_MAX)));
    }

    pub(super) fn answer(&mut self) {
        *self = Self { held: self.held, ..Self::default() };
    }

    pub(super) fn hold(&mut self, retry_after: Duration, now: Instant) {
        self.held = self.held.max(Some(now + retry_after.clamp(FIRST_DELAY, HOLD_MAX)));
        self.slow(retry_after, now);
    }

    pub(super) fn stop(&mut self, retry_after: Duration, now: Instant) {
        self.held = self.held.max(Some(now + retry_after.clamp(HOLD_MAX, RETRY_AFTER_MAX)));
    }

    fn slow(&mut self, retry_after: Duration, now: Instant) {
        self.slowed = self.slowed.max(Some(now + retry_after.min(RETRY_AFTER_MAX)));
    }

    pub(super) fn fail(&mut self, failure: &Failure, now: Instant) {
        self.failures = self.failures.saturating_add(1);
        self.failed.get_or_insert((now, now)).1 = now;
        self.is_unreachable = failure.is_unreachable;
        if failure.is_rate_limited && self.failures >= FAILURES_MAX {
            self.slow(failure.retry_after, now);
        }
    }
}

/// Spaces attempts evenly, by a target's `max_per_minute`.
#[derive(Default)]
pub(super) struct Rate {
    pub(super) per_minute: Option<u64>,
    last: Option<Instant>,
}

impl Rate {
    /// When the next attempt may begin.
    pub(super) fn next(&self) -> Option<Instant> {
        Some(self.last? + Duration::from_nanos(60_000_000_000 / self.per_minute?.max(1)))
    }

    pub(super) fn begin(&mut self, now: Instant) {
        self.last = self.next().filter(|next| now <= *next + LATENESS_MAX).or(Some(now));
    }
}
