//! The client API over real TCP and gRPC connections, with a fake backend.

mod access;
mod calls;
mod closed;
mod commands;
mod compression;
mod console;
mod fake;
mod garbage;
mod greedy;
mod hostile;
mod issuer_names;
pub(crate) mod issuers;
mod lapsed;
mod layers;
mod live;
mod logins;
mod masks;
mod openapi;
mod options;
mod outages;
mod perf_map;
mod plain;
mod probes;
mod proxied;
mod rate;
mod rest;
mod rules;
mod services;
mod streams;
mod web;
mod webhooks;

use std::sync::Arc;
use std::time::Duration;

use balsa_replica::service::Backend;
use balsa_telemetry::metrics::Metrics;
use balsa_telemetry::testing::spans::{Spans, attribute};
use balsa_telemetry::traces::Traces;
use bytes::{BufMut, Bytes, BytesMut};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper::rt::{Read, Write};
use hyper_util::rt::{TokioExecutor, TokioIo};
use opentelemetry_sdk::trace::SpanData;
use tokio::net::{TcpListener, TcpSocket};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use self::fake::Fake;
use super::{Access, AdminApi, ClientApi, client_port, operator_port};
use crate::api::wire::status::reason_of;
use crate::config::Compression;
use crate::transport::{self, Port, Threads};

/// Longer than anything here takes on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A second address of this host.
const NEIGHBOUR: [u8; 4] = [127, 0, 0, 2];

/// A server with a fake backend.
struct Server {
    addr: std::net::SocketAddr,
    fake: Fake,
    metrics: Arc<Metrics>,
    shutdown: CancellationToken,
    task: JoinHandle<()>,
    _threads: Threads,
}

impl Server {
    async fn start(fake: Fake) -> Self {
        Self::with(fake, |_| {}).await
    }

    async fn with(fake: Fake, change: impl FnOnce(&mut Options)) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let metrics = Arc::new(Metrics::new());
        // As each scrape does.
        metrics.serve(fake.catalog().modules());
        let threads = Threads::for_test();
        let port = Port { threads: threads.clone(), ..client_port() };
        let (access, compression) = Default::default();
        let mut options = Options { traces: Traces::off(), port, access, compression };
        change(&mut options);
        let Options { traces, port, access, compression } = options;
        let stopping = port.stopping.clone();
        let service = ClientApi::new(
            fake.clone(),
            traces,
            Arc::clone(&metrics),
            stopping,
            access,
            compression,
        );
        let shutdown = CancellationToken::new();
        let signal = shutdown.clone().cancelled_owned();
        let task = tokio::spawn(transport::serve(listener, port, service, signal));
        Self { addr, fake, metrics, shutdown, task, _threads: threads }
    }

    async fn client(&self) -> Client {
        self.client_at([127, 0, 0, 1]).await
    }

    /// A client with another address than all others here.
    async fn neighbour(&self) -> Client {
        self.client_at(NEIGHBOUR).await
    }

    async fn client_at(&self, from: [u8; 4]) -> Client {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((from, 0).into()).unwrap();
        let stream = socket.connect(self.addr).await.unwrap();
        stream.set_nodelay(true).unwrap();
        Client::over(TokioIo::new(stream)).await
    }

    /// For generated clients.
    async fn channel(&self) -> Channel {
        Endpoint::from_shared(format!("http://{}", self.addr)).unwrap().connect().await.unwrap()
    }

    /// Returns once `/metrics` has this line.
    async fn until_counted(&self, line: &str) {
        let counted = || self.metrics.encode().lines().any(|found| found == line);
        until(counted).await;
    }
}

/// Options of the server that tests can change.
struct Options {
    traces: Traces,
    port: Port,
    access: Access,
    compression: Compression,
}

/// The operators' socket of a fake backend.
struct AdminSocket {
    fake: Fake,
    path: std::path::PathBuf,
    _directory: tempfile::TempDir,
    _shutdown: tokio_util::sync::DropGuard,
}

impl AdminSocket {
    fn open(fake: Fake, access: Access) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("balsa.sock");
        let socket = crate::socket::Socket::bind(&path).unwrap();
        let (service, shutdown) = (AdminApi::new(fake.clone(), access), CancellationToken::new());
        let signal = shutdown.clone().cancelled_owned();
        tokio::spawn(async move {
            transport::serve(socket, operator_port(), service, signal).await;
        });
        Self { fake, path, _directory: directory, _shutdown: shutdown.drop_guard() }
    }

    async fn channel(&self) -> Channel {
        Endpoint::from_shared(format!("unix:{}", self.path.display()))
            .unwrap()
            .connect()
            .await
            .unwrap()
    }
}

