//! All addresses change during an upgrade.

use super::Release;
use crate::harness::Setup;
use crate::members::moves::{assert_serves, logged, stop_all};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_of_the_release_moves_with_an_upgraded_majority() {
    let Some(release) = Release::newest() else { return };
    let mut cluster = release.cluster(Setup::default()).await;
    cluster.start_all();
    cluster.ready().await;
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
    let ids = logged(&cluster).await;
    stop_all(&mut cluster).await;
    cluster.move_all(Setup::default());
    cluster.nodes[1..].iter_mut().for_each(|node| node.program = None);
    cluster.start_all();
    assert_eq!(logged(&cluster).await, ids);
    assert_serves(&cluster).await;
}
