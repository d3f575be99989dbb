//! A replica of a cluster: Raft, its log on disk, and membership.
//!
//! [`node::Node`] is a running replica. It writes commands to [`log_store`] and replicates them
//! with [`raft`]. Committed entries go to the engine (`raft::apply`). Servers use the node through
//! [`service::Backend`].
//!
//! # Invariants
//!
//! - **Acknowledged commands are durable.** A command is answered after its entry is synced on a
//!   majority and applied.
//! - **The log comes first.** The state on disk is never ahead of the log, and can be computed from
//!   it.
//! - **Damage is an error** that names the file. Acknowledged data is never truncated silently.
//! - **A node's identity is its random id**, not its name. It lives exactly as long as its log.

pub mod config;
pub mod deliver;
pub mod desired;
pub mod fatal;
pub mod heal;
pub mod log_store;
pub mod measure;
pub mod meta;
pub mod metrics;
pub mod node;
pub mod offline;
pub mod raft;
pub mod readiness;
pub mod service;
pub mod stream;
#[cfg(any(test, feature = "testing"))]
#[allow(missing_docs, missing_debug_implementations, clippy::unwrap_used)]
pub mod testing;
pub mod traces;
pub mod watched_disk;
