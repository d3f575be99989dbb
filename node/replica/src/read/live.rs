//! Live streams: queries that wait for changes, and are called again.
//!
//! A streaming query can name ranges of keys or a time to wait for, and a value to keep. Then
//! its instance ends like any other, and the stream waits here, without a thread. When a key in the
//! ranges is written, or log time reaches that time, the query is called again with this value, in
//! the newest state, as soon as its client has taken all earlier messages. Streams that have the
//! same request and wait for the same changes share one call.
//!
//! A bidirectional query is also called for each further request message, in order. It shares no
//! calls with other streams. A message is read only after the call for the previous one. Each is a
//! read of its own, with the consistency of its stream.
//!
//! A query can also wait for a *signal*: a key whose change is no news to it. The stream waits on
//! until a thread is free, so however late that is, it knows that its ranges have not changed.
//!
//! A stream can also consist of [`watched`] unary queries, and wait for what they have read.
//!
//! ```text
//! apply thread ─▶ recent changes ─▶ threads `live-N`: call queries that wait for them ─▶ clients
//!                                             ▲                                │
//!                                             └────────── waiting ◀────────────┘
//! ```
//!
//! **No change is missed.** A stream that was called in the state of one index begins to wait some
//! time later. Then it is compared with the changes since that index, under the lock that newer
//! changes take, too. If too many have come meanwhile, it is called at once.

mod lasting;
mod output;
mod recent;
#[cfg(test)]
mod tests;
mod waiting;
mod watched;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Instant;

use balsa_consensus::fatal::Fatal;
use balsa_engine::command::Executed;
use balsa_engine::fail_point::FailPoint;
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::{Changes, Listener, QueryError, View};
use balsa_engine::wasm;
use balsa_engine::wasm::{HostFault, Interrupted, Resumed, Waits};
use balsa_protocol::limits::{LIVE_CALLS_MAX, LIVE_STREAM_BYTES, RESULT_BYTES_MAX};
use bytes::Bytes;
use crossbeam_channel::Receiver;
use futures::stream::{BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;

pub(super) use self::lasting::Patience;
use self::lasting::{Problem, has_same_code};
use self::output::Output;
use self::recent::Recent;
use self::waiting::Waiting;
use self::watched::Watched;
use crate::read::refused;
use crate::service::{Consistency, Memory, Permit, ServiceError, Updates};
use crate::stream::Sender;

/// Memory of a range that a stream waits for, besides its bounds.
const RANGE_BYTES: usize = 256;
pub(super) const FULL: ServiceError =
    ServiceError::Overloaded("this client's share of the memory for live streams is used up");

/// Clients by their query and [`Resumed::seen`].
type Due = BTreeMap<(Arc<StandingQuery>, u64), Vec<Client>>;

/// The live streams of a node.
pub(crate) struct Live {
    /// Held for a moment by the apply thread.
    recent: Mutex<Recent>,
    /// Locked before `recent`.
    waiting: Mutex<Waiting>,
    /// Clients for which there is a [`Job::Call`]. Locked after `waiting`.
    due: Mutex<Due>,
    jobs: crossbeam_channel::Sender<Job>,
    /// Has a clone for each stream.
    open: Arc<()>,
    /// The last [`Inbox::number`].
    inboxes: AtomicU64,
}

/// For the threads that call queries.
enum Job {
    /// There are new changes.
    Wake,
    /// Calls a query, with this [`Resumed::seen`], for all clients for which it is due by now.
    Call(Arc<StandingQuery>, u64),
    /// A message has arrived in the inbox with this number.
    Message(u64),
    /// Calls a query whose signal has come, if it still waits.
    Signal(Arc<StandingQuery>),
    /// Ends waiting streams that are past their deadline or have no client any more, and those that
    /// do not outlast this problem.
    Tidy(Option<Problem>),
}

/// What the next call depends on, besides the state. Streams for which all of it is equal share it.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StandingQuery {
    /// The number of the client's inbox; 0: it has none. It is the first field, because
    /// [`Waiting::with_message`] searches by it.
    pub(super) inbox: u64,
    /// Compared before the method, which many queries have in common.
    pub(super) request: Bytes,
    /// The live queries of a stream that has no method and request of its own.
    pub(super) watched: Vec<Watched>,
    pub(super) method: String,
    pub(super) caller: String,
    pub(super) claims: String,
    pub(super) metadata: String,
    /// Whether its last request was a stale read.
    pub(super) is_stale: bool,
    /// Whether it is a [`lasting`] stream.
    pub(super) is_lasting: bool,
    /// The activation of its module.
    pub(super) generation: u64,
    pub(super) waits: Waits,
}

