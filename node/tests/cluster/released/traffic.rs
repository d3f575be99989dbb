//! Clients of the key/value store that check each answer: keyed commands, streams of commands,
//! queries and watches. They call all nodes in turn, and no call may fail.
//!
//! Each writer has one key. Its version counts the puts, so it shows one that is lost, applied
//! twice, or out of order.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

use balsa_client::{Call, Client, Error, Options, Read};
use balsa_protocol::kvstore::{
    GetRequest, GetResponse, KeepHistoryRequest, PutRequest, PutResponse, WatchRequest,
    WatchResponse,
};
use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::Message;
use tokio::task::JoinHandle;

use crate::fixtures::load::{client, pause};
use crate::harness::{Cluster, TIMEOUT, until};

pub(super) const PUT: &str = "/kvstore.v1.KvStore/Put";
pub(super) const GET: &str = "/kvstore.v1.KvStore/Get";
const LOAD: &str = "/kvstore.v1.KvStore/Load";
const KEEP_HISTORY: &str = "/kvstore.v1.KvStore/KeepHistory";
const WATCH: &str = "/kvstore.v1.KvStore/Watch";

/// Writers, and watchers.
const CLIENTS: usize = 3;
/// Commands of a stream, which pauses after half of them.
const STREAMED: u64 = 12;
/// A watcher moves to the next node after this many changes.
const WATCHED: usize = 50;
/// The last key that is put.
const END: &str = "w/end";

/// Log index, key and version.
pub(super) type Change = (u64, Bytes, u64);

pub(super) fn put(key: &str, value: impl Into<Bytes>) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: value.into(), ..PutRequest::default() }
}

/// One put and a stream of puts to the same key. Each has its idempotency key.
pub(super) struct Round {
    key: String,
    /// The key's version before.
    version: u64,
    single: Call,
    stream: Call,
}

impl Round {
    pub(super) fn new(key: &str, version: u64) -> Self {
        let single = Call::command(PUT, put(key, (version + 1).to_string()).encode_to_vec());
        Self { key: key.to_owned(), version, single, stream: Call::command(LOAD, Bytes::new()) }
    }

    /// Sends it, the first time or again. Returns its changes.
    pub(super) async fn send(&self, client: &Client) -> Vec<Change> {
        let single = client.call(&self.single).await.unwrap().message;
        let deadline = Instant::now() + TIMEOUT;
        let streamed = loop {
            match self.send_stream(client).await {
                Ok(responses) => break responses,
                Err(
                    Error::Interrupted(_)
                    | Error::OutcomeUnknown { .. }
                    | Error::Unavailable { .. },
                ) if Instant::now() < deadline => pause().await,
                Err(error) => panic!("a stream was told {error}"),
            }
        };
        let responses = [single].into_iter().chain(streamed);
        let changes: Vec<Change> = responses
            .map(|response| PutResponse::decode(response).unwrap())
            .map(|put| (put.mod_index, self.key.clone().into(), put.version))
            .collect();
        let versions: Vec<_> = changes.iter().map(|(_, _, version)| *version).collect();
        let expected: Vec<_> = (self.version + 1..=self.last_version()).collect();
        assert_eq!(versions, expected, "the versions of {}", self.key);
        changes
    }

    async fn send_stream(&self, client: &Client) -> Result<Vec<Bytes>, Error> {
        let (key, last) = (self.key.clone(), self.last_version());
        let requests = stream::iter(self.version + 2..=last).then(move |version| {
            let request = put(&key, version.to_string()).encode_to_vec().into();
            async move {
                if version == last - STREAMED / 2 {
                    pause().await;
                }
                request
            }
        });
        let (mut stream, mut responses) = (client.stream(&self.stream, requests).await?, vec![]);
        while let Some(response) = stream.next().await? {
            responses.push(response);
        }
        Ok(responses)
    }

    fn last_version(&self) -> u64 {
        self.version + 1 + STREAMED
    }

