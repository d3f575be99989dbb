//! What must be true after every command. `balsa module fuzz` searches for steps that break it.

use std::collections::BTreeSet;

use balsa_sdk::{Status, View};

use crate::{EXPIRIES, LAST_TOKEN, LEASES, PLACES, TTL_MAX, line};

pub(crate) fn check(ctx: &View) -> Result<(), Status> {
    check_leases(ctx)?;
    check_lines(ctx)
}

/// Each lease ends in time, by a timer of its own, and has a higher token than those before it.
fn check_leases(ctx: &View) -> Result<(), Status> {
    let mut timers: BTreeSet<_> = EXPIRIES.entries(ctx).collect::<Result<_, _>>()?;
    let mut leases: Vec<_> = LEASES.range(ctx, ..).collect::<Result<_, _>>()?;
    leases.sort_unstable_by_key(|(_, lease)| lease.token);
    let last_token = ctx.index().max(LAST_TOKEN.get_or_default(ctx)?);
    let now_ms = ctx.running_ms();
    let (mut token, mut acquired_ms) = (0, 0);
    for (name, lease) in leases {
        let broken = |what: &str| Err(Status::internal(format!("lease {:?} {what}", lease.name)));
        if lease.token == token || lease.token > last_token {
            return broken("has a token that is not its alone");
        }
        if lease.acquired_ms < acquired_ms {
            return broken("has a higher token than a later one");
        }
        if lease.acquired_ms > now_ms || lease.acquired_ms >= lease.expires_ms {
            return broken("has not begun");
        }
        if lease.expires_ms > now_ms + TTL_MAX.as_millis() as u64 {
            return broken("lasts longer than is allowed");
        }
        if !timers.remove(&(name, lease.expires_ms)) {
            return broken("has no timer at its end");
        }
        (token, acquired_ms) = (lease.token, lease.acquired_ms);
    }
    match timers.first() {
        Some((name, _)) => Err(Status::internal(format!("a timer of {name:?} has no lease"))),
        None => Ok(()),
    }
}

/// Each line has one order, lapses in time, and waits for the end of another owner's lease.
fn check_lines(ctx: &View) -> Result<(), Status> {
    let mut numbers = BTreeSet::new();
    for entry in PLACES.range(ctx, ..) {
        let ((name, owner), place) = entry?;
        let broken = |what: &str| Err(Status::internal(format!("{owner:?} {what} {name:?}")));
        if LEASES.get(ctx, &name)?.is_none_or(|lease| lease.owner == owner) {
            return broken("waits in vain for");
        }
        if place.until_ms > ctx.running_ms() + line::PLACE_MAX_MS {
            return broken("keeps its place too long in the line of");
        }
        if !numbers.insert((name.clone(), place.number)) {
            return broken("shares its place in the line of");
        }
    }
    Ok(())
}
