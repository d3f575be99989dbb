//! The declaration of a module's collections, and the rows about them that the SDK and hosts share.
//! `module.proto` and `ABI.md` specify both. Hosts use this; modules do not need it.

#![allow(missing_docs)]

mod edit;
mod effect;

use prost::bytes::Bytes;
use prost::{Enumeration, Message};

#[cfg(not(target_arch = "wasm32"))]
pub use crate::collections::succession::{Concern, Finding, Successor, title};
pub use edit::{Edit, Edited, FAILED_ROW, FailedRow, Mode, RowEdit};
pub use effect::{Answer, Effect, GRPC, Header, Response, Seed, Sent, SentEffects, Timing};

/// How the names of the SDK's own collections begin.
pub const RESERVED: &str = "balsa.";
/// The item with the [`Record`].
pub const RECORD: &str = "balsa.record";
/// The map with a [`Migrated`] for each migration, by its name.
pub const MIGRATIONS: &str = "balsa.migrations";
/// The map with the [`Work`] on each collection, by its name.
pub const WORK: &str = "balsa.work";
/// Follows the name of an index in the key of its check. An SDK without checks drops that work.
pub const CHECK: &str = "?";
/// Follows the name of a copy, in the key of its mark in [`WORK`].
pub const COPY: &str = "=";
/// The map with a [`Failure`] for each entry of a schedule that waits for a retry. Its key is the
/// name of the schedule, and then the entry's key in it: the time, and the module's own key.
pub const FAILED: &str = "balsa.failed";
/// The keys of [`FAILED`], each after the time of its retry.
pub const RETRIES: &str = "balsa.retries";
/// The index of [`Timers`](crate::Timers). A key is their name, the module's own key, and its time.
pub const TIMES: &str = "balsa.times";
/// While entries wait for a retry: the names of schedules, or [`RETRIES`], each with the log time of
/// its last failure.
pub const YIELDING: &str = "balsa.yielding";
/// The timer of [`Context::alarm_at`](crate::Context::alarm_at).
pub const ALARM: &str = "balsa.alarm";

/// The token of a backfill's step that may share an entry of the log with others. With
/// [`Declaration::takes_batches`], the host may append a number of rows, as a little-endian `u32`.
pub const SMALL_STEP: &[u8] = b"balsa.small-step";

/// The type of a detail of UNAVAILABLE: the call needs an index that is being built.
pub const BUILDING: &str = "type.googleapis.com/balsa.module.v1.Building";

#[derive(Clone, PartialEq, Message)]
pub struct Declaration {
    #[prost(message, repeated, tag = "1")]
    pub collections: Vec<Collection>,
    /// Earlier collections whose rows are to be deleted.
    #[prost(string, repeated, tag = "2")]
    pub deleting: Vec<String>,
    /// The newest version of the module whose data this one understands, if that is a later one.
    #[prost(string, tag = "3")]
    pub understands: String,
    /// The names of its migrations.
    #[prost(string, repeated, tag = "4")]
    pub migrations: Vec<String>,
    /// For each of them, the first version that had it without a name; empty if none had.
    #[prost(string, repeated, tag = "5")]
    pub performed_by: Vec<String>,
    /// `balsa_backfill` understands a number of rows after the token [`SMALL_STEP`].
    #[prost(bool, tag = "6")]
    pub takes_batches: bool,
}

#[derive(Clone, PartialEq, Message)]
#[prost(prost_path = "crate::outlined")]
pub struct Collection {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(enumeration = "Kind", tag = "2")]
    pub kind: i32,
    /// The parts of a key, separated by `, `: `u8` to `u128`, `i8` to `i128`, `bool`, `string`,
    /// `bytes`, `bytes16` for 16 of them, and `?` for one of another type. In an index, only its
    /// own parts; in a schedule, those after the time. Empty if there are none.
    #[prost(string, tag = "3")]
    pub key: String,
    /// The package of the values' message, a dot, and its name without those of enclosing messages.
    /// Empty if it is not known.
    #[prost(string, tag = "4")]
    pub value: String,
    /// Of the values that are written, or of an index.
    #[prost(uint32, tag = "5")]
    pub version: u32,
    /// The highest version of values that can be read. In a [`Record`]: that can be stored.
    #[prost(uint32, tag = "6")]
    pub newest: u32,
    /// Of an index or a feed: the name of its map.
    #[prost(string, tag = "7")]
    pub map: String,
    /// Of an index.
    #[prost(bool, tag = "8")]
    pub unique: bool,
    /// Of a schedule: its times are those of the import `running`.
    #[prost(bool, tag = "9")]
    pub running: bool,
    /// Of a schedule: its entries have rows in [`TIMES`].
    #[prost(bool, tag = "10")]
    pub keyed: bool,
    /// Of a timer: each activation sets it, so a version without it loses nothing.
    #[prost(bool, tag = "11")]
    pub job: bool,
    /// Of a map: the module keeps it a copy of this map, so a version without it loses nothing.
    #[prost(string, tag = "12")]
    pub copy_of: String,
    /// Values of other versions are decoded as `value` too, so their fields keep their meaning.
    #[prost(bool, tag = "13")]
    pub keeps_type: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum Kind {
    Unspecified = 0,
    Item = 1,
    Map = 2,
    Index = 3,
    Versions = 4,
    Journal = 5,
    /// A journal of [`Change`]s, and an item with the log index at which it began.
    Feed = 6,
    Schedule = 7,
    /// A schedule without a key, and with at most one entry.
    Timer = 8,
}

