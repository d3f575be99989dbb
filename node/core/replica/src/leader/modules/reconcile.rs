//! The leader reconciles modules, limits and the policy: once a second, it acts on the difference
//! between the desired state and the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use balsa_engine::command::LATE_RETRIES_APPLY_VERSION;
use balsa_engine::state_machine::{View, clamp};
use balsa_engine::wasm::{Engine, Module, embedded};
use balsa_protocol::admin::{DesiredState, ModuleSpec};
use balsa_protocol::command as pb;
use balsa_protocol::command::Decided;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::limits::Replicated;
use balsa_protocol::peer::FetchRequest;
use balsa_protocol::peer::peer_client::PeerClient;
use bytes::Bytes;

use super::Modules;
use super::change::{Change, Undecided};
use super::settled::{self, Past};
use crate::desired::{self, urls};
use crate::leader::SEND_TIMEOUT;
use crate::service::{Result, ServiceError};

/// A difference between the desired state and the log.
#[derive(Debug, Clone, PartialEq)]
enum Step {
    Activate(Box<ModuleSpec>),
    /// The module is not in the files any more.
    Stop(String),
}

/// Whether the log has no decision about this entry of the files.
pub(super) fn is_undecided(spec: &ModuleSpec, decided: &BTreeMap<String, Decided>) -> bool {
    decided.get(&spec.name).is_none_or(|last| !last.spec_hash.starts_with(&spec.spec_hash))
}

/// The row of the history in which a leader's check has refused this entry of the files. A module's
/// own refusal does not count, since it is the same in all releases.
pub(super) fn refusal_by_check(
    spec: &ModuleSpec,
    decided: &BTreeMap<String, Decided>,
    view: &View,
) -> Option<pb::Activation> {
    let last = decided.get(&spec.name).filter(|it| it.refused && !is_undecided(spec, decided))?;
    let history = view.history(Some(&spec.name)).ok()?;
    let row = history.into_iter().find(|row| row.index == last.index)?;
    let Some(Outcome::Refused(refused)) = &row.outcome else { return None };
    let is_by_check = !refused.reason.is_empty() || row.version.is_empty();
    (is_by_check && !balsa_review::is_by_rehearsal(refused)).then_some(row)
}

/// The differences between the `desired` modules and the log, in order of their names.
///
/// Each entry of the files is decided once: it is activated or refused. So a module that an
/// operator has pushed since stays, and a name that was never in the files is not touched.
fn steps(desired: &DesiredState, decided: &BTreeMap<String, Decided>) -> Vec<Step> {
    let open = desired.modules.iter().filter(|spec| is_undecided(spec, decided));
    let activate = open.cloned().map(Box::new).map(Step::Activate);
    let stop = desired::removed(desired, decided).into_iter().map(Step::Stop);
    stop.chain(activate).collect()
}

/// The limits of the files, without those that the apply version in use lacks.
fn known_limits(mut limits: pb::Limits, view: &View) -> Replicated {
    if view.progress().apply_version() < LATE_RETRIES_APPLY_VERSION {
        (limits.opaque_keys_min_ms, limits.opaque_keys_bytes) = (0, 0);
    }
    clamp(limits.into())
}

