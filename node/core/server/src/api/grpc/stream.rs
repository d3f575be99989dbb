//! The response stream of a query.
//!
//! Nothing is sent before the first message, the end, or until the stream waits for changes, so an
//! early error looks like that of a unary call, and the headers always have `balsa-index`. HTTP/2's
//! flow control pauses the query's thread. Small messages that are ready share a frame.
//!
//! The status is in the trailers, with the reasons and details of a unary call. If the client hangs
//! up, the body is dropped, and with it the query.

use std::collections::VecDeque;
use std::sync::Arc;

use balsa_protocol::limits::{CALL_BYTES, RESULT_BYTES_MAX};
use balsa_replica::service::{Backend, Query, ServiceError, Streaming};
use balsa_replica::stream::{Event, Messages};
use bytes::{Bytes, BytesMut};
use futures::future::{BoxFuture, FutureExt, pending, select};
use futures::stream::{self, StreamExt};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::admission::{Admitted, Client};
use super::answer::{Answer, Part, Parts};
use super::outage::OutageWait;
use super::shared::Core;
use crate::api::wire::large;
use crate::api::wire::message::{self, PREFIX_BYTES};
use crate::api::wire::requests::closing;
use crate::api::wire::status::{is_cut_off, of_error, outcome_for};
use crate::transport::{OpenStream, Share, Usage};

/// The size of a batch: two HTTP/2 frames of the usual size.
const BATCH_BYTES: usize = 32 * 1024;
/// A larger message has a batch of its own.
const SMALL_BYTES: usize = 4 * 1024;

/// A query with one request, which answers with a stream.
pub(super) async fn run<B: Backend>(call: &mut Admitted<'_, B>) -> Result<Answer, Status> {
    let (core, query) = (call.core, call.query().await?);
    let _running = call.usage.running();
    let outage_wait = OutageWait::of(call);
    // Thousands of streams may wait for their turn, so they are charged as live ones.
    call.release();
    let Streaming { index, generation, messages } = match outage_wait {
        None => {
            let begun = Box::pin(core.query_stream(query, None, call.usage));
            call.leaderless.ends(begun, &core.backend).await?
        }
        Some(wait) => Box::pin(begin_with_leader(core, wait, query, call.usage)).await?,
    };
    call.record.at(index, false);
    let (failure, client) = (call.leaderless.or(pending().boxed(), &core.backend), call.client());
    let stream = Stream::begin(messages, core.stopping.clone(), failure, client).await?;
    let mut answer = Answer::streamed(Some(index), stream.parts());
    if call.wants_marks {
        answer.headers.insert("balsa-activation", generation.into());
    }
    Ok(answer)
}

/// Begins the query, and again after each wait for a leader.
async fn begin_with_leader<B: Backend>(
    core: &Core<B>,
    wait: OutageWait,
    query: Query,
    usage: &Arc<Usage>,
) -> Result<Streaming, Status> {
    loop {
        let rejection = match core.query_stream(query.clone(), None, usage).await {
            Err(status) if is_cut_off(&status) => status,
            begun => return begun,
        };

        let bytes = CALL_BYTES + query.request.len() + query.claims.len() + query.metadata.len();
        let _waiting = usage.take(Share::Live, bytes)?;
        if !wait.wait(core).await {
            return Err(rejection);
        }
    }
}

/// A stream that has begun.
pub(super) struct Stream {
    messages: Messages,
    /// An event that was received and not sent yet.
    received: Option<Event>,
    /// The rest of a message whose prefix was sent: a [large] one, or one in pieces.
    begun: VecDeque<Bytes>,
    /// Cancelled when the node stops.
    stopping: CancellationToken,
    /// Completes with an error when the client's messages can no longer be read, or its credential
    /// has lapsed.
    failure: BoxFuture<'static, Status>,
    client: Client,
    _open: OpenStream,
}

impl Stream {
    /// Waits until the headers can be sent; fails if the stream does.
    pub(super) async fn begin(
        messages: Messages,
        stopping: CancellationToken,
        failure: BoxFuture<'static, Status>,
        client: Client,
    ) -> Result<Self, Status> {
        let failure = select(failure, client.lease.lapsed()).map(|it| it.factor_first().0).boxed();
        let _open = client.usage.streaming();
        let mut stream = Self {
            messages,
            received: None,
            begun: VecDeque::new(),
            stopping,
            failure,
            client,
            _open,
        };
        let first = stream.receive().await?;
        if let Event::End(end) = &first {
            outcome_for(end.clone().map_err(of_error)?, stream.client.shows_traps)?;
        }
        stream.received = Some(first);
        Ok(stream)
    }

