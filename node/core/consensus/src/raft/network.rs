//! Implements openraft's network with the peer protocol.
//!
//! Log entries are replicated over one bidirectional stream for each peer. openraft waits for
//! responses without a timeout; HTTP/2 keepalive ends the stream if the peer is gone, and
//! [`laggards`] if it is too slow. Then openraft starts the next stream: immediately if the peer had
//! accepted something, else after [`RETRY_DELAY`]. [`heartbeats`] have a stream of their own.

mod heartbeats;
mod laggards;
pub(crate) mod pause;
mod snapshots;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use balsa_engine::marks::{Event, Mark};
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer as pb;
use balsa_protocol::peer::peer_client::PeerClient;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use futures::{FutureExt, Stream, stream};
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetStreamAppend, NetTransferLeader, NetVote, RPCOption, RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio::time::{sleep_until, timeout};
use tonic::{Code, Request, Response, Status};

use self::heartbeats::Heartbeats;
use self::laggards::Laggards;
use self::pause::Pause;
use super::acks::{Acks, Sent};
use super::codec::{Malformed, ToPb, ToRaft};
use super::head_start::HeadStart;
use super::invariants::ballot;
use super::patience::{Patience, SLACK_MAX};
use super::peers::{Client, Peers, Purpose};
use super::plausible::check_term;
use super::types::{Entry, LogId, Member, TypeConfig, Vote, trace_of};
use crate::config;
use crate::fatal::{Fatal, PanicGuard};
use crate::holds::Holds;
use crate::log_store::Pin;
use balsa_telemetry::traces::Parent;

/// For the start of a stream of appends, which takes several round trips on a new connection.
const APPEND_TIMEOUT: Duration = Duration::from_secs(3);
/// Between attempts to reach a peer.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The longest delay between attempts to send a snapshot that the peer rejects.
const SNAPSHOT_DELAY_MAX: Duration = Duration::from_secs(60);

/// How long a new commit index waits for the next entries, if no client reads from the follower.
const COMMIT_DELAY: Duration = Duration::from_millis(1);

/// After a failed heartbeat. Each linearizable read sends one, so a peer that is gone would be
/// called a thousand times a second.
const HEARTBEAT_BACKOFF: Duration = Duration::from_millis(50);

/// Between two warnings about late answers.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Makes the links of this node. Clones share everything.
#[derive(Debug, Clone)]
pub struct Network {
    /// The connections.
    pub peers: Peers,
    /// What the answers prove.
    pub acks: Acks,
    /// How far slow syncs stretch the timeouts.
    pub patience: Patience,
    pub(crate) head_start: HeadStart,
    pub(crate) laggards: Laggards,
    pub(crate) pause: Pause,
    pub(crate) holds: Holds,
    /// Requests for pre-votes fail after this time, so a longer round trip allows no election.
    late: Duration,
    /// How long a leader goes on without answers from a majority.
    lease: Duration,
    /// See [`Self::sent_commit_index`].
    sent_commit: Arc<AtomicU64>,
    warned_at: Arc<Mutex<Option<Instant>>>,
    fatal: Fatal,
}

impl Network {
    /// A network with the timeouts of `config`.
    pub fn new(peers: Peers, config: &config::Raft, patience: Patience, fatal: Fatal) -> Self {
        let late = Duration::from_millis(config.election_timeout_min_ms);
        let lease = Duration::from_millis(config.election_timeout_max_ms);
        Self {
            peers,
            acks: Acks::default(),
            patience,
            head_start: HeadStart::default(),
            laggards: Laggards::default(),
            pause: Pause::new(lease),
            holds: Holds::default(),
            late,
            lease,
            sent_commit: Arc::default(),
            warned_at: Arc::default(),
            fatal,
        }
    }

