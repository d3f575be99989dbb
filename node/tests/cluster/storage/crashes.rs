//! `kill -9` under load: no acknowledged write is lost, and none is applied twice.

use crate::fixtures::load::Load;
use crate::harness::{Cluster, Setup};

const CLIENTS: usize = 8;
const VALUE_BYTES: usize = 200;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledged_write_is_lost_or_applied_twice_when_nodes_are_killed() {
    let mut cluster = Cluster::start(Setup { hostile: true, ..Setup::default() }).await;
    let load = Load::start(&cluster, CLIENTS, VALUE_BYTES);
    load.goes_on(100).await;
    // The stored state is compared while clients write.
    let before = load.acknowledged();
    let checked = cluster.balsa(&["check", "--deep", "--timeout", "100s"]).await.ends(0);
    assert!(checked.contains("\nstate at index "), "{checked}");
    assert!(load.acknowledged() > before, "the check does not stop the clients");

    let leader = cluster.leader().await;
    for victim in [leader, (leader + 1) % 3, (leader + 2) % 3] {
        cluster.nodes[victim].kill().await;
        load.goes_on(60).await;
        cluster.nodes[victim].start();
        cluster.ready().await;
    }
    for node in &mut cluster.nodes {
        node.kill().await;
    }
    cluster.start_all();
    cluster.ready().await;
    load.goes_on(60).await;
    let tally = load.stop().await;
    assert!(tally.added > 500, "{tally:?}");
    tally.assert_kept(&cluster, VALUE_BYTES).await;
    cluster.assert_same_state().await;
}
