//! The service that a node offers to the other nodes.

mod pulls;

use std::sync::Arc;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::raft::codec::ToPb;
use balsa_engine::clock::wall_clock_ms;
use balsa_engine::command::Executed;
use balsa_protocol::admin::{ModuleTrialRequest, ModuleTrialResponse};
use balsa_protocol::ids::{ModuleHash, NodeId};
use balsa_protocol::peer as pb;
use balsa_protocol::peer::peer_server::Peer;
use futures::StreamExt;
use futures::future::ready;
use futures::stream::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use self::pulls::Pulls;
use crate::admin::{Admin, Report};
use crate::base::{Applied, Base, Files, Quorum, Traffic, Volume};
use crate::checks::{Checks, blocking, sample_responses};
use crate::health::{Health, PeerStatus};
use crate::leader::Seat;
use crate::read::Reads;
use crate::service::ServiceError;
use crate::write::Writes;

/// How many forwarded commands of a follower run at once. Further ones wait in the stream.
const FORWARDED_MAX: usize = 1024;

/// The answer to a call.
type Answer<T> = Result<Response<T>, Status>;

/// The parts that peers call.
#[derive(Clone, Copy)]
pub(crate) struct Services<'a> {
    pub(crate) writes: &'a Arc<Writes>,
    pub(crate) reads: &'a Arc<Reads>,
    pub(crate) checks: &'a Arc<Checks>,
    pub(crate) seat: &'a Arc<Seat>,
    pub(crate) report: &'a Arc<Report>,
    pub(crate) admin: &'a Arc<Admin>,
}

/// What a node does for other nodes. Nothing else calls it.
#[derive(Clone)]
pub struct PeerService {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    quorum: Arc<Quorum>,
    volume: Arc<Volume>,
    traffic: Arc<Traffic>,
    files: Files,
    peers: Arc<PeerStatus>,
    writes: Arc<Writes>,
    reads: Arc<Reads>,
    checks: Arc<Checks>,
    seat: Arc<Seat>,
    report: Arc<Report>,
    admin: Arc<Admin>,
    pulls: Arc<Pulls>,
}

impl PeerService {
    pub(crate) fn new(base: &Base, health: &Health, services: Services<'_>) -> Self {
        let Services { writes, reads, checks, seat, report, admin } = services;
        Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            quorum: base.quorum.clone(),
            volume: base.volume.clone(),
            traffic: base.traffic.clone(),
            files: base.files.clone(),
            peers: health.peers.clone(),
            writes: writes.clone(),
            reads: reads.clone(),
            checks: checks.clone(),
            seat: seat.clone(),
            report: report.clone(),
            admin: admin.clone(),
            pulls: Pulls::new(base),
        }
    }

    fn admit<T>(&self, request: Request<T>) -> Result<(NodeId, T), Status> {
        let from = self.cluster.peers().admit(request.metadata()).map_err(|status| *status)?;
        Ok((from, request.into_inner()))
    }
}

impl std::fmt::Debug for PeerService {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("PeerService").field(&self.cluster).finish()
    }
}

fn outcome(result: Result<Executed, ServiceError>) -> pb::ExecuteResponse {
    let result = match result {
        Ok(executed) => pb::execute_response::Result::Executed(executed.pb()),
        Err(error) => pb::execute_response::Result::Failure((&error).into()),
    };
    pb::ExecuteResponse { result: Some(result), number: 0 }
}

