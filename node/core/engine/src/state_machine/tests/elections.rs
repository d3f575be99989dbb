//! What modules are told of new leaders and of restores.

use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::raft::{Entry, LogId, Membership};
use bytes::Bytes;

use super::super::StateMachine;
use crate::command::Outcome;
use crate::testing::harness::{TERM, apply, blank, call, command, open, outcome, transfer};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{almanac, install, on_a_wasm_thread};

struct Log {
    machine: StateMachine,
    term: u64,
}

impl Log {
    fn new() -> Self {
        let mut log = Self { machine: open(&SimDisk::default()), term: TERM };
        log.elect();
        log.enter(1_000, Kind::Tick(pb::Tick {}));
        assert_eq!(log.machine.progress().election, None, "other states keep their hash");
        install("almanac", &almanac::wasm("1"), 0).for_each(|kind| drop(log.enter(1_000, kind)));
        log
    }

    fn elect(&mut self) {
        self.term += 1;
        let entry = Entry { term: self.term, ..blank(self.machine.progress().index() + 1) };
        apply(&mut self.machine, &[entry]).unwrap();
    }

    fn enter(&mut self, time_ms: u64, kind: Kind) -> Outcome {
        let entry = command(self.machine.progress().index() + 1, time_ms, kind);
        outcome(&apply(&mut self.machine, &[Entry { term: self.term, ..entry }]).unwrap()[0])
    }

    fn command(&mut self, time_ms: u64) -> (u64, u64) {
        told(self.enter(time_ms, call(almanac::NOTE, Bytes::new(), "")))
    }

    fn query(&self) -> (u64, u64) {
        told(
            self.machine
                .reader()
                .view()
                .query(almanac::ASK, "", Bytes::new(), None)
                .unwrap()
                .outcome,
        )
    }

    fn through_a_snapshot(&mut self) {
        let mut other = open(&SimDisk::default());
        transfer(&self.machine, &mut other, 1 << 16).unwrap();
        self.machine = other;
    }
}

fn told(outcome: Outcome) -> (u64, u64) {
    let Outcome::Ok(response) = outcome else { panic!("{outcome:?}") };
    let (elected_ms, restored_at, _) = almanac::told(response);
    (elected_ms, restored_at)
}

#[test]
fn a_leader_takes_over_at_the_running_time_of_its_first_command() {
    on_a_wasm_thread(|| {
        let mut log = Log::new();
        assert_eq!(log.command(1_500), (0, 0));
        log.elect();
        log.through_a_snapshot();
        assert_eq!(log.query(), (1_500, 0));
        assert_eq!(log.command(60_000), (3_500, 0), "an outage counts as two seconds");
        log.through_a_snapshot();
        let generation = log.machine.reader().registry().row("almanac").unwrap().generation;
        for kind in install("almanac", &almanac::wasm("2"), generation) {
            assert!(matches!(log.enter(60_500, kind), Outcome::Ok(_)));
        }
        assert_eq!([log.command(61_000), log.query()], [(3_500, 0); 2]);
    });
}

#[test]
fn the_first_query_after_a_restore_knows_of_it() {
    on_a_wasm_thread(|| {
        let mut log = Log::new();
        for index in [100, 200] {
            log.machine.begin_anew(LogId { term: log.term, index }, Membership::default()).unwrap();
            assert_eq!(log.query().1, index);
            log.through_a_snapshot();
            assert_eq!(log.command(2_000).1, index);
        }
    });
}
