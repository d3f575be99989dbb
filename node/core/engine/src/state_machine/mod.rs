//! The replicated state machine: what a command *does*.
//!
//! [`StateMachine::apply`] is a function of the log's entries and of the state they found. It reads
//! no clock and no random numbers (entries carry both), and does not depend on the order of a hash
//! map, on this node's configuration, on where a batch ends, or on when a restart or a snapshot
//! happened. After the same entry every replica holds the same bytes and gave the same reply;
//! replicas compare their [`digest`]s to check that.
//!
//! A command ends in one of three ways. A guest's response or error and a trap are *outcomes*:
//! deterministic, part of the digest, remembered for a retry. A refusal is the host's deterministic
//! error: a refused call leaves nothing behind, a refused change of modules is in their history.
//! Everything else is a [`HostFault`](crate::wasm::HostFault) (a disk, damaged bytes, an entry of a
//! newer version): it is never answered, never skipped, and stops the node.
//!
//! One thread owns the [`StateMachine`]. All others read through a [`Reader`], which always shows
//! the state right after some whole batch: keys, modules, limits and index that belong together.
//!
//! | file | |
//! |---|---|
//! | `machine` | the state machine as its thread holds it: open, install |
//! | `apply` | entries in, outcomes out; publish |
//! | `execute` | a module runs, and its writes stay or not |
//! | `calls` | a module calls others |
//! | `checkpoint` | the state becomes durable |
//! | `periods` | checkpoints by time are put off under a heavy load |
//! | `throttle` | entries slow down to the speed of checkpoints |
//! | `scouts` | waiting calls run ahead, to warm the cache |
//! | `modules` | which module serves which method |
//! | `module_lifecycle` | modules uploaded, activated, refused, stopped, dropped |
//! | `uploads` | modules that arrive in parts |
//! | `history` | activations and refusals of modules, and the desired states that were decided |
//! | `quota` | how much a module's state holds, and may hold |
//! | `sessions` | exactly once |
//! | `trimming` | the room for idempotency keys, and dropping their responses |
//! | `sequences` | exactly once and in order, for a day |
//! | `alarms` | calls that modules have scheduled, and migrations in steps |
//! | `edits` | rows that operators put and remove |
//! | `footprints` | the collections that migrations have left alone, for imports |
//! | `effects` | requests to targets outside, and their answers |
//! | `changes` | which keys each batch changes, for streams that wait for them |
//! | `settings` | the replicated limits and the policy |
//! | `progress` | the row that changes with every batch |
//! | `versions` | what entries of older apply versions lack |
//! | `gaps` | log indexes that restores have skipped |
//! | `lineage` | what survives a restore, and when the last one was |
//! | `repeats` | timers that run again after a restore |
//! | `large_replies` | the memory that large replies of commands hold |
//! | `rows` | rows as messages |
//! | `sdk_rows` | the rows about migrations and indexes that the SDK shares |
//! | `digest` | the rolling digest and the deep hash |
//! | `query` | reading: views, queries |
//! | `snapshot_at` | the state right after one entry |
//! | `fork` | a second state machine on a copy of the state, for the review of a new version |
//! | `fork_file` | the rows of a fork move to a file |
//! | `tap` | what a review learns of the real state: entries, commands and written keys |
//! | `replay` | for copies of a state: what an entry writes, and commands that no log has |
//! | `test_host` | for tests of modules: going back to a state, idle time, invariants |
//! | `snapshot` | the state as a stream |

#![deny(clippy::iter_over_hash_type, clippy::disallowed_methods)]

mod alarms;
mod apply;
mod batches;
mod budget;
mod calls;
mod changes;
mod checked;
mod checkpoint;
mod derive;
pub mod digest;
mod edits;
mod effects;
mod execute;
mod footprints;
mod fork;
mod fork_file;
mod gaps;
mod history;
mod kept_work;
mod large_replies;
mod lineage;
mod machine;
mod module_lifecycle;
mod modules;
mod periods;
mod progress;
mod query;
mod quota;
mod repeats;
mod replay;
mod rows;
mod scouts;
pub mod sdk_rows;
mod sequences;
mod sessions;
mod settings;
mod snapshot;
mod snapshot_at;
mod steps;
mod tap;
mod tasks;
mod test_host;
mod throttle;
mod trimming;
mod uploads;
mod versions;
mod wanted;

#[cfg(test)]
mod tests;

pub use changes::{Changes, Listener};
pub use checkpoint::Checkpoint;
pub use derive::MapEntry;
pub use edits::{describe_edit, edit_result};
pub use effects::{Departure, EffectEvent, Fate, Outbox, effect_problem};
pub use fork::Fork;
pub use fork_file::{FileWrite, ScratchFiles};
pub use kept_work::Backlog;
pub use machine::{Options, StateMachine, load_membership};
pub use modules::{ActiveModule, Registry};
pub use progress::Progress;
pub use query::{QueryError, ReadSet, Reader, View};
pub use sequences::{Place, SequenceKey};
pub use sessions::{KeptKeys, OpaqueKeys, key_in_stream, place_in_stream, quoted_key_ms};
pub use settings::clamp;
pub use snapshot::{
    CHUNK_BYTES_MAX, Contents, Received, Receiver, Snapshot, SnapshotDecoder, SnapshotError,
    SnapshotReader, SnapshotWriter,
};
pub use snapshot_at::SnapshotAt;
pub use tap::{CallObserver, Tap, Tapped, WrittenKeys};
pub use test_host::{CheckBounds, Saved};
pub use uploads::upload_parts;
#[cfg(any(test, feature = "testing"))]
pub(crate) use versions::first_version;
pub use versions::skip_command;
