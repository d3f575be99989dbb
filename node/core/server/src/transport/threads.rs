//! The threads on which a port serves its connections.
//!
//! A connection stays on one thread, with all of its calls: HTTP/2 has one lock for a connection.

use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::client_thread::ClientThread;
use balsa_consensus::fatal::Fatal;
use tokio::runtime::EnterGuard;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

/// None by default: connections are then served where they are accepted. The threads end with the
/// last clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Threads(Arc<[Serving]>);

#[derive(Debug)]
struct Serving {
    thread: ClientThread,
    /// Has a clone for each connection.
    connections: Arc<()>,
}

impl Threads {
    /// To be called on Raft's thread.
    pub(crate) fn start(count: usize, fatal: &Fatal) -> Self {
        let threads = (0..count).map(|number| ClientThread::start(number, fatal));
        Self(threads.map(|thread| Serving { thread, connections: Arc::default() }).collect())
    }

    /// Until the guard is dropped, new sockets and tasks belong to the last thread, which is the
    /// last to get a connection.
    pub(crate) fn enter(&self) -> Option<EnterGuard<'_>> {
        self.0.last().map(|it| it.thread.runtime().enter())
    }

    /// Serves a connection on the thread that has the fewest.
    pub(super) fn spawn(
        &self,
        tasks: &mut JoinSet<()>,
        connection: impl Future<Output = ()> + Send + 'static,
    ) -> AbortHandle {
        let Some(least) = self.0.iter().min_by_key(|it| Arc::strong_count(&it.connections)) else {
            return tasks.spawn(connection);
        };
        // In a box, or the task would have room for it twice.
        let (counted, connection) = (Arc::clone(&least.connections), Box::pin(connection));
        let task = async move {
            connection.await;
            drop(counted);
        };
        tasks.spawn_on(task, least.thread.runtime())
    }

    /// Waits until each thread has run a task. The error names one that has not within `patience`.
    pub(crate) async fn check(&self, patience: Duration) -> Result<(), String> {
        for (number, Serving { thread, .. }) in self.0.iter().enumerate() {
            if !matches!(timeout(patience, thread.runtime().spawn(async {})).await, Ok(Ok(()))) {
                return Err(format!("the thread clients-{number} does not answer"));
            }
        }
        Ok(())
    }

    /// Two for half of all tests, by their names, unless `BALSA_TEST_CLIENT_THREADS` has a number.
    #[cfg(test)]
    pub(crate) fn for_test() -> Self {
        let by_name = std::thread::current().name().map_or(0, str::len) % 2 * 2;
        let set = std::env::var("BALSA_TEST_CLIENT_THREADS");
        Self::start(set.map_or(by_name, |count| count.parse().unwrap()), &Fatal::default())
    }
}
