//! Power cuts at every operation of random scripts, and of the recovery after them.

use balsa_engine::testing::sim_disk::{Fault, SimDisk};
use futures::FutureExt;
use openraft::storage::IOFlushed;
use rand::SeedableRng;
use rand::rngs::StdRng;

use super::command;
use super::rig::{Model, Rig, small};
use crate::log_store::Error;

/// Runs a random script until it ends or an operation fails. `None` if the log could not be opened.
fn run(disk: &SimDisk, seed: u64, groups: usize) -> Option<Rig> {
    let mut rng = StdRng::seed_from_u64(seed);
    let mut rig = Rig::open(disk, small()).ok()?;
    for _ in 0..groups {
        if rig.store.log.check().is_err() {
            break;
        }
        rig.random_group(&mut rng);
    }
    Some(rig)
}

/// Checks that the log is in one of the states since the last acknowledged one. Its vote may be
/// that of a later one, from the receipt.
fn check(found: &Model, states: &[Model], acknowledged: usize, what: &str) {
    let is_found = |at: usize| {
        Model { vote: found.vote, ..states[at].clone() } == *found
            && states[at..].iter().any(|state| state.vote == found.vote)
    };
    assert!(
        (acknowledged..states.len()).any(is_found),
        "{what}: {found:#?}\nis none of\n{:#?}",
        &states[acknowledged..]
    );
}

/// Opens the log after a crash, and again after a second crash during recovery, at an operation
/// that depends on `seed`.
fn reopen(disk: &SimDisk, seed: u64, what: &str) -> (SimDisk, Model) {
    let interrupted = disk.after_kill();
    interrupted.inject(seed % 12, Fault::PowerCut);
    let after = Rig::open(&interrupted, small()).map(drop);
    let disk = if after.is_err() { interrupted.after_power_cut(seed) } else { disk.after_kill() };
    let mut rig = Rig::open(&disk, small()).unwrap_or_else(|error| panic!("{what}: {error}"));
    let found = Model::of(&rig.store);
    assert_eq!(rig.lost(), None, "{what}");
    // The log can be used as before.
    rig.append(rig.term(), 3, 100);
    rig.settle();
    assert_eq!(rig.acknowledged, rig.states.len() - 1, "{what}");
    let again = Rig::open(&disk.after_power_cut(seed), small())
        .unwrap_or_else(|error| panic!("{what}: {error}"));
    assert_eq!(&Model::of(&again.store), rig.model(), "{what}");
    assert_eq!(again.lost(), None, "{what}");
    (disk, found)
}

fn crash_everywhere(script: u64, groups: usize, seeds: u64) {
    let whole = SimDisk::default();
    run(&whole, script, groups);
    for at in 0..=whole.operations() {
        let disk = SimDisk::default();
        disk.inject(at, Fault::PowerCut);
        let rig = run(&disk, script, groups);
        for seed in 0..seeds {
            let what = format!("script {script}, power cut at operation {at}, seed {seed}");
            let (_, found) =
                reopen(&disk.after_power_cut(at * 1000 + seed), at * 1000 + seed, &what);
            match &rig {
                Some(rig) => check(&found, &rig.states, rig.acknowledged, &what),
                None => assert_eq!(found, Model::default(), "{what}"),
            }
        }
    }
}

#[test]
fn acknowledged_records_survive_a_power_cut_at_every_operation() {
    (1..9).for_each(|script| crash_everywhere(script, 25, 5));
}

#[test]
fn a_killed_process_loses_nothing_it_wrote() {
    for script in 20..40 {
        let disk = SimDisk::default();
        let rig = run(&disk, script, 40).unwrap();
        let reopened = Rig::open(&disk.after_kill(), small()).unwrap();
        assert_eq!(&Model::of(&reopened.store), rig.model());
    }
}

