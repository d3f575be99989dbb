//! One flipped bit in one replica ends in a fence of that replica alone.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use balsa_client::{Error, Read};
use balsa_engine::storage::keys::state_prefix;
use balsa_engine::storage::{Database, Files, Txn};
use balsa_protocol::kvstore::GetRequest;
use futures::future::join_all;
use prost::Message;

use crate::harness::{Cluster, Setup, stays, until};

const GET: &str = "/kvstore.v1.KvStore/Get";

/// Flips a bit in the value that the key/value store has under `key`.
fn flip_a_bit(data_dir: &Path, key: &[u8]) {
    let mut database = Database::open(Arc::new(Files), data_dir, 1 << 20).unwrap();
    let start = state_prefix("kvstore-wasm");
    let mut rows = Vec::new();
    let visit = |row: &[u8], value: &[u8]| {
        if row.starts_with(&start) && row.ends_with(key) {
            rows.push((row.to_vec(), value.to_vec()));
        }
        std::ops::ControlFlow::Continue(())
    };
    let mut txn = Txn::new(database.view().unwrap());
    txn.view().each(&start, None, visit).unwrap();
    let [(row, value)] = &mut rows[..] else { panic!("one row has that key: {rows:?}") };
    // The store's header comes before the user's bytes.
    *value.last_mut().unwrap() ^= 1;
    txn.put(row.clone(), value.as_slice());
    txn.merge(|_, _| ());
    database.checkpoint(&mut txn).unwrap();
}

#[tokio::test]
async fn a_flipped_bit_fences_only_that_node_permanently() {
    let mut cluster = Cluster::start(Setup::default()).await;
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
    let broken = cluster.follower().await;
    assert!(cluster.nodes[broken].terminate().await.success());
    flip_a_bit(&cluster.nodes[broken].data_dir, b"fruit");
    cluster.nodes[broken].start();
    cluster.ready().await;
    // No command has read the value yet. This one does, and answers with it.
    assert_eq!(cluster.balsa(&["put", "fruit", "pear", "--prev"]).await.ends(0), "apple");
    assert_fenced(&cluster, broken).await;
    assert!(cluster.nodes[broken].data_dir.join("fenced").exists());
    no_majority_is_built_on_it(&cluster, broken).await;

    cluster.balsa(&["put", "fruit", "plum"]).await.ends(0);
    assert_eq!(cluster.balsa(&["get", "fruit"]).await.ends(0), "plum");
    let log = cluster.nodes[broken].log();
    let (_, since) = log.split_once("this node fences itself").expect("it says so");
    assert!(
        since.lines().count() < 20,
        "it is called all the time, and says so each time: {since}"
    );
    cluster.nodes[broken].kill().await;
    cluster.nodes[broken].start();
    assert_fenced(&cluster, broken).await;
    no_majority_is_built_on_it(&cluster, broken).await;
    let node = &cluster.nodes[broken];
    stays("it stays fenced", Duration::from_secs(1), async || !node.is_ready().await).await;
    cluster.balsa(&["put", "fruit", "fig"]).await.ends(0);
    the_others_go_on(&cluster, (broken + 1) % 3).await;

    // The others agree.
    cluster.nodes[broken].kill().await;
    cluster.ready().await;
    cluster.assert_same_state().await;
}

/// It answers, but does not follow: without the other follower the leader would have no majority.
async fn no_majority_is_built_on_it(cluster: &Cluster, broken: usize) {
    let other = until("one follows", async || {
        let statuses = cluster.nodes[(broken + 1) % 3].status().await?.nodes;
        statuses.iter().position(|node| node.role == "follower")
    })
    .await;
    let ran = cluster.balsa(&["member", "remove", &cluster.nodes[other].name, "--yes"]).await;
    let why = "there would be no majority: only 1 of 2 voters would be available";
    assert!(ran.code == 5 && ran.err.contains(why), "{ran:?}");
}

/// After many entries, a status has digests of only some indexes. If those of the fenced node
/// counted, its index would be undecided between two nodes, and no command would be accepted.
async fn the_others_go_on(cluster: &Cluster, other: usize) {
    let (client, put) = (cluster.client(), b"\x0a\x01k".to_vec());
    let puts = (0..300).map(|_| client.command("/kvstore.v1.KvStore/Put", put.clone()));
    join_all(puts).await.into_iter().for_each(|done| drop(done.unwrap()));
    let other = &cluster.nodes[other];
    let last = other.tells_own_status().await.last_index;
    until("log time moves on", async || {
        (other.own_status().await?.last_index > last + 3).then_some(())
    })
    .await;
}

async fn assert_fenced(cluster: &Cluster, broken: usize) {
    let name = &cluster.nodes[broken].name;
    for node in cluster.running() {
        let fenced = until(&format!("{} knows that {name} is fenced", node.name), async || {
            let status = node.status().await?;
            let fenced: Vec<_> =
                status.nodes.into_iter().filter(|node| !node.fenced.is_empty()).collect();
            (!fenced.is_empty()).then_some(fenced)
        })
        .await;
        assert!(
            fenced.iter().all(|fenced| fenced.name == *name && fenced.role == "fenced"),
            "{fenced:?}"
        );
    }
    let node = &cluster.nodes[broken];
    until("it says why it is not ready", async || {
        node.get("/readyz?verbose").await.filter(|answer| answer.contains("[-]not_fenced failed"))
    })
    .await;
    let get = GetRequest { key: "fruit".into() }.encode_to_vec();
    let client = node.client_within(Duration::from_millis(300));
    for read in [Read::Linearizable, Read::Stale { min_index: 0 }] {
        until("a read is told why it is not served", async || {
            match client.query(GET, get.clone(), read).await {
                Err(Error::Unavailable { last, .. }) => last.contains("FENCED").then_some(()),
                other => panic!("a fenced node answered {other:?}"),
            }
        })
        .await;
    }
    for at in (0..3).filter(|at| *at != broken) {
        let other = &cluster.nodes[at];
        until(&format!("{} is not concerned", other.name), async || {
            other.is_ready().await.then_some(())
        })
        .await;
    }
}
