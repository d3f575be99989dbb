//! Members join, move and are upgraded.

use std::rc::Rc;

use balsa_engine::command::{APPLY_VERSION, OLDEST_APPLY_VERSION};
use balsa_engine::marks::Mark;
use balsa_protocol::admin::{MemberChange, member_change};

use crate::cluster::PEER_PORT;
use crate::faults::{Fault, OnLink};
use crate::moves::{self, LeftBehind};
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World};
use crate::{clients, versions};

super::scenarios! {
    an_old_directory_elects_no_member_that_lacks_a_write,
    members_move_at_once_and_back_and_a_leader_retires_an_old_directory,
    a_member_that_moves_is_found_by_one_that_it_does_not_know,
    each_version_waits_for_the_last_member_that_holds_it_back,
    a_leader_that_is_cut_off_retires_no_member_that_it_does_not_know,
}

async fn is_known(world: &World, left: &LeftBehind) {
    world.within(RECOVERY, "all know of the move", async || world.all_know_of(left)).await;
}

async fn retires(world: &World, node: usize, left: LeftBehind) {
    let error = world.start_old(left).await.expect("the old directory ends");
    let addr = moves::address(node, PEER_PORT);
    assert!(error.contains(&format!("a member that has moved to {addr}")), "{error}");
}

async fn an_old_directory_elects_no_member_that_lacks_a_write() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, moved, behind] = world.roles();
    let left = world.move_node(moved, 1);
    is_known(&world, &left).await;
    world.serves(moved).await;
    world.cut_power(behind);
    world.serves(leader).await;
    world.crash(leader);
    world.crash(moved);
    world.revive(&[behind]);
    retires(&world, moved, left).await;
    world
}

async fn members_move_at_once_and_back_and_a_leader_retires_an_old_directory() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    for by in [1, 2] {
        for left in [0, 1, 2].map(|node| world.move_node(node, by)) {
            is_known(&world, &left).await;
        }
        world.serves(0).await;
    }
    // The others still have its old address in their files, and only they can call.
    let [leader, moved, other] = world.roles();
    let left = world.move_node(moved, 1);
    is_known(&world, &left).await;
    world.suffer(&[leader, other].map(|to| Fault::Link(moved, to, OnLink::Barred)));
    retires(&world, moved, left).await;
    world
}

async fn a_member_that_moves_is_found_by_one_that_it_does_not_know() -> Rc<World> {
    let world = World::serving(Scenario::plain(5)).await;
    let [leader, moved, new, ..] = world.roles::<5>();
    world.crash(moved);
    world.cluster.borrow_mut().lose_volume(new);
    world.reaches(leader, Mark::LearnerPromoted).await;
    world.serves(new).await;

    let (kind, name) = (member_change::Kind::TransferLeader.into(), format!("balsa-{new}"));
    let change = MemberChange { kind, name, ..MemberChange::default() };
    let operator = World::client_of([leader], PEER_PORT, RECOVERY);
    world
        .within(RECOVERY, "it leads", async || operator.change_member(&change).await.is_ok())
        .await;
    assert_eq!(world.replaces(leader).await, new);

    world.move_node(moved, 1);
    world.heal();
    world.serves(moved).await;
    world
}

async fn each_version_waits_for_the_last_member_that_holds_it_back() -> Rc<World> {
    versions::hold(0, OLDEST_APPLY_VERSION);
    versions::hold(2, OLDEST_APPLY_VERSION);
    let world = World::serving(Scenario::plain(3)).await;
    let _clients = clients::start(&world);
    for node in [0, 2] {
        assert_eq!(versions::applied(), OLDEST_APPLY_VERSION);
        world.release(node);
        world.serves(node).await;
    }
    world
        .within(RECOVERY, "the version rises", async || versions::applied() == APPLY_VERSION)
        .await;
    world
}

async fn a_leader_that_is_cut_off_retires_no_member_that_it_does_not_know() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, followers @ ..] = world.roles::<3>();
    world.grow_behind_the_leader(leader, &followers).await;
    world.reaches(leader, Mark::RemovalUnconfirmed).await;
    world
}
