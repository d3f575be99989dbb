//! Nodes on volumes that were restored from snapshots, and `balsa recover --all`.

mod claims;
mod drills;
mod false_alarms;
mod kept_data;
mod one_volume;
mod whole_cluster;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::harness::{Cluster, Node, Ran, Setup, balsa, until};

/// The command that each waiting node names.
const COMMAND: &str = "balsa recover --all";
/// For [`Setup::security`]: an archive beside `balsa.toml`.
const ARCHIVE: &str = "[archive]\nurl = \"archive\"\n";

/// A node's data directory at one moment.
struct Snapshot(TempDir);

impl Snapshot {
    /// A node that runs is paused meanwhile, so the copy is as atomic as a disk's snapshot.
    fn take(node: &mut Node) -> Self {
        let snapshot = Self(tempfile::tempdir().unwrap());
        let data = snapshot.0.path().join("data");
        let runs = node.runs();
        if runs {
            node.freeze();
        }

        copy(&node.data_dir, &data);
        link_origin(&node.data_dir, &data);

        if runs {
            node.thaw();
        }
        snapshot
    }

    /// Restores it as new files, like `cp`, `rsync` or Velero's file system backup.
    fn restore_files(&self, node: &Node) {
        assert!(!node.runs(), "{} runs", node.name);
        if node.data_dir.exists() {
            node.lose_volume();
        }
        fs::create_dir_all(node.data_dir.parent().unwrap()).unwrap();
        copy(&self.0.path().join("data"), &node.data_dir);
    }

    /// Restores it like a snapshot of the disk, after which the files look like the originals.
    fn restore_blocks(&self, node: &Node) {
        self.restore_files(node);
        link_origin(&self.0.path().join("data"), &node.data_dir);
    }
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}

/// Keeps the inode and the birth time of `origin`. A node never changes that file, but replaces it.
fn link_origin(from: &Path, to: &Path) {
    fs::remove_file(to.join("origin")).unwrap();
    fs::hard_link(from.join("origin"), to.join("origin")).unwrap();
}

async fn put(cluster: &Cluster, key: &str) {
    cluster.balsa(&["put", key, "kept", "--timeout", "60s"]).await.ends(0);
}

async fn has(cluster: &Cluster, key: &str) -> bool {
    let ran = cluster.balsa(&["get", key, "--timeout", "60s"]).await;
    assert!(ran.code <= 1, "{ran:?}");
    ran.code == 0
}

/// A cluster in which each node has the key `early`.
async fn start_with_a_key(setup: Setup<'_>) -> Cluster {
    let cluster = Cluster::start(setup).await;
    put(&cluster, "early").await;
    cluster.assert_same_state().await;
    cluster
}

/// The directory in which a node that has rejoined keeps its old data.
fn old_data(node: &Node) -> Option<PathBuf> {
    let mut files = fs::read_dir(&node.data_dir).unwrap().map(Result::unwrap);
    files.find(|it| it.file_name().to_string_lossy().starts_with("replaced-")).map(|it| it.path())
}

fn keeps_old_data(node: &Node) -> bool {
    old_data(node).is_some()
}

/// The ids of the running nodes.
async fn ids(cluster: &Cluster) -> Vec<u64> {
    let mut ids = Vec::new();
    for node in cluster.running() {
        ids.push(node.tells_own_status().await.id);
    }
    ids
}

/// Waits until the node tells operators in all ways that it waits for them.
async fn assert_waits(node: &Node) {
    until(&format!("{} waits for a recovery", node.name), async || {
        let status = node.operators_status().await?;
        let own = status.nodes.into_iter().find(|it| it.name == node.name)?;
        own.restored.contains(COMMAND).then_some(())
    })
    .await;
    node.says(0, COMMAND).await;
    assert!(!node.is_ready().await);
    assert!(node.tells("/metrics").await.contains("\nbalsa_restored 1\n"));
}

/// Waits until exactly the running nodes are the voters, and checks that they have one state.
async fn assert_all_vote(cluster: &Cluster) {
    until("the running nodes are the voters", async || {
        let mut ids = Vec::new();
        for node in cluster.running() {
            ids.push((node.own_status().await?.id, true));
        }
        let members = cluster.running().next()?.client().members().await.ok()?.members;
        members.iter().map(|it| (it.id, it.voter)).eq(ids).then_some(())
    })
    .await;
    cluster.ready().await;
    cluster.assert_same_state().await;
}

/// Runs `balsa recover --all` on the machine of the node at `at`.
async fn recover_all(cluster: &Cluster, at: usize, more: &[&str]) -> Ran {
    let socket = cluster.nodes[at].socket().display().to_string();
    balsa(cluster.dir(), &[&["recover", "--all", "--socket", &socket], more].concat()).await
}

/// Waits until the archive has all that the cluster has now.
async fn await_archive(cluster: &Cluster) {
    let last = cluster.status().await.nodes.iter().map(|node| node.last_index).max().unwrap();
    until("the log is archived", async || {
        cluster.status().await.archive.filter(|archive| archive.restorable_index >= last)
    })
    .await;
}
