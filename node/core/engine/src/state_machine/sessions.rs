//! Exactly once: an attempt with a known idempotency key gets the first outcome, and does not run.
//!
//! The keys of clients are [`kept`] for a day. Keys that only nodes retry are in the table of the
//! [`window`], which also replays the entries of older apply versions. This file has what the two
//! share: an attempt, the hashes of its request, and what to do with the attempt.
//!
//! **Equal requests.** Libraries encode a map in any order. So a call can also have the hash of a
//! canonical form, and is a retry if either hash is the stored one.

mod expiring;
mod fingerprints;
mod kept;
mod opaque;
mod packs;
mod shares;
mod uuid7;
mod window;

use std::ops::ControlFlow;

use balsa_protocol::command as pb;

use self::expiring::Expiring;
pub(super) use self::fingerprints::Fingerprints;
use self::fingerprints::{Tag, tag};
pub(super) use self::kept::Kept;
pub use self::kept::KeptKeys;
use self::packs::{Packs, Place};
pub use self::shares::OpaqueKeys;
use self::shares::Reserved;
pub use self::uuid7::{key_in_stream, place_in_stream, quoted_key_ms};
use self::uuid7::{minted_ms, uuid_v7};
pub(super) use self::window::{change_window, oldest_ms};
use super::budget::Room;
use super::versions::Feature;
use super::{Progress, SequenceKey, View};
use crate::command::Refusal;
use crate::fail_point::FailPoint;
use crate::marks::Mark;
use crate::policy::Caller;
use crate::storage::Txn;
use crate::storage::keys::Key;
use crate::wasm::{Cause, HostFault};

/// Rows deleted by an entry. More than one, so that the table shrinks at full load, where every
/// entry may add one.
pub(super) const EVICTED_PER_ENTRY: usize = 4;
/// Rows deleted by a tick: the cluster is idle.
pub(super) const EVICTED_PER_TICK: usize = 1024;

/// What is known of the keys without reading them.
#[derive(Debug, Default)]
pub(super) struct Sessions {
    /// The time that keys are judged by, set by each entry: log time, or the majority's clock where
    /// that is behind.
    now_ms: u64,
    // The next two only save work: without them, every eviction would step over all rows that were
    // deleted since the last checkpoint.
    /// No row under a UUIDv7 has a key below this.
    timed_from: Vec<u8>,
    /// No row in the order of time of opaque keys has a key below this.
    opaque_from: Vec<u8>,
    packs: Packs,
    kept: kept::Cache,
    pub(super) expiring: Expiring,
}

/// A command that carries an idempotency key, resolved.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attempt<'a> {
    pub(super) module: &'a str,
    pub(super) method: &'a str,
    pub(super) key: &'a str,
    pub(super) request: &'a [u8],
    /// Empty: it has none.
    pub(super) canonical_hash: &'a [u8],
    pub(super) caller: Caller<'a>,
    /// If it has a turn in a stream: the key of a command that must have succeeded; empty: none.
    pub(super) after: Option<&'a str>,
}

/// What to do with an attempt.
#[derive(Debug)]
pub(super) enum KeyLookup {
    /// It was not seen before: run it, then remember it here.
    New(Slot),
    /// It is the next command of its [sequence](super::sequences): run it.
    InTurn(Box<super::sequences::NextCommand>),
    /// It ran, with this outcome.
    Replay(pb::Session),
    /// It ran at this index and wrote nothing, and its reply was not kept: run it again, but it
    /// must not write.
    Again(u64),
    /// It must not run.
    Refused(Refusal),
}

/// Where an idempotency key is looked for.
#[derive(Debug)]
struct Address {
    /// The stored key, if the idempotency key has a row of its own.
    key: Vec<u8>,
    /// Milliseconds, for a UUIDv7.
    minted_ms: Option<u64>,
    /// For a UUIDv7, if packs are in use.
    packed: Option<Place>,
}

