//! The clock that stamps entries.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use balsa_engine::clock::{CLOCK_OFFSET_MAX_MS, LogClock, Stamp, wall_clock_ms};
use balsa_engine::marks::Mark;
use parking_lot::Mutex;

use crate::base::{Applied, Base};

/// Log time, and how this machine's clock compares with the majority's.
pub(crate) struct Clock {
    applied: Arc<Applied>,
    log: Mutex<LogClock>,
    is_off: AtomicBool,
    was_log_ahead: AtomicBool,
}

impl Clock {
    pub(crate) fn new(base: &Base) -> Arc<Self> {
        Arc::new(Self {
            applied: base.applied.clone(),
            is_off: AtomicBool::new(false),
            was_log_ahead: AtomicBool::new(false),
            log: Mutex::new(LogClock::new(base.applied.view().progress().time_ms, Instant::now())),
        })
    }

    /// The times of a new entry.
    pub(crate) fn stamp(&self) -> Stamp {
        self.log.lock().stamp(wall_clock_ms(), Instant::now())
    }

    /// The log time that a new entry would get.
    pub(crate) fn now_ms(&self) -> u64 {
        self.log.lock().now(wall_clock_ms(), Instant::now())
    }

    /// The time of a client with a correct clock.
    pub(crate) fn clients_ms(&self) -> u64 {
        self.log.lock().clients_ms(wall_clock_ms(), Instant::now())
    }

    /// The latest that such a time can be.
    pub(crate) fn clients_latest_ms(&self) -> u64 {
        self.log.lock().clients_latest_ms(wall_clock_ms(), Instant::now())
    }

    /// How far this machine's clock is from the majority's, if that is known.
    pub(crate) fn offset_ms(&self) -> Option<i64> {
        self.log.lock().offset_ms(wall_clock_ms(), Instant::now())
    }

    /// Whether a new entry would get the present time.
    pub(crate) fn knows_the_time(&self) -> bool {
        self.log.lock().knows_the_time()
    }

    /// Whether this machine's clock was off the majority's at the last comparison.
    pub(crate) fn is_off(&self) -> bool {
        self.is_off.load(Ordering::Relaxed)
    }

    /// A warning if log time is ahead of the majority's clocks.
    pub(crate) fn log_ahead(&self) -> Option<String> {
        let time_ms = self.applied.view().progress().time_ms;
        let ahead_ms = u64::try_from(self.log.lock().offset_ms(time_ms, Instant::now())?).ok()?;
        (ahead_ms > CLOCK_OFFSET_MAX_MS).then(|| {
            format!(
                "log time is {} ahead of the nodes' clocks, so jobs run early; if the clocks are \
                 right, it runs at half speed for {} to let them catch up, unless you undo the \
                 jump (docs/start/guarantees.md#undo-a-jump-ahead)",
                in_words(ahead_ms),
                in_words(ahead_ms.saturating_mul(2))
            )
        })
    }

    /// Logs when that warning begins and ends.
    fn note_log_ahead(&self) {
        let warning = self.log_ahead();
        match (self.was_log_ahead.swap(warning.is_some(), Ordering::Relaxed), warning) {
            (false, Some(warning)) => tracing::warn!("{warning}"),
            (true, None) => tracing::info!("log time agrees with the nodes' clocks again"),
            _ => {}
        }
    }

    /// Whether a clock that shows `clock_ms` at `now` agrees with the majority's.
    pub(super) fn agrees_with(&self, clock_ms: u64, now: Instant) -> bool {
        self.log.lock().agrees_with(clock_ms, now)
    }

    /// Notes the log time of the state.
    pub(super) fn observe(&self) {
        self.log.lock().observe(self.applied.view().progress().time_ms, Instant::now());
    }

    /// Compares with the clocks of `others` of the voters. Returns whether this one is off.
    pub(crate) fn compare(&self, others: &[u64], voters: usize, now: Instant) -> bool {
        let off = {
            let (mut clock, view) = (self.log.lock(), self.applied.view());
            clock.observe(view.progress().time_ms, now);
            clock.set_leapt(view.progress().leap_until_ms != 0);
            clock.set_clocks(wall_clock_ms(), others, voters, now);
            clock.is_off()
        };
        if self.offset_ms().is_some() {
            self.note_log_ahead();
        }

        match (off, self.is_off.swap(off, Ordering::Relaxed)) {
            (true, false) => {
                Mark::ClockWrong.note();
                tracing::warn!(
                    "this machine's clock is more than 5 s off the majority's; this node leads \
                     only if no other can"
                );
            }
            (false, true) => {
                tracing::info!("this machine's clock agrees with the majority's again");
            }
            _ => {}
        }
        off
    }
}

fn in_words(ms: u64) -> String {
    match ms / 1000 {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} minutes", (seconds + 30) / 60),
        seconds => format!("{} hours", (seconds + 1800) / 3600),
    }
}
