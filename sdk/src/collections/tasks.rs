//! All timers, schedules and work of a module, on the host's one alarm.
//!
//! Each call of the alarm runs the one task that is due first. If that fails in any way, the host
//! undoes the call, and reports the failure in another one. That sees the same state and time, so
//! it finds the same task, and sets it aside for a later attempt.
//!
//! Each schedule is a queue, and all retries are another one. After a failure, the rest of its queue
//! yields to all that is due by then. So many failing entries delay others like a single one, and
//! still get their turn beside a timer that is always due.

use super::{Code, Collections, building, mistake, pending, seed};
use crate::abi::{self, Failure, Work};
use crate::context::{Context, View};
use crate::item::{check_size, store};
use crate::private::Init;
use crate::scan::Range;
use crate::service::with_frame;
use crate::status::Status;
use crate::value::Value;
use crate::{alarm, local, name};

/// Delay after the first failure. It doubles with each further one.
const RETRY_MS: u64 = 1_000;
const RETRY_MS_MAX: u64 = 60_000;
/// Bytes of an error that are kept.
const ERROR_BYTES: usize = 512;
/// What the key of an entry grows by while it waits for a retry.
const RETRY_BYTES: usize = 32;
pub(super) const TIME_BYTES: usize = size_of::<u64>();

enum Task {
    /// An entry of a schedule or a timer, by its state key, also if it waits for a retry.
    Entry(Vec<u8>),
    Work(String, Work),
}

/// The task whose turn is next, and its log time.
fn first(collections: &Collections, view: &View) -> Result<Option<(u64, Task)>, Status> {
    let retry = first_row(view, abi::RETRIES)?;
    let mut first: Option<((u64, bool), Task)> = None;
    let mut offer = |time_ms: u64, queue: Option<&str>, task| {
        let failed_ms = queue.filter(|_| retry.is_some()).and_then(|it| last_failure_ms(view, it));
        let turn = failed_ms.filter(|it| *it >= time_ms).map_or((time_ms, false), |it| (it, true));
        if first.as_ref().is_none_or(|(first_turn, _)| turn < *first_turn) {
            first = Some((turn, task));
        }
    };
    let works = building::all_work(view)?;
    let schedules = collections.listed.iter().filter(|it| matches!(it.code, Code::Handler(_)));
    for (name, running) in schedules.map(|it| (it.name, it.running)).chain([(abi::ALARM, false)]) {
        // Handlers may need the index that is being built. If it fails, they may make room for it.
        if works.iter().any(|(of, work)| of == name && work.failures == 0) {
            continue;
        }
        let Some((mut time_ms, key)) = first_row(view, name)? else { continue };
        if running {
            time_ms = time_ms.saturating_add(view.now_ms()).saturating_sub(view.running_ms());
        }
        offer(time_ms, Some(name), Task::Entry(key));
    }
    if let Some((time_ms, key)) = &retry {
        let entry = &key[abi::RETRIES.len() + 1 + TIME_BYTES..];
        offer(*time_ms, Some(abi::RETRIES), Task::Entry(with_separator(entry, name::MAP)));
    }
    // Without a time, it is the report of a check, or the mark of a copy.
    for (name, work) in works.into_iter().filter(|(_, work)| work.time_ms != alarm::NEVER) {
        offer(work.time_ms, None, Task::Work(name, work));
    }
    Ok(first.map(|((time_ms, _), task)| (time_ms, task)))
}

#[inline(never)]
fn yielding_prefix(queue: &[u8]) -> Vec<u8> {
    [&name::map_prefix(abi::YIELDING), queue, &[0]].concat()
}

#[cold]
fn last_failure_ms(view: &View, queue: &str) -> Option<u64> {
    let page = view.scan(&Range::prefix(yielding_prefix(queue.as_bytes())));
    page.last_key()?.last_chunk().copied().map(u64::from_be_bytes)
}

/// Deletes the rows of [`abi::YIELDING`] with this prefix.
#[cold]
fn forget_failures(ctx: &mut Context, prefix: &[u8]) {
    for (row, _) in &ctx.scan(&Range::prefix(prefix)) {
        ctx.delete(row);
    }
}

/// Fails if the state key of an entry is too long to be set aside.
pub(crate) fn check_entry(key: &[u8]) -> Result<(), Status> {
    check_size(&[key, &[0; RETRY_BYTES]].concat(), &[])
}

/// The first row of a map whose keys begin with a time: that time, and the state key.
pub(super) fn first_row(view: &View, name: &str) -> Result<Option<(u64, Vec<u8>)>, Status> {
    let page = view.scan(&name::map_range(name).keys_only().limit(1));
    let Some(key) = page.last_key() else { return Ok(None) };
    let time = key[name.len() + 1..].first_chunk();
    let time = time.ok_or_else(|| name::located(Status::data_loss("it has no time"), key))?;
    Ok(Some((u64::from_be_bytes(*time), key.to_vec())))
}

fn due(collections: &Collections, view: &View) -> Result<Option<Task>, Status> {
    let first = first(collections, view)?;
    Ok(first.filter(|(time_ms, _)| *time_ms <= view.now_ms()).map(|(_, task)| task))
}

