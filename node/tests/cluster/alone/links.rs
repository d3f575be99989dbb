//! The cluster serves, with the default settings, if links are slow or some are missing.

use std::time::{Duration, Instant};

use balsa_client::Read;
use futures::future::join_all;
use tokio::time::timeout;

use crate::fixtures::witness::{KEYS, SERVES_WITHIN, Witness, leader_among, others};
use crate::harness::{Cluster, DEFAULT_TIMINGS, Setup, calm, until};

async fn cluster(replicas: u16) -> Option<Cluster> {
    Cluster::with_faults(Setup { replicas, raft: Some(DEFAULT_TIMINGS), ..Setup::default() }).await
}

/// Checks that all nodes serve without errors or an election, for longer than a leader's lease.
async fn assert_steady(cluster: &Cluster, witness: &Witness) {
    calm("calls should succeed, and the term stay", async || {
        let (before, begun, mut failed) = (cluster.term().await, Instant::now(), 0);
        while begun.elapsed() < Duration::from_secs(3) {
            // Without commands, only heartbeats confirm the leader.
            let get = |node| witness.get(node, KEYS[0], Read::Linearizable, SERVES_WITHIN);
            failed += failures(join_all((0..witness.nodes()).map(get)).await);
            crate::fixtures::load::pause().await;
        }
        failed += failures(join_all((0..witness.nodes()).map(|at| witness.put_and_get(at))).await);
        (before, cluster.term().await + failed)
    })
    .await;
    cluster.ready().await;
}

