//! A byte stream for HTTP/2.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A stream to which the `h2` crate writes many messages of up to 1 KiB with one system call.
///
/// `h2` copies small messages into one buffer, and writes each larger one with a system call of
/// its own. A message is large from 256 bytes on, or from 1 KiB if the stream cannot write several
/// buffers at once. `h2` checks that only once, before it flushes its first message. So until then,
/// this stream says that it cannot. A flush without a message does not count: a server that also
/// speaks HTTP/1.1 flushes once before it knows which version the client speaks.
#[derive(Debug)]
pub struct Coalesced<S> {
    stream: S,
    has_written: bool,
    has_flushed: bool,
}

impl<S> Coalesced<S> {
    /// Wraps a stream that `h2` does not use yet.
    pub fn new(stream: S) -> Self {
        Self { stream, has_written: false, has_flushed: false }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalesced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalesced<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_written = true;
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
        self.has_flushed && self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.has_flushed |= self.has_written;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use super::*;

    #[test]
    fn vectored_writes_are_offered_only_after_the_first_message_is_flushed() {
        let mut stream = Coalesced::new(Vec::<u8>::new());
        let mut context = Context::from_waker(Waker::noop());
        // A server that also speaks HTTP/1.1 flushes before it writes anything.
        assert!(Pin::new(&mut stream).poll_flush(&mut context).is_ready());
        assert!(!stream.is_write_vectored());
        assert!(Pin::new(&mut stream).poll_write(&mut context, b"PRI * HTTP/2.0").is_ready());
        assert!(!stream.is_write_vectored());
        assert!(Pin::new(&mut stream).poll_flush(&mut context).is_ready());
        assert!(stream.is_write_vectored());
    }
}
