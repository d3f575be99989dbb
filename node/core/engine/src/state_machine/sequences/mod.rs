//! Exactly once and in order, for clients that may be away for longer than the window of keys. This
//! follows section 6.3 of the dissertation on Raft.
//!
//! A client opens a sequence, and numbers its commands. The sequence's row has the next number, and
//! the replies that the client has not confirmed. A command runs only if it has the next number.
//! Every outcome of the module uses the number up, and no refusal does.
//!
//! **Confirming.** Each command names the first one for which its client still waits. Replies below
//! that are dropped. Numbers below it that have not run are skipped, and can never run.
//!
//! **Forgetting.** A row is deleted a day after its last use, or earlier by an [`eviction`].
//! Commands name the index at which it was opened, so a sequence that is opened again is another
//! one. A restore may have lost commands, so it ends all sequences.
//!
//! **Room.** Each sequence has its own room for replies. A reply that does not fit is kept in the
//! table of the window, and the row only notes that the command has succeeded.
//! The number of sequences is limited, in all and for each caller.

mod eviction;
mod key;

use std::ops::ControlFlow;

use balsa_protocol::command as pb;
use prost::Message;

use self::eviction::{EVERYONE, Rank, Summary};
pub use self::key::{Place, SequenceKey};
use super::rows::{corrupt, decode, load};
use super::sessions::{KeyLookup, Slot};
use super::trimming::Erasure;
use super::{StateMachine, View};
use crate::command::{Outcome, Refusal, Reply};
use crate::policy::Caller;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

const HOUR_MS: u64 = 3_600_000;
/// The end of a sequence is rounded up to an hour, so that its place in the order seldom changes.
const KEPT_HOURS: u64 = 24;
const SEQUENCES_MAX: u64 = 65_536;
const OF_A_CALLER_MAX: u64 = 256;
/// The log does not tell anonymous callers apart.
const ANONYMOUS_MAX: u64 = SEQUENCES_MAX / 2;
/// For the replies of one sequence.
const REPLY_BYTES_MAX: usize = 16 << 10;
/// Sequences that one entry deletes or changes.
const ROWS_MAX: usize = 256;
/// Sequences are deleted at ticks, and at every so many entries.
pub(super) const EXPIRY_EVERY: u64 = 64;

/// A hash of a caller's name and issuer.
type Owner = [u8; 16];
const ANONYMOUS: Owner = [0; 16];

#[derive(Clone, Message)]
struct Row {
    #[prost(uint64, tag = "1")]
    opened: u64,
    /// The number of the next command.
    #[prost(uint64, tag = "2")]
    next: u64,
    /// The row is kept at least until then.
    #[prost(uint64, tag = "3")]
    until_ms: u64,
    /// The replies to the last commands before `next`.
    #[prost(message, repeated, tag = "4")]
    replies: Vec<pb::Session>,
    /// The time in the sequence's [`Rank`]. 0: the row was written before eviction began.
    #[prost(uint64, tag = "5")]
    used_ms: u64,
}

impl Row {
    fn summary(&self) -> Summary {
        let Self { opened, next, until_ms, used_ms, .. } = *self;
        Summary { opened, next, until_ms, used_ms }
    }
}

/// A command that is to run, and its sequence as the command finds it.
#[derive(Debug)]
pub(super) struct NextCommand {
    owner: Owner,
    id: [u8; 16],
    row: Row,
    /// The row as it is stored.
    stored: Summary,
    request_hash: [u8; 32],
    /// For a reply that does not fit the row.
    overflow: Option<Slot>,
}

impl View {
    /// Whether the command with this key would be refused now, because an earlier one is missing.
    pub fn awaits_turn(&self, caller: Caller<'_>, key: SequenceKey) -> Result<bool, HostFault> {
        let Some(Place { number, first_open, .. }) = key.place else { return Ok(false) };
        let row: Option<Row> =
            load(&self.state, Key::Sequence { owner: owner(caller), id: key.id })?;
        Ok(row.is_some_and(|row| number > row.next.max(first_open)))
    }

