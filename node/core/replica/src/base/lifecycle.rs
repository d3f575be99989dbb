//! Whether this node serves calls, and why not.

use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::SetOnce;

use crate::service::{Result, ServiceError};

/// The state of a node between its start and its end.
#[derive(Debug, Default)]
pub(crate) struct Lifecycle {
    facts: Mutex<Facts>,
    /// Why it was removed from its cluster.
    retired: SetOnce<String>,
    /// Why its last attempt to bootstrap or join a cluster has failed.
    outside: Mutex<Option<String>>,
    /// When this process became one of the first members of a new, empty cluster.
    bootstrapped: SetOnce<Instant>,
    /// Why a new process must go on.
    starts_over: SetOnce<String>,
}

/// Where a node is in its life. If several apply, the first one counts.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Stage {
    /// Its state is not the cluster's.
    Fenced(String),
    /// It is about to end.
    Draining,
    /// It may lack acknowledged entries, since its volume was restored.
    Restored(String),
    /// It cannot keep up with the others: its disk hangs.
    Stuck(String),
    /// Other members are too old for the entries of this release.
    BesideOlder(String),
    /// It is not a member yet.
    Joining(String),
    /// It has not applied yet what its log had at the start.
    Recovering,
    /// States differ, and none has a majority, so commands are refused.
    Undecided(String),
    Serving,
}

/// What decides the [`Stage`]. Readiness shows each by itself.
#[derive(Debug, Default)]
struct Facts {
    fenced: Option<String>,
    restored: Option<String>,
    stuck: Option<String>,
    beside_older: Option<String>,
    joining: Option<String>,
    /// It has found no cluster to join, but nodes that wait for a recovery.
    has_restored_peers: bool,
    undecided: Option<String>,
    recovered: bool,
    /// New clients should go elsewhere.
    stopping: bool,
    draining: bool,
}

impl Facts {
    fn stage(&self) -> Stage {
        match self {
            Self { fenced: Some(why), .. } => Stage::Fenced(why.clone()),
            Self { draining: true, .. } => Stage::Draining,
            Self { restored: Some(why), .. } => Stage::Restored(why.clone()),
            Self { stuck: Some(why), .. } => Stage::Stuck(why.clone()),
            Self { beside_older: Some(why), .. } => Stage::BesideOlder(why.clone()),
            Self { joining: Some(why), .. } => Stage::Joining(why.clone()),
            Self { recovered: false, .. } => Stage::Recovering,
            Self { undecided: Some(why), .. } => Stage::Undecided(why.clone()),
            _ => Stage::Serving,
        }
    }
}

impl Stage {
    fn accepting(self) -> Result<()> {
        Err(match self {
            Self::Serving => return Ok(()),
            Self::Fenced(why) => ServiceError::Fenced(why),
            Self::Draining => ServiceError::ShuttingDown,
            Self::Restored(why)
            | Self::Stuck(why)
            | Self::BesideOlder(why)
            | Self::Undecided(why) => ServiceError::NotReady(why),
            Self::Joining(why) => {
                ServiceError::NotReady(format!("it is not a member of its cluster yet: {why}"))
            }
            Self::Recovering => {
                ServiceError::NotReady("it is catching up with the log after its start".into())
            }
        })
    }
}

impl Lifecycle {
    /// Whether calls are served at all.
    pub(crate) fn serving(&self) -> Result<()> {
        match self.facts.lock().stage() {
            Stage::Undecided(_) => Ok(()),
            stage => stage.accepting(),
        }
    }

    /// Whether commands are accepted.
    pub(crate) fn accepting(&self) -> Result<()> {
        self.facts.lock().stage().accepting()
    }

    /// For good. The first reason is kept.
    pub(crate) fn fence(&self, why: String) {
        self.facts.lock().fenced.get_or_insert(why);
    }

    pub(crate) fn fenced(&self) -> Option<String> {
        self.facts.lock().fenced.clone()
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.facts.lock().fenced.is_some()
    }

    pub(crate) fn set_restored(&self, why: Option<String>) {
        self.facts.lock().restored = why;
    }

    /// Why this node waits after a restore of volumes, and what its operator can do.
    pub(crate) fn restored(&self) -> Option<String> {
        self.facts.lock().restored.clone()
    }

    pub(super) fn start_over(&self, why: String) {
        let _ = self.starts_over.set(why);
    }

    /// Waits until the node must start over, and returns why.
    pub(crate) async fn starts_over(&self) -> String {
        self.starts_over.wait().await.clone()
    }

    pub(crate) fn set_stuck(&self, why: Option<String>) {
        self.facts.lock().stuck = why;
    }

    /// Returns the previous reason.
    pub(crate) fn set_beside_older(&self, why: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.facts.lock().beside_older, why)
    }

    pub(crate) fn beside_older(&self) -> Option<String> {
        self.facts.lock().beside_older.clone()
    }

    pub(crate) fn set_joining(&self, why: Option<String>) {
        self.facts.lock().joining = why;
    }

    pub(crate) fn joining(&self) -> Option<String> {
        self.facts.lock().joining.clone()
    }

    pub(crate) fn set_outside(&self, why: Option<String>) {
        *self.outside.lock() = why;
    }

    pub(crate) fn outside(&self) -> Option<String> {
        self.outside.lock().clone()
    }

    pub(crate) fn set_restored_peers(&self, has_some: bool) {
        self.facts.lock().has_restored_peers = has_some;
    }

    pub(crate) fn has_restored_peers(&self) -> bool {
        self.facts.lock().has_restored_peers
    }

    pub(crate) fn set_bootstrapped(&self) {
        let _ = self.bootstrapped.set(Instant::now());
    }

    pub(crate) fn bootstrapped(&self) -> Option<Instant> {
        self.bootstrapped.get().copied()
    }

    /// Returns the previous reason.
    pub(crate) fn set_undecided(&self, why: Option<String>) -> Option<String> {
        std::mem::replace(&mut self.facts.lock().undecided, why)
    }

    pub(crate) fn undecided(&self) -> Option<String> {
        self.facts.lock().undecided.clone()
    }

    pub(super) fn set_recovered(&self) {
        self.facts.lock().recovered = true;
    }

    pub(crate) fn is_recovered(&self) -> bool {
        self.facts.lock().recovered
    }

    /// Makes the node unready. It still serves.
    pub(crate) fn stop(&self) {
        self.facts.lock().stopping = true;
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.facts.lock().stopping
    }

    /// Refuses all further calls.
    pub(crate) fn drain(&self) {
        self.facts.lock().draining = true;
    }

    pub(crate) fn is_draining(&self) -> bool {
        self.facts.lock().draining
    }

    /// Notes that the node was removed from its cluster.
    pub(crate) fn retire(&self, why: String) {
        let _ = self.retired.set(why);
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.retired.initialized()
    }

    /// Waits until it is retired, and returns why.
    pub(crate) async fn retirement(&self) -> String {
        self.retired.wait().await.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_gravest_reason_decides() {
        let (node, why) = (Lifecycle::default(), |text: &str| Some(text.to_owned()));
        let stage = || node.facts.lock().stage();
        node.set_undecided(why("differ"));
        assert_eq!(stage(), Stage::Recovering);
        node.set_recovered();
        node.stop();
        assert!(node.serving().is_ok() && node.accepting().is_err(), "queries go on");
        node.set_stuck(why("disk"));
        assert_eq!(node.serving(), Err(ServiceError::NotReady("disk".into())));
        node.drain();
        assert_eq!(stage(), Stage::Draining);
        node.fence("first".into());
        node.fence("second".into());
        assert_eq!(stage(), Stage::Fenced("first".into()));
    }
}
