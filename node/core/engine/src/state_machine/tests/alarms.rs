//! Alarms: when they run, what happens when they fail, and what they survive. Then the clock that
//! leaves out outages.

use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;

use super::super::StateMachine;
use crate::command::{Outcome, Refusal, Reply, TrapClass};
use crate::storage::keys::Key;
use crate::testing::harness::{self, alarm, apply, command, open, outcome, set_alarm, tape_call};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{Tape, install, on_a_wasm_thread};

pub(super) const NOW_MS: u64 = 1_000_000;

/// A replica with a tape that has an alarm.
pub(super) struct Replica {
    disk: SimDisk,
    pub(super) machine: StateMachine,
    next: u64,
    now_ms: u64,
}

impl Replica {
    pub(super) fn new() -> Self {
        let disk = SimDisk::default();
        let mut replica = Self { machine: open(&disk), disk, next: 1, now_ms: NOW_MS };
        replica.install(&with_alarm());
        replica
    }

    /// Activates a tape in place of the one before.
    pub(super) fn install(&mut self, tape: &Tape<'_>) {
        let registry = self.machine.reader().registry();
        let generation = registry.row("tape").map_or(0, |row| row.generation);
        for kind in install("tape", &tape.wasm(), generation) {
            assert!(matches!(outcome(&self.enter(kind)), Outcome::Ok(_)));
        }
    }

    pub(super) fn enter(&mut self, kind: Kind) -> Reply {
        let entry = command(self.next, self.now_ms, kind);
        self.next += 1;
        apply(&mut self.machine, &[entry]).unwrap().remove(0)
    }

    pub(super) fn set(&mut self, time_ms: u64) {
        assert!(matches!(outcome(&self.enter(set_alarm("Tape", time_ms))), Outcome::Ok(_)));
    }

    /// Enters the alarm; `None`: it did not run.
    pub(super) fn ring(&mut self) -> Option<Outcome> {
        let reply = self.enter(alarm("tape"));
        (!reply.outcome.is_empty()).then(|| outcome(&reply))
    }

    /// When the next alarm is due.
    pub(super) fn due(&self) -> Option<u64> {
        self.machine.reader().view().next_alarm().map(|(_, time_ms)| time_ms)
    }

    /// How often the alarm has run well.
    pub(super) fn runs(&self) -> usize {
        let key = Key::State { module: "tape", key: b"n" }.encode();
        self.machine.reader().view().state().get(&key).unwrap().map_or(0, |value| value.len())
    }

    fn running_ms(&self) -> u64 {
        self.machine.progress().running_ms()
    }
}

pub(super) fn with_alarm() -> Tape<'static> {
    Tape { alarm: true, ..Tape::default() }
}

pub(super) fn ran_well(outcome: Option<Outcome>) -> bool {
    matches!(outcome, Some(Outcome::Ok(_)))
}

#[test]
fn an_alarm_that_two_leaders_have_logged_runs_once() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let due_ms = NOW_MS + 5_000;
        replica.set(due_ms);
        assert_eq!((replica.due(), replica.ring()), (Some(due_ms), None), "it is too early");
        replica.now_ms = due_ms;
        assert!(ran_well(replica.ring()));
        assert_eq!((replica.ring(), replica.due(), replica.runs()), (None, None, 1));
    });
}

#[test]
fn the_last_time_counts_and_0_cancels_the_alarm() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.set(NOW_MS);
        replica.set(NOW_MS + 1);
        assert_eq!((replica.ring(), replica.due()), (None, Some(NOW_MS + 1)));
        replica.now_ms += 1;
        replica.set(0);
        assert_eq!((replica.ring(), replica.due(), replica.runs()), (None, None, 0));
    });
}

#[test]
fn alarms_that_are_set_to_run_at_once_run_in_turn() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.set(1);
        assert_eq!(replica.due(), Some(NOW_MS), "it does not overtake those of other modules");
        // Calls may set it anew all the time, also while the leader logs it.
        replica.now_ms += 5;
        replica.set(replica.now_ms);
        assert_eq!(replica.due(), Some(NOW_MS), "it keeps its place");
        assert!(ran_well(replica.ring()));
    });
}

#[test]
fn an_alarm_is_undone_with_the_command_that_set_it() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let Kind::Call(call) = set_alarm("Tape", NOW_MS) else { panic!("it is a call") };
        let reply = replica.enter(Kind::BoundedCall(call));
        assert_eq!(outcome(&reply), Outcome::Refused(Refusal::DiskFull));
        assert_eq!(replica.due(), None);
    });
}

#[test]
fn an_alarm_that_fails_leaves_nothing_and_is_set_again_for_later_and_later() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.enter(tape_call("Put", "t=trap", ""));
        replica.set(NOW_MS);
        for seconds in [1, 2, 4, 8, 16, 32, 60, 60] {
            let due_ms = replica.due().unwrap();
            replica.now_ms = due_ms;
            assert_eq!(replica.ring(), Some(Outcome::Trap(TrapClass::Unreachable)));
            assert_eq!((replica.due(), replica.runs()), (Some(due_ms + seconds * 1_000), 0));
        }
        let failures = |replica: &Replica| {
            replica.machine.reader().view().alarms().map(|row| row.failures).sum::<u32>()
        };
        assert_eq!(failures(&replica), 8);
        // A module that sets the alarm anew has not mended it.
        replica.enter(tape_call("Delete", "t", ""));
        replica.enter(tape_call("Put", "r=refuse", ""));
        let due_ms = replica.due().unwrap();
        replica.set(due_ms + 9_000);
        replica.set(replica.now_ms);
        assert_eq!((replica.ring(), replica.due()), (None, Some(due_ms)));
        // A status counts as well.
        replica.now_ms = due_ms;
        assert!(matches!(replica.ring(), Some(Outcome::Status(_))));
        assert_eq!(failures(&replica), 9);

        replica.enter(tape_call("Delete", "r", ""));
        replica.now_ms = replica.due().unwrap();
        assert!(ran_well(replica.ring()));
        assert_eq!((replica.due(), replica.runs(), failures(&replica)), (None, 1, 0));
    });
}

