//! The policy: who may call, from which entry on, and what modules learn of it.

use balsa_protocol::command::command::Kind;
use bytes::Bytes;

use super::super::{QueryError, StateMachine, View};
use crate::command::{Outcome, Refusal, Reply};
use crate::testing::harness::{allow, apply, called_by, command, key_at, open, outcome, tape_call};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{Tape, install, on_a_wasm_thread};

const TIME_MS: u64 = 1_000;

/// A replica with a tape whose `Now` answers with the caller.
struct Replica {
    machine: StateMachine,
    next: u64,
}

impl Replica {
    fn new() -> Self {
        let mut replica = Self { machine: open(&SimDisk::default()), next: 1 };
        let wasm = Tape { now: "caller", ..Tape::default() }.wasm();
        for kind in install("tape", &wasm, 0) {
            replica.enter(kind);
        }
        replica
    }

    fn enter(&mut self, kind: Kind) -> Reply {
        let entry = command(self.next, TIME_MS, kind);
        self.next += 1;
        apply(&mut self.machine, &[entry]).unwrap().remove(0)
    }

    fn put(&mut self, caller: &str, key: &str) -> Reply {
        self.enter(called_by(caller, tape_call("Put", "a=1", key)))
    }

    /// What the module is told about the caller.
    fn told(&mut self, caller: &str) -> String {
        let reply = self.enter(called_by(caller, tape_call("Now", "", "")));
        let Outcome::Ok(message) = outcome(&reply) else { panic!("{reply:?}") };
        // After the tag and the length, there are 48 bytes.
        String::from_utf8(message[2..].to_vec()).unwrap().trim_end_matches('\0').to_owned()
    }
}

#[test]
fn a_command_is_judged_by_the_policy_at_its_index() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let mut after = |who: &[&str]| {
            replica.enter(allow(who));
            ["", "cert:alice", "cert:bob"].map(|caller| {
                let outcome = outcome(&replica.put(caller, ""));
                match outcome {
                    Outcome::Ok(_) => true,
                    Outcome::Refused(Refusal::NotAllowed) => false,
                    other => panic!("{other:?}"),
                }
            })
        };
        assert_eq!(after(&["cert:alice"]), [false, true, false]);
        assert_eq!(after(&["cert:bob"]), [false, false, true], "alice has lost her right");
        assert_eq!(after(&[]), [true; 3]);
    });
}

#[test]
fn a_query_is_judged_by_the_policy_of_the_state_that_it_reads() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let before = replica.machine.reader().view();
        replica.enter(allow(&["cert:alice"]));
        let after = replica.machine.reader().view();
        let may = |view: &View, caller: &str| {
            let request = Bytes::from_static(b"\x0a\x01a");
            match view.query("/tape.v1.Tape/Get", caller, request, None) {
                Ok(_) => true,
                Err(QueryError::NotAllowed) => false,
                Err(error) => panic!("{error}"),
            }
        };
        assert!(may(&before, "cert:bob") && !may(&after, "cert:bob"));
        assert!(may(&after, "cert:alice"));
    });
}

#[test]
fn a_module_is_told_the_caller_and_its_roles() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        assert_eq!(replica.told("cert:alice"), "cert:alice");
        assert_eq!(replica.told(""), "");
        replica.enter(allow(&["cert:alice"]));
        assert_eq!(replica.told("cert:alice"), "cert:alice\nteller");
    });
}

#[test]
fn an_idempotency_key_belongs_to_its_caller() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        for key in [key_at(TIME_MS, 1), "an opaque key".to_owned()] {
            let first = replica.put("cert:alice", &key);
            let again = replica.put("cert:alice", &key);
            assert!(again.replayed && again.index == first.index, "{again:?}");
            for other in ["cert:bob", ""] {
                let reply = replica.put(other, &key);
                assert_eq!(outcome(&reply), Outcome::Refused(Refusal::KeyReused), "{other:?}");
            }
        }
    });
}

#[test]
fn a_module_does_not_run_for_a_call_whose_node_did_not_look_for_its_metadata() {
    on_a_wasm_thread(|| {
        let (mut replica, name) = (Replica::new(), "balsa-sdk-fixture");
        install(name, &crate::testing::module_wasm(name), 0).for_each(|it| drop(replica.enter(it)));
        let all = "x-grpc-test-echo-initial\ta\nx-grpc-test-echo-trailing-bin";
        for (metadata, runs) in [("", false), ("x-grpc-test-echo-initial\ta", false), (all, true)] {
            let (method, lines) = ("/fixture.v1.Echoes/Fill".into(), metadata.into());
            let call =
                balsa_protocol::command::Call { method, metadata: lines, ..Default::default() };
            let caller = crate::policy::Caller { metadata, .."".into() };
            let view = replica.machine.reader().view();
            let read = view.query("/fixture.v1.Story/Tell", caller, Bytes::new(), None).unwrap();
            for outcome in [outcome(&replica.enter(Kind::Call(call))), read.outcome] {
                assert_eq!(outcome == Outcome::Refused(Refusal::LacksMetadata), !runs);
            }
        }
    });
}

#[test]
fn a_retry_has_the_same_bytes_or_the_same_canonical_hash_and_the_same_caller() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let mut put = |caller, text, hash: &'static str, key| {
            let Kind::Call(mut call) = called_by(caller, tape_call("Put", text, key)) else {
                unreachable!()
            };
            call.canonical_hash = hash.into();
            let reply = replica.enter(Kind::Call(call));
            (outcome(&reply) != Outcome::Refused(Refusal::KeyReused)).then_some(reply.replayed)
        };
        assert_eq!(put("cert:ann", "a=1", "one", "new"), Some(false));
        assert_eq!(put("cert:ann", "a=01", "one", "new"), Some(true));
        assert_eq!(put("cert:ann", "a=1", "", "new"), Some(true), "through an older node");
        assert_eq!(put("cert:ann", "a=2", "two", "new"), None);
        assert_eq!(put("cert:bob", "a=1", "one", "new"), None);
        assert_eq!(put("", "a=1", "", "old"), Some(false));
        assert_eq!(put("", "a=1", "one", "old"), Some(true), "the cluster was upgraded");
        assert_eq!(put("", "a=2", "", "old"), None);
    });
}

#[test]
fn an_idempotency_key_belongs_to_a_subject_of_one_issuer() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let mut put = |claims: &str, key| {
            let Kind::Call(mut call) = called_by("jwt:ann", tape_call("Put", "a=1", key)) else {
                unreachable!()
            };
            call.claims = claims.into();
            replica.enter(Kind::Call(call))
        };
        put("iss\ta\ngroups\tstaff", "new");
        assert!(put("iss\ta", "new").replayed, "a newer token can have other claims");
        assert_eq!(outcome(&put("iss\tb", "new")), Outcome::Refused(Refusal::KeyReused));
        put("", "old");
        assert!(put("iss\ta", "old").replayed, "the cluster was upgraded between the attempts");
    });
}
