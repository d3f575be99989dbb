//! What a proxy needs of its connections.

use std::sync::Weak;

use futures::stream::{self, StreamExt};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use tokio::task::{JoinHandle, yield_now};

use super::*;

const WINDOW_BYTES: u32 = 65_535;
const REPLY_BYTES: usize = 1_000_000;

async fn soon<T>(work: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(20), work).await.expect("this should not take so long")
}

/// Answers as the path says. Its replies hold bytes of the budget.
struct Talker;

impl Service for Talker {
    async fn answer(&self, request: Request<Incoming>, usage: &Arc<Usage>) -> Response<Body> {
        let (head, request) = request.into_parts();
        let usage = Arc::clone(usage);
        let data = move |bytes| {
            let charge = usage.take(Share::Bytes, bytes).unwrap();
            balsa_replica::stream::holding(vec![7; bytes].into(), charge)
        };
        let frame = |data| Ok::<_, tonic::Status>(Frame::data(data));
        Response::new(match head.uri.path() {
            "/small" => Body::new(Full::new(data(1000))),
            "/large" => Body::new(Full::new(data(REPLY_BYTES))),
            "/trailers" => {
                let frames = [frame(data(REPLY_BYTES)), Ok(Frame::trailers(Default::default()))];
                Body::new(StreamBody::new(stream::iter(frames)))
            }
            "/endless" => {
                // As for a stream of commands, another task has the request.
                tokio::spawn(request.collect());
                let frames = stream::repeat(REPLY_BYTES).map(data).map(frame);
                Body::new(StreamBody::new(frames))
            }
            _ => Body::new(request),
        })
    }
}

/// One connection of HTTP/2 from 127.0.0.1, on a port whose checks the test makes.
struct Shared {
    links: Links,
    link: Weak<Link>,
    server: JoinHandle<()>,
    requests: SendRequest<Bytes>,
    /// Reads the socket, until it is told to stop.
    reads: CancellationToken,
    is_forwarded: bool,
}

type Open = (SendStream<Bytes>, RecvStream);

impl Shared {
    async fn open(port: Port, window: u32) -> Self {
        let (from, mut links, (near, far)) =
            ([127, 0, 0, 1].into(), Links::default(), duplex(4096));
        let link = links.add(from, &port).unwrap();
        let serving = serve_connection::<Pipes, _>((far, from), port, Talker.into(), link.clone());
        let server = tokio::spawn(serving);
        link.runs_on(server.abort_handle());
        let mut settings = h2::client::Builder::new();
        settings.initial_window_size(window).initial_connection_window_size(1 << 30);
        let (requests, mut connection) = settings.handshake(near).await.unwrap();
        let reads = CancellationToken::new();
        let stopped = reads.clone();
        tokio::spawn(async move {
            stopped.run_until_cancelled(&mut connection).await;
            if stopped.is_cancelled() {
                pending::<()>().await;
            }
        });
        Self { links, link: Arc::downgrade(&link), server, requests, reads, is_forwarded: false }
    }

    async fn call(&self, path: &str, ends: bool) -> Open {
        let mut request = Request::post(format!("http://balsa{path}"));
        if self.is_forwarded {
            request = request.header(FORWARDED_FOR, "192.0.2.1");
        }
        let mut requests = soon(self.requests.clone().ready()).await.unwrap();
        let (response, sending) = requests.send_request(request.body(()).unwrap(), ends).unwrap();
        (sending, soon(response).await.unwrap().into_body())
    }

    /// A call whose client has got a window full, and takes no more.
    async fn stalled(&self, path: &str, ends: bool) -> Open {
        let mut call = self.call(path, ends).await;
        receive(&mut call, WINDOW_BYTES as usize).await;
        call
    }

    fn check(&mut self) {
        self.links.end_stalled(Check::Routine);
    }

    async fn until_nothing_is_held(&self) {
        let holds = || self.link.upgrade().is_some_and(|link| link.holds_bytes());
        soon(async {
            while holds() {
                yield_now().await;
            }
        })
        .await;
    }
}