fn failures(calls: Vec<Result<u64, tonic::Status>>) -> u64 {
    let errors = calls.into_iter().filter_map(Result::err);
    errors.inspect(|status| println!("a call failed: {}", status.message())).count() as u64
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_connected_majority_replaces_a_leader_that_reaches_only_one_of_them() {
    let Some(mut cluster) = cluster(5).await else { return };
    let witness = Witness::start(&mut cluster).await;
    let old = cluster.leader().await;
    let [_, left, right, down] = others(&cluster, old).try_into().unwrap();
    cluster.nodes[down].kill().await;
    cluster.network().hold(|way| way.touches(old) && (way.touches(left) || way.touches(right)));
    assert!(witness.is_served().await, "three of five nodes reach each other, and do not serve");
    cluster.network().heal();
    witness.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_with_a_round_trip_of_150_ms_serves() {
    let Some(mut cluster) = cluster(3).await else { return };
    let witness = Witness::start(&mut cluster).await;
    let leader = cluster.leader().await;
    cluster.network().delay(Duration::from_millis(75), |way| way.touches(leader));
    assert_steady(&cluster, &witness).await;
    witness.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn late_heartbeats_are_logged_with_the_setting_to_change() {
    let Some(mut cluster) = cluster(3).await else { return };
    cluster.start_all();
    cluster.ready().await;
    let said = cluster.said();
    cluster.network().delay(Duration::from_millis(400), |_| true);
    cluster.one_says(&said, "election_timeout_min_ms").await;
}

/// A cluster whose links all have this round trip bootstraps, serves, replaces its leader, and
/// accepts a new member.
async fn lives_in_three_regions(round_trip: Duration) {
    let Some(mut cluster) = cluster(3).await else { return };
    cluster.network().delay(round_trip / 2, |_| true);
    let witness = Witness::start(&mut cluster).await;
    assert_steady(&cluster, &witness).await;

    let old = cluster.leader().await;
    cluster.nodes[old].kill().await;
    assert!(witness.is_served().await, "the others do not serve after the leader's death");

    cluster.nodes[old].lose_volume();
    cluster.nodes[old].start();
    cluster.ready().await;
    witness.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_with_round_trips_of_300_ms_works() {
    lives_in_three_regions(Duration::from_millis(300)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_accepts_no_connections_is_not_ready_and_ends_its_watches() {
    let Some(mut cluster) = cluster(3).await else { return };
    let witness = Witness::start(&mut cluster).await;
    let deaf = cluster.follower().await;
    let mut watch = witness.watch(deaf, 0).await.unwrap();
    // Its own connections work, so the leader still confirms its read indexes.
    cluster.network().hold(|way| way.server() == deaf);
    assert!(witness.is_served().await);
    let ended = timeout(SERVES_WITHIN, async {
        loop {
            match watch.message().await {
                Ok(message) => assert!(message.is_some(), "it ended without an error"),
                Err(status) => break status,
            }
        }
    });
    let status = ended.await.expect("the watch misses changes, and does not end");
    assert_eq!(status.code(), tonic::Code::Unavailable, "{status:?}");
    assert!(!cluster.nodes[deaf].is_ready().await);
    cluster.network().heal();
    cluster.ready().await;
    witness.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_wait_for_a_silent_leader_go_to_the_new_one_at_once() {
    /// Keepalive takes about four seconds longer than an election.
    const SOON: Duration = Duration::from_secs(1);
    let Some(mut cluster) = cluster(3).await else { return };
    let witness = Witness::start(&mut cluster).await;
    calm("the calls should end soon after the election", async || {
        let old = cluster.leader().await;
        let followers = others(&cluster, old);
        for follower in &followers {
            witness.served_by(*follower).await;
        }
        cluster.nodes[old].freeze();
        let calls = followers.iter().map(async |node| {
            let command = witness.command(KEYS[0]);
            let (put, get) = tokio::join!(
                witness.put(*node, &command, 2 * SERVES_WITHIN),
                witness.get(*node, KEYS[0], Read::Linearizable, 2 * SERVES_WITHIN)
            );
            put.and(get).unwrap();
        });
        let calls = async { (join_all(calls).await, Instant::now()).1 };
        let election = async {
            until("another node leads", async || leader_among(&cluster, &followers).await).await;
            Instant::now()
        };
        let (done, elected) = tokio::join!(calls, election);
        cluster.nodes[old].thaw();
        let late = done.saturating_duration_since(elected + SOON);
        (0, late.as_millis().try_into().unwrap())
    })
    .await;
    witness.verify(&cluster).await;
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_cluster_with_round_trips_of_150_ms_works() {
        lives_in_three_regions(Duration::from_millis(150)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_accepts_no_connections_hands_over() {
    let Some(mut cluster) = cluster(3).await else { return };
    let witness = Witness::start(&mut cluster).await;
    let deaf = cluster.leader().await;
    // Its own connections work, so the followers get heartbeats and entries.
    cluster.network().hold(|way| way.server() == deaf);
    let served = timeout(SERVES_WITHIN, witness.served_by(others(&cluster, deaf)[0])).await;
    served.expect("the followers reach each other, and do not serve");
    cluster.network().heal();
    cluster.ready().await;
    witness.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_distant_follower_is_ready_after_a_restart_while_clients_write() {
    let Some(mut cluster) = cluster(3).await else { return };
    let witness = Witness::start(&mut cluster).await;
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    cluster.nodes[follower].kill().await;
    // Commands overlap, so each request to a follower has entries that are not committed yet.
    cluster.network().delay(Duration::from_millis(100), |_| true);
    let is_ready = std::cell::Cell::new(false);
    let writers = join_all((0..8).map(async |writer| {
        tokio::time::sleep(Duration::from_millis(25) * writer).await;
        while !is_ready.get() {
            witness.fill(leader, 1, SERVES_WITHIN).await;
        }
    }));
    cluster.nodes[follower].start();
    tokio::join!(writers, async {
        cluster.ready().await;
        is_ready.set(true);
    });
    witness.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_large_packets_are_lost_hands_over() {
    let Some(mut cluster) = cluster(3).await else { return };
    let witness = Witness::start(&mut cluster).await;
    let old = cluster.leader().await;
    cluster.network().swallow_large(|way| way.from == old);
    let large = witness.fill(old, 100_000, Duration::from_secs(1)).await;
    assert_eq!(large, None, "it was committed");
    assert!(witness.is_served().await, "the followers reach each other, and do not serve");
    cluster.network().heal();
    cluster.ready().await;
    witness.verify(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_round_trips_exceed_its_lease_is_replaced() {
    let Some(mut cluster) = cluster(3).await else { return };
    let witness = Witness::start(&mut cluster).await;
    let old = cluster.leader().await;
    let followers = others(&cluster, old);
    cluster
        .network()
        .delay(Duration::from_millis(580), |way| way.touches(old) && way.server() != old);
    // Their entries would keep the followers from an election.
    let is_done = std::cell::Cell::new(false);
    let writers = join_all((0..8).map(async |_| {
        while !is_done.get() {
            witness.fill(old, 1, Duration::from_secs(2)).await;
            crate::fixtures::load::pause().await;
        }
    }));
    let election = async {
        let elected =
            until("another node leads", async || leader_among(&cluster, &followers).await);
        let elected = timeout(SERVES_WITHIN, elected).await;
        is_done.set(true);
        elected
    };
    tokio::join!(writers, election).1.expect("the slow leader stays");
    cluster.network().heal();
    cluster.ready().await;
    witness.verify(&cluster).await;
}
