//! Which members have accepted this leader, and since when.
//!
//! An answer proves only that the member followed this leader at some time after the request was
//! *sent*. Our heartbeats give openraft a late answer for a newer request, so a deposed leader
//! could confirm a read with answers from before its deposition. Here each answer counts for
//! exactly the request that it answers. Reads rely on this record, not on openraft's.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use balsa_engine::fail_point::FailPoint;
use balsa_protocol::ids::NodeId;
use openraft::raft::{AppendError, AppendResult};
use tokio::sync::watch;

use super::types::TypeConfig;

/// A member follows its leader until its Raft has not answered for this long.
const FOLLOWS_FOR: Duration = Duration::from_secs(5);

/// When a request was sent, and in which term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sent {
    /// The leader's term.
    pub term: u64,
    /// Not later than the request has left this node.
    pub at: Instant,
}

/// The newest request that each member has accepted. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Acks(watch::Sender<BTreeMap<NodeId, Sent>>);

impl Acks {
    /// Records the answer of `member` to a request. A conflict accepts the leader too.
    pub fn note(&self, member: NodeId, sent: Sent, answer: &AppendResult<TypeConfig>) {
        let at = if FailPoint::StaleRead.is_on() { Instant::now() } else { sent.at };
        let sent = Sent { at, ..sent };
        if !matches!(answer, Err(AppendError::HigherVote(_))) {
            self.0.send_modify(|acks| {
                let newest = acks.entry(member).or_insert(sent);
                *newest = sent.max(*newest);
            });
        }
    }

    /// When the newest request of `term` was sent that each member has accepted.
    pub fn in_term(&self, term: u64) -> BTreeMap<NodeId, Instant> {
        let acks = self.0.borrow();
        acks.iter().filter(|(_, sent)| sent.term == term).map(|(id, sent)| (*id, sent.at)).collect()
    }

    /// Whether `member` has lately accepted a request of `term`. One that is gone or fenced, or
    /// whose disk hangs, has not.
    pub fn follows(&self, member: NodeId, term: u64) -> bool {
        let acks = self.0.borrow();
        acks.get(&member).is_some_and(|sent| sent.term == term && sent.at.elapsed() < FOLLOWS_FOR)
    }

    /// Waits until a majority of each set of `voters` has accepted a request in the term of `since`
    /// that was sent later. The `leader` counts as one that has.
    pub async fn majority_after(&self, since: Sent, leader: NodeId, voters: &[BTreeSet<NodeId>]) {
        let is_confirmed = |acks: &BTreeMap<NodeId, Sent>| {
            let is_new = |sent: &Sent| sent.term == since.term && sent.at > since.at;
            let confirms = |id: &&NodeId| **id == leader || acks.get(id).is_some_and(is_new);
            voters.iter().all(|voters| voters.iter().filter(confirms).count() > voters.len() / 2)
        };
        self.0.subscribe().wait_for(is_confirmed).await.expect("the sender exists");
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::raft::codec::log_id;
    use crate::raft::types::Vote;

    /// Whether node 1 may answer a read at 10 ms in term 2, after these (member, term, ms) acks.
    fn confirms(voters: &[&[u64]], acked: &[(u64, u64, u64)]) -> bool {
        let (acks, start) = (Acks::default(), Instant::now());
        let sent = |term, ms| Sent { term, at: start + Duration::from_millis(ms) };
        for (member, term, ms) in acked {
            acks.note(NodeId(*member), sent(*term, *ms), &Ok(None));
        }
        let set = |ids: &&[u64]| ids.iter().copied().map(NodeId).collect();
        let voters: Vec<_> = voters.iter().map(set).collect();
        acks.majority_after(sent(2, 10), NodeId(1), &voters).now_or_never().is_some()
    }

    #[test]
    fn only_requests_that_were_sent_after_a_read_began_confirm_it() {
        let three: &[&[u64]] = &[&[1, 2, 3]];
        assert!(confirms(three, &[(2, 2, 11)]));
        assert!(confirms(three, &[(2, 2, 11), (2, 2, 9)]), "answers on two streams overtake");
        assert!(!confirms(three, &[(2, 2, 9), (3, 2, 10)]));
        assert!(!confirms(three, &[(2, 1, 11), (3, 3, 11)]), "in other terms");
    }

    #[test]
    fn a_read_needs_a_majority_of_each_set_of_voters() {
        assert!(confirms(&[&[1]], &[]));
        assert!(!confirms(&[&[1, 2, 3]], &[(4, 2, 11)]), "a learner");
        assert!(!confirms(&[&[2, 3, 4]], &[(2, 2, 11)]), "a leader that was removed");
        let joint: &[&[u64]] = &[&[1, 2, 3], &[1, 4, 5]];
        assert!(!confirms(joint, &[(2, 2, 11), (3, 2, 11)]));
        assert!(confirms(joint, &[(2, 2, 11), (5, 2, 11)]));
    }

    #[test]
    fn a_member_follows_only_while_its_raft_answers() {
        let (acks, now) = (Acks::default(), Instant::now());
        acks.note(NodeId(2), Sent { term: 2, at: now }, &Ok(None));
        acks.note(
            NodeId(3),
            Sent { term: 2, at: now.checked_sub(FOLLOWS_FOR).unwrap() },
            &Ok(None),
        );
        acks.note(NodeId(4), Sent { term: 1, at: now }, &Ok(None));
        assert_eq!([2, 3, 4, 5].map(|id| acks.follows(NodeId(id), 2)), [true, false, false, false]);
    }

    #[test]
    fn a_conflict_accepts_the_leader_and_a_higher_vote_does_not() {
        let (acks, sent) = (Acks::default(), Sent { term: 2, at: Instant::now() });
        acks.note(
            NodeId(2),
            sent,
            &Err(AppendError::Conflict { log_id: log_id(1, 1), hint: None }),
        );
        acks.note(NodeId(3), sent, &Err(AppendError::HigherVote(Vote::new(3, NodeId(3)))));
        assert_eq!(acks.in_term(2), BTreeMap::from([(NodeId(2), sent.at)]));
    }
}
