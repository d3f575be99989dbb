//! The index that finds the entries of [`Timers`](super::Timers) by their key.
//!
//! It has a row for each entry, also for one that waits for a retry. A schedule has the same entries
//! without the index, so that is built when timers take over from one.

use prost::bytes::Bytes;

use super::building::{self, WORK};
use super::tasks::{self, TIME_BYTES};
use super::{cursor, pending};
use crate::abi::{self, Phase, Work};
use crate::context::{Context, View};
use crate::item::check_size;
use crate::limits::STORED_KEY_BYTES_MAX;
use crate::scan::Range;
use crate::status::Status;
use crate::{imports, local, name};

/// Steps that an activation does itself, so that no call waits for a small index.
const ACTIVATION_STEPS: usize = 8;

#[inline(never)]
fn prefix(schedule: &[u8]) -> Vec<u8> {
    [&name::map_prefix(abi::TIMES), schedule, &[0]].concat()
}

pub(super) fn range(schedule: &str) -> Range {
    Range::prefix(prefix(schedule.as_bytes()))
}

pub(super) fn row_of(entry: &[u8]) -> Vec<u8> {
    let schedule = name::of(entry);
    let (time, key) = entry[schedule.len() + 1..].split_at(TIME_BYTES);
    [&prefix(schedule), key, time].concat()
}

pub(super) fn entry(schedule: &str, key: &[u8], time_ms: u64) -> Vec<u8> {
    [&name::map_prefix(schedule), &time_ms.to_be_bytes()[..], key].concat()
}

/// Whether the entry to which a row refers exists.
pub(super) fn has_entry(view: &View, schedule: &str, row: &[u8]) -> bool {
    // A byte ends each of the two names.
    row[abi::TIMES.len() + schedule.len() + 2..].split_last_chunk().is_some_and(|(key, time)| {
        pending::exists(view, &entry(schedule, key, u64::from_be_bytes(*time)))
    })
}

pub(super) fn insert(ctx: &mut Context, entry: &[u8], seed: &[u8]) {
    ctx.put(entry, seed);
    ctx.put(&row_of(entry), &[]);
}

pub(super) fn remove(ctx: &mut Context, entry: &[u8]) {
    let row = row_of(entry);
    // A schedule without a handler allows keys that are too long for either of the SDK's maps.
    if !ctx.delete(entry) {
        tasks::take_failed(ctx, entry);
    }
    if row.len() <= STORED_KEY_BYTES_MAX {
        ctx.delete(&row);
    }
}

/// The times of an encoded key, in order. Only a schedule can have left more than one.
pub(super) fn of(view: &View, schedule: &str, key: &[u8]) -> Result<Vec<u64>, Status> {
    // No step runs before the end of a migration.
    if local::IS_MIGRATING.get() {
        build(&mut Context::new(), schedule, usize::MAX)?;
    }
    building::expect_index(schedule, false)?;
    let (start, mut times) = ([&prefix(schedule.as_bytes()), key].concat(), Vec::new());
    if start.len() <= STORED_KEY_BYTES_MAX {
        for page in view.pages(Range::prefix(&*start).keys_only()) {
            // A key of the module's own type can be the start of another one.
            let own = page.iter().filter_map(|(row, _)| row[start.len()..].try_into().ok());
            times.extend(own.map(u64::from_be_bytes));
        }
    }
    Ok(times)
}

/// Begins to build the index.
#[cold]
pub(super) fn begin(ctx: &mut Context, schedule: &str) -> Result<(), Status> {
    building::begin(ctx, schedule, Phase::Sweep)?;
    build(ctx, schedule, ACTIVATION_STEPS)
}

fn build(ctx: &mut Context, schedule: &str, steps: usize) -> Result<(), Status> {
    for _ in 0..steps {
        match WORK.get(ctx, schedule)? {
            Some(work) if work.phase() != Phase::Delete => step(ctx, schedule, work)?,
            _ => break,
        }
    }
    Ok(())
}

/// Deletes rows without an entry, and then adds the missing ones. Retries come last, because an
/// entry can become one between two steps.
#[cold]
pub(super) fn step(ctx: &mut Context, schedule: &str, mut work: Work) -> Result<(), Status> {
    let (is_sweep, retries) = (work.phase() == Phase::Sweep, pending::failed(schedule));
    let is_last = retries.contains(&work.after);
    let rows = match (is_sweep, is_last) {
        (true, _) => range(schedule),
        (false, false) => name::map_range(schedule),
        (false, true) => retries.clone(),
    };
    let page = cursor::next_page(ctx, rows.clone().keys_only(), &work);
    for (row, _) in &page {
        if !is_sweep {
            let row = row_of(&pending::entry_of(row));
            check_size(&row, &[])?;
            imports::put(&row, &[]);
        } else if !has_entry(ctx, schedule, row) {
            imports::delete(row);
        }
    }
    match cursor::advance(ctx, rows, &page, &mut work) {
        true => {}
        false if is_sweep => {
            cursor::restart(&mut work, Bytes::new());
            work.phase = Phase::Fill.into();
            work.rows = 0;
        }
        false if is_last => return building::finish(ctx, schedule),
        false => cursor::restart(&mut work, retries.start.into()),
    }
    building::go_on(ctx, schedule, work)
}
