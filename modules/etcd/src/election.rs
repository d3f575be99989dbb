//! Elections, on the queue of [`lock`].

use balsa_sdk::{Bytes, Context, Sender, Status, View};

use crate::error::{self, without_code};
use crate::rpc::{Kv, PutRequest};
use crate::v1::{Observed, Record, State};
use crate::v3electionpb::{
    CampaignRequest, CampaignResponse, Election, LeaderKey, LeaderRequest, LeaderResponse,
    ProclaimRequest, ProclaimResponse, ResignRequest, ResignResponse,
};
use crate::{Etcd, answer, history, lock};

/// An observer that is further behind skips the oldest values.
const BACKLOG_VALUES: usize = 16;

impl Election for Etcd {
    fn campaign(ctx: &mut Context, request: CampaignRequest) -> Result<CampaignResponse, Status> {
        let CampaignRequest { name, lease, value } = request;
        let (key, own) = lock::enqueue(ctx, &name, lease, Some(value))?;
        let leader = Some(LeaderKey { name, key, rev: own.create_revision, lease: own.lease });
        let header = answer::header(State::open(ctx)?.revision);
        Ok(CampaignResponse { header, leader, claim: own.claim })
    }

    fn await_campaign(
        ctx: &View,
        queued: CampaignResponse,
        out: &mut Sender<CampaignResponse>,
    ) -> Result<(), Status> {
        let leader = queued.leader.ok_or(error::NO_LEADER_KEY)?;
        if lock::await_turn(ctx, &leader.key, queued.header, error::NOT_ELECTED, out)? {
            let header = answer::node_header(ctx, queued.header.unwrap_or_default().revision);
            out.send(CampaignResponse { header, leader: Some(leader), claim: 0 });
        }
        Ok(())
    }

    fn abandon_campaign(
        ctx: &mut Context,
        queued: CampaignResponse,
    ) -> Result<ResignResponse, Status> {
        let leader = queued.leader.ok_or(error::NO_LEADER_KEY)?;
        Ok(ResignResponse { header: lock::abandon(ctx, leader.key, queued.claim)? })
    }

    fn proclaim(ctx: &mut Context, request: ProclaimRequest) -> Result<ProclaimResponse, Status> {
        let state = State::open(ctx)?;
        let LeaderKey { key, rev, lease, .. } = request.leader.ok_or(error::NO_LEADER_KEY)?;
        lock::expect_rights(ctx, |may| may.read_key(&key) && may.write_key(&key))?;
        error::NOT_ELECTED
            .when(state.key(ctx, &key)?.unwrap_or_default().create_revision != rev)?;
        let lease = lock::lease_or_new(ctx, lease)?;
        let put = PutRequest { key, value: request.value, lease, ..Default::default() };
        Ok(ProclaimResponse { header: Self::put(ctx, put).map_err(without_code)?.header })
    }

    fn resign(ctx: &mut Context, request: ResignRequest) -> Result<ResignResponse, Status> {
        let LeaderKey { key, rev, .. } = request.leader.ok_or(error::NO_LEADER_KEY)?;
        lock::expect_rights(ctx, |may| may.read_key(&key))?;
        Ok(ResignResponse { header: lock::leave_if(ctx, key, |own| own.create_revision == rev)? })
    }

    fn leader(ctx: &View, request: LeaderRequest) -> Result<LeaderResponse, Status> {
        lock::expect_rights(ctx, |may| may.read_contenders(&request.name))?;
        let header = answer::node_header(ctx, State::open(ctx)?.revision);
        let (key, record) = first(ctx, &request.name)?.ok_or(error::NOBODY_ELECTED)?;
        Ok(LeaderResponse { header, kv: Some(record.with_value(ctx, key)?) })
    }

    fn observe(
        ctx: &View,
        request: LeaderRequest,
        out: &mut Sender<LeaderResponse>,
    ) -> Result<(), Status> {
        lock::expect_rights(ctx, |may| may.read_contenders(&request.name))?;
        let state = State::open(ctx)?;
        let sent = out.kept::<Observed>()?;
        // The known leader may have proclaimed something, also if it has left since.
        let mut known = None;
        if let Some(Observed { leader, revision }) = &sent
            && let Some(last) = history::life(ctx, leader, *revision)?
        {
            known = Some((leader, last.create_revision));
            if last.revision() > *revision {
                send_values(ctx, &state, leader, last, *revision, out)?;
            }
        }
        let (leader, last) = first(ctx, &request.name)?.unwrap_or_default();
        if !leader.is_empty() && known != Some((&leader, last.create_revision)) {
            // What it has proclaimed while another one led does not count.
            let vacant = sent.filter(|sent| sent.leader.is_empty());
            let since = vacant.map_or(state.revision, |sent| sent.revision);
            send_values(ctx, &state, &leader, last, since, out)?;
        }
        out.keep(&Observed { leader, revision: state.revision });
        out.wait_for(lock::contenders(ctx, &request.name));
        Ok(())
    }
}

fn first(ctx: &View, name: &[u8]) -> Result<Option<(Bytes, Record)>, Status> {
    let all = lock::present(ctx, name)?;
    Ok(all.into_iter().min_by_key(|(_, record)| record.create_revision))
}

/// Sends the `last` version of a key, and before it the others after the revision `since`.
fn send_values(
    ctx: &View,
    state: &State,
    key: &Bytes,
    last: Record,
    since: i64,
    out: &mut Sender<LeaderResponse>,
) -> Result<(), Status> {
    let mut versions = vec![last];
    while let Some(previous) = versions.last().and_then(|version| version.previous)
        && previous.revision > since.max(state.floor)
        && versions.len() < BACKLOG_VALUES
    {
        versions.push(history::change(ctx, key, previous)?);
    }
    for version in versions.iter().rev() {
        let header = answer::node_header(ctx, version.revision().max(since));
        out.send(LeaderResponse { header, kv: Some(version.with_value(ctx, key.clone())?) });
    }
    Ok(())
}
