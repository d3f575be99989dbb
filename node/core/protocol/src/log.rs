//! Positions in the Raft log.

use std::fmt;

use crate::raft::{Entry, LogId};

impl Entry {
    /// Its position.
    pub fn log_id(&self) -> LogId {
        LogId { term: self.term, index: self.index }
    }
}

impl fmt::Display for LogId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.term, self.index)
    }
}
