//! How much is kept, and what goes first.
//!
//! The leader logs the *room*, a part of what the members' disks have to spare. Opaque keys may take
//! two thirds of the room, and responses and UUIDv7 keys get the rest. When those exceed their part,
//! the oldest responses go, and then the oldest UUIDv7 keys. Nothing within the window goes, even
//! without any room. So only a window that is full by itself refuses a UUIDv7.
//!
//! Each entry evicts a few pages, which is more than an entry adds.

use balsa_protocol::limits::{
    IDEMPOTENCY_KEEP_MS, KEY_AHEAD_MAX_MS, Replicated, SMALL_REPLY_BYTES,
};

use super::{Kept, OVERHEAD_BYTES, brief, responses, timed};
use crate::fail_point::FailPoint;
use crate::state_machine::Progress;
use crate::state_machine::budget::Room;
use crate::state_machine::progress::ENTRY_MS_MAX;
use crate::state_machine::sessions::fingerprints::{EVICTED_PER_STEP, Fingerprints};
use crate::state_machine::sessions::packs::PERIOD_MS;
use crate::state_machine::sessions::{OpaqueKeys, Sessions};
use crate::storage::{Txn, keys};
use crate::wasm::HostFault;

/// The room until a leader logs one, and in a host for tests.
const FIRST_ROOM_BYTES: u64 = 1 << 30;

/// The kept keys and responses, for the leader and for operators.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct KeptKeys {
    /// The keys that are UUIDv7, or are remembered only for the window.
    pub keys: u64,
    /// What those keys and all responses take.
    pub bytes: u64,
    /// What those may take beyond the window.
    pub bytes_max: u64,
    /// The room of all keys and responses, as the leader has last logged it.
    pub room_bytes: u64,
    /// The age of the oldest response.
    pub oldest_ms: u64,
    /// The limit of the large responses within the window.
    pub large_bytes_max: u64,
    /// The keys that are no UUIDv7.
    pub opaque: OpaqueKeys,
    /// Whether responses that an operator has dropped are still in the state.
    pub is_erasing: bool,
}

impl Progress {
    /// `None` before apply version 15.
    pub fn kept(&self, limits: &Replicated) -> Option<KeptKeys> {
        let (kept, fingerprints) = self.kept.as_ref().zip(self.fingerprints.as_ref())?;
        let (grown, responses) = (kept.grown(limits), &kept.responses);
        Some(KeptKeys {
            keys: kept.timed.records + kept.brief_keys,
            bytes: kept.bytes(),
            bytes_max: kept.bytes_max(fingerprints),
            room_bytes: kept.room_bytes,
            oldest_ms: if responses.bytes > 0 { kept.clock_ms - responses.oldest_ms } else { 0 },
            large_bytes_max: grown.idempotency_bytes,
            opaque: fingerprints.report(&grown, kept.clock_ms),
            is_erasing: responses.has_erased_pack() || self.erasure.is_some(),
        })
    }

    pub(super) fn kept_keys(&self) -> (&Kept, &Fingerprints) {
        self.kept.as_ref().zip(self.fingerprints.as_ref()).expect("apply version 15 has begun")
    }

    pub(super) fn kept_keys_mut(&mut self) -> (&mut Kept, &mut Fingerprints) {
        self.kept.as_mut().zip(self.fingerprints.as_mut()).expect("apply version 15 has begun")
    }
}

impl Kept {
    /// What all but the fingerprints take.
    pub(in crate::state_machine) fn bytes(&self) -> u64 {
        self.responses.bytes + self.timed.bytes + self.brief_keys * brief::KEY_BYTES
    }

    fn bytes_max(&self, fingerprints: &Fingerprints) -> u64 {
        self.room_bytes.saturating_sub(fingerprints.bytes).max(self.room_bytes / 3)
    }

    /// The limits with the parts of the room. A part that a file has set keeps its size.
    pub(super) fn grown(&self, limits: &Replicated) -> Replicated {
        let default = Replicated::default();
        let grown = |set: u64, default, part| if set == default { set.max(part) } else { set };
        let (opaque, large) = (self.opaque_room_bytes, self.room_bytes / 3);
        Replicated {
            opaque_keys_bytes: grown(limits.opaque_keys_bytes, default.opaque_keys_bytes, opaque),
            idempotency_bytes: grown(limits.idempotency_bytes, default.idempotency_bytes, large),
            ..*limits
        }
    }