    /// Checks that its last put is the key's last one.
    pub(super) async fn assert_kept(&self, client: &Client) {
        let request = GetRequest { key: self.key.clone().into() }.encode_to_vec();
        let reply = client.query(GET, request, Read::Linearizable).await.unwrap();
        let found = GetResponse::decode(reply.message).unwrap().kv.expect("the key exists");
        let last = self.last_version();
        assert_eq!((found.version, found.value), (last, last.to_string().into()), "{}", self.key);
    }
}

/// Running clients.
pub(super) struct Traffic {
    options: Options,
    stop: Arc<AtomicBool>,
    /// Each with the number of its rounds.
    writers: Vec<(Arc<AtomicUsize>, JoinHandle<Vec<Change>>)>,
    watchers: Vec<JoinHandle<Vec<Change>>>,
}

impl Traffic {
    pub(super) async fn start(cluster: &Cluster) -> Self {
        let history = KeepHistoryRequest { changes: 10_000, max_bytes: 0 }.encode_to_vec();
        let begun = cluster.client().command(KEEP_HISTORY, history).await.unwrap().index.unwrap();
        let (options, stop) = (cluster.options(), Arc::<AtomicBool>::default());
        let writers = (0..CLIENTS).map(|number| {
            let rounds = Arc::<AtomicUsize>::default();
            (rounds.clone(), tokio::spawn(write(options.clone(), number, rounds, stop.clone())))
        });
        let writers = writers.collect();
        let watchers = (0..CLIENTS).map(|first| tokio::spawn(watch(options.clone(), first, begun)));
        Self { watchers: watchers.collect(), writers, options, stop }
    }

    /// Returns once each writer has done a whole round at each node.
    pub(super) async fn goes_on(&self) {
        let count = |rounds: &AtomicUsize| rounds.load(Ordering::Relaxed);
        let before: Vec<_> = self.writers.iter().map(|(rounds, _)| count(rounds)).collect();
        for ((rounds, task), before) in self.writers.iter().zip(before) {
            until("a writer has called all nodes", async || {
                assert!(!task.is_finished(), "a writer has failed");
                (count(rounds) > before + self.options.endpoints.len()).then_some(())
            })
            .await;
        }
    }

    /// Stops the writers, and checks that each watcher got exactly the acknowledged changes.
    pub(super) async fn stop(self) {
        self.stop.store(true, Ordering::Relaxed);
        let mut history = Vec::new();
        for (_, writer) in self.writers {
            history.extend(writer.await.unwrap());
        }
        history.sort();
        Client::new(self.options).command(PUT, put(END, "").encode_to_vec()).await.unwrap();
        for watcher in self.watchers {
            let sent = tokio::time::timeout(TIMEOUT, watcher).await;
            let sent = sent.expect("a watcher was not sent the last change").unwrap();
            let different = sent.iter().zip(&history).find(|(sent, made)| sent != made);
            assert_eq!((sent.len(), different), (history.len(), None), "a watcher's changes");
        }
    }
}

async fn write(
    options: Options,
    number: usize,
    rounds: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
) -> Vec<Change> {
    let (key, mut changes) = (format!("w/{number}"), Vec::new());
    let mut node = client(&options, number, TIMEOUT);
    while !stop.load(Ordering::Relaxed) {
        let round = Round::new(&key, changes.len() as u64);
        changes.extend(round.send(&node).await);
        node = client(&options, number + 1 + rounds.fetch_add(1, Ordering::Relaxed), TIMEOUT);
        round.assert_kept(&node).await;
        pause().await;
    }
    changes
}

/// Follows the changes after a log index up to [`END`].
async fn watch(options: Options, mut node: usize, mut after_index: u64) -> Vec<Change> {
    let mut changes = Vec::new();
    loop {
        let (client, enough) = (client(&options, node, TIMEOUT), changes.len() + WATCHED);
        let request =
            WatchRequest { prefix: "w/".into(), after_index, history_id: 0 }.encode_to_vec();
        let mut stream = client.query_stream(WATCH, request, Read::Linearizable).await.unwrap();
        while changes.len() < enough
            && let Ok(Some(message)) = stream.next().await
        {
            let response = WatchResponse::decode(message).unwrap();
            after_index = response.index;
            for event in response.events {
                if event.key == END {
                    return changes;
                }
                changes.push((event.index, event.key, event.version));
            }
        }
        node += 1;
    }
}
