//! The disk of one member is full: clients can make room, and nothing else gets larger.

use balsa_protocol::admin::edit_failure::Kind;

use crate::harness::{Cluster, Setup, until};
use crate::modules::edits::inserts;

/// More than any disk has free.
const RESERVE: (&str, &str) = ("BALSA_STORAGE__RESERVE_BYTES", "1 TiB");

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_disk_refuses_growth_until_there_is_room() {
    let mut cluster = Cluster::start(Setup::default()).await;
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
    let full = cluster.follower().await;
    let name = cluster.nodes[full].name.clone();
    cluster.nodes[full].kill().await;
    cluster.nodes[full].environment.push((RESERVE.0, RESERVE.1.into()));
    cluster.nodes[full].start();
    cluster.ready().await;
    let refused = until("growth is refused", async || {
        // A second put of the same key would hardly grow the state.
        let put = cluster.balsa(&["put", &uuid::Uuid::now_v7().to_string(), "oak"]).await;
        (put.code != 0).then_some(put.err)
    })
    .await;
    assert!(refused.contains("DISK_FULL"), "{refused}");
    let operator = cluster.nodes[full].socket_client();
    let edit = inserts(&operator, &[["tree", &"oak".repeat(10_000)]]).await;
    assert_eq!(operator.edit_rows(&edit).await.unwrap().failure.unwrap().kind(), Kind::NoRoom);
    let status = cluster.balsa(&["status"]).await.ends(0);
    assert!(status.contains(&format!("{name}: its disk is full")), "{status}");
    cluster.balsa(&["put", "fruit", "fig"]).await.ends(0);
    assert_eq!(cluster.balsa(&["get", "fruit"]).await.ends(0).trim(), "fig");
    cluster.balsa(&["delete", "fruit"]).await.ends(0);

    cluster.nodes[full].kill().await;
    cluster.nodes[full].environment.pop();
    cluster.nodes[full].start();
    cluster.ready().await;
    until("there is room again", async || {
        (cluster.balsa(&["put", "tree", "oak"]).await.code == 0).then_some(())
    })
    .await;
    cluster.assert_same_state().await;
}
