//! A limit on how many refusals are logged. Without one, clients could fill the disk.

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};

use balsa_engine::clock::wall_clock_ms;

/// The target of log lines about access.
pub(crate) const AUDIT: &str = "balsa::audit";

/// Counts the refusals of one kind.
pub(crate) struct Refusals {
    logged_max: u32,
    second: AtomicU64,
    logged: AtomicU32,
}

impl Refusals {
    pub(crate) const fn per_second(logged_max: u32) -> Self {
        Self { logged_max, second: AtomicU64::new(0), logged: AtomicU32::new(0) }
    }

    /// Whether another one may be logged now.
    pub(crate) fn may_log(&self) -> bool {
        let second = wall_clock_ms() / 1000;
        if self.second.swap(second, Ordering::Relaxed) != second {
            self.logged.store(0, Ordering::Relaxed);
        }
        self.logged.fetch_add(1, Ordering::Relaxed) < self.logged_max
    }
}
