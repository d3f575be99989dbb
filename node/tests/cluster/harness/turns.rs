//! Which tests run nodes at the same time: one for each test thread, unless one needs the whole
//! machine.

use std::sync::Arc;

use tokio::sync::{Semaphore, SemaphorePermit};

/// The permission to run nodes. Several clusters of one test may share it.
pub(crate) type NodesPermit = Arc<SemaphorePermit<'static>>;

/// More than there are test threads.
const ALL: u32 = 10_000;
/// It is fair: a test that needs all permits is not overtaken.
static PERMITS: Semaphore = Semaphore::const_new(ALL as usize);

/// For a test that runs nodes without a [`Cluster`], or more than one.
pub(crate) async fn turn() -> NodesPermit {
    permits(1).await
}

/// For a test that needs the whole machine: no other test runs nodes meanwhile. nextest,
/// which gives each test a process, knows it only by its name (.config/nextest.toml).
pub(crate) async fn turn_alone() -> NodesPermit {
    permits(ALL).await
}

async fn permits(count: u32) -> NodesPermit {
    Arc::new(PERMITS.acquire_many(count).await.expect("it is never closed"))
}
