//! Forgets history. A compaction only notes its revision. A timer then goes along the changes up to
//! it, and deletes what they have replaced.

use balsa_sdk::{Bytes, Context, Status};

use crate::settings::Settings;
use crate::store::Writer;
use crate::v1::{State, Upkeep};
use crate::{CHANGES, COMPACTION, DELETED, STATE, UPKEEP, error, removal, store};

/// For so long, existing watchers can still read the changes before a compaction.
const GRACE_MS: u64 = 1000;
/// The work of one step. Each change counts with its value and `CHANGE_BYTES`.
const STEP_BYTES: usize = 8 << 20;
const CHANGE_BYTES: usize = 4 << 10;
/// Stands in for the value of a deletion.
const DELETION_BYTES: usize = 12 << 10;
/// How often `keep_revisions` is applied.
const CHECK_MS: u64 = 5000;
const IDLE_MS: u64 = 3_600_000;

impl Upkeep {
    /// No field is ever 0, which would change the size of the row.
    pub(crate) fn first() -> Self {
        Self {
            revision: 1,
            number: 1,
            marked_ms: 1,
            marked_revision: 1,
            next_floor: 1,
            next_floor_index: 1,
            next_floor_ms: 1,
        }
    }

    fn raise_floor(&mut self, state: &mut State, floor: i64, index: u64) {
        // The deletions of the old floor were left for watchers that begin there.
        if self.revision == state.floor {
            self.number = 1;
        }
        (state.floor, state.floor_index) = (floor, index);
    }
}

pub(crate) fn compact(ctx: &mut Context, state: &mut State, revision: i64) -> Result<(), Status> {
    error::COMPACTED.when(revision <= state.compacted())?;
    error::FUTURE_REVISION.when(revision > state.revision)?;
    state.compacted = Some(revision);
    STATE.set(ctx, state)?;
    COMPACTION.set(ctx, ctx.now_ms())
}

/// Compacts at a revision that is being written, without a delay. The caller stores `state`.
pub(crate) fn forget_before(
    ctx: &mut Context,
    state: &mut State,
    revision: i64,
) -> Result<(), Status> {
    if state.floor >= revision {
        return Ok(());
    }
    state.compacted = Some(state.compacted().max(revision));
    let mut upkeep = UPKEEP.get_or_default(ctx)?;
    upkeep.raise_floor(state, revision, state.written_index(ctx)?);
    UPKEEP.set(ctx, &upkeep)?;
    COMPACTION.set(ctx, ctx.now_ms())
}

/// The handler of the timer.
pub(crate) fn step(ctx: &mut Context) -> Result<(), Status> {
    let (mut state, mut upkeep) = (State::read(ctx)?, UPKEEP.get_or_default(ctx)?);
    let now_ms = ctx.now_ms();
    // The sweep must not pass a revision that still gets changes.
    if !state.removals.is_empty() {
        let mut writer = Writer::new(ctx, state);
        removal::step(ctx, &mut writer)?;
        STATE.set(ctx, &writer.state)?;
        return COMPACTION.set(ctx, now_ms + 1);
    }
    if state.is_importing {
        return COMPACTION.set(ctx, now_ms + CHECK_MS);
    }
    let mut next_ms = follow_settings(&Settings::read(ctx), now_ms, &mut state, &mut upkeep)?;
    if upkeep.next_floor > state.floor && upkeep.next_floor_ms <= now_ms {
        upkeep.raise_floor(&mut state, upkeep.next_floor, upkeep.next_floor_index);
    }
    if state.compacted() > state.floor {
        if upkeep.next_floor <= state.floor {
            (upkeep.next_floor, upkeep.next_floor_index) =
                (state.compacted(), state.written_index(ctx)?);
            upkeep.next_floor_ms = now_ms + GRACE_MS;
        }
        next_ms = next_ms.min(upkeep.next_floor_ms);
    }
    if sweep(ctx, &mut upkeep, state.floor)? {
        // Not in this entry of the log, so that clients' commands run in between.
        next_ms = now_ms + 1;
    }
    STATE.set(ctx, &state)?;
    UPKEEP.set(ctx, &upkeep)?;
    COMPACTION.set(ctx, next_ms)
}

/// Compacts as far as the settings say. Returns when that is due again.
fn follow_settings(
    settings: &Settings,
    now_ms: u64,
    state: &mut State,
    upkeep: &mut Upkeep,
) -> Result<u64, Status> {
    let (mut revision, mut next_ms) = (0, now_ms + IDLE_MS);
    if let Some(revisions) = settings.keep_revisions()? {
        revision = state.revision.saturating_sub_unsigned(revisions);
        next_ms = now_ms + CHECK_MS;
    }
    if let Some(period_ms) = settings.keep_history_ms()? {
        if upkeep.marked_ms.saturating_add(period_ms) <= now_ms {
            revision = revision.max(upkeep.marked_revision);
            (upkeep.marked_ms, upkeep.marked_revision) = (now_ms, state.revision);
        }
        next_ms = next_ms.min(upkeep.marked_ms.saturating_add(period_ms));
    }
    if revision > 1 {
        state.compacted = Some(state.compacted().max(revision));
    }
    Ok(next_ms)
}

/// Deletes some rows that no revision from `floor` on needs. Returns whether there may be more.
fn sweep(ctx: &mut Context, upkeep: &mut Upkeep, floor: i64) -> Result<bool, Status> {
    let rest = (upkeep.revision, upkeep.number, Bytes::new())..(floor + 1, 0, Bytes::new());
    let mut bytes = 0;
    for row in CHANGES.range(ctx, rest) {
        if bytes >= STEP_BYTES {
            return Ok(true);
        }
        let ((revision, number, key), record) = row?;
        // Its key can be in three rows, and twice as long there.
        bytes += CHANGE_BYTES + 6 * key.len();
        bytes += record.value.as_ref().map_or(DELETION_BYTES, Bytes::len);
        if let Some(previous) = record.previous {
            store::remove_change(ctx, &key, previous);
        }
        if record.is_deletion() {
            DELETED.remove(ctx, &(&key, revision));
            if revision < floor {
                store::remove_change(ctx, &key, record.at());
            }
        }
        (upkeep.revision, upkeep.number) = (revision, number + 1);
    }
    Ok(false)
}
