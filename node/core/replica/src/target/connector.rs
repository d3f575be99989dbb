//! Opens a limited number of connections to one target: DNS, TCP, its proxy and TLS.

use std::error::Error;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use balsa_protocol::command as pb;
use balsa_tls::Stream;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::client::legacy::connect::dns::Name;
use hyper_util::rt::TokioIo;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::timeout;
use tower::{BoxError, Service};

use super::connection::Connection;
use super::{Endpoint, cause, timed_out};

/// Connections that are opened within this time share a lookup.
const LOOKUP_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Connector {
    tcp: HttpConnector<Resolver>,
    endpoint: Arc<Endpoint>,
    timeout_ms: u64,
    permits: Arc<Semaphore>,
}

impl Connector {
    pub(super) fn new(target: &pb::Target, endpoint: &Arc<Endpoint>, connections: usize) -> Self {
        let mut tcp = HttpConnector::new_with_resolver(endpoint.resolver.clone());
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        // It is divided among the addresses, so one that is silent does not hide the others.
        tcp.set_connect_timeout(Some(Duration::from_millis(target.timeout_ms)));
        let permits = Arc::new(Semaphore::new(connections));
        Self { tcp, endpoint: Arc::clone(endpoint), timeout_ms: target.timeout_ms, permits }
    }

    async fn connect(mut self, uri: Uri) -> Result<TokioIo<Connection>, BoxError> {
        let time = Duration::from_millis(self.timeout_ms);
        let connect = async {
            let permit = self.permits.acquire_owned().await?;
            let stream = match &self.endpoint.proxy {
                Some(proxy) => {
                    let failed = |error: &dyn Error| format!("the proxy: {}", cause(error));
                    let stream = self.tcp.call(proxy.url.0.clone()).await;
                    let mut stream = stream.map_err(|error| failed(&error))?.into_inner();
                    proxy.tunnel(&mut stream, &uri).await.map_err(|error| failed(&*error))?;
                    stream
                }
                None => self.tcp.call(uri.clone()).await?.into_inner(),
            };
            let stream = match &self.endpoint.tls {
                Some(tls) => tls.connect(uri.host().unwrap_or_default(), stream).await?,
                None => (Stream::Left(stream), false),
            };
            Ok(TokioIo::new(Connection::new(stream, time, permit)))
        };
        // The pool goes on connecting after its request has got another connection.
        timeout(time, connect).await.map_err(|_| timed_out(self.timeout_ms))?
    }
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Self::Response, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().connect(uri))
    }
}

type Addresses = std::vec::IntoIter<SocketAddr>;
type Lookup = (Instant, Result<Addresses, String>);

/// Looks up the host of one target or its proxy, once at a time: a lookup takes a thread, and
/// cannot be cancelled.
#[derive(Clone, Default)]
pub(super) struct Resolver(Arc<Mutex<Option<Lookup>>>);

impl Resolver {
    async fn resolve(self, host: Name) -> Result<Addresses, BoxError> {
        let mut last = self.0.lock_owned().await;
        if let Some((_, found)) = last.as_ref().filter(|(at, _)| at.elapsed() < LOOKUP_AGE_MAX) {
            return Ok(found.clone()?);
        }
        let lookup = tokio::task::spawn_blocking(move || {
            let found = (host.as_str(), 0).to_socket_addrs().map_err(|error| error.to_string());
            *last = Some((Instant::now(), found.clone()));
            found
        });
        Ok(lookup.await??)
    }
}

impl Service<Name> for Resolver {
    type Response = Addresses;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Addresses, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, host: Name) -> Self::Future {
        Box::pin(self.clone().resolve(host))
    }
}
