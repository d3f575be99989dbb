//! A majority has its original volumes: no acknowledged write is lost, and no operator is needed.

use std::time::Duration;

use super::{
    Snapshot, assert_all_vote, assert_waits, has, ids, keeps_old_data, put, recover_all,
    start_with_a_key,
};
use crate::harness::{Setup, stays};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_makes_no_majority_with_a_node_that_is_behind_and_later_joins_as_a_new_member() {
    let mut cluster = start_with_a_key(Setup::default()).await;
    let before = ids(&cluster).await;
    let cluster_id = cluster.status().await.cluster_id;
    let snapshot = Snapshot::take(&mut cluster.nodes[1]);

    // Only balsa-0 and balsa-1 store these writes, and then balsa-1 forgets them.
    cluster.nodes[2].kill().await;
    let keys: Vec<_> = (0..20).map(|number| format!("late-{number}")).collect();
    for key in &keys {
        put(&cluster, key).await;
    }
    cluster.nodes[0].kill().await;
    cluster.nodes[1].kill().await;
    snapshot.restore_files(&cluster.nodes[1]);

    cluster.nodes[1].start();
    cluster.nodes[2].start();
    assert_waits(&cluster.nodes[1]).await;
    cluster.nodes[1].says(0, "is a copy of a running node's").await;
    let behind = &cluster.nodes[2];
    behind.tells_own_status().await;
    stays("no leader is elected", Duration::from_secs(4), async || !behind.is_ready().await).await;

    // The operator learns who may have more, and changes nothing without a confirmation.
    let shown = recover_all(&cluster, 2, &[]).await;
    assert!(
        shown.code == 2 && shown.err.contains("possibly with a newer log: balsa-0."),
        "{shown:?}"
    );

    cluster.nodes[0].start();
    cluster.nodes[1].says(0, "joins as a new member").await;
    assert_all_vote(&cluster).await;
    for key in &keys {
        assert!(has(&cluster, key).await, "{key} is lost");
    }
    let after = ids(&cluster).await;
    assert!(after[0] == before[0] && after[1] != before[1] && after[2] == before[2]);
    assert_eq!(cluster.status().await.cluster_id, cluster_id);
    assert_ne!(cluster.nodes[1].tells_own_status().await.restore_note, "");
    assert!(!keeps_old_data(&cluster.nodes[1]), "the leader has its last entry");

    let refused = recover_all(&cluster, 1, &["--yes"]).await;
    assert!(refused.code == 5 && refused.err.contains("needs no recovery"), "{refused:?}");
    assert_eq!(ids(&cluster).await, after);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn peers_that_have_stayed_up_expose_a_disk_snapshot_and_an_old_copy_of_a_stopped_node() {
    let mut cluster = start_with_a_key(Setup::default()).await;
    cluster.lead(0).await;
    for (at, is_stopped) in [(1, false), (2, true)] {
        if is_stopped {
            assert!(cluster.nodes[at].terminate().await.success());
        }
        let snapshot = Snapshot::take(&mut cluster.nodes[at]);
        cluster.start_all();
        cluster.ready().await;
        let key = format!("late-{at}");
        put(&cluster, &key).await;
        cluster.assert_same_state().await;
        // The nodes exchange their positions for a status.
        for node in &cluster.nodes {
            node.tells_status().await;
        }

        let before = ids(&cluster).await;
        let node = &mut cluster.nodes[at];
        node.kill().await;
        match is_stopped {
            true => snapshot.restore_files(node),
            false => snapshot.restore_blocks(node),
        }
        node.start();
        node.says(0, "is outdated").await;
        node.says(0, "joins as a new member").await;
        assert_all_vote(&cluster).await;
        assert_ne!(ids(&cluster).await[at], before[at]);
        assert!(has(&cluster, &key).await);
        assert!(cluster.nodes.iter().all(|node| !node.log().contains("two live nodes")));
    }
}
