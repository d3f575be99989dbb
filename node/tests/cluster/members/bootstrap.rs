//! A cluster is bootstrapped once, by all its first members, and never again.

use std::fs;
use std::time::Duration;

use balsa_consensus::meta::Meta;
use balsa_protocol::ids::ClusterId;

use crate::harness::{Cluster, Setup, stays, until};

#[tokio::test]
async fn a_cluster_is_bootstrapped_once_all_its_first_nodes_run() {
    let mut cluster = Cluster::stopped(Setup::default()).await;
    let http = cluster.nodes[0].http_address();
    let health = async |cluster: &Cluster, more: &[&str]| {
        cluster.balsa(&[&["health", "--http", &http], more].concat()).await
    };
    health(&cluster, &[]).await.ends(3);
    cluster.nodes[0].start();
    // Alone it is alive, and not ready.
    let alone = until("it has opened its data", async || {
        let health = health(&cluster, &[]).await;
        (health.code != 3 && !health.out.contains("[-]open failed")).then_some(health)
    })
    .await;
    assert!(alone.ends(1).contains("[-]voter failed"));
    assert_eq!(health(&cluster, &["--live"]).await.ends(0), "ok\n");

    cluster.nodes[1].start();
    let first = &cluster.nodes[0];
    until("the first node waits for the third", async || {
        let waits =
            |line: &str| line.contains("balsa-2 at ") && line.contains("does not answer yet");
        first.log().lines().any(waits).then_some(())
    })
    .await;
    stays("they wait", Duration::from_secs(1), async || {
        let status = first.tells_status().await;
        status.cluster_id.is_empty() && !first.is_ready().await
    })
    .await;
    // An attempt that is not answered for a second might have been made.
    until("a client is told that nothing was done", async || {
        let put = cluster.balsa(&["--timeout", "3s", "put", "fruit", "apple"]).await;
        assert!(matches!(put.code, 3 | 4), "{put:?}");
        (put.code == 3).then_some(())
    })
    .await;

    cluster.nodes[2].start();
    cluster.ready().await;
    cluster.balsa(&["check", "--timeout", "100s"]).await.ends(0);
}

#[tokio::test]
async fn a_first_node_with_an_emptied_directory_joins_and_never_bootstraps_a_second_cluster() {
    let mut cluster = Cluster::start(Setup::default()).await;
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
    let id = cluster.status().await.cluster_id;
    let usual = cluster.toml(Setup::default());
    // A file for a single node is no reason to bootstrap beside a cluster that runs.
    let single = usual.replace("replicas = 3", "replicas = 1");
    assert_ne!(single, usual);
    for (toml, others_run) in [(&single, true), (&usual, false)] {
        let said = cluster.nodes[0].log().len();
        cluster.nodes[0].kill().await;
        cluster.nodes[0].lose_volume();
        if !others_run {
            cluster.nodes[1].kill().await;
            cluster.nodes[2].kill().await;
        }
        cluster.nodes[0].start_with(toml);
        if !others_run {
            let first = &cluster.nodes[0];
            until("it answers", async || first.status().await).await;
            cluster.nodes[1].start();
            let [first, second, _] = &cluster.nodes[..] else { panic!("there are three") };
            until("the second one answers", async || second.status().await).await;
            stays("one of three admits no node", Duration::from_secs(1), async || {
                !first.is_ready().await
            })
            .await;
            cluster.nodes[2].start();
        }
        cluster.ready().await;
        for node in &cluster.nodes {
            assert_eq!(node.tells_status().await.cluster_id, id);
        }
        assert!(!cluster.nodes[0].log()[said..].contains("bootstrapped a new cluster"));
        assert_eq!(cluster.balsa(&["get", "fruit"]).await.ends(0), "apple");
    }
    a_node_without_its_log_ends(&mut cluster).await;
}

async fn a_node_without_its_log_ends(cluster: &mut Cluster) {
    let node = &mut cluster.nodes[2];
    node.kill().await;
    fs::remove_dir_all(node.data_dir.join("log")).unwrap();
    node.start();
    assert_eq!(node.exited().await.code(), Some(1));
    assert!(node.log().contains("and its log (log/) is missing"), "{}", node.log());
}

#[tokio::test]
async fn a_second_node_called_balsa_0_bootstraps_no_cluster() {
    let mut cluster = Cluster::stopped(Setup { spare: 1, ..Setup::default() }).await;
    // It listens where the fourth node would, and advertises the address of the first one.
    let usual = cluster.toml(Setup::default()).replace("/data/", "/twin/");
    let listens = cluster.exchanged(&usual, [0, 3]);
    let reached = usual
        .lines()
        .filter(|line| line.starts_with("client_addr") || line.starts_with("peer_addr"));
    let reached: String = reached.map(|line| format!("advertise_{line}\n")).collect();
    cluster.nodes[3].name = "balsa-0".into();
    cluster.nodes[3].start_with(&listens.replace("[node]\n", &format!("[node]\n{reached}")));
    cluster.nodes[1].start();
    cluster.nodes[2].start();
    cluster.nodes[3]
        .says(0, " did not join: balsa-0, which bootstraps the cluster, does not answer it at ")
        .await;

    cluster.nodes[0].start();
    until("the first one has bootstrapped it", async || {
        cluster.nodes[0].is_ready().await.then_some(())
    })
    .await;
    cluster.nodes[3].says(0, "to join that one, empty the directory").await;
    assert!(!cluster.nodes[3].log().contains("bootstrapped a new cluster"));
    cluster.nodes[3].kill().await;
    cluster.ready().await;
}

#[tokio::test]
async fn a_bootstrap_is_repeated_if_the_first_node_is_lost_before_its_end() {
    let mut cluster = Cluster::stopped(Setup::default()).await;
    for at in [1, 2] {
        cluster.nodes[at].start();
        let node = &cluster.nodes[at];
        until("it waits for the first one", async || node.status().await).await;
        cluster.nodes[at].kill().await;
        // As after the first one's question; then its volume was lost.
        let node = &cluster.nodes[at];
        Meta::open(&node.data_dir, &node.name).unwrap().adopt(ClusterId([0xab; 16])).unwrap();
    }
    cluster.start_all();
    cluster.ready().await;
    let id = cluster.status().await.cluster_id;
    assert_ne!(id, "ab".repeat(16));
    for node in &cluster.nodes {
        assert_eq!(node.tells_status().await.cluster_id, id);
    }
    cluster.balsa(&["check", "--timeout", "100s"]).await.ends(0);
}
