//! A link to a simulated peer.

use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::sync::atomic::AtomicBool;

use balsa_tls::create::Authority;
use balsa_tls::{Certificates, Identity, Mode};
use futures::future::ready;
use hyper::body::{Frame, Incoming};
use openraft::entry::RaftEntry;
use prost::Message;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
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
        assert_eq!(traces(pb::AppendRequest { traced, ..sent.clone() }), [(5, None), (6, None)]);
    }
    assert!(
        traces(pb::AppendRequest { traced: vec![pb::Traced::default()], ..Default::default() })
            .is_empty()
    );
}

/// A link to `addr`.
fn link(addr: std::net::SocketAddr, purpose: Purpose) -> Link {
    let member = Member { peer_addr: addr.to_string(), ..Member::default() };
    let peers = Peers::new(NodeId(1), None, Identity::default());
    let config = config::Raft {
        heartbeat_interval_ms: 100,
        election_timeout_min_ms: 30_000,
        election_timeout_max_ms: 60_000,
        snapshot_log_bytes: 0,
        keep_log_bytes: 0,
    };
    Network::new(peers, &config, Patience::default(), Fatal::default()).link(
        NodeId(2),
        &member,
        purpose,
    )
}

const OPTION: fn() -> RPCOption = || RPCOption::new(Duration::from_secs(5));

