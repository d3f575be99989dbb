//! Streams of commands that are sent again after failures.

use std::sync::Arc;

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::kvstore::{GetRequest, Operation, PutRequest, TxnRequest, operation};
use balsa_protocol::limits::Replicated;
use prost::Message;

use super::super::sessions::{Attempt, KeyLookup, Sessions};
use super::super::{Progress, StateMachine, key_in_stream, place_in_stream};
use crate::command::{Outcome, Refusal, Reply};
use crate::storage::{Database, Txn};
use crate::testing::harness::{self, allow, key_at, outcome, tape_call};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{install, on_a_wasm_thread, tape};
use crate::wasm::embedded;

const NOW_MS: u64 = 1_000_000;
const COMMANDS: u64 = 6;

struct Replica(StateMachine);

impl Replica {
    fn new(name: &str, wasm: &[u8]) -> Self {
        let mut replica = Self(harness::open(&SimDisk::default()));
        install(name, wasm, 0).for_each(|kind| drop(replica.enter(kind)));
        replica
    }

    fn enter(&mut self, kind: Kind) -> Reply {
        let entry = harness::command(self.0.progress().index() + 1, NOW_MS, kind);
        harness::apply(&mut self.0, &[entry]).unwrap().remove(0)
    }

    fn limit(&mut self, limits: Replicated) {
        self.enter(Kind::SetLimits(pb::SetLimits {
            limits: Some(limits.into()),
            ..<_>::default()
        }));
    }

    /// Enters `call` while it is refused for one of four reasons, or for none.
    fn enter_with_fault(&mut self, call: pb::Call, fault: u8) -> Reply {
        let usual = Replicated::default();
        match fault {
            0 => return self.enter(Kind::BoundedCall(call)),
            1 => return self.enter(Kind::Call(pb::Call { method: "/none".into(), ..call })),
            2 => self.limit(Replicated { idempotency_keys: 1, ..usual }),
            3 => drop(self.enter(allow(&["cert:alice"]))),
            _ => return self.enter(Kind::Call(call)),
        }
        let reply = self.enter(Kind::Call(call));
        self.limit(usual);
        self.enter(allow(&[]));
        reply
    }
}

/// Command `number` of a stream, proposed while the one before is under way.
fn in_stream(kind: Kind, key: &str, number: u64) -> pb::Call {
    let Kind::Call(call) = kind else { panic!("it is a call") };
    let after = number.checked_sub(1).map(|before| key_in_stream(key, before)).unwrap_or_default();
    let (turn, place) = (Some(pb::Turn { after, stream: 0 }), place_in_stream(key, "", number));
    pb::Call { key: key_in_stream(key, number), turn, place, ..call }
}

/// Sends a stream three times with faults, then once without. Returns the commands that ran.
fn runs(replica: &mut Replica, seed: u8, has_turns: bool) -> Vec<u64> {
    let mut dice = blake3::Hasher::new().update(&[seed]).finalize_xof();
    let mut roll = |sides: u8| {
        let mut byte = [0];
        dice.fill(&mut byte);
        byte[0] % sides
    };
    let key = if seed.is_multiple_of(2) { key_at(NOW_MS, seed) } else { format!("opaque {seed}") };
    let mut ran = Vec::new();
    replica.enter(tape_call("Delete", "x", ""));
    for is_last in [false, false, false, true] {
        // After a change of the leader, the log has only the first commands.
        let logged = if is_last { COMMANDS } else { 2 + u64::from(roll(5)) };
        for number in 0..logged {
            // Each makes the state larger.
            let put = tape_call("Put", &format!("x={}", "v".repeat(number as usize + 1)), "");
            let mut call = in_stream(put, &key, number);
            call.turn = call.turn.filter(|_| has_turns);
            let reply = replica.enter_with_fault(call, if is_last { u8::MAX } else { roll(12) });
            let is_ok = matches!(outcome(&reply), Outcome::Ok(_));
            assert!(is_ok || !is_last, "seed {seed}: {:?}", outcome(&reply));
            ran.extend((is_ok && !reply.replayed).then_some(number));
        }
    }
    ran
}

