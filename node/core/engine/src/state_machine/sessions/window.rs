//! The table of the window: outcomes by idempotency key, kept for two minutes by default.
//!
//! The table has the keys that nodes make in order to forward a command, and the large replies of
//! sequences. Up to apply version 14, the table also has the keys of clients.
//!
//! A row leads from (module, method, key) to the hash of the request and its caller, the log index
//! and the outcome. A retry gets the first outcome, and nothing runs. Every outcome of a command
//! that ran is kept: a response, a guest's error, a trap. A refusal is not, since nothing happened.
//!
//! **UUIDv7 keys** contain the time of their creation. Keys older than `forgotten_before` are
//! refused without a lookup, and only their rows are ever deleted. Hence the invariant: **no key
//! that is still accepted has lost its row**, so no command runs twice. A key from the future keeps
//! its row until its own time plus the window. Such keys are 36 characters, hyphenated, version 7,
//! variant RFC 9562, upper or lower case. From apply version 5 on, they share rows: see [`packs`](super::packs).
//!
//! **Opaque keys**, any other text, contain no time. Their outcomes are kept for the window, counted
//! from when the command ran. From apply version 14 on, a success is [remembered](super::opaque) for much
//! longer; otherwise a later retry runs again. Nodes retry too, and an attempt can lie in a queue
//! for any time. So all attempts of a call say when a node received it. None runs once that time is
//! past the window, and the outcome is not forgotten before.
//!
//! **Restores** lose commands with their keys. From apply version 14 on, an unknown key from before
//! the last restore is refused. An opaque key has no such time, so its command runs again, but has
//! the same [cause](Slot::cause), and so gives its effects the same idempotency keys.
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
//! if it writes. While a disk is full, all rows must also fit its [budget](super::super::budget).
//!
//! **Streams.** Each command of a stream has a key of its own. One that was proposed before the
//! outcome of the one before was known names that one's key, and runs only if that has succeeded.
//! Otherwise it would run before its predecessor does, when the stream is sent again.
//!
//! **Eviction** is gradual: each entry deletes a bounded number of rows that are past the window.
//! How many are left is never visible: whether a key is forgotten depends on its time, not on its
//! row.

use std::ops::ControlFlow;

use balsa_protocol::command as pb;
use balsa_protocol::limits::{KEY_AHEAD_MAX_MS, Replicated, SMALL_REPLY_BYTES};
use prost::Message;

use super::fingerprints::FINGERPRINT_BYTES;
use super::packs::{PERIOD_MS, Place, period_of};
use super::uuid7::minted_ms;
use super::{Address, Attempt, KeyLookup, Row, Sessions, Slot, lower, take_range};
use crate::command::Refusal;
use crate::fail_point::FailPoint;
use crate::marks::Mark;
use crate::state_machine::Progress;
use crate::state_machine::rows::{corrupt, decode};
use crate::state_machine::versions::Feature;
use crate::storage::keys::{self, Key};
use crate::storage::{ReadView, Txn};
use crate::wasm::HostFault;

/// Log time that passes between two entries without being a leap: no leader for a while.
const LEAP_MS: u64 = 30_000;
/// How long a leap is doubted, in log time: wrong clocks should be noticed by then.
const LEAP_DOUBTED_MS: u64 = 3_600_000;

/// Gives the stored keys of the rows before a time.
type RangeBefore = fn(u64) -> (Vec<u8>, Vec<u8>);
/// The parts of the table that are in the order of time.
const TIME_RANGES: [RangeBefore; 3] =
    [keys::timed_sessions_before, keys::opaque_times_before, keys::session_packs_before];

fn time_of_row(key: &[u8]) -> Option<u64> {
    match Key::decode(key)? {
        Key::TimedSession { id, .. } => Some(minted_ms(&id)),
        Key::OpaqueTime { time_ms, .. } | Key::SessionPack { period_ms: time_ms, .. } => {
            Some(time_ms)
        }
        _ => None,
    }
}

/// When the oldest row in `view` that is not forgotten was made, by its key's time or by log time.
pub(in crate::state_machine) fn oldest_ms(
    view: &ReadView,
    progress: &Progress,
) -> Result<Option<u64>, HostFault> {
    let mut oldest: Option<u64> = None;
    // Forgotten rows are deleted later. This skips them.
    let since = progress.forgotten_before_ms;
    for (before, from_ms) in TIME_RANGES.into_iter().zip([since, since, period_of(since)]) {
        view.each(&before(from_ms).1, Some(&before(u64::MAX).1), |key, _| {
            oldest = oldest.into_iter().chain(time_of_row(key).map(|ms| ms.max(since))).min();
            ControlFlow::Break(())
        })?;
    }
    Ok(oldest)
}

