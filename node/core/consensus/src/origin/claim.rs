//! The pod's PersistentVolumeClaim, and for how long a node asks for it.
//!
//! A block snapshot keeps everything about a volume's files, so only Kubernetes can tell a node
//! that its volume was restored. An outage of its API must not stop a healthy node. So the node
//! starts without an answer, remembers the last claim, and compares the two when it can.

use std::future::pending;
use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::Origin;
use super::record::Record;
use crate::start::blocking;

/// For how long a start asks. A new pod's network can be late.
const PATIENCE: Duration = Duration::from_secs(3);
/// The same if the answer decides whether the node may vote. A restore may create the pod before
/// its permissions.
const PATIENCE_IN_DOUBT: Duration = Duration::from_secs(15);
const PAUSE_AT_START: Duration = Duration::from_millis(250);
const PAUSE_WHILE_RUNNING: Duration = Duration::from_secs(2);

/// The PersistentVolumeClaim that a node's volume is mounted through.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// Kubernetes gives each new claim another one, whatever its name. Only this is compared.
    pub uid: String,
    /// The name of its PersistentVolume, for operators.
    pub volume: String,
}

/// The result of asking for a node's claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClaimAnswer {
    /// The node's environment names no claim.
    Absent,
    /// It names one, which cannot be read for this reason.
    Unknown(String),
    /// Kubernetes has answered.
    Known(Claim),
}

/// Asks Kubernetes once. It may block for a few seconds.
pub type ReadClaim = fn() -> ClaimAnswer;

/// Asks for the claim of the node that starts on `dir`, until it is known or the time is over.
pub async fn ask_for_claim(dir: &Path, read: ReadClaim) -> ClaimAnswer {
    let (begun, dir) = (Instant::now(), dir.to_owned());
    let (mut answer, patience) = blocking(move || (read(), patience(&dir))).await;
    while let ClaimAnswer::Unknown(why) = &answer {
        if begun.elapsed() >= patience {
            tracing::warn!("{why}. The node starts anyway, and goes on asking");
            break;
        }
        sleep(PAUSE_AT_START).await;
        answer = blocking(read).await;
    }
    answer
}

pub(super) fn patience(dir: &Path) -> Duration {
    if Record::load(dir).depends_on_claim() { PATIENCE_IN_DOUBT } else { PATIENCE }
}

impl Origin {
    /// Goes on asking for a claim that the start could not read. Returns only if the answer shows
    /// that the node should not have voted, with the reason. The node must then start over.
    pub async fn await_late_claim(&self, read: ReadClaim) -> String {
        while self.unread_claim().is_some() {
            sleep(PAUSE_WHILE_RUNNING).await;
            let (answer, origin) = (blocking(read).await, self.clone());
            if let Some(why) = blocking(move || origin.note_late_claim(answer)).await {
                return why;
            }
        }
        pending().await
    }
}
