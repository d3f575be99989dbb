//! Clients that write or read all the time, and count the answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use balsa_client::{Call, Client, Endpoint, Error, Options, Read};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream;
use prost::Message;
use tokio::task::JoinHandle;

use crate::harness::{Cluster, TIMEOUT, until};
use crate::hostile::{
    ADD, GET, GetRequest, GetResponse, PUT, PutRequest, STREAM, StreamRequest, TOTAL, number,
    total, total_in,
};

/// One of this many commands of a client is a Put, each with a new key.
const PUT_EVERY: u64 = 8;
/// Messages of a stream: enough for it to take a while.
const STREAMED: u32 = 2_000;
/// A client's pause after each call, unless a test is about full load. It does not wait for
/// anything, but limits the rate: other tests run at the same time, and nodes are debug builds.
const PACE: Duration = Duration::from_millis(50);
/// The timeout of a client that retries until it knows the outcome.
const PATIENCE: Duration = Duration::from_secs(30);

/// Pauses a client after a call, to leave processor time to other tests.
pub(crate) async fn pause() {
    tokio::time::sleep(PACE).await;
}

/// Running clients.
pub(crate) struct Load {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
    clients: Vec<JoinHandle<Tally>>,
}

/// The results of all clients.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    /// The sum of the Adds that were acknowledged.
    pub(crate) added: u64,
    /// Adds whose outcome is not known yet, and what they add.
    open: Vec<(Call, u64)>,
    /// Calls that were not applied, according to the client.
    pub(crate) refused: u64,
    /// Calls with an unknown outcome.
    pub(crate) unknown: u64,
    /// Of acknowledged commands.
    pub(crate) commands: Took,
    /// Of the readers' queries.
    pub(crate) queries: Took,
    /// Of the readers' streams, from the first attempt to the end of the last.
    pub(crate) streams: Took,
    /// Streams that were restarted, because their node had stopped.
    pub(crate) restarted: u64,
    /// Keys of acknowledged Puts. A value repeats its key.
    pub(crate) puts: Vec<Bytes>,
}

/// Number and longest duration of calls.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Took {
    pub(crate) calls: u64,
    pub(crate) longest: Duration,
}

impl Took {
    fn note(&mut self, begun: Instant) {
        self.join(Self { calls: 1, longest: begun.elapsed() });
    }

    fn join(&mut self, other: Self) {
        self.calls += other.calls;
        self.longest = self.longest.max(other.longest);
    }
}

impl Load {
    /// `count` clients, which begin with different nodes. Half of them have a timeout shorter than
    /// an election, and accept "unavailable" and "outcome unknown". The others retry until they
    /// know the outcome.
    pub(crate) fn start(cluster: &Cluster, count: usize, value_bytes: usize) -> Self {
        Self::with(&cluster.options(), "load", count, value_bytes, PACE, some_are_impatient)
    }

    /// The same, but all clients retry until they know the outcome.
    pub(crate) fn patient(cluster: &Cluster, count: usize, value_bytes: usize) -> Self {
        Self::with(&cluster.options(), "load", count, value_bytes, PACE, |_| PATIENCE)
    }

    /// Like [`Load::start`], without pauses.
    pub(crate) fn full(cluster: &Cluster, count: usize, value_bytes: usize) -> Self {
        let pace = Duration::ZERO;
        Self::with(&cluster.options(), "load", count, value_bytes, pace, some_are_impatient)
    }

    /// Like [`Load::start`], for the nodes at these addresses. Keys begin with `prefix`.
    pub(crate) fn start_at(
        endpoints: &[Endpoint],
        prefix: &str,
        count: usize,
        value_bytes: usize,
    ) -> Self {
        let options = Options::new(endpoints.to_vec(), PATIENCE);
        Self::with(&options, prefix, count, value_bytes, PACE, some_are_impatient)
    }

    fn with(
        options: &Options,
        prefix: &str,
        count: usize,
        value_bytes: usize,
        pace: Duration,
        patience: impl Fn(usize) -> Duration,
    ) -> Self {
        let (stop, acknowledged) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let clients = (0..count).map(|number| {
            let client = client(options, number, patience(number));
            let (stop, acknowledged) = (Arc::clone(&stop), Arc::clone(&acknowledged));
            tokio::spawn(work(
                format!("{prefix}/{number}"),
                client,
                value_bytes,
                pace,
                stop,
                acknowledged,
            ))
        });
        let clients = clients.collect();
        Self { stop, acknowledged, clients }
    }

