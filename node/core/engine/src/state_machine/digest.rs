//! How replicas detect that they differ: a rolling digest of all that was applied, and a deep hash
//! of all that is stored.
//!
//! **The rolling digest** after entry *i* is
//!
//! ```text
//! digest(before the first entry) = 32 zero bytes
//! digest(i) = BLAKE3( "balsa.digest.1"
//!                     digest(i-1)                      32 bytes
//!                     u64le index  u64le term
//!                     u8 kind                          0 blank, 1 command, 2 membership
//!                     u32le length, payload            the Command as it is in the log; a
//!                                                      Membership encoded
//!                     for each write, in the order below:
//!                         u8 1  u32le length, key  u32le length, value     put
//!                         u8 2  u32le length, key                          delete
//!                     u8 0
//!                     u64le log time
//!                     u8 1 if the outcome is a stored one, else 0
//!                     u32le length, outcome )          a balsa.command.v1.Outcome encoded;
//!                                                      empty for no command
//! ```
//!
//! Writes are those of the whole state (a module's keys, sessions, registry, limits, membership),
//! in full keys as in `storage::keys`: first what is forgotten because log time moved on (sessions,
//! uploads), then an expired session that is replaced, then the net writes of the entry itself,
//! each group in order of its keys. The progress row is not among them: it holds the digest, and
//! all else in it follows from what is folded. So does a pack of idempotency keys, which is folded
//! only once it is full. Field order within protobuf messages is ascending by number,
//! as prost writes them.
//!
//! So equal digests mean equal entries, equal writes and equal replies since the beginning. A chain
//! does not detect corruption at rest: a bit that flips in a row that is not written again.
//!
//! **The deep hash** does. It reads everything:
//!
//! ```text
//! state_hash = BLAKE3( "balsa.state.1"
//!                      for each row in order of keys: u32le length, key  u32le length, value
//!                      u64le rows  u64le bytes of all keys and values )
//! ```
//! It leaves nothing out: no row may differ between replicas at the same index.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use balsa_protocol::ids::Digest;
use balsa_protocol::raft::{Entry, entry::Payload};
use prost::Message;

use crate::storage::{self, ReadView};

/// Digests kept in memory, so that a node can answer for an index that a slower one has just
/// reached.
pub const RECENT_MAX: usize = 16 * 1024;
/// BLAKE3 hashes up to 16 chunks of 1 KiB side by side, but only if it gets them at once and they
/// begin at a multiple of their total size. So parts are collected up to that size.
const PENDING_BYTES: usize = 16 * blake3::CHUNK_LEN;

/// One step of the rolling digest, while its entry is being applied.
#[derive(Debug, Default)]
pub struct Fold {
    /// Has what came before `pending`, if anything.
    hasher: Option<Box<blake3::Hasher>>,
    /// What is not hashed yet: at most [`PENDING_BYTES`].
    pending: Vec<u8>,
}

impl Fold {
    /// `previous` is the digest after the entry before this one.
    pub fn begin(previous: Digest, entry: &Entry) -> Self {
        Self::default().next(previous, entry)
    }

    /// The same, in the memory of a finished step.
    pub(super) fn next(mut self, previous: Digest, entry: &Entry) -> Self {
        self.hasher = None;
        self.pending.clear();
        self.pending.reserve_exact(PENDING_BYTES);
        self.add(b"balsa.digest.1").add(&previous.0);
        self.number(entry.index);
        self.number(entry.term);
        match &entry.payload {
            None => self.payload(0, b""),
            Some(Payload::Command(command)) => self.payload(1, command),
            Some(Payload::Membership(membership)) => self.payload(2, &membership.encode_to_vec()),
        }
        self
    }

    /// Adds a write; `None` is a delete.
    pub fn write(&mut self, key: &[u8], value: Option<&[u8]>) {
        self.add(&[if value.is_some() { 1 } else { 2 }]);
        self.bytes(key);
        value.into_iter().for_each(|value| self.bytes(value));
    }

