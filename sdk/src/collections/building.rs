//! Work in steps, between clients' commands: builds indexes, rewrites values, deletes rows.
//!
//! Commands keep an index up to date from the activation on. So a row that a phase has passed stays
//! right, as does one beyond its [end](cursor), and the index is complete after the last phase.
//!
//! The function of an index can change without any sign. So each activation begins a *check*, which
//! lets lookups serve. It fills before it sweeps, so that an entry always has its old or its new key.
//!
//! A build goes on through an activation, which may have changed the function too. So a check
//! follows such a build, and begins with a report. The host spares the module either check if its
//! review has compared all rows.
//!
//! Once an index is known to differ, it has a *report*: from the check, from a write, or from the
//! host, which has rehearsed the check. Until the check has filled it, it takes no new unique key.
//!
//! A new version from [`Map::versioned`] gets a check too. An index that differs then has keys in
//! another unit, such as euros for cents, which no lookup expects. So that check begins with a
//! report, and lookups also wait until the index is filled. If a rehearsal has compared all rows
//! and found no difference, the host deletes the report, and the index keeps serving.

use prost::bytes::Bytes;
use prost_types::Any;

use super::activation::RECORD;
use super::{Code, Collection, Collections, cursor, pending, tasks, times};
use crate::abi::{self, Kind, Phase, Work};
use crate::context::{Context, View};
use crate::item::check_size;
use crate::local::Listing;
use crate::map::{Map, read_key};
use crate::scan::{Page, Range};
use crate::status::Status;
use crate::value::{Value, take_version};
use crate::{imports, local, name};

pub(super) const WORK: Map<String, Work> = Map::new(abi::WORK);

/// Rows of a step. With a few indexes on small values, that is a tenth of a command's fuel.
const STEP_ROWS: u32 = if cfg!(test) { 2 } else { 400 };
/// The same for a check. It can follow any activation, so its steps should not run out of fuel.
const CHECK_ROWS: u32 = if cfg!(test) { 2 } else { 32 };

/// Begins work on a collection, in place of any other.
#[cold]
pub(super) fn begin(ctx: &mut Context, name: &str, phase: Phase) -> Result<(), Status> {
    go_on(ctx, name, first_step(phase))
}

pub(super) fn first_step(phase: Phase) -> Work {
    Work { phase: phase.into(), step: STEP_ROWS, ..Work::default() }
}

#[cold]
pub(super) fn begin_check(
    ctx: &mut Context,
    index: &str,
    follows_conversion: bool,
) -> Result<(), Status> {
    let check = Work { is_check: true, follows_conversion, ..first_step(Phase::Fill) };
    go_on(ctx, &check_of(index), check)
}

/// Whether the build of an index has passed any row.
pub(super) fn has_begun(build: &Work) -> bool {
    build.phase() != Phase::Sweep || !build.after.is_empty()
}

/// All of [`WORK`]. [`Map::range`] would add kilobytes to a module that does not use it.
pub(super) fn all_work(view: &View) -> Result<Vec<(String, Work)>, Status> {
    let mut all = Vec::new();
    for page in view.pages(name::map_range(abi::WORK)) {
        for (key, stored) in &page {
            let name = read_key(key, abi::WORK.len() + 1)?;
            let work = Work::from_stored(page.slice(stored));
            all.push((name, work.map_err(|error| name::located(error, key))?));
        }
    }
    Ok(all)
}

/// The key of an index's check in [`WORK`].
pub(super) fn check_of(index: &str) -> String {
    [index, abi::CHECK].concat()
}

/// Notes the repairs of a check, for the status. An SDK without checks takes that row for an
/// unfinished build, so a rollback to it gets its own index again.
pub(super) fn report(ctx: &mut Context, name: &str, repaired: u64) -> Result<(), Status> {
    WORK.insert(ctx, name, &Work::report(repaired))
}

/// A write has found that an entry lacks its row in this index.
#[cold]
pub(super) fn note_difference(ctx: &mut Context, name: &str) -> Result<(), Status> {
    let is_news = !WORK.contains(ctx, name) && WORK.contains(ctx, &check_of(name));
    if is_news { report(ctx, name, 0) } else { Ok(()) }
}

