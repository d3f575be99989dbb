//! What goes into the log and what comes out of applying it.
//!
//! A command ([`pb::Command`]) is encoded once, by the node that proposes it, and is carried as
//! those bytes through replication, log and apply. An [`Outcome`] is its result, the same on every
//! replica.

use std::fmt;

use balsa_protocol::command as pb;
use bytes::Bytes;
use prost::Message;

use crate::measure::Span;
use crate::state_machine::EffectEvent;

/// The newest version of the host's semantics: what a given entry means to `apply`. Each release
/// has one. A cluster uses the version once all of its members know it.
pub const APPLY_VERSION: u32 = 15;

/// The oldest version that a node gives to a new entry: the version of the previous release, from
/// which a cluster upgrades node by node. Entries of older versions are only replayed.
pub const OLDEST_APPLY_VERSION: u32 = 14;

/// The first version that keeps the idempotency keys of clients for a day, and names effects.
pub const KEPT_KEYS_VERSION: u32 = 15;

/// Why a guest was stopped. Deterministic: replicated as this number; the text that goes with it is
/// one node's.
///
/// `docs/reference/errors.md` shows the doc comment of each class to users.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, prost::Enumeration)]
#[repr(i32)]
pub enum TrapClass {
    /// The module panicked or aborted.
    #[error("the module stopped with a trap (a panic or `unreachable`)")]
    Unreachable = 1,
    /// The call used up its fuel. See the [remedies](docs/reference/limits.md#out-of-fuel).
    #[error("the call used up its fuel")]
    OutOfFuel = 2,
    /// The call used up its memory.
    #[error("the call used up its memory")]
    OutOfMemory = 3,
    /// The module recursed too deeply.
    #[error("the call recursed too deep")]
    StackOverflow = 4,
    /// The module accessed memory or a table out of bounds.
    #[error("the module accessed memory out of bounds")]
    OutOfBounds = 5,
    /// The module divided by zero, or converted a number that does not fit.
    #[error("the module made an arithmetic error")]
    Arithmetic = 6,
    /// The module made an invalid indirect call.
    #[error("the module made a bad indirect call")]
    BadCall = 7,
    /// The module passed an invalid pointer or argument to the runtime. Or it called a stream, a
    /// command that waits, a module that is running, or
    /// [too many modules deep](docs/reference/limits.md#calls-between-modules).
    #[error("the module passed a bad pointer or argument to the host")]
    BadHostCall = 8,
    /// A query tried to write, to call a command or to send an effect.
    #[error("a query tried to write")]
    WriteInQuery = 9,
    /// The module returned no output, more than one, one that is too large, or an unknown result
    /// code.
    #[error("the module broke the calling convention (output or result code)")]
    BadResult = 10,
    /// The module wrote a key or a value above its limit.
    #[error("the module wrote a key or value above its limit")]
    TooLarge = 11,
    /// The module called `proc_exit`.
    #[error("the module called exit")]
    Exit = 12,
    /// The module wrote more than a command or an [activation](docs/reference/limits.md#activation)
    /// may.
    #[error("the call wrote more than its limits allow")]
    WriteLimit = 13,
    /// The module did not run. An operator [skipped the log entry](docs/operating/monitoring.md),
    /// because it crashed every node.
    #[error("the call was skipped by an operator, since it ended every node that ran it")]
    Skipped = 14,
}

impl TrapClass {
    /// The class with this number.
    pub fn from_number(number: u32) -> Option<Self> {
        Self::try_from(i32::try_from(number).ok()?).ok()
    }

    /// In order of their numbers.
    pub fn all() -> impl Iterator<Item = Self> {
        (1..).map_while(Self::from_number)
    }

    /// Whether it ran into a limit that an operator sets.
    pub fn is_limit(self) -> bool {
        matches!(self, Self::OutOfFuel | Self::OutOfMemory | Self::WriteLimit)
    }

