//! Clients that take all they can get, or break HTTP/2's rules: the others go on.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use balsa_client::RawCodec;
use balsa_consensus::raft::peers::Peers;
use balsa_engine::command::Outcome;
use balsa_protocol::ids::{ClusterId, NodeId};
use balsa_protocol::limits::{
    CALLS_BYTES_MAX, CONNECTION_CALLS_MAX, REQUEST_BYTES_MAX, RESULT_BYTES_MAX, SERVICE_CALLS_MAX,
};
use balsa_tls::Identity;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use h2::client::{ResponseFuture, SendRequest};
use http::{HeaderMap, Request};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::server::{NamedService, StreamingService};
use tonic::transport::Endpoint;
use tonic::{Code, Status, Streaming};
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_client::HealthClient;

use super::fake::{Fake, GET, PUT, TEST, WAIT};
use super::{NEIGHBOUR, Server, framed, reason_of, soon};
use crate::api::wire::message::RequestBody;
use crate::api::{Access, AdminApi, peer_port};
use crate::transport::{self, Budgets, Port};

const CHECK: &str = "/grpc.health.v1.Health/Check";
const OVERLOADED: (Code, &str) = (Code::ResourceExhausted, "OVERLOADED");

async fn server() -> Server {
    Server::start(Fake::serving(&[&TEST])).await
}

/// A client that writes HTTP/2's frames by itself.
struct Raw(TcpStream);

impl Raw {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    const CONTINUATION: u8 = 9;
    const FRAME_BYTES_MAX: usize = 16 * 1024;

    async fn connect(server: &Server) -> Self {
        let mut raw = Self(TcpStream::connect(server.addr).await.unwrap());
        raw.write(
            &[b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", &Self::frame(Self::SETTINGS, 0, 0, b"")[..]]
                .concat(),
        )
        .await;
        raw
    }

    async fn write(&mut self, bytes: &[u8]) {
        soon(self.0.write_all(bytes)).await.unwrap();
    }

    fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
        let length = (payload.len() as u32).to_be_bytes();
        [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
    }

    /// The headers of a call; `more` is a literal header, encoded.
    fn headers(stream: u32, path: &str, authority: &str, more: &[u8]) -> Vec<u8> {
        let text = |text: &str| [&[text.len() as u8], text.as_bytes()].concat();
        let block = [
            // POST, http, and literals with names of HPACK's static table.
            &[0x83, 0x86, 0x04][..],
            &text(path),
            &[0x01],
            &text(authority),
            &[0x0f, 0x10],
            &text("application/grpc"),
            more,
        ]
        .concat();
        let mut parts = block.chunks(Self::FRAME_BYTES_MAX).peekable();
        let (mut kind, mut frames) = (Self::HEADERS, Vec::new());
        while let Some(part) = parts.next() {
            let end_headers = if parts.peek().is_none() { 4 } else { 0 };
            frames.extend(Self::frame(kind, end_headers, stream, part));
            kind = Self::CONTINUATION;
        }
        frames
    }

    /// A call with its message.
    async fn call(&mut self, stream: u32, path: &str, message: &[u8]) {
        let headers = Self::headers(stream, path, "balsa", b"");
        self.write(&[headers, Self::frame(0, 1, stream, &framed(message))].concat()).await;
    }

    /// The kind of the next frame that ends `stream` or the connection, or begins a response.
    async fn next_of(&mut self, stream: u32) -> u8 {
        loop {
            let mut head = [0; 9];
            soon(self.0.read_exact(&mut head)).await.unwrap();
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            soon(self.0.read_exact(&mut payload)).await.unwrap();
            let of = u32::from_be_bytes(head[5..].try_into().unwrap());
            if head[3] == Self::GOAWAY
                || of == stream && [Self::HEADERS, Self::RESET].contains(&head[3])
            {
                return head[3];
            }
        }
    }
}

/// Whether a call that runs on the connection is answered after `mischief`.
async fn survives(mischief: &[u8]) -> bool {
    let server = server().await;
    let mut client = Raw::connect(&server).await;
    client.call(1, PUT, WAIT).await;
    server.fake.until_waiting(1).await;
    client.write(mischief).await;
    client.call(99_999, PUT, b"next").await;
    let next = client.next_of(99_999).await;
    server.fake.open();
    next == Raw::HEADERS && client.next_of(1).await == Raw::HEADERS
}

#[tokio::test]
async fn calls_that_are_cancelled_at_once_leave_the_others_alone() {
    let cancelled = (0..2 * CONNECTION_CALLS_MAX).flat_map(|call| {
        let stream = 3 + 2 * call;
        [
            Raw::headers(stream, PUT, "balsa", b""),
            Raw::frame(Raw::RESET, 0, stream, &8u32.to_be_bytes()),
        ]
        .concat()
    });
    assert!(survives(&cancelled.collect::<Vec<_>>()).await);
}

#[tokio::test]
async fn a_call_with_too_much_metadata_leaves_the_others_alone() {
    // A header `x` with its length as HPACK writes integers.
    let mut header = vec![0, 1, b'x', 0x7f];
    let mut length = 70_000 - 127;
    while length >= 128 {
        header.push(length as u8 | 0x80);
        length >>= 7;
    }
    header.push(length as u8);
    header.extend([b'7'; 70_000]);
    assert!(survives(&Raw::headers(3, PUT, "balsa", &header)).await);
}

#[tokio::test]
async fn an_authority_that_http_refuses_leaves_the_others_alone() {
    let refused = |stream| Raw::headers(stream, PUT, "10.0.0.1:6000%2C10.0.0.2:6000", b"");
    assert!(survives(&[refused(3), refused(5), refused(7)].concat()).await);
}

#[tokio::test]
async fn a_probe_at_the_wrong_port_gets_an_explanation() {
    let (clients, peers) = (server().await, PeersPort::open(peer_port()).await);
    for (addr, code, why) in [
        (clients.addr, 404, "no active module serves /readyz"),
        (peers.addr, 400, "This port speaks gRPC"),
    ] {
        let mut stream = TcpStream::connect(addr).await.unwrap();
        stream
            .write_all(b"GET /readyz HTTP/1.1\r\nhost: balsa\r\nconnection: close\r\n\r\n")
            .await
            .unwrap();
        let mut answer = String::new();
        soon(stream.read_to_string(&mut answer)).await.unwrap();
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {code} ")) && answer.contains(why),
            "{answer}"
        );
    }
}

