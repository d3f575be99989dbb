//! The end of a connection.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

use super::head::HeadTimer;
use super::preface::Preface;

/// Time for the client to read the last reply and close its end.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(3);

/// A stream whose shutdown also waits until the client closes its end.
///
/// If the server closes a connection before it has read everything, TCP resets it, and the client
/// may lose replies that it has not read yet. This is common with HTTP/2, whose clients acknowledge
/// what they read.
///
/// Some clients of HTTP/1.1 do not notice that an idle connection has ended, so this waits only for
/// a short time after the last reply.
#[derive(Debug)]
pub(super) struct Closing<S> {
    stream: S,
    /// Learns of each read, to end a connection whose request is late.
    head: HeadTimer,
    preface: Preface,
    last_write: Instant,
    /// Set once everything is sent.
    deadline: Option<Pin<Box<Sleep>>>,
}

impl<S> Closing<S> {
    pub(super) fn new(stream: S, head: HeadTimer) -> Self {
        Self {
            stream,
            head,
            preface: Preface::default(),
            last_write: Instant::now(),
            deadline: None,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Closing<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { stream, head, preface, .. } = &mut *self;
        ready!(preface.poll_read(stream, context, buffer))?;
        head.received();
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Closing<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.last_write = Instant::now();
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.last_write = Instant::now();
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, last_write, deadline, .. } = &mut *self;
        let deadline = match deadline {
            Some(deadline) => deadline,
            None => {
                ready!(Pin::new(&mut *stream).poll_shutdown(context))?;
                deadline.insert(Box::pin(sleep_until(*last_write + CLOSE_TIMEOUT)))
            }
        };
        let mut bytes = [0; 1024];
        loop {
            let mut unread = ReadBuf::new(&mut bytes);
            match Pin::new(&mut *stream).poll_read(context, &mut unread) {
                Poll::Ready(Ok(())) if !unread.filled().is_empty() => {}
                Poll::Ready(_) => return Poll::Ready(Ok(())),
                // The timer is pending too while the task has used up its share of the thread.
                Poll::Pending if Instant::now() >= deadline.deadline() => {
                    return Poll::Ready(Ok(()));
                }
                Poll::Pending => return deadline.as_mut().poll(context).map(Ok),
            }
        }
    }
}
