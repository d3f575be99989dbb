//! Leases. They are measured in running time, which leaves out the outages of the cluster.

use balsa_sdk::{Context, Status, View};

use crate::rpc::{
    Lease, LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use crate::settings::Settings;
use crate::space::keep_reserve;
use crate::store::{self, Writer};
use crate::v1::{Grant, State};
use crate::{ATTACHED, EXPIRIES, Etcd, IMPORT, LEASES, answer, error, removal, rights};

pub(crate) const TTL_MAX: i64 = 9_000_000_000;
/// How often an expiry looks whether earlier deletions are written.
const RETRY_MS: u64 = 50;
/// The `end_ms` of an imported lease until it is renewed.
const IMPORTED: u64 = 1;
/// Running time counts so much of each outage.
const COUNTED_MS: u64 = 2000;
/// An idle cluster can lose less running time than this without an outage.
const JITTER_MS: u64 = 500;

impl Grant {
    pub(crate) fn imported(ctx: &View, ttl: i64) -> Self {
        Self { ttl, end_ms: IMPORTED, check_ms: 0, outages_ms: Some(outages_ms(ctx)) }
    }

    fn renewed(self, ctx: &View) -> Self {
        Self { end_ms: ctx.running_ms() + self.ttl_ms(), outages_ms: Some(outages_ms(ctx)), ..self }
    }

    fn ttl_ms(&self) -> u64 {
        self.ttl.unsigned_abs() * 1000
    }

    fn left_ms(&self, ctx: &View) -> Result<u64, Status> {
        let end_ms = match self.end_ms {
            IMPORTED => IMPORT.get_or_default(ctx)?.finished_ms + self.ttl_ms(),
            end_ms => end_ms,
        };
        // The longer an outage was, the longer clients wait before they connect again.
        let grace_ms = match outages_ms(ctx).saturating_sub(self.outages_ms()) {
            0..JITTER_MS => 0,
            lost_ms => COUNTED_MS + lost_ms,
        };
        let end_ms = end_ms + grace_ms.min(self.ttl_ms());
        // A new leader renews all leases, without writing them.
        let end_ms = end_ms.max(ctx.elected_ms() + self.ttl_ms());
        Ok(end_ms.saturating_sub(ctx.running_ms()).min(self.ttl_ms()))
    }

    /// Stores the lease, and has [`expire`] look at it after a delay.
    pub(crate) fn check_in(self, ctx: &mut Context, id: i64, delay_ms: u64) -> Result<(), Status> {
        let check_ms = ctx.running_ms() + delay_ms;
        LEASES.insert(ctx, &id, &Self { check_ms, ..self })?;
        EXPIRIES.set(ctx, &id, check_ms)
    }
}

impl Lease for Etcd {
    fn lease_grant(
        ctx: &mut Context,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        rights::expect(ctx, |may| may.use_leases())?;
        let state = State::open(ctx)?;
        state.allow_growth()?;
        keep_reserve(ctx, ctx.room(), store::CHANGE_BYTES)?;
        error::TTL_TOO_LARGE.when(request.ttl > TTL_MAX)?;
        error::LEASE_EXISTS.when(LEASES.contains(ctx, &request.id))?;
        let mut id = request.id;
        while id == 0 || LEASES.contains(ctx, &id) {
            id = new_id(ctx);
        }
        let ttl = request.ttl.max(Settings::read(ctx).min_lease_ttl_s()?);
        let grant = Grant { ttl, ..Grant::default() }.renewed(ctx);
        grant.check_in(ctx, id, grant.ttl_ms())?;
        let header = answer::header(state.revision);
        Ok(LeaseGrantResponse { header, id, ttl, error: String::new() })
    }

    fn lease_revoke(
        ctx: &mut Context,
        request: LeaseRevokeRequest,
    ) -> Result<LeaseRevokeResponse, Status> {
        rights::expect(ctx, |may| may.write_lease(request.id))?;
        store::write(ctx, |ctx, writer| {
            writer.state.allow_change()?;
            revoke(ctx, writer, request.id)?;
            Ok(LeaseRevokeResponse { header: writer.header() })
        })
    }

    fn lease_keep_alive(
        ctx: &mut Context,
        LeaseKeepAliveRequest { id }: LeaseKeepAliveRequest,
    ) -> Result<LeaseKeepAliveResponse, Status> {
        rights::expect(ctx, |may| may.write_lease(id))?;
        let header = answer::header(State::open(ctx)?.revision);
        let mut ttl = 0;
        if let Some(grant) = LEASES.get(ctx, &id)?
            && grant.left_ms(ctx)? > 0
        {
            LEASES.insert(ctx, &id, &grant.renewed(ctx))?;
            ttl = grant.ttl;
        }
        Ok(LeaseKeepAliveResponse { header, id, ttl })
    }

    fn lease_time_to_live(
        ctx: &View,
        LeaseTimeToLiveRequest { id, keys }: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, Status> {
        rights::expect(ctx, |may| may.read_lease(id, keys))?;
        let state = State::open(ctx)?;
        let header = answer::node_header(ctx, state.revision);
        let mut response = LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
        let Some(grant) = LEASES.get(ctx, &id)? else { return Ok(response) };
        // Some time has passed since the last entry of the log.
        response.ttl = (grant.left_ms(ctx)?.saturating_sub(1) / 1000) as i64;
        response.granted_ttl = grant.ttl;
        if keys {
            for row in ATTACHED.prefix(ctx, &(id,)).keys() {
                let (_, key) = row?;
                if state.removals.is_empty() || state.key(ctx, &key)?.is_some() {
                    response.keys.push(key);
                }
            }
        }
        Ok(answer::of_any_size(ctx, response))
    }

    fn lease_leases(ctx: &View, _: LeaseLeasesRequest) -> Result<LeaseLeasesResponse, Status> {
        rights::expect(ctx, |may| may.list_leases())?;
        let header = answer::node_header(ctx, State::open(ctx)?.revision);
        let ends = LEASES.range(ctx, ..).map(|row| row.map(|(id, grant)| (grant.end_ms, id)));
        let mut ends = ends.collect::<Result<Vec<_>, _>>()?;
        ends.sort_unstable();
        let leases = ends.into_iter().map(|(_, id)| LeaseStatus { id }).collect();
        Ok(answer::of_any_size(ctx, LeaseLeasesResponse { header, leases }))
    }
}

/// Ids rise with the log index, because they order the leases that end in one millisecond. The
/// random half keeps a new cluster from repeating those of an old one.
fn new_id(ctx: &View) -> i64 {
    (ctx.index() << 32 | ctx.random().u64() >> 32) as i64 & i64::MAX
}

fn outages_ms(ctx: &View) -> u64 {
    ctx.now_ms().saturating_sub(ctx.running_ms())
}

/// Fails unless a key can have this lease.
pub(crate) fn expect(ctx: &View, id: i64) -> Result<(), Status> {
    error::LEASE_NOT_FOUND.when(id != 0 && !LEASES.contains(ctx, &id))
}

pub(crate) fn revoke(ctx: &mut Context, writer: &mut Writer, id: i64) -> Result<(), Status> {
    let grant = LEASES.take(ctx, &id)?.ok_or(error::LEASE_NOT_FOUND)?;
    EXPIRIES.cancel(ctx, &id, grant.check_ms);
    // Rows of deleted keys count too.
    let excess = if writer.state.removals.is_empty() {
        error::TOO_MANY_DELETIONS
    } else {
        error::STILL_DELETING
    };
    excess.when(removal::delete_attached(ctx, writer, id)?)
}

/// The handler of the schedule. It ends a lease, unless that was renewed.
pub(crate) fn expire(ctx: &mut Context, id: i64) -> Result<(), Status> {
    let Some(grant) = LEASES.get(ctx, &id)? else { return Ok(()) };
    let state = State::read(ctx)?;
    let left_ms = if state.is_importing { grant.ttl_ms() } else { grant.left_ms(ctx)? };
    if left_ms > 0 {
        return grant.check_in(ctx, id, left_ms);
    }
    // An expiry must not fail, so it waits, or takes several revisions.
    let waits = state.has_many_removals() || (grant.ttl == 0 && !state.removals.is_empty());
    if waits || store::write(ctx, |ctx, writer| removal::delete_attached(ctx, writer, id))? {
        // No outage or election brings it back.
        return Grant { ttl: 0, ..grant }.check_in(ctx, id, RETRY_MS);
    }
    LEASES.remove(ctx, &id);
    Ok(())
}