    /// The first message. The query ends with it.
    pub(super) async fn first(mut self) -> Result<Bytes, Status> {
        loop {
            match self.receive().await? {
                Event::Message(message) => return self.client.lease.check().map(|()| message),
                Event::End(end) => {
                    outcome_for(end.map_err(of_error)?, self.client.shows_traps)?;
                    let why = "the query that this call waits for has sent no message";
                    return Err(Status::internal(why));
                }
                Event::Idle | Event::Mark | Event::Pieces(_) => {}
            }
        }
    }

    async fn receive(&mut self) -> Result<Event, Status> {
        if let Some(event) = self.received.take() {
            return Ok(event);
        }
        let next = tokio::select! {
            next = self.messages.next() => next,
            () = self.stopping.cancelled() => None,
            () = self.client.usage.link.ending.cancelled() => return Err(closing()),
            status = &mut self.failure => return Err(status),
        };
        Ok(next.unwrap_or(Event::End(Err(ServiceError::ShuttingDown))))
    }

    /// The parts of the response.
    pub(super) fn parts(self) -> Parts {
        let parts = stream::unfold(Some(self), async |open| {
            let mut stream = open?;
            let part = stream.part().await.unwrap_or_else(|status| Part::End(Err(status)));
            let open = matches!(part, Part::Data(_)).then_some(stream);
            Some((part, open))
        });
        parts.boxed()
    }

    async fn part(&mut self) -> Result<Part, Status> {
        if let Some(message) = self.begun.pop_front() {
            return Ok(Part::Data(message));
        }
        loop {
            match self.receive().await? {
                Event::Message(message) => return self.batch(message).await.map(Part::Data),
                Event::Pieces(pieces) => return self.first_piece(pieces).map(Part::Data),
                Event::End(end) => {
                    if matches!(end, Err(ServiceError::NotAllowed(_))) {
                        self.client.lease.check_claims()?;
                    }
                    let shows_traps = self.client.shows_traps;
                    let (_, trailers) = outcome_for(end.map_err(of_error)?, shows_traps)?;
                    return Ok(Part::End(Ok(trailers)));
                }
                Event::Mark => return Ok(Part::Data(Bytes::new())),
                Event::Idle => {}
            }
        }
    }

    /// Begins a message whose pieces are not copied, except the first.
    fn first_piece(&mut self, mut pieces: Vec<Bytes>) -> Result<Bytes, Status> {
        self.client.lease.check()?;
        self.client.usage.use_now();
        let len: usize = pieces.iter().map(Bytes::len).sum();
        let first = [&[0][..], &(len as u32).to_be_bytes(), &pieces[0]].concat();
        let original = std::mem::replace(&mut pieces[0], first.into());
        // A connection can stall only while it holds bytes.
        let held = (original, self.client.usage.take(Share::Bytes, 1)?);
        let last = pieces.pop().unwrap_or_default();
        pieces.push(message::charged(last, held));
        self.begun = pieces.into();
        Ok(self.begun.pop_front().unwrap_or_default())
    }

    /// `message`, with the small ones behind it.
    async fn batch(&mut self, message: Bytes) -> Result<Bytes, Status> {
        let usage = &self.client.usage;
        // One write can give thousands of streams such a message at once.
        let mut charge = match (SMALL_BYTES + 1..=RESULT_BYTES_MAX).contains(&message.len()) {
            true => Box::pin(usage.room(Share::Bytes, PREFIX_BYTES + message.len())).await?,
            false => usage.charge(Share::Bytes),
        };
        self.client.lease.check()?;
        self.client.usage.use_now();
        if let Some(prefix) = large::prefix(&message) {
            let charge = self.client.usage.take(Share::Bytes, RESULT_BYTES_MAX)?;
            self.begun.push_back(message::charged(message, charge));
            return Ok(prefix);
        }
        let mut batch = BytesMut::new();
        message::frame(&message, &mut batch);
        let mut next = (message.len() <= SMALL_BYTES).then(|| self.messages.try_next()).flatten();
        while let Some(Event::Message(message)) = next.take_if(|event| fits(event, &batch)) {
            message::frame(&message, &mut batch);
            next = self.messages.try_next();
        }
        self.received = next;
        charge.cover(batch.len())?;
        Ok(message::charged(batch.freeze(), charge))
    }
}

/// Whether a message is small, and has room behind others.
fn fits(event: &Event, batch: &BytesMut) -> bool {
    let Event::Message(message) = event else { return false };
    message.len() <= SMALL_BYTES && batch.len() + PREFIX_BYTES + SMALL_BYTES <= BATCH_BYTES
}
