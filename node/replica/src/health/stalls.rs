//! What a node does when its disk, its apply thread or its replication is stuck.
//!
//! Raft notices none of them while heartbeats are answered, which need no disk and are small.
//!
//! | | |
//! |---|---|
//! | a follower has been further on for [`OUTRUN_MAX`] | the leader hands over to it |
//! | commits keep waiting for the leader's sync alone ([`Drag`]) | it hands over |
//! | the log's disk has not answered for 3 s | the node is not ready |
//! | the same, and another member has synced more | it hands over, and refuses calls |
//! | nothing was committed for [`COMMIT_STALL_MAX`], and the others are a majority | it hands over |
//! | a majority has answered later than the lease for [`LATE_MAX`] | it hands over |
//! | a disk has not answered for a minute | it fails its liveness probe |

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::Cluster;
use balsa_engine::fail_point::FailPoint;
use balsa_engine::marks::Mark;

use crate::base::{Applied, Base, Lag, Lifecycle, Quorum, Volume, every, lag};
use crate::health::{Elections, Health, PeerStatus};

/// With a second each for the next entry and the next status, the cluster serves again after about
/// five seconds. A slow entry, such as a migration, takes about as long on every node.
const OUTRUN_MAX: Duration = Duration::from_secs(3);
/// With a second for the next entry and two for an election, that stays below ten seconds.
const COMMIT_STALL_MAX: Duration = Duration::from_secs(5);
/// A message with entries gets extra time, as on a link of 4 Mbit/s. It has at most 4 MiB.
const SLOW_BYTES_PER_MS: u64 = 512;
const MESSAGE_BYTES: u64 = 4 * 1024 * 1024;
/// Longer than a burst of late answers after a pause.
const LATE_MAX: Duration = Duration::from_secs(2);

/// Notices that a leader's slow syncs keep holding back commits, although each ends in time. They
/// do if it reaches only a bare majority, and so must count itself.
#[derive(Debug, Default)]
struct Drag {
    /// What the fastest follower had synced at the previous tick.
    goal: u64,
    /// Ticks at which that was neither synced here nor committed, less the other ticks.
    late: u32,
}

impl Drag {
    /// Notes the indexes of a tick. Returns whether it is time to hand over.
    fn update(&mut self, follower: u64, synced: u64, committed: u64) -> bool {
        let is_late = std::mem::replace(&mut self.goal, follower) > synced.max(committed);
        self.late = match is_late {
            true => self.late + 1,
            // Equally slow disks take turns, and another leader would do no better.
            false if synced > follower => 0,
            false => self.late.saturating_sub(1),
        };
        is_late && lag::INTERVAL * self.late >= OUTRUN_MAX
    }
}

/// Hands over when this node holds the cluster back.
pub(crate) struct Stalls {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    volume: Arc<Volume>,
    peers: Arc<PeerStatus>,
    elections: Arc<Elections>,
}