#[test]
fn unsynced_records_of_a_killed_process_are_durable_after_reopening() {
    let disk = SimDisk::default();
    let mut rig = Rig::open(&disk, small()).unwrap();
    rig.append(1, 5, 100);
    // The batch is written, its sync fails, and the process ends.
    disk.inject(1, Fault::Once);
    rig.step();
    assert_eq!(rig.acknowledged, 0);
    let disk = disk.after_kill();
    let reopened = Model::of(&Rig::open(&disk, small()).unwrap().store);
    assert_eq!(reopened.entries.len(), 5, "Raft takes all of them for flushed");
    for seed in 0..20 {
        assert_eq!(
            Model::of(&Rig::open(&disk.after_power_cut(seed), small()).unwrap().store),
            reopened
        );
    }
}

/// After a failed sync, the page cache has data that the disk has not. The process ends, the next
/// one reads it, and then the power fails.
#[test]
fn pages_of_a_failed_sync_are_written_again_at_the_next_start() {
    for script in 60..64 {
        let whole = SimDisk::default();
        run(&whole, script, 15);
        let lost = (0..whole.syncs() * 2).map(|n| (Fault::LostSync, n / 2, n % 2));
        let once = (0..whole.operations()).map(|at| (Fault::Once, at, at % 8));
        for (fault, at, again) in lost.chain(once) {
            let disk = SimDisk::default();
            disk.inject(at, fault);
            run(&disk, script, 15);
            // It can happen again during the next start.
            let disk = disk.after_kill();
            disk.inject(again, fault);
            let _ = Rig::open(&disk, small());
            let disk = disk.after_kill();
            let found = Model::of(&Rig::open(&disk, small()).unwrap().store);
            for seed in 0..4 {
                let what = format!("script {script}, {fault:?} after {at}, seed {seed}");
                let after = Rig::open(&disk.after_power_cut(seed), small());
                let after = after.unwrap_or_else(|error| panic!("{what}: {error}"));
                assert_eq!((after.model(), after.lost()), (&found, None), "{what}");
            }
        }
    }
}

#[test]
fn an_append_is_acknowledged_after_its_sync() {
    for fails in [true, false] {
        let disk = SimDisk::default();
        let mut rig = Rig::open(&disk, small()).unwrap();
        rig.append(1, 1, 50);
        let before = disk.syncs();
        if fails {
            disk.inject(0, Fault::LostSync);
        }
        rig.step();
        assert_eq!(disk.syncs() - before, 1);
        assert_eq!(rig.acknowledged, usize::from(!fails));
    }
}

#[test]
fn many_calls_share_one_sync() {
    let disk = SimDisk::default();
    let mut rig = Rig::open(&disk, small()).unwrap();
    let before = disk.operations();
    (0..5).for_each(|_| rig.append(1, 2, 10));
    rig.step();
    assert_eq!(disk.operations() - before, 3, "one write, one sync, and a write of the receipt");
    assert_eq!(rig.acknowledged, 10);
}

#[test]
fn nothing_is_acknowledged_after_a_failed_operation() {
    let whole = SimDisk::default();
    run(&whole, 50, 20);
    for (at, fault) in (3..whole.operations()).flat_map(|at| [(at, Fault::Full), (at, Fault::Once)])
    {
        let disk = SimDisk::default();
        disk.inject(at, fault);
        let Some(mut rig) = run(&disk, 50, 20) else { continue };
        let acknowledged = rig.acknowledged;
        if rig.store.log.check().is_ok() {
            continue; // A file could be created at the second attempt, or was not needed.
        }
        let refused = rig.store.append_entries([command(9, 1000, 1)], IOFlushed::noop());
        assert!(matches!(refused, Err(Error::Poisoned(_))), "{fault:?} at {at}");
        rig.vote(9);
        rig.step();
        assert_eq!(rig.acknowledged, acknowledged, "{fault:?} at {at}");
        assert!(rig.store.handle().failed().now_or_never().is_some());
        // Acknowledged records are there when the disk has room again.
        let reopened = Rig::open(&disk.after_power_cut(at), small()).unwrap();
        check(&Model::of(&reopened.store), &rig.states, acknowledged, "after a failure");
    }
}