/// Has an index built from the start, after a write that has passed it by.
#[cold]
pub(super) fn begin_again(collections: &Collections, index: &str) -> Result<(), Status> {
    let ctx = &mut Context::new();
    if WORK.get(ctx, index)?.is_some_and(|work| !work.is_check && !has_begun(&work)) {
        return Ok(());
    }
    WORK.remove(ctx, &check_of(index));
    begin(ctx, index, Phase::Sweep)?;
    tasks::arm(collections, ctx)
}

pub(super) fn expect_index(name: &str, is_write: bool) -> Result<Listing, Status> {
    let Some(mut work) = WORK.get(&Context::new(), name)? else { return Ok(Listing::Exact) };
    if work.is_check {
        let needs_all_keys = |check: &Work| is_write || check.follows_conversion;
        match WORK.get(&Context::new(), &check_of(name))? {
            Some(check) if needs_all_keys(&check) && check.phase() == Phase::Fill => work = check,
            Some(check) if check.phase() != Phase::Verify => return Ok(Listing::WithOldKeys),
            _ => return Ok(Listing::Exact),
        }
    }

    // Once the index has all rows, writes are checked, and can remove its duplicates. Those of a
    // migration come before the build, which waits for them. An inherited build may lack rows, so
    // it takes new keys only while duplicates stop it.
    let takes_keys = !work.is_inherited || !work.duplicates.is_empty();
    if is_write && (work.phase() == Phase::Verify && takes_keys || local::IS_MIGRATING.get()) {
        return Ok(Listing::Exact);
    }
    let message = match work.failures {
        0 => format!("the index `{name}` is being built"),
        _ => format!("the index `{name}` cannot be built; `balsa status` says why"),
    };
    Err(Status::unavailable(message)
        .with_any(Any { type_url: abi::BUILDING.into(), value: vec![] }))
}

/// Does one step, and plans the next one.
#[cold]
pub(super) fn step(
    collections: &Collections,
    ctx: &mut Context,
    key: &str,
    mut work: Work,
) -> Result<(), Status> {
    if let Some((copier, copy)) = collections.copier.zip(collections.copy_to(key)) {
        return copier.step(collections, ctx, copy, work);
    }
    let name = key.strip_suffix(abi::CHECK).unwrap_or(key);
    let (collection, phase) = (collections.get(name.as_bytes()), work.phase());
    if let Some(Collection { code: Code::Handler(timers), keyed: true, .. }) = collection {
        return timers.index(ctx, Some(work));
    }
    if phase == Phase::Delete
        && let rows @ 1.. = pending::delete_apart(ctx, name, work.step.max(1) as usize)
    {
        return go_on(ctx, key, Work { rows: work.rows + rows as u64, ..work });
    }
    let range = match (phase, collection) {
        (Phase::Delete, _) => all_rows(collections, name).keys_only(),
        (Phase::Fill, Some(index)) => name::map_range(index.map),
        _ => name::map_range(name),
    };
    let page = cursor::next_page(ctx, range.clone(), &work);
    match (phase, collection.map(|collection| (collection, collection.code))) {
        (Phase::Delete, _) => page.iter().for_each(|(key, _)| _ = imports::delete(key)),
        (Phase::Rewrite, Some((map, _))) => rewrite(map, &page)?,
        (Phase::Sweep | Phase::Fill | Phase::Verify, Some((_, Code::Index(index, upkeep)))) => {
            if let Some(duplicates) = (upkeep.step)(ctx, index, &page, &mut work)? {
                // The function of an earlier version may have made them.
                let is_stale = |row: &Bytes| !index.has_entry(ctx, row).unwrap_or(false);
                if work.is_inherited && duplicates.iter().any(is_stale) {
                    return begin(ctx, key, Phase::Sweep);
                }
                let error = "two entries have the same key".to_owned();
                return postpone(ctx, key, Work { duplicates, error, ..work });
            }
        }
        // Of a collection that a version without its declaration has left.
        _ => return finish(ctx, key),
    }
    if work.repaired > 0 {
        report(ctx, name, work.repaired)?;
    }
    if cursor::advance(ctx, range, &page, &mut work) {
        return go_on(ctx, key, work);
    }

    match next_phase(&work, collection.is_some_and(|it| it.unique)) {
        Some(next) => {
            cursor::restart(&mut work, Bytes::new());
            work.phase = next.into();
            work.rows = 0;
            go_on(ctx, key, work)
        }
        None if phase == Phase::Delete => free_name(collections, ctx, name),
        None if work.is_inherited => {
            report(ctx, name, 0)?;
            begin_check(ctx, name, false)
        }
        None => {
            if work.repaired == 0 {
                // The report of a difference that commands have mended.
                WORK.remove(ctx, name);
            }
            finish(ctx, key)
        }
    }
}

