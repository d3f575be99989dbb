//! The cluster archives itself.

use std::rc::Rc;
use std::time::Duration;

use balsa_archive::store::Fault;
use balsa_engine::marks::Mark;
use balsa_protocol::admin::DeepCheckResponse;
use tokio::time::sleep;

use crate::archive::{self, expect_state, state_of};
use crate::cluster::CLIENT_PORT;
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World};
use crate::{kernel, observer, scraps};

super::scenarios! {
    the_next_leader_goes_on_and_the_last_one_archives_the_end,
    a_dead_store_delays_nothing_and_its_gap_outlasts_the_leader,
}

/// The state of a node after one more command.
async fn written(world: &World, node: usize) -> DeepCheckResponse {
    world.serves(node).await;
    state_of(node).await.expect("it serves")
}

async fn the_next_leader_goes_on_and_the_last_one_archives_the_end() -> Rc<World> {
    let world = World::serving(Scenario { has_archive: true, ..Scenario::plain(3) }).await;
    let [old, one, other] = world.roles();
    world.archived(1).await;
    let before = written(&world, old).await;
    world.crash(old);
    let new = world.replaces(old).await;
    let status = world.archived(before.index).await;
    assert_eq!((status.archived_by, status.gap_ms), (format!("balsa-{new}"), 0));

    // The leader loses its majority right after a command, and is then stopped.
    let last = written(&world, new).await;
    world.crash(one + other - new);
    world.cluster.borrow_mut().stop(new);
    let has_ended = async || !world.cluster.borrow().is_stopping(new);
    world.within(3 * RECOVERY, "the leader has stopped", has_ended).await;
    let archive = archive::copy();
    assert_eq!(archive.histories.len(), 1);
    expect_state(&archive, &before);
    expect_state(&archive, &last);
    world
}

async fn a_dead_store_delays_nothing_and_its_gap_outlasts_the_leader() -> Rc<World> {
    let scenario = Scenario { has_archive: true, keep_log_bytes: 0, ..Scenario::plain(3) };
    let world = World::serving(Scenario { snapshot_log_bytes: 16 << 10, ..scenario }).await;
    let [old, ..] = world.roles::<3>();
    world.archived(1).await;
    archive::trouble(Some((Fault::Fail, 1.0)));
    world.serves(old).await;
    world.has_metric(old, "balsa_archive_failing{}", 1).await;
    let (since, client) = (kernel::now(), World::client_of([old], CLIENT_PORT, RECOVERY));
    for _ in 0..8 {
        scraps::send(&world, &client, &scraps::command(1, 40_000, 0)).await.expect("it serves");
        sleep(Duration::from_millis(500)).await;
    }
    let has_trimmed = async || observer::reached(old, Mark::LogTrimmed) > Some(since);
    world.within(RECOVERY, "the leader has trimmed its log", has_trimmed).await;

    archive::trouble(None);
    let beyond_the_gap = written(&world, old).await.index;
    let gap_ms = world.archived(beyond_the_gap).await.gap_ms;
    assert!(gap_ms > 0);
    let after = written(&world, old).await;
    world.archived(after.index).await;
    expect_state(&archive::copy(), &after);

    // The next leader cannot learn of the gap from the store, nor does its stop wait for that.
    archive::trouble(Some((Fault::Hang, 1.0)));
    world.crash(old);
    let new = world.replaces(old).await;
    world.serves(new).await;
    world.has_metric(new, "balsa_archive_gap_timestamp_seconds{}", gap_ms / 1000).await;
    world.cluster.borrow_mut().stop(new);
    let has_ended = async || !world.cluster.borrow().is_stopping(new);
    world.within(RECOVERY, "the leader has stopped", has_ended).await;
    world
}
