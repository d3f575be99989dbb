//! Comparison of state digests, which detects nodes whose states differ.
//!
//! Every second, nodes exchange their digests at some recent indexes. Equal digests mean equal
//! history: the same entries, writes and replies. If a majority of the voters agrees on another
//! digest, this node fences itself: it serves nothing until its volume is emptied. If digests
//! differ and none has a majority, all nodes reject commands until one has.

use std::collections::BTreeMap;

use balsa_protocol::ids::{Digest, NodeId};

/// Digests of one node at some indexes.
pub type Digests = BTreeMap<u64, Digest>;

/// The result of a comparison.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DigestComparison {
    /// No difference was found.
    Agrees,
    /// This node agrees with the majority; these nodes do not.
    OthersDiffer(Vec<NodeId>),
    /// Digests differ at this index and no side has a majority.
    Undecided(u64),
    /// A majority agrees on another digest than this node's.
    Fence {
        /// The lowest such index.
        index: u64,
        /// This node's digest.
        own: Digest,
        /// The majority's digest.
        majority: Digest,
        /// A node of the majority.
        witness: NodeId,
    },
}

/// Compares `own` digests with those of the other voters. `voters` is the number of all voters,
/// including this node if it `votes`. The digest of a learner does not count, but it is checked.
pub fn compare(
    own: &Digests,
    votes: bool,
    others: &BTreeMap<NodeId, Digests>,
    voters: usize,
) -> DigestComparison {
    let quorum = voters / 2 + 1;
    let mut verdict = DigestComparison::Agrees;
    for (index, digest) in own {
        let theirs: Vec<(NodeId, Digest)> =
            others.iter().filter_map(|(id, theirs)| Some((*id, *theirs.get(index)?))).collect();
        let differing: Vec<NodeId> =
            theirs.iter().filter(|(_, theirs)| theirs != digest).map(|(id, _)| *id).collect();
        if differing.is_empty() {
            continue;
        }
        let agreeing = usize::from(votes) + theirs.len() - differing.len();
        if let Some((witness, majority)) = other_majority(&theirs, *digest, quorum) {
            return DigestComparison::Fence { index: *index, own: *digest, majority, witness };
        }
        if agreeing >= quorum {
            verdict = DigestComparison::OthersDiffer(differing);
        } else if votes && verdict == DigestComparison::Agrees {
            verdict = DigestComparison::Undecided(*index);
        }
    }
    verdict
}

fn other_majority(
    theirs: &[(NodeId, Digest)],
    own: Digest,
    quorum: usize,
) -> Option<(NodeId, Digest)> {
    theirs
        .iter()
        .filter(|(_, digest)| *digest != own)
        .find(|(_, digest)| theirs.iter().filter(|(_, other)| other == digest).count() >= quorum)
        .copied()
}

/// The first index at which both nodes have a digest and these differ.
pub fn first_difference(own: &Digests, theirs: &Digests) -> Option<u64> {
    own.iter()
        .find(|(index, digest)| theirs.get(index).is_some_and(|their| their != *digest))
        .map(|(index, _)| *index)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn digests(all: &[(u64, u8)]) -> Digests {
        all.iter().map(|(index, byte)| (*index, Digest([*byte; 32]))).collect()
    }

    fn others(all: &[(u64, &[(u64, u8)])]) -> BTreeMap<NodeId, Digests> {
        all.iter().map(|(id, theirs)| (NodeId(*id), digests(theirs))).collect()
    }

    #[test]
    fn a_node_that_differs_from_a_majority_fences_itself() {
        let theirs = others(&[(2, &[(9, 1), (10, 1)]), (3, &[(10, 1)])]);
        let verdict = compare(&digests(&[(9, 1), (10, 2)]), true, &theirs, 3);
        assert!(matches!(verdict, DigestComparison::Fence { index: 10, .. }), "{verdict:?}");
    }

    #[test]
    fn the_majority_identifies_the_node_that_differs() {
        let theirs = others(&[(2, &[(10, 1)]), (3, &[(10, 2)])]);
        assert_eq!(
            compare(&digests(&[(10, 1)]), true, &theirs, 3),
            DigestComparison::OthersDiffer(vec![NodeId(3)])
        );
    }

    #[test]
    fn one_digest_against_one_is_undecided() {
        let theirs = others(&[(2, &[(10, 2)])]);
        assert_eq!(
            compare(&digests(&[(10, 1)]), true, &theirs, 3),
            DigestComparison::Undecided(10)
        );
        assert_eq!(
            compare(&digests(&[(10, 1)]), true, &theirs, 2),
            DigestComparison::Undecided(10)
        );
    }

    #[test]
    fn a_learner_does_not_count_but_can_be_fenced() {
        let split = others(&[(1, &[(10, 1)]), (2, &[(10, 2)])]);
        assert_eq!(
            compare(&digests(&[(10, 1)]), false, &split, 3),
            DigestComparison::Agrees,
            "the voters will find out"
        );
        let theirs = others(&[(1, &[(10, 1)]), (2, &[(10, 1)])]);
        assert!(matches!(
            compare(&digests(&[(10, 2)]), false, &theirs, 3),
            DigestComparison::Fence { .. }
        ));
    }

    #[test]
    fn three_different_digests_are_undecided() {
        let theirs = others(&[(2, &[(10, 2)]), (3, &[(10, 3)])]);
        assert_eq!(
            compare(&digests(&[(10, 1)]), true, &theirs, 3),
            DigestComparison::Undecided(10)
        );
    }

    #[test]
    fn only_shared_indexes_are_compared() {
        let theirs = others(&[(2, &[(11, 2)]), (3, &[(12, 3)])]);
        assert_eq!(compare(&digests(&[(10, 1)]), true, &theirs, 3), DigestComparison::Agrees);
    }

    #[test]
    fn the_first_difference_is_found() {
        let (own, theirs) =
            (digests(&[(1, 1), (2, 1), (3, 5), (4, 6)]), digests(&[(2, 1), (3, 1), (4, 1)]));
        assert_eq!(first_difference(&own, &theirs), Some(3));
    }
}