#[tonic::async_trait]
impl Peer for PeerService {
    type AppendStream = BoxStream<'static, Result<pb::AppendResponse, Status>>;
    type ForwardStream = BoxStream<'static, Result<pb::ExecuteResponse, Status>>;
    type ExecuteManyStream = Self::ForwardStream;
    type PullSnapshotStream = BoxStream<'static, Result<pb::SnapshotChunk, Status>>;
    type OperateStream = BoxStream<'static, Result<pb::OperateResponse, Status>>;
    type SampleQueriesStream = BoxStream<'static, Result<pb::SampleQueriesResponse, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Answer<Self::AppendStream> {
        let (from, inbound) = self.admit(request)?;
        let reads = self.reads.clone();
        let answers = self.cluster.append(from, inbound)?.map(move |answer| {
            Ok(pb::AppendResponse { commit_may_wait: !reads.has_readers(), ..answer? })
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Answer<pb::VoteResponse> {
        let (from, message) = self.admit(request)?;
        self.cluster.vote(from, message).await.map(Response::new)
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> Answer<pb::VoteResponse> {
        let (from, message) = self.admit(request)?;
        self.cluster.pre_vote(from, message).await.map(Response::new)
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Answer<pb::SnapshotResponse> {
        let (from, inbound) = self.admit(request)?;
        let receive = |chunks| self.volume.receive_snapshot(chunks, self.cluster.peers().meter());
        self.cluster.install(from, inbound, receive).await.map(Response::new)
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Answer<pb::TransferLeaderResponse> {
        let (from, message) = self.admit(request)?;
        self.cluster.take_transfer(from, message).await?;
        Ok(Response::new(pb::TransferLeaderResponse {}))
    }

    async fn check_leader(
        &self,
        request: Request<pb::CheckLeaderRequest>,
    ) -> Answer<pb::CheckLeaderResponse> {
        let (_, message) = self.admit(request)?;
        self.cluster.check_leader(message).await.map(Response::new)
    }

    async fn pull_snapshot(
        &self,
        request: Request<pb::PullSnapshotRequest>,
    ) -> Answer<Self::PullSnapshotStream> {
        let (from, message) = self.admit(request)?;
        let chunks = self.pulls.answer_pull(from, message.index_min)?;
        tracing::info!(%from, "sending a snapshot to a member that heals");
        Ok(Response::new(chunks))
    }

    async fn pull_entries(
        &self,
        request: Request<pb::PullEntriesRequest>,
    ) -> Answer<pb::PullEntriesResponse> {
        let (_, message) = self.admit(request)?;
        self.pulls.offer_entries(message.last).await.map(Response::new)
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Answer<pb::ReadIndexResponse> {
        use pb::read_index_response::Result as Pb;
        let (from, message) = self.admit(request)?;
        let index = match self.cluster.is_leader() {
            true => self.quorum.answer_read_index(from, message).await,
            false => Err(ServiceError::NotLeader { leader: None }),
        };
        let result = index.map_or_else(|error| Pb::Failure((&error).into()), Pb::Index);
        Ok(Response::new(pb::ReadIndexResponse { result: Some(result) }))
    }

    async fn forward(
        &self,
        request: Request<Streaming<pb::ExecuteRequest>>,
    ) -> Answer<Self::ForwardStream> {
        let (_, inbound) = self.admit(request)?;
        let writes = self.writes.clone();
        // The follower then opens another stream, on a new connection.
        let outdated = self.cluster.peers().tls().outdated().cancelled_owned();
        // After an error, `inbound` ends.
        let commands = inbound.filter_map(|message| ready(message.ok())).take_until(outdated);
        let answers = commands.map(move |message| {
            let (writes, number) = (writes.clone(), message.number);
            async move {
                let answer = outcome(writes.execute_for_peer(message).await);
                Ok(pb::ExecuteResponse { number, ..answer })
            }
        });
        Ok(Response::new(answers.buffer_unordered(FORWARDED_MAX).boxed()))
    }

    async fn execute_many(
        &self,
        request: Request<Streaming<pb::ExecuteRequest>>,
    ) -> Answer<Self::ExecuteManyStream> {
        let (_, inbound) = self.admit(request)?;
        // After an error, `inbound` ends.
        let commands = inbound.filter_map(|message| ready(message.ok().map(Into::into)));
        let outcomes = self.writes.lead_commands(commands.boxed());
        Ok(Response::new(outcomes.map(|executed| Ok(outcome(executed))).boxed()))
    }

    async fn exchange(
        &self,
        request: Request<pb::ExchangeRequest>,
    ) -> Answer<pb::ExchangeResponse> {
        let (from, message) = self.admit(request)?;
        let stranger = self.cluster.is_stranger(from);
        if !stranger {
            self.peers.note_addr(from, message.peer_addr);
        }
        let sync = self.cluster.patience().recent_sync();
        let (status, causes) = self.report.own_status_with_causes();
        Ok(Response::new(pb::ExchangeResponse {
            status: Some(status),
            causes: Some(causes),
            clock_ms: wall_clock_ms(),
            stranger,
            excludes: self.peers.excludes(from),
            synced_index: self.cluster.synced_index(),
            reach: Some(self.cluster.reach()),
            sync_ms: sync.as_millis().try_into().unwrap_or(u32::MAX),
        }))
    }

    async fn digests(&self, request: Request<pb::DigestsRequest>) -> Answer<pb::DigestsResponse> {
        self.admit(request)?;
        let digests = self.applied.recent_digests(usize::MAX);
        Ok(Response::new(pb::DigestsResponse { digests }))
    }

    async fn operate(&self, request: Request<pb::OperateRequest>) -> Answer<Self::OperateStream> {
        let (_, message) = self.admit(request)?;
        Ok(Response::new(self.admin.answer_operate(message).map(Ok).boxed()))
    }

    async fn preflight(
        &self,
        request: Request<pb::PreflightRequest>,
    ) -> Answer<pb::PreflightResponse> {
        let (_, message) = self.admit(request)?;
        let verdict = self.checks.check_uploaded(message).await;
        Ok(Response::new(pb::PreflightResponse { verdict: Some(verdict) }))
    }

    async fn fetch(&self, request: Request<pb::FetchRequest>) -> Answer<pb::FetchResponse> {
        let (_, message) = self.admit(request)?;
        if let Some(download) = self.files.get().download(&message.sha256) {
            let wasm = download.run().await.map_err(Status::not_found)?;
            return Ok(Response::new(pb::FetchResponse { wasm }));
        }
        let hash = ModuleHash::try_from(&message.hash[..]).ok();
        let wasm = hash.and_then(|hash| self.files.get().bytes(hash)).unwrap_or_default();
        Ok(Response::new(pb::FetchResponse { wasm }))
    }

    async fn sample_queries(
        &self,
        request: Request<pb::SampleQueriesRequest>,
    ) -> Answer<Self::SampleQueriesStream> {
        let (_, message) = self.admit(request)?;
        let traffic = self.traffic.clone();
        let view = self.applied.view();
        let select = move || Ok(sample_responses(traffic.remembered(&view, &message.module)));
        let responses =
            blocking(select).await.map_err(|error| Status::internal(error.to_string()))?;
        Ok(Response::new(futures::stream::iter(responses).map(Ok).boxed()))
    }

    async fn last_trial(
        &self,
        request: Request<ModuleTrialRequest>,
    ) -> Answer<ModuleTrialResponse> {
        let (_, message) = self.admit(request)?;
        Ok(Response::new(self.checks.last_trials().of(&message.name)))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Answer<pb::JoinResponse> {
        let (_, message) = self.admit(request)?;
        Ok(Response::new(match self.seat.leading() {
            Some(leading) => leading.members().answer_join(message).await,
            None => pb::JoinResponse { refused: "this node does not lead any more".into() },
        }))
    }

    async fn check_member(
        &self,
        request: Request<pb::CheckMemberRequest>,
    ) -> Answer<pb::CheckMemberResponse> {
        let (from, _) = self.admit(request)?;
        Ok(Response::new(match self.seat.leading() {
            Some(leading) => leading.members().answer_check_member(from).await,
            None => pb::CheckMemberResponse::default(),
        }))
    }

    async fn adopt(&self, request: Request<pb::AdoptRequest>) -> Answer<pb::AdoptResponse> {
        let from =
            self.cluster.peers().admit_bootstrap(request.metadata()).map_err(|status| *status)?;
        let id = self.cluster.adopt(from, request.into_inner()).await?;
        Ok(Response::new(pb::AdoptResponse { id: id.0 }))
    }

    async fn show_log(&self, request: Request<pb::ShowLogRequest>) -> Answer<pb::ShowLogResponse> {
        Ok(Response::new(self.admin.recovery().show_log(request.into_inner()).await))
    }

    async fn recover(
        &self,
        request: Request<pb::RecoverOrder>,
    ) -> Answer<pb::RecoverOrderResponse> {
        self.cluster.peers().admit_bootstrap(request.metadata()).map_err(|status| *status)?;
        let obeyed = self.admin.recovery().obey(request.into_inner()).await;
        Ok(Response::new(pb::RecoverOrderResponse { refused: obeyed.err().unwrap_or_default() }))
    }

    async fn identify(
        &self,
        request: Request<pb::IdentifyRequest>,
    ) -> Answer<pb::IdentifyResponse> {
        let cluster = &self.cluster;
        let synced_index = cluster.synced_by(NodeId(request.get_ref().about));
        let leader = cluster.leader_member().filter(|_| self.quorum.expect_led().is_ok());
        let voters = leader.as_ref().map_or(0, |_| cluster.voters().len());
        let leader = leader.map(|(id, leader)| pb::Leader { id: id.0, addr: leader.peer_addr });
        let identity = cluster.identify().await;
        let voters = u32::try_from(voters).unwrap_or(u32::MAX);
        Ok(Response::new(pb::IdentifyResponse { voters, leader, synced_index, ..identity }))
    }
}
