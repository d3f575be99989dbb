//! The last trial of each module that this node has run. Its details are data of users, so they are
//! only in this node's memory.

use std::collections::BTreeMap;

use balsa_engine::state_machine::Registry;
use balsa_protocol::admin::{ModuleTrialResponse, TrialDetail};
use balsa_protocol::command::Activation;
use parking_lot::Mutex;

/// By name of the module.
#[derive(Default)]
pub(crate) struct LastTrials(Mutex<BTreeMap<String, ModuleTrialResponse>>);

impl LastTrials {
    /// Keeps the details of a trial before its decision is logged, since other nodes can show the
    /// decision before this one knows it. `undecided` has only the name, the hash and the trial.
    pub(crate) fn keep(&self, undecided: Activation, details: Vec<TrialDetail>, known: &Registry) {
        let mut all = self.0.lock();
        all.retain(|name, _| known.row(name).is_some());

        let name = undecided.name.clone();
        let activation = Some(undecided);
        all.insert(name, ModuleTrialResponse { activation, details, ..Default::default() });
    }

    /// Empty if this node has run none since its start.
    pub(crate) fn of(&self, name: &str) -> ModuleTrialResponse {
        self.0.lock().get(name).cloned().unwrap_or_default()
    }
}

/// Whether what a node has kept is about the trial in `row`.
pub(crate) fn is_about(kept: &ModuleTrialResponse, row: &Activation) -> bool {
    kept.activation.as_ref().is_some_and(|it| it.hash == row.hash && it.trial == row.trial)
}
