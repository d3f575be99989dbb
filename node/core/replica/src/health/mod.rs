//! What a node knows of itself and of its peers, and what it does when something is wrong.

mod agreement;
mod clock;
mod departure;
mod elections;
mod fencing;
mod fitness;
mod leadership;
mod older_members;
mod other_clusters;
mod peers;
mod progress;
mod rules;
mod shrunk;
mod stalls;
pub(crate) mod tasks;

pub(crate) use self::agreement::Agreement;
pub(crate) use self::clock::Clock;
pub(crate) use self::departure::Departure;
pub use self::departure::Turn;
pub(crate) use self::elections::Elections;
pub(crate) use self::fitness::Fitness;
pub(crate) use self::leadership::Reason;
pub(crate) use self::older_members::OlderMembers;
pub(crate) use self::other_clusters::OtherClusters;
pub use self::peers::MembersTls;
pub(crate) use self::peers::PeerStatus;
pub(crate) use self::rules::Rules;
pub(crate) use self::shrunk::Shrunk;
pub(crate) use self::tasks::Tasks;

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::{Cluster, Leader};
use balsa_consensus::fatal::Fatal;
use balsa_engine::marks::Event;

use self::fencing::Fencing;
use crate::base::{Base, every, start};

/// How often nodes compare digests and clocks.
const INTERVAL: Duration = Duration::from_secs(1);

/// The parts of this layer, for those above to take what they need.
#[derive(Clone)]
pub(crate) struct Health {
    pub(crate) peers: Arc<PeerStatus>,
    pub(crate) agreement: Arc<Agreement>,
    pub(crate) clock: Arc<Clock>,
    pub(crate) elections: Arc<Elections>,
    pub(crate) rules: Arc<Rules>,
    pub(crate) older_members: Arc<OlderMembers>,
    pub(crate) other_clusters: Arc<OtherClusters>,
    pub(crate) shrunk: Arc<Shrunk>,
    pub(crate) tasks: Arc<Tasks>,
    pub(crate) fitness: Arc<Fitness>,
    pub(crate) departure: Arc<Departure>,
}

impl Health {
    pub(crate) fn new(base: &Base) -> Self {
        let peers = PeerStatus::new(base);
        let clock = Clock::new(base);
        let older_members = OlderMembers::new(base, &peers);
        let other_clusters = OtherClusters::new(base);
        let agreement = Agreement::new(base, &peers);
        let elections = Elections::new(base, &peers, &clock);
        let rules = Rules::new(base, &agreement);
        let fitness = Fitness::new(base, &clock, &rules, &other_clusters);
        let departure = Departure::new(base, &peers, &fitness);
        let (shrunk, tasks) = (Shrunk::new(base), Tasks::new(base));
        Self {
            peers,
            agreement,
            clock,
            elections,
            rules,
            older_members,
            other_clusters,
            shrunk,
            tasks,
            fitness,
            departure,
        }
    }

    pub(crate) fn start(&self, base: &Base) {
        let fatal = &base.fatal;
        fatal.spawn(
            "follow_leaders",
            follow_leaders(base.cluster.clone(), self.clock.clone(), fatal.clone()),
        );
        let compare = compare_with_peers(
            self.peers.clone(),
            self.older_members.clone(),
            Fencing::new(base, self),
            base.cluster.clone(),
            self.clock.clone(),
        );
        fatal.keep("compare_with_peers", compare);
        start!(fatal, keep, base.cluster => replace_dead_leaders);
        start!(fatal, keep, self.elections => watch_leadership);
        start!(fatal, keep, self.other_clusters => watch_for_other_clusters);
        start!(fatal, keep, self.tasks => watch_tasks);
        start!(fatal, keep, self.tasks.progress => watch_progress);
        start!(fatal, spawn, self.shrunk => note_redundancy);
    }
}

/// Logs the leader whenever it changes, until Raft stops.
async fn follow_leaders(cluster: Arc<Cluster>, clock: Arc<Clock>, fatal: Fatal) {
    let log_leader = |term| {
        clock.observe();
        match cluster.leader() {
            Leader::This => {
                Event::Leads(term).note();
                tracing::info!(term, "this node leads");
            }
            Leader::Other(_, member) => tracing::info!(term, leader = member.name, "following"),
            Leader::Unknown => tracing::info!(term, "no leader is known"),
        }
    };
    cluster.watch_leader(log_leader).await;
    // Raft never starts again in this process. So the node ends too, unless it stopped Raft itself.
    if let Some(why) = cluster.failure().await {
        fatal.raise(why);
    }
}

async fn compare_with_peers(
    peers: Arc<PeerStatus>,
    older_members: Arc<OlderMembers>,
    fencing: Arc<Fencing>,
    cluster: Arc<Cluster>,
    clock: Arc<Clock>,
) {
    let mut ticks = every(INTERVAL);
    let (started, mut odd) = (Instant::now(), Vec::new());
    loop {
        ticks.tick().await;
        peers.exchange_status().await;
        peers.note_silence(started);
        older_members.check();
        fencing.check_digests(&mut odd).await;
        let (voters, now) = (cluster.voters(), Instant::now());
        let clocks: Vec<_> = peers.fresh(&voters).map(|(_, view)| view.clock_at(now)).collect();
        clock.compare(&clocks, voters.len(), now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Rig;
    use futures::FutureExt;

    /// Why a node ends, if it does, after `stop` was applied to its Raft.
    async fn ends(stop: impl AsyncFnOnce(&Cluster)) -> Option<String> {
        let Rig { base, health, .. } = &Rig::open().await;
        stop(&base.cluster).await;
        follow_leaders(base.cluster.clone(), health.clock.clone(), base.fatal.clone()).await;
        base.fatal.raised().now_or_never()
    }

    #[tokio::test]
    async fn a_node_ends_when_its_raft_stops_by_itself() {
        assert_eq!(ends(Cluster::make_raft_panic).await.unwrap(), "Raft stopped: panicked");
        assert_eq!(
            ends(async |cluster| cluster.stop().await.unwrap()).await,
            None,
            "the node itself stopped it"
        );
    }
}
