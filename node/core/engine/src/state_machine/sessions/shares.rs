//! Who may add a [fingerprint](super::fingerprints) when the room cannot hold them for the minimum.
//!
//! A caller may use up to eight times what is still free. So a single caller gets eight ninths of
//! the room, the callers that use most are rejected first, and some room stays for the others.
//!
//! Each caller's usage is a row among the fingerprints, which is evicted like them.

use std::ops::RangeInclusive;

use balsa_protocol::limits::Replicated;
use prost::Message;

use super::fingerprints::{
    FINGERPRINT_BYTES, Fingerprint, Fingerprints, Print, Tag, row_bytes, time_tag,
};
use crate::state_machine::rows::decode;
use crate::storage::Txn;
use crate::storage::keys::Key;
use crate::wasm::HostFault;

/// How many times the free room one caller may use.
const SHARE_OF_FREE: u64 = 8;
/// The minimum is counted in so many slots: hours, by default.
pub(super) const SLOTS: u64 = 24;
/// An outage prolongs the protection, and so needs more slots.
const SLOTS_MAX: usize = 32;

/// What recent fingerprints or responses take of their room, oldest first.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Usage {
    #[prost(message, repeated, tag = "1")]
    slots: Vec<Slot>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Slot {
    /// The times of its first and its last fingerprint.
    #[prost(uint64, tag = "1")]
    first_ms: u64,
    #[prost(uint64, tag = "2")]
    last_ms: u64,
    #[prost(uint64, tag = "3")]
    bytes: u64,
}

/// The usage of one caller, as a command finds it.
#[derive(Debug)]
struct Share {
    row: Vec<u8>,
    /// What that row takes of the room.
    stored_bytes: u64,
    usage: Usage,
}

/// The place for the fingerprint of a new key.
#[derive(Debug)]
pub(super) struct Reserved {
    print: Print,
    share: Option<Share>,
}

/// The room for opaque idempotency keys, for operators.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OpaqueKeys {
    /// For how long each key is remembered at least.
    pub min_ms: u64,
    /// What all remembered keys take of the room.
    pub bytes: u64,
    /// The room.
    pub bytes_max: u64,
    /// When new keys can be rejected, if they keep arriving at their recent rate. 0: now.
    pub full_in_ms: Option<u64>,
}

impl Usage {
    pub(super) fn bytes(&self) -> u64 {
        self.slots.iter().map(|slot| slot.bytes).sum()
    }

    /// Drops the slots without a protected fingerprint.
    pub(super) fn keep(&mut self, protected: &RangeInclusive<u64>) {
        self.slots.retain(|it| it.last_ms >= *protected.start() && it.first_ms <= *protected.end());
    }

    fn open_slot(&mut self, time_ms: u64, slot_ms: u64) -> Option<&mut Slot> {
        self.slots.last_mut().filter(|slot| time_ms < slot.first_ms.saturating_add(slot_ms))
    }

    pub(super) fn add(&mut self, time_ms: u64, slot_ms: u64, bytes: u64) {
        if let Some(slot) = self.open_slot(time_ms, slot_ms) {
            slot.last_ms = slot.last_ms.max(time_ms);
            slot.bytes += bytes;
            return;
        }

        if self.slots.len() == SLOTS_MAX {
            let oldest = self.slots.remove(0);
            self.slots[0].first_ms = oldest.first_ms;
            self.slots[0].bytes += oldest.bytes;
        }
        self.slots.push(Slot { first_ms: time_ms, last_ms: time_ms, bytes });
    }

    /// The time until `limit` is reached at the rate of the last two slots. A slot is released
    /// `min_ms` after its last fingerprint.
    fn reaches(&self, limit: u64, min_ms: u64, now_ms: u64) -> Option<u64> {
        let slot_ms = min_ms / SLOTS;
        let is_recent = |slot: &&Slot| slot.last_ms.saturating_add(slot_ms) >= now_ms;
        let recent = || self.slots.iter().filter(is_recent);
        let recent_bytes: u64 = recent().map(|slot| slot.bytes).sum();
        let recent_ms = recent().next().map_or(0, |it| now_ms.saturating_sub(it.first_ms));
        let time_for = |bytes: u64| {
            let time_ms = u128::from(bytes) * u128::from(recent_ms.max(slot_ms));
            u64::try_from(time_ms.checked_div(recent_bytes.into())?).ok()
        };

        let mut used = self.bytes();
        if used >= limit {
            return Some(0);
        }
        for slot in &self.slots {
            let full_in_ms = time_for(limit - used)?;
            if now_ms.saturating_add(full_in_ms) <= slot.last_ms.saturating_add(min_ms) {
                return Some(full_in_ms);
            }
            used -= slot.bytes;
        }
        time_for(limit).filter(|full_in_ms| *full_in_ms <= min_ms + slot_ms)
    }
}

impl Fingerprints {
    /// The place for a new fingerprint. `None` if its caller has used up its share.
    pub(super) fn reserve(
        &self,
        txn: &Txn,
        limits: &Replicated,
        print: Print,
        now_ms: u64,
    ) -> Result<Option<Box<Reserved>>, HostFault> {
        let share = self.share(txn, limits, print.caller, now_ms)?;
        let is_admitted = share.as_ref().is_none_or(|share| self.admits(limits, share));
        Ok(is_admitted.then(|| Box::new(Reserved { print, share })))
    }

