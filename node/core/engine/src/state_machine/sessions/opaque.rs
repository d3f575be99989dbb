//! Opaque keys in apply version 14: a success is remembered beyond the window.
//!
//! A success leaves a [fingerprint](super::fingerprints), which gives the key the time that a UUIDv7
//! has by itself. So a small response goes into the [pack](super::packs) of that time, and expires
//! with the window. A later retry is told that the command has succeeded.
//!
//! A failure has written nothing, and leaves no fingerprint. Its key can run again after the window.

use balsa_protocol::command as pb;
use balsa_protocol::limits::Replicated;

use super::fingerprints::{EVICTED_PER_STEP, Fingerprint, Fingerprints, Print};
use super::packs::Place;
use super::{Address, Attempt, EVICTED_PER_TICK, KeyLookup, Sessions, Slot};
use crate::command::Refusal;
use crate::fail_point::FailPoint;
use crate::marks::Mark;
use crate::state_machine::rows::decode;
use crate::state_machine::{Progress, SequenceKey};
use crate::storage::Txn;
use crate::wasm::HostFault;

impl Sessions {
    /// Whether an attempt is to run whose key has no row of its own. If so, `slot` gets the place
    /// for its fingerprint.
    pub(super) fn recall(
        &mut self,
        txn: &Txn,
        (progress, limits): (&Progress, &Replicated),
        attempt: &Attempt<'_>,
        slot: &mut Slot,
    ) -> Result<Option<KeyLookup>, HostFault> {
        let Some(all) = fingerprints_for(progress, attempt, slot) else { return Ok(None) };
        let print = all.find(txn, &slot.at.key, attempt.caller)?;

        if let Some(row) = self.response(txn, progress, &slot.at, &print)? {
            return Ok(Some(slot.verdict_on(row)));
        }
        if let Some(own) = all.own(txn, &print)?.filter(|_| !FailPoint::LateRetryRuns.is_on()) {
            Mark::LateRetryRefused.note();
            return Ok(Some(slot.verdict_without_response(slot.has_request(own.request))));
        }

        slot.reserved = all.reserve(txn, limits, print, self.now_ms)?;
        Ok(slot.reserved.is_none().then_some(KeyLookup::Refused(Refusal::OpaqueKeysFull)))
    }

    /// The session of a key without a row of its own, if it has succeeded within the window.
    pub(super) fn recent_success(
        &mut self,
        txn: &Txn,
        progress: &Progress,
        attempt: &Attempt<'_>,
        at: &Address,
    ) -> Result<Option<pb::Session>, HostFault> {
        let Some(all) = &progress.fingerprints else { return Ok(None) };
        self.response(txn, progress, at, &all.find(txn, &at.key, attempt.caller)?)
    }

    fn response(
        &mut self,
        txn: &Txn,
        progress: &Progress,
        at: &Address,
        print: &Print,
    ) -> Result<Option<pb::Session>, HostFault> {
        let recent = print.latest.filter(|it| it.time_ms >= progress.forgotten_before_ms);
        let Some(Fingerprint { time_ms, .. }) = recent else { return Ok(None) };
        let session = self.packs.find(txn, Place::of(&at.key, time_ms), &at.key)?;
        session.map(|bytes| decode(&bytes)).transpose()
    }

    /// Stores the fingerprint of a command that has succeeded, and makes room for further ones.
    pub(super) fn leave_fingerprint(
        &self,
        txn: &mut Txn,
        (progress, limits): (&mut Progress, &Replicated),
        slot: &mut Slot,
        time_ms: u64,
    ) -> Result<(), HostFault> {
        let (Some(reserved), Some(all)) = (slot.reserved.take(), &mut progress.fingerprints) else {
            return Ok(());
        };
        all.fill(txn, limits, *reserved, slot.request_tag(), time_ms)?;

        let is_disk_full = slot.room.is_limited();
        if all.bytes > limits.opaque_keys_bytes || is_disk_full {
            all.evict(txn, self.now_ms)?;
        }
        Ok(())
    }

    /// Lets an idle cluster shrink its fingerprints to a smaller room.
    pub(in crate::state_machine) fn evict_fingerprints(
        &self,
        txn: &mut Txn,
        progress: &mut Progress,
        limits: &Replicated,
    ) -> Result<(), HostFault> {
        let Some(all) = &mut progress.fingerprints else { return Ok(()) };
        for _ in 0..EVICTED_PER_TICK / EVICTED_PER_STEP {
            if all.bytes <= limits.opaque_keys_bytes || !all.evict(txn, self.now_ms)? {
                break;
            }
        }
        Ok(())
    }
}

/// `None` if the key has a time or a number, by which a late retry is recognized.
fn fingerprints_for<'a>(
    progress: &'a Progress,
    attempt: &Attempt<'_>,
    slot: &Slot,
) -> Option<&'a Fingerprints> {
    let is_opaque = slot.made_ms().is_none() && SequenceKey::parse(attempt.key).is_none();
    progress.fingerprints.as_ref().filter(|_| is_opaque)
}
