//! Tests of the whole log. Unit tests are in the files they test.

#![allow(clippy::unwrap_used)]

mod crash;
mod damage;
mod loss;
mod reading;
mod repair;
mod rig;
mod thread;

use balsa_protocol::ids::NodeId;
use futures::FutureExt;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, RaftLogReader};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::OneshotReceiverOf;

use super::LogHandle;
use crate::raft::codec::{ToRaft, log_id};
use crate::raft::types::{Command, Entry, TypeConfig, Vote};

/// An entry without content.
pub(super) fn blank(term: u64, index: u64) -> Entry {
    Entry::new(log_id(term, index), openraft::EntryPayload::Blank)
}

/// An entry with a distinct command of `bytes`.
fn command(term: u64, index: u64, bytes: usize) -> Entry {
    let content: Vec<u8> = (0..bytes).map(|n| (n as u64 * 7 + index * 31 + term) as u8).collect();
    Entry::new(log_id(term, index), openraft::EntryPayload::Normal(Command::encoded(content)))
}

fn vote(term: u64) -> Vote {
    balsa_protocol::raft::Vote {
        term,
        node: NodeId(term * 10).0,
        committed: term.is_multiple_of(2),
    }
    .raft()
}

/// All entries of `range`.
fn all(log: &LogHandle, range: std::ops::Range<u64>) -> std::io::Result<Vec<Entry>> {
    log.clone().try_get_log_entries(range).now_or_never().expect("reading never waits")
}

/// Receives the result when records are durable.
type Flushed = OneshotReceiverOf<TypeConfig, std::io::Result<()>>;

/// A callback for an append, and its receiver.
fn flushed() -> (IOFlushed<TypeConfig>, Flushed) {
    let (sender, done) = TypeConfig::oneshot();
    (IOFlushed::signal(sender), done)
}
