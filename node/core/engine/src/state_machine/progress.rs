//! How far the state has come: the one row that every batch rewrites.
//!
//! It is committed in the same transaction as the writes it describes, so that state and
//! `last_applied` cannot disagree.

use balsa_protocol::ids::Digest;
use balsa_protocol::limits::Replicated;
use balsa_protocol::raft::LogId;
use prost::Message;

use super::lineage::Restored;
use super::rows;
use super::sessions::{Fingerprints, Kept, OpaqueKeys};
use super::trimming::Erasure;
use super::versions::{BASE_VERSION, Feature};
use crate::command::{APPLY_VERSION, OLDEST_APPLY_VERSION};
use crate::storage::ReadView;
use crate::storage::keys::Key;
use crate::wasm::HostFault;

/// What applying entries has added up to. A function of the log alone, like everything in the
/// state.
#[derive(Clone, PartialEq, Message)]
pub struct Progress {
    /// The last entry whose writes are in the state.
    #[prost(message, optional, tag = "1")]
    pub last_applied: Option<LogId>,
    /// Log time: the greatest stamp of any entry so far, milliseconds since 1970.
    #[prost(uint64, tag = "2")]
    pub time_ms: u64,
    /// See [`Progress::digest`].
    #[prost(bytes = "vec", tag = "3")]
    pub(super) digest: Vec<u8>,
    /// The beginning of the window. Older rows of its table may be gone.
    #[prost(uint64, tag = "4")]
    pub forgotten_before_ms: u64,
    /// The keys in the table of the window.
    #[prost(uint64, tag = "5")]
    pub session_rows: u64,
    /// Bytes of their rows.
    #[prost(uint64, tag = "6")]
    pub session_bytes: u64,
    /// After a leap of log time: until when nothing is forgotten because of it. 0: there was none
    /// lately.
    #[prost(uint64, tag = "7")]
    pub leap_until_ms: u64,
    /// Log time that passed while the cluster did not run. Absent until a module that imports
    /// `running` is activated: releases without that import cannot apply the activation, and write
    /// this row without the field up to there.
    #[prost(uint64, optional, tag = "8")]
    pub(super) outages_ms: Option<u64>,
    /// See [`Progress::apply_version`]. Absent up to the base version, whose releases write this
    /// row without the field.
    #[prost(uint32, tag = "9")]
    pub(super) agreed_version: u32,
    /// The part of `session_bytes` that has small replies, of apply version 5 or later.
    #[prost(uint64, tag = "10")]
    pub(super) small_bytes: u64,
    /// Whether the nodes' files set `idempotency_keys`.
    #[prost(bool, tag = "11")]
    pub has_fixed_keys: bool,
    /// Absent until a module that imports `elected` is activated, like `outages_ms`.
    #[prost(message, optional, tag = "12")]
    pub(super) election: Option<Election>,
    /// What is used of the [budget](super::budget) of a full disk.
    #[prost(uint64, tag = "13")]
    pub(super) spent_bytes: u64,
    /// The ids of the last streams without a key in which a command has failed, oldest first.
    #[prost(fixed64, repeated, tag = "14")]
    pub(super) failed_streams: Vec<u64>,
    /// The number of [sequences](super::sequences).
    #[prost(uint64, tag = "15")]
    pub sequences: u64,
    /// From apply version 14 on.
    #[prost(message, optional, tag = "16")]
    pub(super) fingerprints: Option<Fingerprints>,
    /// From apply version 14 on, after a restore or a recovery.
    #[prost(message, optional, tag = "17")]
    pub(super) restored: Option<Restored>,
    /// From apply version 15 on.
    #[prost(message, optional, tag = "18")]
    pub(super) kept: Option<Kept>,
    /// While an operator drops the responses in sequences.
    #[prost(message, optional, tag = "19")]
    pub(super) erasure: Option<Erasure>,
}

/// The last leader that has logged an entry with a time.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Election {
    #[prost(uint64, tag = "1")]
    term: u64,
    /// The running time of the first such entry; 0: not known.
    #[prost(uint64, tag = "2")]
    running_ms: u64,
}

/// More log time than this between two entries is an outage: ticks come every second.
pub(super) const ENTRY_MS_MAX: u64 = 2_000;
/// Keys in the table of the window, by default: as many as fit these bytes, up to this number.
const KEY_BYTES_MAX: u64 = 1 << 30;
const KEYS_MAX: u64 = 10_000_000;

