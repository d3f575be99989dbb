//! Ends the streams of entries that keep the log from being purged.
//!
//! openraft purges nothing that an open stream has yet to deliver, and a peer whose disk hangs
//! keeps its stream open. After the stream's error, openraft purges, and sends a snapshot instead.

use balsa_engine::marks::Mark;
use futures::{FutureExt, StreamExt, stream};
use openraft::LogIdOptionExt;
use tokio::sync::watch;
use tonic::Status;

use super::{AppendResults, Link};
use crate::raft::types::LogId;

/// While a purge is overdue, the first index that it keeps; else 0. Clones share it.
#[derive(Debug, Clone, Default)]
pub(crate) struct Laggards(watch::Sender<u64>);

impl Laggards {
    /// Until `purge` completes, ends all streams that need an entry up to `index`.
    pub(crate) async fn leave_behind<T>(&self, index: u64, purge: impl Future<Output = T>) -> T {
        let other = self.0.send_replace(index + 1);
        debug_assert_eq!(other, 0, "one purge is under way at a time");

        let purged = purge.await;
        self.0.send_replace(0);
        purged
    }
}

impl Link {
    /// The `answers` to a stream that began after `prev`, and an error if it is left behind.
    pub(super) fn until_left_behind<'s>(
        &'s self,
        prev: Option<LogId>,
        answers: AppendResults<'s>,
    ) -> AppendResults<'s> {
        let open = (answers, prev.next_index(), self.network.laggards.0.subscribe());
        let answers = stream::unfold(Some(open), move |open| async move {
            let (mut answers, mut needed, mut kept_from) = open?;
            let answer = tokio::select! {
                biased;
                answer = answers.next() => answer?,
                () = kept_from.wait_for(|first| *first > needed).map(drop) => {
                    return Some((Err(self.unreachable(&self.left_behind(needed)).into()), None));
                }
            };

            if let Ok(Ok(matched)) = &answer {
                needed = needed.max(matched.next_index());
            }
            Some((answer, Some((answers, needed, kept_from))))
        });
        answers.boxed()
    }

    fn left_behind(&self, needed: u64) -> Status {
        const WHY: &str = "the member is too slow to keep the log for it; it will get a snapshot";
        Mark::MemberLeftBehind.note();
        tracing::warn!(peer = self.member.name, needed, "{WHY}");
        Status::deadline_exceeded(WHY)
    }
}