/// The client of a stream.
pub(super) struct Client {
    pub(super) sender: Arc<Sender>,
    /// When it stops waiting.
    deadline: Option<Instant>,
    memory: Memory,
    pub(super) inbox: Option<Inbox>,
    /// Set for live queries.
    updates: Option<Arc<dyn Updates>>,
    /// The memory of a stream that waits.
    held: Option<Permit>,
    /// Set if it wants marks: whether one is due once it has caught up.
    lacks_mark: Option<bool>,
    _listening: Arc<()>,
    _open: Arc<()>,
}

/// The request messages of a bidirectional query, after the first. Buffers one.
pub(super) struct Inbox {
    pub(super) number: u64,
    messages: mpsc::Receiver<Incoming>,
}

/// A request message for which this node's state is new enough for that consistency, or why not.
pub(super) type Incoming = Result<(Bytes, Consistency), ServiceError>;

impl Live {
    /// Starts the threads. `view` is the present state.
    pub(crate) fn start(view: Arc<View>, fatal: &Fatal) -> Arc<Self> {
        let (jobs, queue) = crossbeam_channel::unbounded();
        let live = Arc::new(Self {
            recent: Mutex::new(Recent::new(view)),
            waiting: Mutex::default(),
            due: Mutex::default(),
            jobs,
            open: Arc::default(),
            inboxes: AtomicU64::new(0),
        });
        for number in 0..LIVE_CALLS_MAX {
            let (live, queue, fatal) = (Arc::downgrade(&live), queue.clone(), fatal.clone());
            wasm::spawn(&format!("live-{number}"), move || work(&live, &queue, &fatal))
                .expect("a thread can be started");
        }
        live
    }

    /// The newest state. What changes after it is remembered until the token is dropped.
    pub(super) fn listen(&self) -> (Arc<View>, Arc<()>) {
        let recent = self.recent.lock();
        (recent.view.clone(), recent.listeners.clone())
    }

    /// The client of a stream that may wait, with the token of [`Live::listen`].
    pub(super) fn client(
        &self,
        sender: Sender,
        deadline: Option<Instant>,
        memory: Memory,
        inbox: Option<Inbox>,
        listening: Arc<()>,
    ) -> Client {
        let (sender, open) = (Arc::new(sender), self.open.clone());
        Client {
            sender,
            deadline,
            memory,
            inbox,
            updates: None,
            held: None,
            lacks_mark: None,
            _listening: listening,
            _open: open,
        }
    }

    /// Receives the further messages of a client.
    pub(super) fn inbox(&self, mut requests: BoxStream<'static, Incoming>) -> Inbox {
        let number = self.inboxes.fetch_add(1, Ordering::Relaxed) + 1;
        let (sender, messages) = mpsc::channel(1);
        let jobs = self.jobs.clone();
        tokio::spawn(async move {
            while let Ok(room) = sender.reserve().await {
                let message = tokio::select! {
                    message = requests.next() => message,
                    () = sender.closed() => None,
                };
                // The response stream stays open after the last request message.
                let Some(message) = message else { return };
                room.send(message);
                let _ = jobs.send(Job::Message(number));
            }
        });
        Inbox { number, messages }
    }

    /// How many streams are open: those that wait, and those that run.
    pub(super) fn count(&self) -> usize {
        Arc::strong_count(&self.open) - 1
    }

    /// Has a thread run [`Job::Tidy`].
    pub(super) fn tidy(&self, problem: Option<Problem>) {
        let _ = self.jobs.send(Job::Tidy(problem));
    }

