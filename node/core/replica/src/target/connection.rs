//! A connection to a target.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use balsa_tls::Stream;
use hyper_util::client::legacy::connect::{self, Connected};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep, sleep};

/// A connection is not used again after this time, so that the target's name is looked up again.
pub(super) const AGE_MAX: Duration = Duration::from_secs(60);
/// The same after a failed attempt, since a new connection may reach a healthy server. With no time
/// at all, each failure would cost a handshake.
pub(super) const FAILING_AGE_MAX: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct Opened(Instant);

/// Keeps further requests off a connection that is too old. Those under way go on.
pub(super) fn retire_if_old(used: &Connected, age_max: Duration) {
    let mut extras = http::Extensions::new();
    used.get_extras(&mut extras);
    if extras.get().is_some_and(|Opened(at)| at.elapsed() >= age_max) {
        used.poison();
    }
}

/// It breaks if the target stops reading. Otherwise hyper would keep it for the unsent rest of a
/// request, long after the attempt has ended.
pub(super) struct Connection {
    stream: Stream,
    is_http2: bool,
    timeout: Duration,
    /// Runs from the first write that had to wait, until one succeeds.
    stall: Option<Pin<Box<Sleep>>>,
    _permit: OwnedSemaphorePermit,
}

impl Connection {
    pub(super) fn new(
        (stream, is_http2): (Stream, bool),
        timeout: Duration,
        permit: OwnedSemaphorePermit,
    ) -> Self {
        Self { stream, is_http2, timeout, stall: None, _permit: permit }
    }

    fn unless_stalled<T>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            return polled;
        }
        let stall = self.stall.get_or_insert_with(|| Box::pin(sleep(self.timeout)));
        stall.as_mut().poll(cx).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl connect::Connection for Connection {
    fn connected(&self) -> Connected {
        let connected = Connected::new().extra(Opened(Instant::now()));
        if self.is_http2 { connected.negotiated_h2() } else { connected }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer).map(|read| match read {
            // Many servers end TLS without `close_notify`. hyper still notices a body that lacks
            // a part of its length, or its last chunk.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
            read => read,
        })
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.stall.take_if(|_| polled.is_ready());
        self.unless_stalled(cx, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_flush(cx);
        self.unless_stalled(cx, polled)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_shutdown(cx);
        self.unless_stalled(cx, polled)
    }
}
