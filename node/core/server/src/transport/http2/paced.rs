//! Limits how much `h2` reads from a socket at once.
//!
//! `h2` reads until the socket is empty. That can be a whole window of tiny frames, which would
//! take fifty times the window's size in memory.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Reading pauses after so many bytes, which are at most 3300 frames with data.
const ROUND_BYTES: usize = 32 * 1024;

/// Counts the bytes that a [`Paced`] stream has read in this round.
#[derive(Debug, Clone, Default)]
pub(super) struct Pace(Arc<AtomicUsize>);

/// The bytes of a round that has ended.
#[derive(Debug, Clone, Copy)]
pub(super) struct Round(usize);

impl Pace {
    /// Lets the stream read again.
    pub(super) fn next_round(&self) -> Round {
        Round(self.0.swap(0, Ordering::Relaxed))
    }
}

impl Round {
    pub(super) fn has_bytes(self) -> bool {
        self.0 > 0
    }

    /// If so, the caller must poll again: a paused stream wakes no task.
    pub(super) fn was_paused(self) -> bool {
        self.0 >= ROUND_BYTES
    }
}

/// A stream that pauses after [`ROUND_BYTES`], until [`Pace::next_round`].
#[derive(Debug)]
pub(super) struct Paced<S> {
    stream: S,
    /// Is read before `stream`.
    start: Option<Bytes>,
    pace: Pace,
}

impl<S> Paced<S> {
    pub(super) fn new(stream: S, start: Bytes, pace: Pace) -> Self {
        Self { stream, start: Some(start).filter(Buf::has_remaining), pace }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Paced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if Round(self.pace.0.load(Ordering::Relaxed)).was_paused() {
            return Poll::Pending;
        }

        let room = buffer.remaining();
        match self.start.take() {
            Some(mut start) => {
                buffer.put_slice(&start.split_to(start.len().min(room)));
                self.start = Some(start).filter(Buf::has_remaining);
            }
            None => ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?,
        }
        self.pace.0.fetch_add(room - buffer.remaining(), Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Paced<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tokio::io::AsyncReadExt;

    use super::*;

    #[test]
    fn reading_pauses_until_the_next_round() {
        let pace = Pace::default();
        let socket = vec![2; 3 * ROUND_BYTES];
        let mut stream = Paced::new(&socket[..], vec![1; 1500].into(), pace.clone());

        let mut read = Vec::new();
        for round in 1..=2 {
            let mut part = [0; 1024];
            while let Some(count) = stream.read(&mut part).now_or_never() {
                read.extend_from_slice(&part[..count.unwrap()]);
                assert!(read.len() < round * (ROUND_BYTES + part.len()));
            }
            assert!(pace.next_round().was_paused());
        }
        assert_eq!(read.iter().position(|byte| *byte == 2), Some(1500));
    }
}