    /// Whether the caller has a sequence with this id.
    pub fn has_sequence(&self, caller: Caller<'_>, id: [u8; 16]) -> Result<bool, HostFault> {
        Ok(load::<Summary>(&self.state, Key::Sequence { owner: owner(caller), id })?.is_some())
    }

    /// The number of sequences that anonymous callers have.
    pub fn anonymous_sequences(&self) -> Result<u64, HostFault> {
        Ok(load(&self.state, Key::SequenceCount(ANONYMOUS))?.unwrap_or(0))
    }
}

impl StateMachine {
    /// Opens a sequence, or keeps an open one for another day. The reply has its index.
    pub(super) fn open_sequence(
        &mut self,
        index: u64,
        caller: Caller<'_>,
        id: [u8; 16],
    ) -> Result<Reply, HostFault> {
        let owner = owner(caller);
        let found = self.sequence(owner, id)?;
        let stored = found.as_ref().map(Row::summary);
        let row = match found {
            Some(row) if !self.is_restored(row.opened) => row,
            Some(_) => Row { opened: index, ..Row::default() },
            None if self.make_room_for_sequence(owner)? => {
                self.count_sequence(owner, 1)?;
                Row { opened: index, ..Row::default() }
            }
            None => {
                let why = "there is no room for another sequence".to_owned();
                return Ok(Reply::refused(Refusal::KeysFull, Some(why)));
            }
        };

        let reply = Reply { index: row.opened, replayed: row.opened != index, ..Reply::ok() };
        self.store_sequence(owner, id, stored, row);
        Ok(reply)
    }

    /// Returns whether `owner` may open another sequence, after an eviction if that is needed.
    fn make_room_for_sequence(&mut self, owner: Owner) -> Result<bool, HostFault> {
        let is_disk_full = self.budget.is_some();
        if is_disk_full {
            return Ok(false);
        }

        let most = if owner == ANONYMOUS { ANONYMOUS_MAX } else { OF_A_CALLER_MAX };
        let full_scope = if self.sequences_of(owner)? >= most {
            owner
        } else if self.view.progress.sequences >= SEQUENCES_MAX {
            EVERYONE
        } else {
            return Ok(true);
        };
        Ok(self.evicts_sequences() && self.evict_sequence(full_scope)?)
    }

    /// Whether a command of a sequence is to run.
    pub(super) fn check_turn(
        &mut self,
        module: &str,
        call: &pb::Call,
        id: [u8; 16],
        place: Place,
    ) -> Result<KeyLookup, HostFault> {
        let Place { opened, number, first_open } = place;
        let owner = owner(Caller { name: &call.caller, claims: &call.claims, metadata: "" });
        let row = self.sequence(owner, id)?;
        let Some(mut row) = row.filter(|row| row.opened == opened && !self.is_restored(opened))
        else {
            return Ok(KeyLookup::Refused(Refusal::SequenceForgotten));
        };
        if number > row.next.max(first_open) {
            return Ok(KeyLookup::Refused(Refusal::OutOfTurn));
        }

        let request_hash = request_hash(call);
        let first_kept = row.next - row.replies.len() as u64;
        // All attempts of the command have this key.
        let key =
            SequenceKey { id, place: Some(Place { first_open: number, ..place }) }.to_string();
        if number < row.next {
            let reply = number.checked_sub(first_kept).map(|at| &row.replies[at as usize]);
            return Ok(match reply {
                None => KeyLookup::Refused(Refusal::KeyForgotten),
                Some(reply) if reply.request_hash != request_hash[..] => {
                    KeyLookup::Refused(Refusal::KeyReused)
                }
                Some(reply) if has_whole_outcome(reply) => KeyLookup::Replay(reply.clone()),
                Some(reply) => match self.check_plain_key(module, call, &key)? {
                    replay @ KeyLookup::Replay(_) => replay,
                    _ if reply.outcome.is_some() => KeyLookup::Replay(reply.clone()),
                    _ => KeyLookup::Refused(Refusal::KeyForgotten),
                },
            });
        }

        let stored = row.summary();
        let confirmed = first_open.saturating_sub(first_kept).min(row.replies.len() as u64);
        row.replies.drain(..confirmed as usize);
        row.next = number;
        let overflow = match self.check_plain_key(module, call, &key)? {
            KeyLookup::New(slot) => Some(slot),
            _ => None,
        };
        Ok(KeyLookup::InTurn(Box::new(NextCommand {
            owner,
            id,
            row,
            stored,
            request_hash,
            overflow,
        })))
    }