    /// Adds a reader of the total for each node. They retry until they succeed.
    pub(crate) fn with_queries(self, cluster: &Cluster) -> Self {
        self.at_each_node(cluster, ask)
    }

    /// The same, and readers of a stream, which fail the test if a node is killed under them.
    pub(crate) fn with_readers(self, cluster: &Cluster) -> Self {
        self.with_queries(cluster).at_each_node(cluster, listen)
    }

    fn at_each_node<F: Future<Output = Tally> + Send + 'static>(
        mut self,
        cluster: &Cluster,
        read: fn(Client, Arc<AtomicBool>) -> F,
    ) -> Self {
        let options = cluster.options();
        for first in 0..options.endpoints.len() {
            let client = client(&options, first, PATIENCE);
            self.clients.push(tokio::spawn(read(client, Arc::clone(&self.stop))));
        }
        self
    }

    /// Commands acknowledged so far.
    pub(crate) fn acknowledged(&self) -> u64 {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// Returns once `count` more commands have been acknowledged.
    pub(crate) async fn goes_on(&self, count: u64) {
        let enough = self.acknowledged() + count;
        until("the clients' commands are acknowledged", async || {
            (self.acknowledged() >= enough).then_some(())
        })
        .await;
    }

    /// Returns once commands have been acknowledged for that long.
    pub(crate) async fn goes_on_for(&self, time: Duration) {
        let begun = Instant::now();
        while begun.elapsed() < time {
            self.goes_on(1).await;
        }
    }

    /// Stops the clients after their current commands.
    pub(crate) async fn stop(mut self) -> Tally {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Tally::default();
        for client in std::mem::take(&mut self.clients) {
            all.join(client.await.unwrap());
        }
        all
    }
}

impl Drop for Load {
    /// Also stops the clients of a test that failed.
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// The timeout of a client. Half of them have one that is shorter than an election.
pub(crate) fn some_are_impatient(number: usize) -> Duration {
    if number.is_multiple_of(2) { Duration::from_millis(700) } else { PATIENCE }
}

/// A client that begins with the node at `first`, which can be more than their number.
pub(crate) fn client(options: &Options, first: usize, timeout: Duration) -> Client {
    let mut options = Options { timeout, first_contact: timeout, ..options.clone() };
    let first = first % options.endpoints.len();
    options.endpoints.rotate_left(first);
    Client::new(options)
}

async fn work(
    prefix: String,
    client: Client,
    value_bytes: usize,
    pace: Duration,
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicU64>,
) -> Tally {
    let mut tally = Tally::default();
    for turn in 1.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let begun = Instant::now();
        let told = match turn % PUT_EVERY {
            0 => put(&client, &mut tally, format!("{prefix}/{turn}").into(), value_bytes).await,
            _ => add(&client, &mut tally, 1 + turn % 7).await,
        };
        match told {
            Ok(()) => {
                acknowledged.fetch_add(1, Ordering::Relaxed);
                tally.commands.note(begun);
                settle(&client, &mut tally).await;
            }
            Err(error) => tally.failed(&error),
        }
        tokio::time::sleep(pace).await;
    }
    let deadline = Instant::now() + TIMEOUT;
    while !tally.open.is_empty() {
        assert!(Instant::now() < deadline, "the outcome of an Add does not become known");
        settle(&client, &mut tally).await;
    }
    tally
}

/// Reads the total, which never decreases.
async fn ask(client: Client, stop: Arc<AtomicBool>) -> Tally {
    let (mut tally, mut last) = (Tally::default(), 0);
    while !stop.load(Ordering::Relaxed) {
        let begun = Instant::now();
        match total(&client, Read::Linearizable).await {
            Ok(now) => {
                assert!(now >= last, "a total of {now} was read after one of {last}");
                last = now;
                tally.queries.note(begun);
            }
            Err(error) => tally.failed(&error),
        }
        pause().await;
    }
    tally
}

/// Reads streams. Restarts one whose node stops, as docs/reference/errors.md recommends.
async fn listen(client: Client, stop: Arc<AtomicBool>) -> Tally {
    let (mut tally, mut begun) = (Tally::default(), Instant::now());
    while !stop.load(Ordering::Relaxed) {
        match whole_stream(&client).await {
            Ok(()) => tally.streams.note(begun),
            Err(Error::Interrupted(why)) if why.contains("SHUTTING_DOWN") => {
                tally.restarted += 1;
                continue;
            }
            Err(error) => tally.failed(&error),
        }
        // A lower rate, because a stream takes much more time than another call.
        tokio::time::sleep(4 * PACE).await;
        begun = Instant::now();
    }
    tally
}

