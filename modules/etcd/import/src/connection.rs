//! gRPC calls to one server.
//!
//! Balsa's own client does not fit: it pings more often than etcd allows, and retries its errors.

use std::cell::RefCell;
use std::fmt;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use balsa_protocol::{DOMAIN, anonymous};
use balsa_tls::{ClientTls, HandshakeError};
use futures::Stream;
use prost::Message;
use tokio::time::{Instant, sleep, timeout};
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::AsciiMetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;
use tonic_types::{ErrorInfo, StatusExt};

use crate::proto::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};

/// Bounds this program's memory. A larger answer fails with OUT_OF_RANGE before it is read.
pub(crate) const ANSWER_BYTES_MAX: usize = 16 << 20;
/// `h2` closes a connection that has more than one small unread frame for each 512 bytes of this
/// window. With the default window, a watch could fall behind by only 10 000 events.
const WINDOW_BYTES: u32 = 1 << 30;
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const NO_USER: &str = "user name is empty";

/// A kind of server, and its methods that are like etcd's Range and Watch.
#[derive(Clone, Copy)]
pub(crate) struct Server {
    name: &'static str,
    pub(crate) range: &'static str,
    pub(crate) watch: &'static str,
}

pub(crate) const ETCD: Server =
    Server { name: "etcd", range: "/etcdserverpb.KV/Range", watch: "/etcdserverpb.Watch/Watch" };
pub(crate) const BALSA: Server = Server { name: "Balsa", ..ETCD };
/// Balsa during an import.
pub(crate) const IMPORTING: Server = Server {
    name: "Balsa",
    range: "/etcd.v1.Import/ReadRange",
    watch: "/etcd.v1.Import/ReadEvents",
};

pub(crate) struct Connection {
    pub(crate) server: Server,
    /// How its flags begin: `from` or `to`.
    side: &'static str,
    /// For messages: `etcd at HOST:PORT`.
    pub(crate) name: String,
    /// With its scheme.
    pub(crate) url: String,
    pub(crate) tls: ClientTls,
    pub(crate) login: Option<AuthenticateRequest>,
    token: RefCell<Option<AsciiMetadataValue>>,
    grpc: Grpc<Channel>,
    timeout: Duration,
}

/// A call that has failed.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: Code,
    pub(crate) cause: Cause,
    text: String,
}

/// What the code of a [`Failure`] does not tell.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The server has answered the TLS handshake with an alert.
    TlsRefusal,
    /// Balsa's store serves no clients, because an import is not complete.
    Importing,
    Other,
}

impl Cause {
    fn of_connection(error: &(dyn std::error::Error + 'static)) -> Self {
        match HandshakeError::behind(error) {
            Some(HandshakeError::Refused(_)) => Self::TlsRefusal,
            _ => Self::Other,
        }
    }

    fn of_status(status: &Status) -> Self {
        // A module's own error has the index of the state, and no reason of the node. The store
        // has no other cause to be unavailable.
        let is_of_module =
            status.metadata().contains_key("balsa-index") && node_info(status).is_none();
        if is_of_module && status.code() == Code::Unavailable {
            return Self::Importing;
        }
        Self::of_connection(status)
    }
}

/// The reason of an error of a Balsa node itself.
fn node_info(status: &Status) -> Option<ErrorInfo> {
    status.get_details_error_info().filter(|info| info.domain == DOMAIN)
}

fn refuses_anonymous_caller(status: &Status) -> bool {
    node_info(status).is_some_and(|info| {
        let has_fact = info.metadata.contains_key(anonymous::FACT);
        anonymous::is_refused(&info.reason, has_fact)
    })
}

impl Failure {
    /// Only for the words of etcd, which Balsa repeats. Many errors of etcd share a code.
    pub(crate) fn says(&self, words: &str) -> bool {
        self.text.contains(words)
    }

    pub(crate) fn is_denial(&self) -> bool {
        matches!(self.code, Code::Unauthenticated | Code::PermissionDenied) || self.says(NO_USER)
    }

    fn needs_new_token(&self) -> bool {
        self.says("invalid auth token") || self.says("revision of auth store is old")
    }

