//! A target's new settings can come with the upgrade of each node.

use balsa_engine::command::APPLY_VERSION;

use super::Release;
use crate::harness::{Setup, until};

#[tokio::test]
async fn nodes_with_at_most_once_become_ready_under_a_leader_of_the_release() {
    let Some(release) = Release::newest() else { return };
    let mut cluster = release.cluster(Setup::default()).await;
    cluster.start_all();
    cluster.ready().await;
    let security = "[[target]]\nname = 't'\nmodules = ['*']\nurl = 'http://127.0.0.1:1'\n\
                    at_most_once = true\n";
    let toml = cluster.toml(Setup { security, ..Setup::default() });
    let leader = cluster.leader().await;
    // One restarts again, when the leader has logged the target of the majority.
    for after in [1, 2, 1, 0] {
        let node = &mut cluster.nodes[(leader + after) % 3];
        assert!(node.terminate().await.success());
        node.program = None;
        node.start_with(&toml);
        if after == 2 {
            let target = async || cluster.nodes[leader].status().await?.targets.pop();
            until("the leader logs the target", target).await;
        }
        cluster.ready().await;
    }
    until("the target is in force", async || {
        let status = cluster.nodes[0].status().await?;
        (status.apply_version == APPLY_VERSION && status.targets.len() == 1).then_some(())
    })
    .await;
}
