//! While an upgrade is unfinished, pushes and rollbacks work, and changed files wait.

use balsa_consensus::config::HOLD;
use balsa_engine::command::{APPLY_VERSION, OLDEST_APPLY_VERSION};
use balsa_protocol::admin::unused_file::Why;

use crate::fixtures::abacus::{Abacus, total};
use crate::fixtures::operator::{activated, decided, push};
use crate::harness::{Cluster, until};
use crate::modules::side_by_side::{file, serve};
use crate::modules::swaps::files;

fn version<'a>(name: &'a str, version: &'a str) -> Vec<u8> {
    Abacus { name, package: name, ..Abacus::version(version) }.wasm()
}

async fn active(cluster: &Cluster, name: &str) -> String {
    total(&cluster.client(), name).await.unwrap().version
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hotfix_during_an_upgrade_outlasts_the_file_that_waited_before_it() {
    let [ant, bee] = ["ant", "bee"].map(|name| version(name, "0.1.0"));
    let mut cluster = Cluster::stopped(files(&[file("ant", &ant), file("bee", &bee)])).await;
    for node in &mut cluster.nodes {
        node.environment.push((HOLD, OLDEST_APPLY_VERSION.to_string()));
    }
    cluster.start_all();
    serve(&cluster, &["ant", "bee"]).await;

    let [ant, bee] = ["ant", "bee"].map(|name| version(name, "0.2.0"));
    cluster.give_all(files(&[file("ant", &ant), file("bee", &bee)]));
    let leader = cluster.leader().await;
    let status = until("both files wait", async || {
        let status = cluster.nodes[leader].status().await?;
        let waiting =
            status.unused_files.iter().filter(|it| it.why == Some(Why::AwaitsUpgrade(true)));
        (waiting.count() == 2).then_some(status)
    })
    .await;
    assert!(status.warnings.concat().contains("waits until the upgrade"), "{status:#?}");
    cluster.balsa(&["module", "retry", "ant"]).await.ends(5);

    for hotfix in ["0.1.1", "0.1.2"] {
        activated(&push(&cluster.nodes[0], &version("ant", hotfix)).await);
    }
    cluster.balsa(&["module", "rollback", "ant"]).await.ends(0);
    assert_eq!([active(&cluster, "ant").await, active(&cluster, "bee").await], ["0.1.1", "0.1.0"]);

    for at in 0..3 {
        cluster.nodes[at].kill().await;
        cluster.nodes[at].environment.retain(|(name, _)| *name != HOLD);
        cluster.nodes[at].start();
        cluster.ready().await;
    }
    activated(&decided(&cluster, "bee", &bee, 0).await);
    assert_eq!(cluster.status().await.apply_version, APPLY_VERSION);
    assert_eq!(active(&cluster, "ant").await, "0.1.1");

    cluster.balsa(&["module", "retry", "ant"]).await.ends(0);
    let is_deployed = async || (active(&cluster, "ant").await == "0.2.0").then_some(());
    until("the file is deployed", is_deployed).await;
    cluster.assert_same_state().await;
}
