//! Nodes of the release and of this version elect each other, and change their voters.

use super::Release;
use super::traffic::Traffic;
use crate::harness::{Setup, until};

/// Longer than any test waits, so a vote counts only if its voter sets the leader's lease aside.
const NO_TIMEOUT: &str = "heartbeat_interval_ms = 100\n\
    election_timeout_min_ms = 590000\nelection_timeout_max_ms = 600000\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hand_overs_and_quick_failovers_work_in_both_directions() {
    let Some(release) = Release::newest() else { return };
    let [new, old, third] = [0, 1, 2];
    for (winner, voter) in [(new, old), (old, new)] {
        let setup = Setup { raft: Some(NO_TIMEOUT), ..Setup::default() };
        let mut cluster = release.cluster(setup).await;
        cluster.nodes[new].program = None;
        cluster.start_all();
        cluster.ready().await;
        let traffic = Traffic::start(&cluster).await;
        // After its restart, a leader that was killed votes, but does not stand for a long time.
        cluster.lead(voter).await;
        traffic.goes_on().await;
        cluster.nodes[voter].kill().await;
        traffic.goes_on().await;
        cluster.nodes[voter].start();
        cluster.ready().await;
        traffic.stop().await;

        cluster.lead(third).await;
        cluster.assert_same_state().await;
        let term = cluster.term().await;
        cluster.nodes[third].kill().await;
        assert_eq!(cluster.leader().await, winner);
        // These two need each other's vote.
        for next in [voter, winner] {
            cluster.lead(next).await;
            cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
        }
        assert_eq!(cluster.term().await, term + 3);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nodes_of_the_release_follow_when_this_version_adds_and_removes_a_voter() {
    let Some(release) = Release::newest() else { return };
    let setup = Setup { spare: 1, raft: Some(NO_TIMEOUT), ..Setup::default() };
    let mut cluster = release.cluster(setup).await;
    cluster.nodes[0].program = None;
    cluster.start_all();
    cluster.ready().await;
    cluster.lead(0).await;
    cluster.nodes[3].start();
    for step in ["add", "promote", "remove"] {
        let succeeds = async || cluster.balsa(&["member", step, "balsa-3"]).await.code == 0;
        until(step, async || succeeds().await.then_some(())).await;
    }
    cluster.nodes[3].exited().await;
    cluster.assert_same_state().await;
}
