//! Clients of `modules/etcd`, which runs beside the usual module with `--etcd`.
//!
//! Watchers put the history together, one state for each revision. At the end, each answer must fit
//! the state of its revision.

mod messages;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use balsa_client::{Call, Kind, Read};
use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::Message;
use rand::random_range;
use tokio::task::JoinSet;

use self::messages::{Event, Found, Grant, KeyValue, Put, Range, Watch, Watched};
use crate::clients::pause;
use crate::cluster::CLIENT_PORT;
use crate::report::{count, fail};
use crate::world::World;

const TIMEOUT: Duration = Duration::from_secs(4);
const WATCHERS: usize = 3;
/// The revision of an empty store.
const FIRST_REVISION: i64 = 1;

type State = BTreeMap<String, KeyValue>;

/// The running clients. They end when this is dropped.
pub(crate) struct Clients {
    seen: Rc<Seen>,
    callers: JoinSet<()>,
    _watchers: JoinSet<()>,
}

struct Seen {
    world: Rc<World>,
    /// The highest revision in an answer.
    revision: Cell<i64>,
    /// The last revision that each watcher has got.
    watched: [Cell<i64>; WATCHERS],
    states: RefCell<BTreeMap<i64, State>>,
    /// Each put has a value of its own.
    values: RefCell<BTreeSet<String>>,
    puts: RefCell<Vec<KeyValue>>,
    ranges: RefCell<Vec<Found>>,
}

impl Clients {
    pub(crate) fn start(world: &Rc<World>) -> Self {
        let seen = Rc::new(Seen {
            world: world.clone(),
            revision: FIRST_REVISION.into(),
            watched: [FIRST_REVISION; WATCHERS].map(Cell::new),
            states: BTreeMap::from([(FIRST_REVISION, State::new())]).into(),
            values: RefCell::default(),
            puts: RefCell::default(),
            ranges: RefCell::default(),
        });
        let (mut callers, mut watchers) = (JoinSet::new(), JoinSet::new());
        for watcher in 0..WATCHERS {
            callers.spawn_local(seen.clone().call_at_random());
            watchers.spawn_local(seen.clone().watch(watcher));
        }
        Self { seen, callers, _watchers: watchers }
    }

    /// For a cluster without faults.
    pub(crate) async fn check(self) {
        drop(self.callers);
        let (seen, world) = (&self.seen, &self.seen.world);
        world.demand("etcd's API serves", async || seen.put(0).await.is_some()).await;
        let is_free = |kvs: Vec<KeyValue>| kvs.iter().all(|kv| kv.lease == 0);
        world.demand("leases have expired", async || seen.range().await.is_some_and(is_free)).await;
        let have_all = async || seen.watched.iter().all(|last| *last >= seen.revision);
        world.demand("etcd's watchers have caught up", have_all).await;
        let states = seen.states.borrow();
        for put in seen.puts.take() {
            if states[&put.mod_revision].get(&put.key) != Some(&put) {
                fail(format!("{put:?} is lost"));
            }
        }
        for found in seen.ranges.take() {
            if !states[&found.header.revision].values().eq(&found.kvs) {
                fail(format!("{found:?} is not the state of its revision"));
            }
        }
        count("checks", "etcd's history");
    }
}

fn any_key() -> String {
    random_range('a'..'h').into()
}

fn keys(key: String, end: &str) -> Range {
    Range { key, range_end: end.into(), ..Range::default() }
}

fn decode<M: Message + Default>(message: Bytes) -> M {
    M::decode(message).unwrap_or_else(|error| fail(error))
}

impl Seen {
    async fn call_at_random(self: Rc<Self>) {
        loop {
            pause(self.world.scenario.client_pause).await;
            match random_range(0..10) {
                0 => _ = self.call("KV/DeleteRange", keys(any_key(), "d")).await,
                1 => {
                    let oldest = self.watched.iter().map(Cell::get).min().unwrap_or_default();
                    self.call("KV/Compact", oldest).await;
                }
                2 => {
                    let id = random_range(1..i64::MAX);
                    self.call("Lease/LeaseGrant", Grant { ttl: 2, id }).await;
                    self.put(id).await;
                }
                3..7 => _ = self.put(0).await,
                _ => _ = self.range().await,
            }
        }
    }

