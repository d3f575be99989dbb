//! Exactly once: outcomes of commands by idempotency key, kept for a window of time.
//!
//! A row leads from (module, method, key) to the hash of the request and its caller, the log index
//! and the outcome. A retry gets the first outcome, and nothing runs. Every outcome of a command
//! that ran is kept: a response, a guest's error, a trap. A refusal is not, since nothing happened.
//!
//! **Equal requests.** Libraries encode a map in any order. So a call can also have the hash of a
//! canonical form, and is a retry if either hash is that of the row.
//!
//! **UUIDv7 keys** contain the time of their creation. Keys older than `forgotten_before` are
//! refused without a lookup, and only their rows are ever deleted. Hence the invariant: **no key
//! that is still accepted has lost its row**, so no command runs twice. A key from the future keeps
//! its row until its own time plus the window. Such keys are 36 characters, hyphenated, version 7,
//! variant RFC 9562, upper or lower case. From apply version 5 on, they share rows: see [`packs`].
//!
//! **Opaque keys**, any other text, contain no time. Their outcomes are kept for the window, counted
//! from when the command ran. From apply version 14 on, a success is [remembered](opaque) for much
//! longer; otherwise a later retry runs again. Nodes retry too, and an attempt can lie in a queue
//! for any time. So all attempts of a call say when a node received it. None runs once that time is
//! past the window, and the outcome is not forgotten before.
//!
//! **Restores** lose commands with their keys. From apply version 14 on, an unknown key from before
//! the last restore is refused. An opaque key has no such time, so its command runs again, but has
//! the same [`Cause`], and so gives its effects the same idempotency keys.
//!
//! **A UUIDv7 in quotes** has the row of an opaque key in all apply versions, so a retry finds it
//! after an upgrade. From version 9 on, that row lasts until the key's time is forgotten, and
//! without a row the key is refused from then on.
//!
//! **Clocks.** `forgotten_before` is log time minus the window. Two rules keep wrong clocks from
//! refusing new keys:
//!
//! - A *leap* of log time (the cluster was down, or a majority's clocks were set) moves
//!   `forgotten_before` only after [`LEAP_DOUBTED_MS`], or when the table is getting full.
//! - Log time never goes back. When it is ahead of the majority's clocks, leaders stamp those into
//!   entries as well, and `forgotten_before` follows them.
//!
//! If `forgotten_before` is too far ahead then, it goes back, since new keys would be refused for
//! as long; and if the table is getting full, rows from the future are deleted. These are the
//! exceptions to the invariant: after a majority's clocks were set back by more than
//! [`KEY_AHEAD_MAX_MS`], a retry that is later than the window can run again.
//!
//! **Limits.** At [`Progress::keys_max`], *new* keys are refused, and no row
//! inside the window is deleted. Outcomes up to [`SMALL_REPLY_BYTES`] are always kept. Larger ones
//! share a number of bytes. If that is used up, a command that wrote something is undone and
//! refused. One that wrote nothing is kept without its outcome: a retry runs again, and is undone
//! if it writes. While a disk is full, all rows must also fit its [budget](super::budget).
//!
//! **Streams.** Each command of a stream has a key of its own. One that was proposed before the
//! outcome of the one before was known names that one's key, and runs only if that has succeeded.
//! Otherwise it would run before its predecessor does, when the stream is sent again.
//!
//! **Eviction** is gradual: each entry deletes a bounded number of rows that are past the window.
//! How many are left is never visible: whether a key is forgotten depends on its time, not on its
//! row.

mod expiring;
mod fingerprints;
mod opaque;
mod packs;
mod shares;
mod uuid7;

use std::ops::ControlFlow;

use balsa_protocol::command as pb;
use balsa_protocol::limits::{KEY_AHEAD_MAX_MS, Replicated, SMALL_REPLY_BYTES};
use prost::Message;

use self::expiring::Expiring;
use self::fingerprints::FINGERPRINT_BYTES;
pub(super) use self::fingerprints::Fingerprints;
use self::opaque::Reserved;
use self::packs::{Packs, Place, period_of};
pub use self::shares::OpaqueKeys;
pub use self::uuid7::{key_in_stream, quoted_key_ms};
use self::uuid7::{minted_ms, uuid_v7};
use super::budget::Room;
use super::rows::{corrupt, decode};
use super::versions::Feature;
use super::{Progress, SequenceKey, View};
use crate::command::Refusal;
use crate::fail_point::FailPoint;
use crate::marks::Mark;
use crate::policy::Caller;
use crate::storage::keys::{self, Key};
use crate::storage::{ReadView, Txn};
use crate::wasm::{Cause, HostFault};

