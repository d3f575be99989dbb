//! Whether this node may lead, and who leads in its place.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use balsa_consensus::cluster::Cluster;
use balsa_engine::marks::Mark;
use balsa_protocol::ids::NodeId;

use crate::base::{Base, Lifecycle, Quorum, confirmed};
use crate::health::{Clock, PeerStatus};

/// Decides whether this node stands, and hands over.
pub(crate) struct Elections {
    cluster: Arc<Cluster>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    peers: Arc<PeerStatus>,
    clock: Arc<Clock>,
    /// A leader that has restarted lets the others stand first. It would always be ahead of them,
    /// since they wait for its lease, and so a leader that keeps crashing would keep winning.
    yields_until: Option<Instant>,
}

impl Elections {
    pub(crate) fn new(base: &Base, peers: &Arc<PeerStatus>, clock: &Arc<Clock>) -> Arc<Self> {
        let failover = 2 * base.cluster.election_timeout();
        Arc::new(Self {
            cluster: base.cluster.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            peers: peers.clone(),
            clock: clock.clone(),
            yields_until: base.cluster.has_led_last().then(|| Instant::now() + failover),
        })
    }

    /// Whether this node may lead: its clock is right, its log has lost nothing, and it is neither
    /// fenced nor removed.
    pub(crate) fn may_lead(&self) -> bool {
        self.may_vote() && !self.clock.is_off() && self.cluster.lost().is_none()
    }

    fn may_vote(&self) -> bool {
        !self.lifecycle.is_fenced() && !self.lifecycle.is_retired()
    }

    /// Switches elections on or off. A node that is stopping stands only if it is the sole voter.
    /// One with a wrong clock stands only if there has been no leader for long: it may be the only
    /// one with all committed entries.
    pub(crate) fn update_elections(&self) {
        let yields = self.yields_until.is_some_and(|until| Instant::now() < until);
        let leaves = (yields || self.lifecycle.is_stopping()) && self.cluster.voters().len() > 1;
        let is_needed = self.quorum.misses_leader();
        let elect = (self.may_lead() || self.may_vote() && is_needed) && !leaves;
        self.cluster.elect(elect);
    }

    /// Transfers leadership, if this node leads: to the best voter, and if that does not take over,
    /// to the next best.
    pub(crate) async fn give_up_leadership(&self) {
        self.transfer_to_one_at(0).await;
    }

    /// The same, but only to voters that have applied `index`. Returns whether one was asked.
    pub(super) async fn transfer_to_one_at(&self, index: u64) -> bool {
        let cluster = &self.cluster;
        let (mut except, mut asked) = (BTreeSet::new(), false);
        while cluster.is_leader() {
            let since = Instant::now();
            self.peers.exchange_status().await;
            let others = self.peers.fresh(&cluster.others());
            except
                .extend(others.filter(|(_, it)| it.status.applied_index < index).map(|(id, _)| id));
            let Some(to) = self.best_successor(&except, since) else { break };
            except.insert(to);
            asked = true;
            Mark::LeadershipTransferred.note();
            tracing::info!(%to, "transferring leadership");
            let _ = cluster.transfer_leadership(to).await;
        }
        asked
    }

    /// Gives up leadership if a majority cannot connect to this node. They still get its
    /// heartbeats, so they would elect no other, and yet none of them could serve.
    pub(super) async fn leave_if_excluded(&self) {
        let voters = self.cluster.voters();
        let excluding = self.peers.fresh(&voters).filter(|(_, view)| view.excludes);
        // Reports from before the election may be about a restart.
        let is_settled = self.cluster.leader_age() > 3 * confirmed::INTERVAL;
        if self.cluster.is_leader() && is_settled && excluding.count() > voters.len() / 2 {
            Mark::UnreachableLeader.note();
            tracing::warn!("a majority of the voters cannot connect to this node");
            self.give_up_leadership().await;
        }
    }

    /// The best voter to lead instead of this node: of those that can lead and were heard from
    /// since `since`, the one with the longest log.
    pub(crate) fn best_successor(
        &self,
        except: &BTreeSet<NodeId>,
        since: Instant,
    ) -> Option<NodeId> {
        let (cluster, now) = (&self.cluster, Instant::now());
        let (voters, matched) = (cluster.voters(), cluster.matched());
        let able = self.peers.fresh(&voters).filter(|(id, view)| {
            view.at >= since
                && !except.contains(id)
                && !view.status.cannot_lead
                && self.clock.agrees_with(view.clock_at(now), now)
        });
        able.map(|(id, _)| id).max_by_key(|id| matched.get(id).copied().flatten())
    }

    /// Compares clocks. A node whose own is off does not campaign, and if it leads, another should.
    pub(super) async fn check_clock(&self) {
        let (voters, now) = (self.cluster.voters(), Instant::now());
        let others: Vec<_> =
            self.peers.fresh(&voters).map(|(_, view)| view.clock_at(now)).collect();
        let is_off = self.clock.compare(&others, voters.len(), now);
        self.update_elections();
        if is_off {
            self.give_up_leadership().await;
        }
    }
}
