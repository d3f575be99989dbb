//! The lowest layer of a replica: Raft, the state, the volume, and whether the node serves.

mod applied;
pub(crate) mod confirmed;
mod coverage;
mod disks;
pub(crate) mod lag;
mod lifecycle;
mod open;
mod outages;
mod quorum;
mod refill;
mod restored;
mod traffic;
mod volume;
mod waiting;

pub(crate) use self::applied::Applied;
pub(crate) use self::disks::Disks;
pub(crate) use self::lag::Lag;
pub(crate) use self::lifecycle::Lifecycle;
pub(crate) use self::open::Opened;
pub(crate) use self::quorum::Quorum;
pub(crate) use self::restored::Restored;
pub(crate) use self::traffic::Traffic;
pub(crate) use self::volume::{Space, Volume, files_bytes};
pub(crate) use self::waiting::{Patience, Waiter, Waiting, is_held_up};

use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::fatal::Fatal;
use balsa_telemetry::metrics::Meters;
use balsa_telemetry::traces::Traces;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{MissedTickBehavior, interval};

use crate::desired::FileState;
use crate::service::{Result, ServiceError};

/// What all other parts build on. Each takes from it what it needs, when it is made.
#[derive(Clone)]
pub(crate) struct Base {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) applied: Arc<Applied>,
    pub(crate) lifecycle: Arc<Lifecycle>,
    pub(crate) quorum: Arc<Quorum>,
    pub(crate) restored: Arc<Restored>,
    pub(crate) volume: Arc<Volume>,
    pub(crate) traffic: Arc<Traffic>,
    pub(crate) waiting: Arc<Waiting>,
    pub(crate) files: Files,
    pub(crate) fatal: Fatal,
    pub(crate) meters: Meters,
    pub(crate) traces: Traces,
}

/// What this node's files say.
#[derive(Clone)]
pub(crate) struct Files(watch::Receiver<Arc<FileState>>);

impl Files {
    pub(crate) fn get(&self) -> Arc<FileState> {
        self.0.borrow().clone()
    }

    /// Waits until they have an archive. Returns false if they never will.
    pub(crate) async fn await_archive(&self) -> bool {
        self.0.clone().wait_for(|files| files.archive.is_some()).await.is_ok()
    }
}

/// Starts methods of a part as named tasks, with [`Fatal::spawn`] or [`Fatal::keep`].
macro_rules! start {
    ($fatal:expr, $how:ident, $part:expr => $($task:ident),+) => {$({
        let part = std::sync::Arc::clone(&$part);
        $fatal.$how(stringify!($task), async move { part.$task().await });
    })+};
}
pub(crate) use start;

pub(crate) fn every(period: Duration) -> tokio::time::Interval {
    let mut interval = interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

/// Takes a permit until it is dropped, or refuses the call.
pub(crate) fn acquire(
    permits: &Arc<Semaphore>,
    overloaded: &'static str,
) -> Result<OwnedSemaphorePermit> {
    permits.clone().try_acquire_owned().map_err(|_| ServiceError::Overloaded(overloaded))
}
