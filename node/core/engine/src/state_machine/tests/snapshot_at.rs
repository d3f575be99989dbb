//! The state right after one entry, wherever batches end.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};

use super::super::{SnapshotAt, StateMachine, View};
use crate::testing::harness::{Fingerprint, apply, eventful_log, fingerprint, open};
use crate::testing::on_a_wasm_thread;
use crate::testing::sim_disk::SimDisk;

type Answer = Result<Arc<View>, u64>;

fn request(machine: &StateMachine, index: u64) -> (SnapshotAt, Receiver<Answer>) {
    let (send, answer) = mpsc::channel();
    let request = machine.reader().snapshot_at(index, move |view| send.send(view).unwrap());
    (request, answer)
}

/// The hash of the state after the entry, or the index of the later one.
fn hash(answer: &Receiver<Answer>) -> Result<[u8; 32], u64> {
    let view = answer.try_recv().expect("what is due is answered at once")?;
    Ok(view.state_hash().unwrap().hash)
}

/// The state after each entry, by a machine that publishes each.
fn one_by_one() -> (Vec<(u64, [u8; 32])>, Fingerprint) {
    let mut machine = open(&SimDisk::default());
    let log = eventful_log();
    let after_each = log.iter().map(|entry| {
        apply(&mut machine, std::slice::from_ref(entry)).unwrap();
        (entry.index, machine.reader().view().state_hash().unwrap().hash)
    });
    // Entry 0 is the membership of the bootstrap. The state after it cannot be requested.
    let states = after_each.skip(1).collect();
    (states, fingerprint(&machine))
}

#[test]
fn a_requested_state_splits_a_batch() {
    on_a_wasm_thread(|| {
        let (states, end) = one_by_one();
        let mut machine = open(&SimDisk::default());
        let requests: Vec<_> =
            states.iter().step_by(3).map(|(index, _)| request(&machine, *index)).collect();
        apply(&mut machine, &eventful_log()).unwrap();
        for ((_, answer), (index, expected)) in requests.iter().zip(states.iter().step_by(3)) {
            assert_eq!(hash(answer), Ok(*expected), "after entry {index}");
        }
        assert_eq!(fingerprint(&machine), end);
    });
}

#[test]
fn the_present_state_is_given_at_once_and_an_earlier_one_not_at_all() {
    on_a_wasm_thread(|| {
        let mut machine = open(&SimDisk::default());
        apply(&mut machine, &eventful_log()[..5]).unwrap();
        let at = machine.progress().index();
        let now = machine.reader().view().state_hash().unwrap().hash;
        assert_eq!(hash(&request(&machine, at).1), Ok(now));
        assert_eq!(hash(&request(&machine, at - 1).1), Err(at));
    });
}

#[test]
fn a_request_that_is_dropped_is_not_answered() {
    on_a_wasm_thread(|| {
        let mut machine = open(&SimDisk::default());
        let (request, answer) = request(&machine, eventful_log()[3].index);
        drop(request);
        apply(&mut machine, &eventful_log()).unwrap();
        assert_eq!(answer.try_recv().unwrap_err(), mpsc::TryRecvError::Disconnected);
    });
}