    /// As golden scripts and metrics spell it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unreachable => "unreachable",
            Self::OutOfFuel => "out_of_fuel",
            Self::OutOfMemory => "out_of_memory",
            Self::StackOverflow => "stack_overflow",
            Self::OutOfBounds => "out_of_bounds",
            Self::Arithmetic => "arithmetic",
            Self::BadCall => "bad_call",
            Self::BadHostCall => "bad_host_call",
            Self::WriteInQuery => "write_in_query",
            Self::BadResult => "bad_result",
            Self::TooLarge => "too_large",
            Self::Exit => "exit",
            Self::WriteLimit => "write_limit",
            Self::Skipped => "skipped",
        }
    }
}

/// The host's deterministic error: decided by `apply` from the log and the state alone.
///
/// If a change of modules is refused, the second paragraph of the doc comment says what a user
/// should do. `docs/reference/errors.md` shows it beside the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error, prost::Enumeration)]
#[repr(i32)]
pub enum Refusal {
    /// No active module serves the method at this index.
    #[error("no active module serves this method")]
    UnknownMethod = 1,
    /// The method is a query.
    #[error("this method is a query; a query is not a command")]
    NotACommand = 2,
    /// The idempotency key is older than the horizon: it may have been applied and forgotten.
    #[error(
        "the cluster has forgotten keys as old as this idempotency key, so its command may have \
         been applied; read the state before you send it with a new key"
    )]
    KeyForgotten = 3,
    /// The key was used with another request.
    #[error("the idempotency key was used before with another request")]
    KeyReused = 4,
    /// The responses inside the window fill their room.
    #[error("too many idempotency keys are remembered; retry later or without a key")]
    KeysFull = 5,
    /// The entry's reply does not fit what is left of the idempotency table.
    #[error(
        "the reply is too large to be remembered at present, so the command was undone; ask for \
         less, or send it later with a new key"
    )]
    ReplyTooLarge = 6,
    /// An activation whose expected generation is not the active one.
    ///
    /// Nothing: the leader checks again against that activation.
    #[error("another activation came first")]
    GenerationMismatch = 7,
    /// The module's bytes are not a valid module.
    ///
    /// Run `balsa module check`.
    #[error("the module is not valid")]
    InvalidModule = 8,
    /// A part of an upload that does not follow the last one, or does not belong to it.
    ///
    /// Push again.
    #[error("the part of the upload is not the next one")]
    UploadOutOfPlace = 9,
    /// Too many modules, or too many bytes of them, are uploaded and not activated.
    ///
    /// Wait until interrupted uploads [expire](docs/reference/limits.md#uploads-and-history).
    #[error("too many other uploads; retry when they are activated or have expired")]
    UploadsFull = 10,
    /// An activation of bytes that are not there.
    ///
    /// Push again.
    #[error("the module's bytes were not uploaded, or have expired")]
    NotUploaded = 11,
    /// Another module serves a service that this one claims.
    ///
    /// [Move the service](docs/modules/migrations.md#a-service-moves-to-another-module), or rename
    /// its package.
    #[error("another module serves one of the services already")]
    ServiceTaken = 12,
    /// `balsa_init` or `balsa_migrate` did not end well.
    ///
    /// Read the error in `balsa module history`.
    #[error("the module's init or migrate failed")]
    MigrationFailed = 13,
    /// The module is active, which this change does not allow.
    ///
    /// Remove it from `balsa.toml` first.
    #[error("the module is active")]
    ModuleServes = 14,
    /// No module has this name.
    ///
    /// Look up the name in `balsa module list`.
    #[error("no module has this name")]
    UnknownModule = 15,
    /// The state of the module that had this name is still being deleted.
    ///
    /// Repeat `balsa module drop`.
    #[error(
        "the state of the module that had this name is still being deleted; drop it again to go on"
    )]
    ModuleDropping = 16,
    /// The state of the module would grow beyond its quota.
    #[error("the state of the module would grow beyond its quota (max_bytes)")]
    QuotaExceeded = 17,
    /// A command that makes the state larger while the disk of a member is full.
    #[error(
        "a member's disk is full, and this command would make the state larger; delete something \
         or retry later"
    )]
    DiskFull = 18,
    /// The policy at this index does not allow the call.
    #[error("the caller may not call this method")]
    NotAllowed = 19,
    /// The module answers no calls until its backfill is done, or this one needs an index that is
    /// being built.
    #[error("the module is converting its data; retry later")]
    Backfilling = 20,
    /// The command before it in its stream has not succeeded, or that is forgotten.
    #[error("the command before this one in its stream is not known to have succeeded")]
    OutOfTurn = 21,
    /// The node that received the call did not know yet which metadata the module reads.
    #[error("the module was replaced by one that reads other metadata; send the call again")]
    LacksMetadata = 22,
    /// The module calls a method that no active module serves.
    #[error("the module calls a method that no active module serves")]
    CalleeMissing = 23,
    /// The policy does not allow a call that the module makes, or the callee takes no second one.
    #[error("the module may not call a method that it needs")]
    CalleeNotAllowed = 24,
    /// The target of an effect is unknown, or not for this module.
    #[error("the module sends to a target that is unknown, or that it may not use")]
    TargetNotAllowed = 25,
    /// Too many effects wait for a target.
    #[error("too many effects wait for their target; retry later")]
    OutboxFull = 26,
    /// A node received the call before the window, so another attempt of it may be forgotten.
    #[error(
        "the call was under way for longer than its idempotency key is kept, and may have been \
         applied; read the state before you send it again"
    )]
    Overdue = 27,
    /// The caller has no such sequence: it has expired, was evicted, or is from before a restore.
    #[error(
        "the sequence has expired, was evicted, or is from before a restore, so an earlier attempt \
         of this command may have been applied"
    )]
    SequenceForgotten = 28,
    /// The command has succeeded, and its response is no longer kept.
    #[error(
        "an earlier attempt of this command has succeeded, but its response is no longer kept; do \
         not send the command again"
    )]
    ResponseForgotten = 29,
    /// The room cannot hold the caller's opaque keys for the minimum.
    #[error(
        "this caller's idempotency keys fill the room for keys that are no UUIDv7, so the command \
         was not run; use UUIDv7 keys, enlarge the volumes, or shorten limits.idempotency_keep_ms"
    )]
    OpaqueKeysFull = 30,
    /// The key is unknown, and older than the last restore or recovery.
    #[error(
        "the idempotency key is from before the cluster was restored, so the outcome is unknown: \
         the command may have run and sent its effects, and then been lost; check that before you \
         send it with a new key"
    )]
    KeyLost = 31,
}