impl Modules {
    /// Brings modules, limits and the policy to the desired state.
    pub(crate) async fn reconcile_modules(self: &Arc<Self>) {
        // The previous leader may have logged a decision that is not applied here yet.
        if let Err(error) = self.quorum.read_index().await {
            return tracing::debug!(%error, "the decisions in the log are not known here yet");
        }
        // Before the policy is compared, so that no module starts under an older one.
        let desired = self.agreement.agreed_state();
        if let Err(error) = self.reconcile_settings().await {
            return tracing::debug!(%error, "the policy or the limits were not logged");
        }
        let Some(desired) = desired.filter(|_| !self.rules.must_close()) else { return };
        let view = self.applied.view();
        let decided = match view.decisions() {
            Ok(decided) => decided,
            Err(fault) => return self.fatal.raise(fault),
        };
        self.notes.remember_fetched(&decided);
        let kept = match self.find_kept(&desired, &decided, &view).await {
            Ok(kept) => kept,
            Err(error) => return tracing::warn!(%error, "the services of a module are not known"),
        };
        let known = std::mem::replace(&mut *self.notes.kept.lock(), kept.clone());
        for spec in &desired.modules {
            // It may have been refused only because the files still had its predecessor.
            if kept.iter().any(|it| it.successor == spec.name && !known.contains(it)) {
                self.notes.checked.lock().remove(&spec.spec_hash);
            }
            // A file that was rejected must not replace what an operator has pushed since.
            let generation = view.registry().row(&spec.name).map_or(0, |row| row.generation);
            if let Some(refusal) = refusal_by_check(spec, &decided, &view)
                && refusal.index > generation
                && self.notes.checked.lock().insert(spec.spec_hash.clone())
            {
                let check = self.change_from_files(spec.clone()).check_again(refusal);
                self.fatal.spawn("change_module", check);
            }
        }
        // An operator has asked for the file's code in place of a pushed one.
        let is_retried = |spec: &&ModuleSpec| {
            let is_accepted = decided.get(&spec.name).is_some_and(|last| !last.refused);
            is_accepted && !is_undecided(spec, &decided) && self.notes.is_retried(spec)
        };
        let retried = desired.modules.iter().filter(is_retried).cloned().map(Box::new);
        for step in steps(&desired, &decided).into_iter().chain(retried.map(Step::Activate)) {
            let done = match step {
                Step::Stop(name) if kept.iter().any(|it| it.name == name) => Ok(()),
                Step::Stop(name) => self.stop_module(&name, &view).await,
                Step::Activate(spec) => {
                    // The task of an older entry ends by itself.
                    if !self.notes.is_changing(&spec.name) {
                        let change = self.change_from_files(*spec).conduct_for_files();
                        self.fatal.spawn("change_module", change);
                    }
                    Ok(())
                }
            };
            if let Err(error) = done {
                return tracing::debug!(%error, "a step towards the desired state was not logged");
            }
        }
    }

    /// The policy and the limits need no agreement on modules. They come first, since new modules
    /// and their migrations run under them.
    async fn reconcile_settings(&self) -> Result<(), Undecided> {
        let _changing = self.policy_lock.lock().await;
        let (view, (states, voters)) = (self.applied.view(), self.agreement.desired_states());
        let policy =
            self.rules.wanted_policy(view.policy().pb()).filter(|new| new != view.policy().pb());
        let was_fixed = view.progress().has_fixed_keys;
        let limits = desired::agreed_limits(states.values(), voters)
            .map(|(new, is_fixed)| (known_limits(new, &view), is_fixed.unwrap_or(was_fixed)))
            .filter(|new| *new != (*view.limits(), was_fixed));
        drop(view);
        if let Some(policy) = policy {
            self.set_policy(policy).await?;
        }
        if let Some((limits, has_fixed_keys)) = limits {
            self.set_limits(limits, has_fixed_keys).await?;
        }
        Ok(())
    }

    /// Closes the cluster, and keeps its rules.
    pub(in crate::leader) async fn close_policy(&self) -> Result<(), Undecided> {
        let _changing = self.policy_lock.lock().await;
        self.quorum.read_index().await?;
        let in_force = self.applied.reader().policy();
        self.set_policy(pb::Policy { closed: true, ..in_force.pb().clone() }).await
    }

    async fn set_limits(&self, limits: Replicated, has_fixed_keys: bool) -> Result<(), Undecided> {
        let set = pb::SetLimits { limits: Some(limits.into()), has_fixed_keys };
        let (index, _) = self.log_change(Kind::SetLimits(set)).await?;
        tracing::info!(index, ?limits, "the limits have changed");
        Ok(())
    }

    async fn set_policy(&self, policy: pb::Policy) -> Result<(), Undecided> {
        let (tokens, rules, targets) =
            (policy.tokens.len(), policy.rules.len(), policy.targets.len());
        let closed = policy.closed;
        let set = pb::SetPolicy { policy: Some(policy) };
        let (index, _) = self.log_change(Kind::SetPolicy(set)).await?;
        tracing::info!(
            target: "balsa::audit", index, tokens, rules, targets, closed, "access rules changed"
        );
        Ok(())
    }

    pub(super) async fn stop_module(&self, name: &str, view: &View) -> Result<(), Undecided> {
        let stop = pb::Deactivate {
            name: name.to_owned(),
            expected_generation: view.registry().row(name).map_or(0, |row| row.generation),
            proposed_by: self
                .supporters(|state| !state.modules.iter().any(|spec| spec.name == name)),
            source: pb::Source::Files.into(),
        };
        let (index, _) = self.log_change(Kind::Deactivate(stop)).await?;
        tracing::info!(
            module = name,
            index,
            "stopped, since it is not in the files any more; its state is kept"
        );
        Ok(())
    }

