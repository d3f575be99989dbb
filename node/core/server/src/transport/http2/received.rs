//! The body of a request, between its arrival and the call that reads it.
//!
//! The connection's task takes each frame from `h2` at once, and joins small frames. The client's
//! window opens only when the call reads. So an unread body takes about as much memory as its
//! window, whatever the size of its frames.

use std::collections::VecDeque;
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use h2::RecvStream;
use http_body::{Body, Frame};
use parking_lot::Mutex;

/// Smaller frames are joined until they have this size.
const PART_BYTES: usize = 4 * 1024;

/// The body of a request. It has no trailers, which mean nothing in a request.
#[derive(Debug)]
pub(in crate::transport) struct Received(Arc<Mutex<Queue>>);

/// Fills the queue of a [`Received`]. Completes when the request has ended, or is dropped.
#[derive(Debug)]
pub(super) struct Collector(Weak<Mutex<Queue>>);

#[derive(Debug)]
struct Queue {
    stream: RecvStream,
    unread: Parts,
    /// Set while a [`Collector`] polls `stream`. Afterwards the reader polls `stream`, and so
    /// learns how the request or its connection has ended.
    collector: Option<Waker>,
    reader: Option<Waker>,
}

/// Bytes in few allocations.
#[derive(Debug, Default)]
struct Parts {
    full: VecDeque<Bytes>,
    /// Small frames that came after `full`.
    joined: Vec<u8>,
}

impl Received {
    /// Most requests have arrived completely, and need no collector.
    pub(super) fn new(stream: RecvStream) -> (Self, Option<Collector>) {
        let mut queue = Queue { stream, unread: Parts::default(), collector: None, reader: None };
        let is_arriving = queue.collect(&mut Context::from_waker(Waker::noop())).is_pending();
        let queue = Arc::new(Mutex::new(queue));
        let collector = is_arriving.then(|| Collector(Arc::downgrade(&queue)));
        (Self(queue), collector)
    }
}

impl Body for Received {
    type Data = Bytes;
    type Error = h2::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, h2::Error>>> {
        let mut queue = self.0.lock();
        let next = match queue.unread.pop() {
            Some(part) => Some(Ok(part)),
            None if queue.collector.is_some() => {
                queue.reader = Some(context.waker().clone());
                return Poll::Pending;
            }
            None => ready!(queue.stream.poll_data(context)),
        };

        if let Some(Ok(part)) = &next {
            queue.open_window(part.len());
        }
        Poll::Ready(next.map(|part| part.map(Frame::data)))
    }

    fn is_end_stream(&self) -> bool {
        let queue = self.0.lock();
        queue.unread.is_empty() && queue.stream.is_end_stream()
    }
}

impl Future for Collector {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.0.upgrade().map_or(Poll::Ready(()), |queue| queue.lock().collect(context))
    }
}

impl Drop for Collector {
    fn drop(&mut self) {
        let Some(queue) = self.0.upgrade() else { return };
        let mut queue = queue.lock();
        queue.collector = None;
        queue.wake_reader();
    }
}

impl Queue {
    /// Takes all frames that `h2` has. Is ready when no more will come.
    fn collect(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while let Poll::Ready(next) = self.stream.poll_data(context) {
            let Some(Ok(frame)) = next else {
                self.collector = None;
                return Poll::Ready(());
            };
            self.unread.push(frame);
            self.wake_reader();
        }
        self.collector = Some(context.waker().clone());
        Poll::Pending
    }

    fn wake_reader(&mut self) {
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    fn open_window(&mut self, bytes: usize) {
        // This fails only for more bytes than have arrived.
        let _ = self.stream.flow_control().release_capacity(bytes);
    }
}

impl Drop for Queue {
    /// The response may go on for long. Meanwhile the other calls need the connection's window.
    fn drop(&mut self) {
        let unread = self.unread.len();
        if unread > 0 {
            self.open_window(unread);
        }
        if let Some(collector) = self.collector.take() {
            collector.wake();
        }
    }
}

impl Parts {
    /// A request in one frame is not copied.
    fn push(&mut self, frame: Bytes) {
        if frame.is_empty() {
            return;
        }
        if frame.len() >= PART_BYTES || self.is_empty() {
            self.close_joined();
            self.full.push_back(frame);
            return;
        }

        self.joined.extend_from_slice(&frame);
        if self.joined.len() >= PART_BYTES {
            self.close_joined();
        }
    }

    fn pop(&mut self) -> Option<Bytes> {
        if self.full.is_empty() {
            self.close_joined();
        }
        self.full.pop_front()
    }

    fn close_joined(&mut self) {
        if !self.joined.is_empty() {
            self.full.push_back(mem::take(&mut self.joined).into_boxed_slice().into());
        }
    }

    fn is_empty(&self) -> bool {
        self.full.is_empty() && self.joined.is_empty()
    }

    fn len(&self) -> usize {
        self.full.iter().map(Bytes::len).sum::<usize>() + self.joined.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_of_any_size_keep_their_order_in_few_parts() {
        for sizes in [&[1][..], &[0, 5], &[5, PART_BYTES], &[PART_BYTES - 1, 1, 16 * 1024]] {
            let mut parts = Parts::default();
            let mut sent = Vec::new();
            for (number, size) in sizes.iter().cycle().enumerate() {
                let frame = vec![number as u8; *size];
                sent.extend_from_slice(&frame);
                parts.push(frame.into());
                if sent.len() > 16 * PART_BYTES {
                    break;
                }
            }

            assert_eq!(parts.len(), sent.len());
            let read: Vec<_> = std::iter::from_fn(|| parts.pop()).collect();
            assert!(read.len() <= 2 * sent.len() / PART_BYTES + 1, "{} parts", read.len());
            assert_eq!(read.concat(), sent);
        }
    }
}
