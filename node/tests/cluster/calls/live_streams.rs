//! Live streams: each watcher gets exactly the history, whatever happens to nodes and modules, and
//! streams of a module that was stopped end.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use balsa_client::{Client, Error, Read, Stream};
use balsa_engine::testing::{append_section, module_wasm};
use balsa_protocol::kvstore::put_request::Condition;
use balsa_protocol::kvstore::{
    DeleteRequest, KeepHistoryRequest, PutRequest, WatchRequest, WatchResponse,
};
use bytes::Bytes;
use futures::future::join_all;
use prost::Message;

use crate::fixtures::abacus::Abacus;
use crate::fixtures::load::client;
use crate::fixtures::operator::{activated, decided};
use crate::harness::{Cluster, Setup, TIMEOUT, until};
use crate::modules::side_by_side::file;

const PUT: &str = "/kvstore.v1.KvStore/Put";
const DELETE: &str = "/kvstore.v1.KvStore/Delete";
const KEEP_HISTORY: &str = "/kvstore.v1.KvStore/KeepHistory";
const WATCH: &str = "/kvstore.v1.KvStore/Watch";

const STORE: &str = "kvstore-wasm";
const WATCHERS: usize = 100;
const WRITERS: usize = 3;
/// A writer's pause after two commands, which limits the rate.
const PACE: Duration = Duration::from_millis(250);
/// The last key that is put.
const END: &str = "w/end";

/// Log index, key, and the new value.
type Change = (u64, Bytes, Option<Bytes>);

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> PutRequest {
    PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() }
}

/// Switches the history on. Returns the log index at which it begins.
async fn keep_history(client: &Client) -> u64 {
    let request = KeepHistoryRequest { changes: 10_000, max_bytes: 0 }.encode_to_vec();
    client.command(KEEP_HISTORY, request).await.unwrap().index.unwrap()
}

async fn open(client: &Client, after_index: u64) -> Stream {
    let request = WatchRequest { prefix: "w/".into(), after_index, history_id: 0 }.encode_to_vec();
    client.query_stream(WATCH, request, Read::Linearizable).await.unwrap()
}

/// Puts and deletes a key until `stop`. Returns all changes.
async fn write(client: Client, number: usize, stop: Arc<AtomicBool>) -> Vec<Change> {
    let (mut changes, key) = (Vec::new(), Bytes::from(format!("w/{number}")));
    for turn in 0_u64.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let value = Bytes::from(turn.to_string());
        let request = put(key.clone(), value.clone()).encode_to_vec();
        let reply = client.command(PUT, request).await.unwrap();
        changes.push((reply.index.unwrap(), key.clone(), Some(value)));
        let request = DeleteRequest { key: key.clone(), prev_kv: false }.encode_to_vec();
        let reply = client.command(DELETE, request).await.unwrap();
        changes.push((reply.index.unwrap(), key.clone(), None));
        tokio::time::sleep(PACE).await;
    }
    changes
}

/// Follows the changes after a log index up to [`END`]. When the stream ends, it continues at
/// another node.
async fn watch(client: Client, mut after_index: u64) -> Vec<Change> {
    let mut changes = Vec::new();
    loop {
        let mut stream = open(&client, after_index).await;
        while let Ok(Some(message)) = stream.next().await {
            let response = WatchResponse::decode(message).unwrap();
            after_index = response.index;
            for event in response.events {
                if event.key == END {
                    return changes;
                }
                changes.push((event.index, event.key, event.value));
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_watcher_gets_each_change_once_and_in_order() {
    let store = module_wasm(STORE);
    let modules = [file(STORE, &store)];
    let raft = "snapshot_log_bytes = \"1 MiB\"\nkeep_log_bytes = 0\n";
    let setup = Setup { modules: Some(&modules), raft: Some(raft), ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    cluster.start_all();
    cluster.ready().await;

    let begun = keep_history(&cluster.client()).await;
    let stop = Arc::new(AtomicBool::new(false));
    let options = cluster.options();
    let client = |number| client(&options, number, TIMEOUT);
    let watchers: Vec<_> =
        (0..WATCHERS).map(|number| tokio::spawn(watch(client(number), begun))).collect();
    let writers: Vec<_> = (0..WRITERS)
        .map(|number| tokio::spawn(write(client(number), number, stop.clone())))
        .collect();

    the_leader_dies_and_gets_a_snapshot(&mut cluster).await;
    let mut other = store.clone();
    append_section(&mut other, "salt", b"other");
    cluster.put_all(&format!("{STORE}.wasm"), &other);
    activated(&decided(&cluster, STORE, &other, 0).await);
    let leader = cluster.leader().await;
    assert!(cluster.nodes[leader].terminate().await.success());
    cluster.nodes[leader].start();
    cluster.ready().await;

    stop.store(true, Ordering::Relaxed);
    let mut history: Vec<_> =
        join_all(writers).await.into_iter().flat_map(Result::unwrap).collect();
    history.sort();
    cluster.client().command(PUT, put(END, "").encode_to_vec()).await.unwrap();
    for watcher in watchers {
        let sent = tokio::time::timeout(TIMEOUT, watcher).await;
        let sent = sent.expect("a watcher was not sent the last change").unwrap();
        let different = sent.iter().zip(&history).find(|(sent, made)| sent != made);
        assert!(
            sent == history,
            "a watcher was sent {} changes of {}; the first difference: {different:?}",
            sent.len(),
            history.len()
        );
    }
    cluster.assert_same_state().await;
}

/// While the leader is dead, the others trim their logs.
async fn the_leader_dies_and_gets_a_snapshot(cluster: &mut Cluster) {
    let dead = cluster.leader().await;
    cluster.nodes[dead].kill().await;
    let leader = cluster.leader().await;
    let known = cluster.nodes[leader].tells_own_status().await.last_index;
    // It fills the log, and changes nothing: the key must exist, and does not.
    let large = PutRequest {
        condition: Some(Condition::IfAbsent(false)),
        ..put("absent", vec![0; 512 * 1024])
    };
    let (client, large) = (cluster.client(), large.encode_to_vec());
    until("the others have purged what it needs", async || {
        client.command(PUT, large.clone()).await.unwrap();
        cluster.has_purged(known).await.then_some(())
    })
    .await;
    let before = cluster.nodes[dead].log().len();
    cluster.nodes[dead].start();
    cluster.nodes[dead].says(before, "receiving a snapshot").await;
    cluster.ready().await;
}

#[tokio::test]
async fn streams_of_a_module_that_was_stopped_end() {
    let (store, other) = (module_wasm(STORE), Abacus::default().wasm());
    let modules = [file("abacus", &other), file(STORE, &store)];
    let setup = Setup { replicas: 1, ..Setup::default() };
    let cluster = Cluster::start(Setup { modules: Some(&modules), ..setup }).await;
    // A new cluster is ready with its first module.
    until("both modules are active", async || {
        (cluster.nodes[0].own_status().await?.modules.len() == 2).then_some(())
    })
    .await;
    let client = cluster.client();
    let begun = keep_history(&client).await;
    let mut stream = open(&client, begun).await;
    assert!(stream.next().await.unwrap().is_some(), "the first response comes at once");

    cluster.give_all(Setup { modules: Some(&modules[..1]), ..setup });
    let error = loop {
        match stream.next().await {
            Ok(message) => assert!(message.is_some(), "it ended without an error"),
            Err(error) => break error,
        }
    };
    // UNAVAILABLE: clients open it again.
    let Error::Interrupted(why) = error else { panic!("{error:?}") };
    assert!(why.contains("NOT_READY"), "{why}");
}
