//! Limits how far a follower sends a stream ahead of the leader's answers.
//!
//! The connection alone would take megabytes. If a rate slows the stream down, its commands would
//! wait there until their keys are overdue, and leave no room for other streams. So the limit grows
//! with each prompt answer, and shrinks with each late one.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_protocol::limits::STREAMED_COMMANDS_MAX;
use futures::StreamExt;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;

use crate::service::Commands;

const AHEAD_MIN: usize = 16;
const AHEAD_MAX: usize = 4 * STREAMED_COMMANDS_MAX;
const LATE: Duration = Duration::from_secs(2);

/// The commands of a stream that were sent, and have no answer yet.
pub(super) struct Ahead {
    /// When each was sent, oldest first.
    sent: Arc<Mutex<VecDeque<Instant>>>,
    limit: usize,
    /// Each message lets one command pass.
    room: mpsc::UnboundedSender<()>,
}

impl Ahead {
    /// Also returns the commands as they may be sent. Once this is dropped, they end at the limit.
    pub(super) fn new(commands: Commands) -> (Self, Commands) {
        let (room, passes) = mpsc::unbounded_channel();
        let ahead = Self { sent: Arc::default(), limit: AHEAD_MIN, room };
        ahead.allow(AHEAD_MIN);
        let sent = Arc::clone(&ahead.sent);
        let commands =
            commands.zip(UnboundedReceiverStream::new(passes)).map(move |(command, ())| {
                sent.lock().push_back(Instant::now());
                command
            });
        (ahead, commands.boxed())
    }

    pub(super) fn is_pending(&self) -> bool {
        !self.sent.lock().is_empty()
    }

    /// Notes the answer to the oldest command.
    pub(super) fn answered(&mut self, now: Instant) {
        let Some(sent) = self.sent.lock().pop_front() else { return };
        let limit = if now < sent + LATE { self.limit + 1 } else { self.limit - 1 };
        let limit = limit.clamp(AHEAD_MIN, AHEAD_MAX);
        self.allow(limit + 1 - self.limit);
        self.limit = limit;
    }

    fn allow(&self, count: usize) {
        for _ in 0..count {
            // The commands may have ended.
            let _ = self.room.send(());
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::{FutureExt, stream};

    use super::*;
    use crate::service::Execute;

    #[test]
    fn prompt_answers_let_more_commands_pass_and_late_ones_fewer() {
        let begun = Instant::now();
        let (mut ahead, mut commands) = Ahead::new(stream::repeat(Execute::default()).boxed());
        let passed = [begun, begun, begun + 1000 * LATE, begun + 1000 * LATE].map(|now| {
            let count = std::iter::from_fn(|| commands.next().now_or_never().flatten()).count();
            assert!(ahead.is_pending());
            (0..count).for_each(|_| ahead.answered(now));
            assert!(!ahead.is_pending());
            count
        });
        assert_eq!(passed, [16, 32, 64, 16]);
        drop(ahead);
        assert_eq!(commands.count().now_or_never(), Some(16));
    }
}
