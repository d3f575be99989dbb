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
//! Callers take turns in the [`queue`]. A stream without memory for its results stays as it was,
//! and is called again, in the newest state, once there is some.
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

mod client;
mod lasting;
mod output;
mod queue;
mod recent;
mod response;
mod runs;
mod stint;
#[cfg(test)]
pub(super) mod tests;
mod waiting;
mod watched;

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError, Weak};
use std::time::Instant;

use balsa_consensus::fatal::Fatal;
use balsa_engine::command::Executed;
use balsa_engine::fail_point::FailPoint;
use balsa_engine::measure::Histogram;
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::{Changes, Listener, QueryError, View};
use balsa_engine::wasm;
use balsa_engine::wasm::{HostFault, Interrupted, Resumed, Waits};
use balsa_protocol::limits::{LIVE_STREAM_BYTES, LIVE_THREADS_MIN, RESULT_BYTES_MAX};
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::mpsc;

pub(super) use self::client::Client;
pub(super) use self::lasting::Patience;
use self::lasting::{Problem, has_same_code};
use self::output::Output;
use self::queue::{Party, Queue};
use self::recent::Recent;
use self::runs::Runs;
use self::stint::Stint;
use self::waiting::Waiting;
use self::watched::Watched;
use crate::read::refused;
use crate::service::{Consistency, Memory, ServiceError};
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
    jobs: Arc<Queue<Job>>,
    runs: Mutex<Runs>,
    lag: Histogram,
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

/// The request messages of a bidirectional query, after the first. Buffers one.
pub(super) struct Inbox {
    pub(super) number: u64,
    messages: mpsc::Receiver<Incoming>,
}

/// A request message for which this node's state is new enough for that consistency, or why not.
pub(super) type Incoming = Result<(Bytes, Consistency), ServiceError>;

