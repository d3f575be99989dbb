//! What stays of an opaque key whose command has succeeded, long after its response is gone.
//!
//! A *fingerprint* is a row with three hashes and a time. It holds no data of users:
//!
//! ```text
//! key     12 bytes   hash of the module, the method and the idempotency key
//! value    6 bytes   time of the command; the response is in a pack of that time
//!          6 bytes   hash of the caller
//!          6 bytes   hash of the request
//! ```
//!
//! If another caller uses the same idempotency key, the first caller's fingerprint moves to a row
//! whose key also covers that caller. So a new idempotency key costs one lookup, however many
//! callers there are.
//!
//! **Eviction.** Fingerprints stay until their room is full. Then each new one looks at the next few
//! rows in the order of their hashes, and deletes the oldest of those. So eviction needs no second
//! index. A fingerprint is *protected* from eviction for the minimum, and [`shares`](super::shares)
//! rejects new keys before protected fingerprints fill the room.

use std::ops::{ControlFlow, RangeInclusive};

use balsa_protocol::limits::{IDEMPOTENCY_KEEP_MS, KEY_AHEAD_MAX_MS, Replicated};
use prost::Message;

use super::shares::Usage;
use crate::marks::Mark;
use crate::policy::Caller;
use crate::state_machine::rows::corrupt;
use crate::storage::Txn;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

/// What a fingerprint takes of the room.
pub(super) const FINGERPRINT_BYTES: u64 = row_bytes(3 * size_of::<Tag>());
/// One step of the eviction looks at so many rows, and deletes up to [`EVICTED_PER_STEP`].
const SEEN_PER_STEP: usize = 256;
pub(super) const EVICTED_PER_STEP: usize = 8;

/// A short hash, or a time.
pub(super) type Tag = [u8; 6];

/// What the state knows about all fingerprints.
#[derive(Clone, PartialEq, Message)]
pub(in crate::state_machine) struct Fingerprints {
    /// Differs between unrelated clusters, and survives a restore.
    #[prost(bytes = "vec", tag = "1")]
    salt: Vec<u8>,
    /// The minimum if no setting names one. In apply version 14, an upgraded cluster has 0.
    #[prost(uint64, tag = "2")]
    pub(super) default_min_ms: u64,
    /// Older fingerprints may be evicted. A longer minimum does not move this time back.
    #[prost(uint64, tag = "3")]
    protected_from_ms: u64,
    /// What all rows take of the room.
    #[prost(uint64, tag = "4")]
    pub(super) bytes: u64,
    /// The stored key at which the eviction goes on.
    #[prost(bytes = "vec", tag = "5")]
    cursor: Vec<u8>,
    /// What the protected fingerprints of all callers take.
    #[prost(message, required, tag = "6")]
    pub(super) usage: Usage,
}

/// The value of a row.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fingerprint {
    pub(super) time_ms: u64,
    pub(super) caller: Tag,
    pub(super) request: Tag,
}

/// The place of a key's fingerprint, for one caller.
#[derive(Debug)]
pub(super) struct Print {
    id: [u8; 12],
    pub(super) caller: Tag,
    /// The fingerprint of the caller that has used the key last.
    pub(super) latest: Option<Fingerprint>,
}

impl Fingerprints {
    pub(in crate::state_machine) fn new(salt: [u8; 32], is_new_cluster: bool) -> Self {
        let default_min_ms = if is_new_cluster { IDEMPOTENCY_KEEP_MS } else { 0 };
        Self { salt: salt.into(), default_min_ms, ..Self::default() }
    }

    /// A hash of `parts` that no unrelated cluster computes.
    pub(super) fn hash<const BYTES: usize>(&self, parts: &[&[u8]]) -> [u8; BYTES] {
        let salt = self.salt.first_chunk().expect("the salt has 32 bytes");
        let mut hasher = blake3::Hasher::new_keyed(salt);
        for part in parts {
            hasher.update(&(part.len() as u32).to_le_bytes()).update(part);
        }
        *hasher.finalize().as_bytes().first_chunk().expect("a hash has 32 bytes")
    }

    /// For how long a fingerprint is protected.
    pub(super) fn min_ms(&self, limits: &Replicated) -> u64 {
        let set_ms = Some(limits.idempotency_keep_ms).filter(|ms| *ms > 0);
        set_ms.unwrap_or(self.default_min_ms).max(limits.idempotency_window_ms)
    }

    /// The times of the protected fingerprints. Later ones were made while clocks were wrong.
    pub(super) fn protected(&self, now_ms: u64) -> RangeInclusive<u64> {
        self.protected_from_ms..=now_ms.saturating_add(KEY_AHEAD_MAX_MS)
    }

