//! What the host says about the node and the log.

use std::ops::Range;

use crate::context::{Context, View};
use crate::imports;
use crate::status::Status;

/// The fields of the import `context` after its first 48 bytes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Situation {
    /// A query that is not linearizable.
    pub(crate) is_stale: bool,
    /// `migrate` after a version without a declaration.
    pub(crate) follows_undeclared: bool,
    /// The host derives the keys of timers' effects from seeds, and the module can have effects.
    pub(crate) has_seeds: bool,
    /// See [`Context::room`].
    pub(crate) room: Option<u64>,
    /// The time of the alarm before this command, or `u64::MAX`. `None`: the host does not say.
    pub(crate) alarm_ms: Option<u64>,
    /// Log indexes that restores have skipped.
    pub(crate) gaps: Vec<Range<u64>>,
}

impl View {
    /// The [`running_ms`](Self::running_ms) at which the present leader took over, or 0 if that was
    /// before the cluster had a module that asks. Clients cannot renew leases during an election.
    /// To make up for that, let a lease end at `end_ms.max(ctx.elected_ms() + ttl_ms)`.
    pub fn elected_ms(&self) -> u64 {
        imports::elected_ms()
    }

    /// The log index at which the cluster began anew after its last restore or recovery, or 0 if
    /// there was none. Clients may have seen changes that were lost then.
    ///
    /// It is the time of the restore in microseconds since 1970. [`Context::next_id`] uses it.
    pub fn restored_at(&self) -> u64 {
        imports::restored_at()
    }

    /// Fails with OUT_OF_RANGE if a client cannot have `index` from the log that led to this state.
    pub(crate) fn check_index(&self, index: u64) -> Result<(), Status> {
        let Situation { is_stale, gaps, .. } = imports::situation();
        let why = if gaps.iter().any(|gap| gap.contains(&index)) {
            "was lost when the cluster was restored or recovered"
        } else if index > self.index() && !is_stale {
            "is ahead of this cluster's log, which may have been set up again"
        } else {
            return Ok(());
        };
        Err(Status::out_of_range(format!("log index {index} {why}; read the state again")))
    }
}

impl Context {
    /// The id that follows `last`, which the module stores; 0 before the first. Use it for each
    /// number that clients keep, such as an id or a receipt.
    ///
    /// This is `last + 1`, but after a restore it skips to above
    /// [`restored_at`](View::restored_at), a number of 16 digits. So it repeats no id that the
    /// restore has lost, even if one backup is restored twice.
    pub fn next_id(&self, last: u64) -> u64 {
        last.max(self.restored_at()) + 1
    }

    /// By how many bytes of keys and values this command may enlarge the state: what is left of the
    /// module's quota, or 0 while a disk is full. The command's own writes do not change it. A
    /// module can delete what it does not need, instead of being refused.
    ///
    /// `None` if there is no such limit, in `init` and `migrate`, and if the cluster does not
    /// report it (see `docs/operating/upgrades.md`).
    pub fn room(&self) -> Option<u64> {
        imports::situation().room
    }
}
