//! Live streams on a state machine without Raft.

use std::ops::ControlFlow;
use std::time::Duration;

use balsa_consensus::holds::{Holds, Reading};
use balsa_engine::command::APPLY_VERSION;
use balsa_engine::state_machine::{Options, StateMachine};
use balsa_engine::testing::{FOLLOW, HEAR, PUT, Text, board, install};
use balsa_engine::wasm::{Engine, KeyRange};
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::{Entry, entry::Payload};
use futures::future::{BoxFuture, FutureExt};
use prost::Message;
use tempfile::TempDir;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;

use super::super::streams;
use super::*;
use crate::service::{Allowance, Permit, Query};
use crate::stream::{Event, Messages, channel};
use balsa_consensus::deliver::Deliver;

/// A state machine with the module `board`, and its live streams.
struct Rig {
    machine: StateMachine,
    live: Arc<Live>,
    deliver: Deliver,
    /// Whether the node has ended the hold of each query before it runs.
    is_short_of_space: bool,
    _dir: TempDir,
}

impl Rig {
    fn new() -> Self {
        // An engine of its own, which counts its calls.
        let (engine, dir) = (Engine::new(1).unwrap(), tempfile::tempdir().unwrap());
        let mut machine = StateMachine::open(engine, Options::new(dir.path())).unwrap();
        let live = Live::start(
            machine.reader().view(),
            1,
            balsa_telemetry::metrics::Meters::default().live_lag,
            &Fatal::default(),
        );
        machine.set_listener(live.clone());
        let deliver = Deliver::start(&Default::default());
        let mut rig = Self { machine, live, deliver, is_short_of_space: false, _dir: dir };
        install("board", &board(), 0).for_each(|kind| rig.apply(kind));
        rig
    }

    fn apply(&mut self, kind: Kind) {
        let index = self.machine.progress().index() + 1;
        let command = pb::Command {
            apply_version: APPLY_VERSION,
            time_ms: index * 1000,
            random: vec![0; 32].into(),
            kind: Some(kind),
            ..pb::Command::default()
        };
        let payload = Some(Payload::Command(command.encode_to_vec().into()));
        let entry = Entry { term: 1, index, payload };
        self.machine.apply(&[entry], &mut |_, _| ()).unwrap();
    }

    fn put(&mut self, text: &str) {
        let call = pb::Call { method: PUT.into(), request: encoded(text), ..pb::Call::default() };
        self.apply(Kind::Call(call));
    }

    /// A client that follows `key`, and has not been called yet.
    fn client(&self, memory: Memory) -> (Client, Messages) {
        let (sender, received) = channel(Box::new(()), self.deliver.clone());
        (self.live.client(sender, None, memory, None, self.live.listen().1), received)
    }

    /// A query that waits for `key`, as its first call would leave it.
    fn following(&self, key: &str) -> StandingQuery {
        let sink = |_: Bytes| ControlFlow::Continue(());
        let view = self.machine.reader().view();
        let called = view.query_stream(FOLLOW, "", encoded(key), None, Box::new(sink), None);
        let (_, waits) = called.unwrap();
        StandingQuery {
            inbox: 0,
            watched: Vec::new(),
            is_stale: false,
            is_lasting: false,
            method: FOLLOW.into(),
            caller: String::new(),
            claims: String::new(),
            metadata: String::new(),
            request: encoded(key),
            generation: generation(&view, FOLLOW).unwrap(),
            waits: waits.expect("it goes on"),
        }
    }

    /// Begins to follow `key` in the present state.
    fn follow(&self, key: &str) -> Messages {
        let (client, received) = self.client(plenty());
        self.live.wait(self.following(key), self.machine.progress().index(), vec![client]);
        received
    }