fn next_phase(work: &Work, is_unique: bool) -> Option<Phase> {
    match (work.phase(), work.is_check) {
        (Phase::Sweep, false) => Some(Phase::Fill),
        (Phase::Fill, true) => Some(Phase::Sweep),
        (Phase::Sweep | Phase::Fill, _) => is_unique.then_some(Phase::Verify),
        _ => None,
    }
}

/// Plans the next step after one that has succeeded.
pub(super) fn go_on(ctx: &mut Context, name: &str, mut work: Work) -> Result<(), Status> {
    work.step = (work.step * 2).min(if work.is_check { CHECK_ROWS } else { STEP_ROWS });
    work.time_ms = ctx.now_ms();
    work.progress_ms = work.time_ms;

    work.failures = 0;
    work.error.clear();
    work.duplicates.clear();
    WORK.insert(ctx, name, &work)
}

pub(super) fn finish(ctx: &mut Context, name: &str) -> Result<(), Status> {
    WORK.remove(ctx, name);
    Ok(())
}

/// Ends a deletion. A later version can give the name to any collection.
fn free_name(collections: &Collections, ctx: &mut Context, name: &str) -> Result<(), Status> {
    let mut record = RECORD.get_or_default(ctx)?;
    let is_listed = |kind| collections.listed.iter().any(|it| it.name == name && it.kind == kind);
    record.collections.retain(|it| it.name != name || is_listed(it.kind()));
    RECORD.set(ctx, &record)?;
    finish(ctx, name)
}

/// Plans the next step after one that has failed. It may have had too many rows for its fuel.
#[cold]
pub(super) fn fail(ctx: &mut Context, name: &str, work: Work, error: String) -> Result<(), Status> {
    match work.step {
        0 | 1 => postpone(ctx, name, Work { error, duplicates: Vec::new(), ..work }),
        step => WORK.insert(ctx, name, &Work { step: step.div_ceil(4), index: 0, ..work }),
    }
}

#[cold]
fn postpone(ctx: &mut Context, name: &str, work: Work) -> Result<(), Status> {
    // Someone may be removing duplicates, one after the other.
    let waits = if work.duplicates.is_empty() { work.failures } else { work.failures.min(1) };
    let (time_ms, failures) = (tasks::retry_ms(ctx, waits), work.failures.saturating_add(1));
    WORK.insert(ctx, name, &Work { time_ms, failures, index: 0, ..work })
}

/// Rewrites the values that have an earlier version. To feeds, that is no change.
pub(super) fn rewrite(collection: &Collection, page: &Page) -> Result<(), Status> {
    #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
    let _scope = crate::dynamic::Scope::of(collection.owner);
    for (key, stored) in page {
        let stored = page.slice(stored);
        if take_version(&mut stored.clone()).is_ok_and(|it| it >= collection.version.into()) {
            continue;
        }
        let value = match &collection.code {
            Code::Rewrite(convert) => convert(stored),
            Code::Convert(versioning) => versioning.current(stored).map(|it| versioning.stamp(&it)),
            _ => return Ok(()),
        };
        let value = value.map_err(|error| name::located(error, key))?;
        check_size(key, &value)?;
        imports::put(key, &value);
    }
    Ok(())
}

/// Also of a copy that is not complete.
#[inline(never)]
pub(super) fn has_rows(view: &View, range: Range) -> bool {
    !view.scan_unguarded(&range.keys_only().limit(1)).is_empty()
}

/// Whether an earlier collection has left any rows, also in the SDK's own maps.
#[cold]
pub(super) fn is_stored(collections: &Collections, view: &View, name: &str) -> bool {
    let ranges = [all_rows(collections, name), pending::failed(name), times::range(name)];
    ranges.into_iter().any(|range| has_rows(view, range))
}

/// The state keys of an earlier collection. A declared item can have the same name.
#[cold]
pub(super) fn all_rows(collections: &Collections, name: &str) -> Range {
    let is_item = collections.listed.iter().any(|it| it.name == name && it.kind == Kind::Item);
    let mut range = name::map_range(name);
    if !is_item {
        range.start = name::item_key(name);
    }
    range
}
