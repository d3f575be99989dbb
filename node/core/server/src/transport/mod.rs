//! Connections: one accept loop for all ports, with limits for each client address.
//!
//! [`serve`] accepts connections on a [`Port`], in plaintext or TLS, and in both [`versions`] of
//! HTTP: hyper speaks HTTP/1.1, and [`http2`] the other, which begins with a [`preface`].
//!
//! [`usage`] counts what each address uses of the shared budgets; trusted [`proxies`] tell the
//! addresses of their clients. A full port closes the [`link`] that has been idle the longest,
//! first of an address with many, but none that has one of its [`seats`]. Otherwise, a connection
//! may wait long for the [`head`] of its next request. A [`call`] ends if its client does not read.
//!
//! [`descriptors`] reserves open files for the log and the state. A port can have [`threads`] of its
//! own, which share its limits.

mod call;
mod closing;
pub mod descriptors;
mod head;
mod http2;
mod link;
mod preface;
mod proxies;
mod refusals;
mod seats;
#[cfg(test)]
mod tests;
mod threads;
mod usage;
mod versions;
mod windows;

use std::future::pending;
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use balsa_engine::platform;
use balsa_tls::Identity;
use http::header::CONNECTION;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Request, Response, Version};
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, interval, sleep, timeout};
use tokio_util::either::Either;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;

pub(crate) use self::call::Incoming;
use self::call::{Call, Outgoing};
use self::link::{Check, Connection, Link, Links};
use self::proxies::FORWARDED_FOR;
pub(crate) use self::proxies::Proxies;
pub(crate) use self::refusals::{AUDIT, Refusals};
pub(crate) use self::threads::Threads;
pub(crate) use self::usage::{Budgets, Charge, Full, OpenStream, Share, Usage};
pub(crate) use self::windows::Window;
use crate::socket::Socket;

/// Pause after an `accept` that failed, usually for want of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// A call or a connection that holds bytes and has made no progress for this long is ended.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval of warnings about a full port.
const WARN_INTERVAL: Duration = Duration::from_secs(60);
/// The minimum time for running calls on an outdated connection.
const TLS_GRACE: Duration = Duration::from_secs(10);
/// Time for the status of streams whose connection is closed.
const ENDING_TIMEOUT: Duration = Duration::from_secs(5);

/// HTTP/1.1 has no pings. Without these probes, the connection of a client that has vanished would
/// stay for hours, and a NAT would forget an idle connection without telling either end.
const TCP_KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(15))
    .with_retries(4);

static HANDSHAKES: Refusals = Refusals::per_second(5);

/// The head of each HTTP/1.1 request.
const HTTP1_HEAD_BYTES_MAX: usize = 16 * 1024;

/// How a port is served.
#[derive(Debug, Clone)]
pub(crate) struct Port {
    /// For the log.
    pub(crate) name: &'static str,
    /// Connections at once.
    pub(crate) connections_max: usize,
    /// Calls at once on one connection.
    pub(crate) calls_max: u32,
    /// Shared by all connections.
    pub(crate) budgets: Arc<Budgets>,
    /// The HTTP/2 flow-control window of one request.
    pub(crate) stream_window_bytes: u32,
    /// The HTTP/2 flow-control window of a connection.
    pub(crate) connection_window_bytes: u32,
    /// Interval and timeout of HTTP/2 pings.
    pub(crate) keepalive: Duration,
    /// Age at which a connection ends, a tenth more or less.
    pub(crate) age: Option<Duration>,
    /// Whether a connection with streams stays open beyond its age, until it has none.
    pub(crate) spares_streams: bool,
    /// Whether any client may be a proxy. Then stalled calls end alone, and connections of HTTP/1.1
    /// may be idle for long, also beyond their age.
    pub(crate) expects_proxies: bool,
    /// Those whose word on the addresses of their clients counts.
    pub(crate) trusted: Proxies,
    /// Time for running calls on a connection that ends.
    pub(crate) grace: Duration,
    /// Time for running calls after the shutdown signal.
    pub(crate) drain: Duration,
    /// Cancelled when the port stops.
    pub(crate) stopping: CancellationToken,
    /// Plaintext only, by default. If TLS is required, plaintext connections are still accepted, so
    /// that their clients get an error that explains it.
    pub(crate) tls: Identity,
    /// Where its connections are served.
    pub(crate) threads: Threads,
}

/// Answers the requests of a port.
pub(crate) trait Service: Send + Sync + 'static {
    /// Answers one request of a client with this `usage`.
    fn answer(
        &self,
        request: Request<Incoming>,
        usage: &Arc<Usage>,
    ) -> impl Future<Output = Response<Body>> + Send;
}

