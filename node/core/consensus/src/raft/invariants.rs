//! What Raft guarantees, asserted where a breach would become durable or be applied.
//!
//! A breach is a bug in Balsa or in openraft. The panic stops this node, instead of letting it
//! serve a wrong state.

use balsa_engine::marks::Ballot;
use openraft::raft::VoteRequest;

use super::codec::ToPb;
use super::types::{LogId, Membership, TypeConfig, Vote};

/// A request for a vote, for the simulator, which checks what holds across nodes and restarts.
pub(crate) fn ballot(request: &VoteRequest<TypeConfig>) -> Ballot {
    let (leader, last) = (request.vote.leader_id, request.last_log_id.as_ref().map(ToPb::pb));
    Ballot { term: leader.term, candidate: leader.voted_for, last }
}

/// Terms never decrease along the log.
pub(crate) fn assert_follows(entry: LogId, last: Option<LogId>) {
    assert!(Some(entry) > last, "entry {entry} is appended after {last:?}");
}

/// A node never takes a vote back, nor votes twice in a term: such votes are not ordered.
pub(crate) fn assert_vote_advances(new: &Vote, durable: Option<Vote>) {
    let advances = durable.is_none_or(|durable| *new >= durable);
    assert!(advances, "the vote {new} is saved after {durable:?}");
}

/// Committed entries stay.
pub(crate) fn assert_keeps_committed(kept: Option<LogId>, committed: Option<LogId>) {
    let index = |id: Option<LogId>| id.map(|id| id.index);
    assert!(index(kept) >= index(committed), "{committed:?} is committed, but only {kept:?} stays");
}

/// Any majority of a membership overlaps with any of the one before: both have a set of voters in
/// common. And every voter has an address.
pub(crate) fn assert_membership_follows(new: &Membership, before: &Membership) {
    let (sets, sets_before) = (new.get_joint_config(), before.get_joint_config());
    let is_first = before.voter_ids().next().is_none();
    let overlaps = sets.iter().any(|set| sets_before.contains(set));
    assert!(is_first || overlaps, "the membership {new} follows {before} in one step");
    let is_known = |id| new.get_node(&id).is_some();
    let has_voters = !sets.is_empty() && sets.iter().all(|set| !set.is_empty());
    assert!(has_voters && new.voter_ids().all(is_known), "the membership {new} lacks voters");
}

#[cfg(test)]
mod tests {
    use std::panic::catch_unwind;

    use balsa_protocol::ids::NodeId;

    use super::*;
    use crate::offline::vote;
    use crate::raft::codec::log_id;

    fn membership(sets: &[&[u64]]) -> Membership {
        let sets = sets.iter().map(|set| set.iter().copied().map(NodeId).collect());
        Membership::new_with_defaults(sets.collect(), [])
    }

    #[test]
    fn the_log_and_the_vote_only_advance() {
        assert_follows(log_id(2, 6), Some(log_id(2, 5)));
        assert!(catch_unwind(|| assert_follows(log_id(1, 6), Some(log_id(2, 5)))).is_err());
        let voted = Some(vote(2, NodeId(1)));
        assert_vote_advances(&vote(2, NodeId(1)), voted);
        assert!(catch_unwind(|| assert_vote_advances(&vote(1, NodeId(1)), voted)).is_err());
        assert!(catch_unwind(|| assert_vote_advances(&vote(2, NodeId(2)), voted)).is_err());
        assert_keeps_committed(Some(log_id(2, 5)), Some(log_id(2, 5)));
        assert!(catch_unwind(|| assert_keeps_committed(None, Some(log_id(2, 5)))).is_err());
    }

    #[test]
    fn voters_change_only_through_a_joint_membership() {
        let (old, new) = (membership(&[&[1, 2, 3]]), membership(&[&[1, 2, 4]]));
        let joint = membership(&[&[1, 2, 3], &[1, 2, 4]]);
        assert_membership_follows(&old, &Membership::default());
        assert_membership_follows(&joint, &old);
        assert_membership_follows(&new, &joint);
        assert!(catch_unwind(|| assert_membership_follows(&new, &old)).is_err());
    }
}
