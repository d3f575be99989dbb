//! Reads and writes of leases. Each has a row in [`LEASES`] and a timer in [`EXPIRIES`].

use balsa_sdk::{Context, Status, View};

use crate::{EXPIRIES, LAST_TOKEN, LEASES, Lease, line};

pub(crate) fn is_held(lease: &Lease, now_ms: u64) -> bool {
    now_ms < lease.expires_ms
}

/// Returns the current lease of a lock, if it is held. A lease ends at its exact time, and the
/// alarm comes a little later.
pub(crate) fn held(ctx: &View, name: &str) -> Result<Option<Lease>, Status> {
    let now_ms = ctx.running_ms();
    Ok(LEASES.get(ctx, name)?.filter(|lease| is_held(lease, now_ms)))
}

/// Like [`held`], but does not wait for the alarm to pass the lock on, so nobody jumps the line.
pub(crate) fn held_or_passed_on(ctx: &mut Context, name: &str) -> Result<Option<Lease>, Status> {
    held(ctx, name)?.map_or_else(|| pass_on(ctx, name), |lease| Ok(Some(lease)))
}

/// Gives a lock that is not held to the first in its line, if anyone waits.
fn pass_on(ctx: &mut Context, name: &str) -> Result<Option<Lease>, Status> {
    let first = line::take_first(ctx, name)?;
    first.map(|(owner, expires_ms)| begin(ctx, name.into(), owner, expires_ms)).transpose()
}

/// Creates a lease, in place of an expired one.
pub(crate) fn begin(
    ctx: &mut Context,
    name: String,
    owner: String,
    expires_ms: u64,
) -> Result<Lease, Status> {
    let (token, acquired_ms) = (next_token(ctx)?, ctx.running_ms());
    write(ctx, Lease { name, owner, token, acquired_ms, expires_ms })
}

/// Returns a token above all earlier ones. A counter alone would repeat after a restore from a
/// backup, and the log index alone if another module acquires several locks in one log entry.
fn next_token(ctx: &mut Context) -> Result<u64, Status> {
    let token = ctx.index().max(LAST_TOKEN.get_or_default(ctx)? + 1);
    LAST_TOKEN.set(ctx, &token)?;
    Ok(token)
}

/// Extends a lease to `expires_ms`, unless it expires later already.
pub(crate) fn extend(ctx: &mut Context, lease: Lease, expires_ms: u64) -> Result<Lease, Status> {
    if expires_ms <= lease.expires_ms { Ok(lease) } else { set_expiry(ctx, lease, expires_ms) }
}

pub(crate) fn set_expiry(
    ctx: &mut Context,
    lease: Lease,
    expires_ms: u64,
) -> Result<Lease, Status> {
    write(ctx, Lease { expires_ms, ..lease })
}

fn write(ctx: &mut Context, lease: Lease) -> Result<Lease, Status> {
    LEASES.insert(ctx, &lease.name, &lease)?;
    EXPIRIES.set(ctx, &lease.name, lease.expires_ms)?;
    Ok(lease)
}

pub(crate) fn end(ctx: &mut Context, lease: &Lease) -> Result<(), Status> {
    EXPIRIES.cancel(ctx, &lease.name)?;
    expire(ctx, lease.name.clone())
}

/// Deletes a lease that has ended, and passes the lock on.
pub(crate) fn expire(ctx: &mut Context, name: String) -> Result<(), Status> {
    LEASES.remove(ctx, &name);
    pass_on(ctx, &name).map(drop)
}
