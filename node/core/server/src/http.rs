//! The small HTTP/1.1 server for probes and Prometheus: `/livez`, `/readyz`, `/metrics`.
//!
//! It has its own port, which need not be reachable for clients. It shares the event loop with
//! everything else on purpose: `/livez` answers only if that loop runs.

use std::fmt::Write;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use balsa_protocol::limits::PROBE_CONNECTIONS_MAX;
use balsa_replica::readiness::{Check, Readiness};
use balsa_telemetry::metrics::Metrics;
use http::header::{CACHE_CONTROL, CONTENT_TYPE};
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use tokio::sync::watch;
use tonic::body::Body;

use crate::api::client_port;
use crate::transport::descriptors::connections;
use crate::transport::{Incoming, Port, Service, Threads, Usage};

/// A connection of this age ends after its current response. Scrapers reconnect.
const AGE: Duration = Duration::from_secs(60);
/// How long that response may take, if its client does not read it.
const GRACE: Duration = Duration::from_secs(15);
/// How long a probe waits for a client thread.
const THREAD_TIMEOUT: Duration = Duration::from_secs(10);

const ENDPOINTS: &str =
    "There is nothing here; the endpoints are /livez, /readyz, /readyz?verbose and /metrics.\n";
pub(crate) const TEXT: &str = "text/plain; charset=utf-8";
const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A line for each check, as in Kubernetes: `[+]log ok` or `[-]log failed: why`, and
/// `[!]log warns: why` if the node is ready nevertheless.
fn describe(readiness: &Readiness, verbose: bool) -> String {
    let mut text = String::new();
    for check in readiness.checks.iter().filter(|check| verbose || check.is_blocking()) {
        let name = check.name;
        let line = match &check.result {
            Ok(()) => writeln!(text, "[+]{name} ok"),
            Err(why) if check.needed => writeln!(text, "[-]{name} failed: {why}"),
            Err(why) => writeln!(text, "[!]{name} warns: {why}"),
        };
        line.expect("writing to a String cannot fail");
    }
    text.push_str(if readiness.is_ready() { "ok\n" } else { "not ready\n" });
    text
}

/// Probes and metrics.
pub(crate) struct Probes {
    /// Called for each `/livez`. An error says why the process should be restarted.
    pub(crate) liveness: Box<dyn Fn() -> Result<(), String> + Send + Sync>,
    /// Called for each `/readyz`.
    pub(crate) readiness: Box<dyn Fn() -> Readiness + Send + Sync>,
    /// Called before each `/metrics`, to set the gauges.
    pub(crate) gauges: Box<dyn Fn(&Metrics) + Send + Sync>,
    pub(crate) metrics: Arc<Metrics>,
}

/// The probes of a process: those of its node, once that is open.
pub(crate) struct Stages {
    pub(crate) opening: Probes,
    pub(crate) open: Arc<OnceLock<Probes>>,
    /// A node is neither alive nor ready while one of these hangs.
    pub(crate) clients: Threads,
}

pub(crate) fn port() -> Port {
    Port {
        name: "probes",
        connections_max: connections(8, PROBE_CONNECTIONS_MAX),
        age: Some(AGE),
        expects_proxies: false,
        grace: GRACE,
        drain: Duration::ZERO,
        ..client_port()
    }
}

impl Service for Stages {
    async fn answer(&self, request: Request<Incoming>, usage: &Arc<Usage>) -> Response<Body> {
        if matches!(request.uri().path(), "/livez" | "/readyz")
            && let Err(why) = self.clients.check(THREAD_TIMEOUT).await
        {
            return text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"), TEXT);
        }
        self.open.get().unwrap_or(&self.opening).answer(request, usage).await
    }
}

impl Service for Probes {
    async fn answer(&self, request: Request<Incoming>, _: &Arc<Usage>) -> Response<Body> {
        match request.uri().path() {
            "/livez" => self.live(),
            "/readyz" => self.ready(request.uri().query()),
            "/metrics" => self.scrape(),
            _ => text(StatusCode::NOT_FOUND, ENDPOINTS.into(), TEXT),
        }
    }
}

impl Probes {
    /// The probes of a node that is not open yet, for the reason in `doing`. It is alive however
    /// long that takes: a restart would only begin the work again.
    pub(crate) fn opening(doing: watch::Receiver<String>, metrics: Arc<Metrics>) -> Self {
        let check =
            move || Check { name: "open", result: Err(doing.borrow().clone()), needed: true };
        Self {
            liveness: Box::new(|| Ok(())),
            readiness: Box::new(move || Readiness { checks: vec![check()] }),
            gauges: Box::new(|_| ()),
            metrics,
        }
    }

