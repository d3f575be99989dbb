//! Crashes at every step: unsynced writes lost or torn, names not yet durable.

use std::ops::Range;
use std::sync::Arc;

use balsa_protocol::raft::{Entry, LogId};

use super::super::{Checkpoint, StateMachine};
use crate::storage::keys::state_prefix;
use crate::storage::{Database, Txn};
use crate::testing::harness::{self, apply, eventful_log, fingerprint, open, try_open};
use crate::testing::on_a_wasm_thread;
use crate::testing::sim_disk::{Fault, SimDisk};
use crate::wasm::HostFault;

/// Applies `log`. Every seven entries a checkpoint begins, which is written two entries later.
/// `begun` gets the last entry in each.
fn run(disk: &SimDisk, log: &[Entry], begun: &mut Vec<Option<LogId>>) -> Result<(), HostFault> {
    let (mut machine, mut checkpoint) = (try_open(disk)?, None::<Checkpoint>);
    for (at, entry) in log.iter().enumerate() {
        apply(&mut machine, std::slice::from_ref(entry))?;
        match at % 7 {
            4 => {
                begun.push(machine.last_applied());
                checkpoint = machine.begin_checkpoint()?;
            }
            6 => checkpoint.take().expect("it began").write(|_| Ok(())),
            _ => {}
        }
    }
    Ok(())
}

#[test]
fn after_a_crash_at_any_step_the_log_leads_to_the_same_state() {
    on_a_wasm_thread(|| {
        let log = &eventful_log()[..30];
        let whole = SimDisk::default();
        run(&whole, log, &mut Vec::new()).unwrap();
        let expected = {
            let mut machine = open(&SimDisk::default());
            apply(&mut machine, log).unwrap();
            fingerprint(&machine)
        };
        for at in 0..whole.operations() {
            let (disk, mut begun) = (SimDisk::default(), vec![None]);
            disk.inject(at, Fault::PowerCut);
            // redb does not always write in the same order, so that a late crash may come after the
            // end.
            let _ = run(&disk, log, &mut begun);
            let mut machine = try_open(&disk.after_power_cut(at))
                .unwrap_or_else(|fault| panic!("crash at {at}: {fault}"));
            let found = machine.last_applied();
            let late = &begun[begun.len().saturating_sub(2)..];
            assert!(
                late.contains(&found),
                "crash at {at}: opened at {found:?}, checkpoints {late:?}"
            );
            assert_eq!(machine.checkpoints.durable, found);
            apply(&mut machine, &log[found.map_or(0, |id| id.index as usize + 1)..]).unwrap();
            assert_eq!(fingerprint(&machine), expected, "crash at {at}");
        }
    });
}

#[test]
fn after_a_crash_while_a_snapshot_is_installed_there_is_the_old_state_or_the_new_one() {
    on_a_wasm_thread(|| {
        let log = eventful_log();
        let mut sender = open(&SimDisk::default());
        apply(&mut sender, &log).unwrap();
        let new = fingerprint(&sender);

        let behind = |disk: &SimDisk| {
            let mut machine = open(disk);
            apply(&mut machine, &log[..6]).unwrap();
            harness::checkpoint(&mut machine).unwrap();
            machine
        };
        let whole = SimDisk::default();
        let mut receiver = behind(&whole);
        let old = fingerprint(&receiver);
        let before = whole.operations();
        harness::transfer(&sender, &mut receiver, 1 << 20).unwrap();
        let steps = whole.operations() - before;
        drop(receiver);

        let mut ends = [0, 0];
        for at in 0..=steps {
            let disk = SimDisk::default();
            let mut receiver = behind(&disk);
            disk.inject(at, Fault::PowerCut);
            let installed = harness::transfer(&sender, &mut receiver, 1 << 20).is_ok();
            drop(receiver);
            for seed in [at, !at] {
                let left = disk.after_power_cut(seed);
                let machine =
                    try_open(&left).unwrap_or_else(|fault| panic!("crash at {at}: {fault}"));
                let found = fingerprint(&machine);
                assert!(found == new || found == old && !installed, "crash at {at}");
                ends[usize::from(found == new)] += 1;
                assert_eq!(machine.checkpoints.durable, machine.last_applied());
            }
        }
        assert!(ends.iter().all(|count| *count > 0), "both ends happen: {ends:?}");
    });
}

