//! The service Import. It checks that the history fits together, because all reads rely on that.

use balsa_sdk::{Bytes, Context, Range, Sender, Status, View};

use crate::mvccpb::KeyValue;
use crate::mvccpb::event::EventType;
use crate::rpc::{RangeRequest, RangeResponse, WatchRequest, WatchResponse};
use crate::store::{self, Writer};
use crate::v1::{
    BeginRequest, BeginResponse, FinishRequest, FinishResponse, Grant, Import, ImportProgress,
    ImportedLease, LoadRequest, LoadResponse, Position, ReadLeasesRequest, ReadLeasesResponse,
    RevokeRequest, RevokeResponse, State,
};
use crate::{
    ATTACHED, CHANGES, DELETED, EXPIRIES, IMPORT, KEYS, LEASES, STATE, TAILS, UNFINISHED_DELETE,
};
use crate::{Etcd, answer, kv, lease, rights, watch};

/// Rows of each collection that one call deletes.
const CLEAR_ROWS: usize = 2000;
/// Finish has the fuel to check so many leases.
const CHECKED_LEASES: usize = 20_000;

impl Import for Etcd {
    fn begin(ctx: &mut Context, request: BeginRequest) -> Result<BeginResponse, Status> {
        rights::expect(ctx, |may| may.do_anything())?;
        let BeginRequest { revision, compact_revision } = request;
        if !(1..i64::MAX / 2).contains(&revision) || compact_revision > revision {
            return Err(Status::invalid_argument(format!(
                "no store has the revision {revision}, and is compacted at {compact_revision}"
            )));
        }
        let old = State { removals: Vec::new(), ..State::read(ctx)? };
        UNFINISHED_DELETE.delete(ctx);
        if !old.is_importing && (old.revision > 1 || !LEASES.is_empty(ctx)) {
            return Err(Status::failed_precondition(match IMPORT.get(ctx)? {
                Some(done) => format!("an import of revision {} is complete", done.revision),
                None => "an import needs a store without revisions and leases".to_owned(),
            }));
        }
        let compacted = Some(if compact_revision > 0 { compact_revision } else { -1 });
        let floor = compact_revision.max(1);
        STATE.set(ctx, &State { revision: floor, compacted, floor, is_importing: true, ..old })?;
        let attempt = if clear(ctx)? { 0 } else { ctx.index() };
        IMPORT.set(ctx, &ImportProgress { attempt, revision, ..Default::default() })?;
        Ok(BeginResponse { attempt })
    }

