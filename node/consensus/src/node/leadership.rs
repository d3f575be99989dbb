//! Whether the cluster has a leader, and whether this node can lead.
//!
//! Raft does not report a leader that has lost its majority. Such a leader stays one until it hears
//! of a later term, and because of the pre-vote its followers do not campaign without a majority.
//! So once a second each node has the leader confirmed by a majority, like a query. A node without
//! a recent confirmation is not ready.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use balsa_engine::clock::wall_clock_ms;
use balsa_protocol::ids::NodeId;

use super::Node;

/// Interval of the confirmations.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// How long a confirmation stays valid. It outlasts an election, during which clients need not
/// change nodes, and a slow confirmation under load.
const CONFIRMED_FOR: Duration = Duration::from_secs(5);
/// After so many election timeouts without a leader no other node seems able to win.
const ELECTIONS: u32 = 10;

/// The last confirmation of the leader.
#[derive(Debug)]
pub(super) struct Leadership {
    started: Instant,
    confirmed: Option<Instant>,
    /// The leader's commit index then.
    committed: Option<u64>,
}

impl Leadership {
    pub(super) fn new(now: Instant) -> Self {
        Self { started: now, confirmed: None, committed: None }
    }

    /// Records that a majority has confirmed the leader, whose commit index is `committed`.
    pub(super) fn confirm(&mut self, committed: u64, now: Instant) {
        (self.confirmed, self.committed) = (Some(now), Some(committed));
    }

    /// Whether there has been no leader for many elections, each of which takes about `election`.
    pub(super) fn is_missing(&self, election: Duration, now: Instant) -> bool {
        now.saturating_duration_since(self.confirmed.unwrap_or(self.started)) > election * ELECTIONS
    }

    /// Whether a majority has recently confirmed `leader`; if not, why.
    pub(super) fn check(&self, leader: Option<&str>, now: Instant) -> Result<(), String> {
        let Some(leader) = leader else { return Err("no leader is known".into()) };
        match self.confirmed.map(|at| now.saturating_duration_since(at)) {
            Some(age) if age <= CONFIRMED_FOR => Ok(()),
            Some(age) => Err(format!(
                "no majority has confirmed for {} s that {leader} leads: too few voters are \
                 reachable",
                age.as_secs()
            )),
            None => Err(format!("no majority has confirmed yet that {leader} leads")),
        }
    }
}

impl Node {
    /// The commit index of the cluster. Raft does not learn it if the leader cannot connect to this
    /// node, but a confirmation has it too.
    pub(super) fn committed(&self) -> Option<u64> {
        let replicated = self.0.cluster.metrics().cluster_committed.map(|id| id.index());
        replicated.max(self.0.reads.confirmed.lock().committed)
    }

    /// Whether this node may lead: its clock is right, and it is neither fenced nor removed.
    pub(super) fn may_lead(&self) -> bool {
        self.may_vote() && !self.0.cluster.clock_off.load(Ordering::Relaxed)
    }

    fn may_vote(&self) -> bool {
        !self.0.lifecycle.fenced.initialized() && !self.0.lifecycle.retired.initialized()
    }

    /// Switches elections on or off. A node that is stopping stands only if it is the sole voter.
    /// One with a wrong clock stands only if there has been no leader for long: it may be the only
    /// one with all committed entries.
    pub(super) fn update_elections(&self) {
        let leaves = self.0.lifecycle.is_stopping() && self.0.cluster.voters().len() > 1;
        let election = self.0.cluster.election_timeout.1;
        let is_needed = self.0.reads.confirmed.lock().is_missing(election, Instant::now());
        let elect = (self.may_lead() || self.may_vote() && is_needed) && !leaves;
        self.0.cluster.raft.runtime_config().elect(elect);
    }

    /// Transfers leadership, if this node leads: to the best voter, and if that does not take over,
    /// to the next best.
    pub(super) async fn give_up_leadership(&self) {
        self.transfer_to_one_at(0).await;
    }

    /// The same, but only to voters that have applied `index`. Returns whether one was asked.
    pub(super) async fn transfer_to_one_at(&self, index: u64) -> bool {
        let cluster = &self.0.cluster;
        let (mut except, mut asked) = (BTreeSet::new(), false);
        while cluster.is_leader() {
            let since = Instant::now();
            self.exchange_status().await;
            let others = self.0.peer_status.fresh(&cluster.others());
            except
                .extend(others.filter(|(_, it)| it.status.applied_index < index).map(|(id, _)| id));
            let Some(to) = self.best_successor(&except, since) else { break };
            except.insert(to);
            asked = true;
            tracing::info!(%to, "transferring leadership");
            let _ = cluster.transfer_leadership(to).await;
        }
        asked
    }

