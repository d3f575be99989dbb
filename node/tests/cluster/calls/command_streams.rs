//! Streams of commands while leaders are killed: the applied commands are a prefix of those sent.
//! Repeating a stream with its key completes it, and applies no command twice.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use balsa_client::{Call, Client, Error, Kind, Read};
use balsa_protocol::kvstore::{ListRequest, ListResponse, PutRequest};
use bytes::Bytes;
use futures::future::join_all;
use futures::{StreamExt, stream};
use prost::Message;
use uuid::Uuid;

use crate::fixtures::load::{client, pause};
use crate::harness::{Cluster, Setup, TIMEOUT, until};

const LOAD: &str = "/kvstore.v1.KvStore/Load";
const LIST: &str = "/kvstore.v1.KvStore/List";

const CLIENTS: usize = 3;
/// Commands of a stream.
const COMMANDS: usize = 100;
/// Commands that are sent without a pause.
const BURST: usize = 10;

/// What the clients have done.
#[derive(Default)]
struct Progress {
    stop: AtomicBool,
    completed: AtomicU64,
    broken: AtomicU64,
}

/// Puts numbered keys below `prefix`. Returns how many were answered, and how the stream ended.
async fn load(client: &Client, prefix: &str, key: &str) -> (usize, Result<(), Error>) {
    let prefix = prefix.to_owned();
    let requests = stream::iter(0..COMMANDS).then(move |number| {
        let key = Bytes::from(format!("{prefix}{number:05}"));
        async move {
            if number % BURST == 0 {
                pause().await;
            }
            PutRequest { key, ..PutRequest::default() }.encode_to_vec().into()
        }
    });
    let kind = Kind::Command { key: key.to_owned() };
    let call = Call { path: LOAD.into(), request: Bytes::new(), kind };
    let mut responses = match client.stream(&call, requests).await {
        Ok(responses) => responses,
        Err(error) => return (0, Err(error)),
    };
    let mut answered = 0;
    loop {
        match responses.next().await {
            Ok(Some(_)) => answered += 1,
            Ok(None) => return (answered, Ok(())),
            Err(error) => return (answered, Err(error)),
        }
    }
}

/// Counts the applied commands of a stream. They must be the first ones, each applied once.
async fn applied(client: &Client, prefix: &str) -> usize {
    let request = ListRequest { prefix: prefix.to_owned().into(), ..ListRequest::default() };
    let listed = client.query(LIST, request.encode_to_vec(), Read::Linearizable).await.unwrap();
    let found = ListResponse::decode(listed.message).unwrap().kvs;
    for (number, kv) in found.iter().enumerate() {
        assert_eq!((&*kv.key, kv.version), (format!("{prefix}{number:05}").as_bytes(), 1));
    }
    found.len()
}

/// Loads one stream after the other. Repeats each until it is complete.
async fn work(client: Client, number: usize, progress: Arc<Progress>) {
    for round in 0.. {
        if progress.stop.load(Ordering::Relaxed) {
            return;
        }
        let (prefix, key) = (format!("{number}/{round}/"), Uuid::now_v7().to_string());
        loop {
            let (answered, ended) = load(&client, &prefix, &key).await;
            let applied = applied(&client, &prefix).await;
            assert!(applied >= answered, "{answered} were answered, and {applied} applied");
            match ended {
                Ok(()) => break assert_eq!((answered, applied), (COMMANDS, COMMANDS)),
                Err(Error::Interrupted(_) | Error::OutcomeUnknown { .. }) => {
                    progress.broken.fetch_add(1, Ordering::Relaxed);
                }
                Err(error) => panic!("a stream ended with {error}"),
            }
            pause().await;
        }
        progress.completed.fetch_add(1, Ordering::Relaxed);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_of_commands_is_applied_in_order_and_completed_by_a_repetition() {
    let setup = Setup::default();
    let mut cluster = Cluster::start(setup).await;
    let (options, progress) = (cluster.options(), Arc::new(Progress::default()));
    let clients: Vec<_> = (0..CLIENTS)
        .map(|number| {
            let client = client(&options, number, TIMEOUT);
            tokio::spawn(work(client, number, Arc::clone(&progress)))
        })
        .collect();
    let goes_on = async || {
        let completed = progress.completed.load(Ordering::Relaxed);
        until("streams are completed", async || {
            let more = progress.completed.load(Ordering::Relaxed) - completed;
            (more >= CLIENTS as u64).then_some(())
        })
        .await;
    };
    goes_on().await;
    for _ in 0..3 {
        let leader = cluster.leader().await;
        cluster.nodes[leader].kill().await;
        goes_on().await;
        cluster.nodes[leader].start();
        cluster.ready().await;
    }
    progress.stop.store(true, Ordering::Relaxed);
    join_all(clients).await.into_iter().for_each(Result::unwrap);
    assert!(progress.broken.load(Ordering::Relaxed) > 0, "no stream broke");
    cluster.assert_same_state().await;
}