    /// Stores the fingerprint of a command that has succeeded.
    pub(super) fn fill(
        &mut self,
        txn: &mut Txn,
        limits: &Replicated,
        Reserved { print, share }: Reserved,
        request: Tag,
        time_ms: u64,
    ) -> Result<(), HostFault> {
        self.add(txn, &print, Fingerprint { time_ms, caller: print.caller, request })?;
        if let Some(share) = share {
            self.charge(txn, limits, share, time_ms);
        }
        Ok(())
    }

    /// The share of a caller. `None` if the minimum is only the window: the room of the window then
    /// limits the protected fingerprints.
    fn share(
        &self,
        txn: &Txn,
        limits: &Replicated,
        caller: Tag,
        now_ms: u64,
    ) -> Result<Option<Share>, HostFault> {
        if self.min_ms(limits) == limits.idempotency_window_ms {
            return Ok(None);
        }

        let row = Key::Fingerprint(self.hash(&[b"share", &caller])).encode();
        let stored = txn.get(&row)?;
        let stored_bytes = stored.as_ref().map_or(0, |value| row_bytes(value.len()));
        let slots = stored.as_ref().and_then(|value| value.get(size_of::<Tag>()..));
        let mut usage: Usage = decode(slots.unwrap_or_default())?;
        usage.keep(&self.protected(now_ms));
        Ok(Some(Share { row, stored_bytes, usage }))
    }

    /// Whether the caller with this share may add a fingerprint.
    fn admits(&self, limits: &Replicated, share: &Share) -> bool {
        let free = limits.opaque_keys_bytes.saturating_sub(self.usage.bytes());
        share.usage.bytes() < free.saturating_mul(SHARE_OF_FREE)
    }

    /// Counts a new fingerprint against the share of its caller.
    fn charge(&mut self, txn: &mut Txn, limits: &Replicated, share: Share, time_ms: u64) {
        let Share { row, stored_bytes, mut usage } = share;
        let slot_ms = self.min_ms(limits) / SLOTS;
        // A new slot also pays for its part of the caller's row.
        let rows = if usage.open_slot(time_ms, slot_ms).is_some() { 1 } else { 2 };
        usage.add(time_ms, slot_ms, rows * FINGERPRINT_BYTES);
        self.usage.add(time_ms, slot_ms, rows * FINGERPRINT_BYTES);

        let last_ms = usage.slots.last().map_or(time_ms, |slot| slot.last_ms);
        let value = [&time_tag(last_ms)[..], &usage.encode_to_vec()].concat();
        self.bytes = self.bytes + row_bytes(value.len()) - stored_bytes;
        txn.put(row, value);
    }

    /// What operators see.
    pub(in crate::state_machine) fn report(&self, limits: &Replicated, now_ms: u64) -> OpaqueKeys {
        let min_ms = self.min_ms(limits);
        let of_one_caller = (limits.opaque_keys_bytes * SHARE_OF_FREE).div_ceil(SHARE_OF_FREE + 1);
        let can_reject = min_ms > limits.idempotency_window_ms;
        let full_in_ms = self.usage.reaches(of_one_caller, min_ms, now_ms).filter(|_| can_reject);
        OpaqueKeys { min_ms, bytes: self.bytes, bytes_max: limits.opaque_keys_bytes, full_in_ms }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR_MS: u64 = 3_600_000;
    const DAY_MS: u64 = 24 * HOUR_MS;

    /// After so many hours with these bytes in each minute.
    fn hours_left(load: &[(u64, u64)], limit: u64) -> Option<u64> {
        let (mut usage, mut now_ms) = (Usage::default(), DAY_MS);
        for (hours, bytes) in load {
            for _ in 0..hours * 60 {
                now_ms += 60_000;
                usage.keep(&(now_ms - DAY_MS..=now_ms));
                usage.add(now_ms, HOUR_MS, *bytes);
            }
        }
        usage.reaches(limit, DAY_MS, now_ms).map(|ms| (ms + HOUR_MS / 2) / HOUR_MS)
    }

    #[test]
    fn the_forecast_follows_the_recent_rate_and_what_is_released() {
        let limit = 30 * 60 * 100;
        assert_eq!(hours_left(&[], limit), None);
        assert_eq!(hours_left(&[(72, 100)], limit), None, "24 hours fit for ever");
        assert_eq!(hours_left(&[(3, 200)], limit), Some(12));
        assert_eq!(hours_left(&[(72, 50), (3, 200)], limit), Some(9));
        assert_eq!(hours_left(&[(10, 200), (3, 0)], limit), None, "the burst is over");
        assert_eq!(hours_left(&[(16, 200)], limit), Some(0));
    }

    #[test]
    fn merging_the_oldest_slots_loses_no_usage() {
        let mut usage = Usage::default();
        (0..100).for_each(|hour| usage.add(hour * HOUR_MS, HOUR_MS, 1));
        assert_eq!((usage.slots.len(), usage.bytes()), (SLOTS_MAX, 100));
    }
}