    /// Logs, at most once a minute, that `peer` answers `what` too late for Raft's timeouts.
    pub fn warn_if_late(&self, peer: &str, what: &str, round_trip: Duration) {
        let is_due = |at: Option<Instant>| at.is_none_or(|at| at.elapsed() >= WARN_INTERVAL);
        if round_trip > self.late && is_due(*self.warned_at.lock()) {
            *self.warned_at.lock() = Some(Instant::now());
            Mark::LateAnswers.note();
            let ms = round_trip.as_millis();
            let max = self.late.as_millis();
            tracing::warn!(
                peer,
                "answers to {what} are late: {ms} ms, and election_timeout_min_ms is {max}; if \
                 the network or the disks stay this slow, raise it and election_timeout_max_ms in \
                 [raft]"
            );
        }
    }

    /// The highest commit index that another node may have received from this one. Linearizable
    /// queries [rely on it](crate::cluster::LeaderCommit).
    pub(crate) fn sent_commit_index(&self) -> u64 {
        self.sent_commit.load(Ordering::SeqCst)
    }

    /// The message for an append or a heartbeat. All of them must be made here, so that their
    /// commit index is noted before they leave.
    fn outgoing(&self, request: &AppendEntriesRequest<TypeConfig>) -> pb::AppendRequest {
        if let Some(commit) = request.leader_commit {
            self.sent_commit.fetch_max(commit.index, Ordering::SeqCst);
        }
        request.pb()
    }

    fn link(&self, target: NodeId, member: &Member, purpose: Purpose) -> Link {
        Link {
            network: self.clone(),
            target,
            member: member.clone(),
            purpose,
            heartbeats: None,
            heartbeat_failed_at: None,
            commit_delay: Arc::default(),
            kept_log: None,
            rejections: Arc::default(),
            _guard: self.fatal.guard("replication"),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: NodeId, member: &Member) -> Link {
        self.link(target, member, Purpose::Replication)
    }

    async fn new_heartbeat_client(&mut self, target: NodeId, member: &Member) -> Link {
        self.link(target, member, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: NodeId, member: &Member) -> Link {
        self.link(target, member, Purpose::Snapshot)
    }
}

/// Sends messages of one purpose to one peer.
#[derive(Debug)]
pub struct Link {
    network: Network,
    target: NodeId,
    /// The peer when the link was made.
    member: Member,
    purpose: Purpose,
    /// The open stream of heartbeats.
    heartbeats: Option<Heartbeats>,
    /// Set if the last heartbeat failed.
    heartbeat_failed_at: Option<Instant>,
    /// How long a new commit index may wait for entries, according to the peer's last answer.
    commit_delay: Arc<Mutex<Option<Duration>>>,
    /// Keeps the log after the snapshot that was sent. openraft drops the link when it knows the
    /// peer's position, which keeps the log from then on.
    kept_log: Option<Pin>,
    /// Snapshots that the peer has rejected in a row.
    rejections: Arc<AtomicU32>,
    /// openraft does not notice a panic of the task that owns this link.
    _guard: PanicGuard,
}

type AppendResults<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

impl Link {
    /// The peer's current address, which may not be in the log yet.
    fn addr(&self) -> String {
        let peers = &self.network.peers;
        let id = self.target;
        peers.addr_of(id).unwrap_or_else(|| peers.route(id, &self.member.peer_addr))
    }

    /// Makes one call.
    async fn call<M, R>(
        &self,
        purpose: Purpose,
        timeout: Duration,
        message: M,
        rpc: impl AsyncFnOnce(&mut Client, Request<M>) -> Result<Response<R>, Status>,
    ) -> Result<R, Unreachable<TypeConfig>> {
        let request = self.network.peers.addressed(self.target, message);
        let answer = self.network.peers.send(&self.addr(), purpose, timeout, request, rpc).await;
        answer.map_err(|status| self.unreachable(&status))
    }

    fn unreachable(&self, status: &Status) -> Unreachable<TypeConfig> {
        let target = self.target;
        let addr = self.addr();
        let error = status.message();
        tracing::debug!(%target, addr, error, "peer does not answer");
        Unreachable::new(status)
    }

    /// Counts rejections, which increase the delay: each attempt may transfer the whole snapshot.
    fn snapshot_failed(&self, status: &Status) -> Unreachable<TypeConfig> {
        match status.code() {
            Code::ResourceExhausted | Code::DataLoss | Code::Internal | Code::Aborted => {
                self.rejections.fetch_add(1, Ordering::Relaxed);
            }
            _ => self.rejections.store(0, Ordering::Relaxed),
        }
        self.unreachable(status)
    }

    async fn replicate<'s, S>(
        &'s self,
        mut input: S,
    ) -> Result<AppendResults<'s>, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
        let vote = first.vote;
        let prev = first.prev_log_id;
        let sent_at = Arc::new(Mutex::new(VecDeque::new()));
        let sending = Arc::clone(&sent_at);
        let delay = Arc::clone(&self.commit_delay);

        // The request ends when its connection is outdated. Then the peer ends the stream, and
        // openraft starts the next one on a new connection.
        let input = stream::unfold(input.fuse(), move |input| next_append(input, delay.clone()))
            .take_until(self.network.peers.tls().outdated().cancelled_owned());
        let pause = self.network.pause.clone();
        let requests = stream::iter([first]).chain(input).then(move |request| {
            let pause = pause.clone();
            async move {
                pause.over().await;
                request
            }
        });

        let network = self.network.clone();
        let outbound = requests.map(move |request| {
            sending.lock().push_back(Instant::now());
            network.outgoing(&request)
        });

        let inbound = self.call(self.purpose, APPEND_TIMEOUT, outbound, PeerClient::append).await?;
        let answers = inbound.map(move |response| {
            let sent = sent_at.lock().pop_front();
            let response = response.map_err(|status| self.unreachable(&status))?;
            *self.commit_delay.lock() = response.commit_may_wait.then_some(COMMIT_DELAY);
            let result = append_result(response, &vote);
            if let (Some(at), Ok(answer)) = (sent, &result) {
                self.network.acks.note(self.target, Sent { term: vote.leader_id.term, at }, answer);
                if answer.is_ok() {
                    self.network.peers.meter().append.took(at.elapsed());
                }
            }
            result
        });
        Ok(self.until_left_behind(prev, answers.boxed()))
    }
}