    /// Whether the small responses within the window fill all that they may.
    pub(super) fn is_window_full(&self, limits: &Replicated) -> bool {
        let least_bytes = limits.idempotency_keys * (SMALL_REPLY_BYTES as u64 + OVERHEAD_BYTES);
        let window_from_ms = self.clock_ms.saturating_sub(limits.idempotency_window_ms);
        self.responses.bytes.saturating_sub(self.large.bytes()) >= self.room_bytes.max(least_bytes)
            && !self.responses.has_pack_before(window_from_ms)
    }

    pub(in crate::state_machine) fn set_room(&mut self, room_bytes: u64) {
        self.room_bytes = room_bytes;
    }

    /// Drops all responses. Those of later commands get a later time.
    pub(in crate::state_machine) fn erase_responses(&mut self) {
        self.clock_ms += 1;
        self.responses.erase_before(self.clock_ms);
    }

    /// Lets the cluster run up to `now_ms` without entries.
    pub(in crate::state_machine) fn idle_until(&mut self, now_ms: u64) {
        self.clock_ms += now_ms.saturating_sub(self.now_ms);
        self.now_ms = self.now_ms.max(now_ms);
    }

    /// The rows that eviction reads next: starts and ends (not included).
    pub(in crate::state_machine) fn next_evicted(&self) -> [(Vec<u8>, Vec<u8>); 2] {
        let (start, end) = keys::key_packs();
        let key_packs = (start.max(self.timed.first.clone()), end);
        [keys::response_packs_from(self.responses.oldest_ms), key_packs]
    }

    /// Deletes a few fingerprints that are older than a day. Returns whether it has found any.
    pub(super) fn evict_opaque(
        &mut self,
        txn: &mut Txn,
        fingerprints: &mut Fingerprints,
        limits: &Replicated,
    ) -> Result<bool, HostFault> {
        let has_evicted = fingerprints.evict(txn, self.clock_ms)?;
        if has_evicted {
            // The client's clock may have been ahead.
            let kept_ms = fingerprints.min_ms(limits).saturating_sub(KEY_AHEAD_MAX_MS);
            let from_ms = self.now_ms.saturating_sub(kept_ms.max(limits.idempotency_window_ms));
            self.opaque_from_ms = self.opaque_from_ms.max(from_ms);
        }
        Ok(has_evicted)
    }

    /// Shrinks the fingerprints to a smaller room, or to the budget of a full disk. Returns whether
    /// more may be due.
    fn trim_opaque(
        &mut self,
        txn: &mut Txn,
        fingerprints: &mut Fingerprints,
        (limits, disk): (&Replicated, Room),
        pages_max: usize,
    ) -> Result<bool, HostFault> {
        let bytes_max = self.grown(limits).opaque_keys_bytes;
        let base_bytes = self.opaque_base_bytes;
        let fits = |bytes: u64| {
            bytes <= bytes_max && disk.fits_fingerprint(bytes.saturating_sub(base_bytes))
        };

        // A step reads several pages, so only ticks and the leader's own entries make any.
        for _ in 0..pages_max / EVICTED_PER_STEP {
            if fits(fingerprints.bytes) || !self.evict_opaque(txn, fingerprints, limits)? {
                return Ok(false);
            }
        }
        Ok(!fits(fingerprints.bytes))
    }

    /// Moves the clock, and the horizons after the keys that the table of the window has forgotten.
    fn advance(&mut self, now_ms: u64, forgotten_before_ms: u64, limits: &Replicated) {
        self.clock_ms += now_ms.saturating_sub(self.now_ms).min(ENTRY_MS_MAX);
        self.now_ms = now_ms;
        self.large.keep(&(self.clock_ms.saturating_sub(limits.idempotency_window_ms)..=u64::MAX));

        let forgotten_ms = forgotten_before_ms.min(self.upgraded_ms);
        for horizon_ms in [&mut self.timed_from_ms, &mut self.opaque_from_ms] {
            *horizon_ms = forgotten_ms.max(*horizon_ms);
            // Wrong clocks were corrected. The horizon would refuse all keys until its time comes.
            if *horizon_ms > now_ms.saturating_add(KEY_AHEAD_MAX_MS + PERIOD_MS) {
                *horizon_ms = now_ms.saturating_sub(limits.idempotency_window_ms);
            }
        }
        if forgotten_before_ms >= self.upgraded_ms {
            self.upgraded_ms = 0;
        }
    }
}