impl Live {
    /// Starts the threads. `view` is the present state.
    pub(crate) fn start(
        view: Arc<View>,
        threads: usize,
        lag: Histogram,
        fatal: &Fatal,
    ) -> Arc<Self> {
        let queue = Arc::new(Queue::new());
        let live = Arc::new(Self {
            recent: Mutex::new(Recent::new(view)),
            waiting: Mutex::default(),
            due: Mutex::default(),
            jobs: queue.clone(),
            runs: Mutex::default(),
            lag,
            open: Arc::default(),
            inboxes: AtomicU64::new(0),
        });
        for number in 0..threads.max(LIVE_THREADS_MIN as usize) {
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
            party: 0,
            is_slow: false,
            due_at: None,
            held: None,
            reserved: None,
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
                jobs.push_urgent(Job::Message(number));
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
        self.jobs.push_urgent(Job::Tidy(problem));
    }

    /// Lets streams wait that were called in the state of index `seen`.
    pub(super) fn wait(&self, query: StandingQuery, seen: u64, mut clients: Vec<Client>) {
        let bytes = query.bytes();
        for due_at in clients.iter_mut().filter_map(|client| client.due_at.take()) {
            self.lag.took(due_at.elapsed());
        }
        clients.retain_mut(|client| client.hold(bytes));
        if clients.is_empty() {
            return;
        }
        let query = Arc::new(query);
        let mut waiting = self.waiting.lock();
        let has_jobs = self.wake(&mut waiting);
        let is_due = self.is_due(&query, seen) || clients.iter().any(Client::has_message);
        if is_due {
            self.add_due(query, seen, clients);
        } else {
            waiting.add(query, clients);
        }
        // The thread would wake only to wait for this lock.
        drop(waiting);
        if has_jobs || is_due {
            self.jobs.wake();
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

    /// Wakes the streams that the last changes concern, and those whose time has come. Returns
    /// whether it has queued jobs, for which it wakes no thread.
    fn wake(&self, waiting: &mut Waiting) -> bool {
        let recent = self.recent.lock();
        let (index, time_ms) = (recent.view.index(), recent.view.progress().time_ms);
        let changes = recent.after(waiting.index);
        drop(recent);
        let signalled = waiting.signalled(changes.as_deref().unwrap_or_default());
        let woken = waiting.concerned(changes, time_ms);
        let seen = std::mem::replace(&mut waiting.index, index);
        let has_jobs = !woken.is_empty() || !signalled.is_empty();
        for query in woken {
            let clients = waiting.remove(&query);
            self.add_due(query, seen, clients);
        }
        for query in signalled {
            self.jobs.push(waiting.party_of(&query), Job::Signal(query), false);
        }
        has_jobs
    }

    /// Has a thread call `query`, after the jobs of its caller that are queued: clients for which
    /// it is due at about the same time share the call.
    fn call(&self, query: Arc<StandingQuery>, seen: u64, clients: Vec<Client>) {
        self.add_due(query, seen, clients);
        self.jobs.wake();
    }

    /// The same as soon as the client has memory for results of this size.
    fn call_with_memory(
        self: &Arc<Self>,
        query: Arc<StandingQuery>,
        seen: u64,
        mut client: Client,
        bytes: usize,
    ) {
        // The results may grow meanwhile.
        let bytes = bytes + bytes / 8;
        let live = Arc::downgrade(self);
        client.sender.clone().spawn(async move {
            match client.memory.wait_for_results(bytes).await.zip(live.upgrade()) {
                Some((permit, live)) => {
                    client.reserved = Some((bytes, permit));
                    live.call(query, seen, vec![client]);
                }
                None => client.sender.end(Err(FULL)),
            }
        });
    }

    /// Adds clients to a call that is due already, or queues a new one.
    fn add_due(&self, query: Arc<StandingQuery>, seen: u64, mut clients: Vec<Client>) {
        let Some(&Client { party, is_slow, .. }) = clients.first() else { return };
        let now = Instant::now();
        clients.iter_mut().for_each(|client| _ = client.due_at.get_or_insert(now));
        let mut due = self.due.lock();
        let all = due.entry((query.clone(), seen)).or_default();
        if all.is_empty() {
            self.jobs.push(party, Job::Call(query, seen), is_slow);
        }
        all.extend(clients);
    }

    /// `depth` counts the calls that this thread has interrupted for it.
    fn run(self: &Arc<Self>, job: Job, depth: usize) -> Result<(), HostFault> {
        let (query, seen, clients) = match job {
            // Waking another thread takes time, so this one takes the first call itself.
            Job::Wake => {
                self.recent.lock().wake_is_queued = false;
                self.wake(&mut self.waiting.lock());
                return Ok(());
            }
            Job::Message(inbox) => {
                let mut waiting = self.waiting.lock();
                self.wake(&mut waiting);
                // If the query is running, `wait` finds the message afterwards.
                if let Some(query) = waiting.with_message(inbox) {
                    let clients = waiting.remove(&query);
                    self.add_due(query, waiting.index, clients);
                }
                return Ok(());
            }
            Job::Tidy(problem) => {
                self.waiting.lock().tidy(problem.as_ref());
                self.jobs.tidy();
                if self.count() == 0 {
                    *self.runs.lock() = Runs::default();
                }
                return Ok(());
            }
            Job::Call(query, seen) => {
                let clients = self.due.lock().remove(&(query.clone(), seen)).unwrap_or_default();
                (query, seen, clients)
            }
            Job::Signal(query) => {
                let mut waiting = self.waiting.lock();
                let has_jobs = self.wake(&mut waiting);
                let clients = waiting.remove(&query);
                let seen = waiting.index;
                drop(waiting);
                if has_jobs {
                    self.jobs.wake();
                }
                (query, seen, clients)
            }
        };
        let Some(first) = clients.first() else { return Ok(()) };
        let mut stint = Stint::begin(first.party, depth);
        self.run_query(&query, seen, clients, &mut stint)?;
        self.end_slice(&mut stint);
        Ok(())
    }

    /// Calls `query` in the newest state for those clients that have taken all messages. For the
    /// others it is due again when they have.
    fn run_query(
        self: &Arc<Self>,
        query: &Arc<StandingQuery>,
        seen: u64,
        clients: Vec<Client>,
        stint: &mut Stint,
    ) -> Result<(), HostFault> {
        let connected = clients.into_iter().filter(|client| !client.sender.is_gone());
        let (mut clients, busy): (Vec<_>, Vec<_>) =
            connected.partition(|client| client.sender.is_idle());
        for mut client in busy {
            // That is no lag of this node.
            client.due_at = None;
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
            return self.run_watch(query, seen, &*updates, clients, stint);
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
        let can_repeat = message.is_none();
        let ended = match generation {
            Some(_) => query.call(&view, seen, message, &output),
            None => Err(QueryError::UnknownMethod),
        };
        let index = view.index();
        drop(view);
        let Output { messages, room, lacks_memory, .. } = std::mem::take(&mut *output.lock());
        // Messages beyond that hold memory of their own.
        let bytes = room.min(RESULT_BYTES_MAX);
        let mut charge = clients.iter_mut().find_map(|client| client.charge(bytes));
        if charge.is_none() && !can_repeat {
            charge = clients[0].memory.for_stream(bytes).map(|permit| Arc::new(Mutex::new(permit)));
        }
        for client in std::mem::take(&mut clients) {
            match &charge {
                Some(charge) => {
                    client.sender.resume(&messages, Box::new(charge.clone()));
                    clients.push(client);
                }
                None if can_repeat => self.call_with_memory(query.clone(), seen, client, bytes),
                None => client.sender.end(Err(FULL)),
            }
        }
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

/// Who takes the turns for a caller with this name, at the address `client`.
pub(super) fn party(caller: &str, client: usize) -> Party {
    let hasher = BuildHasherDefault::<DefaultHasher>::new();
    hasher.hash_one((caller, caller.is_empty().then_some(client)))
}

/// For locks that threads often wait for. Who gets one of `parking_lot` next can depend on its
/// address, so a simulation would not repeat.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn work(live: &Weak<Live>, jobs: &Queue<Job>, fatal: &Fatal) {
    let _guard = fatal.guard("live");
    while let Some(job) = jobs.next() {
        let Some(live) = live.upgrade() else { return };
        if let Err(fault) = live.run(job, 0) {
            return fatal.raise(fault);
        }
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        self.jobs.close();
    }
}

impl Listener for Live {
    fn listens(&self) -> bool {
        self.recent.lock().has_listeners()
    }

    fn published(&self, view: &Arc<View>, changes: Changes) {
        let (before, must_wake) = self.replace(view.clone(), changes);
        if must_wake {
            self.jobs.push_urgent(Job::Wake);
        }
        // Without the locks: it may free much memory.
        drop(before);
    }
}

impl StandingQuery {
    /// The memory that each of its clients holds.
    fn bytes(&self) -> usize {
        let ranges = self.waits.range_bytes() + RANGE_BYTES * self.waits.ranges.len();
        let watched: usize = self.watched.iter().map(|it| it.query.bytes()).sum();
        let own = self.request.len() + self.metadata.len() + self.waits.kept.len();
        LIVE_STREAM_BYTES.max(own + ranges + watched)
    }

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
