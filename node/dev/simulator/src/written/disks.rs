//! Disks hang or are slow.

use std::rc::Rc;
use std::time::Duration;

use balsa_engine::marks::Mark;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::cluster::RESERVE_BYTES;
use crate::faults::{Fault, Kind, OnLink, OnNode};
use crate::kernel::{self, Hang, Micros, Part};
use crate::scenario::Scenario;
use crate::world::{RECOVERY, World};
use crate::{observer, queues};

super::scenarios! {
    a_command_waits_for_its_sync,
    a_leader_whose_disk_hangs_hands_over_and_is_not_ready,
    a_leader_whose_disk_hangs_hands_over_although_nothing_is_committed,
    a_leader_that_cannot_apply_hands_over,
    a_slow_leader_of_a_bare_majority_hands_over,
    a_leader_that_crashes_with_a_full_disk_does_not_win_again,
    only_a_disk_that_hangs_for_a_minute_fails_the_liveness_probe,
    three_slow_nodes_serve_after_a_hand_over,
    three_slow_nodes_replace_a_dead_leader,
    five_slow_nodes_replace_a_silent_leader,
    slow_voters_wait_for_the_winner,
    timeouts_have_a_cap_and_fall_back,
}

const SECOND: Duration = Duration::from_secs(1);
const HUNG: OnNode = OnNode::Hung(Part::All, Hang::Syncs);

async fn a_command_waits_for_its_sync() -> Rc<World> {
    let world = World::serving(Scenario::plain(1)).await;
    world.trouble(0, OnNode::Slow(Part::Log, 1_000_000));
    let begun = Instant::now();
    assert!(world.put(0, RECOVERY).await);
    assert!(begun.elapsed() >= SECOND / 2);
    world
}

async fn a_leader_whose_disk_hangs_hands_over_and_is_not_ready() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let ([old, follower, _], begun) = (world.roles(), Instant::now());
    world.trouble(old, HUNG);
    world.replaces(old).await;
    world.serves(follower).await;
    assert!(begun.elapsed() < RECOVERY);
    world.reaches(old, Mark::StuckLeader).await;
    world.has_metric(old, "balsa_ready", 0).await;
    world.heal();
    world.has_metric(old, "balsa_ready", 1).await;
    world
}

async fn a_leader_whose_disk_hangs_hands_over_although_nothing_is_committed() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [old, near, far] = world.roles();
    world.cut(&[old], &[far]);
    world.trouble(old, HUNG);
    world.serves(near).await;
    world.reaches(old, Mark::StuckLeader).await;
    world
}

async fn a_leader_that_cannot_apply_hands_over() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [old, follower, _] = world.roles();
    world.trouble(old, OnNode::Hung(Part::State, Hang::Everything));
    let _writers = world.keep_writing(follower, 8);
    world.reaches(old, Mark::StuckLeader).await;
    world.hands_over(old, "behind").await;
    world.serves(follower).await;
    world
}

/// Each of its syncs ends in time, and each commit waits for one.
async fn a_slow_leader_of_a_bare_majority_hands_over() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [old, near, far] = world.roles();
    world.cut(&[old], &[far]);
    world.trouble(old, OnNode::Slow(Part::Log, 950_000));
    let _writers = world.keep_writing(near, 4);
    world.hands_over(old, "disk_slow").await;
    world.serves(far).await;
    world
}

async fn a_leader_that_crashes_with_a_full_disk_does_not_win_again() -> Rc<World> {
    let world =
        World::serving(Scenario { faults: vec![Kind::FullDisk], ..Scenario::plain(3) }).await;
    let ([old, followers @ ..], term) = (world.roles::<3>(), observer::term());
    world.trouble(old, OnNode::Full(kernel::volume_bytes(old) + RESERVE_BYTES / 4));
    // They cannot ask whether it has ended, so it is back before their timeouts.
    world.suffer(&followers.map(|it| Fault::Link(it, old, OnLink::Barred)));
    world.cluster.borrow_mut().kill(old);
    world.reaches(old, Mark::LeaderYields).await;
    assert_eq!(observer::term(), term);
    world.within(RECOVERY, "a node wins", async || observer::term() > term).await;
    assert_ne!(observer::leader(), old);
    world
}