    /// Runs the first call of `method`.
    fn begin(&self, method: &str, key: &str, client: Client, unread: Permit) {
        let query = Query {
            method: method.into(),
            request: encoded(key),
            consistency: Consistency::Linearizable,
            claims: String::new(),
            metadata: String::new(),
            caller: String::new(),
            client: 0,
            deadline: None,
            lasting: None,
            wants_marks: false,
            watch: None,
        };
        let (view, reader) = (self.machine.reader().view(), self.machine.reader());
        let deadline = Instant::now() + Duration::from_secs(20);
        let hold = Holds::default().begin(Reading::Query(query.method.clone()));
        if self.is_short_of_space {
            hold.end();
        }
        streams::run(&self.live, reader, (view, hold), query, deadline, client, unread).unwrap();
    }

    /// Begins to follow `key`, and the keys that are sent later.
    fn hear(&self, key: &str) -> (mpsc::Sender<Bytes>, Messages) {
        let (requests, further) = mpsc::channel(9);
        let (mut client, received) = self.client(plenty());
        let further = ReceiverStream::new(further).map(|it| Ok((it, Consistency::Linearizable)));
        client.inbox = Some(self.live.inbox(further.boxed()));
        self.begin(HEAR, key, client, Box::new(()));
        (requests, received)
    }

    /// How often [`FOLLOW`] was called.
    fn calls(&self) -> u64 {
        let view = self.machine.reader().view();
        let (_, active, method) = view.registry().resolve(FOLLOW).unwrap();
        active.module.meter(method).fuel.count()
    }
}

/// Decides on the memory of streams, and has that of results.
struct Share<F>(F, Arc<Semaphore>);

impl<F: Fn(usize) -> Option<Permit> + Send + Sync> Allowance for Share<F> {
    fn for_stream(&self, bytes: usize) -> Option<Permit> {
        self.0(bytes)
    }

    fn for_results(&self, bytes: usize) -> Option<Permit> {
        Some(Box::new(self.1.clone().try_acquire_many_owned(bytes as u32).ok()?))
    }

    fn wait_for_results(&self, bytes: usize) -> BoxFuture<'static, Option<Permit>> {
        let taken = self.1.clone().acquire_many_owned(bytes as u32);
        taken.map(|permit| Some(Box::new(permit) as Permit)).boxed()
    }
}

fn share(
    streams: impl Fn(usize) -> Option<Permit> + Send + Sync + 'static,
    results: usize,
) -> Memory {
    Arc::new(Share(streams, Arc::new(Semaphore::new(results))))
}

pub(in crate::read) fn plenty() -> Memory {
    share(|_| Some(Box::new(())), 1 << 30)
}

fn encoded(text: &str) -> Bytes {
    Text { text: text.into() }.encode_to_vec().into()
}

async fn next(received: &mut Messages) -> Event {
    let next = timeout(Duration::from_secs(20), received.next()).await;
    next.expect("a stream goes on").expect("it is not cut off")
}

async fn text(received: &mut Messages) -> String {
    loop {
        match next(received).await {
            Event::Message(message) => return Text::decode(message).unwrap().text,
            Event::Idle => {}
            end => panic!("{end:?}"),
        }
    }
}

#[tokio::test]
async fn a_stream_is_called_when_its_key_is_written_and_not_for_others() {
    let mut rig = Rig::new();
    let (mut of_a, mut of_b) = (rig.follow("a"), rig.follow("b"));
    let calls = rig.calls();
    for value in ["one", "two"] {
        rig.put(&format!("a={value}"));
        assert_eq!(text(&mut of_a).await, value);
    }
    assert_eq!(rig.calls(), calls + 2);
    rig.put("b=three");
    assert_eq!(text(&mut of_b).await, "three");
    assert_eq!(of_a.try_next(), None);
}

#[tokio::test]
async fn equal_streams_share_a_call() {
    let mut rig = Rig::new();
    let mut clients: Vec<_> = (0..50).map(|_| rig.follow("a")).collect();
    let calls = rig.calls();
    rig.put("a=one");
    for client in &mut clients {
        assert_eq!(text(client).await, "one");
    }
    assert_eq!(rig.calls(), calls + 1);
    assert_eq!(rig.live.count(), 50);
}

