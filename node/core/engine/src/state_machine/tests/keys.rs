//! Idempotency keys against a model, while clocks are set, time passes and the cluster is stopped.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use balsa_protocol::kvstore::{
    Compare, DeleteRequest, GetRequest, Operation, PutRequest, TxnRequest, compare, operation,
};
use balsa_protocol::limits::{KEY_AHEAD_MAX_MS, Replicated};
use balsa_protocol::{Reason, Retry};
use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;
use prost::Message;

use super::super::sessions::{Attempt, EVICTED_PER_ENTRY, EVICTED_PER_TICK, KeyLookup, Sessions};
use super::super::{Progress, StateMachine};
use crate::clock::LogClock;
use crate::command::{APPLY_VERSION, Outcome, Refusal, Reply};
use crate::storage::{Database, Txn};
use crate::testing::harness;
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, on_a_wasm_thread};
use crate::wasm::embedded;

/// When every test begins.
const BASE_MS: i64 = 1_700_000_000_000;
const SECOND: i64 = 1_000;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
/// Less often than a real leader, and often enough that log time does not leap.
const TICK: i64 = 20 * SECOND;

/// Keys that were made, so that each is another.
static MADE: AtomicU64 = AtomicU64::new(0);

/// What a client gets.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Ran,
    Replayed,
    Refused,
}

struct Cluster {
    txn: Txn,
    progress: Progress,
    limits: Replicated,
    sessions: Sessions,
    clock: LogClock,
    start: Instant,
    /// Real time since the start.
    passed: i64,
    /// How far the nodes' clocks are ahead of it.
    ahead: i64,
    index: u64,
    /// How often keys that had been forgotten were accepted again.
    reopened: u32,
}

impl Cluster {
    /// The instant that it begins with does not matter.
    #[allow(clippy::disallowed_methods)]
    fn new() -> Self {
        let database =
            Database::open(std::sync::Arc::new(SimDisk::default()), "d".as_ref(), 1024 * 1024)
                .unwrap();
        let start = Instant::now();
        let mut cluster = Self {
            txn: Txn::new(database.view().unwrap()),
            progress: Progress { agreed_version: APPLY_VERSION, ..Progress::default() },
            limits: Replicated::default(),
            sessions: Sessions::default(),
            clock: LogClock::new(0, start),
            start,
            passed: 0,
            ahead: 0,
            index: 0,
            reopened: 0,
        };
        cluster.tick();
        cluster
    }

    fn now(&self) -> Instant {
        self.start + Duration::from_millis(self.passed.cast_unsigned())
    }

    fn nodes_clock(&self) -> u64 {
        (BASE_MS + self.passed + self.ahead).max(0).cast_unsigned()
    }

    fn tick(&mut self) {
        let (wall, now) = (self.nodes_clock(), self.now());
        self.clock.set_leapt(self.progress.leap_until_ms != 0);
        self.clock.set_clocks(wall, &[wall, wall], 3, now);
        self.enter(EVICTED_PER_TICK);
    }

    /// What each entry does, as `apply` has it.
    fn enter(&mut self, evicted: usize) {
        let stamp = self.clock.stamp(self.nodes_clock(), self.now());
        let forgotten = self.progress.forgotten_before_ms;
        self.index += 1;
        self.sessions.advance(&mut self.progress, &self.limits, stamp.time_ms, stamp.clock_ms);
        self.sessions.evict(&mut self.txn, &mut self.progress, &self.limits, evicted).unwrap();
        self.txn.merge(|_, _| ());
        self.reopened += u32::from(self.progress.forgotten_before_ms < forgotten);
    }

    fn pass(&mut self, time: i64) {
        let until = self.passed + time;
        while self.passed < until {
            self.passed = until.min(self.passed + TICK);
            self.tick();
        }
    }

    /// All nodes are down for that time.
    fn stop_for(&mut self, time: i64) {
        self.passed += time;
        self.clock = LogClock::new(self.progress.time_ms, self.now());
        self.clock.set_leapt(self.progress.leap_until_ms != 0);
        self.sessions.write_back(&mut self.txn, &self.progress);
        self.sessions = Sessions::default();
        self.tick();
    }

