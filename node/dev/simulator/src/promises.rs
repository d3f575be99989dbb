//! Raft's promises, checked where nodes make them, and across their restarts.

use std::collections::BTreeMap;

use balsa_engine::marks::{Ballot, Stored};
use balsa_protocol::ids::NodeId;
use balsa_protocol::raft::{Entry, LogId, entry::Payload};
use prost::Message;

use crate::history::{Checked, ensure};

/// An entry's term and index, in the order by which Raft compares logs.
type Id = (u64, u64);

fn id(entry: Option<LogId>) -> Option<Id> {
    entry.map(|it| (it.term, it.index))
}

#[derive(Default)]
pub(crate) struct Promises {
    /// By term.
    leaders: BTreeMap<u64, NodeId>,
    /// The term and the hash of each entry that a node has applied, by index.
    committed: BTreeMap<u64, (u64, blake3::Hash)>,
    members: BTreeMap<NodeId, Member>,
    /// The index and the nodes of the newest applied membership.
    membership: (u64, Vec<NodeId>),
}

/// What one node has promised, by term.
#[derive(Default)]
struct Member {
    votes: BTreeMap<u64, NodeId>,
    /// The last index among that term's entries.
    acknowledged: BTreeMap<u64, u64>,
}

impl Promises {
    /// One vote in a term, and none for a candidate that lacks what the voter has helped to commit.
    pub(crate) fn vote(&mut self, voter: NodeId, ballot: Ballot) -> Checked {
        let Ballot { term, candidate, last } = ballot;
        let first = *self.members.entry(voter).or_default().votes.entry(term).or_insert(candidate);
        ensure!(first == candidate, "two votes in term {term}: for {first} and {candidate}");
        let (owed, last) = (self.owed_by(voter), id(last));
        // A request for votes can leave late, when another has won.
        let is_decided = self.leaders.range(term..).next().is_some();
        ensure!(is_decided || last >= owed, "a vote for a log up to {last:?}, without {owed:?}");
        Ok(())
    }

    /// One leader in a term.
    pub(crate) fn lead(&mut self, node: NodeId, term: u64) -> Checked {
        let first = *self.leaders.entry(term).or_insert(node);
        ensure!(first == node, "two leaders in term {term}: {first} and {node}");
        Ok(())
    }

    pub(crate) fn acknowledge(&mut self, node: NodeId, LogId { term, index }: LogId) {
        let last = self.members.entry(node).or_default().acknowledged.entry(term).or_default();
        *last = index.max(*last);
    }

    /// One entry at an index.
    pub(crate) fn apply(&mut self, entry: &Entry) -> Checked {
        let (index, own) = (entry.index, (entry.term, blake3::hash(&entry.encode_to_vec())));
        if let Some(Payload::Membership(new)) = &entry.payload
            && index >= self.membership.0
        {
            self.membership = (index, new.nodes.iter().map(|node| NodeId(node.id)).collect());
        }
        let first = *self.committed.entry(index).or_insert(own);
        ensure!(
            first == own,
            "two entries are applied at {index}, of terms {} and {}",
            first.0,
            own.0
        );
        Ok(())
    }

    pub(crate) fn is_member(&self, node: NodeId) -> bool {
        self.membership.1.contains(&node)
    }

    /// A node starts with its term and with what it has acknowledged, or knows what it has lost.
    pub(crate) fn open(&self, stored: Stored) -> Checked {
        let Stored { node, term, applied, last, lost } = stored;
        let Some(Member { votes, acknowledged }) = self.members.get(&node) else { return Ok(()) };
        let promised = votes.keys().chain(acknowledged.keys()).copied().max().unwrap_or(0);
        ensure!(term >= promised, "it has forgotten term {promised}, and starts in term {term}");
        // Only the leader of a later term may take entries away, and only uncommitted ones.
        let owed = self.owed_by(node).max(acknowledged.get(&term).map(|index| (term, *index)));
        let has = id(applied).max(id(last)).max(id(lost));
        ensure!(has >= owed, "it has acknowledged entry {owed:?}, and starts with {has:?}");
        Ok(())
    }

    /// The last committed entry that `node` has acknowledged.
    fn owed_by(&self, node: NodeId) -> Option<Id> {
        self.members.get(&node)?.acknowledged.iter().rev().find_map(|(term, last)| {
            let mut before = self.committed.range(..=last).rev();
            before.find(|(_, (its, _))| its == term).map(|(index, _)| (*term, *index))
        })
    }
}
