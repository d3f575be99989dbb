//! The engine as a [rehearsal](crate::rehearsal) uses it.
//!
//! A rehearsal runs the real state machine, which does not know that it works on a copy. So the
//! modules themselves know: their calls take slots that no client's call uses, and no metric counts
//! them. Rollbacks have slots apart from other rehearsals, since a rollback is urgent.

use std::sync::Arc;

use super::engine::{Engine, Slots};
use super::module::{Compiled, Module};
use super::nested::MODULES_MAX;

/// Instances at each depth, for rollbacks and again for all other rehearsals.
pub(super) const SLOTS: [u32; MODULES_MAX] = [2, 1, 1, 1];

/// What one rehearsal adds to an [`Engine`].
pub(super) struct Rehearsed {
    is_rollback: bool,
    /// The copy of the state lacks this module's bytes, so its code must stay in memory.
    pub(super) candidate: Arc<Compiled>,
}

impl Engine {
    /// The slots for calls at this depth, if they belong to a rehearsal.
    pub(super) fn rehearsal_slots(&self, depth: usize) -> Option<&Slots> {
        Some(match self.rehearsed.as_ref()?.is_rollback {
            true => &self.shared.rollbacks[depth],
            false => &self.shared.rehearsals[depth],
        })
    }

    /// Whether its calls work on a copy of the state, and must leave no trace.
    pub(crate) fn rehearses(&self) -> bool {
        self.rehearsed.is_some()
    }
}

impl Module {
    /// The engine for a rehearsal of this module.
    pub(crate) fn rehearsal_engine(&self, is_rollback: bool) -> Engine {
        let rehearsed = Rehearsed { is_rollback, candidate: self.compiled.clone() };
        Engine { shared: self.engine.shared.clone(), rehearsed: Some(Arc::new(rehearsed)) }
    }

    /// The same code, as a part of the rehearsal that has this engine.
    pub(crate) fn in_rehearsal(&self, engine: &Engine) -> Self {
        let mut module = self.clone();
        module.engine.rehearsed.clone_from(&engine.rehearsed);
        module
    }
}
