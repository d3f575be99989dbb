//! Whether clients should be sent to this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use balsa_consensus::cluster::Cluster;

use super::rules::NO_RULES;
use crate::base::{Applied, Base, Lifecycle, Quorum, Volume};
use crate::health::{Clock, OtherClusters, Rules};
use crate::readiness::{Check, Readiness};

/// Sums up the health of this node.
pub(crate) struct Fitness {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    volume: Arc<Volume>,
    clock: Arc<Clock>,
    rules: Arc<Rules>,
    other_clusters: Arc<OtherClusters>,
    was_ready: AtomicBool,
}

impl Fitness {
    /// The name of the check that fails while the log cannot be written.
    pub(crate) const DISK_ANSWERS: &str = "disk_answers";

    pub(crate) fn new(
        base: &Base,
        clock: &Arc<Clock>,
        rules: &Arc<Rules>,
        other_clusters: &Arc<OtherClusters>,
    ) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            volume: base.volume.clone(),
            clock: clock.clone(),
            rules: rules.clone(),
            other_clusters: other_clusters.clone(),
            was_ready: AtomicBool::new(false),
        })
    }

    /// Whether a probe has ever found it ready.
    pub(crate) fn was_ready(&self) -> bool {
        self.was_ready.load(Ordering::Relaxed)
    }

    /// Whether clients should be sent here, check by check, for probes.
    pub(crate) fn check_readiness(&self) -> Readiness {
        let readiness = self.readiness();
        self.was_ready.fetch_or(readiness.is_ready(), Ordering::Relaxed);
        readiness
    }

    /// The readiness for metrics, which send no clients.
    pub(crate) fn readiness(&self) -> Readiness {
        let (cluster, lifecycle) = (&self.cluster, &self.lifecycle);
        let expect = |is: bool, otherwise: &str| if is { Ok(()) } else { Err(otherwise.into()) };
        let none = |problem: Option<String>| problem.map_or(Ok(()), Err);
        let no_voter = match lifecycle.joining() {
            Some(why) => format!("this node is not a member of its cluster yet: {why}"),
            None => "this node is not a voter of a cluster yet".to_owned(),
        };
        let loss = lifecycle.restored().or_else(|| cluster.lost().map(|lost| lost.advice()));
        let recovered = none(loss).and_then(|()| {
            expect(lifecycle.is_recovered(), "it is catching up with the log after its start")
        });
        let clock_off = self.clock.is_off();
        let caught_up = self.quorum.expect_caught_up();
        // An operator reads them from top to bottom: what is first explains what follows.
        let needed = [
            ("not_draining", expect(!lifecycle.is_stopping(), "the node is stopping")),
            ("not_fenced", none(lifecycle.fenced())),
            (Self::DISK_ANSWERS, self.volume.disks().check_log()),
            ("states_agree", none(lifecycle.undecided())),
            ("one_cluster", self.other_clusters.prevails()),
            ("no_older_member", none(lifecycle.beside_older())),
            ("recovered", recovered),
            ("voter", expect(cluster.is_committed_voter(), &no_voter)),
            ("leader_known", self.quorum.expect_led()),
            ("module_active", expect(self.applied.has_module(), "no module is active yet")),
            ("rules_hold", self.rules.expect_rules().map_err(|_| NO_RULES.into())),
            ("caught_up", caught_up),
        ];
        // With a wrong clock its answers are right all the same, since log time is the majority's.
        // With a full disk it answers queries, and commands that make room.
        let clock = "this machine's clock is more than 5 s off the majority's; it leads only if no \
                     other can";
        let disk_full = Some(self.volume.disk_full()).filter(|why| !why.is_empty());
        let shown = [("clock", expect(!clock_off, clock)), ("disk_space", none(disk_full))];
        let needed = needed.map(|(name, result)| Check { name, result, needed: true });
        let shown = shown.map(|(name, result)| Check { name, result, needed: false });
        Readiness { checks: needed.into_iter().chain(shown).collect() }
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use balsa_consensus::watched_disk::WatchedDisk;

    use crate::base::Disks;
    use crate::tests::leader;

    #[tokio::test]
    async fn a_stalled_log_makes_a_node_unready_and_any_long_stall_fails_its_liveness() {
        let (node, _dir) = leader().await;
        let Disks { log, state } = node.0.base.volume.disks();
        // Whether the disk's check of readiness passes, and whether the node is live.
        let during = |disk: &WatchedDisk, seconds| {
            let since = Instant::now().checked_sub(Duration::from_secs(seconds)).unwrap();
            disk.watch_since(since, || {
                let checks = node.check_readiness().checks;
                let check = checks.iter().find(|check| check.name == "disk_answers").unwrap();
                (!check.is_blocking(), node.check_liveness().is_ok())
            })
        };
        let (ready, unready, dead) = ((true, true), (false, true), (false, false));
        assert_eq!([1, 4, 61].map(|seconds| during(log, seconds)), [ready, unready, dead]);
        assert_eq!([4, 61].map(|seconds| during(state, seconds)), [ready, (true, false)]);
    }
}
