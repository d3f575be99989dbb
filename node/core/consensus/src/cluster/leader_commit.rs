//! The read index of a query at the leader, which is known as soon as the query arrives.
//!
//! A linearizable query must see each entry whose result any client could have seen when the query
//! arrived. A result becomes visible in many ways: in a reply, a query, a stream, an effect, a
//! backup or a line of a module's log. All of them need a node that has begun to apply the entry.
//! So a read index is valid if no node had begun to apply a later entry when the query arrived.
//!
//! Suppose that the leader of term T takes its [`LeaderCommit`] after a query has arrived, and that
//! a majority then confirms term T. These are all the ways in which a node comes to apply an entry:
//!
//! 1. **The leader of a later term has committed it.** That had not happened yet. Such a leader
//!    needs the votes of a majority, and one of those nodes still followed term T afterwards.
//! 2. **The leader of an earlier term has committed it.** Then it precedes all entries of term T.
//!    A [`LeaderCommit`] exists only once an entry of term T is committed.
//! 3. **This leader applies it.** openraft first tells the log store that the entry is committed.
//! 4. **This leader has sent a commit index that includes it.** openraft may do that before it
//!    tells the log store, so the [`Network`](crate::raft::network::Network) notes each commit
//!    index before it is sent.
//! 5. **A snapshot or a repair has brought it.** Then one of the other ways had brought it to some
//!    node before.
//!
//! So the higher of the log store's and the network's commit index is a read index. A restart may
//! lose both, but a node that restarts never leads in the same term again. The argument needs no
//! lease and no synchronized clocks. It asks of followers only what Raft does.
//!
//! Point 1 needs only that each node of a majority was still in term T after the query arrived. So
//! a follower that asks for a read index also confirms its term. In a cluster of three, it makes a
//! majority with the leader, which then needs no heartbeats.

use std::collections::BTreeSet;

use balsa_protocol::ids::NodeId;

use super::Cluster;
use crate::raft::types::LogId;

/// How far a leader has let any node apply the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderCommit {
    /// The leader's term.
    pub term: u64,
    /// A read index, but only if a majority confirms `term` afterwards.
    pub index: u64,
}

impl LeaderCommit {
    /// The log store knows that `stored` is committed, and the network has sent the index `sent`.
    fn new(term: u64, stored: LogId, sent: u64) -> Option<Self> {
        let is_of_term = stored.committed_leader_id().term == term;
        is_of_term.then_some(Self { term, index: stored.index().max(sent) })
    }
}

impl Cluster {
    /// `None` unless this node leads, and has committed an entry of its term.
    pub fn leader_commit(&self) -> Option<LeaderCommit> {
        let term = self.leading_term()?;
        LeaderCommit::new(term, self.log.committed()?, self.network.sent_commit_index())
    }

    /// The term in which this node accepts `leader`, if it has voted in no later one. This reads
    /// the log, because Raft stores a vote before it sends it, and may report it later.
    pub fn followed_term(&self, leader: NodeId) -> Option<u64> {
        let term = self.open_term().ok()?;
        let vote = self.log.vote()?;
        let is_for_leader = vote.is_committed() && vote.leader_id.voted_for == leader;
        (is_for_leader && vote.leader_id.term == term).then_some(term)
    }

    /// A read index for the queries that `follower` had when it took its
    /// [`followed_term`](Self::followed_term). `None` unless both nodes together confirm `term`.
    pub fn read_index_for(&self, follower: NodeId, term: u64) -> Option<u64> {
        let commit = self.leader_commit().filter(|commit| commit.term == term)?;
        let still_leads = self.followed_term(self.own_id()) == Some(term);

        let membership = self.membership();
        let voters = membership.membership().get_joint_config();
        (still_leads && are_majority([self.own_id(), follower], voters)).then_some(commit.index)
    }
}

/// Whether two nodes are a majority of each set of `voters`.
fn are_majority(nodes: [NodeId; 2], voters: &[BTreeSet<NodeId>]) -> bool {
    voters.iter().all(|set| set.iter().filter(|id| nodes.contains(id)).count() > set.len() / 2)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::codec::log_id;

    #[test]
    fn it_includes_what_the_leader_or_a_follower_may_have_applied() {
        let index = |sent| LeaderCommit::new(3, log_id(3, 10), sent).map(|commit| commit.index);
        assert_eq!(index(9), Some(10), "the followers have not been told yet");
        assert_eq!(index(12), Some(12), "they have been told before the log store");
    }

    #[test]
    fn two_nodes_confirm_a_term_only_among_few_voters() {
        let confirm = |nodes: [u64; 2], sets: &[&[u64]]| {
            let voters: Vec<BTreeSet<_>> =
                sets.iter().map(|ids| ids.iter().copied().map(NodeId).collect()).collect();
            are_majority(nodes.map(NodeId), &voters)
        };
        assert!(confirm([1, 2], &[&[1, 2, 3]]));
        assert!(!confirm([1, 4], &[&[1, 2, 3]]), "a learner");
        assert!(!confirm([1, 1], &[&[1, 2, 3]]), "the leader alone");
        assert!(!confirm([1, 2], &[&[1, 2, 3, 4]]));
        assert!(!confirm([1, 2], &[&[1, 2, 3], &[1, 3, 4]]), "a joint membership");
    }

    #[test]
    fn a_new_leader_cannot_tell_how_far_earlier_leaders_have_committed() {
        assert_eq!(LeaderCommit::new(4, log_id(3, 10), 10), None);
    }
}