    /// Follows the beginning of the window, which already allows for outages and wrong clocks.
    pub(in crate::state_machine) fn advance(
        &mut self,
        limits: &Replicated,
        window_from_ms: u64,
        now_ms: u64,
    ) {
        let beyond_window_ms = self.min_ms(limits) - limits.idempotency_window_ms;
        let from_ms = window_from_ms.saturating_sub(beyond_window_ms);
        self.protected_from_ms = self.protected_from_ms.clamp(from_ms, window_from_ms);
        self.usage.keep(&self.protected(now_ms));
    }

    /// The stored key of a fingerprint. `key` is that of the [`Key::OpaqueSession`].
    pub(super) fn row_of(&self, key: &[u8]) -> Vec<u8> {
        Key::Fingerprint(self.hash(&[key])).encode()
    }

    pub(super) fn find(&self, txn: &Txn, key: &[u8], by: Caller<'_>) -> Result<Print, HostFault> {
        let id = self.hash(&[key]);
        let caller = self.hash(&[by.name.as_bytes(), by.issuer().unwrap_or("").as_bytes()]);
        Ok(Print { id, caller, latest: load(txn, id)? })
    }

    /// The fingerprint of the caller of `print`, even if others have used the key since.
    pub(super) fn own(&self, txn: &Txn, print: &Print) -> Result<Option<Fingerprint>, HostFault> {
        match print.latest {
            Some(latest) if latest.caller != print.caller => {
                load(txn, self.displaced(print.id, print.caller))
            }
            latest => Ok(latest),
        }
    }

    fn displaced(&self, id: [u8; 12], caller: Tag) -> [u8; 12] {
        self.hash(&[b"displaced", &id, &caller])
    }

    /// Stores the fingerprint of a key that its caller has not used before.
    pub(super) fn add(
        &mut self,
        txn: &mut Txn,
        print: &Print,
        new: Fingerprint,
    ) -> Result<(), HostFault> {
        let mut is_added = true;
        if let Some(other) = print.latest {
            let row = Key::Fingerprint(self.displaced(print.id, other.caller)).encode();
            is_added = txn.value_len(&row)?.is_none();
            txn.put(row, other.encode());
        }

        txn.put(Key::Fingerprint(print.id).encode(), new.encode());
        self.bytes += if is_added { FINGERPRINT_BYTES } else { 0 };
        Ok(())
    }

    /// Deletes the oldest of the next rows, unless they are protected. Returns whether it has.
    pub(super) fn evict(&mut self, txn: &mut Txn, now_ms: u64) -> Result<bool, HostFault> {
        let (start, end) = keys::fingerprints();
        let start = start.max(std::mem::take(&mut self.cursor));
        let protected = self.protected(now_ms);

        let (mut seen, mut old) = (0, Vec::new());
        txn.scan(&start, Some(&end), false, &mut |key, value| {
            if seen == SEEN_PER_STEP {
                self.cursor = key.to_vec();
                return ControlFlow::Break(());
            }
            seen += 1;
            let time_ms = value.first_chunk().map_or(0, time_of);
            if !protected.contains(&time_ms) {
                old.push((time_ms, key.to_vec(), value.len()));
            }
            ControlFlow::Continue(())
        })?;

        old.sort_unstable();
        let has_evicted = !old.is_empty();
        for (_, key, value_bytes) in old.into_iter().take(EVICTED_PER_STEP) {
            Mark::FingerprintEvicted.note();
            self.bytes -= row_bytes(value_bytes);
            txn.delete(key);
        }
        Ok(has_evicted)
    }
}

impl Fingerprint {
    fn encode(&self) -> Vec<u8> {
        [time_tag(self.time_ms), self.caller, self.request].concat()
    }
}

fn load(txn: &Txn, id: [u8; 12]) -> Result<Option<Fingerprint>, HostFault> {
    let Some(row) = txn.get(&Key::Fingerprint(id).encode())? else { return Ok(None) };
    let (&[time, caller, request], []) = row.as_chunks() else {
        return Err(corrupt("the fingerprint of a key has the wrong length"));
    };
    Ok(Some(Fingerprint { time_ms: time_of(&time), caller, request }))
}

/// The beginning of a hash.
pub(super) fn tag(hash: &[u8; 32]) -> Tag {
    *hash.first_chunk().expect("a tag is shorter than a hash")
}

/// Each row begins with such a time, by which the row is evicted.
pub(super) fn time_tag(time_ms: u64) -> Tag {
    *time_ms.to_be_bytes().last_chunk().expect("a tag is shorter than a time")
}

pub(super) fn time_of(tag: &Tag) -> u64 {
    tag.iter().fold(0, |time, byte| time << 8 | u64::from(*byte))
}

/// What a row takes in the state file, whose pages are about two thirds full.
pub(super) const fn row_bytes(value_bytes: usize) -> u64 {
    const KEY_AND_OFFSETS: usize = 13 + 8;
    ((KEY_AND_OFFSETS + value_bytes) * 3 / 2) as u64
}
