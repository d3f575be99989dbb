//! A node that is told to stop ends in time and with code 0, whatever it is doing.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::fixtures::hostile::{ADD, number};
use crate::fixtures::load::Load;
use crate::harness::{Cluster, Setup, until};

/// What docs/operating/hosts.md#running-nodes says, with the usual time for load balancers.
const END: Duration = Duration::from_secs(30);

/// The longest drain wait, to distinguish a node that waits for load balancers from one that does
/// not.
fn long_drain_wait() -> Vec<(&'static str, String)> {
    vec![("BALSA_NODE__DRAIN_WAIT_MS", "45000".into())]
}

#[tokio::test]
async fn a_node_that_was_never_ready_stops_without_the_drain_wait() {
    let setup = Setup { spare: 1, ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    cluster.nodes.iter_mut().for_each(|node| node.environment = long_drain_wait());
    // The first of three, alone.
    cluster.nodes[0].start();
    ends_at_once(&mut cluster, 0).await;

    // A node that asks to join, and is not admitted.
    cluster.nodes.iter_mut().for_each(|node| node.environment.clear());
    cluster.nodes[3].environment = long_drain_wait();
    cluster.start_all();
    cluster.ready().await;
    cluster.nodes[3].start();
    let waits = async || {
        cluster.nodes[3]
            .get("/readyz")
            .await?
            .contains("not a member of its cluster yet")
            .then_some(())
    };
    until("it waits for admission", waits).await;
    ends_at_once(&mut cluster, 3).await;
}

/// It serves, is not ready, is told to stop, and does.
async fn ends_at_once(cluster: &mut Cluster, at: usize) {
    let node = &mut cluster.nodes[at];
    until("it says that it is not ready", async || {
        let answer = node.get("/readyz").await?;
        (answer.contains("503") && !answer.contains("[-]open")).then_some(())
    })
    .await;
    let told = Instant::now();
    assert!(node.terminate().await.success());
    assert!(told.elapsed() < END, "{} took {:?} to end", node.name, told.elapsed());
    assert!(!node.log().contains("until load balancers have noticed"));
}

/// A cluster whose nodes believe that they are pods, and cannot reach Kubernetes' API.
async fn stateful_set() -> Cluster {
    as_pods(Cluster::stopped(Setup { hostile: true, ..Setup::default() }).await).await
}

async fn as_pods(mut cluster: Cluster) -> Cluster {
    for node in &mut cluster.nodes {
        node.environment.push(("BALSA_STATEFUL_SET", "balsa".into()));
    }
    cluster.start_all();
    cluster.ready().await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pod_keeps_voting_until_the_majority_can_do_without_it() {
    let mut cluster = stateful_set().await;
    let load = Load::start(&cluster, 2, 100);
    cluster.nodes[0].kill().await;
    cluster.nodes[2].signal(Signal::TERM);
    until("the status says for whom it waits", async || {
        let warnings = cluster.nodes[1].status().await?.warnings;
        let says = |it: &String| it.starts_with("balsa-2 is told") && it.contains("for balsa-0");
        warnings.iter().any(says).then_some(())
    })
    .await;
    cluster.nodes[2].signal(Signal::TERM);
    load.goes_on(200).await;

    cluster.nodes[0].start();
    assert!(cluster.nodes[2].exited().await.success());
    load.goes_on(50).await;

    // An operator can insist.
    let said = cluster.nodes[1].log().len();
    cluster.nodes[1].signal(Signal::TERM);
    cluster.nodes[1].says(said, "it waits for balsa-2").await;
    cluster.nodes[1].signal(Signal::INT);
    assert!(cluster.nodes[1].exited().await.success());
    cluster.start_all();
    load.goes_on(50).await;
    load.stop().await.assert_kept(&cluster, 100).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn of_two_pods_one_stops_at_a_time_and_all_three_stop_together() {
    let mut cluster = stateful_set().await;
    let said = cluster.said();
    cluster.nodes[1..].iter().for_each(|node| node.signal(Signal::TERM));
    let first = cluster.one_says(&said, "stopping: not ready any more").await;
    let second = 3 - first;
    assert!(cluster.nodes[first].exited().await.success());
    cluster.nodes[second].says(said[second], &format!("it waits for balsa-{first}")).await;
    cluster.client().command(ADD, number(1)).await.unwrap();

    cluster.nodes[first].start();
    assert!(cluster.nodes[second].exited().await.success());
    cluster.nodes[second].start();
    cluster.ready().await;
    cluster.nodes.iter().for_each(|node| node.signal(Signal::TERM));
    for node in &mut cluster.nodes {
        assert!(node.exited().await.success());
    }
}

#[tokio::test]
async fn a_node_stops_without_applying_all_pending_commands() {
    // Each as much as a command may be: sixty milliseconds on a quick machine.
    const SPINS: u64 = 2000;
    let limits = "command_fuel = 1000000000";
    let mut cluster =
        Cluster::start(Setup { replicas: 1, hostile: true, limits, ..Setup::default() }).await;
    // A connection carries a thousand calls.
    let clients: Vec<_> = (0..SPINS / 1000).map(|_| cluster.nodes[0].client()).collect();
    for client in clients.iter().cycle().take(SPINS as usize) {
        let client = client.clone();
        tokio::spawn(async move { client.command("/hostile.v1.Hostile/Spin", "").await });
    }
    until("a minute's work is pending", async || {
        let pending = cluster.nodes[0].metric(r#"balsa_pending{queue="commands"}"#).await?;
        (pending > SPINS / 2).then_some(())
    })
    .await;
    let told = Instant::now();
    assert!(cluster.nodes[0].terminate().await.success());
    assert!(told.elapsed() < END, "it took {:?} to end", told.elapsed());
    cluster.nodes[0].start();
    cluster.ready().await;
    let logged = cluster.nodes[0].metric("balsa_raft_last_index").await.unwrap();
    assert!(logged < SPINS / 2, "{logged}: commands that wait for their turn are not logged");
}

#[tokio::test]
async fn a_hangup_reloads_the_files_and_stops_nothing() {
    let mut cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    std::fs::write(cluster.nodes[0].config(), "junk =").unwrap();
    for _ in 0..2 {
        let said = cluster.nodes[0].log().len();
        cluster.nodes[0].signal(Signal::HUP);
        cluster.nodes[0].says(said, "junk").await;
    }
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
    assert!(cluster.nodes[0].terminate().await.success());
}

mod long {
    use super::*;
    use crate::harness::Disk;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "long"]
    async fn a_pod_whose_disk_hangs_ends_without_being_killed() {
        let Some(cluster) = Cluster::with_faults(Setup::default()).await else { return };
        let mut cluster = as_pods(cluster).await;
        let hung = cluster.follower().await;
        cluster.nodes[hung].set_disk(Disk::Hung);
        cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);

        assert_eq!(cluster.nodes[hung].terminate().await.code(), Some(1));
        assert!(cluster.nodes[hung].log().contains("has not stopped within"));
        cluster.nodes[hung].set_disk(Disk::Healthy);
        cluster.nodes[hung].start();
        cluster.ready().await;
        cluster.assert_same_state().await;
    }
}
