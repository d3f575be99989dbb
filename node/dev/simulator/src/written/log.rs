//! A disk loses or damages a part of a node's log.

use std::fs;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use balsa_consensus::config::LogSizes;
use balsa_consensus::heal::state_file;
use balsa_engine::marks::Mark;
use rand::SeedableRng;

use crate::cluster::data_dir;
use crate::damage::{Harm, last_frame, receipt, segments};
use crate::scenario::{Dice, Scenario};
use crate::world::{RECOVERY, World};
use crate::{kernel, observer};

super::scenarios! {
    a_node_without_the_end_of_its_log_elects_nobody_who_lacks_it,
    each_harm_to_an_old_segment_is_repaired,
    each_harm_to_the_newest_segment_is_repaired,
    each_harm_to_the_receipt_is_repaired,
    the_scrub_saves_a_sole_node_whose_only_copy_is_in_memory,
    a_leader_that_reads_damage_for_a_follower_repairs_it,
    a_log_and_a_state_are_repaired_together,
    a_node_that_finds_no_member_to_heal_from_stops_and_heals_later,
    a_deposed_leader_heals_from_a_snapshot_that_contradicts_its_log,
    two_nodes_fill_each_others_holes,
    three_nodes_fill_each_others_holes,
    a_hole_that_only_a_members_state_covers_is_filled_without_a_leader,
}

async fn a_node_without_the_end_of_its_log_elects_nobody_who_lacks_it() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, damaged, behind] = world.roles();
    world.crash(behind);
    world.serves(leader).await;
    world.crash(leader);
    world.crash(damaged);
    let newest = segments(damaged).pop().expect("it has a log");
    world.damage(damaged, &newest, Harm::ZeroedEnd, 0, &[]);
    world.revive(&[damaged, behind]);
    world.reaches(damaged, Mark::VoteWithheld).await;
    assert!(!world.get(behind, Duration::from_secs(3)).await);
    world.heal();
    world.reaches(damaged, Mark::LogRegained).await;
    world
}

/// Small segments, and no entry in memory.
fn small(nodes: usize) -> Scenario {
    Scenario { log: LogSizes { segment_bytes: 8 << 10, cache_bytes: 0 }, ..Scenario::plain(nodes) }
}

/// The same, and a checkpoint only when a node stops.
fn without_checkpoints(nodes: usize) -> Scenario {
    Scenario { checkpoint_interval_ms: 600_000, checkpoint_bytes: 1 << 20, ..small(nodes) }
}

/// Writes until a node has begun its next segment. Returns the one before.
async fn fill_segment(world: &World, node: usize) -> PathBuf {
    let newest = segments(node).pop();
    while segments(node).pop() == newest {
        world.serves(node).await;
    }
    newest.expect("it has a log")
}

/// Demands that a node starts after now, and serves with all its entries.
async fn comes_back(world: &World, node: usize) {
    let now = kernel::now();
    world.revive(&[node]);
    let has_started = || observer::opened(node).is_some_and(|(_, time)| time >= now);
    let is_whole = async || has_started() && !observer::lacks_entries(node);
    world.within(3 * RECOVERY, "the log is repaired", is_whole).await;
    world.serves(node).await;
}

/// Does each harm to a file of a follower. `choose` gets the last full segment.
async fn each_harm(choose: fn(usize, PathBuf) -> PathBuf) -> (Rc<World>, usize) {
    let world = World::serving(small(3)).await;
    let [_, node, _] = world.roles();
    for (turn, harm) in Harm::ALL.into_iter().enumerate() {
        let files = segments(node).into_iter().chain([receipt(node)]);
        let earlier: Vec<_> =
            files.map(|path| (fs::read(&path).unwrap_or_default(), path)).collect();
        let full = fill_segment(&world, node).await;
        world.serves(node).await;
        world.crash(node);
        let path = choose(node, full);
        let old = earlier.into_iter().find(|(_, its)| *its == path).unwrap_or_default().0;
        // The header, or a later record.
        let at = if turn % 2 == 1 { 0 } else { last_frame(&path).unwrap_or(0) * 3 / 4 };
        world.damage(node, &path, harm, at, &old);
        comes_back(&world, node).await;
    }
    (world, node)
}

async fn each_harm_to_an_old_segment_is_repaired() -> Rc<World> {
    let (world, node) = each_harm(|_, full| full).await;
    world.reaches(node, Mark::LogSetAside).await;
    world
}

async fn each_harm_to_the_newest_segment_is_repaired() -> Rc<World> {
    let (world, node) = each_harm(|node, _| segments(node).pop().expect("it has a log")).await;
    world.reaches(node, Mark::LogEndLost).await;
    world
}

