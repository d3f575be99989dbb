//! Of nodes that ask for pre-votes at about the same time, the best one stands first.
//!
//! On slow links, random timeouts often end within one trip of each other. Both nodes would get
//! their pre-votes, vote for themselves, and split the vote. But each gets the other's request
//! before its own answers. So the one with the shorter log, or else the lower id, holds its answers
//! back. Its rival's request for a vote arrives meanwhile, and ends its attempt.
//!
//! Answers are never dropped: a rival that cannot reach a majority keeps asking.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// A rival stands after one round trip. The other is for its sync, and for slower links.
const HEAD_START_ROUND_TRIPS: u32 = 2;

/// When this node last granted a pre-vote to a better one. Clones share that.
#[derive(Debug, Clone, Default)]
pub(crate) struct Rivals(Arc<Mutex<Option<Instant>>>);

impl Rivals {
    /// Notes that a better node has just got this one's pre-vote.
    pub(crate) fn note_better(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    /// Waits until that node has had the time to ask for a vote.
    pub(super) async fn give_way(&self, round_trip: Duration) {
        let Some(granted_at) = *self.0.lock() else { return };
        sleep_until(granted_at + HEAD_START_ROUND_TRIPS * round_trip).await;
    }
}
