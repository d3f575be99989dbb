//! What modules are told of quotas, full disks and restores, seen through the built-in store.

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::kvstore::{DeleteRequest, KeepHistoryRequest, PutRequest};
use balsa_protocol::raft::{LogId, Membership};
use prost::Message;

use super::super::StateMachine;
use crate::command::{Outcome, Refusal};
use crate::state_machine::versions::Feature;
use crate::testing::harness::{TERM, apply, call, checkpoint, command, open, outcome};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, on_a_wasm_thread};
use crate::wasm::embedded;

fn run(machine: &mut StateMachine, kind: Kind) -> Outcome {
    let entry = command(machine.progress().index() + 1, 1_000, kind);
    outcome(&apply(machine, &[entry]).unwrap()[0])
}

fn of_store(method: &str, request: impl Message) -> Kind {
    call(&format!("/kvstore.v1.KvStore/{method}"), request.encode_to_vec().into(), "")
}

fn put(key: &str, bytes: usize) -> Kind {
    let (key, value) = (key.to_owned().into(), vec![7; bytes].into());
    of_store("Put", PutRequest { key, value, ..PutRequest::default() })
}

/// The built-in store, with a history.
fn store(max_bytes: Option<u64>) -> StateMachine {
    let mut machine = open(&SimDisk::default());
    for mut kind in install(embedded::NAME, embedded::KVSTORE, 0) {
        if let Kind::Activate(activate) = &mut kind {
            activate.limits.get_or_insert_default().max_bytes = max_bytes;
        }
        run(&mut machine, kind);
    }
    run(&mut machine, of_store("KeepHistory", KeepHistoryRequest { changes: 2_500, max_bytes: 0 }));
    machine
}

fn use_version(machine: &mut StateMachine) {
    run(machine, Kind::UseVersion(pb::UseVersion { apply_version: Feature::Situation.since() }));
}

fn succeeds(machine: &mut StateMachine, kind: Kind) {
    let outcome = run(machine, kind);
    assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");
}

#[test]
fn commands_know_what_is_left_of_a_quota_once_all_members_would_tell_them() {
    on_a_wasm_thread(|| {
        let mut machine = store(Some(100_000));
        (0..8).for_each(|_| succeeds(&mut machine, put("a", 11_000)));
        let refused = Outcome::Refused(Refusal::QuotaExceeded);
        assert_eq!(run(&mut machine, put("a", 11_000)), refused);
        use_version(&mut machine);
        (0..20).for_each(|_| succeeds(&mut machine, put("a", 11_000)));
        succeeds(&mut machine, put("b", 88_000));
        assert_eq!(run(&mut machine, put("c", 2_000)), refused, "the keys alone exceed it");
    });
}

#[test]
fn a_store_with_a_history_deletes_while_a_disk_is_full() {
    on_a_wasm_thread(|| {
        let mut machine = store(None);
        use_version(&mut machine);
        succeeds(&mut machine, put("a", 1));
        let delete = of_store("Delete", DeleteRequest { key: "a".into(), prev_kv: false });
        let Kind::Call(delete) = delete else { panic!("it is a call") };
        succeeds(&mut machine, Kind::BoundedCall(delete));
    });
}

#[test]
fn the_gaps_of_restores_are_durable_and_the_oldest_are_joined() {
    let disk = SimDisk::default();
    let mut machine = open(&disk);
    for index in (1..=17).map(|restore| restore * 100) {
        machine.begin_anew(LogId { term: TERM, index }, Membership::default()).unwrap();
    }
    checkpoint(&mut machine).unwrap();
    drop(machine);
    let gaps = open(&disk).reader().view().gaps.clone();
    assert_eq!((gaps.len(), &gaps[..2]), (16, &[1..200, 201..300][..]));
}
