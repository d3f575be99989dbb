//! The first 24 bytes of HTTP/2, which may arrive in pieces.
//!
//! hyper knows them only if it has all of them. It would answer a piece as a bad request.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, ReadBuf};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Holds the first bytes of a connection back, until they are the whole preface or something else.
#[derive(Debug, Default)]
pub(super) struct Preface {
    /// How much of the preface has arrived.
    held_bytes: usize,
    has_passed: bool,
}

impl Preface {
    /// Reads from `stream`. The first `buffer` must have room for the preface.
    pub(super) fn poll_read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.has_passed {
            return Pin::new(stream).poll_read(context, buffer);
        }

        let start = buffer.filled().len();
        buffer.put_slice(&PREFACE[..self.held_bytes]);
        loop {
            let polled = Pin::new(&mut *stream).poll_read(context, buffer);
            if !matches!(polled, Poll::Ready(Ok(()))) {
                buffer.set_filled(start);
                return polled;
            }

            let read = &buffer.filled()[start..];
            let has_ended = read.len() == self.held_bytes;
            if has_ended || read.len() >= PREFACE.len() || !PREFACE.starts_with(read) {
                self.has_passed = true;
                return polled;
            }
            self.held_bytes = read.len();
        }
    }
}