async fn receive((_, response): &mut Open, bytes: usize) {
    let mut received = 0;
    while received < bytes {
        received += soon(response.data()).await.unwrap().unwrap().len();
    }
}

async fn goes_on(echo: &mut Open) {
    echo.0.send_data("ping".into(), false).unwrap();
    receive(echo, 4).await;
}

async fn is_reset((_, mut response): Open) {
    let error = soon(response.data()).await.unwrap().unwrap_err();
    assert_eq!(error.reason(), Some(h2::Reason::CANCEL), "{error}");
}

#[tokio::test]
async fn only_the_stalled_calls_of_a_connection_end_and_their_memory_is_free() {
    for is_busy in [false, true] {
        let mut shared =
            Shared { is_forwarded: is_busy, ..Shared::open(client_port(), WINDOW_BYTES).await };
        let mut healthy = shared.call("/echo", false).await;
        let mut stalled = Vec::new();
        for path in ["/large", "/trailers", "/endless"] {
            stalled.extend([shared.stalled(path, true).await, shared.stalled(path, false).await]);
        }
        shared.check();
        if is_busy {
            receive(&mut shared.call("/small", true).await, 1000).await;
        }
        shared.check();
        for call in stalled {
            is_reset(call).await;
        }
        shared.until_nothing_is_held().await;
        shared.check();
        shared.check();
        goes_on(&mut healthy).await;
    }
}

#[tokio::test]
async fn a_busy_client_may_pause_a_stream_unless_others_need_its_memory() {
    let mut shared = Shared::open(client_port(), WINDOW_BYTES).await;
    let paused = shared.stalled("/large", true).await;
    for _ in 0..3 {
        receive(&mut shared.call("/small", true).await, 1000).await;
        shared.check();
    }
    assert!(shared.link.upgrade().unwrap().holds_bytes());

    let _stream = Arc::clone(&shared.link.upgrade().unwrap().streams);
    receive(&mut shared.call("/small", true).await, 1000).await;
    shared.links.end_stalled(Check::Starved);
    is_reset(paused).await;
}

#[tokio::test]
async fn a_slow_reader_gets_its_whole_reply() {
    let mut shared = Shared::open(client_port(), WINDOW_BYTES).await;
    for path in ["/large", "/trailers"] {
        let (_, mut response) = shared.call(path, true).await;
        let (mut received, mut checked) = (0, 0);
        while let Some(data) = soon(response.data()).await {
            let bytes = data.unwrap().len();
            response.flow_control().release_capacity(bytes).unwrap();
            received += bytes;
            if received > checked + 3 * WINDOW_BYTES as usize {
                checked = received;
                shared.check();
            }
        }
        let has_trailers = soon(response.trailers()).await.unwrap().is_some();
        assert_eq!((received, has_trailers), (REPLY_BYTES, path == "/trailers"));
    }
}

#[tokio::test]
async fn a_connection_on_which_all_has_stalled_is_closed_unless_it_is_a_proxy_s() {
    for is_forwarded in [false, true] {
        let mut shared = Shared { is_forwarded, ..Shared::open(client_port(), WINDOW_BYTES).await };
        let stalled = shared.stalled("/endless", true).await;
        shared.check();
        shared.check();
        shared.until_nothing_is_held().await;
        if is_forwarded {
            is_reset(stalled).await;
            goes_on(&mut shared.call("/echo", false).await).await;
        } else {
            assert!(soon(shared.server).await.unwrap_err().is_cancelled());
        }
    }
}

#[tokio::test]
async fn a_connection_is_closed_if_a_reset_frees_nothing() {
    // A small reply that gets too little window, and a socket that is not read.
    for (path, window) in [("/small", 10), ("/endless", 1 << 24)] {
        let mut shared = Shared::open(client_port(), window).await;
        let _calls = (shared.call("/echo", false).await, shared.call(path, true).await);
        if path == "/endless" {
            shared.reads.cancel();
        }
        soon(async {
            while !shared.server.is_finished() {
                shared.check();
                yield_now().await;
            }
        })
        .await;
        shared.until_nothing_is_held().await;
    }
}

