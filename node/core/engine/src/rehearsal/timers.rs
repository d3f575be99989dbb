//! Finds timers that start in only some clusters: `init` runs only in a new state, and a migration
//! only in an old one.

use balsa_sdk::abi::Kind;

use super::{Rehearsal, declared};
use crate::state_machine::{View, sdk_rows};
use crate::wasm::{HostFault, Module};

/// No module has this name, so its state is empty.
const NEW_STATE: &str = "?";

/// The single timers that the active version does not declare.
pub(super) fn added(view: &View, new: &Module) -> Vec<String> {
    let old = view.registry().get(new.name()).and_then(|old| old.module.declaration());
    let timers = declared(new).filter(|it| it.kind() == Kind::Timer && !it.job);
    let added = timers.filter(|it| old.is_some_and(|old| old.get(&it.name).is_none()));
    added.map(|it| it.name.clone()).collect()
}

impl Rehearsal {
    /// At the end: warns of new timers that are set only here, or only in a new state.
    pub(super) fn compare_new_timers(&mut self) -> Result<(), HostFault> {
        let migrated = std::mem::replace(&mut self.state, NEW_STATE.into());
        if self.new_timers.is_empty() || self.activate(None)?.is_err() {
            return Ok(());
        }

        for timer in &self.new_timers {
            let time = |state| sdk_rows::row_after(&self.rows.txn, state, timer, &[]);
            let why = match (time(&migrated)?, time(NEW_STATE)?) {
                (None, Some(_)) => "is not set here, since `init` runs only in a new state",
                (Some(_), None) => "would not be set in a new cluster, where no migration runs",
                _ => continue,
            };
            self.findings.warnings.push(format!(
                "the new timer `{}` {why}; a job starts by itself, and can compute its times",
                timer.escape_debug()
            ));
        }
        Ok(())
    }
}
