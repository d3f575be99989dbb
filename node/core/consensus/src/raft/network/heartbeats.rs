//! The stream of heartbeats to one peer.
//!
//! openraft sends the next heartbeat only when the last one has ended, which is too late between
//! regions. So heartbeats do not wait for each other: a task reads the answers
//! whenever they come, and openraft gets the newest one as the answer to its present heartbeat.
//! That extends its lease by up to a round trip. The lease only decides when a leader stops taking
//! commands; reads are confirmed by [`Acks`](crate::raft::acks::Acks).

use std::time::{Duration, Instant};

use balsa_engine::fail_point::FailPoint;
use balsa_engine::marks::Mark;
use balsa_protocol::peer as pb;
use balsa_protocol::peer::peer_client::PeerClient;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{Link, Network, append_result};
use crate::raft::acks::Sent;
use crate::raft::peers::Purpose;
use crate::raft::types::{LogId, TypeConfig, Vote};

/// A stream with so many unanswered heartbeats is replaced. That takes several seconds.
const UNANSWERED_MAX: usize = 64;

type Answer = AppendResult<TypeConfig>;

/// An open stream. A unary call for each heartbeat would take twice the processor time.
#[derive(Debug)]
pub(super) struct Heartbeats {
    requests: mpsc::UnboundedSender<pb::AppendRequest>,
    /// The same heartbeats, for the task.
    unanswered: mpsc::Sender<Heartbeat>,
    /// An error is the last one.
    answers: mpsc::UnboundedReceiver<Result<(Heartbeat, Answer), Status>>,
    /// See [`Identity::outdated`](balsa_tls::Identity::outdated).
    outdated: CancellationToken,
    /// Dropping the set ends the task.
    _task: JoinSet<()>,
}

#[derive(Debug)]
struct Heartbeat {
    at: Instant,
    vote: Vote,
    prev: Option<LogId>,
}

impl Link {
    /// Sends a heartbeat, and waits for the next answer. Cancelling this keeps the stream.
    pub(super) async fn heartbeat(
        &mut self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Result<Answer, Status> {
        self.heartbeats.take_if(|open| open.outdated.is_cancelled());
        if let Some(open) = &mut self.heartbeats
            && let Ok(answer) = open.exchange(request, &self.network).await
        {
            return Ok(answer);
        }
        // The peer may have restarted since the last heartbeat, so a new stream is tried at once.
        let open = Heartbeats::open(self);
        let answer = self.heartbeats.insert(open).exchange(request, &self.network).await;
        answer.inspect_err(|_| self.heartbeats = None)
    }
}

impl Heartbeats {
    fn open(link: &Link) -> Self {
        let (requests, outbound) = mpsc::unbounded_channel();
        let (unanswered, mut heartbeats) = mpsc::channel::<Heartbeat>(UNANSWERED_MAX);
        let (answered, answers) = mpsc::unbounded_channel();
        let (network, target, addr) = (link.network.clone(), link.target, link.addr());
        let name = link.member.name.clone();
        let read = async move |answered: &mpsc::UnboundedSender<_>| {
            let peers = &network.peers;
            let outbound = peers.addressed(target, UnboundedReceiverStream::new(outbound));
            let (purpose, rpc) = (Purpose::Heartbeat, PeerClient::append);
            let mut responses = peers.send(&addr, purpose, Duration::MAX, outbound, rpc).await?;
            while let Some(response) = responses.message().await?
                && let Ok(heartbeat) = heartbeats.try_recv()
            {
                let answer = append_result(response, &heartbeat.vote)
                    .map_err(|error| Status::invalid_argument(error.to_string()))?;
                let sent = Sent { term: heartbeat.vote.leader_id.term, at: heartbeat.at };
                network.acks.note(target, sent, &answer);
                network.warn_if_late(&name, "heartbeats", heartbeat.at.elapsed());
                if heartbeat.at.elapsed() >= network.lease {
                    Mark::AnswerAfterLease.note();
                }
                let _ = answered.send(Ok((heartbeat, answer)));
            }
            Ok(())
        };
        let mut task = JoinSet::new();
        task.spawn(async move {
            if let Err(status) = read(&answered).await {
                let _ = answered.send(Err(status));
            }
        });
        let outdated = link.network.peers.tls().outdated();
        Self { requests, unanswered, answers, outdated, _task: task }
    }

    /// Sends `request`, and returns the newest answer that has not been returned yet. Answers to
    /// heartbeats that are older than the lease do not count: such a leader is of no use.
    async fn exchange(
        &mut self,
        request: &AppendEntriesRequest<TypeConfig>,
        network: &Network,
    ) -> Result<Answer, Status> {
        let lease = network.lease + network.patience.slack();
        let (vote, prev) = (request.vote, request.prev_log_id);
        match self.unanswered.try_send(Heartbeat { at: Instant::now(), vote, prev }) {
            Ok(()) => drop(self.requests.send(network.outgoing(request))),
            Err(mpsc::error::TrySendError::Full(_)) => {
                return Err(Status::deadline_exceeded("no answer"));
            }
            // The last answers say why.
            Err(mpsc::error::TrySendError::Closed(_)) => {}
        }
        let mut newest = None;
        loop {
            let ended = || Err(Status::unavailable("the peer has ended the stream of heartbeats"));
            let (heartbeat, answer) = match self.answers.recv().await.unwrap_or_else(ended) {
                Ok(answered) => answered,
                Err(status) => return newest.ok_or(status),
            };
            match answer {
                Err(AppendError::HigherVote(_)) => return Ok(answer),
                // openraft takes a conflict for one with the entry that `request` names.
                Err(AppendError::Conflict { .. }) if heartbeat.prev == prev => return Ok(answer),
                Ok(_) if heartbeat.at.elapsed() < lease || FailPoint::StaleRead.is_on() => {
                    newest = Some(answer)
                }
                _ => {}
            }
            if let Some(answer) = newest.take_if(|_| self.answers.is_empty()) {
                return Ok(answer);
            }
        }
    }
}
