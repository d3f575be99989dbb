//! Seeds of timers, from which the host derives the idempotency keys of their effects.
//!
//! A seed is the value of a timer's row. So a backup has it, and a timer that runs again after a
//! restore sends with the same keys. The host gives each call a base for the seeds that it stores.
//! In a timer or a handler, that base follows from what has caused the call.

use prost::bytes::Bytes;

use super::activation::RECORD;
use super::tasks::{self, TIME_BYTES};
use crate::abi::{Record, Seed, Timing};
use crate::context::View;
use crate::status::Status;
use crate::value::Value;
use crate::{imports, name};

const SEED_BYTES: usize = 16;

/// What tells apart the times to which a timer's handler can set a timer. The next part of long work
/// is set for now, which is another time after a restore, or for the time that was due, which can
/// be now. A command or a response sets a timer once, so its time does not count.
pub(super) fn occurrence(view: &View, time_ms: u64, now_ms: u64) -> u64 {
    if view.due_ms().is_none_or(|due_ms| [now_ms, due_ms].contains(&time_ms)) { 0 } else { time_ms }
}

/// The value of the row `entry`, which is being set. Empty if the module can have no effects.
///
/// `moved` is the timer's row with its time so far. A restore can lose the command that moves a timer
/// and keep the timer, so a move must not change the keys of the timer's effects.
#[inline(never)]
pub(crate) fn of_entry(
    view: &View,
    entry: &[u8],
    moved: Option<&[u8]>,
    occurrence: u64,
    timing: Timing,
) -> Bytes {
    if !imports::situation().has_seeds {
        return Bytes::new();
    }
    // A timer that is set to the time which it has remains the same occurrence.
    if let Some(seed) = pending(view, entry) {
        return seed;
    }

    // A timer's handler chooses the next occurrence, also if the period has already set one.
    let moved = moved.filter(|_| view.due_ms().is_none());
    let seed = moved.and_then(|row| bytes_of(view, row)).unwrap_or_else(|| {
        let mut seed = imports::kept().unwrap_or_default();
        seed.iter_mut().zip(occurrence.to_le_bytes()).for_each(|(byte, other)| *byte ^= other);
        seed
    });
    // As a message, so that a `Map` without values can still read the row.
    Seed { seed, timing: timing as i32 }.to_stored().into()
}

/// The bytes that identify the occurrence of an entry. A version without effects has stored none.
fn bytes_of(view: &View, entry: &[u8]) -> Option<Vec<u8>> {
    let Seed { seed, .. } = Seed::from_stored(pending(view, entry)?).ok()?;
    Some(seed).filter(|seed| !seed.is_empty())
}

/// The seed of an entry that is set, or waits for a retry.
pub(super) fn pending(view: &View, entry: &[u8]) -> Option<Bytes> {
    view.get(entry).or_else(|| Some(tasks::failure(view, entry)?.seed))
}

/// Tells the host which occurrence of which timer is about to run.
pub(super) fn name_cause(view: &View, entry: &[u8]) -> Result<(), Status> {
    if !imports::situation().has_seeds {
        return Ok(());
    }
    let cause = match bytes_of(view, entry) {
        Some(seed) => {
            let (timer, rest) = entry.split_at(name::of(entry).len() + 1);
            [&seed, timer, &rest[TIME_BYTES..]].concat()
        }
        None => [&RECORD.get_or_default(view)?.seed, entry].concat(),
    };
    imports::keep(&cause);
    Ok(())
}

/// In an activation: draws the seed of the entries that have none. A version that stores no seeds
/// may set an entry that has run before, so it gets a new one.
pub(super) fn draw_common(record: &mut Record) {
    if record.seed.is_empty() || !imports::situation().has_seeds {
        record.seed = imports::random()[..SEED_BYTES].to_vec();
    }
}