#[tokio::test]
async fn a_connection_whose_first_request_does_not_arrive_is_closed() {
    let server = server().await;
    let closed = ["", "P", "GET / HTTP/1.1\r\nhost:"].map(async |begin| {
        let mut stream = TcpStream::connect(server.addr).await.unwrap();
        stream.write_all(begin.as_bytes()).await.unwrap();
        soon(stream.read_to_end(&mut Vec::new())).await.unwrap();
    });
    futures::future::join_all(closed).await;
}

#[tokio::test]
async fn a_new_client_gets_the_place_of_an_idle_connection_and_not_that_of_a_running_call() {
    let server =
        Server::with(Fake::serving(&[&TEST]), |options| options.port.connections_max = 3).await;
    let running = server.client().await;
    let running = tokio::spawn(async move { running.call(PUT, &[], WAIT).await });
    server.fake.until_waiting(1).await;
    let mut idle = Vec::new();
    for _ in 0..20 {
        idle.push(TcpStream::connect(server.addr).await.unwrap());
    }
    assert_eq!(server.client().await.call(PUT, &[], b"new").await.message(), b"new");
    server.fake.open();
    assert_eq!(soon(running).await.unwrap().message(), WAIT);
}

#[tokio::test]
async fn one_address_cannot_keep_others_out_though_calls_run_on_all_its_connections() {
    const CONNECTIONS: usize = 20;
    let server =
        Server::with(Fake::serving(&[&TEST]), |options| options.port.connections_max = CONNECTIONS)
            .await;
    let mut greedy = Vec::new();
    for running in 1..=CONNECTIONS {
        let client = server.client().await;
        greedy.push(tokio::spawn(async move { client.send(PUT, &[], framed(WAIT)).await }));
        server.fake.until_waiting(running as u32).await;
    }
    assert!(
        server.client().await.send(PUT, &[], framed(b"more")).await.is_err(),
        "it has the most"
    );
    assert_eq!(server.neighbour().await.call(PUT, &[], b"new").await.message(), b"new");
    server.fake.open();
    let answers = soon(futures::future::join_all(greedy)).await;
    assert_eq!(answers.iter().filter(|answer| answer.as_ref().unwrap().is_err()).count(), 1);
}

