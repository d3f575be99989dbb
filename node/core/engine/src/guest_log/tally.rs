//! What a rehearsal keeps of its calls, in place of a log.

use crate::command::{Outcome, TrapClass};
use crate::wasm::{CallResult, Export};

/// What a row takes in memory besides its key and value.
const ROW_BYTES: u64 = 64;

/// The calls since the tally was last taken.
#[derive(Debug, Default)]
pub struct Tally {
    /// Steps of a backfill, including one that has failed.
    pub steps: u64,
    /// Of all calls.
    pub fuel: u64,
    /// The memory of all writes, also if they have replaced each other.
    pub written_bytes: u64,
    /// The message of the last call, if that has panicked. A reply has it only with the backtrace.
    pub panic: Option<String>,
    /// The first trap.
    pub trap: Option<TrapClass>,
}

impl Tally {
    pub(super) fn add(&mut self, result: &CallResult) {
        // Its caller counts the fuel and the bytes, and inherits the panic.
        if result.is_callee {
            return;
        }
        self.steps += u64::from(result.export == Export::Backfill);
        self.fuel = self.fuel.saturating_add(result.fuel_used);
        self.written_bytes += result.written.bytes + ROW_BYTES * result.written.count;
        self.panic.clone_from(&result.panic);
        if let Outcome::Trap(class) = result.outcome {
            self.trap.get_or_insert(class);
        }
    }
}
