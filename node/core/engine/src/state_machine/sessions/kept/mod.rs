//! The idempotency keys of clients, from apply version 15 on.
//!
//! **A key belongs to its caller. For a day, a retry gets the first response, and a key that was
//! never used runs.** A key leads to a [`Record`], and the record's time leads to the response:
//!
//! | table | has | in the order of |
//! |---|---|---|
//! | [`responses`] | all outcomes | their commands |
//! | [`timed`] | the records of UUIDv7 keys | the time in the key |
//! | [fingerprints](super::fingerprints) | the successes of opaque keys | a hash |
//! | [`brief`] | the failures of opaque keys, and recent records of evicted UUIDv7 keys | a hash |
//!
//! **No success runs twice.** [Eviction](room) moves a *horizon* past the time of each UUIDv7 that
//! it deletes, and an unknown UUIDv7 from before the horizon is refused. An opaque key has no time,
//! so its fingerprint is never evicted within the day.
//!
//! **A failure** has written nothing. It is replayed for the window, and then its key can run again.
//! An attempt that a node received before that window does not run, since its client may already
//! know of the failure.
//!
//! **The clock** of records counts only the time in which the cluster runs. So neither an outage
//! nor a jump of the nodes' clocks makes a key older.

mod brief;
mod packs;
mod responses;
mod room;
mod timed;

use balsa_protocol::command::{self as pb, outcome::Kind};
use balsa_protocol::limits::{Replicated, SMALL_REPLY_BYTES};
use prost::Message;

use self::packs::Packs;
pub use self::room::KeptKeys;
use self::timed::Periods;
use super::fingerprints::{Fingerprint, Print, Tag, tag, time_of, time_tag};
use super::shares::{SLOTS, Usage};
use super::{Attempt, KeyLookup, Sessions, Slot};
use crate::command::Refusal;
use crate::fail_point::FailPoint;
use crate::marks::Mark;
use crate::state_machine::Progress;
use crate::storage::Txn;
use crate::wasm::HostFault;

/// A hash of an idempotency key with its module, method and caller.
pub(super) type Id = [u8; 12];

/// How the name of a webhook's sender begins.
const WEBHOOK: &str = "webhook:";
/// About what a command stores besides its outcome.
const OVERHEAD_BYTES: u64 = 64;

/// What the state knows about the kept keys without reading them.
#[derive(Clone, PartialEq, Message)]
pub(in crate::state_machine) struct Kept {
    /// The clock of records.
    #[prost(uint64, tag = "1")]
    clock_ms: u64,
    /// The time of the last entry, by the majority's clock.
    #[prost(uint64, tag = "2")]
    now_ms: u64,
    /// What the leader has last found room for, beyond what is guaranteed.
    #[prost(uint64, tag = "3")]
    room_bytes: u64,
    /// The horizon of UUIDv7 keys.
    #[prost(uint64, tag = "4")]
    timed_from_ms: u64,
    /// The horizon of opaque keys, for clients that say when they first sent a call.
    #[prost(uint64, tag = "5")]
    opaque_from_ms: u64,
    /// Keys before this time may be in the table of the window, from before the upgrade. 0: none is.
    #[prost(uint64, tag = "6")]
    upgraded_ms: u64,
    #[prost(message, required, tag = "7")]
    responses: responses::Table,
    #[prost(message, required, tag = "8")]
    timed: timed::Table,
    #[prost(uint64, tag = "9")]
    brief_keys: u64,
    /// The large responses within the window.
    #[prost(message, required, tag = "10")]
    large: Usage,
    /// What the fingerprints took when a disk became full.
    #[prost(uint64, tag = "11")]
    opaque_base_bytes: u64,
    /// The part of the room that fingerprints may take.
    #[prost(uint64, tag = "12")]
    opaque_room_bytes: u64,
    /// What all other keys and the responses took when a disk became full.
    #[prost(uint64, tag = "13")]
    base_bytes: u64,
}

/// What memory has of the tables. No result depends on it.
#[derive(Debug, Default)]
pub(super) struct Cache {
    packs: Packs,
    periods: Periods,
    /// No end of a brief key has a stored key below this.
    brief_from: Vec<u8>,
}

/// What is remembered of a command, apart from its response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Record {
    time_ms: u64,
    request: Tag,
    has_failed: bool,
}

impl Record {
    const BYTES: usize = 2 * size_of::<Tag>() + 1;

    fn encode(self) -> [u8; Self::BYTES] {
        let mut bytes = [u8::from(self.has_failed); Self::BYTES];
        bytes[..Self::BYTES - 1]
            .copy_from_slice([time_tag(self.time_ms), self.request].as_flattened());
        bytes
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (&[time, request], &[has_failed]) = bytes.as_chunks() else { return None };
        Some(Self { time_ms: time_of(&time), request, has_failed: has_failed != 0 })
    }
}