impl Refusal {
    /// The refusal with this number.
    pub fn from_number(number: u32) -> Option<Self> {
        Self::try_from(i32::try_from(number).ok()?).ok()
    }

    /// In order of their numbers.
    pub fn all() -> impl Iterator<Item = Self> {
        (1..).map_while(Self::from_number)
    }
}

/// A guest's own error: a gRPC code from 1 to 16, a message, and the encoded `google.rpc.Status` it
/// came from, if there was one.
pub use balsa_protocol::command::Status as GuestStatus;

/// How a call ended; the three deterministic ways. A host fault is not among them: it stops the
/// node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The response message.
    Ok(Bytes),
    /// The guest's error.
    Status(GuestStatus),
    /// The guest was stopped.
    Trap(TrapClass),
    /// The host's error.
    Refused(Refusal),
}

impl From<&Outcome> for pb::Outcome {
    fn from(outcome: &Outcome) -> Self {
        use pb::outcome::Kind;
        let kind = match outcome {
            Outcome::Ok(bytes) => Kind::Ok(bytes.clone()),
            Outcome::Status(status) => Kind::Status(status.clone()),
            Outcome::Trap(class) => Kind::Trap(*class as u32),
            Outcome::Refused(refusal) => Kind::Refusal(*refusal as u32),
        };
        Self { kind: Some(kind), metadata: Vec::new() }
    }
}

impl TryFrom<pb::Outcome> for Outcome {
    type Error = UnknownOutcome;

