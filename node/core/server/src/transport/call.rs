//! The calls of a connection, and whether their clients read.
//!
//! A proxy has the calls of many clients on one HTTP/2 connection, so one that has stalled must end
//! alone. `h2` resets a stream, and drops what it has queued for it, when the last user of the
//! stream is gone before the end of the response was queued. So a [`Call`] can abort its task and
//! take away its request, and a large response holds back its end.

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures::task::AtomicWaker;
use http_body::{Body, Frame, SizeHint};
use http_body_util::Either;
use parking_lot::Mutex;
use tokio::task::AbortHandle;
use tonic::Status;

use super::http2::Received;

/// A smaller response is written at once with its end. It fits into any usual window.
const SMALL_BYTES: usize = 32 * 1024;
/// A client makes progress when it takes so much, or the rest of a frame.
const STEP_BYTES: usize = 64 * 1024;

/// The body of a request over HTTP/1.1, or over HTTP/2.
type RequestBody = Either<hyper::body::Incoming, Received>;

/// A request and its response.
#[derive(Debug, Default)]
pub(super) struct Call {
    request: Mutex<Option<RequestBody>>,
    /// Only calls over HTTP/2 have one.
    task: OnceLock<AbortHandle>,
    /// Frames that the connection has got, and not written yet.
    unwritten: AtomicUsize,
    all_written: AtomicWaker,
    /// Written bytes, and a step for each written frame.
    progress: AtomicUsize,
    /// One more than the steps at the last check; 0 if nothing was unwritten then.
    steps_before: AtomicUsize,
}

impl Call {
    pub(super) fn new(request: RequestBody) -> Arc<Self> {
        Arc::new(Self { request: Mutex::new(Some(request)), ..Self::default() })
    }

    /// The task that sends its response.
    pub(super) fn runs_on(&self, task: AbortHandle) {
        self.task.get_or_init(|| task);
    }

    pub(super) fn has_unwritten(&self) -> bool {
        self.unwritten.load(Ordering::Acquire) > 0
    }

    /// Whether it waited for its client, at the last check and now, without progress between.
    pub(super) fn has_stalled(&self) -> bool {
        let steps = self.progress.load(Ordering::Relaxed) / STEP_BYTES + 1;
        let noted = if self.has_unwritten() { steps } else { 0 };
        self.steps_before.swap(noted, Ordering::Relaxed) == noted && noted > 0
    }

    /// Resets its stream, unless that has a small response which is complete.
    pub(super) fn reset(&self) {
        self.task.get().inspect(|task| task.abort());
        self.drop_request();
    }

    fn drop_request(&self) {
        let request = self.request.lock().take();
        drop(request);
    }
}

/// The calls of a connection that can end alone, with some that have ended.
#[derive(Debug, Default)]
pub(super) struct Calls(Mutex<Vec<Weak<Call>>>);

impl Calls {
    pub(super) fn add(&self, call: &Arc<Call>) {
        let mut calls = self.0.lock();
        if calls.len() == calls.capacity() {
            calls.retain(|call| call.strong_count() > 0);
            let open = calls.len();
            calls.reserve(open);
        }
        calls.push(Arc::downgrade(call));
    }

    pub(super) fn open(&self) -> Vec<Arc<Call>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }
}

/// The body of a request.
#[derive(Debug)]
pub(crate) struct Incoming(pub(super) Arc<Call>);

impl Body for Incoming {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match &mut *self.0.request.lock() {
            Some(request) => Pin::new(request).poll_frame(context),
            None => Poll::Ready(Some(Err(Status::cancelled("the client does not read").into()))),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.request.lock().as_ref().is_some_and(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.request.lock().as_ref().map(Body::size_hint).unwrap_or_default()
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.0.drop_request();
    }
}

/// The body of a response.
pub(super) struct Outgoing {
    body: tonic::body::Body,
    /// If it can end alone.
    call: Option<Arc<Call>>,
    bytes: usize,
    /// Set once `body` has ended: its trailers, if it has any.
    end: Option<Option<Frame<Unwritten>>>,
}

impl Outgoing {
    pub(super) fn new(body: tonic::body::Body, call: Option<Arc<Call>>) -> Self {
        Self { body, call, bytes: 0, end: None }
    }

    /// Its call, if the end must wait until all else is written.
    fn holding_back(&self) -> Option<&Call> {
        self.call.as_deref().filter(|_| self.bytes > SMALL_BYTES)
    }
}

impl Body for Outgoing {
    type Data = Unwritten;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Unwritten>, Status>>> {
        if self.end.is_none() {
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context)).transpose()?;
            match frame.map(|frame| frame.map_data(|data| Unwritten::new(data, &self.call))) {
                Some(frame) if frame.is_data() => {
                    let bytes = frame.data_ref().map_or(0, Buf::remaining);
                    self.bytes = self.bytes.saturating_add(bytes);
                    return Poll::Ready(Some(Ok(frame)));
                }
                end => self.end = Some(end),
            }
        }
        if let Some(call) = self.holding_back() {
            call.all_written.register(context.waker());
            if call.has_unwritten() {
                return Poll::Pending;
            }
        }
        Poll::Ready(self.end.take().flatten().map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.holding_back().is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// A frame of a response, until it is written.
#[derive(Default)]
pub(super) struct Unwritten(Bytes, Option<Arc<Call>>);

impl Unwritten {
    fn new(data: Bytes, call: &Option<Arc<Call>>) -> Self {
        if let Some(call) = call {
            call.unwritten.fetch_add(1, Ordering::Relaxed);
        }
        Self(data, call.clone())
    }
}

impl Buf for Unwritten {
    fn remaining(&self) -> usize {
        self.0.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.0
    }

    fn advance(&mut self, bytes: usize) {
        if let Some(call) = &self.1 {
            call.progress.fetch_add(bytes, Ordering::Relaxed);
        }
        self.0.advance(bytes);
    }
}

impl Drop for Unwritten {
    fn drop(&mut self) {
        let Some(call) = &self.1 else { return };
        call.progress.fetch_add(STEP_BYTES, Ordering::Relaxed);
        if call.unwritten.fetch_sub(1, Ordering::AcqRel) == 1 {
            call.all_written.wake();
        }
    }
}
