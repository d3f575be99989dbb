//! Deletes more keys in one revision than one command can write.
//!
//! The command writes the first deletions, and notes the others in the state as a [`Removal`]. From
//! then on, reads skip their rows. A timer writes these deletions in steps, with the revision of
//! the command, and watchers of those keys wait for that.

use std::ops::Bound::{Excluded, Unbounded};

use balsa_sdk::prost::Message;
use balsa_sdk::{Bytes, Context, Status, View};

use crate::note::{LATE_INDEX, LATE_REVISIONS};
use crate::span::Span;
use crate::store::Writer;
use crate::v1::{Position, Record, Removal, State};
use crate::{ATTACHED, COMPACTION, KEYS, UNFINISHED_DELETE, error};

/// Each call reads the state, so no removal is added beyond this size.
const REMOVALS_BYTES_MAX: usize = 128 << 10;

impl Removal {
    fn covers(&self, key: &Bytes, row: &Record) -> bool {
        (self.lease == 0 || self.lease == row.lease)
            && (row.revision(), row.at().number) < (self.revision, self.number)
            && self.surrounds(key)
    }

    fn surrounds(&self, key: &[u8]) -> bool {
        is_ordered(&self.first, key) && is_ordered(key, &self.last)
    }

    pub(crate) fn overlaps(&self, span: Span) -> bool {
        *span.key <= self.last && !span.ends_before(&self.first)
    }
}

/// `a <= b`. The usual comparison takes fuel for each byte of a common prefix.
fn is_ordered(a: &[u8], b: &[u8]) -> bool {
    let words = a.as_chunks().0.iter().zip(b.as_chunks().0);
    let equal = words.take_while(|(a, b)| u64::from_le_bytes(**a) == u64::from_le_bytes(**b));
    let common = 8 * equal.count();
    a[common..] <= b[common..]
}

/// The key up to which all from `key` on are deleted, or all with this lease.
fn deleted_up_to(removals: &[Removal], key: &[u8], lease: i64) -> Option<Bytes> {
    let mut whole = removals.iter().filter(|it| !it.has_newer && [0, lease].contains(&it.lease));
    whole.find(|it| it.surrounds(key)).map(|it| it.last.clone())
}

/// The revision in which one of these has deleted a row of `KEYS`.
pub(crate) fn deleted_at(removals: &[Removal], key: &Bytes, row: &Record) -> Option<i64> {
    removals.iter().find(|it| it.covers(key, row)).map(|it| it.revision)
}

impl State {
    pub(crate) fn removals_in(&self, span: Span) -> Vec<Removal> {
        self.removals.iter().filter(|it| it.overlaps(span)).cloned().collect()
    }

    pub(crate) fn has_deleted(&self, key: &Bytes, row: &Record) -> bool {
        deleted_at(&self.removals, key, row).is_some()
    }

    /// The row of a key, if that exists.
    pub(crate) fn key(&self, ctx: &View, key: &Bytes) -> Result<Option<Record>, Status> {
        Ok(KEYS.get(ctx, key)?.filter(|row| !self.has_deleted(key, row)))
    }

    pub(crate) fn has_many_removals(&self) -> bool {
        self.removals.iter().map(Message::encoded_len).sum::<usize>() > REMOVALS_BYTES_MAX
    }

    /// The last log index that has written a change.
    pub(crate) fn written_index(&self, ctx: &View) -> Result<u64, Status> {
        Ok(self.index.max(LATE_INDEX.get(ctx)?.unwrap_or(0)))
    }

    /// Tells watchers that this log entry writes changes of an earlier revision.
    fn note_late(&mut self, ctx: &mut Context, revision: i64) -> Result<(), Status> {
        let revisions = self.revision.abs_diff(revision) + 1;
        self.shared += revisions;
        LATE_INDEX.set(ctx, ctx.index());
        LATE_REVISIONS.set(ctx, LATE_REVISIONS.get(ctx)?.unwrap_or(0) + revisions);
        if revision < self.floor {
            self.floor_index = ctx.index();
        }
        Ok(())
    }
}

/// Deletes a range, and passes each of its keys to `found` first.
pub(crate) fn delete_range(
    ctx: &mut Context,
    writer: &mut Writer,
    span: Span,
    mut found: impl FnMut(&View, &mut Writer, &Bytes, &Record) -> Result<(), Status>,
) -> Result<(), Status> {
    let (earlier, mut rest) = (writer.state.removals_in(span), None);
    let (mut rows, mut excess) = (KEYS.range(ctx, span.bounds()), error::TOO_MANY_DELETIONS);
    while let Some(row) = rows.next() {
        let (key, old) = row?;
        if let Some(last) = deleted_up_to(&earlier, &key, 0) {
            rows = KEYS.range(ctx, (Excluded(last), span.bounds().1));
            continue;
        }
        if !writer.deletions.take(key.len()) {
            return Err(excess.into());
        }
        if deleted_at(&earlier, &key, &old).is_some() {
            excess = error::STILL_DELETING;
            continue;
        }
        found(ctx, writer, &key, &old)?;
        if span.is_one_key() || writer.step.take(key.len()) {
            writer.delete(ctx, &key, old)?;
        } else {
            defer(writer, &mut rest, key, 0);
        }
    }
    rest.map_or(Ok(()), |rest| begin(ctx, &mut writer.state, rest))
}

