//! One node's disk hangs or is slow, and the others serve.

use std::time::{Duration, Instant};

use futures::future::join_all;

use crate::fixtures::witness::{KEYS, SERVES_WITHIN, Witness, leader_among, others};
use crate::harness::{Cluster, DEFAULT_TIMINGS, Disk, Node, Setup, until, until_within};

const WRITERS: usize = 4;
const COMMAND_BYTES: usize = 1_000_000;
/// Of each writer. A node that keeps them all grows by much more than [`GROWTH_BYTES_MAX`].
const COMMANDS: usize = 64;
/// How much more memory than the other nodes one with a hung disk may take.
const GROWTH_BYTES_MAX: u64 = 128 << 20;

async fn start(replicas: u16) -> Option<(Cluster, Witness)> {
    let setup = Setup { replicas, raft: Some(DEFAULT_TIMINGS), ..Setup::default() };
    let mut cluster = Cluster::with_faults(setup).await?;
    let witness = Witness::start(&mut cluster).await;
    Some((cluster, witness))
}

async fn until_unready(node: &Node) {
    let unready = async || node.get("/readyz").await.filter(|it| it.starts_with("HTTP/1.1 503"));
    until_within(SERVES_WITHIN, &format!("{} is not ready", node.name), unready).await;
}

/// Hangs the disk of a node while another one gets many large commands.
async fn assert_memory_is_bounded(cluster: &Cluster, witness: &Witness, hung: usize) {
    let healthy = others(cluster, hung);
    cluster.nodes[hung].set_disk(Disk::Hung);
    join_all((0..WRITERS).map(async |_| {
        for _ in 0..COMMANDS {
            let fill = async || witness.fill(healthy[0], COMMAND_BYTES, SERVES_WITHIN).await;
            until("a large command is applied", fill).await;
        }
    }))
    .await;
    let memory: Vec<_> = cluster.nodes.iter().map(Node::memory_bytes).collect();
    let usual = healthy.iter().map(|at| memory[*at]).max().unwrap();
    println!("the disk of node {hung} hangs; the most memory of each node: {memory:?}");
    assert!(memory[hung] < usual + GROWTH_BYTES_MAX, "its memory has no bound");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_disk_delays_commands() {
    let Some((cluster, witness)) = start(1).await else { return };
    let (sync, begun) = (Duration::from_millis(500), Instant::now());
    cluster.nodes[0].set_disk(Disk::Slow(sync));
    witness.put(0, &witness.command(KEYS[0]), SERVES_WITHIN).await.unwrap();
    assert!(begun.elapsed() >= sync, "it was acknowledged before it was synced");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_hands_over_and_is_not_ready() {
    let Some((cluster, witness)) = start(3).await else { return };
    let old = cluster.leader().await;
    let healthy = others(&cluster, old);
    cluster.nodes[old].set_disk(Disk::Hung);
    let handed_over = until_within(SERVES_WITHIN, "another node leads and serves", async || {
        let new = leader_among(&cluster, &healthy).await?;
        witness.put_and_get(new).await.ok()
    });
    let (_, is_served) = tokio::join!(handed_over, witness.is_served());
    assert!(is_served);
    until_unready(&cluster.nodes[old]).await;
    cluster.nodes[old].set_disk(Disk::Healthy);
    cluster.ready().await;
    witness.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_hands_over_although_nothing_is_committed() {
    let Some((cluster, witness)) = start(3).await else { return };
    let old = cluster.leader().await;
    let [near, far] = others(&cluster, old).try_into().unwrap();
    cluster.network().hold(|way| way.touches(old) && way.touches(far));
    cluster.nodes[old].set_disk(Disk::Hung);
    let served = tokio::time::timeout(SERVES_WITHIN, witness.served_by(near)).await;
    served.expect("the followers reach each other, and do not serve");
    cluster.nodes[old].set_disk(Disk::Healthy);
    cluster.network().heal();
    cluster.ready().await;
    witness.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_disk_hangs_has_bounded_memory() {
    let Some((cluster, witness)) = start(3).await else { return };
    assert_memory_is_bounded(&cluster, &witness, cluster.leader().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_hangs_stops_nothing_and_has_bounded_memory() {
    let Some((cluster, witness)) = start(3).await else { return };
    let hung = cluster.follower().await;
    assert_memory_is_bounded(&cluster, &witness, hung).await;
    until_unready(&cluster.nodes[hung]).await;
    for node in others(&cluster, hung) {
        witness.put_and_get(node).await.unwrap();
    }
    cluster.nodes[hung].set_disk(Disk::Healthy);
    cluster.ready().await;
    witness.verify(&cluster).await;
}

mod long {
    use super::*;
    use crate::harness::stays;

    async fn is_live(node: &Node) -> bool {
        node.tells("/livez").await.starts_with("HTTP/1.1 200")
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn only_a_node_whose_disk_hangs_for_a_minute_fails_its_liveness_probe() {
        let Some((cluster, witness)) = start(5).await else { return };
        let [hung, slow, idle, _] = others(&cluster, cluster.leader().await).try_into().unwrap();
        cluster.nodes[hung].set_disk(Disk::Hung);
        cluster.nodes[slow].set_disk(Disk::Slow(Duration::from_secs(3)));
        // It gets no entries, so it has nothing to sync.
        cluster.network().cut(|way| way.touches(idle));
        let dead = async || {
            let live = join_all(cluster.nodes.iter().map(is_live)).await;
            (0..live.len()).filter(|at| !live[*at]).collect::<Vec<_>>()
        };
        stays("all nodes are live", Duration::from_secs(55), async || dead().await.is_empty())
            .await;
        let failed = async || (!dead().await.is_empty()).then_some(());
        until_within(Duration::from_secs(20), "a probe fails", failed).await;
        stays("only that one fails", Duration::from_secs(15), async || dead().await == [hung])
            .await;

        cluster.network().heal();
        cluster.nodes.iter().for_each(|node| node.set_disk(Disk::Healthy));
        until("all nodes are live again", async || dead().await.is_empty().then_some(())).await;
        witness.verify(&cluster).await;
    }
}
