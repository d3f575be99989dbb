//! Validation of messages from peers, before openraft gets them.
//!
//! openraft trusts its peers, but without TLS they are not authenticated. A single forged vote in a
//! term near `u64::MAX` would leave no terms for elections, and the cluster could never have a
//! leader again.

use balsa_protocol::ids::NodeId;
use openraft::raft::AppendEntriesRequest;

use super::types::{LogId, TypeConfig, Vote};

/// How many terms a peer may be ahead of this node. An election takes at least 50 ms, the lower
/// limit of `election_timeout_min_ms`, so 2^32 of them take more than six years. To exhaust all
/// terms takes 2^32 forged votes, with an fsync each.
pub const TERMS_AHEAD_MAX: u64 = 1 << 32;
/// Above every index: a million entries per second take 2,000 years to reach it.
const INDEX_MAX: u64 = 1 << 56;

/// Why a message is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Implausible {
    /// Too far ahead.
    #[error("term {term} is more than {TERMS_AHEAD_MAX} after this node's term {own}")]
    Term {
        /// The peer's term.
        term: u64,
        /// This node's term.
        own: u64,
    },
    /// Candidates and leaders send only their own vote.
    #[error("node {from} sent a vote for node {voted_for}")]
    Sender {
        /// The sender.
        from: NodeId,
        /// The node in the vote.
        voted_for: NodeId,
    },
    /// No entry has a later term than the vote of its node.
    #[error(
        "an entry at index {index} of term {term} cannot be in the log of a node in term {vote}"
    )]
    Entry {
        /// The entry's index.
        index: u64,
        /// The entry's term.
        term: u64,
        /// The peer's term.
        vote: u64,
    },
    /// The entries of a message must be consecutive.
    #[error("the entry at index {0} does not follow the one before it")]
    Gap(u64),
}

/// Checks the term of a peer's vote. A new node, in term 0, accepts any term.
pub fn check_term(own: u64, theirs: &Vote) -> Result<(), Implausible> {
    let term = theirs.leader_id.term;
    if own > 0 && term.saturating_sub(own) > TERMS_AHEAD_MAX {
        return Err(Implausible::Term { term, own });
    }
    Ok(())
}

/// Checks the vote of a candidate or leader, and the id of an entry in its log.
pub fn check(own: u64, from: NodeId, vote: &Vote, entry: Option<LogId>) -> Result<(), Implausible> {
    check_term(own, vote)?;
    let voted_for = vote.leader_id.voted_for;
    if voted_for != from {
        return Err(Implausible::Sender { from, voted_for });
    }
    let Some(entry) = entry else { return Ok(()) };
    let (index, term, vote) = (entry.index, entry.committed_leader_id().term, vote.leader_id.term);
    if term > vote || index > INDEX_MAX {
        return Err(Implausible::Entry { index, term, vote });
    }
    Ok(())
}

/// Checks entries from a leader.
pub fn check_append(
    own: u64,
    from: NodeId,
    request: &AppendEntriesRequest<TypeConfig>,
) -> Result<(), Implausible> {
    let mut before = request.prev_log_id;
    check(own, from, &request.vote, before)?;
    for entry in &request.entries {
        let follows = before.map_or(0, |before| before.index + 1) == entry.log_id.index;
        if !follows || before > Some(entry.log_id) {
            return Err(Implausible::Gap(entry.log_id.index));
        }
        before = Some(entry.log_id);
    }
    check(own, from, &request.vote, before.max(request.leader_commit))
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;

    use super::*;
    use crate::raft::codec::{ToRaft, log_id};
    use crate::raft::types::Entry;

    fn vote(term: u64, node: u64) -> Vote {
        balsa_protocol::raft::Vote { term, node, committed: false }.raft()
    }

    #[test]
    fn a_term_may_be_years_ahead_but_one_vote_cannot_exhaust_the_terms() {
        let elections_of_a_year = 365 * 24 * 3600 * 20;
        assert_eq!(
            check(7, NodeId(1), &vote(7 + elections_of_a_year, 1), Some(log_id(7, 70))),
            Ok(())
        );
        for term in [u64::MAX, u64::MAX / 2, 8 + TERMS_AHEAD_MAX] {
            assert_eq!(check_term(7, &vote(term, 1)), Err(Implausible::Term { term, own: 7 }));
            assert_eq!(
                check_term(0, &vote(term, 1)),
                Ok(()),
                "a new node joins a cluster of any term"
            );
        }
        assert_eq!(check_term(u64::MAX, &vote(3, 1)), Ok(()), "a peer may be behind");
    }

    #[test]
    fn votes_for_other_nodes_and_impossible_log_ids_are_rejected() {
        let refused = Err(Implausible::Sender { from: NodeId(1), voted_for: NodeId(2) });
        assert_eq!(check(7, NodeId(1), &vote(8, 2), None), refused);
        for last in [log_id(9, 70), log_id(7, u64::MAX)] {
            assert!(
                matches!(
                    check(7, NodeId(1), &vote(8, 1), Some(last)),
                    Err(Implausible::Entry { .. })
                ),
                "{last}"
            );
        }
    }

    #[test]
    fn entries_with_gaps_are_rejected() {
        let append = |prev: Option<LogId>, ids: &[(u64, u64)], commit: LogId| {
            let entries = ids
                .iter()
                .map(|(term, index)| Entry::new(log_id(*term, *index), EntryPayload::Blank));
            let entries = entries.collect();
            let vote = Vote::new_committed(5, NodeId(1));
            check_append(
                5,
                NodeId(1),
                &AppendEntriesRequest {
                    vote,
                    prev_log_id: prev,
                    entries,
                    leader_commit: Some(commit),
                },
            )
        };
        let commit = log_id(5, 99);
        assert_eq!(append(None, &[(1, 0), (1, 1), (4, 2)], commit), Ok(()));
        assert_eq!(append(Some(log_id(4, 10)), &[(4, 11), (5, 12)], commit), Ok(()));
        assert_eq!(append(Some(log_id(4, 10)), &[], commit), Ok(()));
        assert_eq!(append(Some(log_id(4, 10)), &[(4, 12)], commit), Err(Implausible::Gap(12)));
        assert_eq!(
            append(Some(log_id(4, 10)), &[(5, 11), (4, 12)], commit),
            Err(Implausible::Gap(12))
        );
        assert!(matches!(append(None, &[(6, 0)], commit), Err(Implausible::Entry { term: 6, .. })));
        assert!(matches!(append(None, &[], log_id(5, u64::MAX)), Err(Implausible::Entry { .. })));
    }
}
