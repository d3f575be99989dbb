//! Implements openraft's network with the peer protocol.
//!
//! Log entries are replicated over one bidirectional stream for each peer. openraft waits for
//! responses without a timeout; HTTP/2 keepalive ends the stream if the peer is gone. Then openraft
//! starts the next stream: immediately if the peer had accepted something, else after
//! [`RETRY_DELAY`]. Heartbeats have a stream of their own, with one in flight.

use std::collections::VecDeque;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use balsa_protocol::ids::NodeId;
use balsa_protocol::peer as pb;
use balsa_protocol::peer::peer_client::PeerClient;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, StreamExt};
use futures::{FutureExt, Stream, stream};
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, NetBackoff, NetSnapshot, NetStreamAppend, NetTransferLeader, NetVote, RPCOption,
    RaftNetworkFactory,
};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, StreamAppendError, StreamAppendResult,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Code, Request, Response, Status, Streaming};

use super::codec::{Malformed, ToPb, ToRaft};
use super::peers::{Client, Peers, Purpose};
use super::plausible::check_term;
use super::snapshot::SnapshotData;
use super::types::{Entry, Member, TypeConfig, Vote, trace_of};
use crate::log_store::Pin;
use crate::traces::Parent;

/// For the start of a stream of appends.
const APPEND_TIMEOUT: Duration = Duration::from_secs(10);
/// Between attempts to reach a peer.
const RETRY_DELAY: Duration = Duration::from_millis(200);
/// The longest delay between attempts to send a snapshot that the peer rejects.
const SNAPSHOT_DELAY_MAX: Duration = Duration::from_secs(60);

/// How long a new commit index waits for the next entries, if no client reads from the follower.
const COMMIT_DELAY: Duration = Duration::from_millis(1);

/// After a failed heartbeat. Each linearizable read sends one, so a peer that is gone would be
/// called a thousand times a second.
const HEARTBEAT_BACKOFF: Duration = Duration::from_millis(50);

impl Peers {
    fn link(&self, target: NodeId, member: &Member, purpose: Purpose) -> Link {
        Link {
            peers: self.clone(),
            target,
            first_addr: member.peer_addr.clone(),
            purpose,
            heartbeats: None,
            heartbeat_failed_at: None,
            kept_log: None,
            rejections: Arc::default(),
        }
    }
}

impl RaftNetworkFactory<TypeConfig> for Peers {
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
    peers: Peers,
    target: NodeId,
    /// Address of the peer when the link was made.
    first_addr: String,
    purpose: Purpose,
    /// The open stream of heartbeats. Dropped when the peer does not answer.
    heartbeats: Option<Heartbeats>,
    /// Set if the last heartbeat failed.
    heartbeat_failed_at: Option<Instant>,
    /// Keeps the log after the snapshot that is being sent. openraft drops the link when it knows
    /// the peer's position, which keeps the log from then on.
    kept_log: Option<Pin>,
    /// Snapshots that the peer has rejected in a row.
    rejections: Arc<AtomicU32>,
}

/// A stream of heartbeats. A unary call for each heartbeat would take twice the processor time.
#[derive(Debug)]
struct Heartbeats {
    requests: mpsc::Sender<pb::AppendRequest>,
    answers: Streaming<pb::AppendResponse>,
    /// See [`Identity::outdated`](balsa_tls::Identity::outdated).
    outdated: CancellationToken,
}

type AppendResults<'s> =
    BoxStream<'s, Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>>>;

impl Link {
    /// The peer's current address. openraft keeps its links when the address of a member changes.
    fn addr(&self) -> String {
        self.peers.addr_of(self.target).unwrap_or_else(|| self.first_addr.clone())
    }

    /// Makes one call.
    async fn call<M, R>(
        &self,
        timeout: Duration,
        message: M,
        rpc: impl AsyncFnOnce(&mut Client, Request<M>) -> Result<Response<R>, Status>,
    ) -> Result<R, Unreachable<TypeConfig>> {
        let request = self.peers.addressed(self.target, message);
        let answer = self.peers.send(&self.addr(), self.purpose, timeout, request, rpc).await;
        answer.map_err(|status| self.unreachable(&status))
    }

    fn unreachable(&self, status: &Status) -> Unreachable<TypeConfig> {
        let (target, addr, error) = (self.target, self.addr(), status.message());
        tracing::debug!(%target, addr, error, "peer does not answer");
        Unreachable::new(status)
    }