/// The next request to send. A new commit index goes with the next entries if they are about to
/// come, or come within `delay`. That saves a request and its response.
async fn next_append<S>(
    mut input: S,
    delay: Arc<Mutex<Option<Duration>>>,
) -> Option<(AppendEntriesRequest<TypeConfig>, S)>
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Unpin,
{
    let mut request = input.next().await?;
    if request.entries.is_empty() {
        let delay = *delay.lock();
        let next = if let Some(delay) = delay {
            timeout(delay, input.next()).await.ok()
        } else {
            // The first yield lets the node read what clients have sent, the second lets it log
            // that.
            yield_now().await;
            yield_now().await;
            input.next().now_or_never()
        };
        request = next.flatten().unwrap_or(request);
    }
    Some((request, input))
}

impl NetStreamAppend<TypeConfig> for Link {
    fn stream_append<'s, S>(
        &'s mut self,
        mut input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendResults<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(async move {
            if self.purpose == Purpose::Replication {
                return self.replicate(input).await;
            }

            let request = input.next().await.filter(|_| !self.network.pause.is_on());
            let Some(request) = request else { return Ok(stream::empty().boxed()) };
            let result =
                if self.heartbeat_failed_at.is_some_and(|at| at.elapsed() < HEARTBEAT_BACKOFF) {
                    Err(Unreachable::from_string("the last heartbeat failed").into())
                } else {
                    // Then the next heartbeat is due. It gets the answer to this one.
                    let in_time = timeout(option.hard_ttl(), self.heartbeat(&request)).await;
                    let Ok(result) = in_time else { return Ok(stream::empty().boxed()) };
                    self.heartbeat_failed_at = result.is_err().then(Instant::now);
                    result.map_err(|status| self.unreachable(&status).into())
                };
            Ok(stream::iter([result]).boxed())
        })
    }
}

