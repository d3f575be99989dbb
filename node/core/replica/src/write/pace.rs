//! Limits how fast commands fill the disks.
//!
//! The leader learns of a full disk a second late, and a log is trimmed once a second. At full
//! speed, commands could use up the reserve meanwhile, even those that are only logged and refused.
//! So they spend a credit of bytes, which is renewed by the room that is left.

use std::sync::atomic::{AtomicI64, Ordering};

use tokio::sync::Notify;

/// The bytes of disk space that commands may still take. A command passes while any are left, so
/// that the size of none is limited. Later ones wait until its debt is paid.
pub(super) struct Pace {
    credit: AtomicI64,
    renewed: Notify,
}

impl Default for Pace {
    /// Without a limit until the first renewal.
    fn default() -> Self {
        Self { credit: AtomicI64::new(i64::MAX), renewed: Notify::new() }
    }
}

impl Pace {
    /// Waits until some credit is left.
    pub(super) async fn has_credit(&self) {
        loop {
            let renewed = self.renewed.notified();
            if self.credit.load(Ordering::Relaxed) > 0 {
                return;
            }
            renewed.await;
        }
    }

    pub(super) fn spend(&self, bytes: u64) {
        self.credit.fetch_sub(bytes.cast_signed(), Ordering::Relaxed);
    }

    /// Gives `bytes` until the next call. They pay debts first, and are not saved up.
    pub(super) fn renew(&self, bytes: u64) {
        self.credit.fetch_min(0, Ordering::Relaxed);
        let bytes = i64::try_from(bytes).unwrap_or(i64::MAX);
        self.credit.fetch_add(bytes, Ordering::Relaxed);
        self.renewed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn commands_wait_until_a_debt_is_paid_and_unused_credit_is_lost() {
        let pace = Pace::default();
        (0..10).for_each(|_| pace.renew(100));
        assert!(pace.has_credit().now_or_never().is_some());
        pace.spend(250);

        let mut next = pace.has_credit().boxed();
        for _ in 0..2 {
            assert!((&mut next).now_or_never().is_none());
            pace.renew(100);
        }
        assert!(next.now_or_never().is_some());
    }
}
