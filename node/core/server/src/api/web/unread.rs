//! The body of a request that is answered before it was read.
//!
//! Over HTTP/1.1, the next request is behind that body. If hyper finds the rest missing, it closes
//! the connection, but by then the response has promised to keep it open.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::EXPECT;
use http::{Request, Version};
use http_body::{Body, Frame};
use http_body_util::{BodyExt, Limited};
use tokio::sync::oneshot;
use tokio::time::timeout;
use tonic::Status;

use crate::transport::Incoming;

/// So much is read and discarded to keep a connection, within this time.
const DISCARD_BYTES_MAX: usize = 64 * 1024;
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);

/// The body of a request. When it is dropped, [`Unread`] gets the rest.
pub(super) struct Sent {
    /// `None` at its end.
    body: Option<Incoming>,
    rest: Option<oneshot::Sender<Option<Incoming>>>,
    /// All of it, if it was read before.
    read: Option<Bytes>,
}

impl Sent {
    pub(super) fn of(read: Bytes) -> Self {
        Self { body: None, rest: None, read: Some(read) }
    }
}

/// What a call has left of a body, if the connection depends on that.
pub(super) struct Unread {
    rest: Option<oneshot::Receiver<Option<Incoming>>>,
    /// The client may wait with the body until it is asked for it.
    waits: bool,
}

pub(super) fn watch(request: Request<Incoming>) -> (Request<Sent>, Unread) {
    let matters = request.version() < Version::HTTP_2 && !request.body().is_end_stream();
    let (sender, receiver) = matters.then(oneshot::channel).unzip();
    let unread = Unread { rest: receiver, waits: request.headers().contains_key(EXPECT) };
    (request.map(|body| Sent { body: Some(body), rest: sender, read: None }), unread)
}

impl Unread {
    /// Discards the rest if that is quick, and returns whether the connection can be used again.
    pub(super) async fn discard(self) -> bool {
        let Some(mut rest) = self.rest else { return true };
        match rest.try_recv() {
            Ok(None) => true,
            Ok(Some(body)) if !self.waits => {
                let mut body = Limited::new(body, DISCARD_BYTES_MAX);
                let to_end = async {
                    while let Some(frame) = body.frame().await {
                        frame.ok()?;
                    }
                    Some(())
                };
                timeout(DISCARD_TIMEOUT, to_end).await == Ok(Some(()))
            }
            _ => false,
        }
    }
}

impl Body for Sent {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let Some(body) = &mut self.body else {
            return Poll::Ready(self.read.take().map(Frame::data).map(Ok));
        };
        let frame = ready!(Pin::new(body).poll_frame(context));
        match frame {
            None => self.body = None,
            Some(Err(_)) => self.rest = None,
            Some(Ok(_)) => {}
        }
        Poll::Ready(
            frame.map(|it| it.map_err(|_| Status::cancelled("the request body ended early"))),
        )
    }
}

impl Drop for Sent {
    fn drop(&mut self) {
        if let Some(rest) = self.rest.take() {
            let _ = rest.send(self.body.take());
        }
    }
}
