//! Timeouts of elections grow while disks are slow.
//!
//! openraft's are fixed, but an election takes four syncs in a row: the candidate and its voters
//! store the vote, and then its result. Answers to heartbeats wait for a sync that is slow. So:
//!
//! - After a sync of its log, a node starts no election for [a few times as long](Patience::slack).
//! - A leader accepts answers that are so much later than its lease.
//! - A candidate accepts late votes, which count only while the same candidacy lasts.
//!
//! The timeouts follow the last sync, not the number of failed elections. So they grow before the
//! first election fails, do not grow in a partition, and fall back with the first fast sync.

use std::time::Duration;

use balsa_engine::fail_point::FailPoint;
use balsa_telemetry::log::LogMeter;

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
    pub(super) fn postpones_election(&self) -> bool {
        !self.sync_within(self.slack()).is_zero()
    }
}
