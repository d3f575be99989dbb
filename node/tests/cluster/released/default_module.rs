//! A new base's key/value module reaches a cluster before any of its nodes is upgraded.

use std::fs;
use std::time::Duration;

use balsa_client::{Client, Read};
use balsa_protocol::kvstore::{
    Event, KeepHistoryRequest, KeyValue, ListRequest, ListResponse, PutRequest, WatchRequest,
    WatchResponse,
};
use prost::Message;

use super::traffic::{PUT, put};
use super::{Release, balsa_at, root};
use crate::fixtures::operator::{activated, decided};
use crate::harness::{Setup, TIMEOUT};
use crate::modules::side_by_side::file;

const NAME: &str = "kvstore-wasm";
const PATH: &str = "k8s/base/kvstore.wasm";
const KEEP_HISTORY: &str = "/kvstore.v1.KvStore/KeepHistory";
const LIST: &str = "/kvstore.v1.KvStore/List";
const WATCH: &str = "/kvstore.v1.KvStore/Watch";
/// Longer than the test takes, so a key expires only when the node's clock is set ahead.
const LIFETIME: Duration = Duration::from_secs(240);
/// The node must still accept the client's idempotency keys then.
const WINDOW: &str = "idempotency_window_ms = 3600000";

/// Stores a key for this time, or for ever if that is zero.
async fn store(client: &Client, key: &str, time_to_live: Duration) {
    let request = PutRequest { ttl_ms: time_to_live.as_millis() as u64, ..put(key, "value") };
    client.command(PUT, request.encode_to_vec()).await.unwrap();
}

/// All keys, with their values, versions and log indexes.
async fn rows(client: &Client) -> Vec<KeyValue> {
    let request = ListRequest::default().encode_to_vec();
    let reply = client.query(LIST, request, Read::Linearizable).await.unwrap();
    ListResponse::decode(reply.message).unwrap().kvs
}

/// The first `count` changes after a log index. Waits until there are so many.
async fn history(client: &Client, after_index: u64, count: usize) -> Vec<Event> {
    let request = WatchRequest { after_index, ..WatchRequest::default() }.encode_to_vec();
    let mut stream = client.query_stream(WATCH, request, Read::Linearizable).await.unwrap();
    let mut events = Vec::new();
    while events.len() < count {
        let message = tokio::time::timeout(TIMEOUT, stream.next()).await.expect("a change comes");
        let message = message.unwrap().expect("the watch goes on");
        events.extend(WatchResponse::decode(message).unwrap().events);
    }
    events
}

/// Waits until the alarm has deleted a key, and checks that this is change number `count`.
async fn expires(client: &Client, key: &str, after_index: u64, count: usize) {
    let events = history(client, after_index, count).await;
    let last = events.last().unwrap();
    assert_eq!((events.len(), &last.key[..], &last.value), (count, key.as_bytes(), &None));
}

#[tokio::test]
async fn the_release_takes_todays_store_with_its_data_and_can_roll_back() {
    let Some(release) = Release::newest() else { return };
    let old_store = release.file(PATH);
    let new_store = fs::read(root().join(PATH)).unwrap();
    assert!(new_store != old_store, "run `make shipped-module`");
    let old_files = [file(NAME, &old_store)];
    let new_files = [file(NAME, &new_store)];
    let with = |files| Setup {
        replicas: 1,
        clocks: true,
        limits: WINDOW,
        modules: Some(files),
        ..Setup::default()
    };
    let mut cluster = release.cluster(with(&old_files)).await;
    cluster.start_all();
    cluster.ready().await;
    let client = cluster.client();
    let node = &cluster.nodes[0];

    // The old module writes keys, expiries and a history.
    let keep = KeepHistoryRequest { changes: 10_000, max_bytes: 0 }.encode_to_vec();
    let begun = client.command(KEEP_HISTORY, keep).await.unwrap().index.unwrap();
    store(&client, "kept", Duration::ZERO).await;
    store(&client, "kept", Duration::ZERO).await;
    store(&client, "old expiry", LIFETIME).await;
    let old_rows = rows(&client).await;
    let old_history = history(&client, begun, 3).await;
    assert_eq!(old_rows.len(), 2);

    // The new module reads them, and deletes the key when its time has come.
    cluster.give_all(with(&new_files));
    let swap = decided(&cluster, NAME, &new_store, 0).await;
    activated(&swap);
    assert_eq!(rows(&client).await, old_rows);
    assert_eq!(history(&client, begun, 3).await, old_history);
    node.set_clock(LIFETIME);
    expires(&client, "old expiry", begun, 4).await;

    store(&client, "kept", Duration::ZERO).await;
    store(&client, "new expiry", LIFETIME).await;
    let new_rows = rows(&client).await;
    let new_history = history(&client, begun, 6).await;

    // After a rollback, the old module does the same with what the new one has written.
    let socket = node.socket();
    let rollback = ["--socket", socket.to_str().unwrap(), "module", "rollback", NAME];
    balsa_at(&release.binary, cluster.dir(), &rollback).await.ends(0);
    activated(&decided(&cluster, NAME, &old_store, swap.index).await);
    assert_eq!(rows(&client).await, new_rows);
    assert_eq!(history(&client, begun, 6).await, new_history);
    node.set_clock(2 * LIFETIME);
    expires(&client, "new expiry", begun, 7).await;
    assert_eq!(rows(&client).await, new_rows[..1]);
}
