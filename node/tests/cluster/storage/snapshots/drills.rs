//! Copies that run beside their originals, with the same archive, disturb neither.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::{Snapshot, assert_all_vote, assert_waits, await_archive, has, ids, put, recover_all};
use crate::harness::{Cluster, Node, Setup, balsa, until};

/// A cluster, stopped copies of its nodes at other addresses, and the archive that both name.
struct Drill {
    original: Cluster,
    copy: Cluster,
    archive: tempfile::TempDir,
    original_ids: Vec<u64>,
    /// The archive's folders and files before any copy has run.
    archived: BTreeSet<PathBuf>,
}

impl Drill {
    async fn prepare() -> Self {
        let archive = tempfile::tempdir().unwrap();
        let security = &format!("[archive]\nurl = {:?}\n", archive.path());
        let setup = Setup { security, ..Setup::default() };
        let mut original = super::start_with_a_key(setup).await;
        let copy = original.beside(setup);
        for (from, to) in original.nodes.iter_mut().zip(&copy.nodes) {
            Snapshot::take(from).restore_files(to);
        }

        put(&original, "late").await;
        await_archive(&original).await;
        let original_ids = ids(&original).await;
        let folders = list(archive.path());
        let archived = folders.iter().flat_map(|folder| list(folder)).chain(folders.clone());
        let archived = archived.filter(|path| !is_temporary(path)).collect();
        Self { original, copy, archive, original_ids, archived }
    }

    /// Checks that the recovered copy serves its own data, and has changed nothing else.
    async fn assert_separate(&self) {
        let Self { original, copy, .. } = self;
        put(copy, "drilled").await;
        assert!(has(copy, "early").await && !has(copy, "late").await);
        until("the copy leaves the archive to the original", async || {
            let archive = copy.status().await.archive?;
            archive.error.contains("still writes to this archive").then_some(())
        })
        .await;

        put(original, "later").await;
        assert!(has(original, "late").await && !has(original, "drilled").await);
        assert_all_vote(original).await;
        assert_eq!(ids(original).await, self.original_ids);
        let status = original.status().await;
        assert!(status.nodes.iter().all(|it| it.restored.is_empty() && it.restore_note.is_empty()));

        await_archive(original).await;
        assert!(self.archived.iter().all(|path| path.exists()));
        let archive = self.archive.path().to_str().unwrap();
        let verify = ["backup", "verify", "--deep", archive, "-o", "json"];
        let verified = balsa(original.dir(), &verify).await.json();
        assert_eq!(verified["contents"].as_array().unwrap().len(), 1, "{verified}");
    }
}

fn list(dir: &Path) -> Vec<PathBuf> {
    fs::read_dir(dir).into_iter().flatten().map(|entry| entry.unwrap().path()).collect()
}

/// Whether it is no finished backup or part of the log, and no folder of those.
fn is_temporary(path: &Path) -> bool {
    !path.is_dir() && path.extension().is_none_or(|it| it != "log" && it != "backup")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_that_have_not_met_their_originals_are_recovered_beside_them() {
    let mut drill = Drill::prepare().await;

    // The originals cannot be reached while the copies start, but during the recovery they can.
    drill.original.nodes.iter_mut().for_each(Node::freeze);
    drill.copy.start_all();
    for node in &drill.copy.nodes {
        assert_waits(node).await;
    }
    drill.original.nodes.iter_mut().for_each(Node::thaw);
    drill.original.ready().await;

    let ran = recover_all(&drill.copy, 0, &["--yes"]).await;
    assert!(drill.original.nodes.iter().all(|it| !ran.err.contains(&it.peer_address())), "{ran:?}");
    ran.ends(0);
    assert_all_vote(&drill.copy).await;
    drill.assert_separate().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_that_meet_their_originals_exit_and_one_is_recovered_while_it_is_stopped() {
    let mut drill = Drill::prepare().await;
    drill.copy.start_all();
    for node in &mut drill.copy.nodes {
        assert_eq!(node.exited().await.code(), Some(6));
    }

    let recover = ["recover", "--config", "balsa.toml", "--name", "balsa-0", "--yes"];
    balsa(drill.copy.dir(), &recover).await.ends(0);
    drill.copy.nodes[0].start();
    drill.copy.ready().await;
    drill.assert_separate().await;
}

/// Stops the node, restores the archive in its place, and starts it again.
pub(super) async fn restore(cluster: &mut Cluster, archive: &Path) {
    assert!(cluster.nodes[0].terminate().await.success());
    cluster.nodes[0].lose_volume();
    let archive = archive.to_str().unwrap();
    let restore = ["restore", archive, "--config", "balsa.toml", "--name", "balsa-0"];
    balsa(cluster.dir(), &restore).await.ends(0);
    cluster.start_all();
}

/// A stopped node, and a stopped copy at other addresses with the same archive.
async fn stopped_pair(archive: &Path, copy_to: fn(&Snapshot, &Node)) -> (Cluster, Cluster) {
    let security = &format!("[archive]\nurl = {archive:?}\n");
    let setup = Setup { replicas: 1, security, ..Setup::default() };
    let mut original = super::start_with_a_key(setup).await;
    await_archive(&original).await;
    assert!(original.nodes[0].terminate().await.success());

    let copy = original.beside(setup);
    copy_to(&Snapshot::take(&mut original.nodes[0]), &copy.nodes[0]);
    (original, copy)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_copy_of_a_stopped_node_leaves_the_archive_to_its_original() {
    let archive = tempfile::tempdir().unwrap();
    let (mut original, mut copy) = stopped_pair(archive.path(), Snapshot::restore_files).await;
    copy.start_all();
    put(&copy, "drilled").await;
    // Otherwise a slow start of the original would let the copy take itself for a move.
    copy.nodes[0].freeze();
    original.start_all();
    put(&original, "late").await;
    await_archive(&original).await;
    copy.nodes[0].thaw();

    until("the copy says why it archives nothing", async || {
        copy.status().await.archive?.error.contains("its original has gone on").then_some(())
    })
    .await;
    assert!(original.nodes[0].terminate().await.success());
    original.start_all();
    put(&original, "later").await;

    restore(&mut original, archive.path()).await;
    assert!(has(&original, "later").await && !has(&original, "drilled").await);
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn an_unnoticed_copy_that_has_archived_does_not_stop_its_original() {
        let archive = tempfile::tempdir().unwrap();
        let (mut original, mut copy) = stopped_pair(archive.path(), Snapshot::restore_blocks).await;
        copy.start_all();
        put(&copy, "drilled").await;
        await_archive(&copy).await;
        assert_eq!(copy.nodes[0].tells_own_status().await.restore_note, "");
        assert!(copy.nodes[0].terminate().await.success());

        original.start_all();
        put(&original, "late").await;
        restore(&mut original, archive.path()).await;
        assert!(has(&original, "late").await && !has(&original, "drilled").await);
    }
}
