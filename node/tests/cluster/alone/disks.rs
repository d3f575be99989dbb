//! A node whose disk hangs has bounded memory. The simulator has the other faults of disks.

use balsa_protocol::kvstore::PutRequest;
use balsa_protocol::kvstore::put_request::Condition;
use futures::future::join_all;
use prost::Message;

use crate::harness::{Cluster, DEFAULT_TIMINGS, Disk, Node, Setup, until};

const WRITERS: usize = 4;
const COMMAND_BYTES: usize = 1_000_000;
/// Of each writer. A node that keeps them all grows by much more than [`GROWTH_BYTES_MAX`].
const COMMANDS: usize = 64;
/// How much more memory than the other nodes one with a hung disk may take.
const GROWTH_BYTES_MAX: u64 = 128 << 20;

/// Hangs the disk of a node while another one gets many large commands.
async fn assert_memory_is_bounded(choose: impl AsyncFnOnce(&Cluster) -> usize) {
    let setup = Setup { raft: Some(DEFAULT_TIMINGS), ..Setup::default() };
    let Some(mut cluster) = Cluster::with_faults(setup).await else { return };
    cluster.start_all();
    cluster.ready().await;
    let hung = choose(&cluster).await;
    let healthy = [1, 2].map(|after| (hung + after) % 3);
    let client = cluster.nodes[healthy[0]].client();
    // It fills the log, and changes nothing.
    let (key, value) = ("absent".into(), vec![0; COMMAND_BYTES].into());
    let condition = Some(Condition::IfAbsent(false));
    let put = PutRequest { key, value, condition, ..PutRequest::default() }.encode_to_vec();
    cluster.nodes[hung].set_disk(Disk::Hung);
    join_all((0..WRITERS).map(async |_| {
        for _ in 0..COMMANDS {
            let fill = async || client.command("/kvstore.v1.KvStore/Put", put.clone()).await.ok();
            until("a large command is applied", fill).await;
        }
    }))
    .await;
    let memory: Vec<_> = cluster.nodes.iter().map(Node::memory_bytes).collect();
    let usual = healthy.iter().map(|at| memory[*at]).max().unwrap();
    println!("the disk of node {hung} hangs; the most memory of each node: {memory:?}");
    assert!(memory[hung] < usual + GROWTH_BYTES_MAX, "its memory has no bound");
    cluster.nodes[hung].set_disk(Disk::Healthy);
    cluster.ready().await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_has_bounded_memory() {
    assert_memory_is_bounded(Cluster::leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_hangs_has_bounded_memory() {
    assert_memory_is_bounded(Cluster::follower).await;
}