    fn call(&mut self, key: &str, minted: i64) -> Answer {
        let latest = self.clock.clients_latest_ms(self.nodes_clock(), self.now());
        if minted.cast_unsigned() > latest + KEY_AHEAD_MAX_MS {
            return Answer::Refused;
        }
        self.enter(EVICTED_PER_ENTRY);
        let attempt = Attempt {
            module: "m",
            canonical_hash: b"",
            method: "/s/M",
            key,
            request: b"",
            caller: "".into(),
            after: None,
        };
        match self
            .sessions
            .check(&mut self.txn, &mut self.progress, &self.limits, &attempt)
            .unwrap()
        {
            KeyLookup::InTurn(_) => unreachable!("no key here has a sequence"),
            KeyLookup::New(slot) => {
                let (txn, outcome) =
                    (&mut self.txn, pb::Outcome::from(&Outcome::Refused(Refusal::NotACommand)));
                assert!(
                    self.sessions
                        .remember(txn, &mut self.progress, &self.limits, slot, self.index, outcome)
                        .unwrap()
                );
                self.txn.merge(|_, _| ());
                Answer::Ran
            }
            KeyLookup::Replay(_) => Answer::Replayed,
            KeyLookup::Again(_) => unreachable!("all replies are small"),
            KeyLookup::Refused(refusal) => {
                assert_eq!(refusal, Refusal::KeyForgotten);
                Answer::Refused
            }
        }
    }
}

/// Key-value commands, each in an entry of its own.
struct Store {
    machine: StateMachine,
    next: u64,
}

impl Store {
    /// `big` has a value of 5000 bytes; large replies have `bytes`.
    fn new(bytes: u64) -> Self {
        let mut store = Self { machine: harness::open(&SimDisk::default()), next: 1 };
        for kind in install("kvstore", embedded::KVSTORE, 0) {
            store.enter(kind);
        }
        let limits = Replicated { idempotency_bytes: bytes, ..Replicated::default() };
        store.enter(Kind::SetLimits(pb::SetLimits {
            limits: Some(limits.into()),
            ..<_>::default()
        }));
        store.put("big", vec![b'v'; 5000], "");
        store
    }

    fn enter(&mut self, kind: Kind) -> Reply {
        let entry = harness::command(self.next, BASE_MS.cast_unsigned(), kind);
        self.next += 1;
        harness::apply(&mut self.machine, &[entry]).unwrap().remove(0)
    }

    fn put(&mut self, name: &str, value: Vec<u8>, key: &str) -> Reply {
        let put = PutRequest {
            key: name.to_owned().into(),
            value: value.into(),
            prev_kv: true,
            ..PutRequest::default()
        };
        self.enter(harness::call("/kvstore.v1.KvStore/Put", put.encode_to_vec().into(), key))
    }

    /// Puts `new` if it does not exist, else reads `big`.
    fn put_or_read(&mut self, key: &str) -> Reply {
        let name = Bytes::from_static(b"new");
        let is_new = Compare {
            key: name.clone(),
            target: Some(compare::Target::Version(0)),
            ..Compare::default()
        };
        let (put, get) =
            (PutRequest { key: name, ..PutRequest::default() }, GetRequest { key: "big".into() });
        let operation = |operation| vec![Operation { operation: Some(operation) }];
        let txn = TxnRequest {
            compare: vec![is_new],
            success: operation(operation::Operation::Put(put)),
            failure: operation(operation::Operation::Get(get)),
        };
        self.enter(harness::call("/kvstore.v1.KvStore/Txn", txn.encode_to_vec().into(), key))
    }

    fn delete(&mut self, name: &str) {
        let delete = DeleteRequest { key: name.to_owned().into(), ..DeleteRequest::default() };
        self.enter(harness::call("/kvstore.v1.KvStore/Delete", delete.encode_to_vec().into(), ""));
    }

    fn rows(&self) -> u64 {
        self.machine.progress().session_rows
    }
}

/// Whether a command ended with a message.
fn is_ok(reply: &Reply) -> bool {
    matches!(harness::outcome(reply), Outcome::Ok(_))
}

/// A command as its client sends it again and again.
#[derive(Clone)]
struct Command {
    key: String,
    minted: i64,
    /// When it ran last, and how often keys had been reopened by then.
    ran: Option<(i64, u32)>,
}

impl Command {
    fn new(cluster: &Cluster, clients_ahead: i64) -> Self {
        let minted = BASE_MS + cluster.passed + clients_ahead;
        let mut tail = [0; 10];
        tail[2..].copy_from_slice(&MADE.fetch_add(1, Ordering::Relaxed).to_be_bytes());
        let key =
            uuid::Builder::from_unix_timestamp_millis(minted.cast_unsigned(), &tail).into_uuid();
        Self { key: key.to_string(), minted, ran: None }
    }

