//! Calls whose requests are streams, as clients see them: mostly of commands.

use std::future::ready;
use std::time::{Duration, Instant};

use balsa_client::RawCodec;
use balsa_engine::command::{Executed, GuestStatus, Outcome};
use balsa_engine::state_machine::{key_in_stream, place_in_stream};
use balsa_protocol::limits::{IDEMPOTENCY_KEY_BYTES_MAX, REQUEST_BYTES_MAX, STREAM_BYTES_MAX};
use balsa_replica::service::ServiceError;
use balsa_telemetry::testing::spans::Spans;
use bytes::Bytes;
use futures::{StreamExt, stream};
use http::uri::PathAndQuery;
use http_body::Frame;
use http_body_util::StreamBody;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::net::TcpStream;
use tokio::sync::{mpsc, oneshot};
use tokio_stream::wrappers::ReceiverStream;
use tonic::client::Grpc;
use tonic::{Code, Request, Status, Streaming};

use super::fake::{Fake, LOAD, MANY, TALK, TEST, WAIT};
use super::{Options, Server, framed, reason_of, soon, until};

async fn server() -> Server {
    Server::start(Fake::serving(&[&*TEST, &*MANY])).await
}

/// Opens a stream of commands.
async fn open(
    server: &Server,
    metadata: &[(&'static str, &str)],
    requests: impl futures::Stream<Item = Bytes> + Send + 'static,
) -> Result<Streaming<Bytes>, Status> {
    call(server, LOAD, metadata, requests).await
}

async fn call(
    server: &Server,
    path: &'static str,
    metadata: &[(&'static str, &str)],
    requests: impl futures::Stream<Item = Bytes> + Send + 'static,
) -> Result<Streaming<Bytes>, Status> {
    let mut grpc = Grpc::new(server.channel().await);
    grpc.ready().await.unwrap();
    let mut request = Request::new(requests);
    for (name, value) in metadata {
        request.metadata_mut().insert(*name, value.parse().unwrap());
    }
    let opened = grpc.streaming(request, PathAndQuery::from_static(path), RawCodec);
    Ok(soon(opened).await?.into_inner())
}

/// The same, for requests that come one by one.
async fn open_slowly(server: &Server) -> (mpsc::Sender<Bytes>, Streaming<Bytes>) {
    let (sender, requests) = mpsc::channel(1);
    (sender, open(server, &[], ReceiverStream::new(requests)).await.unwrap())
}

async fn next(responses: &mut Streaming<Bytes>) -> Bytes {
    soon(responses.message()).await.unwrap().expect("another response")
}

/// How a stream ends that has no more responses.
async fn end(mut responses: Streaming<Bytes>) -> (Code, String) {
    match soon(responses.message()).await {
        Ok(message) => {
            assert_eq!(message, None);
            (Code::Ok, String::new())
        }
        Err(status) => (status.code(), reason_of(&status).map(|it| it.0).unwrap_or_default()),
    }
}

fn counted(code: &str, count: u64) -> String {
    let labels = format!(r#"module="many",method="many.v1.Test/Load",code="{code}""#);
    format!("balsa_commands_total{{{labels}}} {count}")
}

#[tokio::test]
async fn the_commands_of_a_stream_with_a_uuid_have_places_that_count_up() {
    let (server, key) = (server().await, "0199a1b2-c3d4-7e5f-8a6b-7c8d9e0f1a2b");
    let requests = stream::iter(["a", "b"].map(Bytes::from));
    let mut responses = open(&server, &[("idempotency-key", key)], requests).await.unwrap();
    for expected in ["a", "b"] {
        assert_eq!(next(&mut responses).await, expected);
    }
    let places = Vec::from_iter(server.fake.commands().into_iter().map(|it| it.place));
    let first = place_in_stream(key, "", 0);
    assert!(first > 0 && places == [first, first + 1], "{places:?}");
}

#[tokio::test]
async fn each_request_is_a_command_with_a_key_and_a_response() {
    let server = server().await;
    let requests = stream::iter(["a", "", "c"].map(Bytes::from));
    let longest = "k".repeat(IDEMPOTENCY_KEY_BYTES_MAX);
    let mut responses = open(&server, &[("idempotency-key", &*longest)], requests).await.unwrap();
    for expected in ["a", "", "c"] {
        assert_eq!(next(&mut responses).await, expected);
    }
    let trailers = soon(responses.trailers()).await.unwrap().unwrap();
    assert_eq!(trailers.get("balsa-index").unwrap(), "7");
    let commands = server.fake.commands();
    let keys: Vec<_> = commands.into_iter().map(|command| command.key.unwrap()).collect();
    assert_eq!(keys, [0, 1, 2].map(|number| key_in_stream(&longest, number)));
    server.until_counted(&counted("OK", 3)).await;
}

#[tokio::test]
async fn a_stream_begins_before_its_first_request_and_can_pause() {
    let server = server().await;
    let (requests, mut responses) = open_slowly(&server).await;
    for request in ["one", "two"] {
        requests.send(request.into()).await.unwrap();
        assert_eq!(next(&mut responses).await, request);
    }
    drop(requests);
    assert_eq!(end(responses).await, (Code::Ok, String::new()));
}

#[tokio::test]
async fn the_first_error_comes_behind_the_responses_before_it() {
    let server = server().await;
    let first = Outcome::Ok("first".into());
    let guest = GuestStatus { code: 5, message: "no".into(), details: Bytes::new() };
    for (error, expected) in [
        (Ok(Outcome::Status(guest)), (Code::NotFound, "")),
        (Err(ServiceError::OutcomeUnknown), (Code::Unknown, "OUTCOME_UNKNOWN")),
    ] {
        server.fake.outcome(first.clone());
        let executed = |outcome| Executed::new(8, outcome);
        server.fake.answer(error.map(executed));
        let requests = stream::iter(["a", "b", "c"].map(Bytes::from)).chain(stream::pending());
        let mut responses = open(&server, &[], requests).await.unwrap();
        assert_eq!(next(&mut responses).await, "first");
        assert_eq!(end(responses).await, (expected.0, expected.1.to_owned()));
    }
    server.until_counted(&counted("OK", 2)).await;
    server.until_counted(&counted("NOT_FOUND", 1)).await;
}

#[tokio::test]
async fn a_stream_that_is_refused_does_not_begin() {
    let server = server().await;
    let refused = open(&server, &[("idempotency-key", "")], stream::pending()).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument);
    server.until_counted(&counted("INVALID_ARGUMENT", 1)).await;
}

#[tokio::test]
async fn a_stream_that_ends_in_the_middle_of_a_message_fails_with_this_reason() {
    let server = server().await;
    let cut = framed(b"a message").slice(..9);
    let status = server.client().await.send(LOAD, &[], cut).await.unwrap().status();
    let expected = "the stream of requests ended in the middle of a message";
    assert_eq!((status.code(), status.message()), (Code::Internal, expected));
}

#[tokio::test]
async fn many_small_commands_pass_in_order() {
    const COMMANDS: usize = 20_000;
    let server = server().await;
    let requests = stream::iter((0..COMMANDS).map(|number| Bytes::from(number.to_string())));
    let mut responses = open(&server, &[], requests).await.unwrap();
    for number in 0..COMMANDS {
        assert_eq!(next(&mut responses).await, number.to_string());
    }
    assert_eq!(end(responses).await.0, Code::Ok);
}

#[tokio::test]
async fn requests_wait_for_a_client_that_does_not_read_its_responses() {
    const BYTES: usize = 100_000;
    /// With what tonic, HTTP/2 and the sockets hold.
    const UNDERWAY_MAX: usize = (STREAM_BYTES_MAX + 24 * 1024 * 1024) / BYTES;
    let server = server().await;
    let (requests, mut responses) = open_slowly(&server).await;
    let mut sent = 0;
    let pause = Duration::from_millis(300);
    while let Ok(Ok(())) = tokio::time::timeout(pause, requests.send(vec![7; BYTES].into())).await {
        sent += 1;
        assert!(sent < UNDERWAY_MAX, "{sent} requests were taken");
    }
    drop(requests);
    for _ in 0..sent {
        assert_eq!(next(&mut responses).await.len(), BYTES);
    }
    assert_eq!(end(responses).await.0, Code::Ok);
}

#[tokio::test]
async fn only_a_stream_whose_requests_are_not_read_is_charged_its_window() {
    // One address has half of it: less than a window.
    let budgets = std::sync::Arc::new(crate::transport::Budgets::new(1 << 30, 0, 8, 400_000));
    let small = |options: &mut Options| options.port.budgets = budgets;
    let server = Server::with(Fake::serving(&[&*TEST, &*MANY]), small).await;
    let mut quiet = Vec::new();
    for _ in 0..20 {
        let (requests, mut responses) = open_slowly(&server).await;
        requests.send("one".into()).await.unwrap();
        assert_eq!(next(&mut responses).await, "one");
        quiet.push((requests, responses));
    }
    let flood = stream::iter([WAIT.into()]).chain(stream::repeat(vec![7; 10_000].into()));
    let responses = open(&server, &[], flood).await.unwrap();
    server.fake.until_waiting(1).await;
    server.fake.open();
    let mut errors = responses.filter_map(|response| ready(response.err()));
    assert_eq!(reason_of(&soon(errors.next()).await.unwrap()).unwrap().0, "OVERLOADED");
}

#[tokio::test]
async fn when_the_node_stops_commands_get_their_responses_and_the_stream_ends() {
    let server = server().await;
    let (idle, responses) = open_slowly(&server).await;
    let (requests, mut running) = open_slowly(&server).await;
    requests.send(WAIT.into()).await.unwrap();
    server.fake.until_waiting(1).await;
    server.shutdown.cancel();
    let ended = (Code::Unavailable, "NOT_READY".to_owned());
    assert_eq!(end(responses).await, ended);
    server.fake.open();
    assert_eq!(next(&mut running).await, WAIT);
    assert_eq!(end(running).await, ended);
    drop((idle, requests));
    soon(server.task).await.unwrap();
}

#[tokio::test]
async fn a_stream_ends_at_its_deadline_and_takes_no_more_requests() {
    let server = server().await;
    let (sender, requests) = mpsc::channel(1);
    sender.send(WAIT.into()).await.unwrap();
    let requests = ReceiverStream::new(requests);
    let responses = open(&server, &[("grpc-timeout", "1S")], requests).await.unwrap();
    assert_eq!(end(responses).await.0, Code::DeadlineExceeded);
    soon(sender.closed()).await;
    server.until_counted(&counted("DEADLINE_EXCEEDED", 1)).await;
}

#[tokio::test]
async fn a_client_that_hangs_up_ends_its_stream() {
    let spans = Spans::default();
    let traced = |options: &mut Options| options.traces = spans.traces();
    let server = Server::with(Fake::serving(&[&MANY]), traced).await;
    let socket = TokioIo::new(TcpStream::connect(server.addr).await.unwrap());
    let connected = http2::handshake(TokioExecutor::new(), socket).await;
    let (mut client, connection) = connected.unwrap();
    tokio::spawn(connection);
    // A request whose body fails is reset.
    let (fail, failure) = oneshot::channel::<Frame<Bytes>>();
    let request = http::Request::post(format!("http://balsa{LOAD}"))
        .header("content-type", "application/grpc")
        .body(StreamBody::new(stream::once(failure).boxed()))
        .unwrap();
    let _response = soon(client.send_request(request)).await.unwrap();
    assert!(spans.ended().is_empty());
    drop(fail);
    until(|| !spans.ended().is_empty()).await;
}

/// Opens a query that has got its first message.
async fn talk(server: &Server) -> (mpsc::Sender<Bytes>, Streaming<Bytes>) {
    let (sender, requests) = mpsc::channel(1);
    let responses = call(server, TALK, &[], ReceiverStream::new(requests)).await.unwrap();
    sender.send("first".into()).await.unwrap();
    (sender, responses)
}

#[tokio::test]
async fn a_query_receives_messages_and_continues_after_the_last_one() {
    let server = server().await;
    let (requests, mut responses) = talk(&server).await;
    let query = server.fake.next_stream().await;
    assert_eq!(server.fake.queries()[0].request, "first");
    for message in ["two", "three"] {
        requests.send(message.into()).await.unwrap();
        assert_eq!(next(&mut responses).await, message);
    }
    drop(requests);
    assert_eq!(next(&mut responses).await, "closed");
    query.send("more".into(), Instant::now()).unwrap();
    assert_eq!(next(&mut responses).await, "more");
    let outcome = Outcome::Ok(Bytes::new());
    query.end(Ok(Executed::new(7, outcome)));
    assert_eq!(end(responses).await.0, Code::Ok);
}

#[tokio::test]
async fn a_message_that_cannot_be_read_ends_a_query() {
    let server = server().await;
    let (requests, responses) = talk(&server).await;
    let _query = server.fake.next_stream().await;
    requests.send(vec![7; REQUEST_BYTES_MAX + 1].into()).await.unwrap();
    let mut errors = responses.filter_map(|response| ready(response.err()));
    let status = soon(errors.next()).await.expect("it ends with an error");
    assert_eq!(reason_of(&status).unwrap().0, "REQUEST_TOO_LARGE");
}
