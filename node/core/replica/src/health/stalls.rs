//! Measures whether this node's disk, its apply thread or its replication is stuck.
//!
//! Raft notices none of them while heartbeats are answered, which are small and need no sync here.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use balsa_engine::fail_point::FailPoint;
use balsa_engine::marks::Mark;

use super::leadership::{BEHIND_MAX, Stall};
use crate::base::{Base, Lag, lag};
use crate::health::PeerStatus;

const DRAG_MAX: Duration = Duration::from_secs(3);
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
        is_late && lag::INTERVAL * self.late >= DRAG_MAX
    }
}

/// What is kept from one tick to the next.
#[derive(Default)]
pub(super) struct Stalls {
    /// Behind the furthest voter.
    lag: Lag,
    /// The same, but only for entries that this node may apply.
    own_lag: Lag,
    was_stalled: bool,
    drag: Drag,
    /// While this leader has entries to commit: its term, a number that grows when one is committed
    /// or a member catches up, and since when both are the same.
    still: Option<((u64, u64), Instant)>,
    /// Since when no majority has answered in time, and the commit index after [`LATE_MAX`] of that.
    late: Option<(Instant, u64)>,
}

impl Stalls {
    /// Compares this node's progress with that of the other voters, every [`lag::INTERVAL`]. A node
    /// whose disk hangs while another one answers refuses calls.
    pub(super) fn measure(&mut self, base: &Base, peers: &PeerStatus) -> Stall {
        let Base { cluster, volume, .. } = base;
        let (voters, matched, now) = (cluster.voters(), cluster.matched(), Instant::now());
        let synced = volume.log().flushed().map_or(0, |id| id.index);
        // A batch of slow entries is published long after the first ones were applied.
        let applied = volume.applier().meter().applied.load(Ordering::Relaxed);
        let progress = applied.max(base.applied.published()).min(synced);
        let furthest = peers.fresh(&voters).map(|(_, view)| view.status.applied_index).max();
        self.lag.update(furthest, progress, now);
        let is_left_behind = self.lag.behind(progress, now) >= BEHIND_MAX;
        // A new leader may have missed the last commits. It catches up with its own first one,
        // sooner than a successor could.
        self.own_lag.update(furthest.min(cluster.position().applicable), progress, now);
        let behind = self.own_lag.behind(progress, now);

        let stalled = volume.disks().check_log().err();
        match (&stalled, std::mem::replace(&mut self.was_stalled, stalled.is_some())) {
            (Some(why), false) => {
                Mark::DiskHangs.note();
                tracing::warn!("this node is not ready: {why}");
            }
            (None, true) => tracing::info!("this node's disk answers again"),
            _ => {}
        }
        // Without this node's sync, an entry may never be committed, and so never applied.
        let indexes = || matched.values().flatten().map(|id| id.index);
        let stuck = stalled.filter(|_| is_left_behind || indexes().any(|it| it > synced));
        let hangs = stuck.is_some();
        base.lifecycle.set_stuck(stuck);
        if !cluster.is_leader() || FailPoint::HungLeader.is_on() {
            (self.drag, self.still, self.late) = Default::default();
            return Stall::default();
        }

        let committed = base.quorum.committed().unwrap_or(0);
        let others = voters.iter().filter(|(id, _)| *id != cluster.own_id());
        let best = others.filter_map(|(id, _)| Some(matched.get(id)?.as_ref()?.index)).max();
        let drags = self.drag.update(best.unwrap_or(0), synced, committed);
        let drags = drags.then(|| cluster.patience().recent_sync().max(lag::INTERVAL));

        let sum = indexes().map(|it| it.min(committed)).fold(committed, u64::wrapping_add);
        let place = (cluster.term(), sum);
        let since = self.still.filter(|(then, _)| *then == place).map_or(now, |(_, since)| since);
        self.still = (cluster.last_index() > committed).then_some((place, since));
        let bytes = volume.log().bytes_from(committed + 1).min(MESSAGE_BYTES);
        let sending = Duration::from_millis(bytes / SLOW_BYTES_PER_MS);
        let uncommitted = (now - since).saturating_sub(sending);

        // A status needs no sync. If a majority's arrive, heartbeats wait for disks, not for links.
        let near = peers.fresh(&voters).filter(|(_, view)| view.at.elapsed() < LATE_MAX).count();
        let slack =
            if near >= voters.len() / 2 { cluster.patience().slack() } else { Duration::ZERO };
        let is_late = self.is_late(cluster.hears_majority_with(slack), committed, now);
        Stall { progress, behind, hangs, drags, uncommitted, is_late }
    }

    /// Raft leads on with late answers while slow syncs stretch its lease, and its entries keep the
    /// followers from an election. Otherwise it pauses by itself, and commits nothing.
    fn is_late(&mut self, hears_majority: bool, committed: u64, now: Instant) -> bool {
        if hears_majority {
            self.late = None;
            return false;
        }
        let (since, then) = self.late.get_or_insert((now, committed));
        if now - *since < LATE_MAX {
            *then = committed;
        }
        committed > *then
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
