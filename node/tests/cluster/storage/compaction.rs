//! Disk space comes back after deletes, while the nodes serve.

use std::fs;

use balsa_client::Read;
use balsa_engine::wasm::embedded;

use crate::fixtures::hostile::{self, TOTAL};
use crate::fixtures::load::Load;
use crate::harness::{Cluster, File, Node, Setup, until};

const VALUES: u64 = 32;
const VALUE_BYTES: u64 = 500_000;
/// So many values are not deleted. Each takes a step of the compaction.
const KEPT: u64 = 3;

fn file_bytes(node: &Node) -> u64 {
    fs::metadata(node.data_dir.join("state/state.redb")).unwrap().len()
}

/// Whether the node has a replaced state file open, which keeps its space.
fn holds_old_file(node: &Node) -> bool {
    let open = fs::read_dir(format!("/proc/{}/fd", node.id().as_raw_nonzero())).unwrap();
    open.filter_map(|file| fs::read_link(file.ok()?.path()).ok())
        .any(|path| path.ends_with("state.redb (deleted)"))
}

fn value() -> String {
    "v".repeat(VALUE_BYTES as usize)
}

async fn filled(replicas: u16) -> Cluster {
    let hostile = fs::read(hostile::wasm()).unwrap();
    let files = [("hostile", &hostile[..]), (embedded::NAME, embedded::KVSTORE)]
        .map(|(name, wasm)| File { name, wasm, allow_breaking: false });
    let setup = Setup { replicas, modules: Some(&files), ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    for node in &mut cluster.nodes {
        node.environment.push(("BALSA_STORAGE__CACHE_BYTES", "1 MiB".into()));
        node.environment.push(("BALSA_STORAGE__CHECKPOINT_INTERVAL_MS", "1000".into()));
    }
    cluster.start_all();
    cluster.ready().await;
    until("both modules are active", async || {
        let total = cluster.client().query(TOTAL, Vec::new(), Read::Linearizable).await;
        (total.is_ok() && cluster.balsa(&["put", "a", "b"]).await.code == 0).then_some(())
    })
    .await;
    fs::write(cluster.dir().join("value"), value()).unwrap();
    for number in 0..VALUES {
        cluster.balsa(&["put", &format!("value-{number}"), "@value"]).await.ends(0);
    }
    for node in cluster.running() {
        let is_large = async || (file_bytes(node) > VALUES * VALUE_BYTES).then_some(());
        until("the file has the values", is_large).await;
    }
    cluster
}

/// Deletes the older values, and waits until each node has given their space back.
async fn shrink(cluster: &Cluster) {
    let before: Vec<_> = cluster.running().map(file_bytes).collect();
    for number in 0..VALUES - KEPT {
        cluster.balsa(&["delete", &format!("value-{number}")]).await.ends(0);
    }
    for (node, before) in cluster.running().zip(before) {
        node.says(0, "compacted the state file").await;
        let is_back = async || (file_bytes(node) < before && !holds_old_file(node)).then_some(());
        until("the space is back", is_back).await;
    }
}

async fn assert_kept_after_a_crash(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.kill().await;
    }
    cluster.start_all();
    cluster.ready().await;
    cluster.balsa(&["get", "value-0"]).await.ends(1);
    for number in VALUES - KEPT..VALUES {
        let found = cluster.balsa(&["get", &format!("value-{number}")]).await.ends(0);
        assert!(found.trim() == value(), "{number}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_file_of_an_idle_single_node_shrinks() {
    let mut cluster = filled(1).await;
    shrink(&cluster).await;
    assert_kept_after_a_crash(&mut cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_files_shrink_while_clients_write_and_read() {
    let mut cluster = filled(3).await;
    let load = Load::patient(&cluster, 3, 100).with_readers(&cluster);
    shrink(&cluster).await;
    load.goes_on(10).await;
    let tally = load.stop().await;
    assert_kept_after_a_crash(&mut cluster).await;
    tally.assert_kept(&cluster, 100).await;
    cluster.assert_same_state().await;
}
