//! Comparisons of real modules, with and without a state.

#![allow(clippy::unwrap_used)]

mod fuzz;
mod needs;
mod objections;
mod succession;
mod takeovers;

use balsa_engine::command::Outcome;
use balsa_engine::state_machine::StateMachine;
use balsa_engine::testing::harness::{apply, command, open, outcome};
use balsa_engine::testing::sim_disk::SimDisk;
use balsa_engine::testing::{Tape, install};
use balsa_protocol::command::command::Kind;

/// A state machine without modules.
struct Replica {
    machine: StateMachine,
}

impl Replica {
    fn new() -> Self {
        Self { machine: open(&SimDisk::default()) }
    }

    fn enter(&mut self, kind: Kind) -> Outcome {
        let entry = command(self.machine.progress().index() + 1, 1_000_000, kind);
        outcome(&apply(&mut self.machine, &[entry]).unwrap()[0])
    }

    /// Activates a tape in place of the one before.
    fn install(&mut self, tape: &Tape<'_>) {
        let generation = self.machine.reader().registry().row("tape").map_or(0, |it| it.generation);
        for kind in install("tape", &tape.wasm(), generation) {
            assert!(matches!(self.enter(kind), Outcome::Ok(_)));
        }
    }
}