impl Cache {
    pub(super) fn write_back(&mut self, txn: &mut Txn) {
        self.packs.write_back(txn);
        self.periods.shrink();
    }

    pub(super) fn is_written_back(&self) -> bool {
        self.packs.is_written_back()
    }
}

impl Attempt<'_> {
    fn id(&self, slot: &Slot) -> Id {
        let mut hasher = blake3::Hasher::new();
        for part in [self.caller.name, self.caller.issuer().unwrap_or_default()] {
            hasher.update(&(part.len() as u32).to_le_bytes()).update(part.as_bytes());
        }
        *hasher.update(&slot.at.key).finalize().as_bytes().first_chunk().expect("it has 32 bytes")
    }

    /// The time by which the key is stored; `None` if it is stored as an opaque key. That lasts
    /// longer, and providers deliver a webhook again after days.
    fn stored_by_ms(&self, slot: &Slot) -> Option<u64> {
        slot.made_ms().filter(|_| !self.caller.name.starts_with(WEBHOOK))
    }
}

impl Sessions {
    /// Whether the attempt of a client is to run.
    pub(in crate::state_machine) fn check_kept(
        &mut self,
        txn: &Txn,
        progress: &Progress,
        limits: &Replicated,
        attempt: &Attempt<'_>,
        call: &pb::Call,
    ) -> Result<KeyLookup, HostFault> {
        let (kept, fingerprints) = progress.kept_keys();
        let refuse = |why| Ok(KeyLookup::Refused(why));
        let pb::Call { first_sent_ms, place, .. } = *call;
        let mut slot = Slot { first_sent_ms, place, ..Slot::of(attempt, progress) };
        if kept.upgraded_ms > 0
            && let Some(verdict) = self.verdict_in_window(txn, progress, attempt, &slot)?
        {
            return Ok(verdict);
        }

        let id = attempt.id(&slot);
        let (record, print) = self.record(txn, progress, attempt, &slot, id)?;
        if let Some(record) = record {
            if let Some(verdict) = self.verdict(txn, (kept, limits), &slot, id, record)? {
                return Ok(verdict);
            }
            let window_from_ms = kept.now_ms.saturating_sub(limits.idempotency_window_ms);
            if (1..window_from_ms).contains(&call.received_ms) {
                Mark::CallOverdue.note();
                return refuse(Refusal::Overdue);
            }
        }

        let horizon_ms = if print.is_some() { kept.opaque_from_ms } else { kept.timed_from_ms };
        if slot.sent_ms().is_some_and(|sent_ms| sent_ms < horizon_ms) {
            return refuse(Refusal::KeyForgotten);
        }
        if !self.follows_a_success(txn, progress, attempt, place)? {
            return refuse(Refusal::OutOfTurn);
        }
        if kept.is_window_full(limits) {
            return refuse(Refusal::KeysFull);
        }
        if let Some(print) = print {
            slot.reserved = fingerprints.reserve(txn, &kept.grown(limits), print, kept.clock_ms)?;
            if slot.reserved.is_none() {
                return refuse(Refusal::OpaqueKeysFull);
            }
        }
        Ok(KeyLookup::New(Slot { kept_as: Some(id), ..slot }))
    }

    /// The newest record of a key. For an opaque key, also the place of its fingerprint.
    fn record(
        &mut self,
        txn: &Txn,
        progress: &Progress,
        attempt: &Attempt<'_>,
        slot: &Slot,
        id: Id,
    ) -> Result<(Option<Record>, Option<Print>), HostFault> {
        let (kept, fingerprints) = progress.kept_keys();
        if let Some(made_ms) = attempt.stored_by_ms(slot) {
            let record = match self.kept.find_timed(txn, (made_ms, slot.place), id)? {
                None if made_ms < kept.timed_from_ms => brief::find(txn, kept, id)?,
                record => record,
            };
            return Ok((record, None));
        }

        let print = fingerprints.find(txn, &slot.at.key, attempt.caller)?;
        let record = match fingerprints.own(txn, &print)? {
            Some(Fingerprint { time_ms, request, .. }) => {
                Some(Record { time_ms, request, has_failed: false })
            }
            None => brief::find(txn, kept, id)?,
        };
        Ok((record, Some(print)))
    }

