//! What happens to healthy clusters does not look like a restore.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::{ARCHIVE, COMMAND, Snapshot, await_archive, has, ids, put, start_with_a_key};
use crate::harness::{Cluster, Setup, until};
use crate::members::moves::stop_all;

/// Starts the stopped nodes, and checks that the same members serve without a word of a restore.
async fn assert_starts_as_before(cluster: &mut Cluster, before: &[u64]) {
    cluster.start_all();
    cluster.ready().await;
    assert!(has(cluster, "early").await);
    assert_eq!(ids(cluster).await, before);
    for node in &cluster.nodes {
        let own = node.tells_own_status().await;
        assert_eq!((&*own.restored, &*own.restore_note), ("", ""));
        assert!(!node.log().contains(COMMAND));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn crashes_lag_and_changed_attributes_of_files_are_no_restore() {
    let mut cluster = start_with_a_key(Setup { security: ARCHIVE, ..Setup::default() }).await;
    let before = ids(&cluster).await;

    // A node falls behind its peers and the archive, and returns beside them, and then before them.
    for is_first in [false, true] {
        cluster.nodes[2].kill().await;
        put(&cluster, "late").await;
        await_archive(&cluster).await;
        if is_first {
            stop_all(&mut cluster).await;
            cluster.nodes[2].start();
            assert_eq!(cluster.nodes[2].tells_own_status().await.restored, "");
        }
        assert_starts_as_before(&mut cluster, &before).await;
    }

    // As Kubernetes does for `fsGroup`. Only root can choose another owner.
    stop_all(&mut cluster).await;
    let owner = if rustix::process::getuid().is_root() { "65532:65532" } else { "$(id -u)" };
    let script = format!("chown -R {owner} data && chmod -R g+rw data && touch data/*/*");
    let changed = Command::new("sh").args(["-c", &script]).current_dir(cluster.dir()).status();
    assert!(changed.unwrap().success());
    assert_starts_as_before(&mut cluster, &before).await;

    // The volumes are attached at another path.
    stop_all(&mut cluster).await;
    fs::rename(cluster.dir().join("data"), cluster.dir().join("mounted")).unwrap();
    std::os::unix::fs::symlink("mounted", cluster.dir().join("data")).unwrap();
    assert_starts_as_before(&mut cluster, &before).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_system_without_birth_times_gives_no_evidence() {
    let mut cluster = start_with_a_key(Setup::default()).await;
    let before = ids(&cluster).await;

    // Each file has a new inode after the crash, as on some network file systems.
    stop_all(&mut cluster).await;
    for node in &mut cluster.nodes {
        node.environment.push(("BALSA_TEST_PORTABLE", "1".into()));
        Snapshot::take(node).restore_files(node);
    }
    assert_starts_as_before(&mut cluster, &before).await;
    until("the status names the nodes", async || {
        let said = cluster.balsa(&["status"]).await.out;
        said.contains("would show a restore of balsa-0, balsa-1, balsa-2,").then_some(())
    })
    .await;

    stop_all(&mut cluster).await;
    cluster.nodes.iter_mut().for_each(|node| node.environment.clear());
    assert_starts_as_before(&mut cluster, &before).await;
    assert!(!cluster.nodes[0].tells_own_status().await.lacks_evidence);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_start_after_an_upgrade_is_no_restore() {
    let previous = std::env::var_os("BALSA_PREVIOUS_BINARY").filter(|path| !path.is_empty());
    let Some(previous) = previous.map(PathBuf::from) else {
        return balsa_skip::skipped("the binary of a release");
    };
    let mut cluster = Cluster::stopped(Setup::default()).await;
    cluster.nodes.iter_mut().for_each(|node| node.program = Some(previous.clone()));
    cluster.start_all();
    cluster.ready().await;
    put(&cluster, "early").await;
    let before = ids(&cluster).await;

    for at in 0..3 {
        cluster.nodes[at].kill().await;
        cluster.nodes[at].program = None;
        assert_starts_as_before(&mut cluster, &before).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_of_stopped_nodes_keep_their_ids_and_warn() {
    let mut cluster = start_with_a_key(Setup { security: ARCHIVE, ..Setup::default() }).await;
    let before = ids(&cluster).await;

    // One node moves to another disk while the others go on, and then the whole cluster moves.
    for moved in [1..2, 0..3] {
        let said = cluster.said();
        for node in &mut cluster.nodes[moved.clone()] {
            assert!(node.terminate().await.success());
            Snapshot::take(node).restore_files(node);
        }
        match moved.len() {
            1 => put(&cluster, "late").await,
            _ => cluster.move_all(Setup { security: ARCHIVE, ..Setup::default() }),
        }

        cluster.start_all();
        cluster.ready().await;
        assert!(has(&cluster, "late").await);
        assert_eq!(ids(&cluster).await, before);
        for at in moved {
            let node = &cluster.nodes[at];
            node.says(said[at], "is a copy of a stopped node's").await;
            let own = node.tells_own_status().await;
            assert!(own.restored.is_empty() && !own.restore_note.is_empty(), "{own:?}");
        }
    }
}