    /// Lets streams wait that were called in the state of index `seen`.
    pub(super) fn wait(&self, query: StandingQuery, seen: u64, mut clients: Vec<Client>) {
        let ranges = query.waits.range_bytes() + RANGE_BYTES * query.waits.ranges.len();
        let bytes = query.request.len() + query.metadata.len() + query.waits.kept.len() + ranges;
        let bytes = bytes + query.watched.iter().map(|it| it.query.bytes()).sum::<usize>();
        clients.retain_mut(|client| client.hold(bytes.max(LIVE_STREAM_BYTES)));
        if clients.is_empty() {
            return;
        }
        let query = Arc::new(query);
        let mut waiting = self.waiting.lock();
        self.queue(self.wake(&mut waiting));
        if self.is_due(&query, seen) || clients.iter().any(Client::has_message) {
            self.call(query, seen, clients);
        } else {
            waiting.add(query, clients);
        }
    }

    /// Whether what `query` waits for has come since the state of index `seen`.
    fn is_due(&self, query: &StandingQuery, seen: u64) -> bool {
        let recent = self.recent.lock();
        let now_ms = recent.view.progress().time_ms;
        if query.waits.until_ms.is_some_and(|until_ms| until_ms <= now_ms) {
            return true;
        }
        let changes = recent.after(seen);
        drop(recent);
        let concerned = changes.is_none_or(|all| all.iter().any(|some| query.concerns(some)));
        concerned && !FailPoint::MissedWakeUp.is_on()
    }

    /// Replaces the newest state. Returns the previous one, and whether to send [`Job::Wake`]. That
    /// takes time, and is not needed if the changes concern no stream that waits.
    fn replace(&self, view: Arc<View>, changes: Changes) -> (Arc<View>, bool) {
        let waiting = self.waiting.try_lock();
        let mut recent = self.recent.lock();
        let (index, time_ms) = (view.index(), view.progress().time_ms);
        let before = std::mem::replace(&mut recent.view, view);
        let is_new = recent.add(changes);
        if is_new
            && let Some(mut waiting) = waiting
            && !waiting.may_concern(recent.after(waiting.index), time_ms)
        {
            (waiting.index, recent.wake_is_queued) = (index, false);
            return (before, false);
        }
        (before, is_new)
    }

    /// Wakes the streams that the last changes concern, and those whose time has come. Returns new
    /// jobs that call them.
    fn wake(&self, waiting: &mut Waiting) -> Vec<Job> {
        let recent = self.recent.lock();
        let (index, time_ms) = (recent.view.index(), recent.view.progress().time_ms);
        let changes = recent.after(waiting.index);
        drop(recent);
        let signalled = waiting.signalled(changes.as_deref().unwrap_or_default());
        let woken = waiting.concerned(changes, time_ms);
        let seen = std::mem::replace(&mut waiting.index, index);
        let calls = woken.into_iter().filter_map(|query| {
            let clients = waiting.remove(&query);
            self.add_due(query, seen, clients)
        });
        calls.chain(signalled.into_iter().map(Job::Signal)).collect()
    }

    /// Has a thread call `query`, after the jobs that are queued: clients for which it is due at
    /// about the same time share the call.
    fn call(&self, query: Arc<StandingQuery>, seen: u64, clients: Vec<Client>) {
        self.queue(self.add_due(query, seen, clients));
    }

    /// Adds clients to a call that is due already, or returns the job for a new one.
    fn add_due(&self, query: Arc<StandingQuery>, seen: u64, clients: Vec<Client>) -> Option<Job> {
        let mut due = self.due.lock();
        let all = due.entry((query.clone(), seen)).or_default();
        let call = all.is_empty().then_some(Job::Call(query, seen));
        all.extend(clients);
        call
    }

    fn queue(&self, jobs: impl IntoIterator<Item = Job>) {
        for job in jobs {
            let _ = self.jobs.send(job);
        }
    }

