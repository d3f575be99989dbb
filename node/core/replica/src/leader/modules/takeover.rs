//! Moves a service from one module to another.
//!
//! The log gives a service to one module at a time, so the old module must stop first. If the new
//! module were refused after that, clients would have no module at all. So a module that is removed
//! from the files keeps serving while an entry of the files may claim one of its services. The
//! change to that entry stops the old module, as its last step before the activation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{Module, embedded};
use balsa_protocol::admin::{DesiredState, ModuleSpec};
use balsa_protocol::command as pb;
use balsa_protocol::command::Decided;
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::ModuleHash;
use balsa_review::Candidate;
use balsa_review::compare::{self, Services};
use bytes::Bytes;

use super::Modules;
use super::change::{Change, Undecided};
use super::reconcile::{is_undecided, refusal_by_check};
use crate::checks::blocking;
use crate::desired;
use crate::service::{Result, ServiceError};
use crate::write::HeldCommands;

/// A module that is not in the files any more, and keeps serving for now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Kept {
    pub(super) name: String,
    /// The entry of the files that it waits for.
    pub(super) successor: String,
    /// Otherwise the leader has not seen the successor's code.
    is_certain: bool,
}

impl Kept {
    pub(super) fn in_words(&self) -> String {
        let Self { name, successor, is_certain } = self;
        let verb = if *is_certain { "takes" } else { "may take" };
        format!(
            "module {name} is not in the files any more, but keeps serving: module {successor} \
             {verb} over one of its services, and is not activated yet"
        )
    }
}

impl Modules {
    /// The removed modules that must not be stopped yet.
    pub(super) async fn find_kept(
        &self,
        desired: &DesiredState,
        decided: &BTreeMap<String, Decided>,
        view: &View,
    ) -> Result<Vec<Kept>> {
        let is_listed = |hash: &Bytes| desired.modules.iter().any(|spec| spec.spec_hash == *hash);
        self.notes.claims.lock().retain(|spec_hash, _| is_listed(spec_hash));
        let is_open = |spec: &&ModuleSpec| {
            is_undecided(spec, decided) || decided.get(&spec.name).is_some_and(|last| last.refused)
        };
        let open: Vec<_> = desired.modules.iter().filter(is_open).collect();

        let mut kept = Vec::new();
        for name in desired::removed(desired, decided) {
            let Some(active) = view.registry().get(&name) else { continue };
            let served = compare::services(active.module.methods());
            for spec in &open {
                let claimed = self.claims(spec).await?;
                let may_take_over = match &claimed {
                    Some(claimed) => !claimed.is_disjoint(&served),
                    None => !self.is_failed_update(spec, decided, view),
                };
                if may_take_over {
                    let (name, successor) = (name.clone(), spec.name.clone());
                    kept.push(Kept { name, successor, is_certain: claimed.is_some() });
                }
            }
        }
        Ok(kept)
    }

    /// The services of an entry. Code at a URL, or on other nodes, is known once a change has it.
    async fn claims(&self, spec: &ModuleSpec) -> Result<Option<Services>> {
        let known = self.notes.claims.lock().get(&spec.spec_hash).cloned();
        if let Some(known) = known {
            return Ok(known);
        }

        let wasm = match ModuleHash::try_from(&spec.hash[..]) {
            Ok(hash) => self.files.get().bytes(hash),
            Err(_) => Some(Bytes::from_static(embedded::KVSTORE)),
        };
        let Some(wasm) = wasm else { return Ok(None) };
        let claimed = blocking(move || compare::services_in(&wasm)).await?;
        self.notes.claims.lock().insert(spec.spec_hash.clone(), claimed.clone());
        Ok(claimed)
    }

    /// Whether the entry is a version of an active module that cannot be fetched, or is refused for
    /// good. Such a version rarely has another module's service, so it must not delay a removal.
    fn is_failed_update(
        &self,
        spec: &ModuleSpec,
        decided: &BTreeMap<String, Decided>,
        view: &View,
    ) -> bool {
        // A new leader fetches a refused entry again only if it has loaded, and the check refused it.
        let is_final = !is_undecided(spec, decided)
            && refusal_by_check(spec, decided, view).is_none_or(|it| it.version.is_empty());
        let has_failed = is_final || self.notes.failures.lock().contains_key(&spec.name);
        has_failed && view.registry().get(&spec.name).is_some()
    }
}

