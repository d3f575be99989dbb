//! A cluster goes on beside a follower that hangs or is slow, and beside a backup that is not read.

use std::time::Duration;

use balsa_protocol::kvstore::PutRequest;
use futures::future::join_all;
use prost::Message;

use crate::harness::{Cluster, Disk, Node, Setup, until};

const WRITERS: u64 = 2;
const VALUE_BYTES: u64 = 512 << 10;
/// The memory of a server in `k8s/base`.
const POD_MIB: u64 = 512;
const SHORT_LOG: &str = "snapshot_log_bytes = \"1 MiB\"\nkeep_log_bytes = 0\n";

/// Puts so many bytes, spread over so many keys. No put may fail.
async fn write(node: &Node, bytes: u64, keys: u64) {
    let client = node.client();
    join_all((0..WRITERS).map(async |writer| {
        for number in (writer..bytes / VALUE_BYTES).step_by(WRITERS as usize) {
            let key = (number % keys).to_string().into();
            let value = vec![number as u8; VALUE_BYTES as usize].into();
            let put = PutRequest { key, value, ..PutRequest::default() }.encode_to_vec();
            client.command("/kvstore.v1.KvStore/Put", put).await.unwrap();
        }
    }))
    .await;
}

async fn status_says(cluster: &Cluster, words: &str) {
    until(words, async || cluster.balsa(&["status"]).await.out.contains(words).then_some(())).await;
}

/// Starts the nodes, and returns the leader and a follower.
async fn start(cluster: &mut Cluster) -> (usize, usize) {
    cluster.start_all();
    cluster.ready().await;
    let leader = cluster.leader().await;
    (leader, (leader + 1) % 3)
}

async fn until_purged(leader: &Node, index: u64) {
    let is_purged = async || leader.metric("balsa_log_first_index").await.filter(|it| *it > index);
    until("the leader has purged what the follower lacks", is_purged).await;
}

async fn write_beside_a_hung_follower(cluster: &mut Cluster, bytes: u64) {
    let (leader, hung) = start(cluster).await;
    let (leader, hung) = (&cluster.nodes[leader], &cluster.nodes[hung]);
    hung.set_disk(Disk::Hung);
    write(leader, bytes / 2, 8).await;
    let middle = leader.tells_own_status().await.last_index;
    write(leader, bytes / 2, 8).await;

    until_purged(leader, middle).await;
    status_says(cluster, &format!("{} is slow", hung.name)).await;
    assert!(!leader.log().contains("disk is full"));
    let memory: Vec<_> = cluster.nodes.iter().map(|node| node.memory_bytes() >> 20).collect();
    println!("{} hangs; the most memory of each node, in MiB: {memory:?}", hung.name);
    assert!(memory.iter().all(|mib| *mib <= POD_MIB), "{memory:?}");

    hung.set_disk(Disk::Healthy);
    cluster.ready().await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_whose_disk_hangs_does_not_keep_the_leaders_log() {
    let setup = Setup { raft: Some(SHORT_LOG), ..Setup::default() };
    let Some(mut cluster) = Cluster::with_faults(setup).await else { return };
    // More than the follower and the connection to it can take.
    write_beside_a_hung_follower(&mut cluster, 64 << 20).await;
}

mod long {
    use super::*;
    use crate::harness::{Mount, turn_alone};

    const VOLUME_BYTES: u64 = 2 << 30;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn three_times_the_volume_is_written_beside_a_hung_follower() {
        let Some(mut cluster) = Cluster::with_faults(Setup::default()).await else { return };
        let mount = |node| Mount::new(node, VOLUME_BYTES);
        let Some(_mounts) = cluster.nodes.iter().map(mount).collect::<Option<Vec<_>>>() else {
            return balsa_skip::skipped("root");
        };
        write_beside_a_hung_follower(&mut cluster, 3 * VOLUME_BYTES).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn backups_that_are_not_read_end_before_the_volume_is_full() {
        let setup = Setup { replicas: 1, raft: Some(SHORT_LOG), ..Setup::default() };
        let mut cluster = Cluster::stopped_in(turn_alone().await, setup);
        let Some(_mount) = Mount::new(&cluster.nodes[0], VOLUME_BYTES * 5 / 8) else {
            return balsa_skip::skipped("root");
        };
        start(&mut cluster).await;
        let node = &cluster.nodes[0];
        write(node, 32 << 20, 64).await;

        // Each later one must make do with the space that the first has left in the file.
        for ended in 1..=3 {
            let (_, mut chunks) = node.socket_client().open_backup(false).await.unwrap();
            while node.log().matches("ending a backup").count() < ended {
                write(node, 32 << 20, 64).await;
            }
            while let Ok(chunk) = chunks.next().await {
                assert!(chunk.is_some(), "the backup seems whole");
            }
        }
        assert!(!node.log().contains("disk is full"));
    }

    /// In CI, a written scenario of the simulator covers this.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_member_on_a_slow_link_needs_one_snapshot_whose_progress_is_shown() {
        let setup = Setup { raft: Some(SHORT_LOG), ..Setup::default() };
        let Some(mut cluster) = Cluster::with_faults(setup).await else { return };
        let (leader, far) = start(&mut cluster).await;
        cluster.nodes[far].kill().await;
        let known = cluster.nodes[leader].tells_own_status().await.last_index;
        write(&cluster.nodes[leader], 32 << 20, u64::MAX).await;
        until_purged(&cluster.nodes[leader], known + 1).await;

        cluster.network().limit(4_000_000, |way| way.touches(far));
        cluster.nodes[far].start();
        let (leader, far) = (&cluster.nodes[leader], &cluster.nodes[far]);
        // A quarter of what the link carries.
        let writes = async {
            let mut ticks = tokio::time::interval(Duration::from_millis(500));
            loop {
                ticks.tick().await;
                write(leader, VALUE_BYTES, 1).await;
            }
        };
        let catches_up = async {
            status_says(&cluster, &format!("{} sends a snapshot to {}: ", leader.name, far.name))
                .await;
            status_says(&cluster, &format!("{} receives a snapshot: ", far.name)).await;
            cluster.ready().await;
        };
        tokio::select! {
            () = writes => {}
            () = catches_up => {}
        }

        assert_eq!(far.log().matches("receiving a snapshot").count(), 1);
        cluster.assert_same_state().await;
    }
}