async fn each_harm_to_the_receipt_is_repaired() -> Rc<World> {
    let (world, node) = each_harm(|node, _| receipt(node)).await;
    assert!(receipt(node).exists() && observer::reached(node, Mark::LogSetAside).is_none());
    world
}

async fn the_scrub_saves_a_sole_node_whose_only_copy_is_in_memory() -> Rc<World> {
    let world = World::serving(without_checkpoints(1)).await;
    for harm in [Harm::ZeroedPage, Harm::MissingFile] {
        let full = fill_segment(&world, 0).await;
        world.damage(0, &full, harm, 0, &[]);
        comes_back(&world, 0).await;
    }
    world.reaches(0, Mark::LogFoundDamaged).await;
    world
}

async fn a_leader_that_reads_damage_for_a_follower_repairs_it() -> Rc<World> {
    let world = World::serving(small(3)).await;
    let [leader, behind, _] = world.roles();
    world.crash(behind);
    fill_segment(&world, leader).await;
    let full = fill_segment(&world, leader).await;
    world.damage(leader, &full, Harm::ShortFile, 0, &[]);
    world.heal();
    comes_back(&world, leader).await;
    world.reaches(leader, Mark::LogFoundDamaged).await;
    world
}

async fn a_log_and_a_state_are_repaired_together() -> Rc<World> {
    let world = World::serving(small(3)).await;
    let [_, node, _] = world.roles();
    let full = fill_segment(&world, node).await;
    world.crash(node);
    world.damage(node, &full, Harm::ZeroedPage, 0, &[]);
    world.damage(node, &state_file(&data_dir(node)), Harm::ZeroedEnd, 4096, &[]);
    comes_back(&world, node).await;
    world.reaches(node, Mark::LogSetAside).await;
    world.reaches(node, Mark::StateHealed).await;
    world
}

/// The nodes from 0 to `count` lose different entries, and no other node runs.
async fn fill_each_others_holes(count: usize) -> Rc<World> {
    let (world, mut full) = (World::serving(without_checkpoints(3)).await, Vec::new());
    for node in 0..count {
        fill_segment(&world, node).await;
        full.push(fill_segment(&world, node).await);
    }
    for node in 0..count {
        world.serves(node).await;
    }
    (0..3).for_each(|node| world.crash(node));
    for (node, path) in full.iter().enumerate() {
        world.damage(node, path, Harm::ZeroedPage, 0, &[]);
    }
    world.revive(&Vec::from_iter(0..count));
    comes_back(&world, 0).await;
    assert!((0..count).any(|node| observer::reached(node, Mark::EntriesFetched).is_some()));
    world
}

async fn two_nodes_fill_each_others_holes() -> Rc<World> {
    fill_each_others_holes(2).await
}

async fn three_nodes_fill_each_others_holes() -> Rc<World> {
    fill_each_others_holes(3).await
}

async fn a_hole_that_only_a_members_state_covers_is_filled_without_a_leader() -> Rc<World> {
    let world = World::serving(without_checkpoints(3)).await;
    let [longest, shorter, gone] = world.roles();
    fill_segment(&world, longest).await;
    let full = fill_segment(&world, longest).await;
    world.serves(shorter).await;
    world.cluster.borrow_mut().stop(shorter);
    world.within(RECOVERY, "it stops", async || !world.cluster.borrow().is_running(shorter)).await;
    world.crash(shorter);
    world.serves(longest).await;
    world.crash(longest);
    world.crash(gone);
    world.damage(longest, &full, Harm::ZeroedPage, 0, &[]);
    world.damage(shorter, &segments(shorter)[0], Harm::FlippedBit, 0, &[]);
    world.revive(&[longest, shorter]);
    comes_back(&world, longest).await;
    assert_eq!(observer::reached(longest, Mark::SnapshotReceived), None, "no leader has sent one");
    world
}

async fn a_node_that_finds_no_member_to_heal_from_stops_and_heals_later() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    (0..3).for_each(|node| world.crash(node));
    world.damage(0, &state_file(&data_dir(0)), Harm::ZeroedEnd, 0, &[]);
    world.revive(&[0]);
    let has_given_up = async || observer::reached(0, Mark::NoSnapshotSource).is_some();
    world.within(Duration::from_secs(330), "it gives up", has_given_up).await;
    world.heal();
    world.reaches(0, Mark::StateHealed).await;
    world
}

async fn a_deposed_leader_heals_from_a_snapshot_that_contradicts_its_log() -> Rc<World> {
    let world = World::serving(Scenario::plain(3)).await;
    let [leader, followers @ ..] = world.roles::<3>();
    world.damage_a_deposed_leader(leader, &followers, &mut Dice::from_rng(&mut rand::rng())).await;
    world.reaches(leader, Mark::EntryContradicted).await;
    world
}