#[test]
fn an_alarm_keeps_within_a_full_disk() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.set(NOW_MS);
        let bounded = pb::Alarm { module: "tape".into(), bounded: true };
        let reply = replica.enter(Kind::Alarm(bounded));
        assert_eq!(outcome(&reply), Outcome::Refused(Refusal::DiskFull));
        assert_eq!((replica.due(), replica.runs()), (Some(NOW_MS + 1_000), 0));
    });
}

#[test]
fn an_alarm_keeps_within_the_quota_of_its_module() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let generation = replica.machine.reader().registry().row("tape").unwrap().generation;
        for kind in install("tape", &with_alarm().wasm(), generation) {
            // The row of the call that sets the alarm has nine bytes.
            let max_bytes = Some(9);
            let limits = Some(pb::ModuleLimits { max_bytes, ..pb::ModuleLimits::default() });
            replica.enter(match kind {
                Kind::Activate(activate) => Kind::Activate(pb::Activate { limits, ..activate }),
                upload => upload,
            });
        }
        replica.set(NOW_MS);
        assert_eq!(replica.ring(), Some(Outcome::Refused(Refusal::QuotaExceeded)));
        assert_eq!((replica.due(), replica.runs()), (Some(NOW_MS + 1_000), 0));
    });
}

#[test]
fn an_alarm_survives_restarts_and_snapshots() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.set(NOW_MS);
        harness::checkpoint(&mut replica.machine).unwrap();
        drop(replica.machine);
        replica.machine = open(&replica.disk);
        assert_eq!(replica.due(), Some(NOW_MS));
        let mut other = open(&SimDisk::default());
        harness::transfer(&replica.machine, &mut other, 4096).unwrap();
        replica.machine = other;
        assert_eq!(replica.due(), Some(NOW_MS));
        assert!(ran_well(replica.ring()));
    });
}

#[test]
fn an_alarm_waits_for_a_module_that_takes_it() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.set(NOW_MS);
        replica.install(&Tape { version: "0.2.0", ..with_alarm() });
        assert_eq!(replica.due(), Some(NOW_MS), "it stays when the module is replaced");
        replica.install(&Tape::default());
        assert_eq!((replica.due(), replica.ring()), (None, None), "this one takes none");

        replica.install(&with_alarm());
        assert_eq!(replica.due(), Some(NOW_MS));
        let stop = |replica: &mut Replica| {
            let generation = replica.machine.reader().registry().row("tape").unwrap().generation;
            let (name, expected_generation) = ("tape".into(), generation);
            let stop = pb::Deactivate { name, expected_generation, ..pb::Deactivate::default() };
            replica.enter(Kind::Deactivate(stop));
        };
        stop(&mut replica);
        assert_eq!((replica.due(), replica.ring()), (None, None), "it does not serve");
        replica.install(&with_alarm());
        assert!(ran_well(replica.ring()));

        replica.set(NOW_MS);
        stop(&mut replica);
        replica.enter(Kind::Drop(pb::Drop { name: "tape".into(), ..pb::Drop::default() }));
        assert_eq!(replica.machine.reader().view().alarms().count(), 0, "gone with its state");
    });
}

#[test]
fn a_skipped_alarm_runs_a_day_later_or_when_its_module_is_replaced() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        replica.set(NOW_MS);
        let skipped = pb::Command { kind: Some(alarm("tape")), ..pb::Command::default() };
        let command = prost::Message::encode_to_vec(&skipped).into();
        replica.enter(Kind::Skip(pb::Skip { command }));
        replica.set(NOW_MS);
        let later_ms = NOW_MS + 24 * 3600 * 1_000;
        assert_eq!((replica.due(), replica.ring()), (Some(later_ms), None), "whatever calls set");
        replica.install(&Tape { version: "0.2.0", ..with_alarm() });
        assert_eq!(replica.due(), Some(NOW_MS));
        assert!(ran_well(replica.ring()));
    });
}

#[test]
fn running_time_leaves_out_outages_once_a_module_measures_it() {
    on_a_wasm_thread(|| {
        let mut replica = Replica::new();
        let mut after = |seconds: u64| {
            replica.now_ms += seconds * 1_000;
            replica.enter(Kind::Tick(pb::Tick {}));
            replica.running_ms()
        };
        assert_eq!(after(1), NOW_MS + 1_000);
        assert_eq!(after(3_600), NOW_MS + 3_000, "an hour without an entry");
        assert_eq!(after(2), NOW_MS + 5_000);

        // Releases without this clock write the same progress, up to such a module.
        let mut machine = open(&SimDisk::default());
        let ticks = [(1, NOW_MS), (2, NOW_MS + 3_600_000)];
        let ticks = ticks.map(|(index, at)| command(index, at, Kind::Tick(pb::Tick {})));
        apply(&mut machine, &ticks).unwrap();
        assert_eq!(machine.progress().running_ms(), NOW_MS + 3_600_000);
        assert_eq!(machine.progress().outages_ms, None);
    });
}