    fn try_from(outcome: pb::Outcome) -> Result<Self, UnknownOutcome> {
        use pb::outcome::Kind;
        Ok(match outcome.kind.ok_or(UnknownOutcome)? {
            Kind::Ok(bytes) => Self::Ok(bytes),
            Kind::Status(status) => Self::Status(status),
            Kind::Trap(number) => Self::Trap(TrapClass::from_number(number).ok_or(UnknownOutcome)?),
            Kind::Refusal(number) => {
                Self::Refused(Refusal::from_number(number).ok_or(UnknownOutcome)?)
            }
        })
    }
}

/// An outcome that this version does not know: written by a newer one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an outcome of a kind that this version of balsa does not know")]
pub struct UnknownOutcome;

/// How a command or a query ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Executed {
    /// For a command the log index where it took effect, for a query the index it read at.
    pub index: u64,
    /// Its outcome.
    pub outcome: Outcome,
    /// Whether this is the stored outcome of an earlier attempt with the same key.
    pub replayed: bool,
    /// Text of a trap, for the author.
    pub trap_detail: Option<String>,
    /// The headers and trailers that the module has set.
    pub metadata: Vec<pb::Metadatum>,
    /// The calls that a query has made of other modules.
    pub nested: Vec<Nested>,
}

impl Executed {
    /// An outcome at this index that is not replayed, and has nothing else.
    pub fn new(index: u64, outcome: Outcome) -> Self {
        let (metadata, nested) = (Vec::new(), Vec::new());
        Self { index, outcome, replayed: false, trap_detail: None, metadata, nested }
    }
}

/// What a proposer gets back through Raft.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reply {
    /// Log index at which the command took effect (for a replayed one: the first time).
    pub index: u64,
    /// An encoded `balsa.command.v1.Outcome`; empty for entries that are not commands.
    pub outcome: Bytes,
    /// Whether this is the stored reply to an earlier attempt.
    pub replayed: bool,
    /// Text of a trap, on the node that applied it for its client; never replicated.
    pub trap_detail: Option<String>,
    /// What that took there.
    pub timing: Timing,
    /// What the entry has done with effects, in order. It is not sent to other nodes.
    pub effects: Vec<EffectEvent>,
}

impl Reply {
    /// A command with this outcome. The index is not known yet.
    pub(crate) fn with(outcome: &Outcome) -> Self {
        Self { outcome: pb::Outcome::from(outcome).encode_to_vec().into(), ..Self::default() }
    }

    pub(crate) fn ok() -> Self {
        Self::with(&Outcome::Ok(Bytes::new()))
    }

    pub(crate) fn refused(refusal: Refusal, detail: Option<String>) -> Self {
        Self { trap_detail: detail, ..Self::with(&Outcome::Refused(refusal)) }
    }
}

/// A module's run, with its fuel.
pub type Ran = (Span, u64);

/// How long a node worked on a command. Any is equal to any other, since replies are compared
/// without it.
#[derive(Debug, Clone, Default)]
pub struct Timing {
    /// Its turn on the apply thread.
    pub applied: Option<Span>,
    /// The module's run, with its fuel, if there was one.
    pub ran: Option<Ran>,
    /// The first calls that it made of other modules, in order of their start.
    pub nested: Vec<Nested>,
    /// By how much it has enlarged the changes that wait for a checkpoint.
    pub changed_bytes: usize,
}

/// A call of one module by another.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nested {
    /// The full gRPC path.
    pub method: String,
    /// 1 if the outermost module made it, 2 if a callee of that did, and so on.
    pub depth: usize,
    /// Its time and fuel, with those of its callees.
    pub ran: Ran,
    /// Whether it returned a message.
    pub is_ok: bool,
}

impl PartialEq for Timing {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Timing {}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "reply at {} ({} bytes)", self.index, self.outcome.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trap_classes_and_refusals_are_read_back_from_their_numbers() {
        assert_eq!((TrapClass::all().count(), Refusal::all().count()), (14, 31));
        assert!(TrapClass::all().all(|class| TrapClass::from_number(class as u32) == Some(class)));
        assert_eq!((TrapClass::from_number(0), Refusal::from_number(0)), (None, None));
    }
}
