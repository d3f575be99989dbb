//! The memory of records that are queued and not synced yet.
//!
//! Raft commits an entry without the leader's own disk, and a follower takes entries while earlier
//! ones are being synced. Without a limit, a disk that hangs would fill the memory.

use balsa_protocol::limits::UNSYNCED_BYTES_MAX;
use tokio::sync::watch;

/// The bytes that wait for the writer. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Backlog(watch::Sender<usize>);

impl Backlog {
    /// Counts bytes that were queued.
    pub fn add(&self, bytes: usize) {
        self.0.send_if_modified(|all| {
            *all += bytes;
            false
        });
    }

    /// Stops counting bytes that were synced.
    pub fn remove(&self, bytes: usize) {
        self.0.send_if_modified(|all| {
            let was_full = *all >= UNSYNCED_BYTES_MAX;
            *all -= bytes;
            was_full
        });
    }

    /// The bytes, with what each record needs in memory besides.
    pub fn bytes(&self) -> usize {
        *self.0.borrow()
    }

    /// Waits until more entries may be appended.
    pub async fn has_room(&self) {
        if self.bytes() >= UNSYNCED_BYTES_MAX {
            let mut bytes = self.0.subscribe();
            bytes.wait_for(|bytes| *bytes < UNSYNCED_BYTES_MAX).await.expect("the sender exists");
        }
    }
}