/// Rows deleted by an entry. More than one, so that the table shrinks at full load, where every
/// entry may add one.
pub(super) const EVICTED_PER_ENTRY: usize = 4;
/// Rows deleted by a tick: the cluster is idle.
pub(super) const EVICTED_PER_TICK: usize = 1024;

/// Log time that passes between two entries without being a leap: no leader for a while.
const LEAP_MS: u64 = 30_000;
/// How long a leap is doubted, in log time: wrong clocks should be noticed by then.
const LEAP_DOUBTED_MS: u64 = 3_600_000;

/// What is known of the table without reading it.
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
    /// As in a [`pb::Call`].
    received_ms: u64,
    room: Room,
    /// For an opaque key, from apply version 14 on.
    reserved: Option<Box<Reserved>>,
}

/// When the oldest row in `view` that is not forgotten was made, by its key's time or by log time.
pub(super) fn oldest_ms(view: &ReadView, progress: &Progress) -> Result<Option<u64>, HostFault> {
    let mut oldest: Option<u64> = None;
    // Forgotten rows are deleted later. This skips them.
    let since = progress.forgotten_before_ms;
    for (start, end) in [
        (keys::timed_sessions_before(since).1, keys::timed_sessions_before(u64::MAX).1),
        (keys::opaque_times_before(since).1, keys::opaque_times_before(u64::MAX).1),
        (keys::session_packs_before(period_of(since)).1, keys::session_packs_before(u64::MAX).1),
    ] {
        view.each(&start, Some(&end), |key, _| {
            let time_ms = match Key::decode(key) {
                Some(Key::TimedSession { id, .. }) => Some(minted_ms(&id)),
                Some(Key::OpaqueTime { time_ms, .. }) => Some(time_ms),
                Some(Key::SessionPack { period_ms, .. }) => Some(period_ms.max(since)),
                _ => None,
            };
            oldest = oldest.into_iter().chain(time_ms).min();
            ControlFlow::Break(())
        })?;
    }
    Ok(oldest)
}

/// Reads the rows of an opaque key into the cache. Those of other keys are near each other.
pub(super) fn read_ahead(view: &View, module: &str, call: &pb::Call) -> Result<(), HostFault> {
    let pb::Call { method, key, .. } = call;
    if !key.is_empty() && uuid_v7(key).is_none() {
        let row = Key::OpaqueSession { module, method, key: key.as_bytes() }.encode();
        view.state.value_len(&row)?;
        if let Some(fingerprints) = &view.progress.fingerprints {
            view.state.value_len(&fingerprints.row_of(&row))?;
        }
    }
    Ok(())
}

/// Applies a narrower window at once. (Left to the next entry, it would look like a leap.)
pub(super) fn change_window(progress: &mut Progress, limits: &Replicated) {
    if progress.leap_until_ms == 0 {
        let before = progress.time_ms.saturating_sub(limits.idempotency_window_ms);
        progress.forgotten_before_ms = progress.forgotten_before_ms.max(before);
    }
}

impl Sessions {
    /// The time that keys are judged by.
    pub(super) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Moves log time on to the stamp of an entry, and `forgotten_before` after it. `clock_ms` is
    /// the majority's clock if log time is ahead of it, else 0.
    pub(super) fn advance(
        &mut self,
        progress: &mut Progress,
        limits: &Replicated,
        stamp_ms: u64,
        clock_ms: u64,
    ) {
        let earlier_ms = progress.time_ms;
        let time_ms = earlier_ms.max(stamp_ms);
        progress.time_ms = time_ms;
        self.now_ms = if clock_ms == 0 { time_ms } else { clock_ms.min(time_ms) };
        let before = self.now_ms.saturating_sub(limits.idempotency_window_ms);
        let forgotten = progress.forgotten_before_ms;
        let doubted_until = time_ms.saturating_add(LEAP_DOUBTED_MS);
        if forgotten > 0
            && before > forgotten.saturating_add(LEAP_MS)
            && !is_crowded(progress, limits)
        {
            if progress.leap_until_ms == 0 || time_ms > earlier_ms.saturating_add(LEAP_MS) {
                progress.leap_until_ms = doubted_until;
            }
            if time_ms < progress.leap_until_ms {
                return;
            }
        }
        let is_ahead = forgotten > self.now_ms.saturating_add(KEY_AHEAD_MAX_MS);
        progress.forgotten_before_ms = if is_ahead { before } else { forgotten.max(before) };
        debug_assert!(
            progress.forgotten_before_ms <= self.now_ms.saturating_add(KEY_AHEAD_MAX_MS),
            "the keys of clients with right clocks would all be refused"
        );
        // A leader that does not know the majority's clock yet must not make log time count again.
        progress.leap_until_ms = if clock_ms == 0 { 0 } else { doubted_until };
    }