/// A place for a row.
#[derive(Debug)]
pub(super) struct Slot {
    at: Address,
    request_hash: [u8; 32],
    /// The hash without the caller's issuer: that of an attempt before entries had claims.
    earlier_hash: [u8; 32],
    canonical_hash: Option<[u8; 32]>,
    has_turn: bool,
    /// The time of a UUIDv7 in quotes.
    quoted_ms: Option<u64>,
    /// This and the next: as in a [`pb::Call`].
    received_ms: u64,
    first_sent_ms: u64,
    /// Its [place](place_in_stream) in a stream; 0: none.
    place: u64,
    room: Room,
    /// For an opaque key, from apply version 14 on.
    reserved: Option<Box<Reserved>>,
    /// For a key that is [`kept`], and so does not go into the table of the window.
    kept_as: Option<kept::Id>,
}

/// Reads the rows of an opaque key into the cache. Those of other keys are near each other.
pub(super) fn read_ahead(view: &View, module: &str, call: &pb::Call) -> Result<(), HostFault> {
    let pb::Call { method, key, .. } = call;
    if !key.is_empty() && uuid_v7(key).is_none() {
        let row = Key::OpaqueSession { module, method, key: key.as_bytes() }.encode();
        if view.progress.session_rows > 0 {
            view.state.value_len(&row)?;
        }
        if let Some(fingerprints) = &view.progress.fingerprints {
            view.state.value_len(&fingerprints.row_of(&row))?;
        }
    }
    Ok(())
}

impl Sessions {
    /// Completes the state, before it is published.
    pub(super) fn write_back(&mut self, txn: &mut Txn, progress: &Progress) {
        self.packs.write_back(txn, progress.time_ms);
        self.kept.write_back(txn);
    }

    /// Whether the state has all keys.
    pub(super) fn is_written_back(&self) -> bool {
        self.packs.is_written_back() && self.kept.is_written_back()
    }
}

impl<'a> Attempt<'a> {
    pub(super) fn of(module: &'a str, call: &'a pb::Call, key: &'a str) -> Self {
        let pb::Call { method, request, caller, turn, claims, canonical_hash, .. } = call;
        let caller = Caller { name: caller, claims, metadata: "" };
        let after = turn.as_ref().map(|turn| turn.after.as_str());
        Self { module, method, key, request, canonical_hash, caller, after }
    }

    /// The [cause](Slot::cause) that it has if it runs, without a lookup of its key.
    pub(super) fn cause(&self, progress: &Progress) -> Option<Box<Cause>> {
        let is_plain = !self.key.is_empty() && SequenceKey::parse(self.key).is_none();
        is_plain.then(|| Slot::of(self, progress).cause(progress))?
    }
}

impl Slot {
    fn of(attempt: &Attempt<'_>, progress: &Progress) -> Self {
        let Attempt { key, request, canonical_hash, caller, after, .. } = *attempt;
        // The key of a caller belongs to it: others must not get its replies.
        let of_caller = |bytes| match caller.name {
            "" => blake3::hash(bytes).into(),
            name => blake3::keyed_hash(blake3::hash(name.as_bytes()).as_bytes(), bytes).into(),
        };
        // Two issuers can have the same subject.
        let of_issuer = |hash: [u8; 32]| {
            caller.issuer().map_or(hash, |it| blake3::keyed_hash(&hash, it.as_bytes()).into())
        };
        let earlier_hash = of_caller(request);
        let request_hash = of_issuer(earlier_hash);
        let canonical_hash =
            (!canonical_hash.is_empty()).then(|| of_issuer(of_caller(canonical_hash)));
        let at = Address::of(attempt, key, progress);
        let has_turn = after.is_some();
        Self {
            at,
            request_hash,
            earlier_hash,
            canonical_hash,
            has_turn,
            quoted_ms: quoted_key_ms(key).filter(|_| progress.has(Feature::QuotedKeys)),
            received_ms: 0,
            first_sent_ms: 0,
            place: 0,
            room: Room::UNLIMITED,
            reserved: None,
            kept_as: None,
        }
    }

    /// The time in the key, if it is a UUIDv7, with or without quotes.
    pub(super) fn made_ms(&self) -> Option<u64> {
        self.at.minted_ms.or(self.quoted_ms)
    }

    /// No attempt with this key was sent earlier, by the client's clock.
    fn sent_ms(&self) -> Option<u64> {
        self.made_ms().or(Some(self.first_sent_ms).filter(|ms| *ms > 0))
    }

    /// The short hash that is stored for the request.
    fn request_tag(&self) -> Tag {
        tag(&self.canonical_hash.unwrap_or(self.request_hash))
    }