impl NetVote<TypeConfig> for Link {
    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        Event::Voted(ballot(&request)).note();
        let response = self
            .call(Purpose::Heartbeat, option.hard_ttl() + SLACK_MAX, request.pb(), PeerClient::vote)
            .await?;
        vote_response(response, &request.vote)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        // Each election after a timeout begins here. Raft tries again after the next one.
        if self.network.patience.postpones_election(self.network.lease) {
            Mark::ElectionPostponed.note();
            return Err(Unreachable::from_string("the last sync was slow").into());
        }

        let asked_at = Instant::now();
        let response = self
            .call(Purpose::Heartbeat, option.hard_ttl(), request.pb(), PeerClient::pre_vote)
            .await?;
        let response = vote_response(response, &request.vote)?;

        if response.vote_granted
            && let Some(end) = self.network.head_start.end(asked_at.elapsed())
        {
            sleep_until(end).await;
        }
        Ok(response)
    }
}

impl NetTransferLeader<TypeConfig> for Link {
    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let message = pb::TransferLeaderRequest {
            from: Some(request.from_leader().pb()),
            to: request.to_node_id().0,
            last: request.last_log_id().map(ToPb::pb),
        };
        self.call(Purpose::Heartbeat, option.hard_ttl(), message, PeerClient::transfer_leader)
            .await?;
        Ok(Ok(()))
    }
}

impl NetBackoff<TypeConfig> for Link {
    fn backoff(&self) -> Option<Backoff> {
        let rejections = Arc::clone(&self.rejections);
        Some(Backoff::new(std::iter::repeat_with(move || {
            let doubled = rejections.load(Ordering::Relaxed).min(9);
            (RETRY_DELAY * 2_u32.pow(doubled)).min(SNAPSHOT_DELAY_MAX)
        })))
    }
}

impl ToPb<pb::AppendRequest> for AppendEntriesRequest<TypeConfig> {
    fn pb(&self) -> pb::AppendRequest {
        pb::AppendRequest {
            vote: Some(self.vote.pb()),
            prev: self.prev_log_id.as_ref().map(ToPb::pb),
            commit: self.leader_commit.as_ref().map(ToPb::pb),
            entries: self.entries.iter().map(ToPb::pb).collect(),
            traced: self.entries.iter().filter_map(traced).collect(),
        }
    }
}

/// The parent span of an entry, if it is traced.
fn traced(entry: &Entry) -> Option<pb::Traced> {
    Some(pb::Traced { index: entry.log_id.index(), parent: trace_of(entry)?.header() })
}

/// Restores the parent span of an entry.
fn trace(entries: &mut [Entry], traced: &pb::Traced) -> Option<()> {
    // The entries of a request are consecutive.
    let at = traced.index.checked_sub(entries.first()?.log_id.index())?;
    let entry = entries.get_mut(usize::try_from(at).ok()?)?;
    let EntryPayload::Normal(command) = &mut entry.payload else { return None };
    command.trace = Some(Box::new(Parent::parse(&traced.parent)?));
    Some(())
}

impl ToRaft<Result<AppendEntriesRequest<TypeConfig>, Malformed>> for pb::AppendRequest {
    fn raft(self) -> Result<AppendEntriesRequest<TypeConfig>, Malformed> {
        let entries = self.entries.into_iter().map(ToRaft::raft);
        let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
        self.traced.iter().for_each(|traced| _ = trace(&mut entries, traced));
        Ok(AppendEntriesRequest {
            vote: self.vote.unwrap_or_default().raft(),
            prev_log_id: self.prev.map(ToRaft::raft),
            leader_commit: self.commit.map(ToRaft::raft),
            entries,
        })
    }
}

