//! Bugs that the simulator can put back, to show that it finds them.
//!
//! Only builds with debug assertions contain them, and only the simulator switches one on.

use std::sync::OnceLock;

/// A bug that can be switched on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailPoint {
    /// Late answers to earlier requests confirm a read.
    StaleRead,
    /// A leader without a majority goes on sending heartbeats.
    NoStepDown,
    /// A leader whose disk hangs does not hand over.
    HungLeader,
    /// The log reports entries as durable before it has synced them.
    ReplyBeforeSync,
    /// A checkpoint does not wait for the log.
    EarlyCheckpoint,
    /// Some idempotency keys are not stored.
    ForgottenKey,
    /// A live stream misses changes between a call of its query and the start of its wait.
    MissedWakeUp,
    /// A start does not notice that its log has lost its end.
    UnnoticedLoss,
    /// A damaged record of the log stops its node.
    NoLogRepair,
    /// Stored replies do not count against the room on the disk.
    UncountedReplies,
    /// Timeouts of elections never grow.
    FixedTimeouts,
    /// A stream to a member that does not answer keeps the log from being purged.
    PinnedLog,
    /// A node on a restored volume votes under the id of its original.
    CopyVotes,
    /// Some effects wait again after their handler has run.
    AnswerTwice,
    /// Later leaders send an effect with another key.
    KeyOfLeader,
    /// An effect without a handler is deleted although it has failed.
    LostEffect,
    /// The effects of a command stay although it returns an error.
    EffectOfFailure,
    /// The writes of a callee stay although it returns an error.
    CalleeNotUndone,
    /// An import takes rows that were exported before a migration.
    UnmigratedImport,
    /// The key of a named effect depends on its position, and not on its name.
    KeyByPosition,
    /// The effects of a timer that runs again after a restore count as new.
    AgeFromRestore,
    /// A rehearsal compares no index.
    UncomparedIndex,
    /// A rehearsal runs no step of a migration.
    UnrehearsedMigration,
    /// A key runs again after the window.
    LateRetryRuns,
    /// An evicted UUIDv7 looks as if it was never used.
    StuckHorizon,
    /// The key of a named effect depends on its request.
    KeyByRequest,
    /// A UUIDv7 that a restore has lost runs again.
    LostKeyRuns,
    /// A command that runs again after a restore gives its effects new keys.
    RandomEffectKey,
    /// An effect is sent again at any age.
    OverdueEffectSent,
}

static ON: OnceLock<FailPoint> = OnceLock::new();

impl FailPoint {
    /// Whether this process has the bug.
    #[inline]
    pub fn is_on(self) -> bool {
        cfg!(debug_assertions) && ON.get() == Some(&self)
    }

    /// Puts the bug into this process. Returns false if this build cannot have it, or the process
    /// has one already.
    pub fn switch_on(self) -> bool {
        cfg!(debug_assertions) && ON.set(self).is_ok()
    }
}