    /// Adds log time and the encoded outcome; `replayed` if that is a stored one.
    pub fn finish(&mut self, time_ms: u64, replayed: bool, outcome: &[u8]) -> Digest {
        self.add(&[0]);
        self.number(time_ms);
        self.add(&[replayed.into()]);
        self.bytes(outcome);
        let hash = match &mut self.hasher {
            Some(hasher) => hasher.update(&self.pending).finalize(),
            None => blake3::hash(&self.pending),
        };
        Digest(hash.into())
    }

    #[inline]
    fn add(&mut self, mut part: &[u8]) -> &mut Self {
        while self.pending.len() + part.len() > PENDING_BYTES {
            part = self.fill_and_hash(part);
        }
        self.pending.extend_from_slice(part);
        self
    }

    /// Fills `pending` from the start of `part`, and hashes it. Returns the rest of `part`.
    #[cold]
    fn fill_and_hash<'a>(&mut self, part: &'a [u8]) -> &'a [u8] {
        let (start, rest) = part.split_at(PENDING_BYTES - self.pending.len());
        self.pending.extend_from_slice(start);
        self.hasher.get_or_insert_default().update(&self.pending);
        self.pending.clear();
        rest
    }

    fn payload(&mut self, kind: u8, bytes: &[u8]) {
        self.add(&[kind]);
        self.bytes(bytes);
    }

    fn number(&mut self, number: u64) {
        self.add(&number.to_le_bytes());
    }

    fn bytes(&mut self, bytes: &[u8]) {
        self.add(&length(bytes)).add(bytes);
    }
}

/// The last [`RECENT_MAX`] digests of this node, ascending by index. After a restart or a snapshot
/// it begins with one.
#[derive(Debug, Default)]
pub struct Recent(VecDeque<(u64, Digest)>);

impl Recent {
    /// The digest after entry `index`, if that is recent.
    pub fn at(&self, index: u64) -> Option<Digest> {
        let at = self.0.binary_search_by_key(&index, |(index, _)| *index).ok()?;
        Some(self.0[at].1)
    }

    /// At most `count` of them, and the newest. Their indexes are multiples of a power of two, so
    /// that the samples of two nodes have one in common.
    pub fn sample(&self, count: usize) -> Vec<(u64, Digest)> {
        let step = self.0.len().div_ceil(count.max(1)).next_power_of_two() as u64;
        let newest = self.last();
        let chosen = |it: &&(u64, Digest)| it.0.is_multiple_of(step) || Some(**it) == newest;
        self.0.iter().filter(chosen).copied().collect()
    }

    /// The newest.
    pub fn last(&self) -> Option<(u64, Digest)> {
        self.0.back().copied()
    }

    pub(super) fn extend(&mut self, digests: impl IntoIterator<Item = (u64, Digest)>) {
        self.0.extend(digests);
        let surplus = self.0.len().saturating_sub(RECENT_MAX);
        self.0.drain(..surplus);
    }

    pub(super) fn restart(&mut self, index: u64, digest: Digest) {
        self.0.clear();
        self.0.push_back((index, digest));
    }
}

/// The hash of a whole state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StateHash {
    /// Of every key and value.
    pub hash: [u8; 32],
    /// Rows hashed.
    pub keys: u64,
    /// Bytes of their keys and values.
    pub bytes: u64,
}

impl StateHash {
    /// Hashes everything in `view`. Takes as long as reading it.
    pub fn of(view: &ReadView) -> Result<Self, storage::Error> {
        let mut hasher = StateHasher::new();
        view.for_full_scan()?.each(b"", None, |key, value| {
            hasher.row(key, value);
            ControlFlow::Continue(())
        })?;
        Ok(hasher.finish())
    }
}

/// Computes a [`StateHash`] row by row, in order of keys.
pub(super) struct StateHasher {
    hasher: blake3::Hasher,
    keys: u64,
    bytes: u64,
}

impl StateHasher {
    pub(super) fn new() -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(b"balsa.state.1");
        Self { hasher, keys: 0, bytes: 0 }
    }

    fn row(&mut self, key: &[u8], value: &[u8]) {
        self.hasher.update(&length(key)).update(key).update(&length(value)).update(value);
        self.keys += 1;
        self.bytes += (key.len() + value.len()) as u64;
    }

    /// Adds `count` rows, each encoded as in the formula. BLAKE3 is several times as fast on them
    /// as on single rows: see [`PENDING_BYTES`].
    pub(super) fn encoded_rows(&mut self, rows: &[u8], count: usize) {
        self.hasher.update(rows);
        self.keys += count as u64;
        self.bytes += (rows.len() - count * 2 * size_of::<u32>()) as u64;
    }

    pub(super) fn finish(mut self) -> StateHash {
        self.hasher.update(&self.keys.to_le_bytes()).update(&self.bytes.to_le_bytes());
        StateHash { hash: *self.hasher.finalize().as_bytes(), keys: self.keys, bytes: self.bytes }
    }
}