#[tokio::test]
async fn streams_of_one_name_with_other_claims_share_no_call() {
    let mut rig = Rig::new();
    let mut clients = ["iss\ta", "iss\ta", "iss\tb", "iss\ta\ngroups\tstaff"].map(|claims| {
        let (client, received) = rig.client(plenty());
        let query = StandingQuery { claims: claims.into(), ..rig.following("a") };
        rig.live.wait(query, rig.machine.progress().index(), vec![client]);
        received
    });
    let calls = rig.calls();
    rig.put("a=one");
    for client in &mut clients {
        assert_eq!(text(client).await, "one");
    }
    assert_eq!(rig.calls(), calls + 3);
}

#[tokio::test]
async fn clients_that_have_read_on_at_the_same_time_share_a_call() {
    let mut rig = Rig::new();
    rig.put("a=one");
    let (query, seen) = (Arc::new(rig.following("a")), rig.machine.progress().index());
    let (clients, mut received): (Vec<_>, Vec<_>) = (0..50).map(|_| rig.client(plenty())).unzip();
    let calls = rig.calls();
    {
        // No call begins before all have come.
        let _recent = rig.live.recent.lock();
        for client in clients {
            rig.live.call(query.clone(), seen, vec![client]);
        }
    }
    for client in &mut received {
        assert_eq!(text(client).await, "one");
    }
    // Each thread may have taken some clients before the others came.
    assert!(rig.calls() <= calls + u64::from(LIVE_THREADS_MIN) + 1);
}

#[tokio::test]
async fn changes_queue_one_job_until_a_thread_takes_it() {
    let mut rig = Rig::new();
    let (live, _received) = (rig.live.clone(), rig.follow("a"));
    let mut waiting = live.waiting.lock();
    // Each thread takes one of these jobs, and then waits for the lock.
    (0..LIVE_THREADS_MIN).for_each(|_| live.tidy(None));
    let deadline = Instant::now() + Duration::from_secs(20);
    while live.jobs.urgent() > 0 {
        assert!(Instant::now() < deadline, "the threads take no jobs");
        std::thread::yield_now();
    }
    rig.put("b=one");
    // Like a stream that begins to wait.
    live.wake(&mut waiting);
    rig.put("b=two");
    assert_eq!(live.jobs.urgent(), 1);
}

#[tokio::test]
async fn a_change_between_the_call_and_the_wait_is_not_missed() {
    let mut rig = Rig::new();
    let (client, mut received) = rig.client(plenty());
    let (query, seen) = (rig.following("a"), rig.machine.progress().index());
    // Another stream has woken for this change already.
    let mut other = rig.follow("a");
    rig.put("a=one");
    assert_eq!(text(&mut other).await, "one");
    rig.live.wait(query, seen, vec![client]);
    assert_eq!(text(&mut received).await, "one");
}

#[tokio::test]
async fn a_client_that_reads_late_gets_the_newest_state_at_once() {
    let mut rig = Rig::new();
    let (mut slow, mut quick) = (rig.follow("a"), rig.follow("a"));
    for value in ["one", "two", "three"] {
        rig.put(&format!("a={value}"));
        assert_eq!(text(&mut quick).await, value);
    }
    assert_eq!(text(&mut slow).await, "one");
    assert_eq!(text(&mut slow).await, "three", "it is called when it has taken the first one");
}

#[tokio::test]
async fn a_query_receives_further_messages_and_stays_open_after_the_last() {
    let mut rig = Rig::new();
    rig.put("b=two");
    let (requests, mut received) = rig.hear("a");
    rig.put("a=one");
    assert_eq!(text(&mut received).await, "one");
    requests.try_send(encoded("b")).unwrap();
    assert_eq!(text(&mut received).await, "two");
    drop(requests);
    rig.put("a=three");
    rig.put("b=four");
    assert_eq!(text(&mut received).await, "four");
}