impl Stalls {
    pub(crate) fn new(base: &Base, health: &Health) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            volume: base.volume.clone(),
            peers: health.peers.clone(),
            elections: health.elections.clone(),
        })
    }

    /// Compares this node's progress with that of the other voters. Runs until the node stops.
    pub(super) async fn watch_stalls(&self) {
        let (cluster, disks) = (&self.cluster, self.volume.disks());
        let (mut ticks, mut lag, mut was_stalled) = (every(lag::INTERVAL), Lag::default(), false);
        let (mut moved, mut drag) = ((None, Instant::now()), Drag::default());
        loop {
            ticks.tick().await;
            let (own, now) = (self.progress(), Instant::now());
            let others = self.peers.fresh(&cluster.voters());
            lag.update(others.map(|(_, view)| view.status.applied_index).max(), own, now);
            let is_outrun = lag.behind(own, now) >= OUTRUN_MAX;
            let stalled = disks.check_log().err();
            match (&stalled, std::mem::replace(&mut was_stalled, stalled.is_some())) {
                (Some(why), false) => {
                    Mark::DiskHangs.note();
                    tracing::warn!("this node is not ready: {why}");
                }
                (None, true) => tracing::info!("this node's disk answers again"),
                _ => {}
            }
            // Without this node's sync, an entry may never be committed, and so never applied.
            let synced = self.volume.log().flushed();
            let is_overtaken = cluster.matched().into_values().any(|matched| matched > synced);
            let stuck = stalled.filter(|_| is_outrun || is_overtaken);
            self.lifecycle.set_stuck(stuck.clone());
            let replication = self.replication();
            if replication != moved.0 || replication.is_none() {
                moved = (replication, now);
            }
            if !cluster.is_leader() || FailPoint::HungLeader.is_on() {
                drag = Drag::default();
                continue;
            }
            let committed = self.quorum.committed().unwrap_or(0);
            let drags =
                drag.update(self.best_matched(), synced.map_or(0, |id| id.index), committed);
            if is_outrun {
                self.hand_over(own + 1, "it syncs or applies the log later than a follower").await;
            } else if let Some(why) = stuck {
                self.hand_over(0, &why).await;
            } else if drags {
                self.hand_over(0, "commits keep waiting for its slow disk").await;
            } else if self.is_replication_stuck(now - moved.1) {
                self.hand_over(0, "its heartbeats reach a majority, but its entries do not").await;
            }
        }
    }

    /// Hands over if a majority answers, but always later than the lease. Raft would lead on: it
    /// credits late answers to newer requests, and its entries keep the followers from an election.
    /// Runs until the node stops.
    pub(super) async fn watch_late_answers(&self) {
        let cluster = &self.cluster;
        let (mut ticks, mut in_time) = (every(lag::INTERVAL), (Instant::now(), None));
        loop {
            ticks.tick().await;
            let (voters, term) = (cluster.voters(), cluster.term());
            let others = || voters.iter().map(|(id, _)| *id).filter(|id| *id != cluster.own_id());
            if !cluster.is_leader() || cluster.hears_majority() {
                in_time = (Instant::now(), self.quorum.committed());
                continue;
            }
            // A leader without any answers commits nothing, and pauses its heartbeats by itself.
            if in_time.0.elapsed() < LATE_MAX {
                in_time.1 = self.quorum.committed();
            } else if self.quorum.committed() > in_time.1 {
                // Its calls for the others' status are too late as well.
                let matched = cluster.matched();
                let Some(to) = others().max_by_key(|id| matched.get(id).copied()) else { continue };
                Mark::LateLeader.note();
                tracing::warn!(%to, "transferring leadership: a majority answers too late");
                let _ = cluster.transfer_leadership(to).await;
                cluster.resign(term);
            }
        }
    }

    /// While this leader has entries to commit: its term, and a number that grows when one is
    /// committed or a member catches up.
    fn replication(&self) -> Option<(u64, u64)> {
        let (cluster, committed) = (&self.cluster, self.quorum.committed()?);
        let matched = cluster.matched().into_values().flatten();
        let sum = matched.map(|id| id.index.min(committed)).fold(committed, u64::wrapping_add);
        (cluster.is_leader() && cluster.last_index() > committed).then(|| (cluster.term(), sum))
    }

    /// Whether [`Self::replication`] has stood `still` for too long, and another leader could do
    /// better: the others are a majority, without those that wait for a snapshot.
    fn is_replication_stuck(&self, still: Duration) -> bool {
        let (log, voters) = (self.volume.log(), self.cluster.voters());
        let bytes = log.bytes_from(self.quorum.committed().unwrap_or(0) + 1).min(MESSAGE_BYTES);
        let able = self.peers.fresh(&voters).filter(|(_, view)| {
            !view.status.cannot_lead && view.status.last_index + 1 >= log.range().start
        });
        still >= COMMIT_STALL_MAX + Duration::from_millis(bytes / SLOW_BYTES_PER_MS)
            && able.count() > voters.len() / 2
    }

    /// The last index that another voter has synced.
    fn best_matched(&self) -> u64 {
        let (voters, matched) = (self.cluster.voters(), self.cluster.matched());
        let others = voters.iter().filter(|(id, _)| *id != self.cluster.own_id());
        others.filter_map(|(id, _)| Some(matched.get(id)?.as_ref()?.index)).max().unwrap_or(0)
    }

    /// The last index that is both synced and applied here.
    fn progress(&self) -> u64 {
        let storage = &self.volume;
        // A batch of slow entries is published long after the first ones were applied.
        let applied = storage.applier().meter().applied.load(Ordering::Relaxed);
        let synced = storage.log().flushed().map_or(0, |id| id.index);
        applied.max(self.applied.published()).min(synced)
    }

    /// Transfers leadership to a voter that has applied `index`. That ends this node's heartbeats,
    /// so there is an election even if that voter lacks some entries.
    async fn hand_over(&self, index: u64, why: &str) {
        let term = self.cluster.term();
        if self.elections.transfer_to_one_at(index).await {
            Mark::StuckLeader.note();
            tracing::warn!("this node has given up its leadership: {why}");
            self.cluster.resign(term);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// With an entry at each tick: what a disk has synced that takes `ticks` for a sync.
    fn synced(tick: u64, ticks: u64, phase: u64) -> u64 {
        tick - (tick + phase) % ticks - ticks
    }

    fn ticks_to_hand_over(indexes: impl Fn(u64) -> [u64; 3]) -> Option<usize> {
        let mut drag = Drag::default();
        (100..1000).map(indexes).position(|[other, own, commit]| drag.update(other, own, commit))
    }

    #[test]
    fn a_leader_hands_over_only_if_its_disk_alone_holds_commits_back() {
        for ticks in [2, 8] {
            let own = |tick| synced(tick, ticks, 0);
            assert_eq!(ticks_to_hand_over(|tick| [tick, own(tick), own(tick)]), Some(12));
            assert_eq!(ticks_to_hand_over(|tick| [tick, own(tick), tick]), None);
            for phase in 0..ticks {
                let other = |tick| synced(tick, ticks, phase);
                let both = |tick| [other(tick), own(tick), own(tick).min(other(tick))];
                assert_eq!(ticks_to_hand_over(both), None);
            }
        }
        assert_eq!(ticks_to_hand_over(|tick| [tick, tick - 1, tick - 1]), None);
    }
}