/// Where connections come from.
pub(crate) trait Listener: Send + Sync + 'static {
    /// A new connection.
    type Accepted: Send + 'static;
    /// A connection that is ready for requests.
    type Stream: AsyncRead + AsyncWrite + Unpin + Send + 'static;

    /// The next connection, and the address that it comes from.
    fn accept(&self) -> impl Future<Output = io::Result<(Self::Accepted, IpAddr)>> + Send;

    /// Makes a connection ready for requests.
    fn begin(
        accepted: Self::Accepted,
        tls: &Identity,
    ) -> impl Future<Output = io::Result<(Self::Stream, Connection)>> + Send;
}

impl Listener for TcpListener {
    /// It belongs to no runtime yet.
    type Accepted = std::net::TcpStream;
    type Stream = balsa_tls::Stream;

    async fn accept(&self) -> io::Result<(Self::Accepted, IpAddr)> {
        let (stream, from) = TcpListener::accept(self).await?;
        // Nagle's algorithm would hold back a reply for the acknowledgement of the one before.
        // These calls fail only if the connection is gone, which the first read finds out.
        let _ = stream.set_nodelay(true);
        let _ = SockRef::from(&stream).set_tcp_keepalive(&TCP_KEEPALIVE);
        Ok((stream.into_std()?, from.ip()))
    }

    async fn begin(
        stream: Self::Accepted,
        tls: &Identity,
    ) -> io::Result<(Self::Stream, Connection)> {
        let round_trip = platform::current().round_trip(stream.as_fd()).unwrap_or_default();
        let is_loopback = stream.peer_addr().is_ok_and(|it| it.ip().to_canonical().is_loopback());
        let (stream, certificate) = tls.accept(TcpStream::from_std(stream)?).await?;
        let encrypted = matches!(stream, Either::Right(_));
        let certificate = certificate.map(Arc::new);
        Ok((
            stream,
            Connection { encrypted, certificate, round_trip, is_loopback, is_local: false },
        ))
    }
}

impl Listener for Socket {
    type Accepted = UnixStream;
    type Stream = UnixStream;

    /// All connections to a socket count as from one address.
    async fn accept(&self) -> io::Result<(UnixStream, IpAddr)> {
        let (stream, _) = self.listener.accept().await?;
        Ok((stream, Ipv6Addr::UNSPECIFIED.into()))
    }

    async fn begin(stream: UnixStream, _: &Identity) -> io::Result<(UnixStream, Connection)> {
        Ok((stream, Connection { is_local: true, ..Connection::default() }))
    }
}

