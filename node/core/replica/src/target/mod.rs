//! The client that sends an effect to its target: HTTP/1.1, HTTP/2 and unary gRPC.
//!
//! A target is not trusted. An attempt has one deadline, from the DNS lookup to the last byte, and
//! headers, bodies and connections have limits. There are no redirects.
//! Secrets are blanked in all that an attempt returns.

mod answer;
mod connection;
mod connector;
mod endpoint;
mod inflate;
mod oauth2;
mod proxy;
mod secrets;
mod signature;
#[cfg(test)]
pub(crate) mod tests;

pub use self::endpoint::{Endpoint, Options, Url};
pub use self::oauth2::OAuth2;
pub use self::proxy::Proxy;
pub use self::secrets::SECRET_BYTES_MIN;
pub use self::signature::SigningKey;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use balsa_protocol::command as pb;
use bytes::Bytes;
use futures::future::OptionFuture;
use http_body_util::Full;
use hyper_util::client::legacy;
use hyper_util::client::legacy::connect::capture_connection;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use tokio::time::{Instant, timeout_at};

use self::answer::Reading;
use self::connection::{AGE_MAX, FAILING_AGE_MAX, retire_if_old};
use self::connector::Connector;
use self::oauth2::{Token, Tokens};

/// The method of an effect that is a gRPC call.
const GRPC: &str = "GRPC";
/// The headers of an answer.
const HEAD_BYTES_MAX: u32 = 64 * 1024;
/// Their number in HTTP/1.1, for which hyper reserves memory with each answer.
const HEADERS_MAX: usize = 1000;
/// Load balancers usually forget an idle connection after 60 s or more.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// An error can quote the target.
const ERROR_CHARS_MAX: usize = 200;
/// What operators see of a body.
const EXCERPT_BYTES_MAX: usize = 500;

/// How an attempt ends.
#[derive(Debug, PartialEq)]
pub(crate) enum Sent {
    /// If the target says that it gets too many requests, with the delay that it asks for.
    Answered(pb::Response, Option<Duration>),
    /// There is no answer for the module, and another attempt would end the same.
    Unknown(String),
    Failed(Failure),
}

/// Why an effect needs another attempt.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Failure {
    pub(crate) why: String,
    /// The start of the target's explanation. It can have clients' data, so no log line shows it.
    pub(crate) excerpt: String,
    /// There was no connection, so the cause is not this effect.
    pub(crate) is_unreachable: bool,
    /// The target refuses the credentials.
    pub(crate) is_unauthenticated: bool,
    /// The target says that it gets too many requests.
    pub(crate) is_rate_limited: bool,
    /// The delay that the target asks for.
    pub(crate) retry_after: Duration,
}

