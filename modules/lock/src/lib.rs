//! Distributed locks: an example of the use of time. `proto/lock.proto` documents the service.
//!
//! Leases are measured by `running_ms`, so they do not expire while the cluster is down. When one
//! has expired, the alarm deletes it, or passes the lock to the first in its [`line`](mod@line).

mod invariant;
mod lease;
mod line;

#[cfg(test)]
mod tests;

use std::time::Duration;

use balsa_sdk::collections::Collections;
use balsa_sdk::{Context, Item, Map, Range, Sender, Start, Status, Timers, View, page_limit};

balsa_sdk::include_proto!("lock.v1");

/// Leases by name of the lock.
const LEASES: Map<String, Lease> = Map::new("leases");
/// When each lease expires, by name.
const EXPIRIES: Timers<String> = Timers::running("expiries", lease::expire);
/// The token of the newest lease. Versions before 0.4 did not store it.
const LAST_TOKEN: Item<u64> = Item::new("last-token");
/// Those who wait, by name of the lock and owner.
const PLACES: Map<(String, String), line::Place> = Map::new("places");
static COLLECTIONS: Collections = balsa_sdk::collections![LEASES, EXPIRIES, LAST_TOKEN, PLACES];

/// Maximum bytes of a name or owner.
const TEXT_MAX: usize = 256;
const TTL_MAX: Duration = Duration::from_secs(24 * 3600);
/// Maximum leases in one list.
const LIST_MAX: usize = 1000;

struct Locks;

impl Lock for Locks {
    fn acquire(ctx: &mut Context, request: AcquireRequest) -> Result<AcquireResponse, Status> {
        let AcquireRequest { name, owner, ttl_ms, wait } = request;
        check_text("name", &name)?;
        check_text("owner", &owner)?;
        check_ttl(ttl_ms)?;
        let now_ms = ctx.running_ms();
        let lease = match lease::held_or_passed_on(ctx, &name)? {
            Some(lease) if lease.owner != owner => {
                if wait {
                    line::stay(ctx, &name, &owner, ttl_ms)?;
                }
                return Ok(AcquireResponse { acquired: false, lease: Some(lease), now_ms });
            }
            Some(lease) => lease::extend(ctx, lease, now_ms + ttl_ms)?,
            None => lease::begin(ctx, name, owner, now_ms + ttl_ms)?,
        };
        Ok(AcquireResponse { acquired: true, lease: Some(lease), now_ms })
    }

    fn renew(ctx: &mut Context, request: RenewRequest) -> Result<RenewResponse, Status> {
        check_text("name", &request.name)?;
        check_ttl(request.ttl_ms)?;
        let now_ms = ctx.running_ms();
        let lease = match lease::held(ctx, &request.name)? {
            Some(lease) if lease.token == request.token => lease,
            holder => return Err(not_held(&request, holder)),
        };
        let lease = lease::set_expiry(ctx, lease, now_ms + request.ttl_ms)?;
        Ok(RenewResponse { lease: Some(lease), now_ms })
    }

    fn release(ctx: &mut Context, request: ReleaseRequest) -> Result<ReleaseResponse, Status> {
        let ReleaseRequest { name, token, owner } = request;
        check_text("name", &name)?;
        if !owner.is_empty() {
            check_text("owner", &owner)?;
            PLACES.remove(ctx, &(&name, &owner));
        }
        let is_meant =
            |lease: &Lease| if token == 0 { lease.owner == owner } else { lease.token == token };
        let lease = lease::held(ctx, &name)?.filter(is_meant);
        if let Some(lease) = &lease {
            lease::end(ctx, lease)?;
        }
        Ok(ReleaseResponse { released: lease.is_some() })
    }

    fn inspect(ctx: &View, request: InspectRequest) -> Result<InspectResponse, Status> {
        check_text("name", &request.name)?;
        Ok(InspectResponse { lease: lease::held(ctx, &request.name)?, now_ms: ctx.running_ms() })
    }

    fn follow(
        ctx: &View,
        request: FollowRequest,
        out: &mut Sender<FollowResponse>,
    ) -> Result<(), Status> {
        check_text("name", &request.name)?;
        let lease = lease::held(ctx, &request.name)?;
        // The alarm that deletes it can be late.
        if let Some(lease) = &lease {
            out.wait_until(ctx.now_ms() + (lease.expires_ms - ctx.running_ms()));
        }
        // A renewed lease has the same token. 0 means that the lock is free.
        let token = lease.as_ref().map_or(0, |lease| lease.token);
        if out.kept()? != Some(token) {
            out.send(FollowResponse { lease, now_ms: ctx.running_ms() });
            out.keep(&token);
        }
        out.wait_for(Range::key(LEASES.stored_key(&request.name)));
        Ok(())
    }

    fn list(ctx: &View, request: ListRequest) -> Result<ListResponse, Status> {
        let now_ms = ctx.running_ms();
        let limit = page_limit(request.limit, LIST_MAX);
        let page =
            LEASES.prefix(ctx, &Start(request.prefix)).page(ctx, limit, &request.page_token)?;
        let leases = page.entries.into_iter().map(|(_, lease)| lease);
        let leases = leases.filter(|lease| lease::is_held(lease, now_ms)).collect();
        Ok(ListResponse { leases, next_page_token: page.next, now_ms })
    }

    fn keep_alive(ctx: &mut Context, request: RenewRequest) -> Result<RenewResponse, Status> {
        Self::renew(ctx, request)
    }
}

balsa_sdk::export!(
    LockServer<Locks>,
    collections = COLLECTIONS,
    shares_index = true,
    invariant = invariant::check
);

fn check_text(what: &str, text: &str) -> Result<(), Status> {
    match text.len() {
        1..=TEXT_MAX => Ok(()),
        length => {
            Err(Status::invalid_argument(format!("{what} has {length} bytes, not 1 to {TEXT_MAX}")))
        }
    }
}

fn check_ttl(ttl_ms: u64) -> Result<(), Status> {
    let most = TTL_MAX.as_millis() as u64;
    if (1..=most).contains(&ttl_ms) {
        return Ok(());
    }
    Err(Status::invalid_argument(format!("ttl_ms is {ttl_ms}, not 1 to {most}")))
}

fn not_held(request: &RenewRequest, holder: Option<Lease>) -> Status {
    let RenewRequest { name, token, .. } = request;
    let message = match &holder {
        Some(lease) => format!(
            "lease {token} of {name} is no longer held: {} holds lease {}",
            lease.owner, lease.token
        ),
        None => format!("lease {token} of {name} is no longer held: the lock is free"),
    };
    Status::failed_precondition(message).with_detail(&NotHeld { holder })
}