async fn whole_stream(client: &Client) -> Result<(), Error> {
    let request = StreamRequest { count: STREAMED, bytes: 100, ending: 0 }.encode_to_vec();
    let mut stream = client.query_stream(STREAM, request, Read::Linearizable).await?;
    let mut messages = 0;
    while stream.next().await?.is_some() {
        messages += 1;
    }
    assert_eq!(messages, STREAMED, "it ended well, and too early");
    Ok(())
}

async fn add(client: &Client, tally: &mut Tally, amount: u64) -> Result<(), Error> {
    let call = Call::command(ADD, number(amount));
    match client.call(&call).await {
        Ok(_) => tally.added += amount,
        Err(error) => {
            if matches!(error, Error::OutcomeUnknown { .. }) {
                tally.open.push((call, amount));
            }
            return Err(error);
        }
    }
    Ok(())
}

/// Retries the Adds with an unknown outcome with the same keys, so that each is applied once.
async fn settle(client: &Client, tally: &mut Tally) {
    while let Some((call, amount)) = tally.open.pop() {
        match client.call(&call).await {
            Ok(_) => tally.added += amount,
            Err(Error::OutcomeUnknown { .. } | Error::Unavailable { .. }) => {
                return tally.open.push((call, amount));
            }
            Err(other) => panic!("a client that asked again was told {other}"),
        }
    }
}

async fn put(
    client: &Client,
    tally: &mut Tally,
    key: Bytes,
    value_bytes: usize,
) -> Result<(), Error> {
    let request = PutRequest { key: key.clone(), value: value(&key, value_bytes) };
    client.command(PUT, request.encode_to_vec()).await?;
    tally.puts.push(key);
    Ok(())
}

/// The key, repeated.
fn value(key: &Bytes, bytes: usize) -> Bytes {
    Bytes::from(key.repeat(bytes / key.len() + 1)).slice(..bytes)
}

impl Tally {
    /// Adds the results of other clients.
    pub(crate) fn join(&mut self, other: Self) {
        self.added += other.added;
        self.open.extend(other.open);
        self.refused += other.refused;
        self.unknown += other.unknown;
        self.commands.join(other.commands);
        self.queries.join(other.queries);
        self.streams.join(other.streams);
        self.restarted += other.restarted;
        self.puts.extend(other.puts);
    }

    /// Counts a call that failed.
    fn failed(&mut self, error: &Error) {
        match error {
            Error::OutcomeUnknown { .. } => self.unknown += 1,
            Error::Unavailable { .. } => self.refused += 1,
            other => panic!("a client was told {other}"),
        }
    }

    /// No acknowledged write is lost, and none was applied twice.
    pub(crate) async fn assert_kept(&self, cluster: &Cluster, value_bytes: usize) {
        let clients: Vec<_> = cluster.running().map(|node| node.client()).collect();
        self.assert_kept_by(&clients, value_bytes).await;
    }

    /// The same, read through these nodes: the total through each, and each Put through one of
    /// them. Another check compares their states.
    pub(crate) async fn assert_kept_by(&self, clients: &[Client], value_bytes: usize) {
        let mut min_index = 0;
        for client in clients {
            let total = client.query(TOTAL, Vec::new(), Read::Linearizable).await.unwrap();
            assert_eq!(
                total_in(&total),
                self.added,
                "the sum of what was added; {} calls refused",
                self.refused
            );
            min_index = total.index.unwrap();
        }
        // A stale read from this index on needs no confirmation by the leader.
        let read = Read::Stale { min_index };
        let reads = self.puts.iter().zip(clients.iter().cycle()).map(async |(key, client)| {
            let request = GetRequest { key: key.clone() }.encode_to_vec();
            let reply = client.query(GET, request, read).await.unwrap();
            let found = GetResponse::decode(reply.message).unwrap().value;
            assert_eq!(found.as_ref(), Some(&value(key, value_bytes)), "{key:?} was acknowledged");
        });
        stream::iter(reads).buffer_unordered(16).collect::<()>().await;
    }
}