/// The number of entries in the first request, if a new commit index is followed by `next`.
async fn entries_sent(
    next: impl Future<Output = ()> + Send + 'static,
    delay: Option<Duration>,
) -> usize {
    let next = next.map(|()| AppendEntriesRequest { entries: vec![entry(1, None)], ..request() });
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
    assert_eq!(entries_sent(pending(), Some(COMMIT_DELAY)).await, 0);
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

/// A gRPC response with these messages.
fn response(
    answers: impl Stream<Item = impl Message> + Send + 'static,
) -> http::Response<tonic::body::Body> {
    let frames = answers.map(|answer| {
        let mut message = vec![0, 0, 0, 0, answer.encoded_len() as u8];
        answer.encode(&mut message).unwrap();
        Ok::<_, Status>(Frame::data(bytes::Bytes::from(message)))
    });
    let trailers = Status::ok("").into_http::<()>().headers().clone();
    let frames = frames.chain(stream::iter([Ok(Frame::trailers(trailers))]));
    let body = tonic::body::Body::new(http_body_util::StreamBody::new(frames));
    http::Response::builder().header("content-type", "application/grpc").body(body).unwrap()
}

#[tokio::test]
async fn the_last_answer_decides_whether_a_commit_index_waits() {
    let accepted = Ok::<_, AppendError<_>>(None).pb();
    let answers = [true, false]
        .map(|commit_may_wait| pb::AppendResponse { commit_may_wait, ..accepted.clone() });
    let addr = peer(move |_| ready(response(stream::iter(answers.clone())))).await;
    let mut link = link(addr, Purpose::Replication);
    let delay = Arc::clone(&link.commit_delay);
    let requests = stream::iter([request(), request()]).boxed();
    let answers = link.stream_append(requests, OPTION()).await.unwrap();
    let delays: Vec<_> = answers.take(2).map(|_| *delay.lock()).collect().await;
    assert_eq!(delays, [Some(COMMIT_DELAY), None]);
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

/// A link to a peer that gives the answers which are sent to the channel.
async fn scripted(purpose: Purpose) -> (Link, mpsc::UnboundedSender<AppendResult<TypeConfig>>) {
    let (answer, answers) = mpsc::unbounded_channel::<AppendResult<TypeConfig>>();
    let answers = Arc::new(Mutex::new(Some(UnboundedReceiverStream::new(answers))));
    let addr = peer(move |request| {
        tokio::spawn(read(request.into_body()));
        ready(response(answers.lock().take().unwrap().map(|answer| answer.pb())))
    });
    (link(addr.await, purpose), answer)
}

/// When the newest request was sent that the peer has accepted.
fn acked(network: &Network) -> Instant {
    network.acks.in_term(1)[&NodeId(2)]
}

#[tokio::test]
async fn a_late_answer_to_a_heartbeat_keeps_the_lease_but_confirms_no_later_read() {
    let (mut link, answer) = scripted(Purpose::Heartbeat).await;
    assert!(link.heartbeat(&request()).now_or_never().is_none(), "the next one is due");
    let read_begins = Instant::now();
    answer.send(Ok(None)).unwrap();
    assert_eq!(link.heartbeat(&request()).await.unwrap(), Ok(None));
    assert!(acked(&link.network) <= read_begins);
    answer.send(Ok(None)).unwrap();
    assert_eq!(link.heartbeat(&request()).await.unwrap(), Ok(None));
    assert!(acked(&link.network) > read_begins);
}

#[tokio::test]
async fn an_unanswered_heartbeat_makes_way_for_the_next_one() {
    let (mut link, answer) = scripted(Purpose::Heartbeat).await;
    let interval = RPCOption::new(Duration::from_millis(1));
    let answers = link.stream_append(stream::iter([request()]), interval).await.unwrap();
    assert_eq!(answers.count().await, 0);
    answer.send(Ok(None)).unwrap();
    let mut answers = link.stream_append(stream::iter([request()]), OPTION()).await.unwrap();
    assert_eq!(answers.next().await.unwrap().unwrap(), Ok(None));
}

#[tokio::test]
async fn a_late_answer_to_entries_confirms_no_later_read() {
    let (mut link, answer) = scripted(Purpose::Replication).await;
    let (network, (send, requests)) = (link.network.clone(), mpsc::unbounded_channel());
    let with_entry = || AppendEntriesRequest { entries: vec![entry(1, None)], ..request() };
    let (requests, (taken, mut sent)) = (UnboundedReceiverStream::new(requests), mpsc::channel(2));
    let requests = requests.inspect(move |_| taken.try_send(()).unwrap()).boxed();
    send.send(with_entry()).unwrap();
    let mut answers = link.stream_append(requests, OPTION()).await.unwrap();
    send.send(with_entry()).unwrap();
    for _ in 0..2 {
        sent.recv().await;
    }
    let read_begins = Instant::now();
    send.send(with_entry()).unwrap();
    sent.recv().await;
    for is_new in [false, false, true] {
        answer.send(Ok(Some(log_id(1, 1)))).unwrap();
        answers.next().await.unwrap().unwrap().unwrap();
        assert_eq!(acked(&network) > read_begins, is_new);
    }
}

#[tokio::test]
async fn a_commit_index_is_noted_before_a_heartbeat_or_an_append_is_answered() {
    let committing = AppendEntriesRequest { leader_commit: Some(log_id(1, 7)), ..request() };

    let (mut link, _answer) = scripted(Purpose::Heartbeat).await;
    assert!(link.heartbeat(&committing).now_or_never().is_none());
    assert_eq!(link.network.sent_commit_index(), 7);

    // This peer answers nothing before it has read all requests.
    let mut link = self::link(ends_every_stream(false).await, Purpose::Replication);
    let network = link.network.clone();
    let _answers = link.stream_append(stream::iter([committing]), OPTION()).await.unwrap();
    assert_eq!(network.sent_commit_index(), 7);
}

#[tokio::test]
async fn heartbeats_that_are_later_than_the_lease_do_not_extend_it() {
    let (mut link, answer) = scripted(Purpose::Heartbeat).await;
    link.network.lease = Duration::ZERO;
    assert!(link.heartbeat(&request()).now_or_never().is_none());
    let deposed = Err(AppendError::HigherVote(Vote::new(2, NodeId(2))));
    answer.send(Ok(None)).unwrap();
    answer.send(deposed.clone()).unwrap();
    assert_eq!(link.heartbeat(&request()).await.unwrap(), deposed);
}

#[tokio::test]
async fn a_late_conflict_is_not_taken_for_one_with_another_entry() {
    let (mut link, answer) = scripted(Purpose::Heartbeat).await;
    let earlier = AppendEntriesRequest { prev_log_id: Some(log_id(1, 5)), ..request() };
    assert!(link.heartbeat(&earlier).now_or_never().is_none());
    answer.send(Err(AppendError::Conflict { log_id: log_id(1, 5), hint: None })).unwrap();
    answer.send(Ok(None)).unwrap();
    assert_eq!(link.heartbeat(&request()).await.unwrap(), Ok(None));
}

#[test]
fn a_conflict_keeps_only_a_plausible_hint() {
    let with = |hint| Err(AppendError::Conflict { log_id: log_id(3, 9), hint });
    let hint = |samples: &[LogId]| Some(ConflictHint::new(samples.to_vec()));
    let received = |sent: AppendResult<_>| append_result(sent.pb(), &request().vote).unwrap();
    let (first, last) = (log_id(1, 2), log_id(2, 8));
    assert_eq!(received(with(hint(&[first, last]))), with(hint(&[first, last])));
    for other in [None, hint(&[last, first]), hint(&[first, log_id(2, u64::MAX)])] {
        assert_eq!(received(with(other)), with(None));
    }
}

#[tokio::test]
async fn heartbeats_replace_a_stream_that_has_ended() {
    let calls = Arc::new(AtomicU32::new(0));
    // Each stream gets one answer, with the number of the stream.
    let addr = peer(move |_| {
        let call = calls.fetch_add(1, Ordering::Relaxed) + 1;
        let answer = Ok::<_, AppendError<_>>(Some(log_id(1, call.into()))).pb();
        ready(response(stream::iter([answer])))
    });
    let mut link = link(addr.await, Purpose::Heartbeat);
    for call in [1, 2, 3] {
        assert_eq!(link.heartbeat(&request()).await.unwrap(), Ok(Some(log_id(1, call))));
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
    let tls = link.network.peers.tls().clone();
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

#[tokio::test]
async fn an_overdue_purge_ends_only_a_stream_that_needs_its_entries() {
    let (mut link, answer) = scripted(Purpose::Replication).await;
    let laggards = link.network.laggards.clone();
    let mut answers = link.stream_append(stream::iter([request()]), OPTION()).await.unwrap();
    answer.send(Ok(Some(log_id(1, 5)))).unwrap();
    answers.next().await.unwrap().unwrap().unwrap();

    assert!(laggards.leave_behind(5, async { answers.next().now_or_never() }).await.is_none());
    assert!(laggards.leave_behind(6, answers.next()).await.unwrap().is_err());
    assert!(answers.next().await.is_none());
}