    fn change_from_files(self: &Arc<Self>, spec: ModuleSpec) -> Change {
        let hash = ModuleHash::try_from(&spec.hash[..]);
        let hash = hash.unwrap_or_else(|_| ModuleHash::of(embedded::KVSTORE));
        let wanted_by = self.supporters(|state| state.modules.contains(&spec));
        let is_first = !self.applied.has_module();
        let source = if is_first { pb::Source::Genesis } else { pb::Source::Files };
        Change {
            modules: self.clone(),
            number: self.notes.show(hash, &spec.name, source, &wanted_by),
            decides: spec.spec_hash.clone(),
            spec,
            hash,
            wasm: Bytes::new(),
            keeps_code: false,
            source,
            wanted_by,
            operator: None,
            is_overruled: false,
        }
    }

    fn past(&self, name: &str) -> Result<Past> {
        let view = self.applied.view();
        let history = view.history(Some(name))?;
        // A retry deletes a refused decision. What this node remembers may be of an earlier term.
        let deleted = self.notes.fetched.lock().get(name).cloned().filter(|last| {
            let mut later = history.iter().filter(|row| row.index > last.index);
            last.refused && !later.any(settled::is_of_file)
        });
        let last = view.decisions()?.remove(name).or(deleted);
        Ok(Past { row: view.registry().row(name).cloned().unwrap_or_default(), last, history })
    }

    /// The bytes of a desired module, from the files of this node or of another one.
    async fn find_file(&self, spec: &ModuleSpec, hash: ModuleHash) -> Option<Bytes> {
        if spec.hash.is_empty() {
            return Some(Bytes::from_static(embedded::KVSTORE));
        }
        if let Some(wasm) = self.files.get().bytes(hash) {
            return Some(wasm);
        }
        let peers = self.cluster.peers();
        for (id, member) in self.cluster.others() {
            let request = FetchRequest { hash: spec.hash.clone(), sha256: Bytes::new() };
            let addr = &member.peer_addr;
            let file = peers.call(id, addr, SEND_TIMEOUT, request, PeerClient::fetch).await;
            let file = file.ok().filter(|file| ModuleHash::of(&file.wasm) == hash);
            if let Some(file) = file {
                return Some(file.wasm);
            }
        }
        None
    }

    /// The voters with such a desired state, for the history.
    fn supporters(&self, agrees: impl Fn(&DesiredState) -> bool) -> String {
        let (states, voters) = self.agreement.desired_states();
        let names: Vec<_> = states
            .iter()
            .filter(|(_, state)| agrees(state))
            .map(|(name, _)| name.as_str())
            .collect();
        format!("files of {} ({} of {voters} voters)", names.join(", "), names.len())
    }
}

impl Change {
    async fn find_code(&mut self) -> Result<(), Undecided> {
        if !self.spec.sha256.is_empty() {
            return self.fetch().await;
        }
        let missing = || ServiceError::Module("no node has the module's file".into());
        self.wasm = self.modules.find_file(&self.spec, self.hash).await.ok_or_else(missing)?;
        Ok(())
    }

    /// Has a refused entry decided again if this release accepts its module: during an upgrade, a
    /// file can change before the leader is restarted.
    async fn check_again(mut self, refusal: pb::Activation) {
        let tried = async {
            self.find_code().await?;
            let (wasm, name) = (self.wasm.clone(), self.spec.name.clone());
            let load = move |engine: &Engine| Module::load_new(engine, &wasm);
            let Ok(module) = self.modules.checks.compiler().compile(load).await else {
                return Ok(());
            };
            let did_not_load = refusal.version.is_empty();
            if did_not_load || self.fits_any_rows(&module).await? {
                tracing::info!(module = name, "trying again: this release can run it");
                self.modules.log_change(Kind::Retry(pb::Retry { name })).await?;
            }
            Ok::<_, Undecided>(())
        };
        if let Err(error) = tried.await {
            tracing::debug!(%error, "the retry of a module was not logged");
            self.modules.notes.checked.lock().remove(&self.spec.spec_hash);
        }
    }