/// A client whose calls may stay unfinished, with this much room for replies.
async fn h2_client(addr: SocketAddr, window: u32) -> SendRequest<Bytes> {
    let stream = TcpStream::connect(addr).await.unwrap();
    let (requests, connection) =
        h2::client::Builder::new().initial_window_size(window).handshake(stream).await.unwrap();
    tokio::spawn(connection);
    requests
}

/// Sends `body`, and ends the call only if `ends`.
async fn begin(
    client: &SendRequest<Bytes>,
    path: &str,
    body: Bytes,
    ends: bool,
) -> (ResponseFuture, h2::SendStream<Bytes>) {
    begin_with(client, path, HeaderMap::new(), body, ends).await
}

async fn begin_with(
    client: &SendRequest<Bytes>,
    path: &str,
    metadata: HeaderMap,
    body: Bytes,
    ends: bool,
) -> (ResponseFuture, h2::SendStream<Bytes>) {
    let request =
        Request::post(format!("http://balsa{path}")).header("content-type", "application/grpc");
    let mut request = request.body(()).unwrap();
    request.headers_mut().extend(metadata);
    let mut ready = soon(client.clone().ready()).await.unwrap();
    let (response, mut sending) = ready.send_request(request, false).unwrap();
    sending.send_data(body, ends).unwrap();
    (response, sending)
}

/// Code and reason of a response that is only trailers.
async fn refusal(response: ResponseFuture) -> (Code, String) {
    let response = soon(response).await.unwrap();
    let status = Status::from_header_map(response.headers()).expect("a refusal");
    (status.code(), reason_of(&status).map(|reason| reason.0).unwrap_or_default())
}

fn is(refused: (Code, String), expected: (Code, &str)) {
    assert_eq!((refused.0, refused.1.as_str()), expected);
}

#[tokio::test]
async fn half_sent_requests_of_one_client_leave_room_for_others() {
    let server = server().await;
    let greedy = h2_client(server.addr, 65_535).await;
    let largest = framed(&vec![7; REQUEST_BYTES_MAX]);
    let mut begun = Vec::new();
    for _ in 0..=CALLS_BYTES_MAX / REQUEST_BYTES_MAX {
        begun.push(begin(&greedy, PUT, largest.slice(..largest.len() - 1), false).await);
    }
    let refused = futures::future::select_all(begun.into_iter().map(|(response, sending)| {
        Box::pin(async move {
            let refused = refusal(response).await;
            drop(sending);
            refused
        })
    }));
    let (refused, _, rest) = refused.await;
    is(refused, OVERLOADED);
    let message = vec![8; REQUEST_BYTES_MAX];
    assert_eq!(server.neighbour().await.call(PUT, &[], &message).await.message(), message);
    drop(rest);
}

#[tokio::test]
async fn a_message_that_does_not_arrive_ends_its_call_whatever_the_service() {
    let server = server().await;
    let client = h2_client(server.addr, 65_535).await;
    let half = framed(b"half").slice(..7);
    let (put, _put) = begin(&client, PUT, half.clone(), false).await;
    let (check, _check) = begin(&client, CHECK, half, false).await;
    let (slow, mut bytes) = begin(&client, CHECK, framed(&[0; 10_000]).slice(..7), false).await;
    tokio::spawn(async move {
        while bytes.send_data(Bytes::from_static(b"0"), false).is_ok() {
            sleep(Duration::from_millis(50)).await;
        }
    });
    for refused in [put, check, slow] {
        is(refusal(refused).await, (Code::DeadlineExceeded, "DEADLINE"));
    }
}

