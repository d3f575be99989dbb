//! The host's one alarm, in a module without a declaration.
//!
//! `alarm_at` and all schedules share it, and nothing stores whose it is. So a schedule only brings
//! it forward, and the alarm may come for nothing.

use crate::imports;
use crate::local::{ALARM_MS, SCHEDULED};

/// No alarm.
pub(crate) const NEVER: u64 = u64::MAX;

/// The times of schedules' first entries.
#[derive(Clone, Copy)]
pub(crate) struct Scheduled {
    /// The last schedule, which can still change its time.
    last: &'static str,
    last_ms: u64,
    /// The earliest of those before it.
    others_ms: u64,
}

impl Scheduled {
    pub(crate) const NONE: Self = Self { last: "", last_ms: NEVER, others_ms: NEVER };

    fn time_ms(self) -> u64 {
        self.last_ms.min(self.others_ms)
    }
}

/// Replaces the alarm, but for what schedules have needed in this call.
pub(crate) fn replace(time_ms: u64) {
    ALARM_MS.set(Some(time_ms));
    #[cfg(not(target_arch = "wasm32"))]
    imports::share_alarm();
    set(time_ms.min(SCHEDULED.get().time_ms()));
}

/// Makes the alarm come no later than the schedule with this name needs it.
pub(crate) fn bring_forward(schedule: &'static str, time_ms: u64) {
    let before = SCHEDULED.get();
    let others_ms = if before.last == schedule { before.others_ms } else { before.time_ms() };
    SCHEDULED.set(Scheduled { last: schedule, last_ms: time_ms, others_ms });
    // Older hosts do not say what is set.
    let alarm_ms = ALARM_MS.get().or_else(|| imports::alarm_before(schedule));
    set(time_ms.min(others_ms).min(alarm_ms.unwrap_or(NEVER)));
}

/// Sets the host's alarm.
pub(crate) fn set(time_ms: u64) {
    imports::set_alarm(if time_ms == NEVER { 0 } else { time_ms.clamp(1, i64::MAX as u64) });
}
