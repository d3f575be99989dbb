//! Connections over TCP, with TLS and without.

mod frames;
mod proxied;

use std::net::SocketAddr;

use balsa_tls::create::Authority;
use balsa_tls::{Certificates, ClientTls, Mode};
use bytes::Bytes;
use http_body_util::Full;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tonic::codegen::Service as _;

use super::head::HEAD_TIMEOUT;
use super::*;
use crate::api::client_port;

/// Answers with what is known about the connection.
struct Mirror;

impl Service for Mirror {
    async fn answer(&self, _: Request<Incoming>, usage: &Arc<Usage>) -> Response<Body> {
        let Connection { encrypted, certificate, .. } = usage.connection();
        let name = certificate.as_ref().map_or("", |certificate| &certificate.name);
        Response::new(Body::new(Full::from(format!("{{{encrypted} {name}}}"))))
    }
}

/// Connections in memory, so that their buffers are known.
struct Pipes;

impl Listener for Pipes {
    type Accepted = DuplexStream;
    type Stream = DuplexStream;

    async fn accept(&self) -> io::Result<(DuplexStream, IpAddr)> {
        pending().await
    }

    async fn begin(stream: DuplexStream, _: &Identity) -> io::Result<(DuplexStream, Connection)> {
        Ok((stream, Connection::default()))
    }
}

/// A directory with a new CA, and certificates of the node and of the client `alice`.
fn files() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::open_or_create(dir.path(), "test").unwrap();
    authority.issue_node(dir.path(), "balsa", &["127.0.0.1".to_owned()]).unwrap();
    authority.issue_client(dir.path(), "alice").unwrap();
    dir
}

fn identity(dir: &TempDir, mode: Mode) -> Identity {
    let identity = Identity::default();
    identity.set(Certificates::load(dir.path(), "balsa").unwrap().into(), mode);
    identity
}

/// A port with this TLS.
async fn serve_with(tls: &Identity, service: impl Service) -> SocketAddr {
    serve_on(Port { tls: tls.clone(), threads: Threads::for_test(), ..client_port() }, service)
        .await
}

async fn serve_on(port: Port, service: impl Service) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap();
    tokio::spawn(serve(listener, port, service, pending()));
    addr
}

/// Sends a request, and checks the end of the answer.
async fn expect(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), connection: &str) {
    stream.write_all(b"GET / HTTP/1.1\r\nhost: balsa\r\n\r\n").await.unwrap();
    stream.flush().await.unwrap();
    let mut answer = Vec::new();
    while !answer.ends_with(b"}") {
        assert_ne!(stream.read_buf(&mut answer).await.unwrap(), 0, "the connection ended");
    }
    let answer = String::from_utf8(answer).unwrap();
    assert!(answer.ends_with(&format!("{{{connection}}}")), "{answer}");
}

#[tokio::test]
async fn a_port_has_plaintext_and_tls_and_knows_the_client_s_certificate() {
    let dir = files();
    let addr = serve_with(&identity(&dir, Mode::Optional), Mirror).await;
    expect(&mut TcpStream::connect(addr).await.unwrap(), "false ").await;
    let file = |name| Some(dir.path().join(name));
    let mut files =
        ClientTls { ca: file("ca.crt"), cert: file("alice.crt"), key: file("alice.key") };
    let uri = format!("https://{addr}").parse().unwrap();
    let mut stream = files.call(uri).await.unwrap().into_inner();
    expect(&mut stream, "true cert:alice").await;
}

#[tokio::test]
async fn open_connections_end_when_a_port_becomes_stricter() {
    let (dir, others) = (files(), files());
    let tls = identity(&dir, Mode::Off);
    let addr = serve_with(&tls, Mirror).await;
    // The mode of a node that connects, and what changes then.
    for (mode, dir, stricter) in [
        (Mode::Off, &dir, Mode::Optional),
        // With TLS, it may be the connection of a client without a certificate.
        (Mode::Required, &dir, Mode::Required),
        (Mode::Required, &others, Mode::Required),
    ] {
        let mut node = Identity::default();
        node.set(tls.certificates().unwrap(), mode);
        let uri = format!("http://{addr}").parse().unwrap();
        let settings = http2::Builder::new(TokioExecutor::new());
        let stream = node.call(uri).await.unwrap();
        let (mut requests, connection) = settings.handshake(stream).await.unwrap();
        let connection = tokio::spawn(connection);
        let request = Request::get("http://balsa/").body(Full::<Bytes>::default()).unwrap();
        requests.send_request(request).await.unwrap();
        tls.set(Certificates::load(dir.path(), "balsa").unwrap().into(), stricter);
        let ended = timeout(Duration::from_secs(20), connection).await;
        assert!(ended.is_ok(), "the server closes the connection");
    }
}

/// Sends a request through a pipe that holds one byte, so that no read of the server gets more.
/// Returns the first bytes of the response.
async fn trickle(request: &'static [u8]) -> [u8; 12] {
    let (client, server) = duplex(1);
    let from = IpAddr::from([127, 0, 0, 1]);
    let port = client_port();
    let mut links = Links::default();
    let link = links.add(from, &port).unwrap();
    let serving = serve_connection::<Pipes, _>((server, from), port, Mirror.into(), link.clone());
    link.runs_on(tokio::spawn(serving).abort_handle());

    // In a task, because a server that answers too early would read no further.
    let (mut reader, mut writer) = tokio::io::split(client);
    tokio::spawn(async move { writer.write_all(request).await });

    let mut response = [0; 12];
    reader.read_exact(&mut response).await.unwrap();
    response
}

