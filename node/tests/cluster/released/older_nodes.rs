//! A node of this release beside nodes that are too old for its log entries. The newest release
//! stands in for such nodes, with a pin on the version before its own.

use balsa_consensus::config::HOLD;
use balsa_engine::command::{APPLY_VERSION, OLDEST_APPLY_VERSION};

use super::Release;
use crate::harness::{Cluster, Node, Setup, until};

const OLD_VERSION: u32 = OLDEST_APPLY_VERSION - 1;
const WARNING: &str = "this release cannot run beside";

fn make_old(node: &mut Node, release: &Release) {
    node.program = Some(release.binary.clone());
    node.environment = vec![(HOLD, OLD_VERSION.to_string())];
}

fn make_new(node: &mut Node) {
    node.program = None;
    node.environment.clear();
}

/// Starts the node with this release, and waits until it has noticed its old peers.
async fn start_beside_old_nodes(node: &mut Node) {
    make_new(node);
    node.start();
    until("the new node says why it is not ready", async || {
        node.own_status().await?.not_ready.concat().contains(WARNING).then_some(())
    })
    .await;
    node.says(0, WARNING).await;
    assert!(node.tells_status().await.warnings.concat().contains(WARNING));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_nodes_harm_no_older_ones_and_take_over_once_those_have_stopped() {
    let Some(release) = Release::newest() else { return };
    let mut cluster = Cluster::stopped(Setup::default()).await;
    cluster.nodes.iter_mut().for_each(|node| make_old(node, &release));
    cluster.start_all();
    cluster.ready().await;
    cluster.balsa(&["put", "first", "1"]).await.ends(0);

    eprintln!("--- two nodes are new, and could elect one another");
    for at in [0, 1] {
        assert!(cluster.nodes[at].terminate().await.success());
        start_beside_old_nodes(&mut cluster.nodes[at]).await;
    }
    cluster.balsa(&["put", "second", "2"]).await.ends(0);
    assert_eq!(cluster.nodes[2].tells_status().await.apply_version, OLD_VERSION);

    eprintln!("--- the old release takes a data directory back");
    assert!(cluster.nodes[0].terminate().await.success());
    make_old(&mut cluster.nodes[0], &release);
    cluster.nodes[0].start();
    until("the old release serves again", async || cluster.nodes[0].is_ready().await.then_some(()))
        .await;
    cluster.balsa(&["put", "third", "3"]).await.ends(0);

    eprintln!("--- all nodes are killed, and start with this release");
    for node in &mut cluster.nodes {
        node.kill().await;
        make_new(node);
    }
    cluster.start_all();
    cluster.ready().await;
    for (key, value) in [("first", "1"), ("second", "2"), ("third", "3")] {
        assert_eq!(cluster.balsa(&["get", key]).await.ends(0).trim(), value);
    }
    until("the newest version is in use", async || {
        (cluster.status().await.apply_version == APPLY_VERSION).then_some(())
    })
    .await;
    cluster.assert_same_state().await;
}