    /// What to do with an attempt whose key has a record. `None`: the key is free again.
    fn verdict(
        &self,
        txn: &Txn,
        (kept, limits): (&Kept, &Replicated),
        slot: &Slot,
        id: Id,
        record: Record,
    ) -> Result<Option<KeyLookup>, HostFault> {
        let is_late = kept.clock_ms.saturating_sub(record.time_ms) > limits.idempotency_window_ms;
        if is_late && (record.has_failed || FailPoint::LateRetryRuns.is_on()) {
            return Ok(None);
        }

        let is_same = slot.has_request(record.request);
        let Some(response) = self.kept.find_response(txn, &kept.responses, record.time_ms, id)?
        else {
            Mark::LateRetryRefused.note();
            return Ok(Some(match record.has_failed {
                true => KeyLookup::Refused(Refusal::KeyForgotten),
                false => slot.verdict_without_response(is_same),
            }));
        };
        // A new version of the module can give the same bytes another canonical form.
        let is_same = is_same || response.request_hash == tag(&slot.request_hash)[..];
        Ok(Some(match (is_same, &response.outcome) {
            (true, Some(_)) => KeyLookup::Replay(response),
            (true, None) => KeyLookup::Again(response.index),
            (false, _) => KeyLookup::Refused(Refusal::KeyReused),
        }))
    }

    /// Whether the command before `attempt` in its stream, if there is one, has succeeded.
    fn follows_a_success(
        &mut self,
        txn: &Txn,
        progress: &Progress,
        attempt: &Attempt<'_>,
        place: u64,
    ) -> Result<bool, HostFault> {
        let Some(key) = attempt.after.filter(|after| !after.is_empty()) else { return Ok(true) };
        let before = Attempt { key, request: &[], ..*attempt };
        let slot = Slot { place: place.saturating_sub(1), ..Slot::of(&before, progress) };
        match self.record(txn, progress, &before, &slot, before.id(&slot))?.0 {
            Some(record) => Ok(!record.has_failed),
            None => self.is_in_turn(txn, progress, attempt),
        }
    }

    /// See [`Self::remember`].
    pub(super) fn keep(
        &mut self,
        txn: &mut Txn,
        progress: &mut Progress,
        limits: &Replicated,
        slot: Slot,
        index: u64,
        outcome: pb::Outcome,
    ) -> Result<bool, HostFault> {
        let (kept, fingerprints) = progress.kept_keys_mut();
        let id = slot.kept_as.expect("the key is a client's");
        let limits = &kept.grown(limits);
        let has_failed = !matches!(outcome.kind, Some(Kind::Ok(_)));
        let record = Record { time_ms: kept.clock_ms, request: slot.request_tag(), has_failed };

        let mut outcome = Some(outcome);
        let mut bytes = outcome.as_ref().map_or(0, Message::encoded_len) as u64;
        // Commands that only read leave half of the room to those that write.
        let large_max = limits.idempotency_bytes / if txn.has_written() { 1 } else { 2 };
        let is_large = !has_failed && bytes > SMALL_REPLY_BYTES as u64;
        if is_large && !(kept.large.bytes() + bytes <= large_max && slot.room.fits(bytes)) {
            if txn.has_written() {
                return Ok(false);
            }
            (outcome, bytes) = (None, 0);
        }
        let leaves_fingerprint = slot.reserved.is_some() && !has_failed;
        let opaque_bytes = fingerprints.bytes.saturating_sub(kept.opaque_base_bytes);
        if !slot.room.fits(bytes + OVERHEAD_BYTES)
            || leaves_fingerprint && !slot.room.fits_fingerprint(opaque_bytes)
        {
            return Ok(false);
        }

        if is_large {
            kept.large.add(record.time_ms, limits.idempotency_window_ms / SLOTS, bytes);
        }
        let request_hash = slot.canonical_hash.map(|_| tag(&slot.request_hash).to_vec().into());
        let request_hash = request_hash.unwrap_or_default();
        let response = pb::Session { index, outcome, request_hash, ..pb::Session::default() };
        self.kept.add_response(txn, &mut kept.responses, record.time_ms, id, &response)?;

        let made_ms = slot.made_ms();
        let place = slot.place;
        match slot.reserved {
            Some(reserved) if leaves_fingerprint => {
                fingerprints.fill(txn, limits, *reserved, record.request, record.time_ms)?;
                if fingerprints.bytes > limits.opaque_keys_bytes || slot.room.is_limited() {
                    kept.evict_opaque(txn, fingerprints, limits)?;
                }
            }
            Some(_) => self.kept.add_brief(txn, kept, id, record, slot.received_ms)?,
            None => {
                let made_ms = made_ms.expect("an opaque key has a place for its fingerprint");
                debug_assert!(
                    made_ms >= kept.timed_from_ms,
                    "entry {index} ran before the horizon"
                );
                self.kept.add_timed(txn, &mut kept.timed, (made_ms, place), id, record)?;
            }
        }
        Ok(true)
    }
}