fn length(bytes: &[u8]) -> [u8; 4] {
    u32::try_from(bytes.len())
        .expect("limits keep every key, value and entry far below 4 GiB")
        .to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: u64, bytes: &'static [u8]) -> Entry {
        Entry { term: 3, index, payload: Some(Payload::Command(bytes.into())) }
    }

    #[test]
    fn parts_of_any_size_are_hashed_in_their_order() {
        let bytes: Vec<u8> = (0..251).cycle().take(3 * PENDING_BYTES).collect();
        // What `finish` adds here.
        let expected = blake3::hash(&[&bytes[..], &[0; 14]].concat());
        for size in [1, 100, PENDING_BYTES, PENDING_BYTES + 1, bytes.len()] {
            let mut fold = Fold { hasher: None, pending: Vec::new() };
            for part in bytes.chunks(size) {
                fold.add(part);
            }
            assert_eq!(fold.finish(0, false, b""), Digest(expected.into()));
        }
    }

    /// The formula, written down a second time by hand. A change of it is a change of every
    /// cluster's digests.
    #[test]
    fn the_digest_follows_its_formula() {
        let mut fold = Fold::begin(Digest([7; 32]), &entry(9, b"cmd"));
        fold.write(b"k", Some(b"vv"));
        fold.write(b"gone", None);
        let mut bytes = b"balsa.digest.1".to_vec();
        bytes.extend([7; 32]);
        bytes.extend([9, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0]);
        bytes.extend(b"\x01\x03\0\0\0cmd");
        bytes.extend(b"\x01\x01\0\0\0k\x02\0\0\0vv\x02\x04\0\0\0gone\0");
        bytes.extend([5, 0, 0, 0, 0, 0, 0, 0]);
        bytes.extend(b"\x01\x03\0\0\0out");
        assert_eq!(fold.finish(5, true, b"out").0, *blake3::hash(&bytes).as_bytes());
    }

    #[test]
    fn digests_distinguish_one_write_from_two() {
        let fold = |writes: &[(&[u8], Option<&[u8]>)]| {
            let mut fold = Fold::begin(Digest::default(), &entry(1, b""));
            writes.iter().for_each(|(key, value)| fold.write(key, *value));
            fold.finish(0, false, b"")
        };
        assert_ne!(
            fold(&[(b"a", Some(b"")), (b"b", None)]),
            fold(&[(b"a", Some(b"\x02\x01\0\0\0b"))])
        );
        assert_ne!(fold(&[(b"a", None)]), fold(&[(b"a", Some(b""))]));
    }

    #[test]
    fn recent_digests_are_bounded_and_found_by_index() {
        let mut recent = Recent::default();
        recent.extend((0..20_000).map(|index| (index, Digest([index as u8; 32]))));
        assert_eq!(recent.at(19_999), Some(Digest([19_999u64 as u8; 32])));
        assert_eq!(recent.at(20_000 - RECENT_MAX as u64 - 1), None);
        assert_eq!(recent.sample(usize::MAX).len(), RECENT_MAX);
    }

    #[test]
    fn samples_of_two_nodes_have_an_index_in_common() {
        let sample = |newest: u64| {
            let mut recent = Recent::default();
            recent.extend((0..=newest).map(|index| (index, Digest([index as u8; 32]))));
            let sample = recent.sample(64);
            assert!(sample.len() <= 65 && sample.last() == recent.last().as_ref());
            sample
        };
        for (ahead, behind) in [(20_001, 19_030), (3_000, 2_777), (5, 4)] {
            let (ahead, behind) = (sample(ahead), sample(behind));
            assert!(ahead.iter().any(|digest| behind.contains(digest)));
        }
    }
}
