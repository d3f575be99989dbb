//! A node whose log has entries that the cluster lacks keeps its data, however old its log is.

use std::fs;

use super::{
    Snapshot, assert_all_vote, assert_waits, has, old_data, put, recover_all, start_with_a_key,
};
use crate::harness::{Cluster, Setup, balsa};
use crate::members::moves::stop_all;

/// Makes a cluster that was rolled back unnoticed, and has then gone on in a later term.
/// Also returns the only copy of the key `lost`, which is of balsa-2.
async fn lose_a_write() -> (Cluster, Snapshot) {
    let mut cluster = start_with_a_key(Setup::default()).await;
    // Snapshots from different moments would not make one cluster.
    stop_all(&mut cluster).await;
    let older: Vec<_> = cluster.nodes.iter_mut().map(Snapshot::take).collect();
    cluster.start_all();
    cluster.ready().await;
    put(&cluster, "lost").await;
    cluster.assert_same_state().await;
    let newer = Snapshot::take(&mut cluster.nodes[2]);
    let term = cluster.term().await;

    stop_all(&mut cluster).await;
    for (snapshot, node) in older.iter().zip(&cluster.nodes) {
        snapshot.restore_blocks(node);
    }
    cluster.start_all();
    cluster.ready().await;
    while cluster.term().await <= term {
        cluster.lead(cluster.follower().await).await;
    }
    for key in ["late-1", "late-2", "late-3"] {
        put(&cluster, key).await;
    }
    cluster.assert_same_state().await;
    (cluster, newer)
}

/// Makes a cluster of what balsa-2 has kept, and looks for the lost key there.
async fn assert_lost_write_is_kept(mut cluster: Cluster) {
    assert_all_vote(&cluster).await;
    assert!(has(&cluster, "late-3").await && !has(&cluster, "lost").await);

    stop_all(&mut cluster).await;
    let (node, aside) = (&cluster.nodes[2], cluster.dir().join("aside"));
    fs::rename(old_data(node).expect("balsa-2 has kept its data"), &aside).unwrap();
    node.lose_volume();
    fs::rename(aside, &node.data_dir).unwrap();
    let line = ["recover", "--yes", "--config", "balsa.toml", "--name", "balsa-2"];
    balsa(cluster.dir(), &line).await.ends(0);
    cluster.nodes[2].start();
    assert!(has(&cluster, "lost").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_rejoins_keeps_a_write_that_the_cluster_has_lost() {
    let (mut cluster, newer) = lose_a_write().await;
    cluster.nodes[2].kill().await;
    newer.restore_files(&cluster.nodes[2]);
    cluster.start_all();
    cluster.nodes[2].says(0, "joins as a new member").await;
    assert_lost_write_is_kept(cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_recovery_from_a_newer_log_keeps_a_write_that_only_an_older_log_has() {
    let (mut cluster, newer) = lose_a_write().await;
    stop_all(&mut cluster).await;
    for node in &mut cluster.nodes[..2] {
        Snapshot::take(node).restore_files(node);
    }
    newer.restore_files(&cluster.nodes[2]);
    cluster.start_all();
    for node in &cluster.nodes {
        assert_waits(node).await;
    }

    recover_all(&cluster, 0, &["--yes"]).await.ends(0);
    assert_lost_write_is_kept(cluster).await;
}