    /// Whether a stored short hash is that of this request.
    fn has_request(&self, stored: Tag) -> bool {
        [self.request_tag(), tag(&self.request_hash)].contains(&stored)
    }

    /// What to do with an attempt whose key has succeeded, and has lost its response.
    fn verdict_without_response(&self, is_same_request: bool) -> KeyLookup {
        KeyLookup::Refused(match (is_same_request, self.has_turn) {
            (false, _) => Refusal::KeyReused,
            (true, false) => Refusal::ResponseForgotten,
            // The client would take this success for that of the whole stream.
            (true, true) => Refusal::KeyForgotten,
        })
    }

    /// What to do with an attempt whose key has this row.
    fn verdict_on(&self, row: pb::Session) -> KeyLookup {
        let hashes = [self.request_hash, self.earlier_hash];
        let is_same = hashes.iter().any(|hash| row.request_hash == hash[..])
            || self.canonical_hash.is_some_and(|hash| row.canonical_hash == hash[..]);
        match (is_same, &row.outcome) {
            (true, Some(_)) => KeyLookup::Replay(row),
            (true, None) => KeyLookup::Again(row.index),
            (false, _) => KeyLookup::Refused(Refusal::KeyReused),
        }
    }

    /// Why a new key must not run, since an earlier attempt may be forgotten or lost.
    pub(super) fn why_too_late(&self, progress: &Progress) -> Option<Refusal> {
        if (1..progress.forgotten_before_ms).contains(&self.received_ms) {
            Mark::CallOverdue.note();
            return Some(Refusal::Overdue);
        }

        let restored = progress.restored.filter(|_| !FailPoint::LostKeyRuns.is_on())?;
        let sent_ms = self.sent_ms().or(Some(self.received_ms).filter(|ms| *ms > 0))?;
        (sent_ms < restored.time_ms).then(|| {
            Mark::LostKeyRefused.note();
            Refusal::KeyLost
        })
    }

    /// The same for each run of this request under this key, also after a restore.
    pub(super) fn cause(&self, progress: &Progress) -> Option<Box<Cause>> {
        let all = progress.fingerprints.as_ref().filter(|_| !FailPoint::RandomEffectKey.is_on())?;
        let request = self.canonical_hash.unwrap_or(self.request_hash);
        Some(Cause::of_command(all.hash(&[b"cause", &self.at.key, &request])))
    }

    pub(super) fn received_at(self, received_ms: u64) -> Self {
        Self { received_ms, ..self }
    }

    pub(super) fn within(self, room: Room) -> Self {
        Self { room, ..self }
    }
}

impl Address {
    /// The address of `key` in the module and method of `attempt`.
    fn of(&Attempt { module, method, .. }: &Attempt<'_>, key: &str, progress: &Progress) -> Self {
        let Some(id) = uuid_v7(key) else {
            let key = Key::OpaqueSession { module, method, key: key.as_bytes() }.encode();
            return Self { key, minted_ms: None, packed: None };
        };
        let (key, minted) = (Key::TimedSession { id, module, method }.encode(), minted_ms(&id));
        let has_packs = progress.has(Feature::Packs);
        Self { packed: has_packs.then(|| Place::of(&key, minted)), minted_ms: Some(minted), key }
    }
}

/// A key and its value.
type Row = (Vec<u8>, Vec<u8>);

/// Up to `max` rows of the range, which is known to be empty below `from`. Moves `from` to the next
/// row of the same kind, even if that is beyond the range.
fn take_range(
    txn: &Txn,
    from: &mut Vec<u8>,
    (start, end): (Vec<u8>, Vec<u8>),
    max: usize,
) -> Result<Vec<Row>, HostFault> {
    let mut rows = Vec::new();
    if *from >= end {
        return Ok(rows);
    }
    let mut next = vec![start[0] + 1];
    let space_end = next.clone();
    txn.scan(start.as_slice().max(from.as_slice()), Some(&space_end), false, &mut |key, value| {
        if rows.len() == max || key >= end.as_slice() {
            next = key.to_vec();
            return ControlFlow::Break(());
        }
        rows.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })?;
    debug_assert!(next >= *from, "the eviction of keys goes backwards");
    *from = next;
    Ok(rows)
}

fn lower(from: &mut Vec<u8>, key: &[u8]) {
    if key < from.as_slice() {
        *from = key.to_vec();
    }
}