    /// Deletes up to `max` rows of each kind that are past the window.
    pub(super) fn evict(
        &mut self,
        txn: &mut Txn,
        progress: &mut Progress,
        limits: &Replicated,
        max: usize,
    ) -> Result<(), HostFault> {
        if progress.session_rows == 0 {
            return Ok(());
        }
        let before = progress.forgotten_before_ms;
        let (is_ahead, packs) = (self.now_ms < progress.time_ms, keys::session_packs_before);
        let expired = packs(period_of(before));
        if is_ahead || self.packs.from < expired.1 {
            self.write_back(txn, progress);
            let from = &mut self.packs.from;
            let expired = self.expiring.watch(|| take_range(txn, from, expired, max))?;
            self.delete_packs(txn, progress, expired)?;
        }
        let timed =
            take_range(txn, &mut self.timed_from, keys::timed_sessions_before(before), max)?;
        let opaque =
            take_range(txn, &mut self.opaque_from, keys::opaque_times_before(before), max)?;
        delete_rows(txn, progress, timed, opaque)?;
        if is_ahead && is_crowded(progress, limits) {
            // Made while clocks were ahead; they would stay until their time comes.
            let after = self.now_ms.saturating_add(KEY_AHEAD_MAX_MS);
            let (timed, opaque) = (keys::timed_sessions_before, keys::opaque_times_before);
            let timed = take_range(txn, &mut Vec::new(), (timed(after).1, timed(u64::MAX).1), max)?;
            let opaque =
                take_range(txn, &mut Vec::new(), (opaque(after).1, opaque(u64::MAX).1), max)?;
            delete_rows(txn, progress, timed, opaque)?;
            let later = take_range(txn, &mut Vec::new(), (packs(after).1, packs(u64::MAX).1), max)?;
            self.delete_packs(txn, progress, later)?;
        }
        Ok(())
    }

    fn delete_packs(
        &mut self,
        txn: &mut Txn,
        progress: &mut Progress,
        packs: Vec<Row>,
    ) -> Result<(), HostFault> {
        for (key, pack) in packs {
            Mark::KeysEvicted.note();
            progress.session_rows -= self.packs.delete(txn, key, &pack)?;
            progress.session_bytes -= pack.len() as u64;
            progress.small_bytes -= pack.len() as u64;
        }
        Ok(())
    }

    /// Completes the state, before it is published.
    pub(super) fn write_back(&mut self, txn: &mut Txn, progress: &Progress) {
        self.packs.write_back(txn, progress.time_ms);
    }

    /// Whether the state has all keys.
    pub(super) fn is_written_back(&self) -> bool {
        self.packs.is_written_back()
    }

    /// The encoded session of a key.
    fn find(&mut self, txn: &Txn, at: &Address) -> Result<Option<Vec<u8>>, HostFault> {
        match at.packed {
            Some(place) => self.packs.find(txn, place, &at.key),
            None => Ok(txn.get(&at.key)?),
        }
    }

    /// Whether the command that `attempt` follows, if any, is remembered as a success. One whose
    /// reply was not kept counts, since it can never write.
    fn is_in_turn(
        &mut self,
        txn: &Txn,
        progress: &Progress,
        attempt: &Attempt<'_>,
    ) -> Result<bool, HostFault> {
        use pb::outcome::Kind;
        let Some(after) = attempt.after.filter(|after| !after.is_empty()) else { return Ok(true) };
        let at = Address::of(attempt, after, progress);
        let Some(bytes) = self.find(txn, &at)? else {
            let is_opaque = at.minted_ms.is_none();
            return Ok(is_opaque && self.recent_success(txn, progress, attempt, &at)?.is_some());
        };
        let row: pb::Session = decode(&bytes)?;
        let is_remembered = at.minted_ms.unwrap_or(row.time_ms) >= progress.forgotten_before_ms;
        Ok(is_remembered && row.outcome.is_none_or(|it| matches!(it.kind, Some(Kind::Ok(_)))))
    }

