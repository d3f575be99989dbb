//! Commands on the data directory of a stopped node.
//!
//! - [`restore`] fills an empty directory from a backup.
//! - [`recover`] makes the node the only voter of a new cluster.
//! - [`skip`] skips a log entry that crashes every node.
//!
//! Each assigns a new cluster id, so nodes of the old cluster refuse messages from this one. The
//! directory is locked meanwhile. [`committed`] only reads it, for a backup.
//!
//! # Indexes
//!
//! Clients use log indexes for compare-and-swap and as fencing tokens, so an index must never be
//! reused. But a backup or a surviving node may lack the last entries of its cluster. So the new
//! log begins at the time in microseconds since 1970, which no log reaches by counting: that would
//! take a million entries a second. The number is exact in JSON until the year 2255. The state
//! records the indexes in between as a gap, so that modules can refuse to continue from one.

pub mod committed;
pub mod recover;
pub mod restore;
pub mod skip;

use std::collections::BTreeMap;
use std::io;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use balsa_engine::clock::wall_clock_ms;
use balsa_engine::state_machine::{Options, Progress, StateMachine, load_membership};
use balsa_engine::storage::{self, Database, Fence};
use balsa_engine::wasm::{Engine, HostFault};
use balsa_protocol::ids::{ClusterId, NodeId};
use openraft::storage::RaftLogStorage;

use crate::log_store::{self, LogStore, Lost};
use crate::meta::{self, Meta};
use crate::raft::codec::{ToPb, ToRaft, log_id};
use crate::raft::types::{Entry, LogId, Member, Membership, StoredMembership, Vote};

/// Size of the database's cache.
const CACHE_BYTES: usize = 64 * 1024 * 1024;

/// An error that left the data directory as it was.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The identity, the lock, or another file.
    #[error(transparent)]
    Meta(#[from] meta::Error),
    /// The directory for a restore has files.
    #[error(
        "{} is not empty: there is {found} in it; backups are only restored into empty directories",
        .dir.display()
    )]
    NotEmpty {
        /// The directory.
        dir: PathBuf,
        /// The name of a file in it.
        found: String,
    },
    /// The state.
    #[error("the state cannot be used: {0}")]
    State(#[from] HostFault),
    /// The state is damaged.
    #[error(
        "{0}. Use another node, or restore a backup (docs/operating/recovery.md, A damaged state)"
    )]
    Damaged(String),
    /// The log.
    #[error("the log cannot be used: {0}")]
    Log(#[from] log_store::Error),
    /// The log, by way of openraft's interface.
    #[error("the log cannot be used: {0}")]
    LogIo(#[from] io::Error),
    /// The log does not continue where the state ends.
    #[error("the log has no entry {0}, which is the next one for the state; this volume is lost")]
    Missing(u64),
    /// Neither the log nor the state has any entry left.
    #[error("{0}, and no entry is left. Use another node, or restore a backup")]
    NothingLeft(Lost),
    /// The node belongs to no cluster.
    #[error("{} holds no node of a cluster, so there is nothing to recover", .0.display())]
    NoCluster(PathBuf),
    /// The state differed from the majority's.
    #[error(
        "this node has fenced itself ({0}), so its state may be wrong; recover another node, or \
         restore a backup"
    )]
    Fenced(String),
    /// The node was removed from its cluster.
    #[error("this node {0}")]
    Retired(String),
    /// The entry is skipped already.
    #[error("this node skips entry {0} already: start it once the other nodes do, too")]
    AlreadySkipped(u64),
    /// The entry did not crash this node.
    #[error(
        "this node has applied entry {0} already. If other nodes skip it, their states differ from \
         this one: start them, wait until they have a leader, then empty this data directory and \
         start this node, which joins them"
    )]
    AlreadyApplied(u64),
    /// The entry is not in the log.
    #[error(
        "this node's log does not have entry {index}; it ends with entry {last}. If other nodes \
         skip that entry: start them, wait until they have a leader, then empty this data \
         directory and start this node, which joins them"
    )]
    NoEntry {
        /// The requested index.
        index: u64,
        /// The last index of the log.
        last: u64,
    },
    /// An entry of Raft itself.
    #[error("entry {0} is not a command, so it cannot be skipped")]
    NotACommand(u64),
    /// The hash does not match.
    #[error(
        "this node has another entry {0} than the one with that hash. If most nodes have that one: \
         start them, wait until they have a leader, then empty this data directory and start this \
         node, which joins them"
    )]
    AnotherEntry(u64),
    /// The node is not in the last membership.
    #[error("node {0} is not a member of its cluster according to its log; recover a member")]
    NotAMember(NodeId),
    /// Forged votes have exhausted the terms.
    #[error(
        "its log ends in term {0}, and too few terms are left for a cluster; restore a backup of \
         an earlier term"
    )]
    NoTerms(u64),
    /// The node was recovered already.
    #[error("this node is the only voter of its cluster already: start it")]
    AloneAlready,
}

impl From<storage::Error> for Error {
    fn from(error: storage::Error) -> Self {
        match error {
            storage::Error::Damaged(damage) => Self::Damaged(damage),
            error => Self::State(error.into()),
        }
    }
}

/// The data directory of a stopped node that belongs to a cluster.
#[derive(Debug)]
pub struct Stopped {
    dir: PathBuf,
    meta: Meta,
    log: LogStore,
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// The last entry applied to the state on disk.
    applied: Option<LogId>,
    membership: StoredMembership,
}

impl Stopped {
    /// Opens the data directory `dir` of the node called `name`. This converts an older format,
    /// verifies the whole state, and repairs the log as a start would.
    pub fn open(dir: &Path, name: &str) -> Result<Self, Error> {
        if !meta::has_cluster(dir) {
            return Err(Error::NoCluster(dir.into()));
        }
        Self::open_with(dir, Meta::open(dir, name)?, log_store::Options::default())
    }

