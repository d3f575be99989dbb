//! A member or a reader does not keep up, and the other nodes stay within their bounds.

use std::rc::Rc;
use std::time::Duration;

use balsa_engine::marks::Mark;
use tokio::time::sleep;

use crate::cluster::{CLIENT_PORT, PEER_PORT, RESERVE_BYTES};
use crate::faults::{Fault, OnLink, OnNode};
use crate::kernel::{Hang, Part};
use crate::ordeals::{FLOOD_BYTES, Flood, sicknesses};
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World};
use crate::{kernel, observer, scraps};

super::scenarios! {
    a_follower_whose_syncs_hang_is_named_and_left_behind,
    a_follower_whose_syncs_take_8_s_is_named_and_left_behind,
    a_follower_that_answers_only_heartbeats_is_named_and_left_behind,
    a_snapshot_that_hangs_is_shown_and_keeps_no_long_log,
    a_follower_whose_checkpoint_hangs_does_not_fill_its_disk,
    a_follower_whose_checkpoints_are_slow_does_not_fill_its_disk,
    a_member_on_a_slow_link_catches_up_with_one_snapshot,
    a_backup_that_is_not_read_ends_once_it_costs_space,
}

const SECOND: Duration = Duration::from_secs(1);
const HUNG_STATE: OnNode = OnNode::Hung(Part::State, Hang::Syncs);

fn short_log(nodes: usize) -> Scenario {
    Scenario { snapshot_log_bytes: 64 << 10, keep_log_bytes: 64 << 10, ..Scenario::plain(nodes) }
}

async fn add_rows(world: &World, rows: u64, bytes: usize) {
    let client = World::client_of([observer::leader()], CLIENT_PORT, RECOVERY);
    for row in 1..=rows {
        scraps::send(world, &client, &scraps::command(row, bytes, 0)).await.expect("it serves");
    }
}

async fn left_behind(sickness: usize) -> Rc<World> {
    let world = World::serving(short_log(3)).await;
    let ([leader, sick, well], term) = (world.roles(), observer::term());
    world.suffer(&[sicknesses(leader, sick)[sickness]]);
    assert_eq!(world.outgrow_the_log(sick).await, Flood::PastTheBound);
    world.reaches(leader, Mark::MemberLeftBehind).await;
    world.reports(well, &format!("balsa-{sick} is slow")).await;

    assert_eq!(world.outgrow_the_log(sick).await, Flood::PastTheBound);
    assert_eq!(observer::term(), term);
    assert_eq!(observer::reached(well, Mark::SnapshotReceived), None);
    world
}

async fn a_follower_whose_syncs_hang_is_named_and_left_behind() -> Rc<World> {
    left_behind(0).await
}

async fn a_follower_whose_syncs_take_8_s_is_named_and_left_behind() -> Rc<World> {
    left_behind(3).await
}

async fn a_follower_that_answers_only_heartbeats_is_named_and_left_behind() -> Rc<World> {
    left_behind(5).await
}

async fn a_snapshot_that_hangs_is_shown_and_keeps_no_long_log() -> Rc<World> {
    let world = World::serving(short_log(3)).await;
    let [leader, sick, well] = world.roles();
    world.cut(&[sick], &[leader, well]);
    assert_eq!(world.outgrow_the_log(sick).await, Flood::PastTheBound);

    world.heal();
    world.trouble(sick, HUNG_STATE);
    world.reaches(sick, Mark::SnapshotReceived).await;
    world.reports(well, &format!("balsa-{sick} receives a snapshot")).await;
    assert_eq!(world.outgrow_the_log(sick).await, Flood::PastTheBound);
    world
}

async fn a_follower_whose_checkpoint_hangs_does_not_fill_its_disk() -> Rc<World> {
    on_a_small_volume(HUNG_STATE).await
}

async fn a_follower_whose_checkpoints_are_slow_does_not_fill_its_disk() -> Rc<World> {
    on_a_small_volume(OnNode::Slow(Part::State, 2_000_000)).await
}

async fn on_a_small_volume(fault: OnNode) -> Rc<World> {
    let world = World::serving(short_log(3)).await;
    let [leader, sick, _] = world.roles();
    let opened = observer::opened(sick);
    world.trouble(sick, OnNode::Full(kernel::volume_bytes(sick) + 5 * RESERVE_BYTES / 2));
    world.trouble(sick, fault);

    // A real reserve also takes the writes of several seconds. Two rows fill a segment.
    for _ in 0..15 {
        add_rows(&world, 8, 30_000).await;
        sleep(SECOND).await;
    }
    world.reaches(leader, Mark::MemberLeftBehind).await;
    assert_eq!(observer::reached(leader, Mark::GrowthRefused), None);
    assert_eq!(observer::opened(sick), opened, "the node has stopped");
    world
}

async fn a_member_on_a_slow_link_catches_up_with_one_snapshot() -> Rc<World> {
    let world = World::serving(Scenario { window: 64 << 10, ..short_log(3) }).await;
    let [leader, far, _] = world.roles();
    world.crash(far);
    add_rows(&world, 20, 100_000).await;
    sleep(RECOVERY).await;

    world.heal();
    world.suffer(&[Fault::Link(leader, far, OnLink::Delay(400_000))]);
    let writes = async {
        loop {
            world.flood(FLOOD_BYTES as u64).await;
            sleep(SECOND / 5).await;
        }
    };
    let catches_up = async {
        world.reaches(far, Mark::SnapshotReceived).await;
        world.serves(far).await;
        world.has_metric(far, "balsa_snapshots_total{direction=\"received\"}", 1).await;
    };
    tokio::select! {
        biased;
        () = catches_up => {}
        () = writes => {}
    }
    world
}

async fn a_backup_that_is_not_read_ends_once_it_costs_space() -> Rc<World> {
    let world = World::serving(Scenario { checkpoint_bytes: 256 << 10, ..short_log(1) }).await;
    // More than the buffers on the way take.
    add_rows(&world, 160, 120_000).await;
    sleep(3 * SECOND).await;
    let operator = World::client_of([0], PEER_PORT, 12 * RECOVERY);
    let (_, mut chunks) = operator.open_backup(false).await.expect("it serves");
    world.reports(0, "balsa-0 sends a backup").await;

    sleep(SECOND).await;
    add_rows(&world, 8, 120_000).await;
    sleep(5 * RECOVERY).await;
    assert_eq!(observer::reached(0, Mark::ReaderEnded), None, "it may only be slow");
    world.reaches(0, Mark::ReaderEnded).await;

    let error = loop {
        match chunks.next().await {
            Ok(chunk) => assert!(chunk.is_some(), "the backup seems whole"),
            Err(error) => break error.to_string(),
        }
    };
    assert!(error.contains("the backup was read too slowly"), "{error}");
    world
}
