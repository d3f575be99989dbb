//! Timeouts of elections grow while disks are slow.
//!
//! openraft's are fixed, but an election takes four syncs in a row: the candidate and its voters
//! store the vote, and then its result. Answers to heartbeats wait for a sync that is slow. So:
//!
//! - After a sync of its log, a node starts no election for [a few times as long](Patience::slack).
//! - Slow syncs can let a leader's lease lapse, most of all after its election. The leader then
//!   [pauses](pause) all it sends, and the followers wait for the end of that.
//! - A leader accepts answers that are so much later than its lease.
//! - A candidate accepts late votes, which count only while the same candidacy lasts.
//!
//! The timeouts follow the last sync, not the number of failed elections. So they grow before the
//! first election fails, do not grow in a partition, and fall back with the first fast sync.

use std::time::Duration;

use balsa_engine::fail_point::FailPoint;
use balsa_telemetry::log::LogMeter;

use super::network::pause;

/// The most that a timeout grows. A majority whose disks have just hung serves within ten seconds.
pub(super) const SLACK_MAX: Duration = Duration::from_secs(3);
const SYNCS_OF_ELECTION: u32 = 4;

/// Follows the syncs of this node's log.
#[derive(Debug, Clone, Default)]
pub struct Patience(pub LogMeter);

impl Patience {
    /// How long the last sync took; zero if it ended more than `age` ago.
    fn sync_within(&self, age: Duration) -> Duration {
        let last = self.0.last_sync().filter(|_| !FailPoint::FixedTimeouts.is_on());
        last.filter(|(ended, _)| ended.elapsed() < age).map_or(Duration::ZERO, |(_, took)| took)
    }

    /// How long the last sync took; zero if it can no longer delay an answer.
    pub fn recent_sync(&self) -> Duration {
        self.sync_within(SLACK_MAX)
    }

    /// By how much timeouts have grown.
    pub fn slack(&self) -> Duration {
        SLACK_MAX.min(SYNCS_OF_ELECTION * self.recent_sync())
    }

    /// What the syncs of an election take on disks like this one, before it hung if it does.
    pub(crate) fn election(&self) -> Duration {
        SYNCS_OF_ELECTION * self.sync_within(Duration::MAX)
    }

    /// Whether the node that caused the last sync may still be waiting for other disks.
    pub(super) fn postpones_election(&self, lease: Duration) -> bool {
        !self.sync_within(self.slack()).is_zero() || self.awaits_leader(lease)
    }

    /// Whether the leader may be pausing, because slow syncs have let its lease lapse.
    fn awaits_leader(&self, lease: Duration) -> bool {
        // One lease for the other voters, and one until the leader's lapses.
        let silence = 2 * lease + pause::first_pause_ends(lease);
        let has_just_voted = self.0.voted_at().is_some_and(|at| at.elapsed() < silence);
        // An answer can wait for two syncs. A disk that has hung says nothing about the next ones.
        let answers_late = (lease / 2..SLACK_MAX).contains(&self.sync_within(silence));
        answers_late || has_just_voted && self.election() > lease
    }
}