/// What the state holds, as of the last activation.
#[derive(Clone, PartialEq, Message)]
#[prost(prost_path = "crate::outlined")]
pub struct Record {
    /// Of the module.
    #[prost(string, tag = "1")]
    pub version: String,
    /// The last version that has converted or deleted data.
    #[prost(string, tag = "2")]
    pub migrated_by: String,
    /// The log index of its activation.
    #[prost(uint64, tag = "3")]
    pub migrated_index: u64,
    #[prost(message, repeated, tag = "4")]
    pub collections: Vec<Collection>,
    /// Those that this version deletes.
    #[prost(string, repeated, tag = "5")]
    pub deleting: Vec<String>,
    #[prost(message, optional, tag = "6")]
    pub backfill: Option<Unfinished>,
    /// The migrations that this version had to run or to continue.
    #[prost(string, repeated, tag = "7")]
    pub migrating: Vec<String>,
    /// Whether its `migrate` has changed data. `None`: its SDK does not say.
    #[prost(bool, optional, tag = "8")]
    pub migrate_wrote: Option<bool>,
    /// Only with `migrate_wrote`; see [`Record::last_unnamed`].
    #[prost(string, tag = "9")]
    pub unnamed_by: String,
    /// The seed of the timers whose rows have none.
    #[prost(bytes = "vec", tag = "10")]
    pub seed: Vec<u8>,
    /// The recurring timers that this version has added, and that must be set before they run.
    #[prost(string, repeated, tag = "11")]
    pub new_recurring: Vec<String>,
    /// The log index of this version's activation, until a step of its migrations has changed data.
    #[prost(uint64, tag = "12")]
    pub unconverted_since: u64,
}

impl Record {
    /// The last version whose `migrate` may have converted data; empty if none has. Earlier SDKs
    /// do not tell that from a deletion.
    pub fn last_unnamed(&self) -> &str {
        if self.migrate_wrote.is_some() { &self.unnamed_by } else { &self.migrated_by }
    }
}

/// A migration that the state knows.
#[derive(Clone, PartialEq, Message)]
#[prost(prost_path = "crate::outlined")]
pub struct Migrated {
    /// Of the module that has recorded it.
    #[prost(string, tag = "1")]
    pub version: String,
    /// The first version that had it without a name, if any.
    #[prost(string, tag = "2")]
    pub performed_by: String,
    /// Its last step has not run.
    #[prost(bool, tag = "3")]
    pub is_pending: bool,
    /// For its next step; empty before the first one.
    #[prost(bytes = "bytes", tag = "4")]
    pub token: Bytes,
    /// Its steps so far have changed no data.
    #[prost(bool, tag = "5")]
    pub is_untouched: bool,
    /// Of a migration of each row: the map of which the token is a key.
    #[prost(string, tag = "6")]
    pub map: String,
    /// Other code has taken over since the step that has returned the token.
    #[prost(bool, tag = "7")]
    pub is_inherited: bool,
}

/// A backfill whose last step has not run.
#[derive(Clone, PartialEq, Message)]
#[prost(prost_path = "crate::outlined")]
pub struct Unfinished {
    /// Of the module that began it.
    #[prost(string, tag = "1")]
    pub version: String,
    /// The maps that came with it.
    #[prost(string, repeated, tag = "2")]
    pub maps: Vec<String>,
    /// The collections that were to be deleted after it.
    #[prost(string, repeated, tag = "3")]
    pub deleting: Vec<String>,
    /// A version has taken over that does not run it.
    #[prost(bool, tag = "4")]
    pub is_abandoned: bool,
}