#[test]
fn commands_run_once_and_in_order_whatever_was_refused_before() {
    on_a_wasm_thread(|| {
        let (wasm, in_order) = (tape("Tape", ""), Vec::from_iter(0..COMMANDS));
        let mut replica = Replica::new("tape", &wasm);
        for seed in 0..100 {
            assert_eq!(runs(&mut replica, seed, true), in_order, "seed {seed}");
        }
        // Entries of older versions do as they always did.
        assert!((100..120).any(|seed| runs(&mut replica, seed, false) != in_order));
    });
}

#[test]
fn a_failure_stops_only_its_own_stream_without_a_key() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new("kvstore", embedded::KVSTORE);
        let mut send = |stream, method: &str, key: &'static str| {
            let reply = replica.enter(Kind::Call(pb::Call {
                method: format!("/kvstore.v1.KvStore/{method}"),
                request: PutRequest { key: key.into(), ..<_>::default() }.encode_to_vec().into(),
                turn: Some(pb::Turn { after: String::new(), stream }),
                ..pb::Call::default()
            }));
            outcome(&reply)
        };
        for stream in 1..=300_u64 {
            assert!(matches!(send(stream, "Put", "a"), Outcome::Ok(_)));
            // An error of the module, or a refusal.
            send(stream, if stream.is_multiple_of(2) { "Put" } else { "None" }, "");
        }
        for stream in 45..=300 {
            assert_eq!(send(stream, "Put", "a"), Outcome::Refused(Refusal::OutOfTurn));
        }
        assert_eq!(replica.0.progress().failed_streams.len(), 256);
        assert_eq!(replica.0.progress().session_rows, 0);
    });
}

#[test]
fn a_command_whose_reply_was_not_kept_keeps_its_place_in_its_stream() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new("kvstore", embedded::KVSTORE);
        replica.limit(Replicated { idempotency_bytes: 1, ..Replicated::default() });
        let txn = |operation| {
            let success = vec![Operation { operation: Some(operation) }];
            let request = TxnRequest { success, ..TxnRequest::default() }.encode_to_vec();
            harness::call("/kvstore.v1.KvStore/Txn", request.into(), "")
        };
        let put = |key: &'static str| {
            let (key, value) = (key.into(), vec![b'v'; 5000].into());
            txn(operation::Operation::Put(PutRequest { key, value, ..PutRequest::default() }))
        };
        let get = txn(operation::Operation::Get(GetRequest { key: "a".into() }));
        let stream = [put("a"), get, put("b")];
        let mut send = || {
            let enter = |(number, kind): (u64, &Kind)| {
                let reply = replica.enter(Kind::Call(in_stream(kind.clone(), "key", number)));
                assert!(matches!(outcome(&reply), Outcome::Ok(_)), "{:?}", outcome(&reply));
                (reply.index, reply.replayed)
            };
            (0..).zip(&stream).map(enter).unzip::<_, _, Vec<_>, Vec<_>>()
        };
        let (indexes, _) = send();
        assert_eq!(send(), (indexes, vec![true, false, true]));
    });
}

#[test]
fn an_error_that_is_too_large_to_be_kept_stops_its_stream_too() {
    let database = Database::open(Arc::new(SimDisk::default()), "d".as_ref(), 0).unwrap();
    let (txn, progress) = (&mut Txn::new(database.view().unwrap()), &mut Progress::default());
    let limits = &Replicated { idempotency_bytes: 1, ..Replicated::default() };
    let mut sessions = Sessions::default();
    let attempt = |key, after| Attempt {
        module: "m",
        canonical_hash: b"",
        method: "/s/M",
        key,
        request: b"",
        caller: "".into(),
        after: Some(after),
    };
    let Ok(KeyLookup::New(slot)) = sessions.check(txn, progress, limits, &attempt("k/0", ""))
    else {
        panic!("the key is new");
    };
    let error = pb::Status { code: 9, message: "x".repeat(5000), ..pb::Status::default() };
    let error = pb::Outcome::from(&Outcome::Status(error));
    assert!(sessions.remember(txn, progress, limits, slot, 1, error).unwrap());
    txn.merge(|_, _| ());
    let next = sessions.check(txn, progress, limits, &attempt("k/1", "k/0")).unwrap();
    assert!(matches!(next, KeyLookup::Refused(Refusal::OutOfTurn)), "{next:?}");
}
