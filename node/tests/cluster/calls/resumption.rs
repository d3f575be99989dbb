//! Where a live stream reads: a watch does not continue from an index that the cluster has lost,
//! and a client's message sees that client's writes.

use balsa_client::{Call, Client, Code, Error, Kind, Read};
use balsa_engine::testing::{HEAR, ModuleSection, PUT, Text, board};
use balsa_protocol::kvstore::{KeepHistoryRequest, PutRequest, WatchRequest, WatchResponse};
use bytes::Bytes;
use futures::channel::mpsc;
use prost::Message;
use prost_types::FileDescriptorSet;

use crate::backups::restores::restore;
use crate::harness::{Cluster, Setup, balsa};
use crate::modules::side_by_side::file;

const SERVICE: &str = "/kvstore.v1.KvStore";

/// Returns the log index.
async fn command(client: &Client, method: &str, request: impl Message) -> u64 {
    let reply = client.command(&format!("{SERVICE}/{method}"), request.encode_to_vec()).await;
    reply.unwrap().index.unwrap()
}

async fn put(client: &Client, key: &'static str) -> u64 {
    command(client, "Put", PutRequest { key: key.into(), ..PutRequest::default() }).await
}

/// The keys in the first response of a watch, or the code of its error.
async fn first(client: &Client, after_index: u64, read: Read) -> Result<Vec<Bytes>, Code> {
    let request = WatchRequest { after_index, ..WatchRequest::default() }.encode_to_vec();
    let mut stream = match client.query_stream(&format!("{SERVICE}/Watch"), request, read).await {
        Err(Error::Rejected(rejection)) => return Err(rejection.code),
        opened => opened.unwrap(),
    };
    let response = WatchResponse::decode(stream.next().await.unwrap().unwrap()).unwrap();
    Ok(response.events.into_iter().map(|event| event.key).collect())
}

#[tokio::test]
async fn a_watch_continues_after_a_restore_only_from_an_index_of_the_backup() {
    let mut cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let client = cluster.client();
    command(&client, "KeepHistory", KeepHistoryRequest { changes: 2_500, max_bytes: 0 }).await;
    let kept = put(&client, "kept").await;
    let backup = cluster.dir().join("state.backup");
    let (path, socket) = (backup.to_str().unwrap(), cluster.nodes[0].socket());
    balsa(cluster.dir(), &["backup", path, "--socket", socket.to_str().unwrap()]).await.ends(0);
    let lost = put(&client, "lost").await;

    cluster.nodes[0].kill().await;
    cluster.nodes[0].lose_volume();
    restore(&cluster, &backup).await.ends(0);
    cluster.start_all();
    cluster.ready().await;
    let client = cluster.client();
    let ahead = put(&client, "new").await + 1_000_000;
    let (fresh, stale) = (Read::Linearizable, Read::Stale { min_index: 0 });
    assert_eq!(first(&client, kept, fresh).await, Ok(vec!["new".into()]));
    assert_eq!(first(&client, lost, fresh).await, Err(Code::OutOfRange));
    assert_eq!(first(&client, lost, stale).await, Err(Code::OutOfRange));
    assert_eq!(first(&client, ahead, fresh).await, Err(Code::OutOfRange));
    assert_eq!(first(&client, ahead, stale).await, Ok(vec![]));
}

/// The module `board`, in whose metadata [`HEAR`] takes a stream of requests.
fn two_way_board() -> Vec<u8> {
    let (mut wasm, name) = (board(), b"balsa.module");
    let at = wasm.windows(name.len()).rposition(|window| window == name).unwrap();
    let mut section = ModuleSection::decode(&wasm[at + name.len()..]).unwrap();
    let mut files = FileDescriptorSet::decode(&section.file_descriptor_set[..]).unwrap();
    files.file[0].service[0].method[2].client_streaming = Some(true);
    section.file_descriptor_set = files.encode_to_vec();
    // The old section gets another name.
    wasm[at] = b'x';
    section.append_to(&mut wasm);
    wasm
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_on_a_live_stream_sees_its_clients_writes() {
    let text = |text: &str| Bytes::from(Text { text: text.into() }.encode_to_vec());
    let wasm = two_way_board();
    let modules = [file("board", &wasm)];
    let cluster = Cluster::start(Setup { modules: Some(&modules), ..Setup::default() }).await;
    let writer = cluster.nodes[cluster.leader().await].client();
    let follower = &cluster.nodes[cluster.follower().await];
    let (requests, sent) = mpsc::unbounded();
    let kind = Kind::Query(Read::Linearizable);
    let call = Call { path: HEAR.into(), request: Bytes::new(), kind };
    let mut responses = follower.client().stream(&call, sent).await.unwrap();
    for round in 0..20 {
        // The stream follows the other key until it gets the message.
        let key = ["a", "b"][round % 2];
        writer.command(PUT, text(&format!("{key}={round}"))).await.unwrap();
        requests.unbounded_send(text(key)).unwrap();
        assert_eq!(responses.next().await.unwrap(), Some(text(&round.to_string())));
    }
}
