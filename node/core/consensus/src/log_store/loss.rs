//! What a log lacks, according to its [receipt](super::receipt).

use std::fmt;

use balsa_engine::fail_point::FailPoint;

use super::index::Index;
use super::receipt::{Place, Receipt};
use super::record::Record;
use super::state::{State, next};
use crate::raft::codec::ToRaft;
use crate::raft::types::LogId;

/// Entries at the end of the log that the disk had synced, and has lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lost {
    /// The index of the first one that is not back in the log.
    pub first: u64,
    /// The last of them.
    pub last: LogId,
}

impl fmt::Display for Lost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (index, term) = (self.last.index, self.last.committed_leader_id().term);
        write!(
            f,
            "the disk has lost the end of the log, up to entry {index} of term {term}, from entry \
             {} on",
            self.first
        )
    }
}

impl Lost {
    /// The loss in words, with what a node does about it, and what its operator should do.
    pub fn advice(&self) -> String {
        format!(
            "{self}. Until this node has those entries again, it does not lead, and votes for no \
             node that lacks them. Start all other members with their data. If there are none, \
             `balsa recover` gives the entries up (docs/operating/recovery.md, A damaged log)"
        )
    }
}

/// The difference between a receipt and the log that was found.
#[derive(Debug, Default)]
pub(super) struct Loss {
    /// The last entry that only a leader can bring back.
    pub(super) last: Option<LogId>,
    /// Records that the node can write again by itself.
    pub(super) records: Vec<Record>,
}

impl Loss {
    /// Of a log that ends at `end`, with `state` and `index`.
    pub(super) fn find(receipt: &Receipt, end: Place, state: &State, index: &Index) -> Self {
        let is_short = end < receipt.place() && !FailPoint::UnnoticedLoss.is_on();
        let [purged, last] =
            [receipt.purged, receipt.last].map(|id| id.filter(|_| is_short).map(ToRaft::raft));
        let mut records = Vec::new();
        // Otherwise the log's vote is the newer one, even if a recovery has made it lower.
        if is_short || state.vote == receipt.vote.map(ToRaft::raft) {
            let vote = receipt.next_vote.or(receipt.vote).map(ToRaft::raft);
            records.extend(vote.filter(|_| vote > state.vote).map(Record::Vote));
        }
        // The purge explains why older segments are missing.
        let mut kept = state.last;
        if let Some(upto) = purged.filter(|_| purged > state.purged) {
            if upto.index < next(state.last) && index.log_id(upto.index) != purged {
                // These entries are back because their truncation is lost.
                records.push(Record::Truncate(state.purged));
                kept = None;
            }
            if upto.index >= next(kept) {
                kept = purged;
            }
            records.push(Record::Purge(upto));
        }
        let last = last.max(receipt.lost.map(ToRaft::raft));
        Self { last: last.filter(|_| last > kept), records }
    }
}
