//! What the log does not say about changes of modules.

use std::collections::{BTreeMap, BTreeSet};

use balsa_engine::state_machine::View;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::{Stage, admin, command as pb};
use balsa_review::compare::Services;
use bytes::Bytes;
use parking_lot::Mutex;

use super::takeover::Kept;
use crate::desired::urls;

/// A change under way.
pub(super) struct Running {
    pub(super) status: admin::Change,
    /// Why its file cannot be fetched, or does not fit other modules.
    pub(super) problem: Option<String>,
    is_rollback: bool,
    /// For a push: whether a later push has other code.
    is_superseded: bool,
}

/// A push that has come while an entry of the files was undecided.
struct Overtaking {
    spec_hash: Bytes,
    code: ModuleHash,
}

/// All terms share these notes: a change can outlast its own term, and an excuse holds when this
/// node wins again.
#[derive(Default)]
pub(in crate::leader) struct Notes {
    pub(super) running: Mutex<BTreeMap<u64, Running>>,
    /// By name of a module: the last decision that records files. A retry deletes it in the state.
    pub(super) fetched: Mutex<BTreeMap<String, pb::Decided>>,
    /// Why changes for the files failed at the last attempt, by name of the module.
    pub(super) failures: Mutex<BTreeMap<String, String>>,
    /// By name of a module: the entry of the files that an operator has retried, and the nodes that
    /// its change does not wait for.
    excused: Mutex<BTreeMap<String, (Bytes, Vec<String>)>>,
    /// The refused entries of the files that this process has checked, by their hashes.
    pub(super) checked: Mutex<BTreeSet<Bytes>>,
    /// The services of entries of the files, by their hashes. `None`: the file is not a module.
    pub(super) claims: Mutex<BTreeMap<Bytes, Option<Services>>>,
    /// By name of a module.
    overtaking: Mutex<BTreeMap<String, Overtaking>>,
    /// The removed modules that wait for a successor.
    pub(super) kept: Mutex<Vec<Kept>>,
}

impl Running {
    fn is_push_of(&self, name: &str) -> bool {
        self.status.name == name && self.status.source() == pb::Source::Push && !self.is_rollback
    }
}

impl Notes {
    /// Shows a change in `status`, until it is dropped; returns its number there.
    pub(super) fn show(
        &self,
        hash: ModuleHash,
        name: &str,
        source: pb::Source,
        wanted_by: &str,
    ) -> u64 {
        let status = admin::Change {
            name: name.to_owned(),
            hash: hash.0.to_vec().into(),
            wanted_by: wanted_by.to_owned(),
            source: source.into(),
            stage: "beginning".to_owned(),
            stage_kind: admin::StageKind::Other.into(),
            since_ms: balsa_engine::clock::wall_clock_ms(),
        };
        let mut running = self.running.lock();
        let number = running.last_key_value().map_or(0, |(last, _)| last + 1);
        running.insert(
            number,
            Running { status, problem: None, is_rollback: false, is_superseded: false },
        );
        number
    }

    /// Whether this is a new stage of the change.
    pub(super) fn set_stage(&self, number: u64, stage: &Stage) -> bool {
        let mut running = self.running.lock();
        let Some(Running { status: change, .. }) = running.get_mut(&number) else { return false };
        let is_new = change.stage != stage.text;
        change.stage.clone_from(&stage.text);
        change.set_stage_kind(stage.kind);
        is_new
    }

    pub(super) fn set_rollback(&self, number: u64) {
        self.running.lock().entry(number).and_modify(|change| change.is_rollback = true);
    }

    pub(super) fn set_problem(&self, number: u64, problem: Option<String>) {
        self.running.lock().entry(number).and_modify(|change| change.problem = problem);
    }

    /// Notes the name of a pushed module, which is known once its code has loaded. Of two pushes of
    /// other code, the later one counts.
    pub(super) fn set_name(&self, number: u64, name: &str) {
        let mut running = self.running.lock();
        running.entry(number).and_modify(|change| name.clone_into(&mut change.status.name));

        let mut pushes: Vec<_> =
            running.values_mut().filter(|change| change.is_push_of(name)).collect();
        let Some((last, earlier)) = pushes.split_last_mut() else { return };
        for push in earlier {
            push.is_superseded |= push.status.hash != last.status.hash;
        }
    }

    pub(super) fn name_of(&self, number: u64) -> Option<String> {
        self.running.lock().get(&number).map(|change| change.status.name.clone())
    }

    pub(super) fn is_superseded(&self, number: u64) -> bool {
        self.running.lock().get(&number).is_some_and(|change| change.is_superseded)
    }

