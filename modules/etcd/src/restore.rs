//! The revision after a restore. Clients may know revisions that the backup lacks, also those that
//! followed another restore. Only the time can tell how many: so the store jumps to the reading of
//! a clock that counts faster than clients write.
//!
//! All backups of a store must use the same clock, or a later restore could fall below an earlier
//! one. That is why no setting chooses it, and why stores without [`LEAD`] keep microseconds.

use balsa_sdk::{Context, Status, View};

use crate::note::LEAD;
use crate::v1::State;

/// The clock counts 100 000 revisions a second from the start of 2025. Until 2056 that gives at
/// most 14 digits, which is what Lua's JSON keeps.
const REVISION_US: u64 = 10;
const START_US: u64 = 1_735_689_600_000_000;
/// What a restore skips if its time is too early for the revision.
const SKIPPED_REVISIONS: i64 = 1_000_000_000;

fn clock(time_us: u64) -> i64 {
    (time_us.saturating_sub(START_US) / REVISION_US) as i64
}

impl State {
    /// The store is compacted at the new revision, which makes watchers and caches list again.
    pub(crate) fn follow_restore(&mut self, ctx: &View) -> Result<(), Status> {
        let restored_at = ctx.restored_at();
        if self.index >= restored_at || self.is_importing {
            return Ok(());
        }
        let due =
            LEAD.get(ctx)?.map_or(restored_at as i64, |lead| clock(restored_at) + lead as i64);
        self.revision = if due > self.revision { due } else { self.revision + SKIPPED_REVISIONS };
        (self.index, self.compacted) = (restored_at, Some(self.revision));
        Ok(())
    }

    /// Sets the clock ahead if the revision has overtaken it, as an imported one can.
    pub(crate) fn note_lead(&self, ctx: &mut Context) -> Result<(), Status> {
        let ahead = self.revision - clock(ctx.now_ms().saturating_mul(1000));
        if ahead > 0 && LEAD.get(ctx)?.is_some_and(|lead| lead < ahead as u64) {
            LEAD.set(ctx, ahead as u64);
        }
        Ok(())
    }
}