#[tokio::test]
async fn requests_that_wait_leave_a_trusted_proxy_a_window_for_others() {
    let port = client_port();
    port.trusted.set(&["127.0.0.1".parse().unwrap()]);
    let (window, all) = (port.stream_window_bytes, port.connection_window_bytes);
    let (shared, mut waiting) = (Shared::open(port, WINDOW_BYTES).await, Vec::new());
    for _ in 0..2 * all / window {
        let mut echo = shared.call("/echo", false).await;
        echo.0.send_data(vec![7; 2 * window as usize].into(), false).unwrap();
        receive(&mut echo, WINDOW_BYTES as usize).await;
        waiting.push(echo);
    }
    goes_on(&mut shared.call("/echo", false).await).await;
}

/// A connection of HTTP/1.1 that has had a request.
async fn used(addr: SocketAddr) -> TcpStream {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    expect(&mut stream, "false ").await;
    stream
}

async fn rest(stream: &mut TcpStream) -> String {
    let mut rest = String::new();
    soon(stream.read_to_string(&mut rest)).await.unwrap();
    rest
}

#[tokio::test]
async fn an_idle_connection_outlasts_the_limit_for_a_head_which_no_byte_extends() {
    let addr = serve_on(client_port(), Mirror).await;
    let (mut idle, (mut late, mut bytes)) = (used(addr).await, used(addr).await.into_split());
    bytes.write_all(b"GET /").await.unwrap();
    tokio::spawn(async move {
        while bytes.write_all(b"a").await.is_ok() {
            sleep(Duration::from_millis(50)).await;
        }
    });
    // The end may be a reset.
    let _ = soon(late.read_to_end(&mut Vec::new())).await;
    expect(&mut idle, "false ").await;
}

#[tokio::test]
async fn an_old_connection_of_http1_ends_only_with_a_response_that_says_so() {
    let addr = serve_on(Port { age: Some(HEAD_TIMEOUT / 2), ..client_port() }, Mirror).await;
    let mut old = used(addr).await;
    // The second of these ends when the first connection is past its age, whatever the jitter.
    for _ in 0..2 {
        rest(&mut TcpStream::connect(addr).await.unwrap()).await;
    }
    old.write_all(b"GET / HTTP/1.1\r\nhost: balsa\r\n\r\n").await.unwrap();
    let answer = rest(&mut old).await;
    assert!(answer.contains("connection: close\r\n") && answer.ends_with('}'), "{answer}");
}

/// Answers with the client's address.
struct Address;

impl Service for Address {
    async fn answer(&self, _: Request<Incoming>, usage: &Arc<Usage>) -> Response<Body> {
        let text = format!("{} {:x}", usage.from.unwrap(), usage.host());
        Response::new(Body::new(Full::from(text)))
    }
}

#[tokio::test]
async fn a_forwarded_address_counts_only_while_its_proxy_is_trusted() {
    let port = client_port();
    let (trusted, addr) = (port.trusted.clone(), serve_on(port, Address).await);
    let stream = TokioIo::new(TcpStream::connect(addr).await.unwrap());
    let (mut requests, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    for (proxy, client, expected) in [
        ("127.0.0.2", "192.0.2.1", "127.0.0.1 7f000001"),
        ("127.0.0.1", "192.0.2.1", "192.0.2.1 c0000201"),
        ("127.0.0.1", "2001:db8::1", "2001:db8::1 20010db800000000"),
        ("127.0.0.2", "192.0.2.1", "127.0.0.1 7f000001"),
    ] {
        trusted.set(&[proxy.parse().unwrap()]);
        let request = Request::get("http://balsa/").header(FORWARDED_FOR, client);
        let response = requests.send_request(request.body(Full::<Bytes>::default()).unwrap());
        assert_eq!(response.await.unwrap().collect().await.unwrap().to_bytes(), expected);
    }
}
