//! Messages of a query, from the thread that runs it to the connection of its client.
//!
//! At most [`STREAM_BYTES_MAX`] wait in between, or one larger message. When a client reads slowly,
//! the query waits for room until the client reads on, disconnects, or has waited for too long.
//!
//! A live stream is [paused](Sender::pause) after its first call. Later calls do not wait for room:
//! each is made when the client has taken all earlier messages.

use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use balsa_engine::command::Executed;
use balsa_protocol::limits::STREAM_BYTES_MAX;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, TryAcquireError, mpsc};

use crate::service::{Permit, Result};
use balsa_consensus::deliver::Deliver;

/// Memory for a message beside its bytes, so that empty ones count too.
const MESSAGE_BYTES: usize = 64;

/// What a stream consists of: messages, and at last its end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The next message, encoded.
    Message(Bytes),
    /// The same in pieces, which other streams may share. The last one holds the memory of all,
    /// and the next message is made only after it was dropped.
    Pieces(Vec<Bytes>),
    /// The stream waits for changes. Comes once, after the messages of the first call.
    Idle,
    /// The messages so far are all that the query has for one state. Comes only if it is
    /// [asked for](crate::service::Query::wants_marks).
    Mark,
    /// No more messages.
    End(Result<Executed>),
}

/// Why a message was not taken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Undelivered {
    /// The client has disconnected.
    Gone,
    /// There was no room in time.
    Late,
}

/// Both ends of a new stream, which drops `permit` when the query has ended. To be called on the
/// runtime. All streams of a runtime should share `deliver`.
pub fn channel(permit: Permit, deliver: Deliver) -> (Sender, Messages) {
    let (sender, events) = mpsc::unbounded_channel();
    let (room, runtime) = (Arc::new(Semaphore::new(STREAM_BYTES_MAX)), Handle::current());
    let permit = Mutex::new(Some(permit));
    (
        Sender { events: sender, room: room.clone(), runtime, deliver, permit },
        Messages { events, room },
    )
}

/// An event, and what is released when the client takes it.
type Queued = (Event, Option<Permit>);

/// All room of a stream.
const ROOM: u32 = STREAM_BYTES_MAX as u32;

/// The room that a message takes.
pub fn room_of(message: &Bytes) -> usize {
    message.len() + MESSAGE_BYTES
}

