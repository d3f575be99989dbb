//! The messages of a stream of requests.
//!
//! A task reads a little ahead, so a stream is charged only what its client has sent. While that
//! task has to wait, flow control lets a whole window arrive, and that is charged, too.

use std::sync::Arc;
use std::time::Duration;

use balsa_protocol::Reason;
use balsa_protocol::limits::{LIVE_STREAM_BYTES, PUSHBACK_MS, REQUEST_BYTES_MAX};
use balsa_replica::service::ServiceError;
use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, pending};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use http::HeaderMap;
use http_body::Frame;
use http_body_util::{BodyExt, Either, StreamBody};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::STREAM_WINDOW_BYTES;
use super::message::{self, ClientBody, PREFIX_BYTES, RECEIVE_TIMEOUT, late};
use super::status::{failure, of_error};
use crate::transport::{Charge, OpenStream, Share, Usage, Window};

/// How far a stream is read ahead.
const AHEAD_BYTES: usize = 32 * 1024;
/// Memory of a part, besides its bytes.
const PART_BYTES: usize = 128;

/// See [`Requests::split`].
type Split = (Bytes, BoxStream<'static, Bytes>, BoxFuture<'static, Status>);

/// Bytes that were read ahead, and what is released when they are taken.
type Part = (Bytes, Charge, OwnedSemaphorePermit);

/// A stream of requests.
pub(crate) struct Requests {
    parts: mpsc::UnboundedReceiver<Result<Part, Box<Status>>>,
    is_gzip: bool,
    usage: Arc<Usage>,
    /// Once this is cancelled, no more messages are read.
    closing: CancellationToken,
    /// Received parts of the next messages.
    held: Bytes,
    /// Of `held`.
    charge: Charge,
    _open: (Charge, OpenStream),
}

impl Requests {
    pub(crate) fn open(
        body: ClientBody,
        headers: &HeaderMap,
        usage: &Arc<Usage>,
        closing: CancellationToken,
    ) -> Result<Self, Status> {
        let _open = (usage.take(Share::Live, LIVE_STREAM_BYTES)?, usage.streaming());
        let ((sender, parts), reader) = (mpsc::unbounded_channel(), Arc::clone(usage));
        tokio::spawn(async move {
            tokio::select! {
                read = read_ahead(body, &reader, |part| drop(sender.send(Ok(part)))) => {
                    let _ = read.map_err(|status| sender.send(Err(Box::new(status))));
                }
                () = sender.closed() => {}
            }
        });
        let (usage, charge) = (Arc::clone(usage), usage.charge(Share::Bytes));
        let is_gzip = message::is_gzip(headers);
        Ok(Self { parts, is_gzip, usage, closing, held: Bytes::new(), charge, _open })
    }