#[tokio::test]
async fn each_message_has_its_own_call_in_order() {
    let mut rig = Rig::new();
    for key in ["a", "b", "c", "d"] {
        rig.put(&format!("{key}={key}"));
    }
    let (requests, mut received) = rig.hear("a");
    for key in ["b", "c", "d"] {
        requests.try_send(encoded(key)).unwrap();
    }
    for key in ["a", "b", "c", "d"] {
        assert_eq!(text(&mut received).await, key);
    }
    assert_eq!(received.try_next(), None);
}

#[tokio::test]
async fn a_message_that_the_node_cannot_read_for_ends_its_stream() {
    let rig = Rig::new();
    let error = ServiceError::StreamEnded("no leader".into());
    let (mut client, mut received) = rig.client(plenty());
    client.inbox = Some(rig.live.inbox(futures::stream::iter([Err(error.clone())]).boxed()));
    rig.begin(HEAR, "a", client, Box::new(()));
    assert_eq!(next(&mut received).await, Event::Idle);
    assert_eq!(next(&mut received).await, Event::End(Err(error)));
}

#[tokio::test]
async fn a_query_whose_state_costs_too_much_space_ends_without_blaming_its_client() {
    let mut rig = Rig { is_short_of_space: true, ..Rig::new() };
    rig.put("a=one");
    let (client, mut received) = rig.client(plenty());
    rig.begin(FOLLOW, "a", client, Box::new(()));

    let Event::End(Err(error)) = next(&mut received).await else { panic!("it goes on") };
    assert!(
        error.to_string().contains("can be opened again: the node's state file grew"),
        "{error}"
    );
}

#[tokio::test]
async fn a_signal_calls_a_stream_without_a_change_in_its_ranges() {
    let mut rig = Rig::new();
    rig.put("a=one");
    let (mut query, signal) = (rig.following("a"), rig.following("s").waits.ranges.remove(0).start);
    query.waits.ranges.push(KeyRange { start: signal.clone(), end: Some(signal) });
    let (client, mut received) = rig.client(plenty());
    rig.live.wait(query, rig.machine.progress().index(), vec![client]);
    rig.put("s=now");
    assert_eq!(text(&mut received).await, "one");
}

#[tokio::test]
async fn streams_end_when_their_module_stops_and_when_the_node_is_not_ready() {
    let mut rig = Rig::new();
    let mut received = rig.follow("a");
    let generation = rig.following("a").generation;
    rig.apply(Kind::Deactivate(pb::Deactivate {
        name: "board".into(),
        expected_generation: generation,
        source: pb::Source::Files.into(),
        ..pb::Deactivate::default()
    }));
    let ended = next(&mut received).await;
    assert!(matches!(ended, Event::End(Err(ServiceError::StreamEnded(_)))), "{ended:?}");

    let mut rig = Rig::new();
    let mut received = rig.follow("a");
    rig.live.tidy(None);
    rig.put("a=one");
    assert_eq!(text(&mut received).await, "one");
    // Repeatedly, as a node does: `tidy` ends only streams that wait, not running queries.
    let ended = async {
        loop {
            rig.live.tidy(Some(Problem { why: "no leader is known".into(), ends_all: false }));
            if let Ok(event) = timeout(Duration::from_millis(20), received.next()).await {
                break event.expect("it is not cut off");
            }
        }
    };
    let ended = timeout(Duration::from_secs(20), ended).await.expect("it ends");
    assert!(matches!(ended, Event::End(Err(ServiceError::StreamEnded(_)))), "{ended:?}");
}