/// `bytes`, which keep `held` until their last part is dropped.
pub fn holding(bytes: Bytes, held: impl Send + 'static) -> Bytes {
    struct Holding<T>(Bytes, #[allow(dead_code, reason = "it ends on drop")] T);
    impl<T> AsRef<[u8]> for Holding<T> {
        fn as_ref(&self) -> &[u8] {
            &self.0
        }
    }
    Bytes::from_owner(Holding(bytes, held))
}

/// The end for the query's thread.
pub struct Sender {
    events: mpsc::UnboundedSender<Queued>,
    room: Arc<Semaphore>,
    runtime: Handle,
    /// For the events of later calls, which can concern thousands of streams at once. The end takes
    /// the same way, so that it stays behind them.
    deliver: Deliver,
    permit: Mutex<Option<Permit>>,
}

/// The end for the client's connection. A stream that ends without [`Event::End`] was cut off.
#[derive(Debug)]
pub struct Messages {
    events: mpsc::UnboundedReceiver<Queued>,
    room: Arc<Semaphore>,
}

impl Sender {
    /// Queues a message, and blocks this thread while there is no room, until `deadline`.
    pub fn send(&self, message: Bytes, deadline: Instant) -> Result<(), Undelivered> {
        let bytes = room_of(&message).min(STREAM_BYTES_MAX);
        let bytes = u32::try_from(bytes).expect("the limit is 1 MiB");
        let room = match self.room.clone().try_acquire_many_owned(bytes) {
            Err(TryAcquireError::NoPermits) => {
                let room = self.room.clone().acquire_many_owned(bytes);
                let room = async { tokio::time::timeout_at(deadline.into(), room).await };
                self.runtime.block_on(room).map_err(|_| Undelivered::Late)?.ok()
            }
            room => room.ok(),
        };
        let room = room.ok_or(Undelivered::Gone)?;
        let queued = (Event::Message(message), Some(Box::new(room) as Permit));
        self.events.send(queued).map_err(|_| Undelivered::Gone)
    }

    /// Lets the stream wait for changes. It takes no place among running queries any more.
    pub fn pause(&self) {
        drop(self.permit.lock().take());
        let _ = self.events.send((Event::Idle, None));
    }

    /// Queues [`Event::Mark`], behind all messages.
    pub fn mark(&self) {
        self.deliver((Event::Mark, None));
    }

    /// Whether the client has taken all messages.
    pub fn is_idle(&self) -> bool {
        self.room.available_permits() == STREAM_BYTES_MAX
    }

    /// The room that is taken by messages which the client has not taken yet.
    pub fn unread(&self) -> usize {
        STREAM_BYTES_MAX - self.room.available_permits()
    }

    /// Whether the client has disconnected.
    pub fn is_gone(&self) -> bool {
        self.room.is_closed()
    }

    /// Calls `then` when the client has taken all messages, unless it disconnects.
    pub fn when_idle(&self, then: impl FnOnce() + Send + 'static) {
        if self.is_idle() {
            return then();
        }
        let room = self.room.clone().acquire_many_owned(ROOM);
        self.runtime.spawn(async move {
            if room.await.is_ok() {
                then();
            }
        });
    }

    /// Queues the messages of a later call of an idle stream, and drops `memory` with the last
    /// one.
    pub fn resume(&self, messages: &[Bytes], memory: Permit) {
        let Some((last, others)) = messages.split_last() else { return };
        let room = self.room.clone().try_acquire_many_owned(ROOM).ok();
        for message in others {
            self.deliver((Event::Message(message.clone()), None));
        }
        self.deliver((Event::Message(holding(last.clone(), memory)), Some(Box::new(room))));
    }

    /// Queues the [pieces](Event::Pieces) of one message of an idle stream.
    pub fn send_pieces(&self, pieces: &[Bytes], memory: Permit) {
        let room = self.room.clone().try_acquire_many_owned(ROOM).ok();
        let mut pieces = pieces.to_vec();
        let last = pieces.pop().unwrap_or_default();
        pieces.push(holding(last, (memory, room)));
        self.deliver((Event::Pieces(pieces), None));
    }

    /// Runs a task beside the client's connection, until the client disconnects.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let events = self.events.clone();
        self.runtime.spawn(async move {
            tokio::select! {
                biased;
                () = events.closed() => {}
                () = task => {}
            }
        });
    }

    /// Ends the stream.
    pub fn end(&self, end: Result<Executed>) {
        // First, since the client may start the next stream as soon as it sees the end.
        drop(self.permit.lock().take());
        self.deliver((Event::End(end), None));
    }

    fn deliver(&self, queued: Queued) {
        let events = self.events.clone();
        self.deliver.send(move || drop(events.send(queued)));
    }
}

impl Messages {
    /// The next event; `None` if the stream was cut off.
    pub async fn next(&mut self) -> Option<Event> {
        self.events.recv().await.map(|(event, _)| event)
    }

    /// The next event, if it is queued already.
    pub fn try_next(&mut self) -> Option<Event> {
        self.events.try_recv().ok().map(|(event, _)| event)
    }
}

impl Drop for Messages {
    fn drop(&mut self) {
        self.room.close();
    }
}