    /// Whether `attempt` is to run.
    pub(super) fn check(
        &mut self,
        txn: &mut Txn,
        progress: &mut Progress,
        limits: &Replicated,
        attempt: &Attempt<'_>,
    ) -> Result<KeyLookup, HostFault> {
        let mut slot = Slot::of(attempt, progress);
        if slot.at.minted_ms.is_some_and(|minted| minted < progress.forgotten_before_ms) {
            return Ok(KeyLookup::Refused(Refusal::KeyForgotten));
        }
        if let Some(bytes) = self.find(txn, &slot.at)? {
            let row: pb::Session = decode(&bytes)?;
            if slot.at.minted_ms.is_some() || row.time_ms >= progress.forgotten_before_ms {
                return Ok(slot.verdict_on(row));
            }
            forget_opaque(txn, progress, &row, &slot.at.key, bytes.len());
        }
        if slot.quoted_ms.is_some_and(|minted| minted < progress.forgotten_before_ms) {
            return Ok(KeyLookup::Refused(Refusal::KeyForgotten));
        }
        if let Some(verdict) = self.recall(txn, (progress, limits), attempt, &mut slot)? {
            return Ok(verdict);
        }
        if !self.is_in_turn(txn, progress, attempt)? {
            return Ok(KeyLookup::Refused(Refusal::OutOfTurn));
        }
        let is_full = progress.session_rows >= progress.keys_max(limits);
        Ok(if is_full { KeyLookup::Refused(Refusal::KeysFull) } else { KeyLookup::New(slot) })
    }

    /// Remembers that the command of `slot`, whose writes are still in `txn`, ran at `index` and
    /// came to `outcome`. `false`, and nothing written, if there is no room for it: the command
    /// must then be undone.
    pub(super) fn remember(
        &mut self,
        txn: &mut Txn,
        progress: &mut Progress,
        limits: &Replicated,
        mut slot: Slot,
        index: u64,
        outcome: pb::Outcome,
    ) -> Result<bool, HostFault> {
        if FailPoint::ForgottenKey.is_on() && index.is_multiple_of(64) {
            return Ok(true);
        }
        debug_assert!(progress.session_rows < progress.keys_max(limits), "a key exceeds the limit");
        debug_assert!(
            slot.at.minted_ms.is_none_or(|minted| minted >= progress.forgotten_before_ms),
            "entry {index} has run under a forgotten key"
        );

        let is_small = outcome.encoded_len() <= SMALL_REPLY_BYTES;
        let is_ok = matches!(outcome.kind, Some(pb::outcome::Kind::Ok(_)));
        let received_ms = slot.received_ms.min(self.now_ms.saturating_add(KEY_AHEAD_MAX_MS));
        let time_ms = self.now_ms.max(progress.forgotten_before_ms).max(received_ms);
        let time_ms = time_ms.max(slot.quoted_ms.unwrap_or(0));
        let request_hash = slot.request_hash.to_vec().into();
        let time_key =
            slot.at.minted_ms.is_none().then(|| Key::OpaqueTime { time_ms, index }.encode());
        let canonical_hash = slot.canonical_hash.map_or_else(Vec::new, Vec::from).into();
        let outcome = Some(outcome);
        let mut row =
            pb::Session { request_hash, index, time_ms, outcome, canonical_hash, is_small: false };
        slot.reserved.take_if(|_| !is_ok);
        let fingerprint_bytes = if slot.reserved.is_some() { FINGERPRINT_BYTES } else { 0 };
        let cost =
            |row: &pb::Session| row_bytes(&slot.at.key, row.encoded_len(), time_key.as_deref());
        let large_bytes = progress.session_bytes - progress.small_bytes;
        let fits = |bytes| {
            large_bytes.saturating_add(bytes) <= self.room(txn, limits, &slot)
                && slot.room.fits(bytes + fingerprint_bytes)
        };
        if !is_small && !fits(cost(&row)) {
            if txn.has_written() {
                return Ok(false);
            }
            if slot.has_turn && !is_ok {
                // A row without its outcome would let the next command of the stream run.
                return Ok(true);
            }
            row.outcome = None;
        }
        debug_assert!(row.outcome.is_some() || !txn.has_written(), "a retry would write again");
        let is_small = is_small || row.outcome.is_none();
        let bytes = cost(&row);
        if is_small && !slot.room.fits(bytes + fingerprint_bytes) {
            return Ok(false);
        }

        if slot.reserved.is_some() && is_small {
            slot.at.packed = Some(Place::of(&slot.at.key, time_ms));
        }
        self.leave_fingerprint(txn, (progress, limits), &mut slot, time_ms)?;
        if let Some(place) = slot.at.packed.filter(|_| is_small) {
            // Its key, or its fingerprint, has the time.
            let session = pb::Session { time_ms: 0, ..row }.encode_to_vec();
            add(progress, self.packs.add(txn, place, &session)?, true);
            return Ok(true);
        }
        row.is_small = is_small && progress.has(Feature::Packs);
        add(
            progress,
            row_bytes(&slot.at.key, row.encoded_len(), time_key.as_deref()),
            row.is_small,
        );
        if let Some(place) = slot.at.packed {
            self.packs.note_row(place);
        }
        match time_key {
            None => lower(&mut self.timed_from, &slot.at.key),
            Some(time_key) => {
                lower(&mut self.opaque_from, &time_key);
                txn.put(time_key, slot.at.key.as_slice());
            }
        }
        txn.put(slot.at.key, row.encode_to_vec());
        Ok(true)
    }