impl Progress {
    /// Index of the last applied entry; 0 if there is none (entry 0 only ever holds the first
    /// membership).
    pub fn index(&self) -> u64 {
        self.last_applied.map_or(0, |id| id.index)
    }

    /// The rolling digest after `last_applied`; zeros for an empty state.
    pub fn digest(&self) -> Digest {
        Digest::try_from(&self.digest[..]).unwrap_or_default()
    }

    /// The apply version in use: all members know it, and it never goes back.
    pub fn apply_version(&self) -> u32 {
        self.agreed_version.max(BASE_VERSION)
    }

    /// The apply version that a new entry gets. The first new entry raises an older state to it.
    pub fn next_entry_version(&self) -> u32 {
        self.agreed_version.max(OLDEST_APPLY_VERSION)
    }

    /// Whether the apply version in use has `feature`.
    pub(super) fn has(&self, feature: Feature) -> bool {
        self.apply_version() >= feature.since()
    }

    /// Notes the apply version of an entry.
    pub(super) fn use_version(&mut self, version: u32) {
        if version > self.apply_version() {
            self.agreed_version = version;
        }
    }

    /// How many keys fit the table of the window, if further ones are like those that are stored.
    pub(super) fn keys_max(&self, limits: &Replicated) -> u64 {
        let keys = limits.idempotency_keys;
        let is_set = self.has_fixed_keys || keys != Replicated::default().idempotency_keys;
        if is_set || !self.has(Feature::Packs) {
            return keys;
        }
        let fitting = (KEY_BYTES_MAX * self.session_rows).checked_div(self.small_bytes);
        fitting.unwrap_or(KEYS_MAX).clamp(keys, KEYS_MAX)
    }

    /// Whether the table of the window may soon refuse new keys.
    pub fn is_window_crowded(&self, limits: &Replicated) -> bool {
        self.session_rows >= self.keys_max(limits) / 4 * 3
    }

    /// The room for opaque idempotency keys. `None` before apply version 14.
    pub fn opaque_keys(&self, limits: &Replicated) -> Option<OpaqueKeys> {
        if let Some(kept) = self.kept(limits) {
            return Some(kept.opaque);
        }
        // Log time can be ahead of the clocks by which keys are judged.
        let window_end_ms = self.forgotten_before_ms.saturating_add(limits.idempotency_window_ms);
        let now_ms = if self.leap_until_ms == 0 { window_end_ms } else { self.time_ms };
        Some(self.fingerprints.as_ref()?.report(limits, now_ms))
    }

    /// What all keys and responses take, apart from fingerprints.
    pub fn key_bytes(&self) -> u64 {
        self.session_bytes + self.kept.as_ref().map_or(0, Kept::bytes)
    }

    /// Log time without outages.
    pub fn running_ms(&self) -> u64 {
        self.time_ms.saturating_sub(self.outages_ms.unwrap_or(0))
    }

    /// Counts the outage before an entry that has moved log time on from `before_ms`.
    pub(super) fn count_outage(&mut self, before_ms: u64) {
        if let Some(outages_ms) = &mut self.outages_ms {
            *outages_ms += (self.time_ms - before_ms).saturating_sub(ENTRY_MS_MAX);
        }
    }

    /// The term of the last entry. Each leader begins with a blank entry, so while a command is
    /// applied, this is its own term too.
    fn term(&self) -> u64 {
        self.last_applied.map_or(0, |id| id.term)
    }

    /// The running time at which the present leader took over; 0 if that is not known.
    pub(super) fn elected_ms(&self) -> u64 {
        match self.election {
            Some(election) if election.term == self.term() => election.running_ms,
            Some(_) => self.running_ms(),
            None => 0,
        }
    }

    /// Stores [`Self::elected_ms`], which then stays the same until the next term.
    pub(super) fn note_election(&mut self) {
        self.election = Some(Election { term: self.term(), running_ms: self.elected_ms() });
    }

    /// The row in `view`; that of an empty state if there is none.
    pub fn load(view: &ReadView) -> Result<Self, HostFault> {
        let progress: Self = rows::load(view, Key::Progress)?.unwrap_or_default();
        match progress.apply_version() {
            ..=APPLY_VERSION => Ok(progress),
            newer => Err(HostFault(format!(
                "the state needs apply version {newer}, this balsa knows version {APPLY_VERSION}; \
                 upgrade this node"
            ))),
        }
    }
}
