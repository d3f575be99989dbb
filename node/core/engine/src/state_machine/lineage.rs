//! What a cluster inherits through restores and recoveries, and what it knows that it has lost.

use prost::Message;

use super::sessions::Fingerprints;
use super::{StateMachine, View, history};
use crate::wasm::HostFault;

/// The last restore or recovery.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Restored {
    /// The first log index after its gap.
    #[prost(uint64, tag = "1")]
    index: u64,
    /// A command whose key is older than this may have run in the earlier cluster.
    #[prost(uint64, tag = "2")]
    pub(super) time_ms: u64,
}

impl View {
    /// The log time since the last restore or recovery.
    pub(crate) fn restored_ago_ms(&self) -> Option<u64> {
        Some(self.progress.time_ms.saturating_sub(self.progress.restored?.time_ms))
    }
}

impl StateMachine {
    /// Gives the state its salt, at the first entry of apply version 14.
    pub(super) fn begin_lineage(&mut self, random: &[u8]) -> Result<(), HostFault> {
        // A backup from before the upgrade has the same first deployment, so it gets the same salt.
        let deployments = history::activations(self.txn.view(), None)?;
        let first = deployments.into_iter().min_by_key(|row| row.index);
        let source = first.as_ref().map_or_else(|| random.to_vec(), Message::encode_to_vec);

        let salt = blake3::derive_key("balsa.lineage.1", &source);
        self.view.progress.fingerprints = Some(Fingerprints::new(salt, first.is_none()));
        Ok(())
    }

    /// Notes a restore, from the first entry after it on.
    pub(super) fn note_restore(&mut self) {
        let Some(gap) = self.view.gaps.last() else { return };
        let known = self.view.progress.restored.filter(|known| known.index == gap.end);
        // The new log begins at the time of the restore, in microseconds.
        let time_ms = known.map_or(gap.end / 1000, |known| known.time_ms);
        // If clocks were ahead at the restore, that time would block all new keys.
        let time_ms = time_ms.min(self.sessions.now_ms());
        self.view.progress.restored = Some(Restored { index: gap.end, time_ms });
    }
}