/// Applies a narrower window at once. (Left to the next entry, it would look like a leap.)
pub(in crate::state_machine) fn change_window(progress: &mut Progress, limits: &Replicated) {
    if progress.leap_until_ms == 0 {
        let before = progress.time_ms.saturating_sub(limits.idempotency_window_ms);
        progress.forgotten_before_ms = progress.forgotten_before_ms.max(before);
    }
}

impl Sessions {
    /// The time that keys are judged by.
    pub(in crate::state_machine) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Moves log time on to the stamp of an entry, and `forgotten_before` after it. `clock_ms` is
    /// the majority's clock if log time is ahead of it, else 0.
    pub(in crate::state_machine) fn advance(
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
            && !progress.is_window_crowded(limits)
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
    pub(in crate::state_machine) fn evict(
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
            self.packs.write_back(txn, progress.time_ms);
            let from = &mut self.packs.from;
            let expired = self.expiring.watch(|| take_range(txn, from, expired, max))?;
            self.delete_packs(txn, progress, expired)?;
        }
        let timed =
            take_range(txn, &mut self.timed_from, keys::timed_sessions_before(before), max)?;
        let opaque =
            take_range(txn, &mut self.opaque_from, keys::opaque_times_before(before), max)?;
        delete_rows(txn, progress, timed, opaque)?;
        if is_ahead && progress.is_window_crowded(limits) {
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

    /// The encoded session of a key.
    fn find(&mut self, txn: &Txn, at: &Address) -> Result<Option<Vec<u8>>, HostFault> {
        match at.packed {
            Some(place) => self.packs.find(txn, place, &at.key),
            None => Ok(txn.get(&at.key)?),
        }
    }

    /// Whether the command that `attempt` follows, if any, is remembered as a success. One whose
    /// reply was not kept counts, since it can never write.
    pub(super) fn is_in_turn(
        &mut self,
        txn: &Txn,
        progress: &Progress,
        attempt: &Attempt<'_>,
    ) -> Result<bool, HostFault> {
        use pb::outcome::Kind;
        let Some(after) = attempt.after.filter(|after| !after.is_empty()) else { return Ok(true) };
        let at = Address::of(attempt, after, progress);
        let row = self.row_in_window(txn, progress, attempt, &at)?;
        Ok(row.is_some_and(|row| row.outcome.is_none_or(|it| matches!(it.kind, Some(Kind::Ok(_))))))
    }

    /// What to do with an attempt whose first outcome is in this table, and within the window.
    pub(super) fn verdict_in_window(
        &mut self,
        txn: &Txn,
        progress: &Progress,
        attempt: &Attempt<'_>,
        slot: &Slot,
    ) -> Result<Option<KeyLookup>, HostFault> {
        let row = self.row_in_window(txn, progress, attempt, &slot.at)?;
        Ok(row.map(|row| slot.verdict_on(row)))
    }

    fn row_in_window(
        &mut self,
        txn: &Txn,
        progress: &Progress,
        attempt: &Attempt<'_>,
        at: &Address,
    ) -> Result<Option<pb::Session>, HostFault> {
        match self.find(txn, at)? {
            None if at.minted_ms.is_none() => self.recent_success(txn, progress, attempt, at),
            None => Ok(None),
            Some(bytes) => Ok(Some(decode(&bytes)?).filter(|row: &pb::Session| {
                at.minted_ms.unwrap_or(row.time_ms) >= progress.forgotten_before_ms
            })),
        }
    }

    /// The first time after those of all rows; 0 if there are none.
    pub(super) fn end_of_rows_ms(&mut self, txn: &mut Txn, time_ms: u64) -> Result<u64, HostFault> {
        self.packs.write_back(txn, time_ms);
        let mut end_ms = 0;
        for before in TIME_RANGES {
            let (start, end) = before(u64::MAX);
            txn.scan(&start, Some(&end), true, &mut |key, _| {
                end_ms = end_ms.max(time_of_row(key).map_or(0, |time_ms| time_ms + PERIOD_MS));
                ControlFlow::Break(())
            })?;
        }
        Ok(end_ms)
    }

    /// Whether `attempt` is to run.
    pub(in crate::state_machine) fn check(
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
    pub(in crate::state_machine) fn remember(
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
        if slot.kept_as.is_some() {
            return self.keep(txn, progress, limits, slot, index, outcome);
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
