//! The service that a node offers to the other nodes.

use balsa_engine::clock::wall_clock_ms;
use balsa_engine::command::Executed;
use balsa_protocol::ids::{ModuleHash, NodeId};
use balsa_protocol::peer as pb;
use balsa_protocol::peer::peer_server::Peer;
use futures::StreamExt;
use futures::future::ready;
use futures::stream::BoxStream;
use openraft::raft::{StreamAppendResult, TransferLeaderRequest};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use tonic::{Request, Response, Status, Streaming};

use super::Node;
use crate::raft::codec::{ToPb, ToRaft};
use crate::raft::plausible::{check, check_append};
use crate::raft::snapshot::SnapshotData;
use crate::raft::types::TypeConfig;
use crate::service::ServiceError;

type Vote = openraft::raft::VoteRequest<TypeConfig>;
/// How many forwarded commands of a follower run at once. Further ones wait in the stream.
const FORWARDED_MAX: usize = 1024;

/// The answer to a call.
type Answer<T> = Result<Response<T>, Status>;

impl Node {
    fn admit<T>(&self, request: Request<T>) -> Result<(NodeId, T), Status> {
        let from = self.0.cluster.peers.admit(request.metadata()).map_err(|status| *status)?;
        Ok((from, request.into_inner()))
    }

    /// This node's term. A fenced node takes no part in Raft.
    fn term(&self) -> Result<u64, Status> {
        if self.0.lifecycle.fenced.initialized() {
            return Err(unavailable("this node has fenced itself"));
        }
        Ok(self.0.cluster.term())
    }

    fn admit_vote(&self, request: Request<pb::VoteRequest>) -> Result<Vote, Status> {
        let (from, message) = self.admit(request)?;
        let request = message.raft();
        check(self.term()?, from, &request.vote, request.last_log_id).map_err(malformed)?;
        Ok(request)
    }
}

fn outcome(result: Result<Executed, ServiceError>) -> pb::ExecuteResponse {
    let result = match result {
        Ok(executed) => pb::execute_response::Result::Executed(executed.pb()),
        Err(error) => pb::execute_response::Result::Failure((&error).into()),
    };
    pb::ExecuteResponse { result: Some(result), number: 0 }
}

/// This node's Raft has stopped.
fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

