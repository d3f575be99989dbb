//! Background work that an activation need not do, because the review has read the rows.
//!
//! A module cannot tell whether the function of an index or a copy is that of the previous version.
//! So each activation checks all indexes, and begins all copies anew. If the leader has compared
//! the two versions on every entry, the state machine takes that work back.

use balsa_protocol::command as pb;
use balsa_sdk::abi::{self, Collection, Phase, Work};

use super::versions::Feature;
use super::{Fork, StateMachine, View, sdk_rows};
use crate::storage::{Txn, keys};
use crate::wasm::{HostFault, Module};

/// What the previous version has left to do on an index or a copy.
#[derive(Debug, Clone, PartialEq)]
pub enum Backlog {
    Nothing,
    /// The index serves, and is being compared with its map.
    Check(Work),
    /// The index or the copy is not complete.
    Build(Work),
}

impl Backlog {
    pub fn of(rows: &Txn, module: &str, collection: &str) -> Result<Self, HostFault> {
        let build = sdk_rows::work(rows, module, collection)?.filter(|work| !work.is_check);
        let check = sdk_rows::check(rows, module, collection)?;
        Ok(build.map(Self::Build).or(check.map(Self::Check)).unwrap_or(Self::Nothing))
    }
}

impl View {
    /// Whether an activation can have [`kept_work`](pb::Activate::kept_work).
    pub fn can_keep_work(&self) -> bool {
        self.progress.has(Feature::KeptWork)
    }
}

impl StateMachine {
    /// Corrects the work that `module` has just planned, by what the review has found.
    pub(super) fn continue_work(
        &mut self,
        activate: &pb::Activate,
        module: &Module,
    ) -> Result<(), HostFault> {
        if !self.view.can_keep_work() {
            return Ok(());
        }
        let name = activate.name.as_str();
        let before = Txn::new(self.txn.view().clone());

        let declared = |kept: &String| module.declaration()?.get(kept);
        for collection in activate.kept_work.iter().filter_map(declared) {
            // The review has not seen what `migrate` or `configure` has made of these rows.
            let is_changed = |map: &str| {
                let prefix = [&keys::state_prefix(name), map.as_bytes(), &[1]].concat();
                self.txn.has_changed_any(&prefix)
            };
            if !is_changed(&collection.name) && !is_changed(collection.source()) {
                let earlier = Backlog::of(&before, name, &collection.name)?;
                keep(&mut self.txn, name, collection, earlier)?;
            }
        }
        activate.outdated_builds.iter().try_for_each(|index| restart(&mut self.txn, name, index))
    }
}

impl Fork {
    /// Does what [`kept_work`](pb::Activate::kept_work) would have done in the activation.
    pub fn keep_work(&mut self, of: &Collection, earlier: Backlog) -> Result<(), HostFault> {
        keep(&mut self.machine.txn, self.candidate.name(), of, earlier)?;
        self.publish_unlogged()
    }

    /// The same for [`outdated_builds`](pb::Activate::outdated_builds).
    pub fn restart_build(&mut self, index: &str) -> Result<(), HostFault> {
        restart(&mut self.machine.txn, self.candidate.name(), index)?;
        self.publish_unlogged()
    }
}

/// Replaces the work that the activation has planned on a collection by the `earlier` work.
fn keep(txn: &mut Txn, module: &str, of: &Collection, earlier: Backlog) -> Result<(), HostFault> {
    let name = of.name.as_str();
    let check_name = [name, abi::CHECK].concat();
    let is_copy = !of.copy_of.is_empty();

    match (earlier, Backlog::of(txn, module, name)?) {
        (Backlog::Nothing, Backlog::Check(_)) => {
            sdk_rows::delete_work(txn, module, &check_name);
            sdk_rows::delete_work(txn, module, name);
        }
        (Backlog::Nothing, Backlog::Build(_)) if is_copy => {
            sdk_rows::delete_work(txn, module, name);
        }
        (Backlog::Check(earlier), Backlog::Check(planned)) if fill_first(&earlier, &planned) => {
            sdk_rows::set_work(txn, module, &check_name, &resumed(earlier, planned));
        }
        (Backlog::Build(earlier), Backlog::Build(planned)) if planned.can_resume => {
            sdk_rows::set_work(txn, module, name, &resumed(earlier, planned));
        }
        // The module has kept the progress itself, but could not know that it needs no check.
        (Backlog::Build(earlier), Backlog::Build(planned)) if planned.is_inherited => {
            let build = Work { is_inherited: earlier.is_inherited, ..planned };
            sdk_rows::set_work(txn, module, name, &build);
        }
        // The module has its own reason to begin anew, or its SDK cannot continue that work.
        _ => {}
    }
    Ok(())
}

/// Whether two checks have their phases in the same order. SDK 0.3.0 sweeps before it fills, and
/// gives no phase an `end`.
fn fill_first(earlier: &Work, planned: &Work) -> bool {
    planned.phase() == Phase::Fill && (earlier.phase() != Phase::Sweep || !earlier.end.is_empty())
}

/// Work that has failed is tried again at once.
fn resumed(earlier: Work, planned: Work) -> Work {
    let Work { phase, after, end, is_descending, rows, repaired, .. } = earlier;
    Work { phase, after, end, is_descending, rows, repaired, ..planned }
}

fn restart(txn: &mut Txn, module: &str, index: &str) -> Result<(), HostFault> {
    if let Some(kept) = sdk_rows::work(txn, module, index)?.filter(|work| work.is_inherited) {
        let Work { step, time_ms, progress_ms, .. } = kept;
        let phase = Phase::Sweep.into();
        let build = Work { phase, step, time_ms, progress_ms, ..Work::default() };
        sdk_rows::set_work(txn, module, index, &build);
    }
    Ok(())
}