    /// Remembers that the command of `turn`, whose writes are still in the overlay, ran at `index`.
    /// `false`, and nothing written, if a full disk has no room for that.
    pub(super) fn take_turn(
        &mut self,
        next: NextCommand,
        index: u64,
        outcome: pb::Outcome,
    ) -> Result<bool, HostFault> {
        let NextCommand { owner, id, mut row, stored, request_hash, overflow } = next;
        let (room, request_hash) = (self.room()?, request_hash.to_vec().into());
        let mut reply = pb::Session { request_hash, index, ..pb::Session::default() };
        let bytes = reply.encoded_len() + outcome.encoded_len();
        let has_succeeded = matches!(outcome.kind, Some(pb::outcome::Kind::Ok(_)));
        if has_succeeded && self.evicts_sequences() {
            reply.outcome = Some(only_success());
        }
        if !room.fits(reply.encoded_len() as u64) {
            return Ok(false);
        }

        if row.encoded_len() + bytes <= REPLY_BYTES_MAX && room.fits(bytes as u64) {
            reply.outcome = Some(outcome);
        } else if let Some(slot) = overflow {
            // If there is no room either, a retry learns at most that the command has succeeded.
            let View { progress, limits, .. } = &mut self.view;
            self.sessions.remember(
                &mut self.txn,
                progress,
                limits,
                slot.within(room),
                index,
                outcome,
            )?;
        }
        row.replies.push(reply);
        row.next += 1;
        self.store_sequence(owner, id, Some(stored), row);
        Ok(true)
    }

    /// Deletes a bounded number of sequences that were not used for a day.
    pub(super) fn expire_sequences(&mut self) -> Result<(), HostFault> {
        if self.view.progress.sequences == 0 {
            return Ok(());
        }
        // This time does not follow clocks that jump ahead.
        let (start, end) = keys::sequence_ends_before(self.view.progress.forgotten_before_ms);
        let mut expired = Vec::new();
        self.txn.scan(&start, Some(&end), false, &mut |key, _| {
            expired.push(key.to_vec());
            if expired.len() < ROWS_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        })?;

        for key in expired {
            let Some(Key::SequenceEnd { owner, id, .. }) = Key::decode(&key) else {
                return Err(corrupt("the end of a sequence has a malformed key"));
            };
            self.delete_sequence(owner, id)?;
        }
        Ok(())
    }

