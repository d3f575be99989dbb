//! The entry that gives idempotency keys their room, and with which an operator drops all responses.

use balsa_protocol::command as pb;
use prost::Message;

use super::sessions::EVICTED_PER_TICK;
use super::{StateMachine, View};
use crate::command::{Outcome, Reply};
use crate::wasm::HostFault;

/// How far the responses in sequences have been dropped.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Erasure {
    /// The responses of commands before this log index go.
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    /// The stored key of the next sequence.
    #[prost(bytes = "vec", tag = "2")]
    pub(super) next: Vec<u8>,
}

impl StateMachine {
    pub(super) fn apply_trim(
        &mut self,
        index: u64,
        trim: &pb::TrimKeys,
    ) -> Result<Reply, HostFault> {
        let progress = &mut self.view.progress;
        let kept = progress.kept.as_mut().ok_or_else(|| {
            HostFault(format!("entry {index} trims keys before apply version 15"))
        })?;
        if let Some(room_bytes) = trim.room_bytes {
            kept.set_room(room_bytes);
        }
        if !trim.erased_by.is_empty() {
            kept.erase_responses();
            progress.erasure = Some(Erasure { index, next: Vec::new() });
        }

        if let Some(erasure) = progress.erasure.take() {
            self.view.progress.erasure = self.erase_in_sequences(erasure)?;
        }
        self.sessions.advance_kept(&mut self.view.progress, &self.view.limits);
        let more = self.evict_kept(EVICTED_PER_TICK)? || self.view.progress.erasure.is_some();
        Ok(Reply::with(&Outcome::Ok(pb::Dropped { rows: 0, more }.encode_to_vec().into())))
    }

    /// Evicts up to about `pages_max` pages of each kind. Returns whether more may be due.
    pub(super) fn evict_kept(&mut self, pages_max: usize) -> Result<bool, HostFault> {
        // A fork looks up no key, and may lack the rows.
        if self.is_fork() {
            return Ok(false);
        }
        let disk = self.empty_room();
        let View { progress, limits, .. } = &mut self.view;
        self.sessions.evict_kept(&mut self.txn, progress, (limits, disk), pages_max)
    }
}