    /// The log and the state are both on the disk of `options`.
    fn open_with(dir: &Path, mut meta: Meta, options: log_store::Options) -> Result<Self, Error> {
        let disk = Arc::clone(&options.disk);
        let cluster_id = meta.cluster_id.ok_or_else(|| Error::NoCluster(dir.into()))?;
        if let Some(why) = Fence::new(Arc::clone(&disk), dir).reason()? {
            return Err(Error::Fenced(why));
        }
        let options = log_store::Options { skipped: meta.skipped.clone(), ..options };
        let mut log = LogStore::open(&dir.join("log"), options)?;
        meta.raise_version()?;
        let state = crate::heal::state_file(dir);
        let is_missing =
            disk.open(&state).is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        if log.handle().range().start > 0 && is_missing {
            return Err(Error::Damaged(format!("{} is missing", state.display())));
        }
        let database = Database::open(disk, dir, CACHE_BYTES)?;
        let view = database.view()?;
        // Under a new cluster id, the node could not heal any more.
        view.each(&[], None, |_, _| ControlFlow::Continue(()))?;
        let (applied, membership) = (
            Progress::load(&view)?.last_applied.map(ToRaft::raft),
            load_membership(&view)?.raft().map_err(|error| HostFault(error.to_string()))?,
        );
        if let Some(applied) = applied.filter(|id| id.index + 1 >= log.handle().range().start) {
            block_on(crate::heal::log::prepare(&mut log, meta.node_id, applied))?;
        }
        if applied.map_or(0, |id| id.index + 1) >= log.handle().range().start {
            block_on(log.take_back(applied))?;
        }
        Ok(Self { dir: dir.into(), meta, log, cluster_id, applied, membership })
    }

    /// The id of the node.
    pub fn node_id(&self) -> NodeId {
        self.meta.node_id
    }

    /// The entries that its log has lost, unless its state has them.
    pub fn lost(&self) -> Option<Lost> {
        self.log.handle().lost().filter(|lost| Some(lost.last) > self.applied)
    }

    /// Why the node was removed from its cluster, if it was.
    pub fn retired(&self) -> Option<&str> {
        self.meta.member_state.retired()
    }

    /// Applies the log and returns the state, which is not durable yet. Applies up to `batch`
    /// entries at once, and calls `before` for each of them first. Needs a thread that can run
    /// modules.
    fn apply_log(
        &self,
        engine: Engine,
        batch: u64,
        before: &mut dyn FnMut(&Entry),
    ) -> Result<StateMachine, Error> {
        // All changes stay in memory, since their entries may not be committed.
        let options = Options {
            cache_bytes: CACHE_BYTES,
            checkpoint_bytes: usize::MAX,
            ..Options::new(&self.dir)
        };
        let (mut machine, log) = (StateMachine::open(engine, options)?, self.log.handle());
        let last = log.flushed().map(|last| last.pb());
        while machine.last_applied() < last {
            let next = machine.last_applied().map_or(0, |id| id.index + 1);
            let entries = log.read(next..next + batch)?;
            if entries.is_empty() {
                return Err(Error::Missing(next));
            }
            entries.iter().for_each(&mut *before);
            let entries: Vec<_> = entries.iter().map(ToPb::pb).collect();
            machine.apply(&entries, &mut |_, _| ())?;
        }
        Ok(machine)
    }
}

/// The vote of a node for itself in `term`.
pub(crate) fn vote(term: u64, node: NodeId) -> Vote {
    balsa_protocol::raft::Vote { term, node: node.0, committed: false }.raft()
}

/// Begins a cluster whose only member is `node`, with the state in `machine` and an empty log.
/// `term` must not be lower than that of the old log. Returns the index before the first new entry.
fn begin_cluster(
    machine: &mut StateMachine,
    log: &mut LogStore,
    term: u64,
    node: NodeId,
    member: Member,
) -> Result<u64, Error> {
    let applied = machine.last_applied().map_or(0, |id| id.index);
    let last = log_id(term, unused_index(applied, wall_clock_ms()));
    let alone = Membership::new(vec![[node].into()], BTreeMap::from([(node, member)]));
    let vote = vote(term, node);
    // First, because the state must not have a later term than the vote.
    block_on(log.begin_votes(vote))?;
    machine.begin_anew(last.pb(), alone.expect("the only voter is among the nodes").pb())?;
    machine.checkpoint(&mut |_| Ok(()))?;
    // After a crash here, the next start purges the log up to the state.
    block_on(log.purge(last))?;
    // Records are written in order, so this one makes the purge durable.
    block_on(log.save_vote(&vote))?;
    Ok(last.index)
}

/// An index above `last` that no earlier log has used. It leaves a gap, by which modules notice.
fn unused_index(last: u64, now_ms: u64) -> u64 {
    (last + 2).max(now_ms.saturating_mul(1000))
}

/// Runs an async function of openraft's log storage, which does no async I/O.
fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build();
    runtime.expect("a runtime without I/O can always be built").block_on(work)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_log_begins_at_an_unused_index() {
        let first = unused_index(7, 1_700_000_000_000);
        assert_eq!(first, 1_700_000_000_000_000);
        assert!(unused_index(7, 1_700_000_000_001) > first, "the same backup, restored again");
        assert_eq!(unused_index(first, 5), first + 2, "a clock that is behind");
        let year_2255 = 8_993_000_000_000;
        assert!(unused_index(7, year_2255) < 1 << 53, "exact in JSON");
    }
}