    fn run(self: &Arc<Self>, job: Job) -> Result<(), HostFault> {
        match job {
            Job::Wake => {
                self.recent.lock().wake_is_queued = false;
                let mut calls = self.wake(&mut self.waiting.lock()).into_iter();
                // Waking another thread takes time, so this one makes the first call itself, unless
                // other jobs are queued.
                let first = if self.jobs.is_empty() { calls.next() } else { None };
                self.queue(calls);
                if let Some(call) = first {
                    self.run(call)?;
                }
            }
            Job::Call(query, seen) => {
                let clients = self.due.lock().remove(&(query.clone(), seen)).unwrap_or_default();
                self.run_query(&query, seen, clients)?;
            }
            Job::Message(inbox) => {
                let mut waiting = self.waiting.lock();
                self.queue(self.wake(&mut waiting));
                // If the query is running, `wait` finds the message afterwards.
                if let Some(query) = waiting.with_message(inbox) {
                    let clients = waiting.remove(&query);
                    self.call(query, waiting.index, clients);
                }
            }
            Job::Signal(query) => {
                let mut waiting = self.waiting.lock();
                self.queue(self.wake(&mut waiting));
                let (seen, clients) = (waiting.index, waiting.remove(&query));
                drop(waiting);
                self.run_query(&query, seen, clients)?;
            }
            Job::Tidy(problem) => self.waiting.lock().tidy(problem.as_ref()),
        }
        Ok(())
    }

    /// Calls `query` in the newest state for those clients that have taken all messages. For the
    /// others it is due again when they have.
    fn run_query(
        self: &Arc<Self>,
        query: &Arc<StandingQuery>,
        seen: u64,
        clients: Vec<Client>,
    ) -> Result<(), HostFault> {
        let connected = clients.into_iter().filter(|client| !client.sender.is_gone());
        let (mut clients, busy): (Vec<_>, Vec<_>) =
            connected.partition(|client| client.sender.is_idle());
        for client in busy {
            let (live, query) = (Arc::downgrade(self), query.clone());
            client.sender.clone().when_idle(move || {
                if let Some(live) = live.upgrade() {
                    live.call(query, seen, vec![client]);
                }
            });
        }
        if clients.is_empty() {
            return Ok(());
        }
        if let Some(updates) = clients[0].updates.clone() {
            let view = self.recent.lock().view.clone();
            return self.run_watch(view, query, Some(seen), &*updates, clients);
        }
        let message = clients[0].inbox.as_mut().and_then(|inbox| inbox.messages.try_recv().ok());
        let (message, is_stale) = match message.transpose() {
            Ok(Some((message, read))) => (Some(message), read != Consistency::Linearizable),
            Ok(None) => (None, query.is_stale),
            Err(error) => {
                clients[0].sender.end(Err(error));
                return Ok(());
            }
        };
        // Only now: an earlier state may be too old for the message.
        let view = self.recent.lock().view.clone().for_reads(is_stale);
        let output = Arc::new(Mutex::new(Output::new(&view, &query.method)));
        let generation = query.generation_in(&view)?;
        let ended = match generation {
            Some(_) => query.call(&view, seen, message, &output),
            None => Err(QueryError::UnknownMethod),
        };
        let index = view.index();
        drop(view);
        let Output { messages, room, lacks_memory, .. } = std::mem::take(&mut *output.lock());
        clients.retain(|client| client.send(&messages, room));
        let end = match ended {
            Ok((_, Some(waits))) => {
                clients.iter_mut().for_each(|client| client.mark(&waits, !messages.is_empty()));
                let generation = generation.unwrap_or(query.generation);
                let next = StandingQuery { generation, is_stale, ..query.with(waits) };
                self.wait(next, index, clients);
                return Ok(());
            }
            Ok((executed, None)) => Ok(executed),
            Err(QueryError::Fault(fault)) => return Err(fault),
            Err(_) if lacks_memory => Err(refused(&Interrupted::NoMemory.into())),
            Err(error @ QueryError::Interrupted(Interrupted::NoMemory)) => Err(refused(&error)),
            Err(QueryError::Interrupted(_)) => Err(ServiceError::ResultTooLarge),
            Err(QueryError::NotAllowed) => Err(refused(&QueryError::NotAllowed)),
            Err(_) => Err(ServiceError::StreamEnded("its module was replaced or stopped".into())),
        };
        clients.iter().for_each(|client| client.sender.end(end.clone()));
        Ok(())
    }
}

/// The activation of the module that serves `method`.
pub(super) fn generation(view: &View, method: &str) -> Option<u64> {
    view.registry().resolve(method).map(|(_, active, _)| active.generation)
}

