//! ReadIndex: the index that a linearizable query has to read at.
//!
//! The leader confirms its leadership with a round of heartbeats that starts *after* the query
//! arrived. Its commit index at that start is the read index. One round serves all queries that are
//! waiting when it starts. A follower gets the read index from the leader, also in rounds.
//!
//! Leases would be cheaper, but are unsafe here: a follower that restarts quickly forgets a lease.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::error::ServiceError;

type Waiter = oneshot::Sender<Result<u64, ServiceError>>;

/// Batches queries into rounds.
#[derive(Debug, Clone, Default)]
pub struct ReadIndexBatcher(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    waiting: Mutex<Vec<Waiter>>,
    arrived: Notify,
}

impl ReadIndexBatcher {
    /// Returns the read index of a query that arrives now.
    pub async fn read_index(&self) -> Result<u64, ServiceError> {
        let (answer, answered) = oneshot::channel();
        let first = {
            let mut waiting = self.0.waiting.lock();
            waiting.push(answer);
            waiting.len() == 1
        };
        if first {
            self.0.arrived.notify_one();
        }
        answered.await.unwrap_or(Err(ServiceError::ShuttingDown))
    }

    /// Runs one round after the other while there are queries. Never returns.
    pub async fn run<Round>(&self, round: impl Fn() -> Round)
    where
        Round: Future<Output = Result<u64, ServiceError>>,
    {
        loop {
            self.0.arrived.notified().await;
            let waiting = std::mem::take(&mut *self.0.waiting.lock());
            if waiting.is_empty() {
                continue;
            }
            let result = round().await;
            for waiter in waiting {
                // The query may have been cancelled.
                let _ = waiter.send(result.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[tokio::test]
    async fn a_query_gets_the_result_of_a_round_that_starts_later() {
        let batcher = ReadIndexBatcher::default();
        let rounds = Arc::new(AtomicU64::new(0));
        let (go_on, may_end) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let first_round_runs = Arc::clone(&go_on);
        let (counter, end) = (Arc::clone(&rounds), Arc::clone(&may_end));
        let runner = tokio::spawn({
            let batcher = batcher.clone();
            async move {
                let round = async || {
                    let number = counter.fetch_add(1, Ordering::SeqCst) + 1;
                    first_round_runs.notify_one();
                    end.notified().await;
                    Ok(number)
                };
                batcher.run(round).await;
            }
        });
        let early = tokio::spawn({
            let batcher = batcher.clone();
            async move { batcher.read_index().await }
        });
        go_on.notified().await;
        let late: Vec<_> = (0..3)
            .map(|_| {
                let batcher = batcher.clone();
                tokio::spawn(async move { batcher.read_index().await })
            })
            .collect();
        tokio::task::yield_now().await;
        may_end.notify_one();
        assert_eq!(early.await.unwrap(), Ok(1));
        go_on.notified().await;
        may_end.notify_one();
        for read in late {
            assert_eq!(read.await.unwrap(), Ok(2), "the later ones share the second round");
        }
        assert_eq!(rounds.load(Ordering::SeqCst), 2);
        runner.abort();
    }
}