    /// The next message; `None` at the end.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, Status> {
        let Some(framed) = self.next_framed().await? else { return Ok(None) };
        if framed[0] == 0 {
            return Ok(Some(framed.slice(PREFIX_BYTES..)));
        }
        let message = Box::pin(message::inflate(framed, self.is_gzip)).await?;
        self.charge.cover(self.held.len() + message.len())?;
        Ok(Some(message))
    }

    async fn next_framed(&mut self) -> Result<Option<Bytes>, Status> {
        if let Some(framed) = message::first(&mut self.held)? {
            return Ok(Some(framed));
        }
        // A client may pause between two messages. Nothing is held then.
        self.charge = self.usage.charge(Share::Bytes);
        if self.held.is_empty() {
            self.held = Bytes::new();
            if !self.receive().await? {
                return Ok(None);
            }
        }
        self.charge().await?;
        if let Some(framed) = message::first(&mut self.held)? {
            return Ok(Some(framed));
        }
        let rest = async {
            while self.receive().await? {
                self.charge().await?;
                if let Some(framed) = message::first(&mut self.held)? {
                    return Ok(Some(framed));
                }
            }
            Err(Status::internal("the stream of requests ended in the middle of a message"))
        };
        timeout(RECEIVE_TIMEOUT, rest).await.unwrap_or_else(|_| Err(late()))
    }

    /// Returns the first message, a stream of the others, and the error if that stream fails.
    pub(crate) async fn split(mut self) -> Result<Split, Status> {
        let first = timeout(RECEIVE_TIMEOUT, self.next()).await.map_err(|_| late())??;
        let (failed, failure) = oneshot::channel();
        let further = stream::unfold((self, failed), async |(mut requests, failed)| {
            let next = requests.next().await;
            match next {
                Ok(message) => Some((message?, (requests, failed))),
                Err(status) => {
                    let _ = failed.send(status);
                    None
                }
            }
        });
        let failure = async {
            match failure.await {
                Ok(status) => status,
                Err(_) => pending().await,
            }
        };
        let first = first.ok_or_else(|| Status::internal("the stream has no request message"))?;
        Ok((first, further.boxed(), failure.boxed()))
    }

    /// All messages, each as a field with the number 1.
    pub(crate) async fn collect(mut self) -> Result<Bytes, Status> {
        let (mut all, mut charge) = (BytesMut::new(), self.usage.charge(Share::Live));
        while let Some(message) = self.next().await? {
            prost::encoding::bytes::encode(1, &message, &mut all);
            if all.len() > REQUEST_BYTES_MAX {
                let why = format!("the requests have more than {REQUEST_BYTES_MAX} bytes together");
                return Err(failure(Reason::RequestTooLarge, &why));
            }
            charge.cover(all.len())?;
        }
        Ok(all.freeze())
    }

    /// The body that the client would have sent without compression.
    pub(crate) fn inflated(self) -> ClientBody {
        let frames = stream::try_unfold(self, async |mut requests| {
            let Some(message) = requests.next().await? else { return Ok(None) };
            let mut framed = BytesMut::new();
            message::frame(&message, &mut framed);
            Ok(Some((Frame::data(framed.freeze()), requests)))
        });
        Either::Right(StreamBody::new(frames).boxed_unsync())
    }

    /// Receives another part; `false` at the end.
    async fn receive(&mut self) -> Result<bool, Status> {
        let part = tokio::select! {
            biased;
            () = self.closing.cancelled() => return Err(closing()),
            part = self.parts.recv() => part,
        };
        let Some((bytes, ..)) = part.transpose().map_err(|status| *status)? else {
            return Ok(false);
        };
        self.held = message::append(std::mem::take(&mut self.held), bytes);
        Ok(true)
    }

    /// Charges what is held, and the rest of a message that has begun. Waits while the client's
    /// share is used up. Meanwhile, flow control holds back the rest.
    async fn charge(&mut self) -> Result<(), Status> {
        let message = message::length(&self.held)?.unwrap_or(0).min(REQUEST_BYTES_MAX);
        let bytes = self.held.len().max(PREFIX_BYTES + message);
        let deadline = Instant::now() + RECEIVE_TIMEOUT;
        loop {
            match self.charge.cover(bytes) {
                Err(full) if Instant::now() >= deadline => return Err(full.into()),
                Err(_) => self.charge = self.usage.charge(Share::Bytes),
                Ok(()) => return Ok(()),
            }
            sleep(Duration::from_millis(PUSHBACK_MS)).await;
        }
    }
}

/// The end of a stream whose connection closes.
pub(crate) fn closing() -> Status {
    of_error(ServiceError::StreamEnded("its connection is closing".into()))
}

/// Passes on the parts of `body`, as long as at most [`AHEAD_BYTES`] of them are not taken yet.
async fn read_ahead(
    mut body: ClientBody,
    usage: &Arc<Usage>,
    send: impl Fn(Part),
) -> Result<(), Status> {
    let ahead = Arc::new(Semaphore::new(AHEAD_BYTES));
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(message::of_body)?;
        let Some(bytes) = frame.into_data().ok().filter(|bytes| !bytes.is_empty()) else {
            continue;
        };
        let charge = usage.take(Share::Live, bytes.len() + PART_BYTES)?;
        // A small part would keep the connection's whole buffer alive.
        let is_small = bytes.len() < LIVE_STREAM_BYTES;
        let bytes = if is_small { Bytes::copy_from_slice(&bytes) } else { bytes };
        let room = (bytes.len() + PART_BYTES).min(AHEAD_BYTES) as u32;
        let room = match Arc::clone(&ahead).try_acquire_many_owned(room) {
            Ok(room) => room,
            Err(_) => {
                let _window = Window::charge(usage, STREAM_WINDOW_BYTES as usize)?;
                Arc::clone(&ahead).acquire_many_owned(room).await.expect("it is never closed")
            }
        };
        send((bytes, charge, room));
    }
    Ok(())
}
