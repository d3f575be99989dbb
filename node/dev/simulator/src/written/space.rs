//! A disk fills up.

use std::rc::Rc;

use balsa_engine::marks::Mark;

use crate::cluster::CLIENT_PORT;
use crate::faults::{Kind, OnNode};
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World};
use crate::{kernel, observer, scraps};

super::scenarios! {
    deletes_go_on_when_replies_have_spent_their_budget,
    a_node_that_has_run_out_of_space_starts_and_deletes,
}

const ROW_BYTES: usize = 40_000;

async fn with_a_row(nodes: usize) -> Rc<World> {
    let world =
        World::serving(Scenario { faults: vec![Kind::FullDisk], ..Scenario::plain(nodes) }).await;
    assert_eq!(replace_row(&world, ROW_BYTES, 0).await, Some(false));
    world
}

/// Returns whether the row was there; `None` after an error.
async fn replace_row(world: &World, bytes: usize, reply_bytes: usize) -> Option<bool> {
    let client = World::client_of([0], CLIENT_PORT, RECOVERY);
    let call = scraps::command(1, bytes, reply_bytes as u64);
    scraps::send(world, &client, &call).await.ok().map(|reply| reply.had_row)
}

async fn deletes_go_on_when_replies_have_spent_their_budget() -> Rc<World> {
    let world = with_a_row(3).await;
    let [_, full, _] = world.roles();
    let opened = observer::opened(full);
    world.squeeze(full).await.expect("the disk stays full");
    world.reaches(full, Mark::BudgetSpent).await;
    assert_eq!(replace_row(&world, ROW_BYTES, ROW_BYTES).await, None);
    assert_eq!(replace_row(&world, ROW_BYTES, 0).await, Some(true));
    // As a delete that returns the value.
    assert_eq!(replace_row(&world, 0, ROW_BYTES).await, Some(true));
    assert!(world.get(full, RECOVERY).await);
    assert_eq!(observer::opened(full), opened, "the node has stopped");
    world
}

async fn a_node_that_has_run_out_of_space_starts_and_deletes() -> Rc<World> {
    let world = with_a_row(1).await;
    let opened = observer::opened(0);
    world.trouble(0, OnNode::Full(kernel::volume_bytes(0)));
    let has_restarted =
        async || replace_row(&world, ROW_BYTES, 0).await.is_some() && observer::opened(0) != opened;
    world.within(RECOVERY, "the node has stopped, and serves again", has_restarted).await;
    world.reaches(0, Mark::BallastFreed).await;
    assert_eq!(replace_row(&world, 0, 0).await, Some(true));
    world
}