#[test]
fn a_checkpoint_waits_for_the_log_and_is_not_made_if_that_fails() {
    on_a_wasm_thread(|| {
        let (disk, log) = (SimDisk::default(), eventful_log());
        let mut machine = open(&disk);
        apply(&mut machine, &log[..5]).unwrap();
        let before = disk.operations();
        let failed = machine.checkpoint(&mut |_| Err(HostFault("the log's disk is gone".into())));
        assert!(failed.is_err());
        assert_eq!(disk.operations(), before, "nothing was written before the log was flushed");
        drop(machine);
        let mut machine = open(&disk);
        assert_eq!(machine.checkpoints.durable, None);
        apply(&mut machine, &log[..5]).unwrap();

        let mut waited = Vec::new();
        let mut wait = |id| {
            waited.push(id);
            Ok(())
        };
        machine.checkpoint(&mut wait).unwrap();
        machine.checkpoint(&mut wait).unwrap();
        assert_eq!(waited, [log[4].log_id()], "a second one has nothing to do");
        assert_eq!(
            (machine.checkpoints.durable, machine.dirty_bytes()),
            (Some(log[4].log_id()), 0)
        );
    });
}

#[test]
fn entries_are_applied_while_a_checkpoint_is_written() {
    on_a_wasm_thread(|| {
        let (disk, log) = (SimDisk::default(), eventful_log());
        let (mut machine, mut other) = (open(&disk), open(&SimDisk::default()));
        apply(&mut machine, &log[..20]).unwrap();
        apply(&mut other, &log[..20]).unwrap();
        let checkpoint = machine.begin_checkpoint().unwrap().unwrap();
        let mut check =
            |machine: &mut StateMachine, entries: Range<usize>, durable: Option<u64>| {
                apply(machine, &log[entries.clone()]).unwrap();
                apply(&mut other, &log[entries]).unwrap();
                assert_eq!(machine.checkpoints.durable.map(|id| id.index), durable);
                assert_eq!(fingerprint(machine), fingerprint(&other));
            };
        check(&mut machine, 0..0, None);
        assert!(machine.begin_checkpoint().unwrap().is_none(), "one at a time");
        check(&mut machine, 20..30, None);
        checkpoint.write(|last| {
            assert_eq!(last.index, 19, "the log must be flushed only so far");
            Ok(())
        });
        check(&mut machine, 30..40, Some(19));
        assert!(machine.dirty_bytes() > 0);
        drop(machine);
        assert_eq!(open(&disk).last_applied(), Some(log[19].log_id()));
    });
}

#[test]
fn a_node_whose_checkpoint_failed_answers_nothing_more() {
    on_a_wasm_thread(|| {
        let log = eventful_log();
        let fail: [fn(Checkpoint, &SimDisk); 3] = [
            |checkpoint, _| drop(checkpoint),
            |checkpoint, _| checkpoint.write(|_| Err(HostFault("the log's disk is gone".into()))),
            |checkpoint, disk| {
                disk.inject(2, Fault::PowerCut);
                checkpoint.write(|_| Ok(()));
            },
        ];
        for fail in fail {
            let disk = SimDisk::default();
            let mut machine = open(&disk);
            apply(&mut machine, &log[..5]).unwrap();
            fail(machine.begin_checkpoint().unwrap().unwrap(), &disk);
            assert!(apply(&mut machine, &log[5..6]).is_err());
            assert!(machine.begin_checkpoint().is_err());
            assert!(harness::checkpoint(&mut machine).is_err());
            drop(machine);
            assert_eq!(open(&disk.after_power_cut(7)).last_applied(), None);
        }
    });
}

#[test]
fn a_row_that_the_log_did_not_write_changes_the_deep_hash() {
    on_a_wasm_thread(|| {
        let disk = SimDisk::default();
        let mut machine = open(&disk);
        apply(&mut machine, &eventful_log()).unwrap();
        harness::checkpoint(&mut machine).unwrap();
        let sound = fingerprint(&machine);
        drop(machine);

        // Like damage in memory, it is written with a right checksum.
        let mut database = Database::open(Arc::new(disk.clone()), "d".as_ref(), 1 << 20).unwrap();
        let mut txn = Txn::new(database.view().unwrap());
        txn.put(state_prefix("tape"), b"stray");
        txn.merge(|_, _| ());
        database.checkpoint(&mut txn).unwrap();
        drop(database);
        let found = fingerprint(&open(&disk));
        assert_eq!(found.digest, sound.digest, "the chain cannot see it");
        assert_ne!(found.state, sound.state, "the deep hash can");
    });
}