#[tokio::test]
async fn only_a_lasting_stream_outlasts_new_limits_and_none_a_stop_that_it_has_missed() {
    let mut rig = Rig::new();
    let (plain, seen) = (rig.following("a"), rig.machine.progress().index());
    let goes_on = async |rig: &Rig, is_lasting| {
        let (client, mut received) = rig.client(plenty());
        rig.live.wait(StandingQuery { is_lasting, ..plain.clone() }, seen, vec![client]);
        !matches!(next(&mut received).await, Event::End(_))
    };
    rig.put("a=one");
    for mut kind in install("board", &board(), plain.generation) {
        if let Kind::Activate(activate) = &mut kind {
            activate.limits.get_or_insert_default().max_bytes = Some(1 << 30);
        }
        rig.apply(kind);
    }
    assert!(goes_on(&rig, true).await && !goes_on(&rig, false).await);

    let (name, expected_generation) = ("board".into(), rig.following("a").generation);
    rig.apply(Kind::Deactivate(pb::Deactivate { name, expected_generation, ..Default::default() }));
    install("board", &board(), expected_generation).for_each(|kind| rig.apply(kind));
    assert!(rig.following("a").generation > expected_generation);
    assert!(!goes_on(&rig, true).await);
}

#[tokio::test]
async fn a_client_without_memory_for_its_stream_is_told() {
    let rig = Rig::new();
    let (client, mut received) = rig.client(share(|_| None, 0));
    rig.live.wait(rig.following("a"), rig.machine.progress().index(), vec![client]);
    assert_eq!(next(&mut received).await, Event::End(Err(FULL)));
}

#[tokio::test]
async fn what_a_client_has_not_read_takes_memory_though_the_first_call_has_ended() {
    let mut rig = Rig::new();
    rig.put("a=one");
    let (all, unread) = (Arc::new(()), Arc::new(()));
    let held = Arc::downgrade(&unread);
    // A stream that waits takes more than this one message.
    let memory = move |bytes| Some(Box::new(held.upgrade().filter(|_| bytes < 100)) as Permit);
    let (client, mut received) = rig.client(share(memory, 0));
    rig.begin(FOLLOW, "a", client, Box::new(all.clone()));
    assert_eq!([&all, &unread].map(Arc::strong_count), [1, 2], "only what is there");
    assert_eq!(text(&mut received).await, "one");
    let released = async {
        while Arc::strong_count(&unread) > 1 {
            tokio::task::yield_now().await;
        }
    };
    timeout(Duration::from_secs(20), released).await.expect("it is released");
}

#[tokio::test]
async fn equal_messages_take_memory_once_and_a_stream_without_any_gets_the_newest_later() {
    let mut rig = Rig::new();
    let memory = share(|_| Some(Box::new(())), 4000);
    let mut clients = ["a", "a", "a", "b"].map(|key| {
        let (client, received) = rig.client(memory.clone());
        rig.live.wait(rig.following(key), rig.machine.progress().index(), vec![client]);
        received
    });
    // The module sends a long value at its size, but does not encode it.
    let put = |rig: &mut Rig, key: u8, bytes: usize| {
        let request = vec![key; bytes + 2].into();
        rig.apply(Kind::Call(pb::Call { method: PUT.into(), request, ..pb::Call::default() }));
    };
    let has = |event: &Event, bytes| matches!(event, Event::Message(it) if it.len() == bytes);
    put(&mut rig, b'a', 3000);
    let mut unsent = Vec::new();
    for client in &mut clients[..3] {
        unsent.push(next(client).await);
    }
    assert!(unsent.iter().all(|event| has(event, 3000)));
    let calls = rig.calls();
    put(&mut rig, b'b', 3001);
    // Besides the rig and its state machine, only a thread at work has a reference.
    while rig.calls() == calls || Arc::strong_count(&rig.live) > 2 {
        tokio::task::yield_now().await;
    }
    put(&mut rig, b'b', 3002);
    drop(unsent);
    assert!(has(&next(&mut clients[3]).await, 3002));
}
