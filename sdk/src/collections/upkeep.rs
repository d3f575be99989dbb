//! The parts of [`building`] that only an index needs.

use prost::bytes::Bytes;

use super::activation::Continuity;
use super::audit::audit_index;
use super::building::{self, WORK, check_of, go_on, report};
use super::{Collection, cursor};
use crate::abi::{Phase, Work};
use crate::context::{Context, View};
use crate::item::check_size;
use crate::map::Rebuild;
use crate::scan::Page;
use crate::status::Status;
use crate::{imports, name};

/// Rows at either end of an index and of its map that an activation compares.
const SAMPLE_ROWS: usize = 32;
/// Bytes of a duplicate's key that are reported.
const DUPLICATE_BYTES: usize = 1024;

/// Only the declaration of an index refers to this, so other modules do not contain the functions.
pub(crate) static UPKEEP: Upkeep = Upkeep { plan, step, audit: audit_index };

pub(crate) struct Upkeep {
    pub(super) plan: Plan,
    pub(super) step: Step,
    pub(super) audit: fn(&View, &Collection, &dyn Rebuild) -> Result<(), Status>,
}

type Plan =
    fn(&mut Context, &Collection, &dyn Rebuild, Continuity, Option<Work>) -> Result<(), Status>;
type Step = fn(&View, &dyn Rebuild, &Page, &mut Work) -> Result<Option<Vec<Bytes>>, Status>;

/// Begins or continues to build an index, or begins to check a complete one. `earlier` is the
/// previous version's build, or its report.
#[cold]
fn plan(
    ctx: &mut Context,
    collection: &Collection,
    index: &dyn Rebuild,
    continuity: Continuity,
    mut earlier: Option<Work>,
) -> Result<(), Status> {
    let check = WORK.take(ctx, &check_of(collection.name))?;
    let report = earlier.take_if(|work| work.is_check);

    // If its keys have evidently changed, lookups wait for a new build.
    if let Some(build) = earlier {
        let is_worth_keeping = continuity == Continuity::Unchanged
            && build.phase() != Phase::Delete
            && building::has_begun(&build)
            && is_large(ctx, collection);
        if is_worth_keeping && agrees(ctx, collection, index, Some(&build)) {
            return go_on(ctx, collection.name, Work { is_inherited: true, ..build });
        }
    } else if continuity != Continuity::Broken && agrees(ctx, collection, index, None) {
        let lacks_converted_keys =
            check.as_ref().is_some_and(|it| it.follows_conversion && it.phase() == Phase::Fill);
        let is_converted = continuity == Continuity::MapConverted;
        begin_check(ctx, collection, [check, report], is_converted || lacks_converted_keys)?;

        // The conversion may have changed keys in the middle. Only the host can know that it has
        // not, from a rehearsal, and then deletes this report.
        if is_converted && WORK.contains(ctx, &check_of(collection.name)) {
            building::report(ctx, collection.name, 0)?;
        }
        return Ok(());
    }

    let rows = [collection.range(), name::map_range(collection.map)];
    let has_rows = rows.into_iter().any(|range| building::has_rows(ctx, range));
    if has_rows { building::begin(ctx, collection.name, Phase::Sweep) } else { Ok(()) }
}

/// Whether the first and last rows of an index and of its map belong together, as far as its
/// `build` has come.
#[cold]
fn agrees(view: &View, collection: &Collection, index: &dyn Rebuild, build: Option<&Work>) -> bool {
    let is_past = |phase: Phase, key: &[u8]| {
        build.is_none_or(|build| match build.phase() == phase {
            true => cursor::has_passed(build, key),
            false => build.phase > phase as i32,
        })
    };
    let ends = |name| {
        let range = name::map_range(name).limit(SAMPLE_ROWS);
        [view.scan(&range), view.scan(&range.reverse())]
    };
    let has_rows = |page: &Page| {
        page.iter().filter(|(key, _)| is_past(Phase::Fill, key)).all(|(key, value)| {
            let rows = index.rows_of(key, page.slice(value));
            rows.is_ok_and(|rows| rows.iter().all(|row| view.get_head(row, 0).is_some()))
        })
    };
    let has_entries = |page: &Page| {
        let mut swept = page.iter().filter(|(row, _)| is_past(Phase::Sweep, row));
        swept.all(|(row, _)| index.has_entry(view, row).unwrap_or(false))
    };
    ends(collection.map).iter().all(has_rows) && ends(collection.name).iter().all(has_entries)
}

