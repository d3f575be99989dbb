//! A stream of commands is refused, and succeeds when it is sent again with its key.

use std::path::Path;

use balsa_client::{Call, Client, Error, Kind, Read};
use balsa_protocol::kvstore::{DeleteRequest, GetRequest, GetResponse, PutRequest};
use bytes::Bytes;
use futures::stream;
use prost::Message;
use uuid::Uuid;

use crate::harness::{Cluster, Node, Setup, until};

const SERVICE: &str = "/kvstore.v1.KvStore";

/// Three nodes that do not run yet, whose key/value store has a quota of 1 MiB.
async fn with_quota() -> Cluster {
    let wasm = Path::new(env!("CARGO_MANIFEST_DIR")).join("../k8s/base/kvstore.wasm");
    let module =
        format!("[[module]]\nname = \"kvstore-wasm\"\npath = {wasm:?}\nmax_bytes = \"1 MiB\"\n");
    Cluster::stopped(Setup { limits: &module, ..Setup::default() }).await
}

fn put(key: &str, value: Vec<u8>) -> Bytes {
    let (key, value) = (key.to_owned().into(), value.into());
    PutRequest { key, value, ..PutRequest::default() }.encode_to_vec().into()
}

fn reason(error: &Error) -> Option<&str> {
    let Error::Refused(refusal) = error else { return None };
    refusal.reason.as_deref()
}

/// Puts a large value under `x`, then a small one. Repeats that while nodes are not available.
async fn load(client: &Client, key: &str) -> Result<(), Error> {
    let kind = Kind::Command { key: key.to_owned() };
    let call = Call { path: format!("{SERVICE}/Load"), request: Bytes::new(), kind };
    let attempt = async || {
        let requests = [put("x", vec![b'1'; 50_000]), put("x", b"last".to_vec())];
        let mut responses = client.stream(&call, stream::iter(requests)).await?;
        while responses.next().await?.is_some() {}
        Ok(())
    };
    until("the stream is answered", async || match attempt().await {
        Err(Error::Interrupted(_) | Error::OutcomeUnknown { .. }) => None,
        ended => Some(ended),
    })
    .await
}

async fn value(client: &Client) -> Bytes {
    let get = GetRequest { key: "x".into() }.encode_to_vec();
    let reply = client.query(&format!("{SERVICE}/Get"), get, Read::Linearizable).await.unwrap();
    GetResponse::decode(reply.message).unwrap().kv.unwrap_or_default().value
}

async fn delete(client: &Client, key: &'static str) {
    let delete = DeleteRequest { key: key.into(), ..DeleteRequest::default() };
    client.command(&format!("{SERVICE}/Delete"), delete.encode_to_vec()).await.unwrap();
}

/// Has the quota refuse the first command of a stream, makes room, and sends the stream again.
async fn refuse_and_resend(node: &Node) -> Result<(), Error> {
    let client = node.client();
    delete(&client, "x").await;
    client.command(&format!("{SERVICE}/Put"), put("filler", vec![0; 1_020_000])).await.unwrap();

    let key = Uuid::now_v7().to_string();
    let error = load(&client, &key).await.unwrap_err();
    assert_eq!(reason(&error), Some("QUOTA_EXCEEDED"), "{error}");
    assert_ne!(value(&client).await, "last", "a command ran after a refused one");

    delete(&client, "filler").await;
    load(&client, &key).await?;
    assert_eq!(value(&client).await, "last");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_stream_succeeds_when_it_is_sent_again() {
    let mut cluster = with_quota().await;
    cluster.start_all();
    cluster.ready().await;
    let leader = cluster.leader().await;
    for at in [leader, cluster.follower().await] {
        refuse_and_resend(&cluster.nodes[at]).await.unwrap();
    }

    // This leader has never heard from the member that is down.
    let [one, other] = [(leader + 1) % 3, (leader + 2) % 3];
    for node in &mut cluster.nodes {
        node.kill().await;
    }
    for at in [one, other] {
        cluster.nodes[at].start();
    }
    cluster.ready().await;
    refuse_and_resend(&cluster.nodes[one]).await.unwrap();
    cluster.assert_same_state().await;
}

#[tokio::test]
async fn the_command_line_names_the_failed_line_and_runs_no_later_command() {
    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    // Each takes three lines. Four digits are base64, and an empty key fails.
    let message = |number| match number {
        300 => "{\n}\n\n".to_owned(),
        _ => format!("{{\n\"key\": \"{number:04}\"}}\r\n\n"),
    };
    std::fs::write(cluster.dir().join("rows"), (0..1000).map(message).collect::<String>()).unwrap();
    for (output, place) in [("text", "line 901: this command failed"), ("json", "\"line\":901")] {
        let ran = cluster.balsa(&["call", "KvStore/Load", "@rows", "-o", output]).await;
        assert!(ran.err.contains(place), "{}", ran.err);
        assert_eq!(ran.ends(5).lines().count(), 300);
    }
    let keys = cluster.balsa(&["list", "--keys-only", "--hex"]).await.ends(0);
    assert_eq!(keys.lines().count(), 300);
}
