//! Keeps a failing target from flooding the node's log.

use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(10);

/// Counts events of one kind, and lets one be logged at intervals.
#[derive(Default)]
pub(super) struct Warning {
    logged: Option<Instant>,
    count: u64,
}

impl Warning {
    /// If this event is to be logged, returns how many there were since the last line.
    pub(super) fn count(&mut self) -> Option<u64> {
        self.count += 1;
        self.logged.is_none_or(|at| at.elapsed() >= INTERVAL).then(|| {
            self.logged = Some(Instant::now());
            std::mem::take(&mut self.count)
        })
    }
}