impl ToPb<pb::AppendResponse> for AppendResult<TypeConfig> {
    fn pb(&self) -> pb::AppendResponse {
        use pb::append_response::Result as Pb;
        let result = match self {
            Ok(Some(matched)) => Pb::Matched(matched.pb()),
            Ok(None) => Pb::MatchedNone(true),
            Err(AppendError::Conflict { log_id: at, hint: _ }) => Pb::Conflict(at.pb()),
            Err(AppendError::HigherVote(vote)) => Pb::HigherVote(vote.pb()),
        };
        let samples = match self {
            Err(AppendError::Conflict { hint: Some(hint), .. }) => {
                hint.log_ids.iter().map(ToPb::pb).collect()
            }
            _ => Vec::new(),
        };
        pb::AppendResponse { result: Some(result), commit_may_wait: false, samples }
    }
}

/// A conflict at `log_id`, with a hint if the samples can be of a log that ends before it.
fn conflict(log_id: LogId, samples: Vec<LogId>) -> AppendError<TypeConfig> {
    let are_in_order = samples.is_sorted_by(|a, b| a < b && a.index() < b.index());
    let ends_before = samples.last().is_some_and(|last| last.index() < log_id.index());
    let hint = (are_in_order && ends_before).then(|| ConflictHint::new(samples));
    AppendError::Conflict { log_id, hint }
}

/// Rejects a peer's vote with an implausible term. `own` is this node's vote.
fn checked(vote: Vote, own: &Vote) -> Result<Vote, NetworkError<TypeConfig>> {
    check_term(own.leader_id.term, &vote).map_err(|error| NetworkError::new(&error))?;
    Ok(vote)
}

/// Decodes the response to a leader with the vote `own`.
fn append_result(
    response: pb::AppendResponse,
    own: &Vote,
) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
    use pb::append_response::Result as Pb;
    Ok(match response.result {
        Some(Pb::Matched(id)) => Ok(Some(id.raft())),
        Some(Pb::MatchedNone(_)) => Ok(None),
        Some(Pb::Conflict(at)) => {
            let samples = response.samples.into_iter().map(ToRaft::raft).collect();
            Err(conflict(at.raft(), samples))
        }
        Some(Pb::HigherVote(vote)) => Err(AppendError::HigherVote(checked(vote.raft(), own)?)),
        None => return Err(NetworkError::from_string("unknown response to an append").into()),
    })
}

/// Decodes the response to a candidate with the vote `own`.
fn vote_response(
    response: pb::VoteResponse,
    own: &Vote,
) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
    let response = response.raft();
    checked(response.vote, own)?;
    Ok(response)
}

impl ToPb<pb::VoteRequest> for VoteRequest<TypeConfig> {
    fn pb(&self) -> pb::VoteRequest {
        pb::VoteRequest {
            vote: Some(self.vote.pb()),
            last: self.last_log_id.as_ref().map(ToPb::pb),
            transfer: self.leadership_transfer_from.is_some(),
        }
    }
}

/// Without the leader that has handed over, which only the voter can name.
impl ToRaft<VoteRequest<TypeConfig>> for pb::VoteRequest {
    fn raft(self) -> VoteRequest<TypeConfig> {
        VoteRequest::new(self.vote.unwrap_or_default().raft(), self.last.map(ToRaft::raft))
    }
}

impl ToPb<pb::VoteResponse> for VoteResponse<TypeConfig> {
    fn pb(&self) -> pb::VoteResponse {
        pb::VoteResponse {
            vote: Some(self.vote.pb()),
            granted: self.vote_granted,
            last: self.last_log_id.as_ref().map(ToPb::pb),
        }
    }
}

impl ToRaft<VoteResponse<TypeConfig>> for pb::VoteResponse {
    fn raft(self) -> VoteResponse<TypeConfig> {
        let vote = self.vote.unwrap_or_default().raft();
        VoteResponse::new(vote, self.last.map(ToRaft::raft), self.granted)
    }
}

#[cfg(test)]
mod tests;
