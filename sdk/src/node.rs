//! What a query can know about its node and the cluster.

use crate::context::View;
use crate::imports;

/// The node that runs a query, at this moment.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Node {
    /// The id of its cluster, which `balsa status` shows in hex.
    pub cluster_id: u128,
    /// Its own id. A node that has lost its volume has a new one.
    pub id: u64,
    /// The id of the leader, if it knows one.
    pub leader: Option<u64>,
    /// Its term in Raft.
    pub term: u64,
    /// The last index of its log. [`View::index`] is the last one that the query sees.
    pub last_index: u64,
    /// What the state of all modules takes on its disk, without the log.
    pub state_bytes: u64,
}

/// A member of the cluster, as of the last time that this node has heard from it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Member {
    /// See [`Node::id`].
    pub id: u64,
    /// Such as `balsa-0`.
    pub name: String,
    /// Otherwise, it is a learner.
    pub is_voter: bool,
    /// `host:port` for other nodes.
    pub peer_addr: String,
    /// `host:port` for clients.
    pub client_addr: String,
    /// Whether it accepts TLS from other nodes.
    pub peer_tls: bool,
    /// Whether it accepts TLS from clients.
    pub client_tls: bool,
    /// While this holds for any member, commands cannot enlarge the state.
    pub is_disk_full: bool,
}

/// How much is stored: see [`View::usage`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    /// With a quota, the bytes that count towards it. Otherwise a module is not counted, and these
    /// are all rows on the node's disk, as of some seconds ago.
    pub bytes: u64,
    /// The module's quota.
    pub max_bytes: Option<u64>,
}

impl View {
    /// The node that runs this query. Other calls trap, because nodes would differ. A query that a
    /// command has called gets zeros, and no members.
    pub fn node(&self) -> Node {
        imports::node()
    }

    /// The members of the cluster, in order of their names. Only for queries, too.
    pub fn members(&self) -> Vec<Member> {
        imports::members()
    }

    /// How much is stored. Only for queries, too: commands have [`room`](crate::Context::room).
    /// `None` if a command has called the query, or if the node does not report it (see
    /// `docs/operating/upgrades.md`).
    pub fn usage(&self) -> Option<Usage> {
        imports::usage()
    }
}
