//! The memory of records that are queued and not synced yet.
//!
//! Raft commits an entry without the leader's own disk, and a follower takes entries while earlier
//! ones are being synced. Without a limit, a disk that hangs would fill the memory.

use std::time::{Duration, Instant};

use balsa_protocol::limits::UNSYNCED_BYTES_MAX;
use tokio::sync::watch;

/// A writer that syncs nothing for so long has stalled.
const STALL: Duration = Duration::from_millis(250);

/// The bytes that wait for the writer. Clones share them.
#[derive(Debug, Clone, Default)]
pub struct Backlog(watch::Sender<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    bytes: usize,
    /// Since when none of them was synced.
    since: Option<Instant>,
    is_clogged: bool,
}

impl Waiting {
    fn is_full(&self) -> bool {
        self.bytes >= UNSYNCED_BYTES_MAX || self.is_clogged
    }

    fn is_stalled(&self) -> bool {
        self.bytes > 0 && self.since.is_some_and(|since| since.elapsed() >= STALL)
    }
}

impl Backlog {
    /// Counts bytes that were queued.
    pub fn add(&self, bytes: usize) {
        self.0.send_if_modified(|all| {
            if all.bytes == 0 {
                all.since = Some(Instant::now());
            }
            all.bytes += bytes;
            false
        });
    }

    /// Stops counting bytes that were synced.
    pub fn remove(&self, bytes: usize) {
        self.0.send_if_modified(|all| {
            let is_awaited = all.is_full() || all.is_stalled();
            debug_assert!(bytes <= all.bytes, "only queued bytes are synced");
            all.bytes -= bytes;
            all.since = Some(Instant::now());
            is_awaited
        });
    }

    /// Sets whether new entries must wait, because the disk has no room for a longer log.
    pub fn set_clogged(&self, is_clogged: bool) {
        self.0.send_if_modified(|all| {
            std::mem::replace(&mut all.is_clogged, is_clogged) && !is_clogged
        });
    }

    /// The bytes, with what each record needs in memory besides.
    pub fn bytes(&self) -> usize {
        self.0.borrow().bytes
    }

    /// Waits until more entries may be appended.
    pub async fn has_room(&self) {
        self.wait_while(Waiting::is_full).await;
    }

    /// Waits while the writer has stalled.
    pub async fn moves(&self) {
        self.wait_while(Waiting::is_stalled).await;
    }

    async fn wait_while(&self, holds: fn(&Waiting) -> bool) {
        if holds(&self.0.borrow()) {
            self.0.subscribe().wait_for(|all| !holds(all)).await.expect("the sender exists");
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn a_stall_lasts_until_the_next_sync() {
        let backlog = Backlog::default();
        backlog.add(2);
        backlog.0.send_modify(|all| all.since = Instant::now().checked_sub(STALL));
        backlog.add(1);
        let mut moves = backlog.moves().boxed();
        assert!((&mut moves).now_or_never().is_none());
        backlog.remove(3);
        assert!(moves.now_or_never().is_some());
    }
}