    /// Up to how many bytes of rows a large reply may be kept. Half of the limit is only for
    /// commands that wrote something, under keys that are forgotten in time: neither reads nor keys
    /// from the future can take all of it.
    fn room(&self, txn: &Txn, limits: &Replicated, slot: &Slot) -> u64 {
        let latest = self.now_ms.saturating_add(limits.idempotency_window_ms);
        let is_short_lived = slot.made_ms().is_none_or(|minted| minted <= latest);
        if txn.has_written() && is_short_lived {
            limits.idempotency_bytes
        } else {
            limits.idempotency_bytes / 2
        }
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
            room: Room::UNLIMITED,
            reserved: None,
        }
    }

    /// The time in the key, if it is a UUIDv7, with or without quotes.
    fn made_ms(&self) -> Option<u64> {
        self.at.minted_ms.or(self.quoted_ms)
    }

    fn hashes(&self) -> [Option<[u8; 32]>; 2] {
        [Some(self.request_hash), self.canonical_hash]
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
        let sent_ms = self.made_ms().or(Some(self.received_ms).filter(|ms| *ms > 0))?;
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

/// Whether new keys may soon be refused because there are too many rows.
fn is_crowded(progress: &Progress, limits: &Replicated) -> bool {
    progress.session_rows >= progress.keys_max(limits) / 4 * 3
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

/// Deletes rows under UUIDv7 keys, and rows of opaque keys by their entries in the order of time.
fn delete_rows(
    txn: &mut Txn,
    progress: &mut Progress,
    timed: Vec<Row>,
    opaque: Vec<Row>,
) -> Result<(), HostFault> {
    for (key, value) in timed {
        forget(progress, row_bytes(&key, value.len(), None), false);
        txn.delete(key);
    }
    for (_, key) in opaque {
        let row = txn
            .get(&key)?
            .ok_or_else(|| corrupt("an opaque session's time without the session"))?;
        forget_opaque(txn, progress, &decode(&row)?, &key, row.len());
    }
    Ok(())
}

fn lower(from: &mut Vec<u8>, key: &[u8]) {
    if key < from.as_slice() {
        *from = key.to_vec();
    }
}

fn forget_opaque(
    txn: &mut Txn,
    progress: &mut Progress,
    row: &pb::Session,
    key: &[u8],
    value_bytes: usize,
) {
    let time_key = Key::OpaqueTime { time_ms: row.time_ms, index: row.index }.encode();
    forget(progress, row_bytes(key, value_bytes, Some(&time_key)), row.is_small);
    txn.delete(time_key);
    txn.delete(key.to_vec());
}

fn add(progress: &mut Progress, bytes: u64, is_small: bool) {
    progress.session_rows += 1;
    progress.session_bytes += bytes;
    progress.small_bytes += if is_small { bytes } else { 0 };
}

fn forget(progress: &mut Progress, bytes: u64, is_small: bool) {
    progress.session_rows -= 1;
    progress.session_bytes -= bytes;
    progress.small_bytes -= if is_small { bytes } else { 0 };
}

/// What a row costs: its key and value, and for an opaque one also its entry in the order of time,
/// which holds the key again.
fn row_bytes(key: &[u8], value_bytes: usize, time_key: Option<&[u8]>) -> u64 {
    let time_row = time_key.map_or(0, |time_key| time_key.len() + key.len());
    (key.len() + value_bytes + time_row) as u64
}
