//! The configuration of a node when it starts.

use std::path::PathBuf;

use balsa_protocol::limits::{LOG_CACHE_BYTES, STATE_CACHE_BYTES};
use balsa_tls::Identity;

use crate::origin::Origin;
use crate::raft::types::Member;

/// The variable that holds an upgrade back. Earlier releases ignore it, but would refuse a key.
pub const HOLD: &str = "BALSA_HOLD_APPLY_VERSION";

/// Commands wait while the table of the row cache grows, so the cache must not be much larger.
const ROW_CACHE_BYTES_MAX: usize = 256 * 1024 * 1024;

/// A node's place in its cluster, and how it works.
#[derive(Debug, Clone)]
pub struct Config {
    /// Its name.
    pub name: String,
    /// Its number among the cluster's nodes, from 0.
    pub ordinal: u32,
    /// Its directory.
    pub data_dir: PathBuf,
    /// Threads that run queries.
    pub query_threads: usize,
    /// Memory for messages of queries that are larger than usual.
    pub large_message_bytes: usize,
    /// From [`HOLD`]: the newest apply version that it lets the cluster switch to.
    pub held_apply_version: Option<u32>,
    /// The cluster's nodes.
    pub cluster: Cluster,
    /// Elections and the log's length.
    pub raft: Raft,
    /// The state's database.
    pub storage: Storage,
    /// The collector of traces.
    pub otlp: Option<Otlp>,
    /// TLS between nodes, from `[tls]`. It can change while the node runs.
    pub tls: Identity,
    /// Whether its directory was restored from a copy.
    pub origin: Origin,
    /// The last index that the archive has of its cluster; 0 if that is not known.
    pub archived_index: u64,
}

/// The cluster as the configuration describes it.
#[derive(Debug, Clone)]
pub struct Cluster {
    /// Its name.
    pub name: String,
    /// The first members, by ordinal: those below `replicas`.
    pub members: Vec<Member>,
    /// Nodes with higher ordinals, which may have joined when there were more.
    pub beyond: Vec<Member>,
    /// This node as the others know it.
    pub own: Member,
    /// The names that nodes may have, by ordinal, also beyond `members`.
    pub names: Vec<String>,
    /// Hash of the settings that the first members must agree on.
    pub bootstrap_hash: [u8; 32],
}

/// `[raft]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Raft {
    /// Interval of the leader's heartbeats.
    pub heartbeat_interval_ms: u64,
    /// Above the heartbeat interval.
    pub election_timeout_min_ms: u64,
    /// Above the minimum.
    pub election_timeout_max_ms: u64,
    /// Log growth after which a snapshot is due.
    pub snapshot_log_bytes: u64,
    /// Log kept behind a snapshot.
    pub keep_log_bytes: u64,
}

/// `[storage]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Storage {
    /// Memory for the state: changes that are not on disk yet, and the database's cache.
    pub cache_bytes: usize,
    /// Changed bytes after which the state is made durable; at most a quarter of `cache_bytes`.
    pub checkpoint_bytes: u64,
    /// Time after which changed state is made durable.
    pub checkpoint_interval_ms: u64,
    /// Free bytes below which the state must not grow.
    pub reserve_bytes: u64,
    /// Not a setting: which of those above the node may adapt.
    pub adapted: Adapted,
    /// Not a setting: only the simulator has other sizes.
    pub log: LogSizes,
    /// Not a setting: the simulator keeps no compiled code, whose size depends on the processor.
    pub always_compile: bool,
    /// Not a setting: the simulator has row caches, although its cache is too small for one.
    pub row_cache_bytes_min: usize,
}

/// Settings of `[storage]` that the operator has not set, so that the node may adapt them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Adapted {
    /// Checkpoints by time are rarer while commands change much.
    pub checkpoint_interval: bool,
}

/// The sizes of the log's files and of its cache.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogSizes {
    /// Of a new segment, while the disk has room.
    pub segment_bytes: u64,
    /// Of the recent entries in memory.
    pub cache_bytes: usize,
}

impl Default for LogSizes {
    fn default() -> Self {
        Self { segment_bytes: 64 * 1024 * 1024, cache_bytes: LOG_CACHE_BYTES }
    }
}

impl Storage {
    /// Bytes of changes in memory at which a checkpoint begins. As many more fit there while it is
    /// written.
    pub fn changes_bytes_max(&self) -> usize {
        let bytes = usize::try_from(self.checkpoint_bytes).unwrap_or(usize::MAX);
        bytes.min(self.cache_bytes / 4)
    }

    /// Memory for single rows that commands have read. The smallest default cache has none, because
    /// its checkpoints need all the pages that they can get.
    pub fn row_cache_bytes(&self) -> usize {
        let spare = self.cache_bytes.saturating_sub(STATE_CACHE_BYTES as usize);
        (spare / 8).clamp(self.row_cache_bytes_min, ROW_CACHE_BYTES_MAX)
    }

    /// The rest of the memory for the state, which is redb's cache.
    pub fn page_cache_bytes(&self) -> usize {
        self.cache_bytes - 2 * self.changes_bytes_max() - self.row_cache_bytes()
    }
}

/// `[otlp]`, if there is a collector.
#[derive(Debug, Clone, PartialEq)]
pub struct Otlp {
    /// `http://host:port`.
    pub endpoint: String,
    /// Fraction of the calls without a `traceparent` header that are traced.
    pub sample_ratio: f64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_row_cache_takes_its_memory_from_the_pages_of_a_larger_cache() {
        let shares = |cache_mib: usize| {
            let storage = Storage {
                cache_bytes: cache_mib << 20,
                checkpoint_bytes: 256 << 20,
                checkpoint_interval_ms: 10_000,
                reserve_bytes: 0,
                adapted: Adapted::default(),
                log: LogSizes::default(),
                always_compile: false,
                row_cache_bytes_min: 0,
            };
            (storage.row_cache_bytes() >> 20, storage.page_cache_bytes() >> 20)
        };
        assert_eq!([2, 64, 1024, 8192].map(shares), [(0, 1), (0, 32), (120, 392), (256, 7424)]);
    }
}
