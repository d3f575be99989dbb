//! The same log gives the same state, however it is cut into batches and however often the node
//! stops.

use super::super::{Options, StateMachine, View};
use crate::command::{Outcome, Refusal, Reply, TrapClass};
use crate::testing::harness::{
    self, Fingerprint, apply, checkpoint, eventful_log, fingerprint, open,
};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, on_a_wasm_thread};

/// All at once, without a stop.
fn reference() -> (Fingerprint, Vec<Reply>) {
    let mut machine = open(&SimDisk::default());
    let replies = apply(&mut machine, &eventful_log()).unwrap();
    (fingerprint(&machine), replies)
}

#[test]
fn the_log_of_these_tests_is_eventful() {
    let (_, replies) = on_a_wasm_thread(reference);
    let outcomes: Vec<_> =
        replies.iter().filter(|reply| !reply.outcome.is_empty()).map(harness::outcome).collect();
    let some = |wanted: &dyn Fn(&Outcome) -> bool| outcomes.iter().any(wanted);
    assert!(some(&|outcome| matches!(outcome, Outcome::Ok(bytes) if bytes.len() > 4096)));
    assert!(some(&|outcome| matches!(outcome, Outcome::Status(_))));
    assert!(some(&|outcome| matches!(outcome, Outcome::Trap(TrapClass::OutOfFuel))));
    assert!(some(&|outcome| matches!(outcome, Outcome::Trap(TrapClass::Unreachable))));
    for refusal in [
        Refusal::KeyReused,
        Refusal::KeyForgotten,
        Refusal::UnknownMethod,
        Refusal::NotACommand,
        Refusal::GenerationMismatch,
        Refusal::InvalidModule,
        Refusal::ServiceTaken,
        Refusal::MigrationFailed,
        Refusal::NotAllowed,
        Refusal::Backfilling,
    ] {
        assert!(some(&|outcome| *outcome == Outcome::Refused(refusal)), "{refusal:?}");
    }
    assert!(replies.iter().any(|reply| reply.replayed));
}

#[test]
fn the_size_of_batches_does_not_change_the_state() {
    on_a_wasm_thread(|| {
        let (expected, replies) = reference();
        for size in [1, 2, 3, 7] {
            let mut machine = open(&SimDisk::default());
            let log = eventful_log();
            let batched: Vec<_> =
                log.chunks(size).flat_map(|batch| apply(&mut machine, batch).unwrap()).collect();
            assert_eq!(fingerprint(&machine), expected, "batches of {size}");
            assert_eq!(batched, replies, "batches of {size}");
        }
    });
}

#[test]
fn a_batch_ends_when_the_memory_for_changes_is_full() {
    on_a_wasm_thread(|| {
        let options =
            Options { checkpoint_bytes: 1 << 20, ..harness::options(&SimDisk::default()) };
        let mut machine = StateMachine::open(crate::testing::engine(), options).unwrap();
        // Replies of 9 KiB, which are remembered.
        let calls = (0..200).map(|tail| harness::tape_call("Big", "9", &harness::key_at(1, tail)));
        let tape = crate::testing::tape("Tape", "");
        let kinds = install("tape", &tape, 0).chain(calls);
        let log: Vec<_> =
            (1..).zip(kinds).map(|(index, kind)| harness::command(index, 1_000, kind)).collect();
        let applied = machine.apply(&log, &mut |_, _| ()).unwrap();
        assert!((100..120).contains(&applied), "{applied} entries take 1 MiB");
        assert_eq!(machine.reader().view().index(), applied as u64);
        assert!(machine.is_checkpoint_due());
        checkpoint(&mut machine).unwrap();
        assert!(!machine.is_checkpoint_due());
        assert_eq!(machine.apply(&log[applied..], &mut |_, _| ()).unwrap(), log.len() - applied);
    });
}

#[test]
fn a_view_from_before_a_checkpoint_leaves_less_memory_for_changes() {
    on_a_wasm_thread(|| {
        let (mut machine, log) = (open(&SimDisk::default()), eventful_log());
        apply(&mut machine, &log[..20]).unwrap();
        let view = machine.reader().view();
        checkpoint(&mut machine).unwrap();
        apply(&mut machine, &log[20..30]).unwrap();
        machine.checkpoints.bytes_max = machine.dirty_bytes() as usize + 1;
        assert!(machine.is_checkpoint_due());
        drop(view);
        assert!(!machine.is_checkpoint_due());
    });
}

#[test]
fn restarts_do_not_change_the_state() {
    on_a_wasm_thread(|| {
        let (expected, _) = reference();
        let log = eventful_log();
        for durable in (0..log.len()).step_by(3) {
            let disk = SimDisk::default();
            let mut machine = open(&disk);
            // A checkpoint, then two entries that a restart must apply again.
            let stop = log.len().min(durable + 2);
            apply(&mut machine, &log[..durable]).unwrap();
            checkpoint(&mut machine).unwrap();
            apply(&mut machine, &log[durable..stop]).unwrap();
            drop(machine);
            let mut machine = open(&disk);
            let next = machine.last_applied().map_or(0, |id| id.index as usize + 1);
            assert_eq!(next, durable, "a restart begins at the last checkpoint");
            apply(&mut machine, &log[next..]).unwrap();
            assert_eq!(fingerprint(&machine), expected, "stopped after {stop} entries");
        }
    });
}

#[test]
fn snapshots_do_not_change_the_state() {
    on_a_wasm_thread(|| {
        let (expected, _) = reference();
        let log = eventful_log();
        for cut in (1..log.len()).step_by(3) {
            let (first, second) = (SimDisk::default(), SimDisk::default());
            let (mut sender, mut receiver) = (open(&first), open(&second));
            apply(&mut sender, &log[..cut]).unwrap();
            harness::transfer(&sender, &mut receiver, 1 << 16).unwrap();
            assert_eq!(fingerprint(&receiver), fingerprint(&sender), "at {cut}");
            drop(receiver);
            let mut receiver = open(&second);
            assert_eq!(
                fingerprint(&receiver),
                fingerprint(&sender),
                "an installed snapshot is durable"
            );
            apply(&mut receiver, &log[cut..]).unwrap();
            assert_eq!(fingerprint(&receiver), expected, "a snapshot after {cut} entries");
        }
    });
}

#[test]
fn readers_see_digests_and_publications_in_step() {
    on_a_wasm_thread(|| {
        let published = std::sync::Arc::new(parking_lot::Mutex::new(Vec::new()));
        let seen = published.clone();
        let mut options = harness::options(&SimDisk::default());
        options.on_publish = std::sync::Arc::new(move |view: &View| seen.lock().push(view.index()));
        let mut machine = StateMachine::open(crate::testing::engine(), options).unwrap();
        let reader = machine.reader();
        assert!(reader.snapshot().is_none() && reader.recent_digests(9).is_empty());
        for batch in eventful_log().chunks(5) {
            apply(&mut machine, batch).unwrap();
            let view = reader.view();
            assert_eq!(reader.digest_at(view.index()), Some(view.progress().digest()));
            assert_eq!(
                reader.recent_digests(4).last(),
                Some(&(view.index(), view.progress().digest()))
            );
        }
        assert_eq!(published.lock().last(), Some(&reader.view().index()));
        assert!(published.lock().is_sorted());
    });
}
