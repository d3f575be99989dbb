//! The state of the log without its entries: the sum of its records.
//!
//! The writer keeps one to write into the header of each new segment. Recovery computes the same
//! one by replay.

use super::error::Damage;
use super::record::{FORMAT, Header, Record};
use crate::raft::codec::{ToPb, ToRaft};
use crate::raft::types::{LogId, Vote};

#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct State {
    pub(super) vote: Option<Vote>,
    pub(super) purged: Option<LogId>,
    pub(super) committed: Option<LogId>,
    /// The last entry; `purged` if there is none.
    pub(super) last: Option<LogId>,
}

/// The index after `id`.
pub(super) fn next(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

impl State {
    /// Applies the next record.
    pub(super) fn apply(&mut self, record: &Record) -> Result<(), Damage> {
        match record {
            Record::Header(_) => return Err(Damage::Misplaced),
            Record::Entry(id) => {
                let (expected, found) = (next(self.last), id.index);
                // An empty log may begin anywhere.
                if self.last.is_some() && found != expected {
                    return Err(Damage::NotContiguous { expected, found });
                }
                self.last = Some(*id);
            }
            Record::Vote(vote) => self.vote = Some(*vote),
            Record::Truncate(after) => {
                if next(*after) < next(self.last) {
                    self.last = (*after).max(self.purged);
                }
            }
            Record::Purge(upto) => {
                self.purged = self.purged.max(Some(*upto));
                if upto.index >= next(self.last) {
                    self.last = Some(*upto);
                }
            }
            Record::Committed(id) => self.committed = Some(*id),
            Record::Seal => {}
        }
        Ok(())
    }

    /// The header of a segment that begins in this state.
    pub(super) fn header(&self, file_bytes: u64, previous_end: u64) -> Record {
        Record::Header(Box::new(Header {
            format: FORMAT,
            file_bytes,
            previous_end,
            vote: self.vote.as_ref().map(ToPb::pb),
            purged: self.purged.as_ref().map(ToPb::pb),
            committed: self.committed.as_ref().map(ToPb::pb),
            last: self.last.as_ref().map(ToPb::pb),
        }))
    }

    /// The state at the beginning of a segment with this header.
    pub(super) fn begin(header: &Header) -> Self {
        Self {
            vote: header.vote.map(ToRaft::raft),
            purged: header.purged.map(ToRaft::raft),
            committed: header.committed.map(ToRaft::raft),
            last: header.last.map(ToRaft::raft),
        }
    }
}
