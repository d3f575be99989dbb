//! A node without a majority is not ready, and says why.

use crate::harness::{Cluster, Setup, balsa, until};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_majority_is_not_ready_and_serves_only_stale_reads() {
    let mut cluster = Cluster::start(Setup::default()).await;
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
    // First the leader remains, then a follower.
    for leads in [true, false] {
        let left = if leads { cluster.leader().await } else { cluster.follower().await };
        for at in (0..3).filter(|at| *at != left) {
            cluster.nodes[at].freeze();
        }
        let (node, why) = (&cluster.nodes[left], "[-]leader_known failed: ");
        let said = until("it is not ready", async || {
            node.get("/readyz?verbose")
                .await
                .filter(|answer| answer.contains("HTTP/1.1 503") && answer.contains(why))
        })
        .await;
        let ends = ["leads: too few voters are reachable", "no leader is known"];
        let line =
            said.lines().find(|line| line.starts_with(why)).unwrap_or_else(|| panic!("{said}"));
        assert!(ends.iter().any(|end| line.ends_with(end)), "{said}");
        // The others do not answer, so this is the status of this node alone.
        let status = until("it shows its status", async || node.status().await).await;
        let said = status.warnings.first().map_or("", String::as_str);
        assert!(ends.iter().any(|end| said.ends_with(end)), "{:?}", status.warnings);
        for said in ["balsa_raft_leader_known 0", "balsa_ready 0"] {
            until(&format!("its metrics say {said}"), async || {
                node.get("/metrics").await?.lines().any(|line| line == said).then_some(())
            })
            .await;
        }
        let address = node.address();
        let client = async |arguments: &[&str]| {
            let node = ["--endpoints", &address, "--timeout", "3s"];
            balsa(cluster.dir(), &[&node, arguments].concat()).await
        };
        let (get, stale, put) = tokio::join!(
            client(&["get", "fruit"]),
            client(&["get", "fruit", "--stale"]),
            client(&["put", "tree", "oak"]),
        );
        get.ends(3);
        assert_eq!(stale.ends(0), "apple");
        // A leader may have logged the command.
        assert!(matches!(put.code, 3 | 4), "{put:?}");
        for at in (0..3).filter(|at| *at != left) {
            cluster.nodes[at].thaw();
        }
        cluster.ready().await;
        cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
    }
}
