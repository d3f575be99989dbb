//! The outages that this node has ended as the leader.
//!
//! A query sees the log time of the last entry, and during an outage there are no entries. Keys
//! that have expired meanwhile would be served until the next one. So after each outage, queries
//! get no read index until the leader has renewed the time.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::confirmed;

/// A leader that was not confirmed for so long has been paused, or without a majority.
const GAP: Duration = confirmed::INTERVAL.saturating_mul(2);

#[derive(Debug, Default)]
pub(crate) struct Outages {
    /// The term and the time of the last confirmation.
    confirmed: Mutex<Option<(u64, Instant)>>,
    counts: watch::Sender<Counts>,
}

#[derive(Debug, Clone, Copy, Default)]
struct Counts {
    ended: u64,
    /// The last outage after which the time was renewed, and an index whose state has that time.
    renewed: u64,
    index: u64,
}

impl Outages {
    /// Notes that a majority has confirmed this node as the leader of `term`.
    pub(super) fn note_confirmed(&self, term: u64, now: Instant) {
        if self.is_under_way(term, now) {
            self.counts.send_modify(|counts| counts.ended += 1);
        }
        *self.confirmed.lock() = Some((term, now));
    }

    /// Whether a confirmation of `term` would now end an outage.
    pub(super) fn is_under_way(&self, term: u64, now: Instant) -> bool {
        self.confirmed.lock().is_none_or(|(then, at)| then != term || now - at > GAP)
    }

    /// Waits until the time has to be renewed, and returns the number of the outage.
    pub(crate) async fn next(&self) -> u64 {
        self.wait_for(|counts| counts.ended > counts.renewed).await.ended
    }

    /// Notes that the state at `index` has a time from after this outage.
    pub(crate) fn note_renewed(&self, outage: u64, index: u64) {
        self.counts.send_modify(|counts| {
            debug_assert!(
                counts.renewed < outage && outage <= counts.ended,
                "{outage}, {counts:?}"
            );
            (counts.renewed, counts.index) = (outage, index.max(counts.index));
        });
    }

    /// An index whose state has a time from after all outages so far, if there is one yet.
    pub(super) fn renewed(&self) -> Option<u64> {
        let counts = self.counts.borrow();
        (counts.renewed >= counts.ended).then_some(counts.index)
    }

    /// Waits for an index whose state has a time from after all outages so far.
    pub(super) async fn renewed_at(&self) -> u64 {
        let outage = self.counts.borrow().ended;
        self.wait_for(|counts| counts.renewed >= outage).await.index
    }

    async fn wait_for(&self, holds: impl FnMut(&Counts) -> bool) -> Counts {
        *self.counts.subscribe().wait_for(holds).await.expect("the sender exists")
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn queries_wait_after_a_start_a_gap_and_an_election() {
        let (outages, start) = (Outages::default(), Instant::now());
        for (term, second, waits) in [(1, 0, true), (1, 1, false), (1, 4, true), (2, 5, true)] {
            outages.note_confirmed(term, start + Duration::from_secs(second));
            assert_eq!(outages.renewed_at().now_or_never().is_none(), waits, "at {second} s");
            assert_eq!(outages.renewed(), outages.renewed_at().now_or_never());

            if let Some(outage) = outages.next().now_or_never() {
                outages.note_renewed(outage, second);
                assert_eq!(outages.renewed_at().now_or_never(), Some(second));
            }
        }
    }
}