    /// Whether a change for the files, or a rollback, of this module is under way. A push does not
    /// count: new settings need not wait for it.
    pub(super) fn is_changing(&self, name: &str) -> bool {
        self.running
            .lock()
            .values()
            .any(|change| change.status.name == name && !change.is_push_of(name))
    }

    pub(super) fn is_pushed(&self, name: &str) -> bool {
        self.running.lock().values().any(|change| change.is_push_of(name))
    }

    /// Notes that the file of a change was fetched.
    pub(super) fn set_code(&self, number: u64, hash: ModuleHash) {
        self.running.lock().entry(number).and_modify(|change| {
            change.problem = None;
            change.status.hash = hash.0.to_vec().into();
        });
    }

    /// Notes that a push is about to activate `code`, before this entry of the files is decided.
    pub(super) fn overtake(&self, spec: &admin::ModuleSpec, code: ModuleHash) {
        let push = Overtaking { spec_hash: spec.spec_hash.clone(), code };
        self.overtaking.lock().insert(spec.name.clone(), push);
    }

    /// Whether such an entry of this module is still undecided.
    pub(super) fn is_overtaking(&self, name: &str) -> bool {
        self.overtaking.lock().contains_key(name)
    }

    /// Whether such a push has succeeded.
    pub(super) fn is_overtaken(&self, spec: &admin::ModuleSpec, view: &View) -> bool {
        let active = view.registry().get(&spec.name).map(|active| active.module.hash());
        let is_active =
            |push: &Overtaking| push.spec_hash == spec.spec_hash && active == Some(push.code);
        self.overtaking.lock().get(&spec.name).is_some_and(is_active)
    }

    pub(super) fn remember_fetched(&self, decided: &BTreeMap<String, pb::Decided>) {
        let with_files = decided.iter().filter(|(_, last)| urls::fetched(last).next().is_some());
        self.fetched.lock().extend(with_files.map(|(name, last)| (name.clone(), last.clone())));
    }

    /// Logs each new reason why a change for the files failed.
    pub(super) fn log_failure(&self, name: &str, why: String) {
        let mut failures = self.failures.lock();
        if failures.get(name) != Some(&why) {
            tracing::warn!(module = name, "the change failed, and is retried: {why}");
            failures.insert(name.to_owned(), why);
        }
    }

    /// Removes the notes about a change that was decided.
    pub(super) fn forget(&self, name: &str) {
        self.failures.lock().remove(name);
        self.excused.lock().remove(name);
        self.overtaking.lock().remove(name);
    }

    /// Lets the change to this entry of the files go on without these nodes.
    pub(super) fn excuse(&self, spec: &admin::ModuleSpec, nodes: &[String]) {
        self.excused.lock().insert(spec.name.clone(), (spec.spec_hash.clone(), nodes.to_vec()));
        self.overtaking.lock().remove(&spec.name);
    }

    /// Whether an operator has asked to decide this entry of the files again.
    pub(super) fn is_retried(&self, spec: &admin::ModuleSpec) -> bool {
        self.excused.lock().get(&spec.name).is_some_and(|(hash, _)| *hash == spec.spec_hash)
    }

    /// Whether a rollback of this module is under way.
    pub(super) fn is_rolled_back(&self, name: &str) -> bool {
        self.running.lock().values().any(|change| change.is_rollback && change.status.name == name)
    }

    pub(super) fn excused(&self, spec: &admin::ModuleSpec) -> Vec<String> {
        let excused = self.excused.lock();
        let nodes = excused.get(&spec.name).filter(|(spec_hash, _)| *spec_hash == spec.spec_hash);
        nodes.map(|(_, nodes)| nodes.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(spec_hash: &'static str) -> admin::ModuleSpec {
        let spec_hash = spec_hash.as_bytes().into();
        admin::ModuleSpec { name: "ledger".into(), spec_hash, ..admin::ModuleSpec::default() }
    }

    #[test]
    fn a_node_is_excused_for_one_change_to_one_entry_of_the_files() {
        let (notes, nodes) = (Notes::default(), ["balsa-2".to_owned()]);
        notes.excuse(&spec("v1"), &nodes);
        assert_eq!(notes.excused(&spec("v1")), nodes);
        assert!(notes.excused(&spec("v2")).is_empty());
        notes.log_failure("ledger", "no node has the module's file".into());
        notes.forget("ledger");
        assert!(notes.excused(&spec("v1")).is_empty(), "the files may list it again");
        assert!(notes.failures.lock().is_empty(), "the next failure is logged");
    }
}
