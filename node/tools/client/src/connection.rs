//! Connections to the nodes, and the node for the next attempt.
//!
//! Connections are made before a call is sent, so a failure to connect proves that the call was not
//! run. A connection that failed is replaced. Calls that need a connection at the same time wait
//! for the same one.
//!
//! The file with the token is read for each attempt, because Kubernetes replaces tokens before they
//! expire.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use balsa_protocol::limits::RESPONSES_WINDOW_BYTES;
use balsa_protocol::liveness::{Keepalive, USER_AGENT, Watched};
use balsa_protocol::socket::Address;
use futures::future::{BoxFuture, FutureExt, Shared, WeakShared};
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tonic::metadata::AsciiMetadataValue;
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{self, Channel};
use tonic::{Request, Status};
use tower::ServiceExt;

use super::failure::{Failure, is_answer};
use super::{Endpoint, Error, Options};

/// Time to make a connection.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_millis(1500);

/// HTTP/2 keepalive: detects a node that failed without closing its connections.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The timeout of a ping, for calls with this `timeout`. On a slow line a ping waits behind an
/// upload, and a proxy sends no sign of life meanwhile. If the ping fails, there must be time left
/// for other nodes.
pub(super) fn keepalive_timeout(timeout: Duration) -> Duration {
    (timeout / 5).clamp(Duration::from_secs(2), Duration::from_secs(20))
}

/// Connections by address, and the next address.
#[derive(Debug)]
pub(super) struct Connections {
    options: Arc<Options>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Index in `endpoints` of the preferred one, which is used until it fails.
    at: usize,
    /// The leader's address from a NOT_LEADER error, for the next attempt only.
    leader: Option<Endpoint>,
    channels: BTreeMap<Endpoint, Channel>,
    /// Weak, so that an attempt ends when no call waits for it.
    dials: BTreeMap<Endpoint, WeakShared<Dial>>,
    ever_connected: bool,
    /// Also true if TLS failed.
    ever_answered: bool,
}

/// An attempt to connect.
type Dial = BoxFuture<'static, Result<Channel, Arc<transport::Error>>>;

/// A connection to a node.
pub(super) type Connection = InterceptedService<Channel, Authorization>;

/// Adds the caller's token to each request, if there is one.
#[derive(Debug, Clone)]
pub(super) struct Authorization(Option<AsciiMetadataValue>);

impl Interceptor for Authorization {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(value) = &self.0 {
            request.metadata_mut().insert("authorization", value.clone());
        }
        Ok(request)
    }
}

impl Connections {
    pub(super) fn new(options: Arc<Options>) -> Self {
        Self { options, state: Mutex::default() }
    }

    /// New connections, whose preferred node is the one after this one's.
    pub(super) fn after_preferred(&self) -> Self {
        let State { at, ever_connected, ever_answered, .. } = *self.state.lock();
        let at = (at + 1) % self.options.endpoints.len();
        let state = State { at, ever_connected, ever_answered, ..State::default() };
        Self { options: Arc::clone(&self.options), state: Mutex::new(state) }
    }

    /// The node for the next attempt. After a successful call, this is the one that answered.
    pub(super) fn next(&self) -> Endpoint {
        let state = self.state.lock();
        state.leader.as_ref().unwrap_or(&self.options.endpoints[state.at]).clone()
    }

    /// After `failed` could not serve, the next node is the leader it named, or the next in the
    /// list.
    pub(super) fn advance(&self, failed: &Endpoint, leader: Option<Endpoint>) {
        let (mut state, endpoints) = (self.state.lock(), &self.options.endpoints);
        let hinted = state.leader.take();
        if hinted.is_none() && endpoints[state.at] == *failed {
            state.at = (state.at + 1) % endpoints.len();
        }
        let leader = leader.map(|leader| leader.named_by(failed));
        let may_have_token =
            |leader: &Endpoint| self.options.token.is_none() || leader.is_private();
        state.leader = leader.filter(|leader| leader != failed && may_have_token(leader));
    }

    /// The connection to `endpoint`, which is made if there is none.
    pub(super) async fn connect(
        &self,
        endpoint: &Endpoint,
        timeout: Duration,
    ) -> Result<Connection, Failure> {
        let local = |error| Failure::local(endpoint.clone(), error);
        let authorization = Authorization(self.token(endpoint).map_err(local)?);
        let known = self.state.lock().channels.get(endpoint).cloned();
        let channel = match known {
            Some(channel) => channel,
            None => self.open(endpoint, timeout).await?,
        };
        Ok(InterceptedService::new(channel, authorization))
    }