    fn load(ctx: &mut Context, request: LoadRequest) -> Result<LoadResponse, Status> {
        let (mut state, mut progress) = resume(ctx, request.attempt)?;
        if (1..=progress.sequence).contains(&request.sequence) {
            return Ok(LoadResponse {});
        }
        progress.sequence += 1;
        if !state.is_importing || request.sequence != progress.sequence {
            let sequence = request.sequence;
            return Err(Status::failed_precondition(format!("request {sequence} is out of turn")));
        }
        for ImportedLease { id, ttl } in request.leases {
            if id == 0 || !(1..=lease::TTL_MAX).contains(&ttl) || LEASES.contains(ctx, &id) {
                return Err(Status::invalid_argument(format!(
                    "lease {id:x} is invalid or repeated"
                )));
            }
            Grant::imported(ctx, ttl).check_in(ctx, id, ttl.unsigned_abs() * 1000)?;
        }
        for kv in request.kvs {
            let is_old = state.revision == state.floor && kv.mod_revision <= state.floor;
            expect(is_old && is_possible(&kv) && !KEYS.contains(ctx, &kv.key), &kv)?;
            progress.number += 1;
            store::record_put(ctx, progress.number, kv, None)?;
        }
        for event in request.events {
            let (kind, kv) = (event.r#type(), event.kv.unwrap_or_default());
            expect((state.revision..=progress.revision).contains(&kv.mod_revision), &kv)?;
            state.revision = kv.mod_revision;
            progress.number += 1;
            replay(ctx, &state, progress.number, kind, kv)?;
        }
        STATE.set(ctx, &state)?;
        IMPORT.set(ctx, &progress).map(|()| LoadResponse {})
    }

    fn revoke(ctx: &mut Context, request: RevokeRequest) -> Result<RevokeResponse, Status> {
        let (state, progress) = resume(ctx, request.attempt)?;
        expect_loaded(&state, &progress)?;
        if state.is_importing && LEASES.contains(ctx, &request.id) {
            let mut writer = Writer::new(ctx, state);
            lease::revoke(ctx, &mut writer, request.id)?;
            writer.commit(ctx)?;
        }
        Ok(RevokeResponse {})
    }

    fn finish(ctx: &mut Context, request: FinishRequest) -> Result<FinishResponse, Status> {
        let (mut state, progress) = resume(ctx, request.attempt)?;
        if !state.is_importing {
            return Ok(FinishResponse {});
        }
        expect_loaded(&state, &progress)?;
        expect_leases(ctx, &state)?;
        (state.index, state.floor_index) = (ctx.index(), ctx.index());
        state.shared += state.revision.unsigned_abs();
        state.note_lead(ctx)?;
        STATE.set(ctx, &State { is_importing: false, ..state })?;
        IMPORT.set(ctx, &ImportProgress { finished_ms: ctx.running_ms(), ..progress })?;
        Ok(FinishResponse {})
    }

    fn read_range(ctx: &View, request: RangeRequest) -> Result<RangeResponse, Status> {
        kv::range_in_parts(ctx, &unfinished(ctx)?, &request)
    }

    fn read_events(
        ctx: &View,
        request: Option<WatchRequest>,
        out: &mut Sender<WatchResponse>,
    ) -> Result<(), Status> {
        watch::serve(ctx, unfinished(ctx)?, request, out)
    }

    fn read_leases(ctx: &View, _: ReadLeasesRequest) -> Result<ReadLeasesResponse, Status> {
        unfinished(ctx)?;
        let rows = LEASES.range(ctx, ..);
        let leases = rows.map(|row| row.map(|(id, grant)| ImportedLease { id, ttl: grant.ttl }));
        let leases = leases.collect::<Result<_, _>>()?;
        Ok(answer::of_any_size(ctx, ReadLeasesResponse { leases }))
    }
}

fn unfinished(ctx: &View) -> Result<State, Status> {
    rights::expect(ctx, |may| may.do_anything())?;
    let state = State::read(ctx)?;
    if state.is_importing { Ok(state) } else { Err(Status::aborted("no import is under way")) }
}

fn resume(ctx: &View, attempt: u64) -> Result<(State, ImportProgress), Status> {
    rights::expect(ctx, |may| may.do_anything())?;
    let progress = IMPORT.get(ctx)?.filter(|progress| attempt != 0 && progress.attempt == attempt);
    let progress = progress.ok_or_else(|| Status::aborted("this is not the latest import"))?;
    Ok((State::read(ctx)?, progress))
}

/// Deletes rows of an earlier attempt. Returns whether there are more.
fn clear(ctx: &mut Context) -> Result<bool, Status> {
    for row in LEASES.range(ctx, ..).limit(CLEAR_ROWS) {
        let (id, grant) = row?;
        LEASES.remove(ctx, &id);
        EXPIRIES.cancel(ctx, &id, grant.check_ms);
    }
    let mut has_more = !LEASES.is_empty(ctx);
    let maps: [Range; _] = [
        KEYS.range(ctx, ..).into(),
        CHANGES.range(ctx, ..).into(),
        TAILS.range(ctx, ..).into(),
        DELETED.range(ctx, ..).into(),
        ATTACHED.range(ctx, ..).into(),
    ];
    for rows in maps {
        let page = ctx.scan(&rows.keys_only().limit(CLEAR_ROWS).page_bytes(1 << 20));
        for (key, _) in &page {
            ctx.delete(key);
        }
        has_more |= page.has_more();
    }
    Ok(has_more)
}

fn replay(
    ctx: &mut Context,
    state: &State,
    number: u32,
    kind: EventType,
    kv: KeyValue,
) -> Result<(), Status> {
    let (old, revision) = (KEYS.get(ctx, &kv.key)?, kv.mod_revision);
    // What came before the first revision is not known.
    let is_first = revision == state.floor;
    if kind == EventType::Delete {
        expect(is_first || old.is_some(), &kv)?;
        let position = Position { revision, number, is_split: false };
        return store::record_deletion(ctx, position, &kv.key, old);
    }
    let next = old.as_ref().map_or((revision, 1), |old| (old.create_revision, old.version + 1));
    expect(is_possible(&kv) && (is_first || (kv.create_revision, kv.version) == next), &kv)?;
    store::record_put(ctx, number, kv, old.as_ref())
}

fn is_possible(kv: &KeyValue) -> bool {
    let revisions = 1..=kv.mod_revision;
    !kv.key.is_empty() && revisions.contains(&kv.create_revision) && revisions.contains(&kv.version)
}

fn expect(fits: bool, kv: &KeyValue) -> Result<(), Status> {
    let (key, revision) = (kv.key.escape_ascii(), kv.mod_revision);
    fits.then_some(()).ok_or_else(|| {
        Status::invalid_argument(format!("revision {revision} does not fit the history of {key}"))
    })
}

fn expect_loaded(state: &State, progress: &ImportProgress) -> Result<(), Status> {
    if state.revision < progress.revision {
        return Err(Status::failed_precondition(format!(
            "the events end at revision {}, not at {}",
            state.revision, progress.revision
        )));
    }
    Ok(())
}

/// Fails if a key has a lease that was not loaded: it would never be deleted.
fn expect_leases(ctx: &View, state: &State) -> Result<(), Status> {
    let (mut next, mut checked) = (Some(i64::MIN), 0);
    while let Some(from) = next
        && let Some(row) = ATTACHED.range(ctx, (from, Bytes::new())..).limit(1).keys().next()
    {
        let (id, key) = row?;
        if !LEASES.contains(ctx, &id) && state.key(ctx, &key)?.is_some() {
            let key = key.escape_ascii();
            return Err(Status::failed_precondition(format!("lease {id:x} of {key} is missing")));
        }
        checked += 1;
        next = id.checked_add(1).filter(|_| checked < CHECKED_LEASES);
    }
    Ok(())
}