/// Serves `listener` until `shutdown`, then waits for running calls.
pub(crate) async fn serve<L: Listener>(
    listener: L,
    port: Port,
    service: impl Service,
    shutdown: impl Future<Output = ()>,
) {
    let service = Arc::new(service);
    let mut tasks = JoinSet::new();
    let mut open = Links::default();
    let mut checks = interval(usage::STARVED_AFTER);
    let mut checked_all = Instant::now();
    let mut warn_after = Instant::now();
    let mut shutdown = std::pin::pin!(shutdown);

    loop {
        tokio::select! {
            () = &mut shutdown => break,
            Some(_) = tasks.join_next() => {}
            _ = checks.tick() => {
                if checked_all.elapsed() >= STALL_TIMEOUT {
                    checked_all = Instant::now();
                    open.end_stalled(Check::Routine);
                } else if port.budgets.is_starved.swap(false, Ordering::Relaxed) {
                    open.end_stalled(Check::Starved);
                } else {
                    open.end_stalled(Check::FollowUp);
                }
                checks.reset();
            }
            // A connection that has made room keeps its descriptor until its thread has closed it.
            accepted = listener.accept(), if tasks.len() <= port.connections_max => match accepted {
                Ok((stream, from)) if let Some(link) = open.add(from, &port) => {
                    let serving = serve_connection::<L, _>(
                        (stream, from.to_canonical()),
                        port.clone(),
                        Arc::clone(&service),
                        Arc::clone(&link),
                    );
                    link.runs_on(port.threads.spawn(&mut tasks, serving));
                }
                Ok(_) if Instant::now() < warn_after => {}
                Ok(_) => {
                    warn_after = Instant::now() + WARN_INTERVAL;
                    let max = port.connections_max;
                    let port = port.name;
                    tracing::warn!(port, max, "connection refused: all others are in use");
                }
                Err(error) => {
                    tracing::warn!(%error, port = port.name, "cannot accept a connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
        }
    }

    drop(listener);
    port.stopping.cancel();
    let all = async { while tasks.join_next().await.is_some() {} };
    if timeout(port.drain, all).await.is_err() && !port.drain.is_zero() {
        tracing::warn!(port = port.name, connections = tasks.len(), "closed with calls on them");
    }
}

/// Serves one connection until it closes, reaches its age, or is outdated ([`Identity::outdated`]),
/// until its certificate is about to expire, or until the port stops. Then the client gets a
/// GOAWAY, and running calls may end.
async fn serve_connection<L: Listener, S: Service>(
    (accepted, from): (L::Accepted, IpAddr),
    port: Port,
    service: Arc<S>,
    link: Arc<Link>,
) {
    let outdated = port.tls.outdated();
    let begun = tokio::select! {
        begun = L::begin(accepted, &port.tls) => begun,
        () = port.stopping.cancelled() => return,
    };
    let (stream, connection) = match begun {
        Ok(begun) => begun,
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied && HANDSHAKES.may_log() => {
            let port = port.name;
            let why = error.to_string();
            return tracing::warn!(target: AUDIT, %from, port, why, "TLS handshake refused");
        }
        Err(error) => {
            tracing::debug!(%error, port = port.name, "a connection ended before its first call");
            return;
        }
    };

    // A client with a renewed certificate connects again in time.
    let valid_for = connection.certificate.as_ref().map(|certificate| {
        let left = certificate.expires.duration_since(SystemTime::now()).unwrap_or_default();
        left.checked_sub(TLS_GRACE).unwrap_or(left)
    });
    let usage = Usage::new(Arc::clone(&link), Some(from).filter(|_| !connection.is_local));
    link.connection.get_or_init(|| connection);
    let closing = &link.closing;
    let mut connection = std::pin::pin!(versions::serve(stream, from, &port, &service, &usage));

    let mut grace = port.grace;
    tokio::select! {
        () = connection.as_mut() => return,
        () = port.stopping.cancelled() => {}
        () = old_age(&port, &link) => {}
        () = closing.cancelled() => {}
        () = outdated.cancelled() => grace = grace.max(TLS_GRACE),
        () = after(valid_for) => grace = grace.max(TLS_GRACE),
    }

    closing.cancel();
    if timeout(grace, connection.as_mut()).await.is_err() {
        tracing::debug!(port = port.name, "a connection is closed with calls on it");
        if link.has_streams() {
            link.ending.cancel();
            let _ = timeout(ENDING_TIMEOUT, connection).await;
        }
    }
}

/// Begins a call on the connection with this `usage`.
fn answer<S: Service>(
    head: Parts,
    call: Arc<Call>,
    port: &Port,
    service: &Arc<S>,
    usage: &Arc<Usage>,
) -> impl Future<Output = Response<Outgoing>> + Unpin + use<S> {
    let service = Arc::clone(service);
    let link = &usage.link;
    let is_http1 = head.version < Version::HTTP_2;
    let request = Request::from_parts(head, Incoming(Arc::clone(&call)));
    let call = Some(call).filter(|_| port.expects_proxies && !is_http1);
    if let Some(call) = &call {
        link.calls.add(call);
    }
    link.use_now();
    link.is_http1.store(is_http1, Ordering::Relaxed);

    let usage = usage_of_client(usage, request.headers(), port);

    // Boxed, because this future is moved several times, and it is large.
    crate::boxed::boxed(move || async move {
        let mut response = service.answer(request, &usage).await;
        if is_http1 && usage.link.is_old.load(Ordering::Relaxed) {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response.map(|body| Outgoing::new(body, call))
    })
}

/// The usage that a request counts in: that of its connection, unless a trusted proxy has named
/// another client.
fn usage_of_client(usage: &Arc<Usage>, headers: &HeaderMap, port: &Port) -> Arc<Usage> {
    let Some(from) = usage.from.filter(|_| headers.contains_key(FORWARDED_FOR)) else {
        return Arc::clone(usage);
    };

    usage.link.is_shared.store(true, Ordering::Relaxed);
    let client = port.trusted.client(from, headers);
    if client == from { Arc::clone(usage) } else { usage.on_behalf_of(client) }
}

/// Completes when a connection should end because of its age. Clients that reconnect spread over
/// all nodes, including restarted ones.
async fn old_age(port: &Port, link: &Link) {
    // The jitter keeps clients from reconnecting at the same time.
    after(port.age.map(|age| age.mul_f64(rand::random_range(0.9..=1.1)))).await;
    link.is_old.store(true, Ordering::Relaxed);

    // HTTP/1.1 has no GOAWAY. Only a response can announce the end.
    let ends_by_itself = || port.expects_proxies && link.is_http1.load(Ordering::Relaxed);
    let is_spared = || if link.has_streams() { port.spares_streams } else { ends_by_itself() };
    while is_spared() {
        after(port.age.map(|age| age / 10)).await;
    }
}

/// Completes after this time, or never.
async fn after(time: Option<Duration>) {
    match time {
        Some(time) => sleep(time).await,
        None => pending().await,
    }
}
