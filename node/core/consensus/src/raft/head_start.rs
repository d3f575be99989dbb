//! Of nodes that ask for pre-votes at about the same time, the best one stands first.
//!
//! On slow links, random timeouts often end within one trip of each other. Both nodes would get
//! their pre-votes, vote for themselves, and split the vote. But each gets the other's request
//! before its own answers. So the one with the shorter log, or else the lower id, holds its answers
//! back. The other candidate's request for a vote arrives meanwhile, and ends its attempt.
//!
//! Answers are never dropped: a candidate that cannot reach a majority keeps asking. openraft
//! counts a late answer also in its next round, as long as that is for the same term.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::patience::SLACK_MAX;

/// A candidate stands after one round trip. The second is for its sync, and for slower links.
const HEAD_START_ROUND_TRIPS: u32 = 2;

/// When this node last granted a pre-vote to a better candidate. Clones share that.
#[derive(Debug, Clone, Default)]
pub(crate) struct HeadStart(Arc<Mutex<Option<Instant>>>);

impl HeadStart {
    /// Notes that a better node has just got this one's pre-vote.
    pub(crate) fn note_better(&self) {
        *self.0.lock() = Some(Instant::now());
    }

    /// When that node has had the time to ask for a vote.
    pub(super) fn end(&self, round_trip: Duration) -> Option<Instant> {
        // With long timeouts, an answer may have stalled for much longer than a round trip.
        let head_start = SLACK_MAX.min(HEAD_START_ROUND_TRIPS * round_trip);
        self.0.lock().map(|granted_at| granted_at + head_start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_answer_gives_no_long_head_start() {
        let head_start = HeadStart::default();
        let stall = Duration::from_secs(20);
        assert_eq!(head_start.end(stall), None);
        let before = Instant::now();
        head_start.note_better();
        let end = head_start.end(stall).unwrap();
        assert!((before..=Instant::now()).contains(&(end - SLACK_MAX)));
    }
}