    /// Drops the responses in some sequences. Returns the erasure if further sequences are left.
    pub(super) fn erase_in_sequences(
        &mut self,
        Erasure { index, next }: Erasure,
    ) -> Result<Option<Erasure>, HostFault> {
        let ((start, end), mut rows) = (keys::sequences(), Vec::new());
        self.txn.scan(&start.max(next), Some(&end), false, &mut |key, row| {
            rows.push((key.to_vec(), decode::<Row>(row)));
            if rows.len() > ROWS_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;

        let next = rows.drain(ROWS_MAX.min(rows.len())..).next().map(|(key, _)| key);
        for (key, row) in rows {
            let mut row = row?;
            for reply in row.replies.iter_mut().filter(|reply| reply.index < index) {
                let outcome = reply.outcome.take();
                reply.outcome = outcome.filter(tells_of_success).map(|_| only_success());
            }
            self.txn.put(key, row.encode_to_vec());
        }
        Ok(next.map(|next| Erasure { index, next }))
    }

    /// Whether a sequence that was opened at this log index is from before the last restore.
    fn is_restored(&self, opened: u64) -> bool {
        self.view.gaps.last().is_some_and(|gap| opened < gap.end)
    }

    fn sequence(&self, owner: Owner, id: [u8; 16]) -> Result<Option<Row>, HostFault> {
        self.txn.get(&Key::Sequence { owner, id }.encode())?.map(|row| decode(&row)).transpose()
    }

    /// Writes the row of a sequence that is used now. `stored` is the row that it replaces.
    fn store_sequence(
        &mut self,
        owner: Owner,
        id: [u8; 16],
        stored: Option<Summary>,
        mut row: Row,
    ) {
        let time_ms = self.view.progress.time_ms;
        row.until_ms = (time_ms / HOUR_MS + 1 + KEPT_HOURS) * HOUR_MS;
        let stored_until_ms = stored.map(|stored| stored.until_ms);
        if stored_until_ms != Some(row.until_ms) {
            if let Some(until_ms) = stored_until_ms {
                self.txn.delete(Key::SequenceEnd { until_ms, owner, id }.encode());
            }
            self.txn.put(Key::SequenceEnd { until_ms: row.until_ms, owner, id }.encode(), []);
        }

        if self.evicts_sequences() {
            let rank = Rank::after_use(row.next, time_ms);
            row.used_ms = rank.used_ms;
            self.move_rank(owner, id, stored, Some(rank));
        }
        self.txn.put(Key::Sequence { owner, id }.encode(), row.encode_to_vec());
    }

    fn delete_sequence(&mut self, owner: Owner, id: [u8; 16]) -> Result<(), HostFault> {
        let row = self.sequence(owner, id)?.ok_or_else(|| corrupt("a sequence has no row"))?;
        self.txn.delete(Key::Sequence { owner, id }.encode());
        self.count_sequence(owner, -1)?;
        self.txn.delete(Key::SequenceEnd { until_ms: row.until_ms, owner, id }.encode());
        if self.evicts_sequences() {
            self.move_rank(owner, id, Some(row.summary()), None);
        }
        Ok(())
    }

    fn sequences_of(&self, owner: Owner) -> Result<u64, HostFault> {
        decode(&self.txn.get(&Key::SequenceCount(owner).encode())?.unwrap_or_default())
    }

    fn count_sequence(&mut self, owner: Owner, change: i64) -> Result<(), HostFault> {
        let changed = |count: u64| {
            count.checked_add_signed(change).ok_or_else(|| corrupt("a sequence is not counted"))
        };
        self.view.progress.sequences = changed(self.view.progress.sequences)?;
        match changed(self.sequences_of(owner)?)? {
            0 => self.txn.delete(Key::SequenceCount(owner).encode()),
            count => self.txn.put(Key::SequenceCount(owner).encode(), count.encode_to_vec()),
        }
        Ok(())
    }
}

/// What a row keeps of a command that has succeeded, if the response does not fit.
fn only_success() -> pb::Outcome {
    (&Outcome::Refused(Refusal::ResponseForgotten)).into()
}

fn tells_of_success(outcome: &pb::Outcome) -> bool {
    matches!(outcome.kind, Some(pb::outcome::Kind::Ok(_))) || *outcome == only_success()
}

fn has_whole_outcome(reply: &pb::Session) -> bool {
    reply.outcome.as_ref().is_some_and(|outcome| *outcome != only_success())
}

/// Two issuers can have the same subject.
fn owner(caller: Caller<'_>) -> Owner {
    if caller.name.is_empty() {
        return ANONYMOUS;
    }
    let name = blake3::hash(caller.name.as_bytes());
    let hash = blake3::keyed_hash(name.as_bytes(), caller.issuer().unwrap_or_default().as_bytes());
    *hash.as_bytes().first_chunk().expect("a hash has 32 bytes")
}

fn request_hash(call: &pb::Call) -> [u8; 32] {
    blake3::keyed_hash(blake3::hash(call.method.as_bytes()).as_bytes(), &call.request).into()
}