#[inline(never)]
pub(super) fn arm(collections: &Collections, view: &View) -> Result<(), Status> {
    let first = first(collections, view)?;
    alarm::set(first.map_or(alarm::NEVER, |(time_ms, _)| time_ms));
    Ok(())
}

/// Runs the first task, if it is due. `alarm` is what `export!` gets.
pub(super) fn run(
    collections: &Collections,
    ctx: &mut Context,
    alarm: Option<Init>,
) -> Result<(), Status> {
    match due(collections, ctx)? {
        None => {}
        Some(Task::Work(name, work)) => {
            local::IS_MIGRATING.set(true);
            local::GUARD.set(local::Guard::Off);
            building::step(collections, ctx, &name, work)?;
        }
        Some(Task::Entry(key)) => {
            seed::name_cause(ctx, &key)?;
            let failure = take(ctx, &key);
            let name = name::of(&key);
            local::DUE_MS.set(key[name.len() + 1..].first_chunk().copied().map(u64::from_be_bytes));
            match collections.get(name).map(|schedule| schedule.code) {
                Some(Code::Handler(handler)) => handler.run(ctx, &key)?,
                _ if name == abi::ALARM.as_bytes() => {
                    let missing = || mistake(b"alarm", "is set, but not in export!");
                    with_frame(alarm.ok_or_else(missing)?)(ctx)?;
                }
                // A retry of a schedule that this version lacks. It waits with the other entries.
                _ => ctx.put(&key, &failure.seed),
            }
        }
    }
    arm(collections, ctx)
}

/// Plans another attempt of the first task, which has failed.
#[cold]
pub(super) fn set_aside(
    collections: &Collections,
    ctx: &mut Context,
    why: &str,
) -> Result<(), Status> {
    let error = why.get(..why.floor_char_boundary(ERROR_BYTES)).unwrap_or_default().to_owned();
    match due(collections, ctx)? {
        None => return Err(Status::internal("no task is due")),
        Some(Task::Work(name, work)) => building::fail(ctx, &name, work, error)?,
        Some(Task::Entry(key)) => {
            let seed = seed::pending(ctx, &key).unwrap_or_default();
            let failures = take(ctx, &key).failures;
            let queue = if failures == 0 { name::of(&key) } else { abi::RETRIES.as_bytes() };
            let prefix = yielding_prefix(queue);
            forget_failures(ctx, &prefix);
            ctx.put(&[prefix, ctx.now_ms().to_be_bytes().into()].concat(), &[]);
            let retry_ms = retry_ms(ctx, failures);
            let failure = Failure { failures: failures.saturating_add(1), retry_ms, error, seed };
            store(ctx, &failed_key(&key), &failure.to_stored())?;
            store(ctx, &retry_key(retry_ms, &key), &[])?;
        }
    }
    arm(collections, ctx)
}

/// When to try again what fails now, and has failed so often before.
pub(super) fn retry_ms(view: &View, failures: u32) -> u64 {
    view.now_ms().saturating_add((RETRY_MS << failures.min(6)).min(RETRY_MS_MAX))
}

/// Removes an entry, and returns its failures so far.
fn take(ctx: &mut Context, key: &[u8]) -> Failure {
    ctx.delete(key);
    take_failed(ctx, key).unwrap_or_default()
}

/// The failure of an entry which waits for a retry.
pub(super) fn failure(view: &View, key: &[u8]) -> Option<Failure> {
    Some(Failure::from_stored(view.get(&failed_key(key))?).unwrap_or_default())
}

/// Removes an entry that waits for a retry.
pub(super) fn take_failed(ctx: &mut Context, key: &[u8]) -> Option<Failure> {
    let failure = failure(ctx, key)?;
    ctx.delete(&failed_key(key));
    local::HAS_CHANGED.set(true);
    ctx.delete(&retry_key(failure.retry_ms, key));
    if !building::has_rows(ctx, name::map_range(abi::RETRIES)) {
        forget_failures(ctx, &name::map_prefix(abi::YIELDING));
    }
    Some(failure)
}

/// The state key of the first entry of a schedule that waits for a retry.
pub(super) fn first_failed(view: &View, schedule: &str) -> Option<Vec<u8>> {
    view.scan(&pending::failed(schedule).keys_only().limit(1)).last_key().map(pending::entry_of)
}

#[inline(never)]
pub(super) fn failed_key(key: &[u8]) -> Vec<u8> {
    [name::map_prefix(abi::FAILED), with_separator(key, 0)].concat()
}

#[inline(never)]
fn retry_key(retry_ms: u64, key: &[u8]) -> Vec<u8> {
    [name::map_prefix(abi::RETRIES), retry_ms.to_be_bytes().into(), with_separator(key, 0)].concat()
}

/// In a state key, a byte 1 follows the name of the schedule. As a part of a key, a text ends in 0.
#[inline(never)]
pub(super) fn with_separator(key: &[u8], separator: u8) -> Vec<u8> {
    let mut changed = key.to_vec();
    changed[name::of(key).len()] = separator;
    changed
}