    /// Takes the code of the entry's file if that is new, and else keeps the active code.
    async fn choose_code(&mut self) -> Result<(), Undecided> {
        let past = self.modules.past(&self.spec.name)?;
        let active =
            self.modules.applied.view().registry().get(&self.spec.name).map(|it| it.module.hash());
        // After a retry of an accepted entry, the file's code replaces a pushed one.
        let is_accepted = past
            .last
            .as_ref()
            .is_some_and(|last| !last.refused && last.spec_hash.starts_with(&self.spec.spec_hash));
        let is_forced = is_accepted && self.modules.notes.is_retried(&self.spec);
        let is_settled = |spec: &ModuleSpec, file| {
            active.is_some() && !is_forced && past.settled(spec, file) == Some(file)
        };
        if !self.spec.sha256.is_empty() {
            let last = past.last.clone().unwrap_or_default();
            match urls::code_of(&self.spec, &last).filter(|file| is_settled(&self.spec, *file)) {
                Some(file) => {
                    self.hash = file;
                    self.decides = urls::decides(&self.spec, settled::downloads(&last));
                }
                None => self.fetch().await?,
            }
        } else if !is_settled(&self.spec, self.hash) {
            self.find_code().await?;
        }
        let settled = past.settled(&self.spec, self.hash).filter(|_| !is_forced);
        let record = settled::record(self.hash, settled);
        self.is_overruled = past.is_overruled(self.hash);
        self.decides = [&self.decides[..], &record].concat().into();
        self.keeps_code = is_settled(&self.spec, self.hash);
        if let Some(active) = active.filter(|active| self.keeps_code && *active != self.hash) {
            // The source is that of the code.
            (self.hash, self.source) = (active, pb::Source::Push);
            self.wanted_by = format!("settings in the {}", self.wanted_by);
            self.modules.notes.set_code(self.number, active);
        }
        Ok(())
    }

    /// Makes an entry of the files active.
    async fn conduct_for_files(mut self) {
        let notes = self.modules.notes.clone();
        let conducted = async {
            self.choose_code().await?;
            self.conduct().await
        };
        match conducted.await {
            Ok(_) => notes.forget(&self.spec.name),
            Err(Undecided::Withdrawn) => {
                tracing::info!(module = self.spec.name, "the desired state has changed");
            }
            Err(error) => notes.log_failure(&self.spec.name, error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn module(name: &str, spec_hash: &'static str) -> ModuleSpec {
        ModuleSpec {
            name: name.into(),
            spec_hash: spec_hash.as_bytes().into(),
            ..ModuleSpec::default()
        }
    }

    fn desired(modules: &[(&str, &'static str)]) -> DesiredState {
        let modules = modules.iter().map(|(name, spec_hash)| module(name, spec_hash)).collect();
        DesiredState {
            modules,
            limits: Some(Replicated::default().into()),
            ..DesiredState::default()
        }
    }

    fn decided(rows: &[(&str, &'static str)]) -> BTreeMap<String, Decided> {
        let row = |spec_hash: &'static str| Decided {
            spec_hash: spec_hash.as_bytes().into(),
            index: 7,
            refused: false,
        };
        rows.iter().map(|(name, spec_hash)| ((*name).to_owned(), row(spec_hash))).collect()
    }

    fn steps_of(files: &[(&str, &'static str)], log: &[(&str, &'static str)]) -> Vec<Step> {
        steps(&desired(files), &decided(log))
    }

    #[test]
    fn an_entry_is_decided_once() {
        assert_eq!(steps_of(&[("ledger", "v1")], &[("ledger", "v1")]), []);
    }

    #[test]
    fn a_changed_entry_is_decided_and_so_is_the_old_one_after_it() {
        assert_eq!(
            steps_of(&[("ledger", "v2")], &[("ledger", "v1")]),
            [Step::Activate(module("ledger", "v2").into())]
        );
        assert_eq!(
            steps_of(&[("ledger", "v1")], &[("ledger", "v2")]),
            [Step::Activate(module("ledger", "v1").into())]
        );
    }

    #[test]
    fn an_entry_that_is_gone_stops_its_module_once() {
        assert_eq!(steps_of(&[], &[("ledger", "v1")]), [Step::Stop("ledger".into())]);
        assert_eq!(steps_of(&[], &[("ledger", "")]), [], "stopped already");
        assert_eq!(
            steps_of(&[("ledger", "v1")], &[("ledger", "")]),
            [Step::Activate(module("ledger", "v1").into())]
        );
    }

    #[test]
    fn modules_stop_before_others_start() {
        let open = steps_of(&[("new", "v1")], &[("old", "v1")]);
        assert_eq!(open, [Step::Stop("old".into()), Step::Activate(module("new", "v1").into())]);
    }
}
