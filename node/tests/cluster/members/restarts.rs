//! Clients do not notice that nodes are stopped: one after the other under load.
//!
//! Calls that failed in spite of the client's retries are counted, and there are none. The longest
//! calls are printed. To show that no call waits for an election, elections are slower here than
//! any pause of a busy machine.

use std::time::{Duration, Instant};

use rustix::process::Signal;

use crate::fixtures::hostile::total;
use crate::fixtures::load::{Load, Tally};
use crate::harness::{Cluster, Setup, until};

/// So long that the test fails if a second signal does not end the wait.
const DRAIN_WAIT: Duration = Duration::from_secs(45);
const CLIENTS: usize = 6;
const VALUE_BYTES: usize = 200;

/// Commands, queries and streams. All are retried until they succeed.
fn load(cluster: &Cluster) -> Load {
    Load::patient(cluster, CLIENTS, VALUE_BYTES).with_readers(cluster)
}

/// Ends the load, and checks that no call failed, and that no write was lost or applied twice.
async fn assert_unnoticed(cluster: &Cluster, load: Load, what: &str) -> Tally {
    let tally = load.stop().await;
    let Tally { commands, queries, streams, restarted, .. } = &tally;
    eprintln!("--- {what}: {commands:?}, {queries:?}, {streams:?}, {restarted} of them restarted");
    assert_eq!((tally.refused, tally.unknown), (0, 0), "calls that failed");
    tally.assert_kept(cluster, VALUE_BYTES).await;
    cluster.assert_same_state().await;
    tally
}

/// Restarts one node after the other, the leader not as the first one.
async fn restart_each(cluster: &mut Cluster, load: &Load) {
    let first = cluster.follower().await;
    for at in [first, (first + 1) % 3, (first + 2) % 3] {
        assert!(
            cluster.nodes[at].terminate().await.success(),
            "{} did not leave in order",
            cluster.nodes[at].name
        );
        load.goes_on(60).await;
        cluster.nodes[at].start();
        cluster.ready().await;
        load.goes_on(60).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rolling_restart_fails_no_call_and_causes_no_election() {
    // No election timeout ends within twenty seconds.
    let slow = "heartbeat_interval_ms = 500\nelection_timeout_min_ms = 20000\n\
                election_timeout_max_ms = 30000\n";
    let mut cluster =
        Cluster::start(Setup { hostile: true, raft: Some(slow), ..Setup::default() }).await;
    let load = load(&cluster);
    load.goes_on(100).await;
    restart_each(&mut cluster, &load).await;
    let tally = assert_unnoticed(&cluster, load, "rolling restart, with slow elections").await;
    let has_missed = cluster.nodes.iter().any(|it| it.log().contains("misses the leader"));
    assert!(!has_missed, "a leader has stopped without handing over");
    for took in [tally.commands, tally.queries, tally.streams] {
        assert!(
            took.calls > 0 && took.longest < Duration::from_secs(15),
            "{took:?}: a transfer of leadership failed"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stopping_node_serves_until_load_balancers_have_noticed() {
    let mut cluster = Cluster::stopped(Setup { hostile: true, ..Setup::default() }).await;
    cluster.nodes.iter_mut().for_each(|node| {
        node.environment = vec![("BALSA_NODE__DRAIN_WAIT_MS", DRAIN_WAIT.as_millis().to_string())]
    });
    cluster.start_all();
    cluster.ready().await;
    let leader = cluster.leader().await;
    let node = &cluster.nodes[leader];
    let told = Instant::now();
    node.signal(Signal::TERM);
    until("it says that it is not ready", async || {
        let answer = node.get("/readyz").await?;
        (answer.contains("503") && answer.contains("the node is stopping")).then_some(())
    })
    .await;
    until("another one leads", async || {
        let said = cluster.nodes[(leader + 1) % 3].status().await?;
        said.nodes
            .iter()
            .any(|other| other.role == "leader" && other.name != node.name)
            .then_some(())
    })
    .await;
    // It still serves, commands as well: clients may not have noticed yet.
    total(&node.client(), balsa_client::Read::Linearizable).await.unwrap();
    assert!(!node.is_ready().await);
    // A second signal ends the wait.
    node.signal(Signal::INT);
    assert!(cluster.nodes[leader].exited().await.success());
    assert!(told.elapsed() < DRAIN_WAIT, "it waited all the same");
}
