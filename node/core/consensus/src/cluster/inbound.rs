//! Raft's messages from other nodes. The caller has admitted their sender, `from`.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use balsa_engine::marks::{Event, Mark};
use balsa_engine::state_machine::Received;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer as pb;
use futures::StreamExt;
use futures::stream::BoxStream;
use openraft::raft::{TransferLeaderRequest, VoteRequest, VoteResponse};
use openraft::type_config::alias::{SnapshotMetaOf, SnapshotOf};
use tonic::{Status, Streaming};

use crate::cluster::Cluster;
use crate::raft::codec::{ToPb, ToRaft};
use crate::raft::invariants::ballot;
use crate::raft::plausible::{check, check_append};
use crate::raft::snapshot::{SnapshotData, why_broken};
use crate::raft::types::{TypeConfig, Vote};

/// Why a muted node refuses a call.
const MUTED: &str = "this node was restored from a copy, or waits for a recovery";

impl Cluster {
    /// Refuses Raft's messages from now on, because this node's state is not the cluster's.
    pub fn fence(&self) {
        self.is_fenced.store(true, Ordering::Relaxed);
    }

    /// Neither votes, stands nor acknowledges from now on, because this node may have forgotten
    /// what it has promised under its id.
    pub fn mute(&self) {
        self.is_muted.store(true, Ordering::Relaxed);
        self.elect(false);
    }

    /// Whether this node is [muted](Self::mute).
    pub fn is_muted(&self) -> bool {
        self.is_muted.load(Ordering::Relaxed)
    }

    /// This node's term, unless it is fenced or muted.
    pub(super) fn open_term(&self) -> Result<u64, Status> {
        if self.is_muted() {
            return Err(unavailable(MUTED));
        }
        if self.is_fenced.load(Ordering::Relaxed) {
            return Err(unavailable("this node has fenced itself"));
        }
        Ok(self.term())
    }

    /// Appends a stream of entries. It ends with the first message that is refused.
    pub fn append(
        self: &Arc<Self>,
        from: NodeId,
        inbound: Streaming<pb::AppendRequest>,
    ) -> Result<BoxStream<'static, Result<pb::AppendResponse, Status>>, Status> {
        self.open_term()?;

        let cluster = self.clone();
        let open = self.streams.open(from);
        let requests = tokio_stream::StreamExt::map_while(inbound, move |message| {
            // Dropped with this closure, when Raft has taken the last request.
            let _open = &open;
            let request = message.ok()?.raft().inspect_err(
                |error| tracing::error!(%from, %error, "a peer sent an append that cannot be read"),
            );
            let request = request.ok()?;
            let term = cluster.open_term().ok()?;
            let checked = check_append(term, from, &request)
                .inspect_err(|error| tracing::debug!(%from, %error, "an append is refused"));
            checked.is_ok().then_some(request)
        });

        // Entries wait for room in the log's queue, so that a slow disk slows the leader's stream.
        let backlog = self.log.backlog().clone();
        let requests = requests.then(move |request| {
            let backlog = (!request.entries.is_empty()).then(|| backlog.clone());
            async move {
                if let Some(backlog) = backlog {
                    backlog.has_room().await;
                }
                request
            }
        });

        let answers = self.raft.stream_append(requests).inspect(|answer| {
            if let Ok(Ok(Some(last))) = answer {
                Event::Acknowledged(last.pb()).note();
            }
        });

