//! Backfills: migrations in steps, during which calls of the module are refused.

use bytes::Bytes;

use super::alarms::{NOW_MS, Replica, ran_well, with_alarm};
use crate::command::{Outcome, Refusal, TrapClass};
use crate::storage::keys::Key;
use crate::testing::harness::{outcome, tape_call};
use crate::testing::{Tape, on_a_wasm_thread};

const REFUSED: Outcome = Outcome::Refused(Refusal::Backfilling);

/// The next version, whose migration begins a backfill.
fn converting() -> Tape<'static> {
    Tape { version: "0.2.0", backfill: 3, ..with_alarm() }
}

impl Replica {
    /// The number of the last step.
    fn steps(&self) -> u32 {
        let key = Key::State { module: "tape", key: b"b" }.encode();
        let value = self.machine.reader().view().state().get(&key).unwrap();
        value.map_or(0, |value| u32::from_le_bytes(value.try_into().unwrap()))
    }

    fn query(&self) -> Outcome {
        let request = Bytes::from_static(b"\x0a\x01a");
        self.machine.reader().view().query("/tape.v1.Tape/Get", "", request, None).unwrap().outcome
    }
}

#[test]
fn calls_are_refused_until_the_last_step_and_then_run_with_the_same_key() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let before = tape_call("Put", "a=1", "an old key");
        replica.enter(before.clone());
        replica.install(&converting());
        let call = tape_call("Put", "a=2", "a new key");
        for step in 0..3 {
            assert_eq!((replica.steps(), replica.query()), (step, REFUSED));
            assert_eq!(outcome(&replica.enter(call.clone())), REFUSED);
            assert!(replica.enter(before.clone()).replayed);
            assert!(ran_well(replica.ring()));
        }
        assert_eq!((replica.steps(), replica.ring()), (3, None));
        assert!(matches!(replica.query(), Outcome::Ok(_)));
        let reply = replica.enter(call);
        assert!(!reply.replayed && matches!(outcome(&reply), Outcome::Ok(_)));
    });
}

#[test]
fn the_alarm_of_the_module_waits_for_the_end() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.set(NOW_MS);
        replica.install(&converting());
        for _ in 0..3 {
            assert!(ran_well(replica.ring()));
        }
        assert_eq!((replica.steps(), replica.runs(), replica.due()), (3, 0, Some(NOW_MS)));
        assert!(ran_well(replica.ring()));
        assert_eq!((replica.runs(), replica.due()), (1, None));
    });
}

#[test]
fn a_step_that_fails_is_undone_and_repeated_later() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.enter(tape_call("Put", "t=trap", ""));
        replica.install(&converting());
        assert_eq!(replica.ring(), Some(Outcome::Trap(TrapClass::Unreachable)));
        assert_eq!((replica.steps(), replica.due()), (0, Some(NOW_MS + 1_000)));
        assert_eq!((replica.ring(), replica.query()), (None, REFUSED));
    });
}

#[test]
fn another_version_begins_its_own_backfill_if_one_is_under_way() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.install(&converting());
        assert!(ran_well(replica.ring()) && ran_well(replica.ring()));
        let next = Tape { version: "0.3.0", migrate: "ok", ..converting() };
        replica.install(&next);
        let steps: Vec<_> =
            std::iter::from_fn(|| replica.ring().map(|_| replica.steps())).collect();
        assert_eq!(steps, [1, 2, 3]);
        replica.install(&Tape { version: "0.4.0", ..next });
        assert_eq!(replica.ring(), None, "there is nothing left to do");
    });
}

#[test]
fn a_version_without_a_backfill_ends_the_one_that_is_under_way() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.set(NOW_MS + 5_000);
        replica.install(&converting());
        replica.install(&Tape { version: "0.3.0", migrate: "ok", ..with_alarm() });
        assert!(matches!(replica.query(), Outcome::Ok(_)));
        assert_eq!(replica.due(), Some(NOW_MS + 5_000), "its alarm is set again");
    });
}
