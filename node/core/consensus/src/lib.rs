//! Raft: its log on disk, and its messages between nodes. No crate above this one knows openraft.
//!
//! A replica uses it through [`cluster::Cluster`]. That writes commands to [`log_store`] and
//! replicates them with [`raft`]. Committed entries go to the engine ([`raft::apply`]).
//!
//! # Invariants
//!
//! - **Acknowledged commands are durable.** A command is answered after its entry is synced on a
//!   majority and applied.
//! - **The log comes first.** The state on disk is never ahead of the log, and can be computed from
//!   it.
//! - **Damage is an error** that names the file. Acknowledged data is never truncated silently.
//! - **A node's identity is its random id**, not its name. It lives exactly as long as its log.

pub mod ballast;
pub mod client_thread;
pub mod cluster;
pub mod config;
pub mod deliver;
pub mod error;
pub mod fatal;
pub mod heal;
pub mod holds;
pub mod log_store;
pub mod meta;
pub mod offline;
pub mod older;
pub mod origin;
pub mod raft;
pub mod start;
pub mod watched_disk;