    fn live(&self) -> Response<Body> {
        match (self.liveness)() {
            Ok(()) => text(StatusCode::OK, "ok\n".into(), TEXT),
            Err(why) => text(StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n"), TEXT),
        }
    }

    fn ready(&self, query: Option<&str>) -> Response<Body> {
        let verbose = query.is_some_and(|query| query.contains("verbose"));
        let readiness = (self.readiness)();
        let code =
            if readiness.is_ready() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        text(code, describe(&readiness, verbose), TEXT)
    }

    fn scrape(&self) -> Response<Body> {
        (self.gauges)(&self.metrics);
        text(StatusCode::OK, self.metrics.encode(), OPENMETRICS)
    }
}

pub(crate) fn text(code: StatusCode, text: String, content_type: &'static str) -> Response<Body> {
    let response = Response::builder().status(code);
    let response = response.header(CONTENT_TYPE, content_type).header(CACHE_CONTROL, "no-store");
    response.body(Body::new(Full::from(text))).expect("the headers are constants")
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::timeout;

    use super::*;
    use crate::transport;

    struct Server {
        addr: std::net::SocketAddr,
        well: Arc<AtomicBool>,
    }

    async fn server() -> Server {
        server_at(port()).await
    }

    async fn server_at(port: Port) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let well = Arc::new(AtomicBool::new(true));
        let readiness = {
            let well = Arc::clone(&well);
            Box::new(move || {
                let state = if well.load(Ordering::Relaxed) {
                    Ok(())
                } else {
                    Err("replays its log".to_owned())
                };
                let check = |name, result, needed| Check { name, result, needed };
                let clock = check("clock", Err("it is slow".to_owned()), false);
                Readiness {
                    checks: vec![check("log", Ok(()), true), check("state", state, true), clock],
                }
            })
        };
        let gauges = Box::new(|metrics: &Metrics| _ = metrics.raft_term.set(7));
        let liveness = {
            let well = Arc::clone(&well);
            Box::new(move || well.load(Ordering::Relaxed).then_some(()).ok_or("it hangs".into()))
        };
        let probes = Probes { liveness, readiness, gauges, metrics: Arc::new(Metrics::new()) };
        tokio::spawn(transport::serve(listener, port, probes, std::future::pending()));
        Server { addr, well }
    }

    impl Server {
        /// Status code and body of one request.
        async fn ask(&self, method: &str, path: &str) -> (u16, String) {
            let mut stream = TcpStream::connect(self.addr).await.unwrap();
            let request =
                format!("{method} {path} HTTP/1.1\r\nhost: balsa\r\nconnection: close\r\n\r\n");
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            let (head, body) = response.split_once("\r\n\r\n").unwrap();
            (head[9..12].parse().unwrap(), body.to_owned())
        }
    }

    #[tokio::test]
    async fn liveness_follows_its_check() {
        let server = server().await;
        assert_eq!(server.ask("GET", "/livez").await, (200, "ok\n".into()));
        server.well.store(false, Ordering::Relaxed);
        assert_eq!(server.ask("GET", "/livez").await, (503, "it hangs\n".into()));
    }

    #[tokio::test]
    async fn readiness_follows_the_checks_and_names_the_one_that_fails() {
        let (server, clock) = (server().await, "[!]clock warns: it is slow\n");
        assert_eq!(server.ask("GET", "/readyz").await, (200, "ok\n".into()));
        assert_eq!(
            server.ask("GET", "/readyz?verbose").await,
            (200, format!("[+]log ok\n[+]state ok\n{clock}ok\n"))
        );
        server.well.store(false, Ordering::Relaxed);
        let failed = "[-]state failed: replays its log\n";
        assert_eq!(server.ask("GET", "/readyz").await, (503, format!("{failed}not ready\n")));
        assert_eq!(
            server.ask("GET", "/readyz?verbose").await,
            (503, format!("[+]log ok\n{failed}{clock}not ready\n"))
        );
    }

    #[tokio::test]
    async fn a_scrape_sets_the_gauges_first() {
        let (code, body) = server().await.ask("GET", "/metrics").await;
        assert_eq!(code, 200);
        assert!(body.contains("\nbalsa_raft_term 7\n"), "{body}");
        assert!(body.ends_with("# EOF\n"));
    }

    #[tokio::test]
    async fn a_full_port_still_serves_probes() {
        let server = server_at(Port { connections_max: 4, ..port() }).await;
        let crowd = (0..4).map(async |_| {
            let mut stream = TcpStream::connect(server.addr).await.unwrap();
            // Until the unread answers fill all buffers.
            let write = async {
                while stream
                    .write_all(b"GET /metrics HTTP/1.1\r\nhost: balsa\r\n\r\n")
                    .await
                    .is_ok()
                {}
            };
            let _ = timeout(Duration::from_millis(500), write).await;
            stream
        });
        let _crowd = futures::future::join_all(crowd).await;
        let asked = timeout(Duration::from_secs(20), server.ask("GET", "/livez")).await;
        assert_eq!(asked.unwrap(), (200, "ok\n".into()));
    }

    #[tokio::test]
    async fn an_old_connection_ends_between_two_responses() {
        let age = Some(Duration::from_millis(200));
        let server = server_at(Port { age, ..port() }).await;
        let mut stream = TcpStream::connect(server.addr).await.unwrap();
        stream.write_all(b"GET /livez HTTP/1.1\r\nhost: balsa\r\n\r\n").await.unwrap();
        let mut answer = String::new();
        timeout(Duration::from_secs(20), stream.read_to_string(&mut answer))
            .await
            .unwrap()
            .unwrap();
        assert!(answer.starts_with("HTTP/1.1 200") && answer.ends_with("ok\n"), "{answer}");
    }

    #[tokio::test]
    async fn unknown_paths_return_the_list_of_endpoints() {
        let server = server().await;
        assert_eq!(server.ask("GET", "/").await, (404, ENDPOINTS.into()));
        assert_eq!(server.ask("HEAD", "/livez").await, (200, String::new()));
    }
}
