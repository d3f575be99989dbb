//! A follower that was away receives a snapshot, if the log was trimmed meanwhile.

use std::time::{Duration, Instant};

use balsa_client::Read;

use crate::fixtures::hostile::total;
use crate::fixtures::load::Load;
use crate::harness::{Cluster, Setup, until};

/// So large that logs are trimmed before the connection to a frozen follower is closed.
const VALUE_BYTES: usize = 128 * 1024;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_behind_the_start_of_the_log_gets_a_snapshot() {
    let raft = "snapshot_log_bytes = \"1 MiB\"\nkeep_log_bytes = 0\n";
    let setup = Setup { hostile: true, raft: Some(raft), ..Setup::default() };
    let mut cluster = Cluster::start(setup).await;
    let load = Load::start(&cluster, 8, VALUE_BYTES);
    load.goes_on(100).await;
    let follower = cluster.follower().await;
    cluster.nodes[follower].kill().await;
    let leader = cluster.leader().await;
    let known = cluster.nodes[leader].tells_own_status().await.last_index;
    until("the others have purged what it needs", async || {
        cluster.has_purged(known).await.then_some(())
    })
    .await;
    let away = cluster.nodes[follower].log().len();
    cluster.nodes[follower].start();
    cluster.nodes[follower].says(away, "receiving a snapshot").await;
    // Until the other follower, which sends no entries to a member, has trimmed its log twice.
    cluster.nodes[follower].freeze();
    let other = &cluster.nodes[3 - leader - follower];
    let trimmed = other.trims_above(0);
    until("its log is trimmed", async || (other.trims_above(0) >= trimmed + 2).then_some(())).await;
    cluster.nodes[follower].thaw();
    cluster.ready().await;
    load.goes_on(100).await;
    let tally = load.stop().await;
    let taken = cluster.nodes[follower].log()[away..].matches("receiving a snapshot").count();
    // The first one may have timed out while the follower was paused.
    assert!(taken <= 2, "{taken} snapshots were sent");
    tally.assert_kept(&cluster, VALUE_BYTES).await;
    cluster.assert_same_state().await;
    logs_are_trimmed_only_as_they_grow(&cluster).await;

    // The snapshot is durable, and the log continues after it.
    cluster.nodes[follower].kill().await;
    cluster.nodes[follower].start();
    cluster.ready().await;
    assert!(
        total(&cluster.nodes[follower].client(), Read::Linearizable).await.unwrap() >= tally.added
    );
    cluster.assert_same_state().await;
}

/// Without load, the logs grow by an entry a second, which is no reason to trim them.
async fn logs_are_trimmed_only_as_they_grow(cluster: &Cluster) {
    let leader = cluster.leader().await;
    let last = cluster.nodes[leader].tells_own_status().await.last_index;
    let trims = || cluster.running().map(|node| node.trims_above(0)).collect::<Vec<_>>();
    let (mut before, mut since) = (trims(), Instant::now());
    until("no log is trimmed for four seconds", async || {
        let now = trims();
        if now != before {
            (before, since) = (now, Instant::now());
        }
        (since.elapsed() >= Duration::from_secs(4)).then_some(())
    })
    .await;
    assert!(cluster.running().all(|node| node.trims_above(last) == 0), "a log was trimmed again");
}