    /// `Bearer TOKEN`. Fails if others on the network could read it.
    pub(super) fn token(&self, endpoint: &Endpoint) -> Result<Option<AsciiMetadataValue>, Error> {
        let Some(path) = &self.options.token else { return Ok(None) };
        if !endpoint.is_private() {
            return Err(Error::TokenWithoutTls(endpoint.clone()));
        }
        let unreadable = |error| Error::Token { path: path.clone(), error };
        let token = balsa_protocol::text::read(path).map_err(unreadable)?;
        let value = AsciiMetadataValue::try_from(format!("Bearer {}", token.trim()));
        let why = "it must have only the token, on one line";
        let mut value = value.map_err(|_| unreadable(io::Error::other(why)))?;
        value.set_sensitive(true);
        Ok(Some(value))
    }

    async fn open(&self, endpoint: &Endpoint, timeout: Duration) -> Result<Channel, Failure> {
        if matches!(endpoint, Endpoint::Tls(_)) {
            let local = |error| Failure::local(endpoint.clone(), Error::Certificates(error));
            self.options.tls.check().map_err(local)?;
        }
        let made = tokio::time::timeout(timeout, self.join_dial(endpoint)).await;
        let made = made.map_err(|late| Failure::not_connected(endpoint.clone(), &late))?;
        let mut state = self.state.lock();
        state.ever_answered |= made.as_ref().map_or_else(|error| is_answer(error), |_| true);
        let channel = made.map_err(|error| Failure::not_connected(endpoint.clone(), &*error))?;
        state.ever_connected = true;
        state.channels.insert(endpoint.clone(), channel.clone());
        Ok(channel)
    }

    /// The current attempt to connect to `endpoint`, or a new one. With a lookup and a handshake
    /// for each of many calls, all of them could be too late.
    fn join_dial(&self, endpoint: &Endpoint) -> Shared<Dial> {
        let dials = &mut self.state.lock().dials;
        let known = dials.get(endpoint).and_then(WeakShared::upgrade);
        known.filter(|known| known.peek().is_none()).unwrap_or_else(|| {
            let (to, options) = (endpoint.clone(), Arc::clone(&self.options));
            let new = async move { dial(&to, &options).await.map_err(Arc::new) }.boxed().shared();
            dials.insert(endpoint.clone(), new.downgrade().expect("it has not been polled"));
            new
        })
    }

    /// Closes the connection to `endpoint`.
    pub(super) fn forget(&self, endpoint: &Endpoint) {
        self.state.lock().channels.remove(endpoint);
    }

    /// Whether a node has ever accepted a connection.
    pub(super) fn ever_connected(&self) -> bool {
        self.state.lock().ever_connected
    }

    /// Whether a server has ever answered, if only to fail the TLS handshake.
    pub(super) fn ever_answered(&self) -> bool {
        self.state.lock().ever_answered
    }
}

async fn dial(endpoint: &Endpoint, options: &Options) -> Result<Channel, transport::Error> {
    // Keeps the socket's directory open until the connection is made.
    let address;
    let uri = match endpoint {
        // TLS is added below.
        Endpoint::Port(address) | Endpoint::Tls(address) => format!("http://{address}"),
        Endpoint::Socket(path) => {
            address = Address::of(path);
            let path = address.as_ref().map_or(&**path, |address| address.path());
            format!("unix:{}", path.display())
        }
    };
    let server = transport::Endpoint::from_shared(uri)?
        .connect_timeout(CONNECT_TIMEOUT)
        .initial_connection_window_size(RESPONSES_WINDOW_BYTES)
        .user_agent(format!("{USER_AGENT}{}", env!("CARGO_PKG_VERSION")))?;

    let timeout = keepalive_timeout(options.timeout);
    let keepalive = Keepalive { interval: KEEPALIVE_INTERVAL, timeout };
    let server = keepalive.pings(server);
    match endpoint {
        Endpoint::Tls(_) => {
            let connector = options.tls.clone().map_response(move |it| watch(keepalive, it));
            server.connect_with_connector(connector).await
        }
        Endpoint::Port(_) => {
            let connector = tcp_connector().map_response(move |it| watch(keepalive, it));
            server.connect_with_connector(connector).await
        }
        // No ping waits long on a local socket, so hyper's own timeout will do.
        Endpoint::Socket(_) => server.keep_alive_timeout(timeout).connect().await,
    }
}

fn watch<S>(keepalive: Keepalive, stream: TokioIo<S>) -> TokioIo<Watched<S>> {
    TokioIo::new(keepalive.watch(stream.into_inner()))
}

/// Each address of a name gets a part of the timeout.
fn tcp_connector() -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    connector.set_connect_timeout(Some(CONNECT_TIMEOUT));
    connector
}