/// Deletes as many keys of a lease as a revision can. Returns whether it has more.
pub(crate) fn delete_attached(
    ctx: &mut Context,
    writer: &mut Writer,
    lease: i64,
) -> Result<bool, Status> {
    let (mut rest, mut has_more) = (None, false);
    let mut rows = ATTACHED.prefix(ctx, &(lease,)).keys();
    while let Some(row) = rows.next() {
        let (id, key) = row?;
        if id != lease {
            break;
        }
        if rest.is_none()
            && let Some(last) = deleted_up_to(&writer.state.removals, &key, lease)
        {
            rows = ATTACHED.range(ctx, (Excluded((lease, last)), Unbounded)).keys();
            continue;
        }
        if !writer.deletions.take(key.len()) {
            has_more = true;
            break;
        }
        if rest.is_some() {
            defer(writer, &mut rest, key, lease);
        } else if let Some(old) = writer.state.key(ctx, &key)? {
            match writer.step.take(key.len()) {
                true => writer.delete(ctx, &key, old)?,
                false => defer(writer, &mut rest, key, lease),
            }
        } else {
            // Reading its row has taken as much fuel again.
            writer.deletions.take(key.len());
        }
    }
    rest.map_or(Ok(()), |rest| begin(ctx, &mut writer.state, rest))?;
    Ok(has_more)
}

/// Extends a removal up to this key, and sets a number aside for its change.
fn defer(writer: &mut Writer, rest: &mut Option<Removal>, last: Bytes, lease: i64) {
    let Position { revision, number, .. } = writer.next_position();
    match rest {
        Some(rest) => rest.last = last,
        None => {
            *rest = Some(Removal {
                first: last.clone(),
                last,
                lease,
                revision,
                number,
                has_newer: false,
            })
        }
    }
}

fn begin(ctx: &mut Context, state: &mut State, removal: Removal) -> Result<(), Status> {
    error::STILL_DELETING.when(state.has_many_removals())?;
    // From now on the notes have their rows, so that steps need no room.
    state.note_late(ctx, removal.revision)?;
    state.removals.push(removal);
    UNFINISHED_DELETE.set(ctx, &())?;
    COMPACTION.set(ctx, ctx.now_ms() + 1)
}

/// The row of a key that is about to be put. If it is deleted, that is written first.
pub(crate) fn before_put(
    ctx: &mut Context,
    writer: &mut Writer,
    key: &Bytes,
) -> Result<Option<Record>, Status> {
    for removal in &mut writer.state.removals {
        removal.has_newer |= removal.surrounds(key);
    }
    let Some(row) = KEYS.get(ctx, key)? else { return Ok(None) };
    let Some(place) = writer.state.removals.iter().position(|it| it.covers(key, &row)) else {
        return Ok(Some(row));
    };
    write_deletion(ctx, writer, place, key, row)?;
    writer.state.note_late(ctx, writer.state.removals[place].revision)?;
    Ok(None)
}

/// Writes some deletions of the oldest removal. The caller stores the state.
pub(crate) fn step(ctx: &mut Context, writer: &mut Writer) -> Result<(), Status> {
    let Some(removal) = writer.state.removals.first().cloned() else { return Ok(()) };
    let Removal { first, last, lease, revision, .. } = removal.clone();
    type Row = (Bytes, Option<Record>);
    let rows: Box<dyn Iterator<Item = Result<Row, Status>>> = match lease {
        0 => {
            Box::new(KEYS.range(ctx, first..=last).map(|it| it.map(|(key, row)| (key, Some(row)))))
        }
        _ => {
            let keys = ATTACHED.range(ctx, (lease, first)..=(lease, last)).keys();
            Box::new(keys.map(|it| it.map(|(_, key)| (key, None))))
        }
    };
    let mut reached = None;
    for row in rows {
        let (key, row) = row?;
        let row = if row.is_some() { row } else { KEYS.get(ctx, &key)? };
        let goes_on = writer.step.take(key.len());
        if let Some(row) = row.filter(|row| removal.covers(&key, row)) {
            write_deletion(ctx, writer, 0, &key, row)?;
            // Only at a deleted key, whose row has made room for it in the state.
            if !goes_on {
                reached = Some(key);
                break;
            }
        }
    }
    match reached {
        Some(key) => writer.state.removals[0].first = key,
        None => drop(writer.state.removals.remove(0)),
    }
    if writer.state.removals.is_empty() {
        UNFINISHED_DELETE.delete(ctx);
    }
    writer.state.note_late(ctx, revision)
}

fn write_deletion(
    ctx: &mut Context,
    writer: &mut Writer,
    place: usize,
    key: &Bytes,
    row: Record,
) -> Result<(), Status> {
    let removal = &mut writer.state.removals[place];
    let position = Position { revision: removal.revision, number: removal.number, is_split: false };
    removal.number += 1;
    writer.delete_at(ctx, position, key, row)
}