    /// Gives up leadership if a majority cannot connect to this node. They still get its
    /// heartbeats, so they would elect no other, and yet none of them could serve.
    pub(super) async fn leave_if_excluded(&self) {
        let voters = self.0.cluster.voters();
        let excluding = self.0.peer_status.fresh(&voters).filter(|(_, view)| view.excludes);
        // Reports from before the election may be about a restart.
        let is_settled = self.0.cluster.leader_since.lock().elapsed() > 3 * INTERVAL;
        if self.0.cluster.is_leader() && is_settled && excluding.count() > voters.len() / 2 {
            tracing::warn!("a majority of the voters cannot connect to this node");
            self.give_up_leadership().await;
        }
    }

    /// The best voter to lead instead of this node: of those that can lead and were heard from
    /// since `since`, the one with the longest log.
    pub(super) fn best_successor(
        &self,
        except: &BTreeSet<NodeId>,
        since: Instant,
    ) -> Option<NodeId> {
        let (cluster, now) = (&self.0.cluster, Instant::now());
        let (voters, matched) = (cluster.voters(), cluster.matched());
        let clock = self.0.proposals.clock.lock();
        let able = self.0.peer_status.fresh(&voters).filter(|(id, view)| {
            view.at >= since
                && !except.contains(id)
                && !view.status.cannot_lead
                && clock.agrees_with(view.clock_at(now), now)
        });
        able.map(|(id, _)| id).max_by_key(|id| matched.get(id).copied().flatten())
    }

    /// Compares clocks. A node whose own is off does not campaign, and if it leads, another should.
    pub(super) async fn check_clock(&self) {
        let (voters, now) = (self.0.cluster.voters(), Instant::now());
        let others: Vec<_> =
            self.0.peer_status.fresh(&voters).map(|(_, view)| view.clock_at(now)).collect();
        let off = {
            let mut clock = self.0.proposals.clock.lock();
            let view = self.0.reads.view();
            clock.observe(view.progress().time_ms, now);
            clock.set_leapt(view.progress().leap_until_ms != 0);
            clock.set_clocks(wall_clock_ms(), &others, voters.len(), now);
            clock.is_off()
        };
        let was_off = self.0.cluster.clock_off.swap(off, Ordering::Relaxed);
        self.update_elections();
        match (off, was_off) {
            (true, false) => tracing::warn!(
                "this machine's clock is more than 5 s off the majority's; this node leads only if \
                 no other can"
            ),
            (false, true) => {
                tracing::info!("this machine's clock agrees with the majority's again");
            }
            _ => {}
        }
        if off {
            self.give_up_leadership().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_leader_counts_only_as_long_as_a_majority_confirms_it() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut leadership = Leadership::new(start);
        assert_eq!(leadership.check(None, start).unwrap_err(), "no leader is known");
        let unconfirmed = "no majority has confirmed yet that balsa-0 leads";
        assert_eq!(leadership.check(Some("balsa-0"), after(1)).unwrap_err(), unconfirmed);
        leadership.confirm(1, after(2));
        assert_eq!(leadership.check(Some("balsa-0"), after(7)), Ok(()), "an election may pass");
        assert_eq!(
            leadership.check(None, after(3)).unwrap_err(),
            "no leader is known",
            "as soon as that is known"
        );
        let lost = leadership.check(Some("balsa-0"), after(9)).unwrap_err();
        assert!(lost.starts_with("no majority has confirmed for 7 s that balsa-0 leads"), "{lost}");
        leadership.confirm(1, after(10));
        assert_eq!(leadership.check(Some("balsa-0"), after(11)), Ok(()));
    }

    #[test]
    fn a_leader_is_missing_when_no_majority_has_confirmed_one_for_many_elections() {
        let start = Instant::now();
        let mut leadership = Leadership::new(start);
        let is_missing = |leadership: &Leadership, seconds| {
            leadership.is_missing(Duration::from_secs(1), start + Duration::from_secs(seconds))
        };
        assert!(!is_missing(&leadership, 10) && is_missing(&leadership, 11));
        leadership.confirm(1, start + Duration::from_secs(4));
        assert!(!is_missing(&leadership, 14) && is_missing(&leadership, 15));
    }
}