        // Raft answers heartbeats without the disk. A leader must not count on a disk that hangs.
        let log = self.log.clone();
        let answers = answers.then(move |answer| {
            let log = log.clone();
            async move {
                if matches!(answer, Ok(Ok(_))) {
                    log.backlog().moves().await;
                }
                answer
            }
        });
        Ok(answers.map(|answer| Ok(answer.map_err(unavailable)?.pb())).boxed())
    }

    /// Answers a candidate.
    pub async fn vote(
        &self,
        from: NodeId,
        message: pb::VoteRequest,
    ) -> Result<pb::VoteResponse, Status> {
        let mut request = self.checked_vote(from, message)?;
        if self.lacks_lost_entries(&request) {
            return self.refuse_vote().await;
        }
        if message.transfer {
            request.leadership_transfer_from = self.predecessor_of(&request.vote).await?;
        }
        let ballot = ballot(&request);
        let response = self.raft.vote(request).await.map_err(unavailable)?;
        if response.vote_granted {
            Event::Voted(ballot).note();
        }
        Ok(response.pb())
    }

    /// The leader that has handed over to `candidate`, if this node follows it. A successor stands
    /// in the next term, and a term has one leader, so the message need not name it.
    async fn predecessor_of(&self, candidate: &Vote) -> Result<Option<Vote>, Status> {
        let own = self.raft.with_raft_state(|it| *it.vote_ref()).await.map_err(unavailable)?;
        let is_previous_term = candidate.leader_id.term.checked_sub(1) == Some(own.leader_id.term);
        Ok((own.is_committed() && is_previous_term).then_some(own))
    }

    /// Answers a node that asks whether it could win.
    pub async fn pre_vote(
        &self,
        from: NodeId,
        message: pb::VoteRequest,
    ) -> Result<pb::VoteResponse, Status> {
        let request = self.checked_vote(from, message)?;
        if self.lacks_lost_entries(&request) {
            return self.refuse_vote().await;
        }
        let candidate = (request.last_log_id, from);
        let response = self.raft.pre_vote(request).await.map_err(unavailable)?;
        if response.vote_granted && candidate > (response.last_log_id, self.own_id()) {
            self.network.head_start.note_better();
        }
        Ok(response.pb())
    }

    /// Raft compares a candidate's log only with what is left of this node's, and knows no archive.
    fn lacks_lost_entries(&self, candidate: &VoteRequest<TypeConfig>) -> bool {
        let last = candidate.last_log_id;
        last < self.lost().map(|lost| lost.last) || last.map_or(0, |id| id.index) < self.archived()
    }

    async fn refuse_vote(&self) -> Result<pb::VoteResponse, Status> {
        Mark::VoteWithheld.note();
        let refusal = self.raft.with_raft_state(|it| {
            VoteResponse::<TypeConfig>::new(it.vote_ref(), it.log_ids.last().copied(), false)
        });
        Ok(refusal.await.map_err(unavailable)?.pb())
    }

    fn checked_vote(
        &self,
        from: NodeId,
        message: pb::VoteRequest,
    ) -> Result<VoteRequest<TypeConfig>, Status> {
        let request = message.raft();
        check(self.open_term()?, from, &request.vote, request.last_log_id).map_err(malformed)?;
        Ok(request)
    }

    /// Installs a snapshot, which `receive` stores once its header is accepted.
    pub async fn install<Receiving>(
        &self,
        from: NodeId,
        mut inbound: Streaming<pb::SnapshotChunk>,
        receive: impl FnOnce(Streaming<pb::SnapshotChunk>) -> Receiving,
    ) -> Result<pb::SnapshotResponse, Status>
    where
        Receiving: Future<Output = Result<Received, Status>>,
    {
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
        check(self.open_term()?, from, &vote, meta.last_log_id).map_err(malformed)?;

        Mark::SnapshotReceived.note();
        tracing::info!(%from, snapshot = %meta, "receiving a snapshot");
        let received = receive(inbound).await.inspect_err(|status| {
            tracing::warn!(%from, why = why_broken(status), "the snapshot broke off");
        });

        let snapshot = SnapshotData::Incoming(Box::new(received?));
        let snapshot = SnapshotOf::<TypeConfig, SnapshotData> { meta, snapshot };
        let response =
            self.raft.install_full_snapshot(vote, snapshot).await.map_err(unavailable)?;
        Ok(pb::SnapshotResponse { vote: Some(response.vote.pb()) })
    }

    /// Notes that the leader hands over.
    pub async fn take_transfer(
        &self,
        from: NodeId,
        message: pb::TransferLeaderRequest,
    ) -> Result<(), Status> {
        // Only the leader itself may give up its lease; Raft compares the vote with its own.
        let leader = message.from.unwrap_or_default().raft();
        let last = message.last.map(ToRaft::raft);
        check(self.open_term()?, from, &leader, last).map_err(malformed)?;
        // Raft would stand even though its elections are off.
        if let Some(lost) = self.lost().filter(|_| NodeId(message.to) == self.own_id()) {
            return Err(unavailable(lost));
        }
        let request = TransferLeaderRequest::new(leader, NodeId(message.to), last);
        self.raft.handle_transfer_leader(request).await.map_err(unavailable)?.map_err(unavailable)
    }

    /// Says who this node is, to anyone. A muted node is neither new nor a member, so that an empty
    /// node neither bootstraps a cluster with it nor binds itself to its cluster.
    pub async fn identify(&self) -> pb::IdentifyResponse {
        let own = self.identity.identify(&self.raft).await;
        match self.is_muted() {
            true => pb::IdentifyResponse {
                pristine: false,
                member: false,
                waits_for_recovery: true,
                ..own
            },
            false => own,
        }
    }

    /// Becomes a part of the cluster that `from` bootstraps.
    pub async fn adopt(&self, from: NodeId, message: pb::AdoptRequest) -> Result<NodeId, Status> {
        if self.is_muted() {
            return Err(Status::failed_precondition(MUTED));
        }
        let adopted = self.identity.adopt(from, message, &self.raft, &self.peers).await;
        adopted.map_err(Status::failed_precondition)
    }
}

/// This node's Raft has stopped.
pub(super) fn unavailable(error: impl std::fmt::Display) -> Status {
    Status::unavailable(error.to_string())
}

fn malformed(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}
