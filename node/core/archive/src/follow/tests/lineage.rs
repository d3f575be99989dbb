//! Clusters on restored volumes.

use balsa_engine::clock::wall_clock_ms;
use balsa_protocol::ids::ClusterId;

use super::*;

fn id(digit: &str) -> ClusterId {
    digit.repeat(32).parse().unwrap()
}

#[tokio::test]
async fn the_end_of_a_cluster_is_its_last_entry_even_if_that_is_a_tick() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let running = start(memory.store(), &cluster, options());
    running.reaches(cluster.command()).await;
    let last = running.reaches(cluster.tick(1)).await;
    running.kill().await;
    assert_eq!(
        last_archived(&memory.store(), id("a"), Home::default()).await.unwrap(),
        Some(last.index)
    );
    assert_eq!(last_archived(&memory.store(), id("b"), Home::default()).await.unwrap(), None);
}

#[tokio::test]
async fn a_recovered_copy_archives_only_after_its_original_has_ended() {
    let memory = Memory::default();
    let original = Cluster::new("a");
    // Its log time is then an hour ahead, so its heads are recent however long this test takes.
    original.tick(wall_clock_ms() / 1000 - 1_000_000_000 + 3600);
    let running = start(memory.store(), &original, options());
    running.reaches(original.command()).await;

    let copy_id = id("a").successor();
    let copy = Cluster::with_id(copy_id.to_string());
    // In four of its intervals, the original has fifty to add a head.
    let slower = Options { interval: Duration::from_millis(50), ..options() };
    let drill = start(memory.store(), &copy, slower);
    while drill.state.borrow().error.is_none() {
        assert_eq!(named(&memory, &copy_id.to_string()), [""; 0]);
        running.reaches(original.tick(1)).await;
    }
    let error = drill.state.borrow().error.clone().unwrap();
    assert!(error.contains("still writes to this archive"), "{error}");

    running.stop().await;
    drill.reaches(copy.command()).await;
    assert_eq!(drill.state.borrow().error, None);
    drill.stop().await;
}
