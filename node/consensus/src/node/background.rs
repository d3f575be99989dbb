//! Background tasks, which run until the node stops.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use balsa_protocol::command::{Tick, command::Kind};
use openraft::errors::Fatal as RaftStopped;
use tokio::time::{MissedTickBehavior, interval};

use super::cluster::Leader;
use super::{Node, lag, leadership};

/// How often nodes compare digests and clocks, and an idle leader moves log time.
const INTERVAL: Duration = Duration::from_secs(1);
/// How often a leader checks whether the first module can be logged.
const GENESIS_INTERVAL: Duration = Duration::from_millis(100);
/// How often a node that has started asks the same leader for a read index.
const RECOVER_INTERVAL: Duration = Duration::from_millis(50);
/// How long a tick may take before it is tried again.
const TICK_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn every(period: Duration) -> tokio::time::Interval {
    let mut interval = interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

impl Node {
    /// Starts everything that runs until the node stops.
    pub fn start_background(&self) {
        macro_rules! start {
            ($how:ident: $($task:ident),*) => {$({
                let node = self.clone();
                self.0.fatal.$how(stringify!($task), async move { node.$task().await });
            })*};
        }
        start!(spawn: recover, join_cluster, follow_leaders);
        start!(keep: find_read_indexes, confirm_for_followers, watch_leadership, watch_lag);
        start!(keep: compare_with_peers, watch_live_streams, watch_for_rivals, watch_stalls);
        start!(keep: note_members);
        start!(spawn: note_redundancy);
        start!(keep: watch_late_answers, watch_tasks);
        start!(keep: lead, run_alarms, reconcile_members, maintain_storage, adapt_limits);
    }

    async fn find_read_indexes(&self) {
        self.0.reads.linearizable.run(|| self.linearizable_round()).await;
    }

    async fn confirm_for_followers(&self) {
        self.0.reads.leadership.run(|| self.0.cluster.confirm_leadership()).await;
    }

    /// After a restart the state is that of the last checkpoint. Nothing is served before it has
    /// caught up with everything that this node may have answered before, as a read index has.
    ///
    /// openraft's own test waits until the whole log is committed. On a slow link, that never holds
    /// while clients write.
    async fn recover(&self) {
        let until = loop {
            let leader = self.0.cluster.leader();
            match self.confirm_leader().await {
                Ok(index) => break index,
                Err(_) => self.0.cluster.leader_change(&leader, RECOVER_INTERVAL).await,
            }
        };
        if self.0.reads.published.clone().wait_for(|at| *at >= until).await.is_ok() {
            self.0.lifecycle.recovered.store(true, Ordering::Relaxed);
            let index = self.0.reads.published();
            tracing::info!(index, "caught up with the log; serving");
        }
    }

    /// Logs the leader whenever it changes, until Raft stops.
    pub(super) async fn follow_leaders(&self) {
        let (cluster, reads) = (&self.0.cluster, &self.0.reads);
        let log_leader = |term| {
            let now = Instant::now();
            self.0.proposals.clock.lock().observe(reads.view().progress().time_ms, now);
            match cluster.leader() {
                Leader::This => tracing::info!(term, "this node leads"),
                Leader::Other(_, member) => tracing::info!(term, leader = member.name, "following"),
                Leader::Unknown => tracing::info!(term, "no leader is known"),
            }
        };
        cluster.watch_leader(log_leader).await;
        // Raft never starts again in this process. So the node ends too, unless it stopped Raft
        // itself.
        match cluster.raft.with_raft_state(|_| ()).await {
            Ok(()) | Err(RaftStopped::Stopped) => {}
            Err(error) => self.0.fatal.raise(format!("Raft stopped: {error}")),
        }
    }

    /// Measures how long a committed entry takes to be applied here.
    async fn watch_lag(&self) {
        let mut ticks = every(lag::INTERVAL);
        loop {
            ticks.tick().await;
            let committed = self.committed().filter(|_| self.0.cluster.leader() != Leader::Unknown);
            let applied = self.0.reads.published();
            self.0.reads.lag.lock().update(committed, applied, Instant::now());
        }
    }

    /// Has a majority confirm the leader.
    async fn watch_leadership(&self) {
        let mut ticks = every(leadership::INTERVAL);
        loop {
            ticks.tick().await;
            if let Ok(committed) = self.confirm_leader().await {
                self.0.reads.confirmed.lock().confirm(committed, Instant::now());
            }
        }
    }

    /// On the leader: applies changes of the files, and advances log time while there are no
    /// commands.
    async fn lead(&self) {
        let reads = &self.0.reads;
        let (mut last_applied, mut waits) = (0, false);
        loop {
            let begun = reads.has_module();
            tokio::time::sleep(if begun { INTERVAL } else { GENESIS_INTERVAL }).await;
            let applied = reads.published();
            let idle = std::mem::replace(&mut last_applied, applied) == applied;
            if !self.0.cluster.is_leader() || self.0.lifecycle.accepting().is_err() {
                continue;
            }
            if !begun && !self.knows_the_time() {
                if !std::mem::replace(&mut waits, true) {
                    tracing::info!("the first entry waits for a majority's clocks");
                }
                continue;
            }
            self.raise_apply_version().await;
            self.reconcile_modules().await;
            if begun && idle {
                let deadline = Instant::now() + TICK_TIMEOUT;
                match self.propose(None, Kind::Tick(Tick {}), deadline).await {
                    Ok(reply) => last_applied = reply.index,
                    Err(error) => tracing::debug!(%error, "a tick was not logged"),
                }
            }
        }
    }

    /// Whether log time can begin: alone, or with a majority's clocks.
    fn knows_the_time(&self) -> bool {
        self.0.cluster.voters().len() <= 1 || self.0.proposals.clock.lock().has_median()
    }

    async fn compare_with_peers(&self) {
        let mut ticks = every(INTERVAL);
        let (started, mut odd) = (Instant::now(), Vec::new());
        loop {
            ticks.tick().await;
            self.exchange_status().await;
            self.note_silence(started);
            self.check_digests(&mut odd).await;
            self.check_clock().await;
            self.leave_if_excluded().await;
        }
    }
}