    fn may_pass(&self) -> bool {
        matches!(self.code, Code::Unavailable | Code::Unknown)
            || self.text.ends_with("too many requests")
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Failure {}

impl Connection {
    /// Uses TLS if `url` says so, or if `tls` names a file.
    pub(crate) async fn open(
        server: Server,
        side: &'static str,
        url: &str,
        tls: ClientTls,
        login: Option<AuthenticateRequest>,
        timeout: Duration,
    ) -> Result<Self> {
        let has_files = tls.ca.is_some() || tls.cert.is_some();
        let default = if has_files { "https" } else { "http" };
        let (scheme, address) = url.split_once("://").unwrap_or((default, url));
        // The connector adds TLS.
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .ok()
            .filter(|parsed| parsed.uri().port().is_some() && ["http", "https"].contains(&scheme))
            .with_context(|| format!("'{url}' is not one HOST:PORT or https://HOST:PORT"))?
            .initial_connection_window_size(WINDOW_BYTES)
            .connect_timeout(timeout);
        let channel = if scheme == "https" {
            tls.check()?;
            endpoint.connect_with_connector(tls.clone()).await
        } else {
            ensure!(!has_files, "certificates need TLS: use https://{address}");
            endpoint.connect().await
        };
        let name = format!("{} at {url}", server.name);
        let channel = channel.map_err(|error| {
            let cause = Cause::of_connection(&error);
            let text = format!("cannot connect to {name}: {}", anyhow!(error).root_cause());
            Failure { code: Code::Unavailable, cause, text }
        })?;
        let grpc = Grpc::new(channel).max_decoding_message_size(ANSWER_BYTES_MAX);
        let (url, token) = (format!("{scheme}://{address}"), RefCell::default());
        let connection = Self { server, side, name, url, tls, login, token, grpc, timeout };
        connection.log_in().await?;
        Ok(connection)
    }

    /// Connects to the same server without a certificate and a password.
    pub(crate) async fn anonymous(&self) -> Result<Self> {
        let tls = ClientTls { ca: self.tls.ca.clone(), ..Default::default() };
        Self::open(self.server, self.side, &self.url, tls, None, self.timeout).await
    }

    /// Gets a new token, if there is a password and the server has users.
    pub(crate) async fn log_in(&self) -> Result<(), Failure> {
        let Some(login) = &self.login else { return Ok(()) };
        let begun = Instant::now();
        let AuthenticateResponse { token, .. } = loop {
            let request = Request::new(login.clone());
            match self.attempt("/etcdserverpb.Auth/Authenticate", request).await {
                Err(failure) if failure.says("authentication is not enabled") => return Ok(()),
                Err(failure) if failure.may_pass() && begun.elapsed() < self.timeout => {
                    sleep(RETRY_PAUSE).await;
                }
                answer => break answer?,
            }
        };
        let text = format!("{} has sent a token that no header can carry", self.name);
        let token = token.parse().map_err(|_| Failure {
            code: Code::Internal,
            cause: Cause::Other,
            text,
        })?;
        self.token.replace(Some(token));
        Ok(())
    }

    /// Calls a method that can be repeated. It is, for example during an election.
    pub(crate) async fn call<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl Message + Clone + 'static,
    ) -> Result<A, Failure> {
        self.call_until(path, request, |_| false).await
    }

    /// Calls a method that can be repeated, but returns at once if a failure `is_final`.
    pub(crate) async fn call_until<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: impl Message + Clone + 'static,
        is_final: impl Fn(&Failure) -> bool,
    ) -> Result<A, Failure> {
        let begun = Instant::now();
        loop {
            match self.attempt(path, self.with_token(request.clone())).await {
                Err(failure) if failure.needs_new_token() && begun.elapsed() < self.timeout => {
                    sleep(RETRY_PAUSE).await;
                    self.log_in().await?;
                }
                Err(failure) if is_final(&failure) => return Err(failure),
                Err(failure) if failure.may_pass() && begun.elapsed() < self.timeout => {
                    sleep(RETRY_PAUSE).await;
                }
                answer => return answer,
            }
        }
    }

    async fn attempt<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        request: Request<impl Message + 'static>,
    ) -> Result<A, Failure> {
        let path = PathAndQuery::from_static(path);
        let call = async { self.ready().await?.unary(request, path, ProstCodec::new()).await };
        Ok(self.in_time(call).await?.into_inner())
    }

    fn with_token<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(token) = self.token.borrow().clone() {
            request.metadata_mut().insert("token", token);
        }
        request
    }

    /// The stream stays open until `requests` end, even if its answers are dropped.
    pub(crate) async fn stream<A: Message + Default + 'static>(
        &self,
        path: &'static str,
        requests: impl Stream<Item: Message + 'static> + Send + 'static,
    ) -> Result<Streaming<A>, Failure> {
        let requests = self.with_token(requests);
        let path = PathAndQuery::from_static(path);
        let open = async { self.ready().await?.streaming(requests, path, ProstCodec::new()).await };
        Ok(self.in_time(open).await?.into_inner())
    }

    /// Waits for an answer of this server.
    pub(crate) async fn in_time<T>(
        &self,
        answer: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Failure> {
        let late = |_| Err(Status::deadline_exceeded("no answer within --timeout"));
        timeout(self.timeout, answer).await.unwrap_or_else(late).map_err(|status| Failure {
            code: status.code(),
            cause: Cause::of_status(&status),
            text: format!("{}: {}", self.name, self.explain(&status)),
        })
    }

    /// The message of an error, with a remedy.
    fn explain(&self, status: &Status) -> String {
        let (side, message) = (self.side, status.message());
        if std::error::Error::source(status).is_some() {
            format!("{message}; does it run, and does it need https://?")
        } else if message.ends_with("permission denied") && self.server.name == BALSA.name {
            let right = if side == "to" { "readwrite" } else { "read" };
            format!(
                "{message}; the caller (--{side}-user or --{side}-cert) needs an [[allow]]. With \
                 config.rights, that must give it a `role` with `{right} *`"
            )
        } else if message.ends_with(NO_USER) || refuses_anonymous_caller(status) {
            // Balsa's own remedy is a rule, which would open the store to all.
            format!("{NO_USER}: pass --{side}-user or --{side}-cert")
        } else {
            message.to_owned()
        }
    }

    async fn ready(&self) -> Result<Grpc<Channel>, Status> {
        let mut grpc = self.grpc.clone();
        grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
        Ok(grpc)
    }
}