impl Sessions {
    /// Begins to keep keys, at the first entry of apply version 15.
    pub(in crate::state_machine) fn begin_keeping(
        &mut self,
        txn: &mut Txn,
        progress: &mut Progress,
        has_had_modules: bool,
    ) -> Result<(), HostFault> {
        let (now_ms, end_ms) = (self.now_ms, self.end_of_rows_ms(txn, progress.time_ms)?);
        let horizon_ms = if has_had_modules { progress.forgotten_before_ms } else { 0 };
        progress.kept = Some(Kept {
            clock_ms: now_ms,
            now_ms,
            room_bytes: FIRST_ROOM_BYTES,
            timed_from_ms: horizon_ms,
            opaque_from_ms: horizon_ms,
            upgraded_ms: end_ms.min(now_ms + KEY_AHEAD_MAX_MS + PERIOD_MS),
            ..Kept::default()
        });

        let (kept, fingerprints) = progress.kept_keys_mut();
        fingerprints.default_min_ms = IDEMPOTENCY_KEEP_MS;
        kept.opaque_base_bytes = fingerprints.bytes;
        Ok(())
    }

    /// Lets the time of an entry pass.
    pub(in crate::state_machine) fn advance_kept(
        &self,
        progress: &mut Progress,
        limits: &Replicated,
    ) {
        let forgotten_before_ms = progress.forgotten_before_ms;
        let (kept, fingerprints) = progress.kept_keys_mut();
        kept.advance(self.now_ms, forgotten_before_ms, limits);
        let window_from_ms = kept.clock_ms.saturating_sub(limits.idempotency_window_ms);
        fingerprints.advance(limits, window_from_ms, kept.clock_ms);

        // A room that shrinks cannot take back the fingerprints of the last day. If none of it were
        // free, all callers would be refused, and not only those that use most.
        let part_bytes = kept.room_bytes / 3 * 2;
        kept.opaque_room_bytes = match kept.opaque_room_bytes {
            before if before <= part_bytes => part_bytes,
            before => (fingerprints.usage.bytes() / 32 * 33).clamp(part_bytes, before),
        };
    }

    /// Deletes up to about `pages_max` pages of each table. Returns whether more may be due.
    pub(in crate::state_machine) fn evict_kept(
        &mut self,
        txn: &mut Txn,
        progress: &mut Progress,
        (limits, disk): (&Replicated, Room),
        pages_max: usize,
    ) -> Result<bool, HostFault> {
        let forgotten_before_ms = progress.forgotten_before_ms;
        let (kept, fingerprints) = progress.kept_keys_mut();
        let (keep_ms, window_ms) = (fingerprints.min_ms(limits), limits.idempotency_window_ms);
        let [expired_ms, recent_ms] =
            [keep_ms, window_ms].map(|ms| kept.clock_ms.saturating_sub(ms));
        if !disk.is_limited() {
            (kept.base_bytes, kept.opaque_base_bytes) = (kept.bytes(), fingerprints.bytes);
        }
        let bytes_max = kept.bytes_max(fingerprints).min(disk.for_old_responses(kept.base_bytes));
        let mut excess_bytes = kept.bytes().saturating_sub(bytes_max);

        let mut cut = responses::Cut { expired_ms, excess_bytes, recent_ms };
        if kept.responses.is_due(cut, 0) {
            let evict = || self.kept.evict_responses(txn, &mut kept.responses, cut, pages_max);
            excess_bytes = excess_bytes.saturating_sub(self.expiring.watch(evict)?);
        }
        cut.excess_bytes = excess_bytes;
        let has_more_responses = kept.responses.is_due(cut, 0);

        let [old_period_ms, recent_period_ms] =
            [keep_ms, window_ms].map(|ms| kept.now_ms.saturating_sub(ms));
        let excess_bytes = if has_more_responses { 0 } else { excess_bytes };
        let cut = timed::Cut { old_period_ms, expired_ms, excess_bytes, recent_period_ms };
        let bytes_before = kept.timed.bytes;
        if kept.timed.may_be_due(cut, 0) {
            let evict = || self.kept.evict_timed(txn, &mut kept.timed, cut, pages_max);
            let timed::Evicted { records, horizon_ms } = self.expiring.watch(evict)?;
            if !FailPoint::StuckHorizon.is_on() {
                kept.timed_from_ms = kept.timed_from_ms.max(horizon_ms);
            }
            // These keys had waited in a queue, and have only just run.
            for (id, record) in records.into_iter().filter(|(_, it)| it.time_ms >= recent_ms) {
                self.kept.add_brief(txn, kept, id, record, 0)?;
            }
        }
        let has_more_keys = kept.timed.may_be_due(cut, bytes_before - kept.timed.bytes);

        if kept.brief_keys > 0 {
            self.kept.evict_brief(txn, kept, forgotten_before_ms, pages_max)?;
        }
        let has_more_opaque = kept.trim_opaque(txn, fingerprints, (limits, disk), pages_max)?;
        Ok(has_more_responses || has_more_keys || has_more_opaque)
    }
}