    /// One attempt without an idempotency key, as etcd's clients make it.
    async fn call(&self, method: &str, request: impl Message) -> Option<Bytes> {
        let client = World::client_of([self.world.any_node()], CLIENT_PORT, TIMEOUT / 8);
        let kind = match method {
            "KV/Range" => Kind::Query(Read::Linearizable),
            _ => Kind::Command { key: String::new() },
        };
        let call = Call { path: format!("/etcdserverpb.{method}"), request: Bytes::new(), kind };
        let request = stream::iter([request.encode_to_vec().into()]);
        let reply = client.stream(&call, request).await.ok()?.next().await.ok()??;
        count("calls", method);
        Some(reply)
    }

    /// The answer must have at least `more` revisions than all answers before the call.
    async fn in_order(&self, method: &str, request: impl Message, more: i64) -> Option<Found> {
        let before = self.revision.get();
        let found: Found = decode(self.call(method, request).await?);
        let revision = found.header.revision;
        if revision < before + more {
            fail(format!("{method} has the revision {revision}, after an answer with {before}"));
        }
        self.revision.update(|highest| highest.max(revision));
        Some(found)
    }

    async fn put(&self, lease: i64) -> Option<()> {
        let put = Put { key: any_key(), value: rand::random::<u64>().to_string(), lease };
        let mod_revision = self.in_order("KV/Put", put.clone(), 1).await?.header.revision;
        let Put { key, value, lease } = put;
        self.puts.borrow_mut().push(KeyValue { key, mod_revision, value, lease });
        Some(())
    }

    async fn range(&self) -> Option<Vec<KeyValue>> {
        let found = self.in_order("KV/Range", keys("a".into(), "z"), 0).await?;
        self.ranges.borrow_mut().push(found.clone());
        Some(found.kvs)
    }

    /// Watches all keys and asks for progress. Continues at any node when its stream ends.
    async fn watch(self: Rc<Self>, watcher: usize) {
        let last = &self.watched[watcher];
        let call = Call::query("/etcdserverpb.Watch/Watch", "", Read::Linearizable);
        loop {
            pause(Duration::from_millis(300)).await;
            let client = World::client_of([self.world.any_node()], CLIENT_PORT, TIMEOUT / 2);
            let all =
                Range { start_revision: last.get() + 1, prev_kv: true, ..keys("a".into(), "z") };
            let progress = stream::repeat(()).then(|()| async {
                pause(Duration::from_secs(1)).await;
                Watch { create: None, progress: Some(()) }
            });
            let requests = stream::iter([Watch { create: Some(all), progress: None }]);
            let requests = requests.chain(progress).map(|it| it.encode_to_vec().into());
            let Ok(mut messages) = client.stream(&call, requests).await else { continue };
            while let Ok(Some(message)) = messages.next().await {
                let message: Watched = decode(message);
                let is_progress = !message.created && message.events.is_empty();
                if message.canceled || is_progress && message.header.revision > last.get() {
                    fail(format!("a watcher at revision {} got {message:?}", last.get()));
                }
                for events in message.events.chunk_by(|a, b| a.kv.mod_revision == b.kv.mod_revision)
                {
                    last.set(last.get() + 1);
                    self.see(last.get(), events);
                }
            }
        }
    }

    /// These must be all events of `revision`.
    fn see(&self, revision: i64, events: &[Event]) {
        let mut states = self.states.borrow_mut();
        let (mut state, is_new) =
            (states[&(revision - 1)].clone(), !states.contains_key(&revision));
        for Event { kv, prev_kv } in events {
            let before = match kv.value.as_str() {
                "" => state.remove(&kv.key),
                value if is_new && !self.values.borrow_mut().insert(value.into()) => {
                    fail(format!("{kv:?} was applied twice"))
                }
                _ => state.insert(kv.key.clone(), kv.clone()),
            };
            if kv.mod_revision != revision || before != *prev_kv {
                fail(format!("a watcher got {events:?} for revision {revision}, after {before:?}"));
            }
        }
        if *states.entry(revision).or_insert_with(|| state.clone()) != state {
            fail(format!("watchers got different events for revision {revision}"));
        }
        count("calls", "revision sent to a watcher");
    }
}