/// Whether an index or its map has rows that [`agrees`] does not see.
#[cold]
fn is_large(view: &View, index: &Collection) -> bool {
    let has_more =
        |name| view.scan(&name::map_range(name).keys_only().limit(SAMPLE_ROWS)).has_more();
    has_more(index.map) || has_more(index.name)
}

/// Begins the check of an index, unless [`agrees`] has seen all of its rows. `earlier` is what the
/// previous version has left: its check, and its report.
#[cold]
fn begin_check(
    ctx: &mut Context,
    index: &Collection,
    earlier: [Option<Work>; 2],
    follows_conversion: bool,
) -> Result<(), Status> {
    if matches!(earlier, [None, None]) && !is_large(ctx, index) {
        return Ok(());
    }
    if matches!(earlier, [Some(check), Some(_)] if check.phase() != Phase::Verify) {
        report(ctx, index.name, 0)?;
    }
    building::begin_check(ctx, index.name, follows_conversion)
}

/// Does the phase of `work` on one page. Returns the duplicates that stop it, if any.
#[cold]
fn step(
    view: &View,
    index: &dyn Rebuild,
    page: &Page,
    work: &mut Work,
) -> Result<Option<Vec<Bytes>>, Status> {
    let changed = match work.phase() {
        Phase::Sweep => sweep(view, index, page)?,
        Phase::Fill => fill(view, index, page)?,
        _ => return Ok(duplicates(view, index, work, page)),
    };

    if work.is_check {
        work.repaired += changed;
    }
    Ok(None)
}

/// Deletes the rows of an index that no entry has, and returns their number.
fn sweep(view: &View, index: &dyn Rebuild, rows: &Page) -> Result<u64, Status> {
    let mut deleted = 0;
    for (row, _) in rows {
        if !index.has_entry(view, row)? {
            imports::delete(row);
            deleted += 1;
        }
    }
    Ok(deleted)
}

/// Adds the rows that these entries lack in an index, and returns their number.
fn fill(view: &View, index: &dyn Rebuild, entries: &Page) -> Result<u64, Status> {
    let mut added = 0;
    for (key, value) in entries {
        for row in index.rows_of(key, entries.slice(value))? {
            check_size(&row, &[])?;
            if view.get_head(&row, 0).is_none() {
                imports::put(&row, &[]);
                added += 1;
            }
        }
    }
    Ok(added)
}

/// The first two neighbours with the same key in a unique index, in ascending order.
#[cold]
fn duplicates(view: &View, index: &dyn Rebuild, work: &Work, page: &Page) -> Option<Vec<Bytes>> {
    // Earlier steps have stopped at these rows. A command may have removed them since.
    let mut borders = [&work.after[..], &work.end[..]]
        .map(|row| Some(row).filter(|row| !row.is_empty() && view.get_head(row, 0).is_some()));
    if work.is_descending {
        borders.reverse();
    }
    let [before, behind] = borders;

    let rows = before.into_iter().chain(page.iter().map(|(row, _)| row));
    let mut rows = rows.chain(behind.filter(|_| !page.has_more()));
    let mut last = rows.next()?;
    for row in rows {
        if index.key_of(row) == index.key_of(last) {
            let reported = |row: &[u8]| row[..row.len().min(DUPLICATE_BYTES)].to_vec().into();
            return Some(vec![reported(last.min(row)), reported(last.max(row))]);
        }
        last = row;
    }
    None
}
