//! Tells whether two logs have the same entry.
//!
//! In Raft, the term and the index would be enough. But a cluster whose volumes were rolled back
//! can give both to another command.

use bytes::Bytes;

use crate::cluster::Cluster;
use crate::raft::types::command_of;
use crate::start::blocking;

impl Cluster {
    /// A hash of the term and the command of an entry, if this node's log has it and can read it.
    pub async fn entry_hash(&self, index: u64) -> Option<Bytes> {
        let log = self.log.clone();
        let entries = blocking(move || log.read(index..index.saturating_add(1))).await.ok()?;
        let entry = entries.first()?;

        let mut hasher = blake3::Hasher::new();
        hasher.update(&entry.log_id.committed_leader_id().term.to_le_bytes());
        if let Some(command) = command_of(entry) {
            hasher.update(&command.bytes);
        }
        Some(Bytes::copy_from_slice(hasher.finalize().as_bytes()))
    }
}
