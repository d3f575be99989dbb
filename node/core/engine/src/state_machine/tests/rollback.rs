//! The code that is kept for a rollback.

use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::UPLOAD_EXPIRES_MS;

use super::super::StateMachine;
use crate::command::Outcome;
use crate::state_machine::versions::Feature;
use crate::storage::keys::Key;
use crate::testing::harness::{apply, command, open, outcome, transfer};
use crate::testing::sim_disk::SimDisk;
use crate::testing::{Tape, on_a_wasm_thread, uploads};

struct Log(StateMachine);

impl Log {
    fn of_version(apply_version: u32) -> Self {
        let mut log = Self(open(&SimDisk::default()));
        log.enter(Kind::UseVersion(pb::UseVersion { apply_version }));
        log
    }

    fn new() -> Self {
        Self::of_version(Feature::Rollback.since())
    }

    fn enter_at(&mut self, time_ms: u64, kind: Kind) -> bool {
        let entry = command(self.0.progress().index() + 1, time_ms, kind);
        matches!(outcome(&apply(&mut self.0, &[entry]).unwrap()[0]), Outcome::Ok(_))
    }

    fn enter(&mut self, kind: Kind) -> bool {
        self.enter_at(1, kind)
    }

    fn generation(&self, name: &str) -> u64 {
        self.0.reader().registry().row(name).map_or(0, |row| row.generation)
    }

    /// Without an upload.
    fn activate(&mut self, name: &str, tape: &Tape<'_>, command_fuel: Option<u64>) -> bool {
        self.enter(Kind::Activate(pb::Activate {
            name: name.into(),
            expected_generation: self.generation(name),
            hash: ModuleHash::of(&tape.wasm()).0.to_vec().into(),
            limits: Some(pb::ModuleLimits { command_fuel, ..pb::ModuleLimits::default() }),
            ..pb::Activate::default()
        }))
    }

    fn install(&mut self, name: &str, tape: &Tape<'_>) -> bool {
        uploads(&tape.wasm()).all(|part| self.enter(part)) && self.activate(name, tape, None)
    }

    fn stop(&mut self, name: &str) {
        let (name, expected_generation) = (name.into(), self.generation(name));
        let stop = pb::Deactivate { name, expected_generation, ..pb::Deactivate::default() };
        assert!(self.enter(Kind::Deactivate(stop)));
    }

    fn delete(&mut self, name: &str) {
        self.stop(name);
        assert!(self.enter(Kind::Drop(pb::Drop { name: name.into(), ..pb::Drop::default() })));
    }

    /// Which of [`tapes`] have their code in the state.
    fn stored(&self) -> [bool; 3] {
        let view = self.0.reader().view();
        tapes().map(|tape| {
            let hash = ModuleHash::of(&tape.wasm());
            let part = view.state().get(&Key::Wasm { hash, part: 0 }.encode()).unwrap();
            assert_eq!(view.wasm(hash).unwrap().is_some(), part.is_some());
            part.is_some()
        })
    }

    /// The previous version of `tape`, or why there is none.
    fn previous(&self) -> String {
        self.0.reader().view().previous("tape").unwrap().map_or_else(|why| why, |it| it.version)
    }
}

fn tapes() -> [Tape<'static>; 3] {
    ["0.1.0", "0.2.0", "0.3.0"].map(|version| Tape { version, ..Tape::default() })
}

#[test]
fn the_code_before_the_active_one_is_kept_until_the_module_is_dropped() {
    on_a_wasm_thread(|| {
        let (mut log, [one, two, three]) = (Log::new(), tapes());
        assert!(log.previous().starts_with("no module is called \"tape\""));
        assert!(log.install("tape", &one) && log.activate("tape", &one, Some(1 << 20)));
        assert_eq!(log.previous(), "tape 0.1.0 has no previous version");
        assert!(log.install("tape", &two) && log.install("tape", &three));
        assert_eq!((&*log.previous(), log.stored()), ("0.2.0", [false, true, true]));

        // None of these changes it: other limits, a refusal, a stop, an upload, a snapshot.
        assert!(log.activate("tape", &three, Some(1 << 20)));
        assert!(!log.install("tape", &Tape { migrate: "refuse", ..one }));
        log.stop("tape");
        assert!(log.previous().starts_with("tape is stopped"));
        assert!(log.activate("tape", &three, None));
        assert!(uploads(&two.wasm()).all(|part| log.enter(part)));
        assert!(log.enter_at(2 * UPLOAD_EXPIRES_MS, Kind::Tick(pb::Tick {})));
        let mut other = open(&SimDisk::default());
        transfer(&log.0, &mut other, 1 << 16).unwrap();
        log.0 = other;
        assert_eq!((&*log.previous(), log.stored()), ("0.2.0", [false, true, true]));

        assert!(log.activate("tape", &two, None));
        assert_eq!((&*log.previous(), log.stored()), ("0.3.0", [false, true, true]));
        log.delete("tape");
        assert_eq!(log.stored(), [false; 3]);
        assert!(log.install("tape", &one));
        assert_eq!(log.previous(), "tape 0.1.0 has no previous version");
    });
}

#[test]
fn code_stays_while_any_module_keeps_it() {
    on_a_wasm_thread(|| {
        let (mut log, [one, two, three]) = (Log::new(), tapes());
        assert!(log.install("tape", &one) && log.install("tape", &two));
        log.stop("tape");
        assert!(log.activate("other", &one, None));
        log.delete("other");
        assert_eq!(log.stored(), [true, true, false]);
        assert!(log.activate("other", &one, None) && log.install("other", &three));
        log.delete("tape");
        assert_eq!(log.stored(), [true, false, true]);
    });
}

#[test]
fn earlier_apply_versions_delete_the_code_that_they_replace() {
    on_a_wasm_thread(|| {
        let (mut log, [one, two, _]) = (Log::of_version(Feature::Rollback.since() - 1), tapes());
        assert!(log.install("tape", &one) && log.install("tape", &two));
        assert_eq!(log.stored(), [false, true, false]);
        log.enter(Kind::UseVersion(pb::UseVersion { apply_version: Feature::Rollback.since() }));
        assert!(log.activate("tape", &two, Some(1 << 20)));
        let why = log.previous();
        assert!(why.starts_with("the code of tape 0.1.0 ("), "{why}");
        assert!(why.ends_with("an earlier release has replaced it; push its file"), "{why}");
    });
}
