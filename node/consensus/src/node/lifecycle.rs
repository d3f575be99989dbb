//! Whether this node serves calls, and why not.

use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use tokio::sync::SetOnce;

use crate::service::{Result, ServiceError};

/// The state of a node between its start and its end.
#[derive(Debug, Default)]
pub(super) struct Lifecycle {
    /// Why its state is not the cluster's.
    pub(super) fenced: SetOnce<String>,
    /// Why commands are refused for now: states differ, and none has a majority.
    pub(super) undecided: Mutex<Option<String>>,
    /// Why it cannot keep up with the others: its disk hangs.
    pub(super) stuck: Mutex<Option<String>>,
    /// Why it is not a member yet.
    pub(super) joining: Mutex<Option<String>>,
    /// Why it was removed from its cluster.
    pub(super) retired: SetOnce<String>,
    /// It has applied what its log had at the start.
    pub(super) recovered: AtomicBool,
    /// Since then, the access rules have been those that the files ask for.
    pub(super) rules_held: AtomicBool,
    /// Its cluster has had enough voters to survive a failure.
    pub(super) was_redundant: AtomicBool,
    /// A probe found it ready.
    pub(super) was_ready: AtomicBool,
    /// New clients should go elsewhere.
    pub(super) stopping: AtomicBool,
    /// No calls are served any more.
    pub(super) draining: AtomicBool,
}

impl Lifecycle {
    /// Whether calls are served at all.
    pub(super) fn serving(&self) -> Result<()> {
        if let Some(why) = self.fenced.get() {
            return Err(ServiceError::Fenced(why.clone()));
        }
        if self.draining.load(Ordering::Relaxed) {
            return Err(ServiceError::ShuttingDown);
        }
        if let Some(why) = &*self.stuck.lock() {
            return Err(ServiceError::NotReady(why.clone()));
        }
        if let Some(why) = &*self.joining.lock() {
            return Err(ServiceError::NotReady(format!(
                "it is not a member of its cluster yet: {why}"
            )));
        }
        if !self.recovered.load(Ordering::Relaxed) {
            return Err(ServiceError::NotReady(
                "it is catching up with the log after its start".into(),
            ));
        }
        Ok(())
    }

    /// Whether commands are accepted.
    pub(super) fn accepting(&self) -> Result<()> {
        self.serving()?;
        self.undecided.lock().clone().map_or(Ok(()), |why| Err(ServiceError::NotReady(why)))
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}