fn work(live: &Weak<Live>, jobs: &Receiver<Job>, fatal: &Fatal) {
    let _guard = fatal.guard("live");
    for job in jobs {
        let Some(live) = live.upgrade() else { return };
        if let Err(fault) = live.run(job) {
            return fatal.raise(fault);
        }
    }
}

impl Listener for Live {
    fn listens(&self) -> bool {
        self.recent.lock().has_listeners()
    }

    fn published(&self, view: &Arc<View>, changes: Changes) {
        let (before, must_wake) = self.replace(view.clone(), changes);
        if must_wake {
            let _ = self.jobs.send(Job::Wake);
        }
        // Without the locks: it may free much memory.
        drop(before);
    }
}

impl StandingQuery {
    /// The same with other `waits`. A clone would copy all the old ranges.
    fn with(&self, waits: Waits) -> Self {
        Self {
            request: self.request.clone(),
            watched: self.watched.clone(),
            method: self.method.clone(),
            caller: self.caller.clone(),
            claims: self.claims.clone(),
            metadata: self.metadata.clone(),
            waits,
            ..*self
        }
    }

    /// The activation with which it goes on, if any. Another version of the module may not
    /// understand what this one has kept.
    fn generation_in(&self, view: &View) -> Result<Option<u64>, HostFault> {
        let active = generation(view, &self.method);
        let goes_on = active == Some(self.generation)
            || self.is_lasting && has_same_code(view, &self.method, self.generation)?;
        Ok(active.filter(|_| goes_on))
    }

    /// Calls the query again, for `message` if there is one.
    fn call(
        &self,
        view: &View,
        seen: u64,
        message: Option<Bytes>,
        output: &Arc<Mutex<Output>>,
    ) -> Result<(Executed, Option<Waits>), QueryError> {
        let output = output.clone();
        let sink = Box::new(move |message| output.lock().add(message));
        let (kept, has_input) = (self.waits.kept.clone(), message.is_some());
        let resumed = Some(Resumed { kept, seen, has_input });
        let request = message.unwrap_or_else(|| self.request.clone());
        let caller = Caller { name: &self.caller, claims: &self.claims, metadata: &self.metadata };
        view.query_stream(&self.method, caller, request, None, sink, resumed)
    }

    fn concerns(&self, changes: &Changes) -> bool {
        changes.touch_any(&self.waits.ranges)
    }
}

impl Client {
    /// Ends the first call, which has left the stream with these `waits`.
    pub(super) fn pause(&mut self, waits: &Waits, wants_marks: bool) {
        self.sender.pause();
        self.lacks_mark = wants_marks.then_some(true);
        self.mark(waits, false);
    }

    /// Marks the end of a call, unless it goes on at once, or has nothing new to close.
    fn mark(&mut self, waits: &Waits, has_sent: bool) {
        let Some(lacks_mark) = &mut self.lacks_mark else { return };
        *lacks_mark |= has_sent;
        if waits.until_ms != Some(0) && std::mem::take(lacks_mark) {
            self.sender.mark();
        }
    }

    /// Takes memory while it waits. Returns whether the stream goes on.
    fn hold(&mut self, bytes: usize) -> bool {
        self.held = None;
        self.held = (self.memory)(bytes);
        if self.held.is_none() {
            self.sender.end(Err(FULL));
        }
        self.held.is_some()
    }

    /// Of `unread`, keeps only as much as the messages take that the client has not read yet.
    pub(super) fn keep_until_read(&self, unread: Permit) {
        let unread = (self.memory)(self.sender.unread()).unwrap_or(unread);
        self.sender.when_idle(move || drop(unread));
    }

    fn has_message(&self) -> bool {
        self.inbox.as_ref().is_some_and(|inbox| !inbox.messages.is_empty())
    }

    /// Sends the messages of a call. Returns whether the stream goes on.
    fn send(&self, messages: &[Bytes], room: usize) -> bool {
        // Messages beyond that hold memory of their own.
        let memory = (self.memory)(room.min(RESULT_BYTES_MAX));
        let has_memory = memory.is_some();
        match memory {
            Some(memory) => self.sender.resume(messages, memory),
            None => self.sender.end(Err(FULL)),
        }
        has_memory
    }
}
