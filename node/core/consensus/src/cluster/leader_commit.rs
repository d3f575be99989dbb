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
    fn a_new_leader_cannot_tell_how_far_earlier_leaders_have_committed() {
        assert_eq!(LeaderCommit::new(4, log_id(3, 10), 10), None);
    }
}
