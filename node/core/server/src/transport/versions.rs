//! Serves a connection in the version of HTTP that its client speaks.

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use balsa_protocol::Coalesced;
use balsa_protocol::limits::{CANCELLED_CALLS_MAX, HEADERS_BYTES_MAX, REFUSED_CALLS_MAX};
use futures::FutureExt;
use http::Request;
use http_body_util::Either;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};

use super::call::Call;
use super::closing::Closing;
use super::head::{HEAD_TIMEOUT, HeadTimer, IDLE_TIMEOUT};
use super::link::Link;
use super::{HTTP1_HEAD_BYTES_MAX, Port, Refusals, Service, Share, Usage, answer, http2};

/// Each version has its own limit, so that stray bytes from port scanners cannot hide the other.
static HTTP1_VIOLATIONS: Refusals = Refusals::per_second(1);
static HTTP2_VIOLATIONS: Refusals = Refusals::per_second(1);

/// Serves `stream` until it closes, and logs why if the client was at fault. Once the link is
/// closing, the connection takes no new calls.
pub(super) async fn serve<S: Service>(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    from: IpAddr,
    port: &Port,
    service: &Arc<S>,
    usage: &Arc<Usage>,
) {
    let link = &usage.link;
    // A connection of HTTP/2 keeps no memory of this block.
    let (stream, start) = {
        let head = HeadTimer::default();
        let stream = TokioIo::new(Coalesced::new(Closing::new(stream, head.clone())));
        let begin = service_fn(|request: Request<hyper::body::Incoming>| {
            let (head, body) = request.into_parts();
            let call = Call::new(Either::Left(body));
            answer(head, call, port, service, usage).map(Ok::<_, Infallible>)
        });
        let mut connection = http1_settings(port, head).serve_connection(stream, begin);
        let ended = match link.closing.run_until_cancelled(&mut connection).await {
            Some(ended) => ended,
            None => {
                Pin::new(&mut connection).graceful_shutdown();
                (&mut connection).await
            }
        };

        let Err(error) = ended else { return };
        if !error.is_parse_version_h2() || link.is_http1.load(Ordering::Relaxed) {
            return log_http1(&error, from, port);
        }
        let parts = connection.into_parts();
        (parts.io.into_inner(), parts.read_buf)
    };

    let begin = |request: Request<http2::Received>, reply| {
        let (head, body) = request.into_parts();
        let call = Call::new(Either::Right(body));
        let answer = answer(head, Arc::clone(&call), port, service, usage);
        call.runs_on(tokio::spawn(http2::respond(answer, reply)).abort_handle());
    };
    let settings = http2::Settings {
        limits: http2_limits(port, connection_window(port, from, link)),
        keepalive: port.keepalive,
        closing: link.closing.clone(),
    };
    // In a box, or each connection of HTTP/1.1 would have room for it.
    if let Err(error) = Box::pin(http2::serve(stream, start, settings, begin)).await {
        log_http2(&error, from, port);
    }
}

fn http1_settings(port: &Port, head: HeadTimer) -> http1::Builder {
    let mut settings = http1::Builder::new();
    // Without `writev`, responses are copied into a buffer that never shrinks, outside all budgets.
    settings.writev(true).max_buf_size(HTTP1_HEAD_BYTES_MAX);
    if port.expects_proxies {
        settings.timer(head).header_read_timeout(IDLE_TIMEOUT);
    } else {
        settings.timer(TokioTimer::new()).header_read_timeout(HEAD_TIMEOUT);
    }
    settings
}

/// Chooses the HTTP/2 window of the connection `link`.
fn connection_window(port: &Port, from: IpAddr, link: &Link) -> u32 {
    if port.trusted.trusts(from) {
        // Streams of requests that wait must not use up the window of the proxy's other clients.
        // Their own windows count in this budget.
        return port.connection_window_bytes + port.budgets.max(Share::Live).min(1 << 30) as u32;
    }
    link.windows.limit(port.connection_window_bytes as usize);
    port.connection_window_bytes
}

fn http2_limits(port: &Port, window: u32) -> h2::server::Builder {
    let mut limits = h2::server::Builder::new();
    limits
        .max_concurrent_streams(port.calls_max)
        .max_pending_accept_reset_streams(CANCELLED_CALLS_MAX.max(port.calls_max as usize))
        .max_local_error_reset_streams(Some(REFUSED_CALLS_MAX))
        .max_header_list_size(HEADERS_BYTES_MAX)
        .max_frame_size(16 * 1024)
        .initial_window_size(port.stream_window_bytes)
        .initial_connection_window_size(window)
        // A message of a slow reader grows old in this buffer.
        .max_send_buffer_size((port.stream_window_bytes as usize / 4).min(400 * 1024));
    limits
}

fn log_http1(error: &hyper::Error, from: IpAddr, port: &Port) {
    let port = port.name;
    if error.is_parse() && HTTP1_VIOLATIONS.may_log() {
        tracing::info!(%from, port, %error, "closed a connection: its request is not valid HTTP");
    } else {
        tracing::debug!(%error, port, "a connection ended with an error");
    }
}

/// This is a warning, because all other calls on the connection have failed too.
fn log_http2(error: &h2::Error, from: IpAddr, port: &Port) {
    let port = port.name;
    match http2::violation(error).zip(error.reason()) {
        Some((why, code)) if HTTP2_VIOLATIONS.may_log() => {
            tracing::warn!(%from, port, ?code, "closed a client's HTTP/2 connection: {why}");
        }
        _ => tracing::debug!(%error, port, "a connection ended with an error"),
    }
}