/// Work on a collection that is done in steps.
#[derive(Clone, PartialEq, Message)]
#[prost(prost_path = "crate::outlined")]
pub struct Work {
    #[prost(enumeration = "Phase", tag = "1")]
    pub phase: i32,
    /// The last state key that this phase has read in ascending order; empty: none.
    #[prost(bytes = "bytes", tag = "2")]
    pub after: Bytes,
    /// How many rows it has read.
    #[prost(uint64, tag = "3")]
    pub rows: u64,
    /// The log time of the next step.
    #[prost(uint64, tag = "4")]
    pub time_ms: u64,
    /// The log time of the last step that succeeded, or of the activation.
    #[prost(uint64, tag = "5")]
    pub progress_ms: u64,
    /// Rows of the next step.
    #[prost(uint32, tag = "6")]
    pub step: u32,
    /// Since a step last succeeded.
    #[prost(uint32, tag = "7")]
    pub failures: u32,
    /// Of the last one.
    #[prost(string, tag = "8")]
    pub error: String,
    /// The state keys of two rows of a unique index that have the same key in it.
    #[prost(bytes = "bytes", repeated, tag = "9")]
    pub duplicates: Vec<Bytes>,
    /// The index serves, and is compared with its map. Without a phase, this is the result.
    #[prost(bool, tag = "10")]
    pub is_check: bool,
    /// Rows of the index that were deleted or added.
    #[prost(uint64, tag = "11")]
    pub repaired: u64,
    /// Of a check: the version of its map's values has changed.
    #[prost(bool, tag = "12")]
    pub follows_conversion: bool,
    /// The phase reads no state key from this one on. Empty: the next step fixes the end.
    #[prost(bytes = "bytes", tag = "13")]
    pub end: Bytes,
    /// The next step reads the rows before `end`, and lowers that, instead of raising `after`.
    #[prost(bool, tag = "14")]
    pub is_descending: bool,
    /// The log index of the last step, if that has succeeded.
    #[prost(uint64, tag = "15")]
    pub index: u64,
    /// Of a build: other code has done a part of it, so a check follows.
    #[prost(bool, tag = "16")]
    pub is_inherited: bool,
    /// Of a copy that an activation has begun anew: the host may give it the earlier progress.
    #[prost(bool, tag = "17")]
    pub can_resume: bool,
}

/// An index is built in the first three phases, and only a unique one needs the third.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Enumeration)]
#[repr(i32)]
pub enum Phase {
    Unspecified = 0,
    /// Deletes rows of an index that no entry has.
    Sweep = 1,
    /// Adds those that are missing.
    Fill = 2,
    /// Looks for duplicates.
    Verify = 3,
    /// Rewrites the values of a map that have another version.
    Rewrite = 4,
    /// Deletes all rows.
    Delete = 5,
}

/// An entry of a schedule whose handler has failed.
#[derive(Clone, PartialEq, Message)]
#[prost(prost_path = "crate::outlined")]
pub struct Failure {
    #[prost(uint32, tag = "1")]
    pub failures: u32,
    /// The log time of the next attempt.
    #[prost(uint64, tag = "2")]
    pub retry_ms: u64,
    /// Of the last one.
    #[prost(string, tag = "3")]
    pub error: String,
    /// The value of the entry's row.
    #[prost(bytes = "bytes", tag = "4")]
    pub seed: Bytes,
}

/// A change of a map, in its feed.
#[derive(Clone, PartialEq, Message)]
pub struct Change {
    /// The state key, without the prefix of the map.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// As it is stored; `None`: the entry was removed.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

impl Migrated {
    /// Whether some or all of the data has its form.
    pub fn has_begun(&self) -> bool {
        !self.is_pending || !(self.token.is_empty() || self.is_untouched)
    }
}

impl Work {
    /// The row under the name of an index that has differed from its map.
    pub fn report(repaired: u64) -> Self {
        Self { time_ms: crate::alarm::NEVER, is_check: true, repaired, ..Self::default() }
    }
}

impl Declaration {
    /// The collection with this name that is not an item, or else the item.
    pub fn get(&self, name: &str) -> Option<&Collection> {
        let named = self.collections.iter().filter(|collection| collection.name == name);
        named.min_by_key(|collection| collection.kind() == Kind::Item)
    }
}

impl Collection {
    /// The map from which an index, a feed or a copy is derived. Otherwise empty.
    pub fn source(&self) -> &str {
        if self.copy_of.is_empty() { &self.map } else { &self.copy_of }
    }

    /// Whether both have the same rows. An item and a map with the same name do not.
    pub fn is_stored_like(&self, other: &Self) -> bool {
        self.name == other.name && (self.kind() == Kind::Item) == (other.kind() == Kind::Item)
    }
}
