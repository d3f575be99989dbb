//! Finds timers that start in only some clusters: `init` runs only in a new state, and a migration
//! only in an old one.

use balsa_protocol::command as pb;
use balsa_sdk::abi::Kind;

use super::declared;
use crate::replay::has_succeeded;
use balsa_engine::state_machine::{Fork, View, sdk_rows};
use balsa_engine::storage::Txn;
use balsa_engine::wasm::{HostFault, Module};

/// No module has this name, so its state is empty.
const NEW_STATE: &str = "?";

/// The single timers that the active version does not declare.
pub(super) fn added(view: &View, new: &Module) -> Vec<String> {
    let old = view.registry().get(new.name()).and_then(|old| old.module.declaration());
    let timers = declared(new).filter(|it| it.kind() == Kind::Timer && !it.job);
    let added = timers.filter(|it| old.is_some_and(|old| old.get(&it.name).is_none()));
    added.map(|it| it.name.clone()).collect()
}

/// Whether `init` sets each of these timers. Empty if the candidate cannot begin a new state.
pub(super) fn set_by_init(
    mut fork: Fork,
    activate: &pb::Activate,
    timers: &[String],
) -> Result<Vec<bool>, HostFault> {
    let anew = pb::Activate { name: NEW_STATE.into(), expected_generation: 0, ..activate.clone() };
    if !has_succeeded(&fork.activate_untried(&anew)?) {
        return Ok(Vec::new());
    }
    are_set(&fork.view(), NEW_STATE, timers)
}

/// Warns of new timers that are set only in the `migrated` state, or only by `init`.
pub(super) fn warnings(
    migrated: &View,
    module: &str,
    timers: &[String],
    set_by_init: &[bool],
) -> Result<Vec<String>, HostFault> {
    let set_here = are_set(migrated, module, timers)?;
    let mut warnings = Vec::new();
    for (timer, is_set) in timers.iter().zip(set_here.iter().zip(set_by_init)) {
        let why = match is_set {
            (false, true) => "is not set here, since `init` runs only in a new state",
            (true, false) => "would not be set in a new cluster, where no migration runs",
            _ => continue,
        };
        warnings.push(format!(
            "the new timer `{}` {why}; a job starts by itself, and can compute its times",
            timer.escape_debug()
        ));
    }
    Ok(warnings)
}

fn are_set(view: &View, module: &str, timers: &[String]) -> Result<Vec<bool>, HostFault> {
    let txn = Txn::new(view.state().clone());
    timers.iter().map(|it| Ok(sdk_rows::row_after(&txn, module, it, &[])?.is_some())).collect()
}
