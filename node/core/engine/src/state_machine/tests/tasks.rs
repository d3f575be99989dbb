//! A module of the SDK with a declaration: its tasks, and calls that wait for its index.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use balsa_protocol::command::command::Kind;
use balsa_sdk::abi::Failure;
use prost::Message;

use super::alarms::{NOW_MS, Replica};
use crate::command::{Outcome, Refusal, TrapClass};
use crate::state_machine::versions::Feature;
use crate::storage::keys::{self, Key};
use crate::testing::harness::{alarm, call, outcome};
use crate::testing::{append_section, install, module_wasm, on_a_wasm_thread};

const NAME: &str = "balsa-sdk-declared";

#[derive(Clone, Copy, PartialEq, Message)]
struct Seat {
    #[prost(uint32, tag = "1")]
    number: u32,
    #[prost(uint32, tag = "2")]
    code: u32,
}

#[derive(Message)]
struct ImportRequest {
    #[prost(message, optional, tag = "1")]
    first: Option<Seat>,
    #[prost(uint32, tag = "2")]
    count: u32,
}

#[derive(Message)]
struct PlanRequest {
    #[prost(string, repeated, tag = "1")]
    names: Vec<String>,
    #[prost(uint64, tag = "2")]
    time_ms: u64,
}

impl Replica {
    /// Activates the module. Another `salt` makes it another version.
    fn declared(&mut self, salt: &str) {
        self.declared_with_quota(salt, None);
    }

    fn declared_with_quota(&mut self, salt: &str, max_bytes: Option<u64>) {
        let mut wasm = module_wasm(NAME);
        append_section(&mut wasm, "salt", salt.as_bytes());
        let generation = self.machine.reader().registry().row(NAME).map_or(0, |row| row.generation);
        for mut kind in install(NAME, &wasm, generation) {
            if let Kind::Activate(activate) = &mut kind {
                activate.apply_version = Feature::Tasks.since();
                activate.limits.get_or_insert_default().max_bytes = max_bytes;
            }
            assert!(matches!(outcome(&self.enter(kind)), Outcome::Ok(_)));
        }
    }

    fn seats(&mut self, method: &str, request: impl Message, key: &str) -> Outcome {
        let path = format!("/declared.v1.Seats/{method}");
        outcome(&self.enter(call(&path, request.encode_to_vec().into(), key)))
    }

    fn find(&self, code: u32) -> Outcome {
        let (view, request) = (self.machine.reader().view(), Seat { number: 0, code });
        let found = view.query("/declared.v1.Seats/Find", "", request.encode_to_vec().into(), None);
        found.unwrap().outcome
    }

    /// Enters alarms while one is due, and returns their outcomes.
    fn run_due(&mut self) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        while self.due().is_some_and(|time_ms| time_ms <= NOW_MS) {
            outcomes.push(outcome(&self.enter(alarm(NAME))));
        }
        outcomes
    }

    fn rows(&self, map: &str) -> BTreeMap<Vec<u8>, Vec<u8>> {
        let prefix = Key::State { module: NAME, key: format!("{map}\x01").as_bytes() }.encode();
        let (view, mut rows) = (self.machine.reader().view(), BTreeMap::new());
        let add = |key: &[u8], value: &[u8]| {
            rows.insert(key[prefix.len()..].to_vec(), value.to_vec());
            ControlFlow::Continue(())
        };
        view.state().each(&prefix, keys::after_prefix(&prefix).as_deref(), add).unwrap();
        rows
    }
}

#[test]
fn one_entry_runs_many_tasks_each_with_its_own_random_bytes() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.declared("");
        let names = (0..600).map(|number| number.to_string()).collect();
        replica.seats("Plan", PlanRequest { names, time_ms: NOW_MS }, "");
        let entries = replica.run_due().len();
        assert!((3..20).contains(&entries), "{entries} entries");
        let numbers: BTreeSet<_> = replica.rows("done").into_values().collect();
        assert_eq!((numbers.len(), replica.due()), (600, None));
    });
}

#[test]
fn a_task_that_refuses_panics_or_spins_holds_up_no_other() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.declared("");
        let names = ["a", "panic", "q", "refuse", "s", "spin", "z"].map(String::from).into();
        replica.seats("Plan", PlanRequest { names, time_ms: NOW_MS }, "");
        let outcomes = replica.run_due();
        assert_eq!(outcomes[0], Outcome::Trap(TrapClass::Unreachable));
        let done: Vec<_> = replica.rows("done").into_keys().collect();
        assert_eq!(done, [b"a\0", b"q\0", b"s\0", b"z\0"]);

        let failed = replica.rows("balsa.failed").into_values();
        let errors: Vec<_> = failed.map(|row| Failure::decode(&*row).unwrap().error).collect();
        assert!(errors[0].starts_with("panicked at") && errors[0].ends_with("on purpose"));
        assert_eq!(errors[1..], ["on purpose", "trap: out_of_fuel"]);
        assert_eq!(replica.due(), Some(NOW_MS + 1_000));
    });
}

#[test]
fn a_task_is_set_aside_also_at_the_quota() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.declared("");
        let names = ["refuse", "z"].map(String::from).into();
        replica.seats("Plan", PlanRequest { names, time_ms: NOW_MS }, "");
        replica.declared_with_quota("", Some(1));
        replica.run_due();
        assert_eq!(replica.rows("jobs").len(), 0, "the second one has had its turn");
    });
}

#[test]
fn a_call_that_waits_for_an_index_keeps_its_key() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.declared("");
        replica.seats("Import", ImportRequest { first: None, count: 3_000 }, "");
        replica.declared("the next version");
        let (seat, waits) =
            (Seat { number: 5_000, code: 5_000 }, Outcome::Refused(Refusal::Backfilling));
        assert_eq!((replica.seats("Put", seat, "a key"), replica.find(7)), (waits.clone(), waits));
        let unaffected = replica.seats("Put", Seat { number: 7, code: 7 }, "");
        assert!(matches!(unaffected, Outcome::Ok(_)), "{unaffected:?}");

        let outcomes = replica.run_due();
        assert!(outcomes.len() > 1 && outcomes.iter().all(|it| matches!(it, Outcome::Ok(_))));
        assert!(matches!(replica.seats("Put", seat, "a key"), Outcome::Ok(_)));
        let last = Seat { number: 2_999, code: 2_999 }.encode_to_vec();
        assert_eq!(replica.find(2_999), Outcome::Ok(last.into()));
    });
}