/// A client with access to headers, trailers and raw bodies. Unlike tonic's, it does not end a call
/// itself after its `grpc-timeout`.
#[derive(Clone)]
struct Client {
    requests: http2::SendRequest<Full<Bytes>>,
}

/// The parts of a response.
#[derive(Debug)]
struct Answer {
    head: HeaderMap,
    trailers: HeaderMap,
    /// With the prefixes of its messages.
    body: Bytes,
}

impl Client {
    /// Begins HTTP/2 on a connection.
    async fn over(stream: impl Read + Write + Unpin + Send + 'static) -> Self {
        let settings = http2::Builder::new(TokioExecutor::new());
        let (requests, connection) = settings.handshake(stream).await.unwrap();
        tokio::spawn(connection);
        Self { requests }
    }

    /// A unary call with one message.
    async fn call(&self, path: &str, metadata: &[(&'static str, &str)], message: &[u8]) -> Answer {
        self.send(path, metadata, framed(message)).await.unwrap()
    }

    /// A call with any body.
    async fn send(
        &self,
        path: &str,
        metadata: &[(&'static str, &str)],
        body: Bytes,
    ) -> hyper::Result<Answer> {
        let mut request = Request::post(format!("http://balsa{path}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        for (name, value) in metadata {
            request = request.header(*name, *value);
        }
        Answer::read(self.request(request.body(Full::new(body)).unwrap()).await?).await
    }

    async fn request(&self, request: Request<Full<Bytes>>) -> hyper::Result<Response<Incoming>> {
        let mut requests = self.requests.clone();
        requests.ready().await?;
        requests.send_request(request).await
    }
}

impl Answer {
    async fn read(response: Response<Incoming>) -> hyper::Result<Self> {
        let (head, body) = response.into_parts();
        assert_eq!(head.status, 200);
        assert_eq!(head.headers["content-type"], "application/grpc");
        let body = body.collect().await?;
        let trailers = body.trailers().cloned().unwrap_or_default();
        Ok(Self { head: head.headers, trailers, body: body.to_bytes() })
    }

    /// The message of a success.
    #[track_caller]
    fn message(&self) -> &[u8] {
        assert_eq!(self.code(), Code::Ok, "{self:?}");
        assert_eq!(
            u32::from_be_bytes(self.body[1..5].try_into().unwrap()) as usize,
            self.body.len() - 5
        );
        &self.body[5..]
    }

    /// Of the trailers, or of a trailers-only response.
    fn status(&self) -> Status {
        let of = |headers| Status::from_header_map(headers);
        of(&self.trailers).or_else(|| of(&self.head)).expect("a status")
    }

    fn code(&self) -> Code {
        self.status().code()
    }

    /// Code and reason of a failure, which must be trailers-only.
    #[track_caller]
    fn failure(&self) -> (Code, String) {
        assert!(self.body.is_empty() && self.trailers.is_empty(), "{self:?}");
        let status = self.status();
        (status.code(), reason_of(&status).map(|reason| reason.0).unwrap_or_default())
    }

    fn header(&self, name: &str) -> Option<&str> {
        self.head.get(name).map(|value| value.to_str().unwrap())
    }
}

fn framed(message: &[u8]) -> Bytes {
    let mut body = BytesMut::new();
    body.put_u8(0);
    body.put_u32(message.len() as u32);
    body.put_slice(message);
    body.freeze()
}

/// Returns once `condition` is true.
async fn until(mut condition: impl FnMut() -> bool) {
    soon(async {
        while !condition() {
            tokio::task::yield_now().await;
        }
    })
    .await;
}

/// The fields of a call's span: name, gRPC code, log index.
type SpanFields = (String, Option<String>, Option<String>);

/// The fields of all spans that have ended.
fn span_fields(spans: &Spans) -> Vec<SpanFields> {
    let fields = |span: &SpanData| {
        (
            span.name.to_string(),
            attribute(span, "rpc.grpc.status_code"),
            attribute(span, "balsa.index"),
        )
    };
    spans.ended().iter().map(fields).collect()
}

/// Those that a span should have.
fn expected_span(path: &str, code: Code, index: Option<u64>) -> SpanFields {
    let number = |number: u64| number.to_string();
    (path.trim_start_matches('/').to_owned(), Some(number(code as u64)), index.map(number))
}

/// Waits for `work`, at most for [`TIMEOUT`].
async fn soon<T>(work: impl Future<Output = T>) -> T {
    tokio::time::timeout(TIMEOUT, work).await.expect("this should not take so long")
}
