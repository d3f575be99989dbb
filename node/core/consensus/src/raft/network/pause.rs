//! A leader that has lost its majority pauses all it sends, so that another node can be elected.
//!
//! Each message renews a follower's lease, and a follower with a lease votes for nobody else. So a
//! leader that reaches only a minority could keep the cluster from ever electing a new one.
//!
//! ```text
//! the leader notices that its lease has lapsed
//! ▼
//! │ last chance │      pause      │      sends      │      pause      │ ...
//! ```
//!
//! The last chance is for a leader that has only stalled, as in a pause of its machine. If no
//! follower has stood for election, the answers to its next heartbeats renew the lease, and the
//! leader serves again at once. openraft's own pause (`quorum_loss_probe_interval`) has no last
//! chance, so each such stall would cost an election.
//!
//! Safety does not depend on any of these times. Commands need a majority's logs, and reads need a
//! majority's [answers](crate::raft::acks) to messages that were sent after the read began.

use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use balsa_engine::fail_point::FailPoint;
use balsa_protocol::Opaque;
use openraft::async_runtime::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{Instant as _, RaftMetrics, ServerState};
use parking_lot::Mutex;

use crate::raft::types::TypeConfig;

/// A pause lasts for so many leases: one until the followers' leases end, and two for an election
/// on slow links.
const PAUSE_LEASES: u32 = 3;
/// How often a message that waits looks whether the pause is over.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

type Metrics = WatchReceiverOf<TypeConfig, RaftMetrics<TypeConfig>>;

/// Long enough for the slowest round trip that allows an election with the default timeouts.
fn last_chance(lease: Duration) -> Duration {
    lease / 2
}

/// From the lapse of a leader's lease to the end of its first pause.
pub(crate) fn first_pause_ends(lease: Duration) -> Duration {
    last_chance(lease) + PAUSE_LEASES * lease
}

/// Tells whether this node pauses. Clones share their state.
#[derive(Clone)]
pub(crate) struct Pause {
    lease: Duration,
    /// Raft starts after its network.
    metrics: Arc<OnceLock<Opaque<Metrics>>>,
    /// The term in which the lease has lapsed, and when this node noticed that.
    lapse: Arc<Mutex<Option<(u64, Instant)>>>,
}

impl std::fmt::Debug for Pause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pause").field("lapse", &self.lapse).finish()
    }
}

impl Pause {
    pub(super) fn new(lease: Duration) -> Self {
        Self { lease, metrics: Arc::default(), lapse: Arc::default() }
    }

    /// Follows the lease of this Raft from now on.
    pub(crate) fn follow(&self, metrics: Metrics) {
        self.metrics.get_or_init(|| Opaque::new(metrics));
    }

    /// Whether this node must send no heartbeat, entry or snapshot now.
    pub(super) fn is_on(&self) -> bool {
        let Some(metrics) = self.metrics.get() else { return false };
        let metrics = metrics.borrow_watched();
        let mut lapse = self.lapse.lock();

        let acked = metrics.last_quorum_acked.as_ref();
        let has_lease = acked.is_some_and(|at| at.elapsed() < self.lease);
        if has_lease || !needs_lease(&metrics) || FailPoint::NoStepDown.is_on() {
            *lapse = None;
            return false;
        }

        // A new leader has one lease to get its first answers.
        let now = Instant::now();
        let lapses_at = if acked.is_none() { now + self.lease } else { now };
        lapse.take_if(|(term, _)| *term != metrics.current_term);
        let (_, noticed) = *lapse.get_or_insert((metrics.current_term, lapses_at));
        pauses_after(now.saturating_duration_since(noticed), self.lease)
    }

    /// Waits until this node may send.
    pub(super) async fn over(&self) {
        while self.is_on() {
            tokio::time::sleep(CHECK_INTERVAL).await;
        }
    }
}

/// Whether this node leads, and is not the only voter.
fn needs_lease(metrics: &RaftMetrics<TypeConfig>) -> bool {
    metrics.state == ServerState::Leader
        && metrics.membership_config.voter_ids().any(|id| id != metrics.id)
}

/// Whether a leader pauses that has noticed so long ago that it has no lease.
fn pauses_after(elapsed: Duration, lease: Duration) -> bool {
    let period = (PAUSE_LEASES * lease).as_nanos();
    let since_first_pause = elapsed.checked_sub(last_chance(lease));
    since_first_pause.is_some_and(|since| (since.as_nanos() / period).is_multiple_of(2))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_its_last_chance_a_leader_pauses_and_sends_in_turns() {
        let pauses = |ms| pauses_after(Duration::from_millis(ms), Duration::from_secs(1));
        assert_eq!([0, 499, 3500, 6499].map(pauses), [false; 4]);
        assert_eq!([500, 3499, 6500, 9499].map(pauses), [true; 4]);
    }
}