impl Change {
    /// The state that `module` would be activated in: `view`, with its predecessors stopped.
    pub(super) fn after_takeover(
        &self,
        name: &str,
        module: &Module,
        view: &View,
    ) -> Result<View, Undecided> {
        if self.operator.is_none() {
            let claimed = Some(compare::services(module.methods()));
            self.modules.notes.claims.lock().insert(self.spec.spec_hash.clone(), claimed);
        }
        let removed = self.removed(name, module, view)?;
        let old = compare::predecessors(view, name, module, &removed, &self.allowed());
        Ok(view.after_stopping(&old))
    }

    /// Stops the modules whose services the candidate takes over. If there are any, commands wait
    /// until `held` is dropped.
    ///
    /// The change can be withdrawn for the last time here. Later, a withdrawal would leave clients
    /// without any module.
    pub(super) async fn stop_predecessors(
        &self,
        candidate: &Arc<Candidate>,
        held: &mut Option<HeldCommands>,
    ) -> Result<(), Undecided> {
        let name = candidate.name();
        let module = &candidate.module;
        let view = self.modules.applied.view();
        let removed = self.removed(name, module, &view)?;
        let predecessors = compare::predecessors(&view, name, module, &removed, &self.allowed());
        if predecessors.is_empty() {
            return self.expect_requested();
        }

        // A module that was empty at the first check may have rows by now.
        if self.compare(candidate, &view).await?.rejection().is_some() {
            return Err(Undecided::Outdated);
        }
        self.stage(&format!("stopping {}, whose state is kept", predecessors.join(" and ")));
        if held.is_none() {
            *held = Some(self.hold_commands().await?);
            self.expect_still_empty(&predecessors, &view)?;
        }
        self.expect_requested()?;

        for old in &predecessors {
            if removed.contains(old) {
                self.modules.stop_module(old, &view).await?;
                continue;
            }
            // As after any push, the module's entry stays decided, and does not start it again.
            let stop = pb::Deactivate {
                name: old.clone(),
                expected_generation: view.registry().row(old).map_or(0, |row| row.generation),
                proposed_by: self.wanted_by.clone(),
                source: pb::Source::Push.into(),
            };
            self.modules.log_change(Kind::Deactivate(stop)).await?;
        }
        Ok(())
    }

    /// Begins the change anew if one of `modules` has got its first row since `checked`.
    fn expect_still_empty(&self, modules: &[String], checked: &View) -> Result<(), Undecided> {
        let newest = self.modules.applied.view();
        for name in modules {
            let has_rows = |view: &View| compare::has_rows(view, name).map_err(ServiceError::from);
            if !has_rows(checked)? && has_rows(&newest)? {
                return Err(Undecided::Outdated);
            }
        }
        Ok(())
    }

    /// Begins the change anew if the check refuses the module in the newest state.
    pub(super) async fn expect_accepted(
        &self,
        candidate: &Arc<Candidate>,
    ) -> Result<(), Undecided> {
        let review = self.compare(candidate, &self.modules.applied.view()).await?;
        review.rejection().map_or(Ok(()), |_| Err(Undecided::Outdated))
    }

    /// The modules that the files have removed, if any module is in the way of `module`.
    fn removed(
        &self,
        name: &str,
        module: &Module,
        view: &View,
    ) -> Result<BTreeSet<String>, Undecided> {
        if view.registry().taken(name, module).is_none() {
            return Ok(BTreeSet::new());
        }

        // A refusal is final, so an entry is judged only together with the rest of its files.
        let files = self.modules.agreement.agreed_state();
        let has_entry = files.as_ref().is_some_and(|files| files.modules.contains(&self.spec));
        if self.operator.is_none() && !has_entry {
            return Err(Undecided::Withdrawn);
        }
        let decided = view.decisions().map_err(ServiceError::from)?;
        Ok(files.map(|files| desired::removed(&files, &decided)).unwrap_or_default())
    }
}
