//! A follower is paused while clients write at full speed.

use std::time::Duration;

use crate::fixtures::load::Load;
use crate::harness::{Cluster, Setup, calm, turn_alone, until};

const VALUE_BYTES: usize = 16 * 1024;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_is_paused_under_full_load_catches_up_without_an_election() {
    let mut cluster =
        Cluster::start_in(turn_alone().await, Setup { hostile: true, ..Setup::default() }).await;
    let load = Load::full(&cluster, 16, VALUE_BYTES);
    load.goes_on(200).await;
    calm("waking up, it should not depose the leader", async || {
        let (before, follower) = (cluster.term().await, cluster.follower().await);
        cluster.nodes[follower].freeze();
        load.goes_on_for(Duration::from_secs(3)).await;
        let missed = load.acknowledged();
        load.goes_on(100).await;
        cluster.nodes[follower].thaw();
        let slept = &cluster.nodes[follower];
        until("it has what it slept through, while the others go on", async || {
            (slept.own_status().await?.applied_index >= missed).then_some(())
        })
        .await;
        cluster.ready().await;
        (before, cluster.term().await)
    })
    .await;
    let tally = load.stop().await;
    tally.assert_kept(&cluster, VALUE_BYTES).await;
    cluster.assert_same_state().await;
}
