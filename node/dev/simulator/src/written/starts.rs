//! Nodes start, after a power cut or an error.

use std::rc::Rc;
use std::time::Duration;

use balsa_engine::marks::Mark;
use balsa_protocol::admin::{MemberChange, member_change};
use tokio::time::sleep;

use crate::cluster::{CLIENT_PORT, PEER_PORT};
use crate::faults::{Fault, OnLink, OnNode};
use crate::kernel::{self, Part};
use crate::observer;
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World};

super::scenarios! {
    a_power_cut_takes_no_new_data_directory_away,
    a_cluster_id_that_was_not_stored_is_not_adopted,
    a_learner_that_is_removed_before_it_knows_of_its_admission_joins_again,
    a_new_leader_completes_a_promotion_that_was_half_done,
    a_start_does_not_wait_for_an_index_of_an_earlier_leader,
}

/// The observer checks that each node keeps its id.
async fn a_power_cut_takes_no_new_data_directory_away() -> Rc<World> {
    let world = World::serving(Scenario::plain(5)).await;
    let cut = kernel::now();
    (0..5).for_each(|node| world.cut_power(node));
    world.heal();
    let has_opened = |node| observer::opened(node).is_some_and(|(_, time)| time > cut);
    world.within(RECOVERY, "all have started", async || (0..5).all(has_opened)).await;
    world
}

async fn a_cluster_id_that_was_not_stored_is_not_adopted() -> Rc<World> {
    let world = World::new(Scenario::plain(3));
    world.crash(0);
    world.within(RECOVERY, "node 1 has started", async || observer::opened(1).is_some()).await;
    world.trouble(1, OnNode::Failing(Part::State, 1));
    world.revive(&[0]);
    let has_failed = async || world.cluster.borrow().has_met_a_disk_error(1);
    world.within(RECOVERY, "node 1 cannot store the id", has_failed).await;
    // Node 0 asks again meanwhile.
    assert!(!world.put(0, Duration::from_secs(3)).await);
    assert_eq!(observer::term(), 0, "the cluster has begun");
    world.cut_power(1);
    world.heal();
    world.serves(1).await;
    world
}

async fn a_learner_that_is_removed_before_it_knows_of_its_admission_joins_again() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, learner, slow] = world.roles();
    // Each commit needs this disk.
    world.trouble(slow, OnNode::Slow(Part::Log, 400_000));
    world.cluster.borrow_mut().lose_volume(learner);
    let client = World::client_of([learner], CLIENT_PORT, Duration::from_millis(50));
    let begun = kernel::now();
    while !client.members().await.is_ok_and(|all| all.members.len() == 4) {
        assert!(kernel::now() < begun + 3 * RECOVERY, "it is not admitted");
        sleep(Duration::from_millis(20)).await;
    }
    world.cut(&[learner], &[leader, slow]);
    world.revive(&[slow]);
    world.reaches(leader, Mark::LearnerAdmitted).await;
    let (name, _) = observer::opened(learner).expect("it runs");
    let kind = member_change::Kind::Remove.into();
    let remove = MemberChange { kind, name: name.to_string(), yes: true, id: 0 };
    let operator = World::client_of([leader], PEER_PORT, RECOVERY);
    operator.change_member(&remove).await.expect("a learner can be removed");
    // What is under way to it is lost.
    world.crash(learner);
    world.crash(leader);
    world.heal();
    world.reaches(learner, Mark::JoinedAgain).await;
    world
}

async fn a_start_does_not_wait_for_an_index_of_an_earlier_leader() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, restarted, _] = world.roles();
    world.crash(restarted);
    world.serves(leader).await;
    // It can ask for the leader's index, but does not get the entries.
    world.suffer(&[Fault::Link(leader, restarted, OnLink::Barred)]);
    world.revive(&[restarted]);
    assert!(!world.get(restarted, Duration::from_secs(2)).await);
    world.crash(leader);
    world.reaches(restarted, Mark::CatchUpRestarted).await;
    world.serves(restarted).await;
    world
}

async fn a_new_leader_completes_a_promotion_that_was_half_done() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, learner, slow] = world.roles();
    // Each commit needs this disk.
    world.trouble(slow, OnNode::Slow(Part::Log, 400_000));
    world.cluster.borrow_mut().lose_volume(learner);
    let client = World::client_of([learner], CLIENT_PORT, Duration::from_millis(50));
    let voters = async || {
        let all = client.members().await.unwrap_or_default();
        all.members.iter().filter(|member| member.voter).count()
    };
    let begun = kernel::now();
    while voters().await < 4 {
        assert!(kernel::now() < begun + 3 * RECOVERY, "it is not promoted");
        sleep(Duration::from_millis(20)).await;
    }
    world.crash(leader);
    world.heal();
    world.serves(leader).await;
    world.reaches(observer::leader(), Mark::JointCompleted).await;
    world
}
