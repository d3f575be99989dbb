//! Clients fill real volumes, under settings that leave the nodes as little room as possible.

use balsa_client::Read;
use balsa_protocol::kvstore::{DeleteRangeRequest, GetRequest, GetResponse, PutRequest};
use futures::future::join_all;
use prost::Message;

use crate::harness::{Cluster, Mount, Setup, turn_alone, until};

const VOLUME_BYTES: u64 = 128 << 20;
const VALUE_BYTES: usize = 200_000;
const WRITERS: usize = 4;
/// No reserve, and neither a checkpoint nor a trim of the log before the volume is full.
const SETTINGS: [(&str, &str); 6] = [
    ("BALSA_STORAGE__RESERVE_BYTES", "0 B"),
    ("BALSA_STORAGE__CACHE_BYTES", "16 GiB"),
    ("BALSA_STORAGE__CHECKPOINT_BYTES", "4 GiB"),
    ("BALSA_STORAGE__CHECKPOINT_INTERVAL_MS", "3600000"),
    ("BALSA_RAFT__SNAPSHOT_LOG_BYTES", "64 GiB"),
    ("BALSA_RAFT__KEEP_LOG_BYTES", "1 TiB"),
];

fn key(writer: usize, number: usize) -> String {
    format!("{writer}/{number}")
}

fn value(number: usize) -> Vec<u8> {
    vec![number as u8; VALUE_BYTES]
}

/// Puts rows until one is refused, and returns how many were stored.
async fn fill(cluster: &Cluster, writer: usize) -> usize {
    let (client, mut number) = (cluster.client(), 0);
    loop {
        let (key, value) = (key(writer, number).into(), value(number).into());
        let put = PutRequest { key, value, ..PutRequest::default() }.encode_to_vec();
        if let Err(error) = client.command("/kvstore.v1.KvStore/Put", put).await {
            assert!(error.to_string().contains("DISK_FULL"), "{error}");
            return number;
        }
        number += 1;
    }
}

async fn assert_stored(cluster: &Cluster, writer: usize, rows: usize) {
    let client = cluster.client();
    for number in 0..rows {
        let get = GetRequest { key: key(writer, number).into() }.encode_to_vec();
        let reply = client.query("/kvstore.v1.KvStore/Get", get, Read::Linearizable).await.unwrap();
        let row = GetResponse::decode(reply.message).unwrap().kv.unwrap();
        assert!(row.value == value(number), "row {number} of writer {writer} has changed");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_fills_its_volumes_refuses_growth_restarts_and_deletes() {
    let mut cluster = Cluster::stopped_in(turn_alone().await, Setup::default());
    let mount = |node| Mount::new(node, VOLUME_BYTES);
    let Some(_mounts) = cluster.nodes.iter().map(mount).collect::<Option<Vec<_>>>() else {
        return balsa_skip::skipped("root");
    };
    for node in &mut cluster.nodes {
        node.environment.extend(SETTINGS.map(|(name, value)| (name, value.to_owned())));
    }
    cluster.start_all();
    cluster.ready().await;

    let rows = join_all((0..WRITERS).map(|writer| fill(&cluster, writer))).await;
    assert!(rows.iter().all(|rows| *rows > 0), "{rows:?}");
    cluster.assert_same_state().await;

    for node in &mut cluster.nodes {
        node.kill().await;
    }
    cluster.start_all();
    cluster.ready().await;

    for writer in 1..WRITERS {
        cluster.balsa(&["delete", &key(writer, 0)]).await.ends(0);
        let prefix = format!("{writer}/").into();
        let rest = DeleteRangeRequest { prefix, ..DeleteRangeRequest::default() }.encode_to_vec();
        cluster.client().command("/kvstore.v1.KvStore/DeleteRange", rest).await.unwrap();
    }
    until("there is room again", async || {
        (cluster.balsa(&["put", "tree", "oak"]).await.code == 0).then_some(())
    })
    .await;
    assert_stored(&cluster, 0, rows[0]).await;
    cluster.assert_same_state().await;
}
