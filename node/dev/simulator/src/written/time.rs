//! Log time is right after outages, and with a wrong clock. The history checks each line's time.

use std::rc::Rc;
use std::time::Duration;

use balsa_engine::marks::Mark;
use futures::future::join_all;
use tokio::time::sleep;

use crate::cluster::CLIENT_PORT;
use crate::faults::OnNode;
use crate::scenario::Scenario;
use crate::world::{World, true_time_ms};
use crate::{faults, kernel, observer};

super::scenarios! {
    a_new_leader_learns_the_time_after_an_outage,
    a_leader_that_is_cut_off_goes_on_waiting_for_the_time,
    a_sole_node_knows_the_time_after_an_outage,
    a_clock_that_is_behind_does_not_count_while_another_node_is_cut_off,
    no_query_sees_the_time_from_before_an_outage,
    no_query_at_a_sole_node_sees_the_time_from_before_an_outage,
    log_time_that_is_ahead_of_all_clocks_is_reported,
}

/// Far more than log time may be wrong.
const OUTAGE: Duration = Duration::from_secs(20);
const MOMENT: Duration = Duration::from_millis(5);
const PATIENCE: Duration = Duration::from_secs(20);

/// Cuts the power of three nodes, and starts two, until one of them leads before it knows the
/// time. Returns it, while a command waits there.
async fn leader_without_the_time(world: &Rc<World>) -> usize {
    for _ in 0..20 {
        let ([old, one, other], term) = (world.roles(), observer::term());
        [old, one, other].into_iter().for_each(|node| world.cut_power(node));
        sleep(OUTAGE).await;
        let begun = kernel::now();
        world.revive(&[one, other]);
        // Otherwise they would compare their clocks while the old leader's lease runs out.
        let apart = Duration::from_millis(rand::random_range(2000..3000));
        world.faults.borrow_mut().add(&faults::rejections(one, &[other]), apart);
        while observer::term() == term {
            assert!(kernel::now() < begun + PATIENCE, "no leader is elected");
            sleep(MOMENT).await;
        }
        let leader = observer::leader();
        for _ in 0..10 {
            let world = world.clone();
            tokio::task::spawn_local(async move { world.put(leader, PATIENCE).await });
            sleep(MOMENT).await;
            if observer::reached(leader, Mark::TimeAwaited) > Some(begun) {
                return leader;
            }
        }
    }
    panic!("no new leader has waited for the time");
}

async fn a_new_leader_learns_the_time_after_an_outage() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    world.serves(leader_without_the_time(&world).await).await;
    world
}

async fn a_leader_that_is_cut_off_goes_on_waiting_for_the_time() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let leader = leader_without_the_time(&world).await;
    world.cut(&[leader], &[0, 1, 2]);
    assert!(!world.put(leader, Duration::from_secs(6)).await);
    world.heal();
    join_all([0, 1, 2].map(|node| world.serves(node))).await;
    world
}

async fn a_sole_node_knows_the_time_after_an_outage() -> Rc<World> {
    let world = World::serving(Scenario::plain(1)).await;
    world.crash(0);
    sleep(OUTAGE).await;
    world.heal();
    let begun = kernel::now();
    while !world.put(0, 4 * MOMENT).await {
        // From then on, its periodic comparison of clocks would tell it the time.
        assert!(kernel::now() < begun + Duration::from_secs(1), "it does not serve at once");
        sleep(MOMENT).await;
    }
    world
}

async fn a_clock_that_is_behind_does_not_count_while_another_node_is_cut_off() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let ([leader, behind, away], term) = (world.roles(), observer::term());
    world.trouble(behind, OnNode::Clock(-3_600_000));
    world.reaches(behind, Mark::ClockWrong).await;
    world.cut(&[away], &[leader, behind]);
    // If that clock counted, log time would run at half speed.
    sleep(Duration::from_secs(16)).await;
    world.serves(leader).await;
    assert_eq!(observer::term(), term);
    world
}

/// Ends an outage, and checks the log time of each node at its first linearizable query.
async fn assert_queries_see_the_present(world: &World) {
    sleep(Duration::from_secs(4)).await;
    world.heal();
    let (healed, healed_ms) = (kernel::now(), true_time_ms());

    let check = async |node| {
        while !world.get(node, 20 * MOMENT).await {
            assert!(kernel::now() < healed + PATIENCE, "node {node} does not serve");
            sleep(MOMENT).await;
        }
        let status = World::client_of([node], CLIENT_PORT, PATIENCE).status().await;
        let time_ms = status.expect("it serves").nodes[node].time_ms;
        assert!(time_ms + 1000 >= healed_ms, "node {node} is {} ms behind", healed_ms - time_ms);
    };
    join_all((0..world.replicas()).map(check)).await;
}

async fn after_crashes_and_pauses(nodes: usize) -> Rc<World> {
    let world = World::serving(Scenario::plain(nodes)).await;
    (0..nodes).for_each(|node| world.crash(node));
    assert_queries_see_the_present(&world).await;

    (0..nodes).for_each(|node| world.trouble(node, OnNode::Paused));
    assert_queries_see_the_present(&world).await;
    world
}

async fn no_query_sees_the_time_from_before_an_outage() -> Rc<World> {
    let world = after_crashes_and_pauses(3).await;
    world.cut(&[0, 1, 2], &[0, 1, 2]);
    assert_queries_see_the_present(&world).await;
    world
}

async fn no_query_at_a_sole_node_sees_the_time_from_before_an_outage() -> Rc<World> {
    after_crashes_and_pauses(1).await
}

async fn log_time_that_is_ahead_of_all_clocks_is_reported() -> Rc<World> {
    let world = World::serving(Scenario::plain(1)).await;
    world.trouble(0, OnNode::Clock(-8 * 3_600_000));
    world.reports(0, "log time is 8 hours ahead").await;

    world.heal();
    let client = World::client_of([0], CLIENT_PORT, PATIENCE);
    let is_quiet =
        async || client.status().await.is_ok_and(|it| !it.warnings.concat().contains("log time"));
    world.within(PATIENCE, "the warning ends", is_quiet).await;
    world
}