async fn only_a_disk_that_hangs_for_a_minute_fails_the_liveness_probe() -> Rc<World> {
    let world = World::serving(Scenario::plain(5)).await;
    let all @ [_, hung, slow, idle, _] = world.roles();
    world.trouble(hung, HUNG);
    world.trouble(slow, OnNode::Slow(Part::All, 3_000_000));
    // It gets no entries, so it has nothing to sync.
    world.cut(&[idle], &all);
    let begun = Instant::now();
    world.has_metric(hung, "balsa_ready", 0).await;
    let dead = async || {
        let pages = join_all(all.map(|node| queues::page(node, "/livez"))).await;
        let is_dead = |page: &Option<String>| {
            page.as_ref().and_then(|it| it.split(' ').nth(1)) != Some("200")
        };
        Vec::from_iter(all.into_iter().zip(pages).filter(|it| is_dead(&it.1)).map(|it| it.0))
    };
    for (seconds, expected) in [(55, vec![]), (65, vec![hung])] {
        sleep(seconds * SECOND - begun.elapsed()).await;
        assert_eq!(dead().await, expected, "after {seconds} s");
    }
    world.heal();
    world.within(RECOVERY, "all are live", async || dead().await.is_empty()).await;
    world
}

async fn slow_cluster(nodes: usize, sync: Micros) -> Rc<World> {
    let world = World::serving(Scenario::plain(nodes)).await;
    (0..nodes).for_each(|node| world.trouble(node, OnNode::Slow(Part::All, sync)));
    assert!(world.put(observer::leader(), 2 * RECOVERY).await);
    world
}

/// Another node leads and serves, and stays the leader under load.
async fn assert_one_successor(world: &Rc<World>, old: usize) {
    let node = (old + 1) % world.replicas();
    let serves = async || {
        observer::leader() != old
            && world.put(node, RECOVERY).await
            && world.get(node, RECOVERY).await
    };
    world.within(3 * RECOVERY, "a new leader serves", serves).await;
    let (term, _writers) = (observer::term(), world.keep_writing(node, 3));
    for _ in 0..10 {
        assert!(world.put(node, 2 * RECOVERY).await);
    }
    assert_eq!(observer::term(), term, "the new leader has not stayed");
}

async fn three_slow_nodes_serve_after_a_hand_over() -> Rc<World> {
    let world = slow_cluster(3, 600_000).await;
    let old = observer::leader();
    world.faults.borrow_mut().add(&[Fault::Node(old, HUNG)], 6 * SECOND);
    world.reaches(old, Mark::StuckLeader).await;
    assert_one_successor(&world, old).await;
    world
}

async fn three_slow_nodes_replace_a_dead_leader() -> Rc<World> {
    let world = slow_cluster(3, 900_000).await;
    let old = observer::leader();
    world.crash(old);
    assert_one_successor(&world, old).await;
    assert!((0..3).any(|node| observer::reached(node, Mark::ElectionPostponed).is_some()));
    world
}

async fn five_slow_nodes_replace_a_silent_leader() -> Rc<World> {
    let world = slow_cluster(5, 900_000).await;
    let old = observer::leader();
    world.trouble(old, OnNode::Paused);
    assert_one_successor(&world, old).await;
    assert!((0..5).any(|node| observer::reached(node, Mark::ElectionPostponed).is_some()));
    world
}

/// The winner's lease lapses before the first answers come.
async fn slow_voters_wait_for_the_winner() -> Rc<World> {
    let world = slow_cluster(5, 700_000).await;
    for _ in 0..2 {
        let old = observer::leader();
        world.crash(old);
        world.within(3 * RECOVERY, "a node wins", async || observer::leader() != old).await;
        let term = observer::term();
        let serves = async || world.put(observer::leader(), RECOVERY).await;
        world.within(3 * RECOVERY, "the winner serves", serves).await;
        assert_eq!(observer::term(), term, "the winner has not stayed");
    }
    world
}

async fn timeouts_have_a_cap_and_fall_back() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [old, followers @ ..] = world.roles::<3>();
    let postponed =
        || (0..3).map(|node| observer::reached(node, Mark::ElectionPostponed)).max().flatten();
    world.suffer(&followers.map(|it| Fault::Node(it, HUNG)));
    // They get an entry, and cannot begin an election. So their last sync is one of 8 s.
    world.cut(&followers, &followers);
    assert!(!world.put(old, SECOND / 2).await);
    world.trouble(old, OnNode::Paused);
    assert!(!world.put(followers[0], 8 * SECOND).await);
    for node in followers {
        world.revive(&[node]);
        world.reaches(node, Mark::ElectionPostponed).await;
    }
    world.revive(&followers);
    world.serves(followers[0]).await;
    world.heal();
    world.serves(old).await;
    let (before, leader) = (postponed(), observer::leader());
    world.trouble(leader, OnNode::Paused);
    world.replaces(leader).await;
    assert_eq!(postponed(), before);
    world
}