#[tokio::test]
async fn the_version_of_http_is_recognized_in_single_bytes() {
    const SETTINGS_FRAME: u8 = 4;
    let frame = trickle(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await;
    assert_eq!(frame[3], SETTINGS_FRAME, "{}", frame.escape_ascii());

    let response = trickle(b"PRINT / HTTP/1.1\r\nhost: balsa\r\n\r\n").await;
    assert_eq!(&response, b"HTTP/1.1 200");
}

#[tokio::test]
async fn the_kernel_probes_an_idle_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (accepted, _) = Listener::accept(&listener).await.unwrap();

    let socket = SockRef::from(&accepted);
    assert!(socket.keepalive().unwrap());
    assert_eq!(socket.tcp_keepalive_time().unwrap(), Duration::from_secs(60));
    assert_eq!(socket.tcp_keepalive_interval().unwrap(), Duration::from_secs(15));
    assert_eq!(socket.tcp_keepalive_retries().unwrap(), 4);
}

/// A reply that does not fit into the buffers of a socket.
struct Large;

const LARGE_BYTES: usize = 32 << 20;

impl Service for Large {
    async fn answer(&self, _: Request<Incoming>, _: &Arc<Usage>) -> Response<Body> {
        Response::new(Body::new(Full::from(vec![b'x'; LARGE_BYTES])))
    }
}

#[tokio::test]
async fn a_client_can_read_the_last_reply_although_the_server_has_not_read_everything() {
    let addr = serve_with(&Identity::default(), Large).await;
    let mut stream = TcpStream::connect(addr).await.unwrap();
    let request = b"GET / HTTP/1.1\r\nhost: balsa\r\nconnection: close\r\n\r\n";
    stream.write_all(request).await.unwrap();
    // The server reads none of this before it closes the connection.
    stream.write_all(&[b'x'; HTTP1_HEAD_BYTES_MAX * 4]).await.unwrap();
    let mut reply = Vec::new();
    stream.read_to_end(&mut reply).await.unwrap();
    assert!(reply.len() > LARGE_BYTES, "only {} bytes", reply.len());
}

/// Panics at the path `/panic`.
struct Fragile;

impl Service for Fragile {
    async fn answer(&self, request: Request<Incoming>, usage: &Arc<Usage>) -> Response<Body> {
        assert_ne!(request.uri().path(), "/panic", "on purpose");
        Mirror.answer(request, usage).await
    }
}

#[tokio::test]
async fn a_panic_ends_only_its_connection_and_is_counted() {
    balsa_telemetry::panics::count_panics();
    let addr = serve_with(&Identity::default(), Fragile).await;
    let mut other = TcpStream::connect(addr).await.unwrap();
    let mut stream = TcpStream::connect(addr).await.unwrap();
    let metrics = balsa_telemetry::metrics::Metrics::new();
    let before = metrics.panics.get();
    stream.write_all(b"GET /panic HTTP/1.1\r\nhost: balsa\r\n\r\n").await.unwrap();
    assert_eq!(stream.read_to_end(&mut Vec::new()).await.unwrap_or(0), 0);
    assert!(metrics.panics.get() > before);
    expect(&mut other, "false ").await;
    expect(&mut TcpStream::connect(addr).await.unwrap(), "false ").await;
}

/// Answers with the name of its thread.
struct ThreadName;

impl Service for ThreadName {
    async fn answer(&self, _: Request<Incoming>, _: &Arc<Usage>) -> Response<Body> {
        let name = format!("{{{}}}", std::thread::current().name().unwrap());
        Response::new(Body::new(Full::from(name)))
    }
}

#[tokio::test]
async fn connections_spread_over_the_threads_and_share_one_limit() {
    let threads = Threads::start(3, &Default::default());
    let addr = serve_on(Port { threads, connections_max: 2, ..client_port() }, ThreadName).await;
    let mut streams = Vec::new();
    for number in 0..2 {
        streams.push(TcpStream::connect(addr).await.unwrap());
        expect(&mut streams[number], &format!("clients-{number}")).await;
    }
    let _third = TcpStream::connect(addr).await.unwrap();
    assert_eq!(streams[0].read_to_end(&mut Vec::new()).await.unwrap_or(0), 0);
    expect(&mut streams[1], "clients-1").await;
}

#[tokio::test]
async fn a_thread_that_hangs_is_named() {
    let (threads, mut tasks) = (Threads::start(1, &Default::default()), JoinSet::new());
    let (release, released) = std::sync::mpsc::channel();
    threads.spawn(&mut tasks, async move { released.recv().unwrap() });
    let why = threads.check(Duration::from_millis(10)).await.unwrap_err();
    assert_eq!(why, "the thread clients-0 does not answer");
    release.send(()).unwrap();
    assert_eq!(threads.check(Duration::from_secs(60)).await, Ok(()));
}