fn malformed(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

#[tonic::async_trait]
impl Peer for Node {
    type AppendStream = BoxStream<'static, Result<pb::AppendResponse, Status>>;
    type ForwardStream = BoxStream<'static, Result<pb::ExecuteResponse, Status>>;
    type ExecuteManyStream = Self::ForwardStream;
    type PullSnapshotStream = BoxStream<'static, Result<pb::SnapshotChunk, Status>>;
    type OperateStream = BoxStream<'static, Result<pb::OperateResponse, Status>>;

    async fn append(
        &self,
        request: Request<Streaming<pb::AppendRequest>>,
    ) -> Answer<Self::AppendStream> {
        let (from, inbound) = self.admit(request)?;
        self.term()?;
        let node = self.clone();
        let requests = tokio_stream::StreamExt::map_while(inbound, move |message| {
            let request = message.ok()?.raft().inspect_err(
                |error| tracing::error!(%from, %error, "a peer sent an append that cannot be read"),
            );
            let (request, term) = (request.ok()?, node.term().ok()?);
            let checked = check_append(term, from, &request)
                .inspect_err(|error| tracing::debug!(%from, %error, "an append is refused"));
            checked.is_ok().then_some(request)
        });
        let backlog = self.0.storage.log.metrics().backlog.clone();
        let requests = requests.then(move |request| {
            let backlog = (!request.entries.is_empty()).then(|| backlog.clone());
            async move {
                if let Some(backlog) = backlog {
                    backlog.has_room().await;
                }
                request
            }
        });
        let node = self.clone();
        let answers = self.0.cluster.raft.stream_append(requests).map(move |answer| {
            let commit_may_wait = !node.0.reads.has_readers();
            Ok(pb::AppendResponse { commit_may_wait, ..answer.map_err(unavailable)?.pb() })
        });
        Ok(Response::new(answers.boxed()))
    }

    async fn heartbeat(&self, request: Request<pb::AppendRequest>) -> Answer<pb::AppendResponse> {
        let (from, message) = self.admit(request)?;
        let request = message.raft().map_err(malformed)?;
        check_append(self.term()?, from, &request).map_err(malformed)?;
        let prev = request.prev_log_id;
        let last = request.entries.last().map(|entry| entry.log_id).or(prev);
        let response = self.0.cluster.raft.append_entries(request).await.map_err(unavailable)?;
        let result: StreamAppendResult<TypeConfig> = response.into_stream_result(prev, last);
        Ok(Response::new(result.pb()))
    }

    async fn vote(&self, request: Request<pb::VoteRequest>) -> Answer<pb::VoteResponse> {
        let response =
            self.0.cluster.raft.vote(self.admit_vote(request)?).await.map_err(unavailable)?;
        Ok(Response::new(response.pb()))
    }

    async fn pre_vote(&self, request: Request<pb::VoteRequest>) -> Answer<pb::VoteResponse> {
        let response =
            self.0.cluster.raft.pre_vote(self.admit_vote(request)?).await.map_err(unavailable)?;
        Ok(Response::new(response.pb()))
    }

    async fn snapshot(
        &self,
        request: Request<Streaming<pb::SnapshotChunk>>,
    ) -> Answer<pb::SnapshotResponse> {
        let (from, mut inbound) = self.admit(request)?;
        let Some(pb::snapshot_chunk::Part::Header(header)) =
            inbound.message().await?.and_then(|chunk| chunk.part)
        else {
            return Err(Status::invalid_argument("a snapshot begins with its header"));
        };
        let vote = header.vote.unwrap_or_default().raft();
        let meta = SnapshotMetaOf::<TypeConfig> {
            last_log_id: header.last.map(ToRaft::raft),
            last_membership: header.membership.unwrap_or_default().raft().map_err(malformed)?,
        };
        check(self.term()?, from, &vote, meta.last_log_id).map_err(malformed)?;
        tracing::info!(%from, snapshot = %meta, "receiving a snapshot");
        let meter = self.0.cluster.peers.meter();
        let received = Box::new(self.0.storage.receive_snapshot(inbound, meter).await?);
        let snapshot = SnapshotOf::<TypeConfig, SnapshotData> {
            meta,
            snapshot: SnapshotData::Incoming(received),
        };
        let response =
            self.0.cluster.raft.install_full_snapshot(vote, snapshot).await.map_err(unavailable)?;
        Ok(Response::new(pb::SnapshotResponse { vote: Some(response.vote.pb()) }))
    }

    async fn pull_snapshot(
        &self,
        request: Request<pb::PullSnapshotRequest>,
    ) -> Answer<Self::PullSnapshotStream> {
        let (from, message) = self.admit(request)?;
        let chunks = self.answer_pull(message.index_min)?;
        tracing::info!(%from, "sending a snapshot to a member that heals");
        Ok(Response::new(chunks))
    }

    async fn transfer_leader(
        &self,
        request: Request<pb::TransferLeaderRequest>,
    ) -> Answer<pb::TransferLeaderResponse> {
        let (from, message) = self.admit(request)?;
        // Only the leader itself may give up its lease; Raft compares the vote with its own.
        let (leader, last) =
            (message.from.unwrap_or_default().raft(), message.last.map(ToRaft::raft));
        check(self.term()?, from, &leader, last).map_err(malformed)?;
        let request = TransferLeaderRequest::new(leader, NodeId(message.to), last);
        self.0
            .cluster
            .raft
            .handle_transfer_leader(request)
            .await
            .map_err(unavailable)?
            .map_err(unavailable)?;
        Ok(Response::new(pb::TransferLeaderResponse {}))
    }

    async fn read_index(
        &self,
        request: Request<pb::ReadIndexRequest>,
    ) -> Answer<pb::ReadIndexResponse> {
        use pb::read_index_response::Result as Pb;
        self.admit(request)?;
        let index = match self.0.cluster.is_leader() {
            true => self.0.reads.leadership.read_index().await,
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
        let node = self.clone();
        // The follower then opens another stream, on a new connection.
        let outdated = self.peers().tls().outdated().cancelled_owned();
        // After an error, `inbound` ends.
        let commands = inbound.filter_map(|message| ready(message.ok())).take_until(outdated);
        let answers = commands.map(move |message| {
            let (node, number) = (node.clone(), message.number);
            async move {
                let answer = outcome(node.execute_for_peer(message).await);
                Ok(pb::ExecuteResponse { number, ..answer })
            }
        });
        Ok(Response::new(answers.buffer_unordered(FORWARDED_MAX).boxed()))
    }

    async fn execute(&self, request: Request<pb::ExecuteRequest>) -> Answer<pb::ExecuteResponse> {
        let (_, message) = self.admit(request)?;
        Ok(Response::new(outcome(self.execute_for_peer(message).await)))
    }

    async fn execute_many(
        &self,
        request: Request<Streaming<pb::ExecuteRequest>>,
    ) -> Answer<Self::ExecuteManyStream> {
        let (_, inbound) = self.admit(request)?;
        // After an error, `inbound` ends.
        let commands = inbound.filter_map(|message| ready(message.ok().map(Into::into)));
        let outcomes = self.lead_commands(commands.boxed());
        Ok(Response::new(outcomes.map(|executed| Ok(outcome(executed))).boxed()))
    }

    async fn exchange(
        &self,
        request: Request<pb::ExchangeRequest>,
    ) -> Answer<pb::ExchangeResponse> {
        let (from, message) = self.admit(request)?;
        let stranger = self.0.cluster.is_stranger(from);
        if !stranger {
            self.0.peer_status.addrs.lock().insert(from, message.peer_addr);
        }
        Ok(Response::new(pb::ExchangeResponse {
            status: Some(self.own_status()),
            clock_ms: wall_clock_ms(),
            stranger,
            excludes: self.excludes(from),
        }))
    }

    async fn digests(&self, request: Request<pb::DigestsRequest>) -> Answer<pb::DigestsResponse> {
        self.admit(request)?;
        let digests = self.0.reads.recent_digests(usize::MAX);
        Ok(Response::new(pb::DigestsResponse { digests }))
    }

    async fn operate(&self, request: Request<pb::OperateRequest>) -> Answer<Self::OperateStream> {
        let (_, message) = self.admit(request)?;
        Ok(Response::new(self.answer_operate(message).map(Ok).boxed()))
    }

    async fn preflight(
        &self,
        request: Request<pb::PreflightRequest>,
    ) -> Answer<pb::PreflightResponse> {
        let (_, message) = self.admit(request)?;
        let verdict = self.check_uploaded(message).await;
        Ok(Response::new(pb::PreflightResponse { verdict: Some(verdict) }))
    }

    async fn fetch(&self, request: Request<pb::FetchRequest>) -> Answer<pb::FetchResponse> {
        let (_, message) = self.admit(request)?;
        let hash = ModuleHash::try_from(&message.hash[..]).ok();
        let wasm = hash.and_then(|hash| self.0.modules.files().bytes(hash)).unwrap_or_default();
        Ok(Response::new(pb::FetchResponse { wasm }))
    }

    async fn join(&self, request: Request<pb::JoinRequest>) -> Answer<pb::JoinResponse> {
        let (_, message) = self.admit(request)?;
        Ok(Response::new(self.answer_join(message).await))
    }

    async fn check_member(
        &self,
        request: Request<pb::CheckMemberRequest>,
    ) -> Answer<pb::CheckMemberResponse> {
        let (from, _) = self.admit(request)?;
        Ok(Response::new(self.answer_check_member(from).await))
    }

    async fn identify(&self, _: Request<pb::IdentifyRequest>) -> Answer<pb::IdentifyResponse> {
        let cluster = &self.0.cluster;
        let leader = cluster.leader_member().filter(|_| self.expect_led().is_ok());
        let voters = leader.as_ref().map_or(0, |_| cluster.voters().len());
        let leader = leader.map(|(id, leader)| pb::Leader { id: id.0, addr: leader.peer_addr });
        let identity = cluster.identity.identify(&cluster.raft).await;
        let voters = u32::try_from(voters).unwrap_or(u32::MAX);
        Ok(Response::new(pb::IdentifyResponse { voters, leader, ..identity }))
    }

    async fn adopt(&self, request: Request<pb::AdoptRequest>) -> Answer<pb::AdoptResponse> {
        let cluster = &self.0.cluster;
        let from = cluster.peers.admit_bootstrap(request.metadata()).map_err(|status| *status)?;
        let adopted =
            cluster.identity.adopt(from, request.into_inner(), &cluster.raft, &cluster.peers).await;
        let id = adopted.map_err(Status::failed_precondition)?;
        Ok(Response::new(pb::AdoptResponse { id: id.0 }))
    }
}
