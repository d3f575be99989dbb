//! Sends the response of a call, as fast as its client reads.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Buf;
use h2::{Reason, SendStream};
use http::header::{CONNECTION, CONTENT_LENGTH, TE, TRANSFER_ENCODING, UPGRADE};
use http::{HeaderName, Response};
use http_body::{Body, Frame};

use crate::transport::call::{Outgoing, Unwritten};

/// HTTP/2 forbids these headers in a response.
static ONLY_HTTP1: [HeaderName; 6] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    TE,
    TRANSFER_ENCODING,
    UPGRADE,
];

/// Where the response of a call goes.
pub(in crate::transport) type Reply = h2::server::SendResponse<Unwritten>;

/// Sends the response of `answer`. If the client cancels the call, `answer` or its body is dropped.
pub(in crate::transport) async fn respond(
    mut answer: impl Future<Output = Response<Outgoing>> + Unpin,
    mut reply: Reply,
) {
    let begun = poll_fn(|context| match Pin::new(&mut answer).poll(context) {
        Poll::Ready(response) => Poll::Ready(send_head(response, &mut reply)),
        Poll::Pending => reply.poll_reset(context).map(|reason| Err(reason?.into())),
    });
    let begun = begun.await;
    drop(answer);

    let sent = match begun {
        Ok(Some(mut sending)) => poll_fn(move |context| sending.poll(context)).await,
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    if let Err(error) = sent {
        tracing::trace!(%error, "a call ended before its response");
        // This does nothing if the client has reset the stream.
        reply.send_reset(Reason::INTERNAL_ERROR);
    }
}

/// Returns the body, if the response has one.
fn send_head(
    response: Response<Outgoing>,
    reply: &mut Reply,
) -> Result<Option<Sending>, h2::Error> {
    let (mut head, body) = response.into_parts();
    for name in &ONLY_HTTP1 {
        head.headers.remove(name);
    }
    let has_body = !body.is_end_stream();
    if let Some(length) = body.size_hint().exact().filter(|_| has_body) {
        head.headers.entry(CONTENT_LENGTH).or_insert_with(|| length.into());
    }

    let stream = reply.send_response(Response::from_parts(head, ()), !has_body)?;
    Ok(has_body.then_some(Sending { body, stream, waiting: None }))
}

/// The body of a response whose head is sent.
struct Sending {
    body: Outgoing,
    stream: SendStream<Unwritten>,
    /// Data that waits for the client's window.
    waiting: Option<Unwritten>,
}

impl Sending {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        loop {
            if let Poll::Ready(reason) = self.stream.poll_reset(context)? {
                return Poll::Ready(Err(reason.into()));
            }

            if self.waiting.as_ref().is_some_and(Buf::has_remaining) {
                ready!(self.poll_window(context))?;
            }
            if let Some(data) = self.waiting.take() {
                let is_last = self.body.is_end_stream();
                self.stream.send_data(data, is_last)?;
                if is_last {
                    return Poll::Ready(Ok(()));
                }
            }

            let frame = ready!(Pin::new(&mut self.body).poll_frame(context)).transpose();
            let frame = frame.map_err(|_| Reason::INTERNAL_ERROR)?;
            match frame.map(Frame::into_data) {
                Some(Ok(data)) => {
                    // Only a response with data may claim the window that all calls share.
                    // `send_data` claims the rest.
                    if data.has_remaining() {
                        self.stream.reserve_capacity(1);
                    }
                    self.waiting = Some(data);
                }
                Some(Err(trailers)) => {
                    let trailers = trailers.into_trailers().unwrap_or_default();
                    self.stream.reserve_capacity(0);
                    return Poll::Ready(self.stream.send_trailers(trailers));
                }
                None => return Poll::Ready(self.stream.send_data(Unwritten::default(), true)),
            }
        }
    }

    /// Is ready when the client can take at least one byte.
    fn poll_window(&mut self, context: &mut Context<'_>) -> Poll<Result<(), h2::Error>> {
        while self.stream.capacity() == 0 {
            ready!(self.stream.poll_capacity(context)).ok_or(Reason::STREAM_CLOSED)??;
        }
        Poll::Ready(Ok(()))
    }
}