#[tokio::test]
async fn replies_that_one_client_does_not_take_leave_room_for_others() {
    let server = server().await;
    let greedy = h2_client(server.addr, 0).await;
    let large = || server.fake.outcome(Outcome::Ok(vec![8; RESULT_BYTES_MAX].into()));
    let mut untaken = Vec::new();
    for _ in 0..CALLS_BYTES_MAX / 2 / RESULT_BYTES_MAX {
        large();
        untaken.push(soon(begin(&greedy, GET, framed(b""), true).await.0).await.unwrap());
    }
    for (path, expected) in [(GET, OVERLOADED), (PUT, (Code::Unknown, "OUTCOME_UNKNOWN"))] {
        large();
        is(refusal(begin(&greedy, path, framed(b""), true).await.0).await, expected);
    }
    large();
    assert_eq!(
        server.neighbour().await.call(GET, &[], b"").await.message().len(),
        RESULT_BYTES_MAX
    );
    drop(untaken);
}

#[tokio::test]
async fn watches_of_one_client_leave_room_for_others() {
    let server = server().await;
    let mut greedy = HealthClient::new(server.channel().await);
    let mut watches = Vec::new();
    let refused = loop {
        match greedy.watch(HealthCheckRequest::default()).await {
            Ok(watch) => watches.push(watch),
            Err(refused) => break refused,
        }
    };
    assert_eq!(
        (watches.len(), reason_of(&refused).unwrap().0.as_str()),
        (SERVICE_CALLS_MAX / 2, "OVERLOADED")
    );
    let mut second = HealthClient::new(server.channel().await);
    assert!(second.watch(HealthCheckRequest::default()).await.is_err(), "it has the same address");
    second.check(HealthCheckRequest::default()).await.unwrap();
    let neighbour = Endpoint::from_shared(format!("http://{}", server.addr)).unwrap();
    let neighbour = neighbour.local_address(Some(NEIGHBOUR.into())).connect().await.unwrap();
    HealthClient::new(neighbour).watch(HealthCheckRequest::default()).await.unwrap();
    watches.clear();
    let again = async { while greedy.watch(HealthCheckRequest::default()).await.is_err() {} };
    soon(again).await;
}

const APPEND: &str = "/balsa.peer.v1.Peer/Append";
const OPERATE: &str = "/balsa.peer.v1.Peer/Operate";
const STATUS: &str = "/balsa.admin.v1.Admin/Status";

/// Sends entries back to the peer.
struct Echo;

impl StreamingService<Bytes> for Echo {
    type Response = Bytes;
    type ResponseStream = Streaming<Bytes>;
    type Future = Ready<Result<tonic::Response<Streaming<Bytes>>, Status>>;

    fn call(&mut self, request: tonic::Request<Streaming<Bytes>>) -> Self::Future {
        ready(Ok(tonic::Response::new(request.into_inner())))
    }
}

/// Stands in for the peer service.
#[derive(Clone)]
struct EchoServer;

impl NamedService for EchoServer {
    const NAME: &str = "balsa.peer.v1.Peer";
}

impl Service<http::Request<RequestBody>> for EchoServer {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<RequestBody>) -> Self::Future {
        async { Ok(tonic::server::Grpc::new(RawCodec).streaming(Echo, request).await) }.boxed()
    }
}

/// A node's port for peers, and a peer.
struct PeersPort {
    addr: SocketAddr,
    peer: SendRequest<Bytes>,
}

/// A stream of entries.
struct Append {
    entries: h2::SendStream<Bytes>,
    answers: h2::RecvStream,
}

