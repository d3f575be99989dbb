//! The engine as the rehearsal of a new version uses it, on a [fork](crate::state_machine::Fork).
//!
//! A rehearsal runs the real state machine, which does not know that it works on a copy. So the
//! modules themselves know: their calls take slots that no client's call uses, and no metric counts
//! them. Rollbacks and hotfixes are urgent, so they have slots apart from other rehearsals.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use balsa_protocol::limits::Replicated;

use super::call::{Access, Call};
use super::engine::{Engine, Slots};
use super::module::{Compiled, Module};
use super::nested::MODULES_MAX;
use crate::command::TrapClass;

/// Instances at each depth, for urgent rehearsals and again for all others.
pub(super) const SLOTS: [u32; MODULES_MAX] = [2, 1, 1, 1];

/// The most that one call of a trial gets, whatever its module declares. A trial runs beside the
/// real calls. An invariant has bounds of its own.
const TRIAL_MEMORY_BYTES: u64 = 64 * 1024 * 1024;
const TRIAL_FUEL: u64 = 2_000_000_000;
const TRIAL_WRITE_BYTES: u64 = 16 * 1024 * 1024;

/// Whether a trap of this class can be due to a trial's caps, since `limits` allow more.
pub fn exceeds_caps(limits: &Replicated, class: TrapClass) -> bool {
    match class {
        TrapClass::OutOfFuel => limits.command_fuel.max(limits.query_fuel) > TRIAL_FUEL,
        TrapClass::OutOfMemory => limits.memory_bytes > TRIAL_MEMORY_BYTES,
        TrapClass::WriteLimit => limits.command_write_bytes > TRIAL_WRITE_BYTES,
        _ => false,
    }
}

/// What one rehearsal adds to an [`Engine`].
pub(super) struct Rehearsed {
    is_urgent: bool,
    /// Set for a trial. The migrations before it have their real limits.
    is_capped: AtomicBool,
    /// The copy of the state lacks this module's bytes, so its code must stay in memory.
    pub(super) candidate: Arc<Compiled>,
}

impl Engine {
    /// The slots for calls at this depth, if they belong to a rehearsal.
    pub(super) fn rehearsal_slots(&self, depth: usize) -> Option<&Slots> {
        Some(match self.rehearsed.as_ref()?.is_urgent {
            true => &self.shared.rollbacks[depth],
            false => &self.shared.rehearsals[depth],
        })
    }

    /// Gives all further calls of this rehearsal the caps of a trial.
    pub(crate) fn cap_calls(&self) {
        self.rehearsed.iter().for_each(|it| it.is_capped.store(true, Ordering::Relaxed));
    }

    /// Lowers the limits of `call`, if it belongs to a trial.
    pub(super) fn cap(&self, call: &mut Call) {
        let is_capped = |rehearsed: &Arc<Rehearsed>| rehearsed.is_capped.load(Ordering::Relaxed);
        if self.rehearsed.as_ref().is_some_and(is_capped) && call.pace.is_none() {
            call.fuel = call.fuel.min(TRIAL_FUEL);
            call.memory_bytes = call.memory_bytes.min(TRIAL_MEMORY_BYTES);
            if let Access::Write { bytes_max, .. } = &mut call.access {
                *bytes_max = TRIAL_WRITE_BYTES.min(*bytes_max);
            }
        }
    }

    /// Whether its calls work on a copy of the state, and must leave no trace.
    pub(crate) fn rehearses(&self) -> bool {
        self.rehearsed.is_some()
    }
}

impl Module {
    /// The engine for a rehearsal of this module.
    pub(crate) fn rehearsal_engine(&self, is_urgent: bool) -> Engine {
        let candidate = self.compiled.clone();
        let rehearsed = Rehearsed { is_urgent, is_capped: AtomicBool::new(false), candidate };
        Engine { rehearsed: Some(Arc::new(rehearsed)), ..self.engine.clone() }
    }

    /// The same code, as a part of the rehearsal that has this engine.
    pub(crate) fn in_rehearsal(&self, engine: &Engine) -> Self {
        let mut module = self.clone();
        module.engine.rehearsed.clone_from(&engine.rehearsed);
        module
    }
}
