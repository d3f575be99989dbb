//! ReadIndex: the index that a linearizable query has to read at.
//!
//! The leader confirms its leadership with a round of heartbeats that starts *after* the query
//! arrived. Its commit index at that start is the read index. One round serves all queries that are
//! waiting when it starts. A follower gets the read index from the leader, also in rounds.
//! Its request can [replace the heartbeats](crate::cluster::Cluster::read_index_for).
//! A query at the leader mostly needs only the confirmation, because it has taken its read index
//! when it [arrived](crate::cluster::Cluster::leader_commit).
//!
//! Leases would be cheaper, but are unsafe here: a follower that restarts quickly forgets a lease.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::client_thread;
use crate::deliver::Deliver;
use crate::error::ServiceError;

type Waiter = oneshot::Sender<Result<u64, ServiceError>>;

/// Batches queries into rounds.
#[derive(Debug, Clone, Default)]
pub struct ReadIndexBatcher(Arc<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// By client thread. Each wakes its own queries, so a round costs the same for any number.
    waiting: Mutex<Vec<OfThread>>,
    arrived: Notify,
}

#[derive(Debug)]
struct OfThread {
    thread: Option<Deliver>,
    waiters: Vec<Waiter>,
    has_started_round: bool,
}

/// Whether a query starts a round for itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// It does.
    Now,
    /// It joins the next round that another query starts, or [`ReadIndexBatcher::hurry`].
    Later,
}

impl ReadIndexBatcher {
    /// Returns the read index of a query that arrives now.
    pub async fn read_index(&self) -> Result<u64, ServiceError> {
        self.read_index_with(Urgency::Now).await
    }

    /// The same, for a query that may have other things to wait for.
    pub async fn read_index_with(&self, urgency: Urgency) -> Result<u64, ServiceError> {
        let (answer, answered) = oneshot::channel();
        self.join(answer, urgency);
        answered.await.unwrap_or(Err(ServiceError::ShuttingDown))
    }

    /// Starts a round for the queries that are waiting, if there are any.
    pub fn hurry(&self) {
        self.0.arrived.notify_one();
    }

    fn join(&self, waiter: Waiter, urgency: Urgency) {
        let thread = client_thread::current();
        let mut waiting = self.0.waiting.lock();
        let at = waiting.iter().position(|own| own.thread == thread).unwrap_or_else(|| {
            let thread = thread.clone();
            waiting.push(OfThread { thread, waiters: Vec::new(), has_started_round: false });
            waiting.len() - 1
        });
        let own = &mut waiting[at];
        own.waiters.push(waiter);
        if urgency == Urgency::Later || std::mem::replace(&mut own.has_started_round, true) {
            return;
        }

        drop(waiting);
        // After the thread's other ready tasks, which may add queries.
        let inner = Arc::clone(&self.0);
        run_on(thread, move || inner.arrived.notify_one());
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
            for OfThread { thread, waiters, .. } in waiting {
                let result = result.clone();
                // The query may have been cancelled.
                let answer = move |waiter: Waiter| drop(waiter.send(result.clone()));
                run_on(thread, move || waiters.into_iter().for_each(answer));
            }
        }
    }
}

fn run_on(thread: Option<Deliver>, work: impl FnOnce() + Send + 'static) {
    match thread {
        Some(thread) => thread.send(work),
        None => work(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    #[tokio::test]
    async fn queries_of_client_threads_join_no_round_that_has_begun() {
        let (batcher, rounds) = (ReadIndexBatcher::default(), Arc::new(AtomicU64::new(0)));
        let threads = [0, 1].map(|it| client_thread::ClientThread::start(it, &Default::default()));
        let mut queries = tokio::task::JoinSet::new();
        for thread in threads.iter().cycle().take(8) {
            let (batcher, rounds) = (batcher.clone(), Arc::clone(&rounds));
            let ask = async move {
                for _ in 0..200 {
                    let begun = rounds.load(Ordering::SeqCst);
                    assert!(batcher.read_index().await.unwrap() > begun);
                }
            };
            queries.spawn_on(ask, thread.runtime());
        }
        let round = async || {
            let number = rounds.fetch_add(1, Ordering::SeqCst) + 1;
            tokio::task::yield_now().await;
            Ok(number)
        };
        tokio::select! {
            _ = queries.join_all() => {}
            () = batcher.run(round) => unreachable!(),
        }
    }

    #[test]
    fn a_query_that_can_wait_starts_no_round_and_joins_the_next() {
        use futures::FutureExt;
        let (batcher, rounds) = (ReadIndexBatcher::default(), AtomicU64::new(0));
        let round = async || Ok(rounds.fetch_add(1, Ordering::SeqCst) + 1);
        let mut runner = Box::pin(batcher.run(round));
        let mut run_rounds = || assert!(runner.as_mut().now_or_never().is_none());
        let waiting = |urgency| {
            let mut query = Box::pin(batcher.read_index_with(urgency));
            assert!(query.as_mut().now_or_never().is_none());
            query
        };

        let patient = waiting(Urgency::Later);
        run_rounds();
        assert_eq!(rounds.load(Ordering::SeqCst), 0);
        let urgent = waiting(Urgency::Now);
        run_rounds();
        assert_eq!([patient.now_or_never(), urgent.now_or_never()], [Some(Ok(1)), Some(Ok(1))]);

        let alone = waiting(Urgency::Later);
        batcher.hurry();
        run_rounds();
        assert_eq!(alone.now_or_never(), Some(Ok(2)));
    }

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
