//! Streams of commands. Each request is a command of its own, and has one response.
//!
//! ```text
//! Reader ─▶ commands, many at once ─▶ outcomes, in order ─▶ Writer
//! ```
//!
//! The writer is a task. Responses that are ready at the same time share a frame. While the client
//! leaves [`STREAM_BYTES_MAX`] of them unread, no more requests are read.

use std::sync::Arc;

use balsa_engine::command::Executed;
use balsa_engine::state_machine::{key_in_stream, place_in_stream};
use balsa_protocol::command::Metadatum;
use balsa_protocol::limits::STREAM_BYTES_MAX;
use balsa_replica::service::{Backend, Execute, Outcomes, ServiceError};
use bytes::{Bytes, BytesMut};
use futures::future::BoxFuture;
use futures::stream::{self, ReadyChunks, StreamExt};
use http::HeaderMap;
use tokio::sync::{Semaphore, mpsc, oneshot};
use tokio::time::Instant;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Status};

use super::admission::{Admitted, Client};
use super::answer::{Answer, Part};
use crate::api::auth::credential::Lease;
use crate::api::schema::canonical;
use crate::api::schema::routes::Route;
use crate::api::wire::requests::Requests;
use crate::api::wire::services::within;
use crate::api::wire::status::{of_error, outcome_for};
use crate::api::wire::{message, metadata};
use crate::transport::{Share, Usage};

/// Responses in one frame.
const BATCH_MAX: usize = 16;

/// When a command arrived, or why no more will.
type Arrival = Result<Instant, Box<Status>>;

/// Turns requests into commands.
struct Reader {
    requests: Requests,
    route: Arc<Route>,
    lease: Arc<Lease>,
    lapsed: BoxFuture<'static, Status>,
    /// Bytes of responses that the client may still leave unread.
    room: Arc<Semaphore>,
    /// What all commands have in common.
    template: Execute,
    /// The idempotency key of the stream.
    key: Option<String>,
    /// The number of commands so far.
    count: u64,
    arrivals: mpsc::UnboundedSender<Arrival>,
}

/// Sends the responses.
struct Writer<B> {
    backend: B,
    parts: mpsc::UnboundedSender<Part>,
    room: Arc<Semaphore>,
    /// Of commands without a response yet.
    arrivals: mpsc::UnboundedReceiver<Arrival>,
    usage: Arc<Usage>,
    route: Arc<Route>,
    shows_traps: bool,
    /// The highest log index of a response.
    index: Option<u64>,
    /// Takes the headers that the module sets for the first command.
    headers: Option<oneshot::Sender<HeaderMap>>,
    /// The trailers of the last command that has set any.
    trailers: Vec<Metadatum>,
}

/// The response's headers are sent at once, since clients can wait for them before they send a
/// request. Those of a module that can set any wait for the first outcome.
pub(super) async fn run<B: Backend>(call: &mut Admitted<'_, B>) -> Result<Answer, Status> {
    let (key, template) = (message::key(&call.headers)?, call.template()?);
    let requests = call.requests(call.usage.link.closing.clone())?;
    call.record.counts = false;
    let (Client { lease, shows_traps, usage }, backend) = (call.client(), &call.core.backend);
    let room = Arc::new(Semaphore::new(STREAM_BYTES_MAX));
    let (arrived, arrivals) = mpsc::unbounded_channel();
    let (parts, responses) = mpsc::unbounded_channel();
    let route = Arc::clone(&call.record.route);
    let (headers, first) = route.sets_metadata.then(oneshot::channel).unzip();
    let reader = Reader {
        requests,
        route: Arc::clone(&route),
        room: Arc::clone(&room),
        template,
        lapsed: call.leaderless.or(lease.lapsed(), backend),
        lease,
        key,
        count: 0,
        arrivals: arrived,
    };
    let commands = stream::unfold(reader, async |mut reader| {
        let command = reader.next().await?;
        Some((command, reader))
    });
    let outcomes = backend.execute_many(commands.boxed());
    let (index, trailers) = (None, Vec::new());
    let writer = Writer {
        backend: backend.clone(),
        parts,
        room,
        arrivals,
        usage,
        route,
        shows_traps,
        index,
        headers,
        trailers,
    };
    tokio::spawn(writer.run(outcomes.ready_chunks(BATCH_MAX), call.deadline));
    let parts = UnboundedReceiverStream::new(responses).boxed();
    let headers = match first {
        Some(first) => first.await.unwrap_or_default(),
        None => HeaderMap::new(),
    };
    Ok(Answer { headers, ..Answer::streamed(None, parts) })
}

