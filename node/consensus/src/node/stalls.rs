//! What a node does when its disk or its apply thread is stuck.
//!
//! Raft notices neither: heartbeats need no disk, and a majority commits without the leader.
//!
//! | | |
//! |---|---|
//! | a follower has been further on for [`OUTRUN_MAX`] | the leader hands over to it |
//! | the log's disk has not answered for [`LOG_STALL_MAX`] | the node is not ready |
//! | both | it refuses calls, so that clients go to the others |
//! | a disk has not answered for [`STALL_MAX`] | it fails its liveness probe |

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use super::Node;
use super::background::every;
use super::lag::{self, Lag};
use crate::watched_disk::WatchedDisk;

/// With a second each for the next entry and the next status, the cluster serves again after about
/// five seconds. A slow entry, such as a migration, takes about as long on every node.
const OUTRUN_MAX: Duration = Duration::from_secs(3);
/// Far longer than the sync of a disk that works.
const LOG_STALL_MAX: Duration = Duration::from_secs(3);
/// Network volumes recover from pauses of half a minute, and a restart would not help then.
const STALL_MAX: Duration = Duration::from_secs(60);

/// The operations of the log and of the state on the data directory's disk.
#[derive(Debug, Default)]
pub(super) struct Disks {
    pub(super) log: WatchedDisk,
    pub(super) state: WatchedDisk,
}

impl Disks {
    /// How long the oldest operation has been waiting.
    pub(super) fn stall(&self) -> Duration {
        self.log.stall().max(self.state.stall())
    }

    /// Whether the log can be written; if not, why. A slow sync of the state delays no command.
    pub(super) fn check_log(&self) -> Result<(), String> {
        answers(self.log.stall(), LOG_STALL_MAX)
    }
}

fn answers(stall: Duration, max: Duration) -> Result<(), String> {
    match stall < max {
        true => Ok(()),
        false => Err(format!("its disk has not answered for {} s", stall.as_secs())),
    }
}

impl Node {
    /// Whether this process should go on running; if not, why.
    pub fn check_liveness(&self) -> Result<(), String> {
        answers(self.0.storage.disks.stall(), STALL_MAX)
    }

    /// Compares this node's progress with that of the other voters. Runs until the node stops.
    pub(super) async fn watch_stalls(&self) {
        let (cluster, disks) = (&self.0.cluster, &self.0.storage.disks);
        let (mut ticks, mut lag, mut was_stalled) = (every(lag::INTERVAL), Lag::default(), false);
        loop {
            ticks.tick().await;
            let (own, now) = (self.progress(), Instant::now());
            let others = self.0.peer_status.fresh(&cluster.voters());
            lag.update(others.map(|(_, view)| view.status.applied_index).max(), own, now);
            let is_outrun = lag.behind(own, now) >= OUTRUN_MAX;
            let stalled = disks.check_log().err();
            match (&stalled, std::mem::replace(&mut was_stalled, stalled.is_some())) {
                (Some(why), false) => tracing::warn!("this node is not ready: {why}"),
                (None, true) => tracing::info!("this node's disk answers again"),
                _ => {}
            }
            *self.0.lifecycle.stuck.lock() = stalled.filter(|_| is_outrun);
            if is_outrun && cluster.is_leader() {
                self.hand_over(own).await;
            }
        }
    }

    /// The last index that is both synced and applied here.
    fn progress(&self) -> u64 {
        let storage = &self.0.storage;
        // A batch of slow entries is published long after the first ones were applied.
        let applied = storage.applier.meter().applied.load(Ordering::Relaxed);
        let synced = storage.log.flushed().map_or(0, |id| id.index);
        applied.max(self.0.reads.published()).min(synced)
    }

    /// Transfers leadership to a voter that has applied more than `index`.
    async fn hand_over(&self, index: u64) {
        let term = self.0.cluster.term();
        if self.transfer_to_one_at(index + 1).await {
            tracing::warn!(
                index,
                "this node has given up its leadership: it syncs or applies the log more than {} s \
                 later than a follower",
                OUTRUN_MAX.as_secs()
            );
            self.0.cluster.resign(term);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::leader;

    #[tokio::test]
    async fn a_stalled_log_makes_a_node_unready_and_any_long_stall_fails_its_liveness() {
        let (node, _dir) = leader().await;
        let Disks { log, state } = &node.0.storage.disks;
        // Whether the disk's check of readiness passes, and whether the node is live.
        let during = |disk: &WatchedDisk, seconds| {
            let since = Instant::now().checked_sub(Duration::from_secs(seconds)).unwrap();
            disk.watch_since(since, || {
                let checks = node.readiness().checks;
                let check = checks.iter().find(|check| check.name == "disk_answers").unwrap();
                (!check.is_blocking(), node.check_liveness().is_ok())
            })
        };
        let (ready, unready, dead) = ((true, true), (false, true), (false, false));
        assert_eq!([1, 4, 61].map(|seconds| during(log, seconds)), [ready, unready, dead]);
        assert_eq!([4, 61].map(|seconds| during(state, seconds)), [ready, (true, false)]);
    }
}