    /// Counts rejections, which increase the delay: each attempt may transfer the whole snapshot.
    fn snapshot_failed(&self, status: &Status) -> Unreachable<TypeConfig> {
        match status.code() {
            Code::ResourceExhausted | Code::DataLoss | Code::Internal => {
                self.rejections.fetch_add(1, Ordering::Relaxed);
            }
            _ => self.rejections.store(0, Ordering::Relaxed),
        }
        self.unreachable(status)
    }

    async fn heartbeat(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        limit: Duration,
    ) -> Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let answer = timeout(limit, self.send_heartbeat(request.pb())).await;
        let answer = answer.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")));
        append_result(answer.map_err(|status| self.unreachable(&status))?, &request.vote)
    }

    async fn send_heartbeat(
        &mut self,
        request: pb::AppendRequest,
    ) -> Result<pb::AppendResponse, Status> {
        // Put back only after an answer. Otherwise, a late one could be taken for the answer to the
        // next heartbeat.
        let open = self.heartbeats.take().filter(|open| !open.outdated.is_cancelled());
        if let Some(mut open) = open {
            let sent = open.requests.send(request.clone()).await;
            if sent.is_ok()
                && let Ok(Some(answer)) = open.answers.message().await
            {
                self.heartbeats = Some(open);
                return Ok(answer);
            }
            // The peer may have restarted since the last heartbeat, so try a new stream.
        }
        let outdated = self.peers.tls().outdated();
        let (requests, outbound) = mpsc::channel(1);
        // Queued before the call, so that the first heartbeat needs only one round trip.
        requests.send(request).await.expect("the receiver exists");
        let outbound = self.peers.addressed(self.target, ReceiverStream::new(outbound));
        let (addr, rpc) = (self.addr(), PeerClient::append);
        let mut answers =
            self.peers.send(&addr, self.purpose, Duration::MAX, outbound, rpc).await?;
        let answer = answers.message().await?;
        self.heartbeats = Some(Heartbeats { requests, answers, outdated });
        answer.ok_or_else(|| Status::unavailable("the peer has ended the stream of heartbeats"))
    }

    async fn replicate<'s, S>(
        &'s self,
        mut input: S,
        limit: Duration,
    ) -> Result<AppendResults<'s>, RPCError<TypeConfig>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + OptionalSend + Unpin + 'static,
    {
        // After an error, openraft waits (see `backoff`) before it yields the next request. So the
        // request must be awaited before the call; else failed calls would be repeated without
        // delay.
        let Some(first) = input.next().await else { return Ok(stream::empty().boxed()) };
        let vote = first.vote;
        let sent_at = Arc::new(Mutex::new(VecDeque::new()));
        let sending = Arc::clone(&sent_at);
        let commit_delay = Arc::new(Mutex::new(None));
        let delay = Arc::clone(&commit_delay);
        // The request ends when its connection is outdated. Then the peer ends the stream, and
        // openraft starts the next one on a new connection.
        let input = stream::unfold(input.fuse(), move |input| next_append(input, delay.clone()))
            .take_until(self.peers.tls().outdated().cancelled_owned());
        let outbound = stream::iter([first]).chain(input).map(move |request| {
            sending.lock().push_back(Instant::now());
            request.pb()
        });
        let inbound = self.call(limit, outbound, PeerClient::append).await?;
        let answers = inbound.map(move |response| {
            let sent = sent_at.lock().pop_front();
            let response = response.map_err(|status| self.unreachable(&status))?;
            *commit_delay.lock() = response.commit_may_wait.then_some(COMMIT_DELAY);
            let result = append_result(response, &vote);
            if let (Some(sent), Ok(Ok(_))) = (sent, &result) {
                self.peers.meter().append.took(sent.elapsed());
            }
            result
        });
        Ok(answers.boxed())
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
                return self.replicate(input, APPEND_TIMEOUT.min(option.soft_ttl() * 8)).await;
            }
            let Some(request) = input.next().await else { return Ok(stream::empty().boxed()) };
            let result =
                if self.heartbeat_failed_at.is_some_and(|at| at.elapsed() < HEARTBEAT_BACKOFF) {
                    Err(Unreachable::from_string("the last heartbeat failed").into())
                } else {
                    let result = self.heartbeat(request, option.soft_ttl()).await;
                    self.heartbeat_failed_at = result.is_err().then(Instant::now);
                    result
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
        let response = self.call(option.soft_ttl(), request.pb(), PeerClient::vote).await?;
        vote_response(response, &request.vote)
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let response = self.call(option.soft_ttl(), request.pb(), PeerClient::pre_vote).await?;
        vote_response(response, &request.vote)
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
        self.call(option.soft_ttl(), message, PeerClient::transfer_leader).await?;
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

impl NetSnapshot<TypeConfig> for Link {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let header = pb::SnapshotHeader {
            vote: Some(vote.pb()),
            last: snapshot.meta.last_log_id.as_ref().map(ToPb::pb),
            membership: Some(snapshot.meta.last_membership.pb()),
        };
        let (target, last) = (self.target, snapshot.meta.last_log_id.map(|last| last.index));
        let (outbound, pin) = snapshot.snapshot.into_chunks(header, self.peers.meter().clone());
        self.kept_log = pin;
        // Logged when the first chunk is sent, and not at each attempt to connect.
        let outbound = outbound.enumerate().map(move |(at, chunk)| {
            if at == 0 {
                tracing::info!(%target, last, "sending a snapshot");
            }
            chunk
        });
        // Without a timeout, since the state may be large. HTTP/2 keepalive detects a peer that is
        // gone.
        let (addr, request) = (self.addr(), self.peers.addressed(self.target, outbound));
        let sending =
            self.peers.send(&addr, self.purpose, Duration::MAX, request, PeerClient::snapshot);
        let response = tokio::select! {
            response = sending => response,
            closed = cancel => return Err(closed.into()),
        };
        let response = response.map_err(|status| self.snapshot_failed(&status))?;
        Ok(SnapshotResponse::new(checked(response.vote.unwrap_or_default().raft(), &vote)?))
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

impl ToPb<pb::AppendResponse> for StreamAppendResult<TypeConfig> {
    fn pb(&self) -> pb::AppendResponse {
        use pb::append_response::Result as Pb;
        let result = match self {
            Ok(Some(matched)) => Pb::Matched(matched.pb()),
            Ok(None) => Pb::MatchedNone(true),
            Err(StreamAppendError::Conflict(at)) => Pb::Conflict(at.pb()),
            Err(StreamAppendError::HigherVote(vote)) => Pb::HigherVote(vote.pb()),
        };
        pb::AppendResponse { result: Some(result), commit_may_wait: false }
    }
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
) -> Result<StreamAppendResult<TypeConfig>, RPCError<TypeConfig>> {
    use pb::append_response::Result as Pb;
    Ok(match response.result {
        Some(Pb::Matched(id)) => Ok(Some(id.raft())),
        Some(Pb::MatchedNone(_)) => Ok(None),
        Some(Pb::Conflict(at)) => Err(StreamAppendError::Conflict(at.raft())),
        Some(Pb::HigherVote(vote)) => {
            Err(StreamAppendError::HigherVote(checked(vote.raft(), own)?))
        }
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
            transfer: self.leadership_transfer,
        }
    }
}

impl ToRaft<VoteRequest<TypeConfig>> for pb::VoteRequest {
    fn raft(self) -> VoteRequest<TypeConfig> {
        let (vote, last) = (self.vote.unwrap_or_default().raft(), self.last.map(ToRaft::raft));
        let mut request = VoteRequest::new(vote, last);
        request.leadership_transfer = self.transfer;
        request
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
mod tests {
    use std::future::poll_fn;
    use std::pin::Pin;
    use std::sync::atomic::AtomicBool;

    use balsa_tls::create::Authority;
    use balsa_tls::{Certificates, Identity, Mode};
    use futures::future::ready;
    use hyper::body::{Frame, Incoming};
    use openraft::entry::RaftEntry;
    use prost::Message;
    use tokio::sync::Notify;
    use tonic::codegen::Body;

    use super::*;
    use crate::raft::codec::log_id;
    use crate::raft::types::Command;

    fn request() -> AppendEntriesRequest<TypeConfig> {
        let vote = Vote::new_committed(1, NodeId(1));
        AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None }
    }

    const PARENT: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    fn entry(index: u64, trace: Option<&str>) -> Entry {
        let trace = trace.map(|parent| Box::new(Parent::parse(parent).unwrap()));
        Entry::new(
            log_id(1, index),
            EntryPayload::Normal(Command { trace, ..Command::encoded("a command") }),
        )
    }

    /// The parent spans after decoding, by index.
    fn traces(sent: pb::AppendRequest) -> Vec<(u64, Option<String>)> {
        let sent = pb::AppendRequest::decode(&*sent.encode_to_vec()).unwrap();
        let received = sent.raft().unwrap();
        let of = |entry: &Entry| (entry.log_id.index(), trace_of(entry).map(Parent::header));
        received.entries.iter().map(of).collect()
    }

    #[test]
    fn a_parent_span_is_replicated_but_not_stored() {
        let blank = Entry::new(log_id(1, 6), EntryPayload::Blank);
        let entries = vec![entry(5, None), blank, entry(7, Some(PARENT)), entry(8, None)];
        let sent = AppendEntriesRequest { entries, ..request() }.pb();
        assert_eq!(traces(sent), [(5, None), (6, None), (7, Some(PARENT.into())), (8, None)]);
        let on_disk = |trace| entry(7, trace).pb().encode_to_vec();
        assert_eq!(on_disk(Some(PARENT)), on_disk(None));
    }

    #[test]
    fn an_invalid_parent_span_is_ignored() {
        let blank = Entry::new(log_id(1, 6), EntryPayload::Blank);
        let sent = AppendEntriesRequest { entries: vec![entry(5, None), blank], ..request() }.pb();
        for (index, parent) in
            [(4, PARENT), (5, "nonsense"), (6, PARENT), (7, PARENT), (u64::MAX, PARENT)]
        {
            let traced = vec![pb::Traced { index, parent: parent.into() }];
            assert_eq!(
                traces(pb::AppendRequest { traced, ..sent.clone() }),
                [(5, None), (6, None)]
            );
        }
        assert!(
            traces(pb::AppendRequest { traced: vec![pb::Traced::default()], ..Default::default() })
                .is_empty()
        );
    }

    /// A link to `addr`.
    fn link(addr: std::net::SocketAddr, purpose: Purpose) -> Link {
        let member = Member { peer_addr: addr.to_string(), ..Member::default() };
        Peers::new(NodeId(1), None, Identity::default()).link(NodeId(2), &member, purpose)
    }

    const OPTION: fn() -> RPCOption = || RPCOption::new(Duration::from_secs(5));

    /// The number of entries in the first request, if a new commit index is followed by `next`.
    async fn entries_sent(
        next: impl Future<Output = ()> + Send + 'static,
        delay: Option<Duration>,
    ) -> usize {
        let next =
            next.map(|()| AppendEntriesRequest { entries: vec![entry(1, None)], ..request() });
        let input = stream::iter([request()]).chain(next.into_stream()).boxed();
        next_append(input, Arc::new(Mutex::new(delay))).await.unwrap().0.entries.len()
    }

    #[tokio::test]
    async fn a_commit_index_goes_with_the_next_entries_if_there_are_any() {
        assert_eq!(entries_sent(ready(()), None).await, 1);
    }

    #[tokio::test]
    async fn a_commit_index_waits_for_entries_only_with_a_delay_and_until_its_end() {
        let soon = || stream::iter(0..10).for_each(|_| yield_now());
        assert_eq!(entries_sent(soon(), None).await, 0);
        assert_eq!(entries_sent(soon(), Some(Duration::from_secs(60))).await, 1);
        assert_eq!(entries_sent(std::future::pending(), Some(COMMIT_DELAY)).await, 0);
    }

    #[tokio::test]
    async fn an_unreachable_peer_is_called_after_a_delay() {
        let closed_port =
            tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
        let mut link = link(closed_port, Purpose::Replication);
        let asked = Arc::new(AtomicBool::new(false));
        let pause = {
            let asked = Arc::clone(&asked);
            stream::once(async move {
                asked.store(true, Ordering::Relaxed);
                request()
            })
        };
        assert!(link.stream_append(pause.boxed(), OPTION()).await.is_err());
        assert!(asked.load(Ordering::Relaxed));
    }

    async fn read(mut body: impl Body + Unpin) {
        while let Some(Ok(_)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {}
    }

    /// A peer that answers the requests on one connection.
    async fn peer<Answering>(
        answer: impl Fn(http::Request<Incoming>) -> Answering + Clone + Send + 'static,
    ) -> std::net::SocketAddr
    where
        Answering: Future<Output = http::Response<tonic::body::Body>> + Send + 'static,
    {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        tokio::spawn(async move {
            let executor = hyper_util::rt::TokioExecutor::new();
            let answer =
                hyper_util::service::TowerToHyperService::new(tower::service_fn(move |request| {
                    answer(request).map(Ok::<_, std::convert::Infallible>)
                }));
            let stream = hyper_util::rt::TokioIo::new(listener.accept().await.unwrap().0);
            let server = hyper_util::server::conn::auto::Builder::new(executor).http2_only();
            server.serve_connection(stream, answer).await.unwrap();
        });
        addr
    }

    /// Answers every call with an empty stream: `at_once`, or at the end of the request.
    async fn ends_every_stream(at_once: bool) -> std::net::SocketAddr {
        peer(move |request| async move {
            if !at_once {
                read(request.into_body()).await;
            }
            Status::ok("").into_http()
        })
        .await
    }

    #[tokio::test]
    async fn heartbeats_ignore_late_answers_and_replace_a_stream_that_has_ended() {
        let (calls, late) = (Arc::new(AtomicU32::new(0)), Arc::new(Notify::new()));
        let go_on = Arc::clone(&late);
        // Each stream gets one answer, with the number of the stream. The first one is late.
        let addr = peer(move |_| {
            let late = Arc::clone(&late);
            let call = calls.fetch_add(1, Ordering::Relaxed) + 1;
            let answer = Ok::<_, StreamAppendError<_>>(Some(log_id(1, call.into()))).pb();
            let mut message = vec![0, 0, 0, 0, answer.encoded_len() as u8];
            answer.encode(&mut message).unwrap();
            let frame = async move {
                if call == 1 {
                    late.notified().await;
                }
                Ok::<_, Status>(Frame::data(bytes::Bytes::from(message)))
            };
            let body = tonic::body::Body::new(http_body_util::StreamBody::new(stream::once(frame)));
            let response = http::Response::builder().header("content-type", "application/grpc");
            ready(response.body(body).unwrap())
        });
        let mut link = link(addr.await, Purpose::Heartbeat);
        assert!(link.heartbeat(request(), Duration::from_millis(50)).await.is_err());
        go_on.notify_one();
        for call in [2, 3] {
            let answer = link.heartbeat(request(), Duration::from_secs(5)).await.unwrap();
            assert_eq!(answer, Ok(Some(log_id(1, call))));
        }
    }

    #[tokio::test]
    async fn replication_restarts_after_the_peer_ended_the_stream() {
        let mut link = link(ends_every_stream(true).await, Purpose::Replication);
        for _ in 0..2 {
            // What openraft has to send next never ends, and must not be waited for.
            let requests = stream::iter([request()]).chain(stream::pending()).boxed();
            let answers = link.stream_append(requests, OPTION()).await.unwrap();
            assert_eq!(answers.count().await, 0, "no error: openraft starts the next session");
        }
        assert_eq!(link.backoff().unwrap().next(), Some(RETRY_DELAY), "if nothing was accepted");
    }

    /// Replaces the CA. TLS stays off.
    fn replace_ca(tls: &Identity) {
        let dir = tempfile::tempdir().unwrap();
        let authority = Authority::open_or_create(dir.path(), "test").unwrap();
        authority.issue_node(dir.path(), "test", &[]).unwrap();
        tls.set(Certificates::load(dir.path(), "test").unwrap().into(), Mode::Off);
    }

    #[tokio::test]
    async fn a_stream_of_entries_ends_when_its_connection_is_outdated() {
        let mut link = link(ends_every_stream(false).await, Purpose::Replication);
        let tls = link.peers.tls().clone();
        replace_ca(&tls);
        let requests = stream::iter([request()]).chain(stream::pending()).boxed();
        let (answers, ()) =
            tokio::join!(link.stream_append(requests, OPTION()), async { replace_ca(&tls) });
        assert_eq!(answers.unwrap().count().await, 0);
    }

    #[test]
    fn rejected_snapshots_are_retried_with_increasing_delays() {
        let link = link(([127, 0, 0, 1], 1).into(), Purpose::Snapshot);
        let mut delays = link.backoff().unwrap();
        let mut after = |status: Status| {
            link.snapshot_failed(&status);
            delays.next().unwrap()
        };
        assert_eq!(after(Status::unavailable("it is gone")), RETRY_DELAY);
        assert_eq!(after(Status::resource_exhausted("no room")), 2 * RETRY_DELAY);
        let last = (0..20).map(|_| after(Status::data_loss("cannot write"))).last();
        assert_eq!(last, Some(SNAPSHOT_DELAY_MAX));
        assert_eq!(after(Status::unavailable("it is gone")), RETRY_DELAY);
    }
}
