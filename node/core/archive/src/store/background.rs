//! The threads that wait for directories and buckets.
//!
//! They have a runtime of their own, which is never shut down. So a mount that hangs takes no
//! thread from a node and does not keep it from stopping, and signing an upload delays no command.

use std::sync::LazyLock;
use std::time::Duration;

use futures::future::BoxFuture;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use super::{Error, Result};

pub(super) static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .worker_threads(1)
        .max_blocking_threads(64)
        .thread_name("archive-store")
        .enable_all()
        .build()
        .expect("a thread can be started")
});

/// Dropping the future cancels the step.
pub(super) async fn run<T: Send + 'static>(
    patience: Duration,
    step: BoxFuture<'static, Result<T>>,
) -> Result<T> {
    let mut task = JoinSet::new();
    task.spawn_on(within(patience, step), RUNTIME.handle());
    let ended = task.join_next().await.expect("there is a task");
    ended.map_err(|error| Error::failed(error.to_string()))?
}

pub(super) async fn within<T>(
    patience: Duration,
    step: impl Future<Output = Result<T>>,
) -> Result<T> {
    tokio::time::timeout(patience, step).await.map_err(|_| Error::silent(patience))?
}
