//! The client that sends an effect to its target: HTTP/1.1, HTTP/2 and unary gRPC.
//!
//! A target is not trusted. An attempt has one deadline, from the DNS lookup to the last byte, and
//! headers, bodies and connections have limits. There are no redirects, proxies or decompression.
//! Secrets are blanked in all that an attempt returns.

mod answer;
mod connection;
mod connector;
mod endpoint;
mod secrets;
#[cfg(test)]
pub(crate) mod tests;

pub use self::endpoint::{Endpoint, Url};
pub use self::secrets::SECRET_BYTES_MIN;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use balsa_protocol::command as pb;
use bytes::Bytes;
use http_body_util::Full;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::{Instant, timeout_at};

use self::answer::Reading;
use self::connector::Connector;

/// The method of an effect that is a gRPC call.
const GRPC: &str = "GRPC";
/// The headers of an answer.
const HEAD_BYTES_MAX: u32 = 64 * 1024;
/// Load balancers usually forget an idle connection after 60 s or more.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// An error can quote the target.
const ERROR_CHARS_MAX: usize = 200;

/// How an attempt ends.
#[derive(Debug, PartialEq)]
pub(crate) enum Sent {
    Answered(pb::Response),
    /// There is no answer for the module, and another attempt would end the same.
    Unknown(String),
    Failed(Failure),
}

/// Why an effect needs another attempt.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Failure {
    pub(crate) why: String,
    /// There was no connection, so the cause is not this effect.
    pub(crate) is_unreachable: bool,
    /// The target says that it gets too many requests.
    pub(crate) is_rate_limited: bool,
    /// The delay that the target asks for.
    pub(crate) retry_after: Duration,
}

/// The connections to one target.
pub(crate) struct Client {
    pub(crate) target: pb::Target,
    pub(crate) endpoint: Arc<Endpoint>,
    /// That of the target, unless this node has too few files for it.
    pub(crate) in_flight_max: u32,
    http: legacy::Client<Connector, Full<Bytes>>,
    grpc: legacy::Client<Connector, Full<Bytes>>,
}

impl Client {
    pub(crate) fn new(target: pb::Target, endpoint: Arc<Endpoint>) -> Self {
        // Each of the two pools can have as many again that are still opening or closing.
        let in_flight_max =
            (target.max_in_flight as usize).min(endpoint.connections_max / 4).max(1);
        let pool = |is_grpc| {
            legacy::Client::builder(TokioExecutor::new())
                .pool_timer(TokioTimer::new())
                .pool_idle_timeout(IDLE_TIMEOUT)
                .pool_max_idle_per_host(in_flight_max)
                .http1_max_buf_size(HEAD_BYTES_MAX as usize)
                .http2_max_header_list_size(HEAD_BYTES_MAX)
                .http2_only(is_grpc)
                .build(Connector::new(&target, &endpoint, 2 * in_flight_max))
        };
        let (http, grpc) = (pool(false), pool(true));
        Self { target, endpoint, in_flight_max: in_flight_max as u32, http, grpc }
    }

    /// Makes one attempt.
    pub(crate) async fn send(&self, effect: &pb::Effect, traceparent: &str) -> Sent {
        let (mut sent, secrets) =
            (self.exchange(effect, traceparent).await, &self.endpoint.secrets);
        match &mut sent {
            Sent::Answered(response) => {
                response.body = secrets.blank(std::mem::take(&mut response.body).into()).into();
                for header in &mut response.headers {
                    header.value = secrets.blank_text(&header.value);
                }
            }
            Sent::Unknown(why) | Sent::Failed(Failure { why, .. }) => {
                let line = secrets.blank_text(why).replace(char::is_control, " ");
                *why = line.chars().take(ERROR_CHARS_MAX).collect();
            }
        }
        sent
    }

    async fn exchange(&self, effect: &pb::Effect, traceparent: &str) -> Sent {
        let timeout_ms = self.target.timeout_ms;
        let deadline = Instant::now() + Duration::from_millis(timeout_ms);
        let mut request = match self.endpoint.request(effect, traceparent, timeout_ms) {
            Ok(request) => request,
            Err(error) => return Sent::Unknown(format!("it is not a valid request: {error}")),
        };
        let (connection, is_grpc) = (capture_connection(&mut request), effect.method == GRPC);
        let pool = if is_grpc { &self.grpc } else { &self.http };
        let reading =
            Reading { target: &self.target, deadline, has_handler: !effect.handler.is_empty() };
        let why = match timeout_at(deadline, pool.request(request)).await {
            Ok(Ok(response)) if is_grpc => return reading.grpc(response).await,
            Ok(Ok(response)) => return reading.http(response).await,
            // How HTTP/1.1 fails depends on whether the server first answers or closes.
            Ok(Err(error)) if is_grpc && !error.is_connect() => {
                format!("{} (gRPC needs a target with HTTP/2)", cause(&error))
            }
            Ok(Err(error)) => cause(&error),
            Err(_) => {
                // HTTP/2 would go on using a connection whose other end is gone.
                connection.connection_metadata().iter().for_each(|used| used.poison());
                timed_out(timeout_ms)
            }
        };
        let is_unreachable = connection.connection_metadata().is_none();
        let what = if is_unreachable { "cannot connect" } else { "no answer" };
        Sent::Failed(Failure {
            why: format!("{what}: {why}"),
            is_unreachable,
            ..Failure::default()
        })
    }
}

fn timed_out(timeout_ms: u64) -> String {
    format!("timed out after {timeout_ms} ms")
}

/// The innermost error. The others only name layers of the client.
fn cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}