/// The connections to one target.
pub(crate) struct Client {
    pub(crate) target: pb::Target,
    pub(crate) endpoint: Arc<Endpoint>,
    /// The `max_in_flight` of the target, unless this node has too few files for it.
    pub(crate) in_flight_max: u32,
    /// Of a connection that works.
    age_max: Duration,
    tokens: Option<Arc<Tokens>>,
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
                .http1_max_headers(HEADERS_MAX)
                .http2_max_header_list_size(HEAD_BYTES_MAX)
                .http2_only(is_grpc)
                .build(Connector::new(&target, &endpoint, 2 * in_flight_max))
        };
        let (http, grpc) = (pool(false), pool(true));
        let tokens = Tokens::new(&endpoint, target.timeout_ms);
        Self {
            target,
            endpoint,
            tokens,
            in_flight_max: in_flight_max as u32,
            age_max: AGE_MAX,
            http,
            grpc,
        }
    }

    /// How many attempts may be under way now. Those that wait for a token all leave when it comes,
    /// which would exceed a rate.
    pub(crate) fn in_flight_allowed(&self) -> u32 {
        let waits = self.endpoint.options.max_per_minute.is_some()
            && self.tokens.as_ref().is_some_and(|tokens| !tokens.has_usable());
        if waits { 1 } else { self.in_flight_max }
    }

    /// Makes one attempt.
    pub(crate) async fn send(&self, effect: &pb::Effect, traceparent: &str) -> Sent {
        let (mut sent, token) = self.authorized(effect, traceparent).await;
        let secrets = token.as_ref().map_or(&self.endpoint.secrets, |token| &token.secrets);
        match &mut sent {
            Sent::Answered(response, _) => {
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
        match &mut sent {
            Sent::Answered(it, _) if effect.handler.is_empty() => {
                it.body = excerpt(&it.body).into()
            }
            Sent::Failed(it) => it.excerpt = excerpt(secrets.blank_text(&it.excerpt).as_bytes()),
            _ => {}
        }
        sent
    }

    /// The exchange, with an access token if the target needs one.
    async fn authorized(
        &self,
        effect: &pb::Effect,
        traceparent: &str,
    ) -> (Sent, Option<Arc<Token>>) {
        let deadline = self.deadline();
        let token =
            match OptionFuture::from(self.tokens.as_ref().map(Tokens::get)).await.transpose() {
                Ok(token) => token,
                Err(failure) => return (Sent::Failed(failure), None),
            };
        let sent = self.exchange(effect, traceparent, token.as_deref(), deadline).await;
        if let (Some(tokens), Some(token)) = (&self.tokens, &token) {
            tokens.note(token, &sent);
        }
        (sent, token)
    }

    fn deadline(&self) -> Instant {
        Instant::now() + Duration::from_millis(self.target.timeout_ms)
    }

    async fn exchange(
        &self,
        effect: &pb::Effect,
        traceparent: &str,
        token: Option<&Token>,
        deadline: Instant,
    ) -> Sent {
        let timeout_ms = self.target.timeout_ms;
        let mut request = match self.endpoint.request(effect, traceparent, timeout_ms) {
            Ok(request) => request,
            Err(error) => return Sent::Unknown(format!("it is not a valid request: {error}")),
        };
        if let Some(token) = token {
            request.headers_mut().insert(http::header::AUTHORIZATION, token.header.clone());
        }
        let (connection, is_grpc) = (capture_connection(&mut request), effect.method == GRPC);
        let pool = if is_grpc { &self.grpc } else { &self.http };
        let reading = Reading {
            target: &self.target,
            options: &self.endpoint.options,
            deadline,
            has_handler: !effect.handler.is_empty(),
        };
        let retire = |age_max| {
            connection.connection_metadata().iter().for_each(|it| retire_if_old(it, age_max));
        };
        let why = match timeout_at(deadline, pool.request(request)).await {
            Ok(Ok(response)) => {
                // Before the body ends, since the pool then passes the connection on.
                retire(self.age_max);
                let sent = if is_grpc {
                    reading.grpc(response).await
                } else {
                    reading.http(response).await
                };
                if matches!(sent, Sent::Failed(_)) {
                    retire(FAILING_AGE_MAX);
                }
                return sent;
            }
            Ok(Err(error)) if !error.is_connect() && has_unusable_headers(&error) => {
                return Sent::Unknown("the answer's headers are too large, or not valid".into());
            }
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
        retire(FAILING_AGE_MAX);
        let is_unreachable = connection.connection_metadata().is_none();
        let what = if is_unreachable { "cannot connect" } else { "no answer" };
        Sent::Failed(Failure {
            why: format!("{what}: {why}"),
            is_unreachable,
            ..Failure::default()
        })
    }
}

/// The start of a body, as one line of text.
pub(crate) fn excerpt(body: &[u8]) -> String {
    let start = String::from_utf8_lossy(&body[..body.len().min(8 * EXCERPT_BYTES_MAX)]);
    let line = start.split_whitespace().collect::<Vec<_>>().join(" ");
    match line.len() {
        ..=EXCERPT_BYTES_MAX => line,
        _ => format!("{}...", &line[..line.floor_char_boundary(EXCERPT_BYTES_MAX - 3)]),
    }
}

/// Whether the target has answered, and this side has refused the headers.
fn has_unusable_headers(error: &(dyn Error + 'static)) -> bool {
    let is_refused = |it: &h2::Error| {
        it.is_library() && it.is_reset() && it.reason() == Some(h2::Reason::PROTOCOL_ERROR)
    };
    error.downcast_ref().is_some_and(hyper::Error::is_parse_too_large)
        || error.downcast_ref().is_some_and(is_refused)
        || error.source().is_some_and(has_unusable_headers)
}

fn timed_out(timeout_ms: u64) -> String {
    format!("timed out after {timeout_ms} ms")
}

/// The innermost error. The others only name layers of the client.
fn cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), cause)
}