    /// Sends it and checks the invariant.
    fn send(&mut self, cluster: &mut Cluster) -> Answer {
        let answer = cluster.call(&self.key, self.minted);
        match (answer, self.ran) {
            (Answer::Ran, Some((_, reopened))) => {
                assert!(
                    cluster.reopened > reopened,
                    "a command ran twice, and the clocks were not set back"
                );
            }
            (Answer::Replayed, None) => panic!("a command that never ran has a reply"),
            _ => {}
        }
        if answer == Answer::Ran {
            self.ran = Some((cluster.passed, cluster.reopened));
        }
        answer
    }
}

#[derive(Debug, Clone)]
enum Event {
    Pass(i64),
    HostError(i64),
    SetClocks(i64),
    /// A new command of a client whose clock is so far ahead of the right time, or, if told so, of
    /// the nodes' clocks.
    New {
        ahead: i64,
        like_nodes: bool,
    },
    Retry(prop::sample::Index),
}

fn span() -> impl Strategy<Value = i64> {
    prop_oneof![4 => 0..3 * MINUTE, 2 => 0..15 * MINUTE, 1 => 0..3 * HOUR]
}

fn event() -> impl Strategy<Value = Event> {
    let error = prop_oneof![
        Just(0),
        -MINUTE..MINUTE,
        -20 * MINUTE..20 * MINUTE,
        -DAY..DAY,
        -30 * DAY..3650 * DAY
    ];
    prop_oneof![
        3 => span().prop_map(Event::Pass),
        1 => span().prop_map(Event::HostError),
        2 => error.prop_map(Event::SetClocks),
        5 => (-3 * MINUTE..10 * MINUTE, any::<bool>())
            .prop_map(|(ahead, like_nodes)| Event::New { ahead, like_nodes }),
        6 => any::<prop::sample::Index>().prop_map(Event::Retry),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// The invariant: no key that is still accepted has lost its row; whatever clocks do, unless
    /// they are set back far.
    #[test]
    fn no_command_runs_twice(events in vec(event(), 1..40)) {
        let (mut cluster, mut commands) = (Cluster::new(), Vec::<Command>::new());
        for event in events {
            match event {
                Event::Pass(time) => cluster.pass(time),
                Event::HostError(time) => cluster.stop_for(time),
                Event::SetClocks(ahead) => cluster.ahead = ahead,
                Event::New { ahead, like_nodes } => {
                    let ahead = if like_nodes { ahead + cluster.ahead } else { ahead };
                    let mut command = Command::new(&cluster, ahead);
                    command.send(&mut cluster);
                    commands.push(command);
                }
                Event::Retry(_) if commands.is_empty() => {}
                Event::Retry(which) => {
                    let at = which.index(commands.len());
                    commands[at].send(&mut cluster);
                }
            }
        }
    }

    /// A majority's clocks are set wrong and right again, with all nodes restarted or not. Clients
    /// with right clocks do not notice, also beside others whose clocks are as wrong as the nodes',
    /// or some minutes ahead.
    #[test]
    fn clocks_that_are_wrong_for_a_while_refuse_no_new_key(
        error in prop_oneof![
            (MINUTE..3650 * DAY, 0..45 * MINUTE),
            (-365 * DAY..-MINUTE, 0..9 * MINUTE),
        ],
        restarts: [bool; 2],
        others in vec((0..9 * MINUTE, any::<bool>()), 8),
        idle in 0..HOUR,
    ) {
        let mut cluster = Cluster::new();
        let mut others = others.into_iter().cycle();
        let mut serve = |cluster: &mut Cluster, time: i64| {
            let until = cluster.passed + time;
            while cluster.passed <= until {
                let mut command = Command::new(cluster, -5 * SECOND);
                assert_eq!(command.send(cluster), Answer::Ran, "{}", cluster.passed);
                let (ahead, like_nodes) = others.next().expect("it is endless");
                Command::new(cluster, if like_nodes { cluster.ahead } else { ahead }).send(cluster);
                cluster.pass(80 * SECOND);
                assert_eq!(command.send(cluster), Answer::Replayed, "{}", cluster.passed);
            }
        };
        serve(&mut cluster, 10 * MINUTE);
        let (ahead, lasts) = error;
        let wrong = (ahead, restarts[0], lasts);
        for (ahead, restarts, lasts) in [wrong, (0, restarts[1], 30 * MINUTE)] {
            cluster.ahead = ahead;
            if restarts {
                cluster.stop_for(5 * SECOND);
            }
            serve(&mut cluster, lasts);
        }
        cluster.pass(idle);
        serve(&mut cluster, 2 * HOUR);
    }
}

#[test]
fn a_night_in_which_the_cluster_was_off_refuses_no_new_key_and_leaves_nothing_behind() {
    let mut cluster = Cluster::new();
    let mut evening = Command::new(&cluster, 0);
    assert_eq!(evening.send(&mut cluster), Answer::Ran);
    cluster.stop_for(8 * HOUR);
    // Its client has been trying since the small hours.
    assert_eq!(Command::new(&cluster, -3 * HOUR).send(&mut cluster), Answer::Ran);
    assert_eq!(Command::new(&cluster, 0).send(&mut cluster), Answer::Ran);
    assert_eq!(evening.send(&mut cluster), Answer::Replayed);
    cluster.pass(HOUR + TICK);
    assert_eq!(evening.send(&mut cluster), Answer::Refused);
    assert_eq!((cluster.progress.session_rows, cluster.progress.session_bytes), (0, 0));
}

#[test]
fn a_leap_of_log_time_does_not_fill_the_table() {
    let mut cluster = Cluster::new();
    cluster.limits.idempotency_keys = 100;
    cluster.stop_for(HOUR);
    for _ in 0..500 {
        assert_eq!(Command::new(&cluster, 0).send(&mut cluster), Answer::Ran);
        cluster.pass(3 * SECOND);
    }
    assert!(cluster.progress.session_rows < 100);
}

#[test]
fn clocks_that_were_ahead_for_hours_refuse_new_keys_no_longer_than_ten_minutes() {
    let mut cluster = Cluster::new();
    cluster.ahead = DAY;
    for _ in 0..120 {
        Command::new(&cluster, DAY).send(&mut cluster);
        cluster.pass(2 * MINUTE);
    }
    cluster.ahead = 0;
    cluster.pass(10 * MINUTE + TICK);
    for _ in 0..120 {
        let mut command = Command::new(&cluster, 0);
        assert_eq!(command.send(&mut cluster), Answer::Ran);
        cluster.pass(MINUTE);
        assert_eq!(command.send(&mut cluster), Answer::Replayed);
    }
}

#[test]
fn keys_that_were_made_while_clocks_were_ahead_make_room_for_others() {
    let mut cluster = Cluster::new();
    cluster.limits.idempotency_keys = 100;
    cluster.ahead = DAY;
    cluster.tick();
    for _ in 0..50 {
        assert_eq!(Command::new(&cluster, DAY).send(&mut cluster), Answer::Ran);
    }
    cluster.pass(4 * SECOND);
    cluster.ahead = 0;
    cluster.pass(SECOND);
    for _ in 0..500 {
        assert_eq!(Command::new(&cluster, 0).send(&mut cluster), Answer::Ran);
        cluster.pass(2 * SECOND);
    }
}

#[test]
fn large_replies_leave_room_for_small_ones() {
    on_a_wasm_thread(|| {
        let mut store = Store::new(12_000);
        let large = |store: &mut Store, key: &str| store.put("big", vec![b'v'; 5000], key);
        assert!(is_ok(&large(&mut store, "a")) && is_ok(&large(&mut store, "b")));
        assert_eq!(
            harness::outcome(&large(&mut store, "c")),
            Outcome::Refused(Refusal::ReplyTooLarge)
        );
        for key in 0..100 {
            assert!(is_ok(&store.put("small", b"1".to_vec(), &key.to_string())));
        }
        assert!(large(&mut store, "a").replayed);
    });
}

#[test]
fn a_large_reply_of_a_command_that_wrote_nothing_is_not_kept_where_there_is_little_room() {
    on_a_wasm_thread(|| {
        let mut store = Store::new(8_000);
        store.put("new", Vec::new(), "");
        let first = store.put_or_read("key");
        assert!(is_ok(&first) && first.outcome.len() > 5000);
        assert_eq!(store.rows(), 1, "its key is");
        let second = store.put_or_read("key");
        assert_eq!((&second.outcome, second.replayed), (&first.outcome, false), "it ran again");
        // The first attempt may have told its client that nothing was put. So no later one may put
        // something.
        store.delete("new");
        for _ in 0..2 {
            assert_eq!(
                harness::outcome(&store.put_or_read("key")),
                Outcome::Refused(Refusal::ReplyTooLarge)
            );
        }
        assert_eq!(Reason::ReplyTooLarge.retry(), Retry::Never, "with the same key it fails again");
        let other = store.put_or_read("another key");
        assert!(is_ok(&other) && other.outcome.len() < 100, "nothing was put before");
        assert!(store.put_or_read("another key").replayed);
    });
}
