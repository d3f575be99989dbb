//! Locks, and the queue of contenders that elections have too. Its keys are those that etcd's
//! client libraries use, so both can contend for the same lock.

use balsa_sdk::{Bytes, Context, Entries, Range, Sender, Start, Status, View};

use crate::error::{self, Error, without_code};
use crate::rights::Rights;
use crate::rpc::{DeleteRangeRequest, Kv, Lease, LeaseGrantRequest, PutRequest, ResponseHeader};
use crate::v1::{Record, State};
use crate::v3lockpb::{Lock, LockRequest, LockResponse, UnlockRequest, UnlockResponse};
use crate::{Etcd, KEYS, answer, rights};

/// Of the lease for a contender that has none.
const DEFAULT_TTL: i64 = 60;
/// This bit of a claim says that an earlier call has created the key.
const SHARED: u64 = 1;

impl Lock for Etcd {
    fn lock(ctx: &mut Context, request: LockRequest) -> Result<LockResponse, Status> {
        let (key, own) = enqueue(ctx, &request.name, request.lease, None)?;
        let header = answer::header(State::open(ctx)?.revision);
        Ok(LockResponse { header, key, claim: own.claim })
    }

    fn await_lock(
        ctx: &View,
        queued: LockResponse,
        out: &mut Sender<LockResponse>,
    ) -> Result<(), Status> {
        let header = answer::node_header(ctx, State::open(ctx)?.revision);
        if await_turn(ctx, &queued.key, queued.header, error::SESSION_EXPIRED, out)? {
            out.send(LockResponse { header, key: queued.key, claim: 0 });
        }
        Ok(())
    }

    fn abandon_lock(ctx: &mut Context, queued: LockResponse) -> Result<UnlockResponse, Status> {
        Ok(UnlockResponse { header: abandon(ctx, queued.key, queued.claim)? })
    }

    fn unlock(ctx: &mut Context, request: UnlockRequest) -> Result<UnlockResponse, Status> {
        Ok(UnlockResponse { header: leave_if(ctx, request.key, |_| true)? })
    }
}

pub(crate) fn expect_rights(
    ctx: &View,
    condition: impl FnOnce(&Rights) -> bool,
) -> Result<(), Status> {
    rights::expect(ctx, condition).map_err(without_code)
}

pub(crate) fn contenders(ctx: &View, name: &[u8]) -> Entries<Bytes, Record> {
    KEYS.prefix(ctx, &Start([name, b"/"].concat()))
}

/// Those that are not deleted.
pub(crate) fn present(ctx: &View, name: &[u8]) -> Result<Vec<(Bytes, Record)>, Status> {
    let (state, all) = (State::read(ctx)?, contenders(ctx, name));
    all.filter(|row| !row.as_ref().is_ok_and(|(key, row)| state.has_deleted(key, row))).collect()
}

pub(crate) fn lease_or_new(ctx: &mut Context, lease: i64) -> Result<i64, Status> {
    if lease != 0 {
        return Ok(lease);
    }
    let request = LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 };
    Ok(Etcd::lease_grant(ctx, request).map_err(without_code)?.id)
}

/// Adds a contender, or finds it in its place. Returns its row.
pub(crate) fn enqueue(
    ctx: &mut Context,
    name: &[u8],
    lease: i64,
    value: Option<Bytes>,
) -> Result<(Bytes, Record), Status> {
    let state = State::open(ctx)?;
    let lease = lease_or_new(ctx, lease)?;
    let suffix = format!("/{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs());
    let key = Bytes::from([name, suffix.as_bytes()].concat());
    expect_rights(ctx, |may| may.read_contenders(name) && may.write_key(&key))?;
    let old = state.key(ctx, &key)?;
    let old_value = old.as_ref().map(|old| old.read_value(ctx, &key)).transpose()?;
    if old.is_none() || (value.is_some() && value != old_value) {
        let value = value.unwrap_or_default();
        let request = PutRequest { key: key.clone(), value, lease, ..Default::default() };
        Etcd::put(ctx, request).map_err(without_code)?;
    }
    let mut own = KEYS.get_or_default(ctx, &key)?;
    own.claim = (ctx.index() << 1) | if old.is_some() { SHARED } else { 0 };
    KEYS.insert(ctx, &key, &own)?;
    Ok((key, own))
}

/// Returns whether the contender is the first, and otherwise waits for the one before it. `queued`
/// is the header of the command that has added it.
pub(crate) fn await_turn<T>(
    ctx: &View,
    key: &Bytes,
    queued: Option<ResponseHeader>,
    if_gone: Error,
    out: &mut Sender<T>,
) -> Result<bool, Status> {
    expect_rights(ctx, |may| may.read_contenders(name_of(key)) && may.write_key(key))?;
    let revision = queued.unwrap_or_default().revision;
    let own = State::read(ctx)?.key(ctx, key)?;
    let own = own.filter(|own| own.create_revision <= revision).ok_or(if_gone)?;
    let Some(other) = predecessor(ctx, key, &own)? else { return Ok(true) };
    out.wait_for(Range::key(KEYS.stored_key(&other)));
    out.wait_for(Range::key(KEYS.stored_key(key)));
    Ok(false)
}

/// Removes a contender whose client has given up, unless that has called again.
pub(crate) fn abandon(
    ctx: &mut Context,
    key: Bytes,
    claim: u64,
) -> Result<Option<ResponseHeader>, Status> {
    // The earlier call may have told its client that it holds the lock.
    let may_be_held =
        claim & SHARED != 0 && predecessor(ctx, &key, &KEYS.get_or_default(ctx, &key)?)?.is_none();
    leave_if(ctx, key, |own| claim != 0 && own.claim == claim && !may_be_held)
}

pub(crate) fn leave_if(
    ctx: &mut Context,
    key: Bytes,
    condition: impl FnOnce(Record) -> bool,
) -> Result<Option<ResponseHeader>, Status> {
    let state = State::open(ctx)?;
    error::EMPTY_KEY.when(key.is_empty()).map_err(without_code)?;
    expect_rights(ctx, |may| may.write_key(&key))?;
    if !state.key(ctx, &key)?.is_some_and(condition) {
        return Ok(answer::header(state.revision));
    }
    let request = DeleteRangeRequest { key, ..Default::default() };
    Ok(Etcd::delete_range(ctx, request).map_err(without_code)?.header)
}

fn name_of(key: &[u8]) -> &[u8] {
    &key[..key.iter().rposition(|byte| *byte == b'/').unwrap_or_default()]
}

fn predecessor(ctx: &View, key: &[u8], own: &Record) -> Result<Option<Bytes>, Status> {
    let mut nearest = None;
    for (key, other) in present(ctx, name_of(key))? {
        if other.create_revision < own.create_revision {
            nearest = nearest.max(Some((other.create_revision, key)));
        }
    }
    Ok(nearest.map(|(_, key)| key))
}