impl PeersPort {
    async fn open(port: Port) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let mut service = AdminApi::new(Fake::serving(&[]), Access::default());
        service.services = service.services.with(EchoServer);
        service.peers = Some(Self::peers(2));
        tokio::spawn(transport::serve(listener, port, service, std::future::pending()));
        Self { addr, peer: h2_client(addr, 65_535).await }
    }

    fn peers(own: u64) -> Peers {
        Peers::new(NodeId(own), Some(ClusterId([7; 16])), Identity::default())
    }

    /// A member's stream of entries.
    async fn append(&self) -> Append {
        self.begin(APPEND, Self::of_member(), Bytes::new()).await
    }

    fn of_member() -> HeaderMap {
        Self::peers(1).addressed(NodeId(2), ()).into_parts().0.into_headers()
    }

    async fn begin(&self, path: &'static str, metadata: HeaderMap, body: Bytes) -> Append {
        let (response, entries) = begin_with(&self.peer, path, metadata, body, false).await;
        Append { entries, answers: soon(response).await.unwrap().into_body() }
    }
}

impl Append {
    /// Sends an entry, and waits until it comes back.
    async fn goes_on(&mut self) {
        let entry = framed(b"entry");
        self.entries.send_data(entry.clone(), false).unwrap();
        assert_eq!(soon(self.answers.data()).await.expect("the stream goes on").unwrap(), entry);
    }

    async fn refusal(mut self) -> (Code, String) {
        let data = soon(self.answers.data()).await;
        assert!(data.is_none(), "{data:?}");
        let trailers = soon(self.answers.trailers()).await.unwrap().unwrap();
        let status = Status::from_header_map(&trailers).unwrap();
        (status.code(), reason_of(&status).unwrap().0)
    }
}

#[tokio::test]
async fn a_full_port_for_peers_keeps_the_connection_that_carries_entries() {
    let port = PeersPort::open(Port { connections_max: 3, ..peer_port() }).await;
    let mut append = port.append().await;
    append.goes_on().await;
    let mut idle = Vec::new();
    for _ in 0..20 {
        idle.push(TcpStream::connect(port.addr).await.unwrap());
    }
    let last = h2_client(port.addr, 65_535).await;
    soon(begin(&last, STATUS, framed(b""), true).await.0).await.unwrap();
    append.goes_on().await;
}

#[tokio::test]
async fn a_full_port_for_peers_keeps_no_connection_that_only_claims_to_be_a_member_s() {
    let port = PeersPort::open(Port { connections_max: 1, ..peer_port() }).await;
    let metadata = PeersPort::of_member();
    let _unfinished = begin_with(&port.peer, STATUS, metadata, Bytes::new(), false).await;
    soon(begin(&port.peer, STATUS, framed(b""), true).await.0).await.unwrap();
    let other = h2_client(port.addr, 65_535).await;
    soon(begin(&other, STATUS, framed(b""), true).await.0).await.unwrap();
}

#[tokio::test]
async fn only_calls_of_strangers_are_counted_at_the_peer_port() {
    let budgets = Arc::new(Budgets::new(100_000, 0, 0, 0));
    let port = PeersPort::open(Port { budgets, ..peer_port() }).await;
    port.append().await.goes_on().await;
    let refused = soon(begin(&port.peer, STATUS, framed(b""), true).await.0).await.unwrap();
    assert_eq!(refused.headers()["grpc-status"], "8");
}

#[tokio::test]
async fn only_a_member_s_streams_have_neither_a_budget_nor_a_deadline() {
    let budgets = Arc::new(Budgets::new(100_000, 16, 0, 0));
    let port = PeersPort::open(Port { budgets, ..peer_port() }).await;
    let mut quiet = port.append().await;
    quiet.goes_on().await;
    let late = port.begin(APPEND, HeaderMap::new(), framed(b"half").slice(..7)).await;
    let large = framed(&[7; 90_000]).slice(..60_000);
    for (path, metadata) in [(APPEND, HeaderMap::new()), (OPERATE, PeersPort::of_member())] {
        is(port.begin(path, metadata, large.clone()).await.refusal().await, OVERLOADED);
    }
    is(late.refusal().await, (Code::DeadlineExceeded, "DEADLINE"));
    quiet.goes_on().await;
}
