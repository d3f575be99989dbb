//! The window of idempotency keys passes while a call is under way.

use std::rc::Rc;
use std::time::Duration;

use balsa_client::{Kind, Read};
use balsa_engine::marks::Mark;

use crate::clients;
use crate::cluster::CLIENT_PORT;
use crate::faults::{Fault, OnLink, OnNode};
use crate::module::{APPEND, APPEND_MANY, SINGLE};
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World, true_time_ms};

super::scenarios! {
    the_late_retry_of_a_paused_follower_gets_the_first_response,
    a_delayed_stream_gets_the_first_responses,
    a_stream_that_arrives_after_the_window_does_not_run,
}

const WINDOW: Duration = Duration::from_secs(1);
const BOOK: u64 = SINGLE[2];

/// A cluster, and the token of a command.
async fn forgetful() -> (Rc<World>, u64) {
    let world = World::serving(Scenario { key_window: WINDOW, ..Scenario::plain(3) }).await;
    let token = world.history.borrow_mut().send(BOOK, true_time_ms());
    (world, token)
}

/// Sends the command once, with an opaque key. Returns whether it has succeeded.
async fn call(world: &World, node: usize, path: &str, token: u64) -> bool {
    let client = World::client_of([node], CLIENT_PORT, 6 * RECOVERY);
    let key = Kind::Command { key: format!("order-{token}") };
    clients::attempt(world, &client, path, key, BOOK, token..token + 1, 0).await
}

async fn runs(world: &World, node: usize) -> Option<u64> {
    let client = World::client_of([node], CLIENT_PORT, RECOVERY);
    clients::last(world, &client, BOOK, Read::Linearizable).await.map(|line| line.number)
}

async fn the_late_retry_of_a_paused_follower_gets_the_first_response() -> Rc<World> {
    let (world, token) = forgetful().await;
    let [leader, follower, other] = world.roles();
    world.suffer(&[Fault::Link(leader, follower, OnLink::Cut)]);
    let faults = async {
        world.within(RECOVERY, "it has run", async || runs(&world, leader).await == Some(1)).await;
        world.trouble(follower, OnNode::Paused);
        world.cut_power(leader);
        world.revive(&[leader]);
        tokio::time::sleep(2 * WINDOW).await;
        world.serves(other).await;
        world.heal();
    };
    let (has_succeeded, ()) = tokio::join!(call(&world, follower, APPEND, token), faults);
    assert_eq!((runs(&world, other).await, has_succeeded), (Some(1), true));
    world
}

/// The same, and a follower's calls reach the leader only after their window.
async fn with_a_late_follower() -> (Rc<World>, u64) {
    let (world, first) = forgetful().await;
    let [leader, follower, _] = world.roles();
    // It opens the connection to the leader.
    assert!(call(&world, follower, APPEND_MANY, first).await);
    let token = world.history.borrow_mut().send(BOOK, true_time_ms());
    let delay = OnLink::Delay(WINDOW.as_micros() as u64 * 3 / 2);
    world.suffer(&[Fault::Link(follower, leader, delay)]);
    (world, token)
}

async fn a_delayed_stream_gets_the_first_responses() -> Rc<World> {
    let (world, token) = with_a_late_follower().await;
    let [leader, follower, _] = world.roles();
    let [late, retry] = [follower, leader].map(|node| call(&world, node, APPEND_MANY, token));
    assert_eq!(tokio::join!(late, retry), (true, true));
    assert_eq!(runs(&world, leader).await, Some(2));
    world
}

/// The leader cannot tell this call from one whose failure it has forgotten.
async fn a_stream_that_arrives_after_the_window_does_not_run() -> Rc<World> {
    let (world, token) = with_a_late_follower().await;
    let [leader, follower, _] = world.roles();
    assert!(!call(&world, follower, APPEND_MANY, token).await);
    assert_eq!(runs(&world, leader).await, Some(1));
    world.reaches(leader, Mark::CallOverdue).await;
    world
}
