//! Moves a service from one module to another.
//!
//! The log gives a service to one module at a time, so the old module must stop first. If the new
//! module were refused after that, clients would have no module at all. So a module that is removed
//! from the files keeps serving while an entry of the files may claim one of its services. The
//! change to that entry stops the old module, as its last step before the activation.

use std::collections::BTreeSet;
use std::sync::Arc;

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{Module, embedded};
use balsa_protocol::admin::ModuleSpec;
use balsa_protocol::command as pb;
use balsa_protocol::ids::ModuleHash;
use balsa_review::Candidate;
use balsa_review::compare::{self, Services};
use bytes::Bytes;

use super::change::Change;
use super::rows::Writer;
use super::{Modules, Undecided};
use crate::checks::blocking;
use crate::deploy::FileState;
use crate::service::Result;
use crate::write::HeldCommands;

/// A module that is not in the files any more, and keeps serving for now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Kept {
    pub(super) name: String,
    /// The log index of its removal.
    pub(super) removed_at: u64,
    /// The entry of the files that it waits for.
    pub(super) successor: String,
    /// Otherwise the leader has not seen the successor's code.
    is_certain: bool,
}

impl Kept {
    pub(super) fn in_words(&self) -> String {
        let Self { name, successor, is_certain, .. } = self;
        let verb = if *is_certain { "takes" } else { "may take" };
        format!(
            "module {name} is not in the files any more, but keeps serving: module {successor} \
             {verb} over one of its services, and is not activated yet"
        )
    }
}

impl Modules {
    /// Those of the modules `names` that were removed, and must not be stopped yet.
    pub(super) async fn find_kept(&self, names: &BTreeSet<String>) -> Result<Vec<Kept>> {
        let view = self.applied.view();
        let mut removed = Vec::new();
        let mut open = Vec::new();
        for name in names {
            let row = self.read(&view, name)?.row;
            let removal = row.pending().filter(|_| row.is_removed());
            if let Some((removal, active)) = removal.zip(view.registry().get(name)) {
                removed.push((name, removal.index, compare::services(active.module.methods())));
            }
            let state = row.file_state();
            if let Some(FileState::Pending | FileState::Rejected | FileState::Cancelled(_)) = state
            {
                open.extend(row.entry.map(|entry| (entry, state == Some(FileState::Pending))));
            }
        }

        let mut kept = Vec::new();
        for (entry, is_pending) in open.iter().filter(|_| !removed.is_empty()) {
            let claimed = self.claims(entry).await?;
            // A version of an active module rarely has another module's service. If that version is
            // rejected or cannot be fetched, it must not delay a removal.
            let has_failed = !is_pending || self.notes.has_failed(&entry.name);
            let is_failed_update = has_failed && view.registry().get(&entry.name).is_some();

            for (name, removed_at, served) in &removed {
                if claimed.as_ref().map_or(!is_failed_update, |it| !it.is_disjoint(served)) {
                    kept.push(Kept {
                        name: (*name).clone(),
                        removed_at: *removed_at,
                        successor: entry.name.clone(),
                        is_certain: claimed.is_some(),
                    });
                }
            }
        }
        Ok(kept)
    }

    /// The services of an entry. Code at a URL, or on other nodes, is known once a change has it.
    async fn claims(&self, spec: &ModuleSpec) -> Result<Option<Services>> {
        if let Some(known) = self.notes.claims(&spec.name, &spec.hash) {
            return Ok(known);
        }

        let wasm = match ModuleHash::try_from(&spec.hash[..]) {
            Ok(hash) => self.files.get().bytes(hash),
            Err(_) => Some(Bytes::from_static(embedded::KVSTORE)),
        };
        let Some(wasm) = wasm else { return Ok(None) };
        let claimed = blocking(move || compare::services_in(&wasm)).await?;
        self.notes.set_claims(&spec.name, &spec.hash, claimed.clone());
        Ok(claimed)
    }
}

impl Change {
    /// The state that `module` would be activated in: `view`, with its predecessors stopped.
    pub(super) fn after_takeover(&self, module: &Module, view: &View) -> Result<View, Undecided> {
        if let Some(entry) = self.expect_wanted()?.row.entry.filter(|_| self.is_of_file()) {
            let claimed = Some(compare::services(module.methods()));
            self.modules.notes.set_claims(&self.name, &entry.hash, claimed);
        }
        let removed = self.removed(module, view)?;
        let old = compare::predecessors(view, &self.name, module, &removed, &self.allowed());
        Ok(view.after_stopping(&old))
    }

    /// Stops the modules whose services the candidate takes over. If there are any, commands wait
    /// until `held` is dropped.
    ///
    /// No newer request is logged while the result is kept. A request that cancelled the change
    /// from here on would leave clients without any module.
    pub(super) async fn stop_predecessors(
        &self,
        candidate: &Arc<Candidate>,
        held: &mut Option<HeldCommands>,
    ) -> Result<Writer<'_>, Undecided> {
        let view = self.modules.applied.view();
        let module = &candidate.module;
        let removed = self.removed(module, &view)?;
        let predecessors =
            compare::predecessors(&view, &self.name, module, &removed, &self.allowed());
        if predecessors.is_empty() {
            return Ok(self.modules.writer().await);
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

        let writer = self.modules.writer().await;
        let wanted_by = self.request()?.wanted_by;
        let registry = self.modules.applied.reader().registry();
        let is_same = |name: &String| registry.row(name) == view.registry().row(name);
        if !is_same(&self.name) || !predecessors.iter().all(is_same) {
            return Err(Undecided::Outdated);
        }
        for old in &predecessors {
            // After a push, the old module's file stays accepted, and does not start it again.
            let source = if removed.contains(old) { pb::Source::Files } else { pb::Source::Push };
            writer.stop(old, source, &wanted_by).await?;
        }
        Ok(writer)
    }

    /// Begins the change anew if one of `modules` has got its first row since `checked`.
    fn expect_still_empty(&self, modules: &[String], checked: &View) -> Result<(), Undecided> {
        let newest = self.modules.applied.view();
        for name in modules {
            if !compare::has_rows(checked, name)? && compare::has_rows(&newest, name)? {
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

    /// The modules that the files no longer list, if any module is in the way of `module`.
    fn removed(&self, module: &Module, view: &View) -> Result<BTreeSet<String>, Undecided> {
        if view.registry().taken(&self.name, module).is_none() {
            return Ok(BTreeSet::new());
        }

        // A rejection lasts, so an entry is judged only together with the rest of its files.
        let row = self.expect_wanted()?.row;
        let files = self.modules.agreement.agreed_state().unwrap_or_default();
        if self.is_of_file() && !files.modules.iter().any(|spec| row.has_entry(spec)) {
            return Err(Undecided::Cancelled);
        }
        Ok(self.modules.checks.removed(view)?)
    }
}