impl fmt::Debug for Sender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sender").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use balsa_engine::command::Outcome;
    use tokio::task::spawn_blocking;

    use super::*;
    use crate::service::ServiceError;

    fn soon() -> Instant {
        Instant::now() + Duration::from_secs(20)
    }

    fn stream() -> (Sender, Messages) {
        channel(Box::new(()), Deliver::start(&Default::default()))
    }

    fn message(bytes: usize) -> Bytes {
        vec![7; bytes].into()
    }

    #[tokio::test]
    async fn messages_arrive_in_order_and_then_the_end() {
        let (sender, mut messages) = stream();
        assert_eq!(messages.try_next(), None);
        sender.send("a".into(), soon()).unwrap();
        sender.send("b".into(), soon()).unwrap();
        let outcome = Outcome::Ok(Bytes::new());
        let end = Ok(Executed::new(7, outcome));
        sender.end(end.clone());
        drop(sender);
        assert_eq!(messages.try_next(), Some(Event::Message("a".into())));
        assert_eq!(messages.next().await, Some(Event::Message("b".into())));
        assert_eq!(messages.next().await, Some(Event::End(end)));
        assert_eq!(messages.next().await, None);
    }

    #[tokio::test]
    async fn messages_for_many_live_streams_arrive_together() {
        let deliver = Deliver::start(&Default::default());
        let streams = (0..1000).map(|_| channel(Box::new(()), deliver.clone()));
        let (senders, mut streams): (Vec<_>, Vec<_>) = streams.unzip();
        senders.iter().for_each(|sender| sender.resume(&["a".into()], Box::new(())));
        assert_eq!(streams[0].try_next(), None, "the sender wakes no task of a stream");
        assert!(streams[0].next().await.is_some());
        assert!(streams[1..].iter_mut().all(|messages| messages.try_next().is_some()));
    }

    #[tokio::test]
    async fn a_live_stream_ends_after_its_last_message() {
        let (sender, mut messages) = stream();
        sender.resume(&["a".into()], Box::new(()));
        sender.end(Err(ServiceError::Deadline));
        drop(sender);
        assert_eq!(messages.next().await, Some(Event::Message("a".into())));
        assert_eq!(messages.next().await, Some(Event::End(Err(ServiceError::Deadline))));
    }

    #[tokio::test]
    async fn the_permit_is_free_when_the_query_has_ended_though_messages_are_unread() {
        let permit = Arc::new(());
        let (sender, _messages) =
            channel(Box::new(permit.clone()), Deliver::start(&Default::default()));
        sender.send("a".into(), soon()).unwrap();
        assert_eq!(Arc::strong_count(&permit), 2);
        sender.end(Err(ServiceError::Deadline));
        assert_eq!(Arc::strong_count(&permit), 1);
    }

    #[tokio::test]
    async fn empty_messages_need_room_too() {
        let (sender, _messages) = stream();
        let sent = spawn_blocking(move || {
            (0..).take_while(|_| sender.send(Bytes::new(), Instant::now()).is_ok()).count()
        });
        assert_eq!(sent.await.unwrap(), STREAM_BYTES_MAX / MESSAGE_BYTES);
    }

    #[tokio::test]
    async fn without_room_a_query_waits_for_its_client_and_gives_up_in_time() {
        let (sender, mut messages) = stream();
        sender.send(message(3 * STREAM_BYTES_MAX), soon()).unwrap();
        let (sender, late) = spawn_blocking(move || {
            let late = sender.send(message(1), Instant::now() + Duration::from_millis(1));
            (sender, late)
        })
        .await
        .unwrap();
        assert_eq!(late, Err(Undelivered::Late));
        let waiting = spawn_blocking(move || sender.send(message(1), soon()));
        assert!(messages.next().await.is_some());
        assert_eq!(waiting.await.unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_query_that_waits_ends_at_once_when_its_client_disconnects() {
        let (sender, messages) = stream();
        sender.send(message(STREAM_BYTES_MAX), soon()).unwrap();
        let waiting = spawn_blocking(move || sender.send(message(1), soon()));
        drop(messages);
        assert_eq!(waiting.await.unwrap(), Err(Undelivered::Gone));
    }
}