impl Reader {
    async fn next(&mut self) -> Option<Execute> {
        let Self { requests, lease, lapsed, room, arrivals, .. } = self;
        let received = async {
            drop(room.acquire().await.expect("it is never closed"));
            requests.next().await
        };
        let received = tokio::select! {
            biased;
            received = received => received.and_then(|request| lease.check().map(|()| request)),
            status = lapsed => Err(status),
            // The stream has ended, for example at its deadline. The connection to a leader
            // elsewhere still holds this reader.
            () = arrivals.closed() => return None,
        };
        let request = match received {
            Ok(request) => request?,
            Err(status) => {
                let _ = arrivals.send(Err(Box::new(status)));
                return None;
            }
        };
        arrivals.send(Ok(Instant::now())).ok()?;
        let key = self.key.as_deref().map(|key| key_in_stream(key, self.count));
        let place = |key| place_in_stream(key, &self.template.caller, self.count);
        let place = self.key.as_deref().map_or(0, place);
        self.count += 1;
        let canonical_hash = match key {
            Some(_) => canonical::hash(&self.route, &request).await,
            None => Bytes::new(),
        };
        Some(Execute { request, key, place, canonical_hash, ..self.template.clone() })
    }
}

impl<B: Backend> Writer<B> {
    async fn run(mut self, outcomes: ReadyChunks<Outcomes>, deadline: Option<Instant>) {
        let ended = within(deadline, self.respond(outcomes)).await.flatten();
        if let (Err(error), Ok(Ok(since))) = (&ended, self.arrivals.try_recv()) {
            self.route.meter.answered(error.code(), since.elapsed());
        }
        if let (Ok(()), Some(index)) = (&ended, self.index) {
            let (name, value) = ("balsa-index".into(), index.to_string());
            self.trailers.push(Metadatum { name, value, is_trailer: true });
            let _ = self.parts.send(Part::At(index));
        }
        let _ = self.parts.send(Part::End(ended.map(|()| self.trailers)));
    }

    /// Sends a response for each command, until the stream ends.
    async fn respond(&mut self, mut outcomes: ReadyChunks<Outcomes>) -> Result<(), Status> {
        while let Some(ready) = outcomes.next().await {
            let mut responses = BytesMut::new();
            let added = ready.into_iter().try_for_each(|result| self.add(result, &mut responses));
            self.send(responses.freeze())?;
            added?;
        }
        match self.arrivals.try_recv() {
            Ok(Ok(_)) => Err(of_error(ServiceError::OutcomeUnknown)),
            Ok(Err(status)) => Err(*status),
            Err(_) => Ok(()),
        }
    }

    /// Adds the response of the next command.
    fn add(
        &mut self,
        result: Result<Executed, ServiceError>,
        responses: &mut BytesMut,
    ) -> Result<(), Status> {
        let executed = result.map_err(of_error)?;
        let (index, replayed) = (executed.index, executed.replayed);
        let (response, mut set) = outcome_for(executed, self.shows_traps)?;
        let response = self.route.options.fill.apply(response, || self.backend.responder());
        message::frame(&response, responses);
        if let Some(first) = self.headers.take() {
            let mut headers = HeaderMap::new();
            metadata::append(&mut headers, set.iter().filter(|it| !it.is_trailer));
            let _ = first.send(headers);
        }
        set.retain(|it| it.is_trailer);
        if !set.is_empty() {
            self.trailers = set;
        }
        let meter = &self.route.meter;
        if let Ok(Ok(since)) = self.arrivals.try_recv() {
            meter.answered(Code::Ok, since.elapsed());
        }
        if replayed {
            meter.replayed();
        }
        self.index = self.index.max(Some(index));
        Ok(())
    }

    fn send(&self, responses: Bytes) -> Result<(), Status> {
        if responses.is_empty() {
            return Ok(());
        }
        self.usage.use_now();
        // The commands were applied, and a retry with the same key gets the responses.
        let charge = self.usage.take(Share::Bytes, responses.len());
        let charge = charge.map_err(|_| of_error(ServiceError::OutcomeUnknown))?;
        let room = responses.len().min(self.room.available_permits());
        let room = u32::try_from(room).expect("there is 1 MiB");
        let room = Arc::clone(&self.room).try_acquire_many_owned(room);
        let data = Part::Data(message::charged(responses, (charge, room)));
        let sent = self.parts.send(data);
        sent.map_err(|_| Status::cancelled("the client has disconnected"))
    }
}
