//! The line of those who wait for a lock. Each has a row in [`PLACES`].
//!
//! To keep a place, which is the common call, touches only its row. To join the line or to find its
//! first reads all of it, and deletes the places that have lapsed. So places need no timers.

use balsa_sdk::{Context, Status};
use prost::Message;

use crate::PLACES;

/// Maximum places in the line of one lock.
pub(crate) const LENGTH_MAX: usize = 1000;
/// The longest that a place lasts without a call. This bounds the delay by many dead waiters.
pub(crate) const PLACE_MAX_MS: u64 = 15_000;
/// The time in which the first in line must confirm its lease. This bounds the delay by one.
const TURN_MS: u64 = 3000;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Place {
    /// The lowest is first.
    #[prost(uint64, tag = "1")]
    pub(crate) number: u64,
    /// When the place lapses, on the clock of the leases.
    #[prost(uint64, tag = "2")]
    pub(crate) until_ms: u64,
}

/// Keeps the place of an owner, or gives it the last one if there is room.
pub(crate) fn stay(ctx: &mut Context, name: &str, owner: &str, ttl_ms: u64) -> Result<(), Status> {
    let now_ms = ctx.running_ms();
    let number = match PLACES.get(ctx, &(name, owner))? {
        Some(place) if now_ms < place.until_ms => place.number,
        _ => {
            let line = without_lapsed(ctx, name)?;
            if line.len() >= LENGTH_MAX {
                return Ok(());
            }
            line.iter().map(|(_, place)| place.number + 1).max().unwrap_or(0)
        }
    };
    let until_ms = now_ms + ttl_ms.min(PLACE_MAX_MS);
    PLACES.insert(ctx, &(name, owner), &Place { number, until_ms })
}

/// Takes the first out of the line. Returns its owner, and when its turn ends.
pub(crate) fn take_first(ctx: &mut Context, name: &str) -> Result<Option<(String, u64)>, Status> {
    let first = without_lapsed(ctx, name)?.into_iter().min_by_key(|(_, place)| place.number);
    let Some((owner, place)) = first else { return Ok(None) };
    PLACES.remove(ctx, &(name, &owner));
    Ok(Some((owner, place.until_ms.min(ctx.running_ms() + TURN_MS))))
}

/// Deletes the places that have lapsed, and returns the others with their owners.
fn without_lapsed(ctx: &mut Context, name: &str) -> Result<Vec<(String, Place)>, Status> {
    let mut line = Vec::new();
    for entry in PLACES.prefix(ctx, &(name,)) {
        let ((_, owner), place) = entry?;
        if ctx.running_ms() < place.until_ms {
            line.push((owner, place));
        } else {
            PLACES.remove(ctx, &(name, &owner));
        }
    }
    Ok(line)
}
