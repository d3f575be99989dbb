//! Operators' changes of modules. The leader carries them out.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use balsa_engine::command::Refusal;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::{admin, command as pb};
use balsa_review::compare;
use bytes::Bytes;
use prost::Message;

use super::Modules;
use super::change::{Change, Operator, Undecided};
use super::reconcile::is_undecided;
use super::review::ROLLBACK_TIME;
use super::settled::has_overruled;
use crate::checks::rollback;
use crate::desired;
use crate::leader::Stages;
use crate::service::{Result, ServiceError};

impl Modules {
    /// Makes a pushed module active, or records why not.
    pub(crate) async fn push_module(
        self: &Arc<Self>,
        push: admin::ModulePushRequest,
        stages: &Stages,
    ) -> Result<pb::Activation> {
        let (name, hash) = match &push.rollback {
            Some(rollback) => (&*rollback.name, rollback::target(rollback)?),
            None => ("", ModuleHash::of(&push.wasm)),
        };
        let spec = admin::ModuleSpec {
            allow_breaking: push.allow_breaking,
            allow: push.allow,
            skip_trial: push.skip_trial,
            ..Default::default()
        };
        // Before apply version 14, an activation deletes a refused decision.
        self.notes.remember_fetched(&self.applied.view().decisions()?);
        let number = self.notes.show(hash, name, pb::Source::Push, &push.pushed_by);
        if push.rollback.is_some() {
            self.notes.set_rollback(number);
        }
        let review_time = push.rehearsal_ms.map(Duration::from_millis);
        let review_time = review_time.or(push.rollback.as_ref().map(|_| ROLLBACK_TIME));
        let change = Change {
            modules: self.clone(),
            number,
            spec,
            decides: Bytes::new(),
            hash,
            wasm: push.wasm,
            keeps_code: false,
            source: pb::Source::Push,
            wanted_by: push.pushed_by,
            operator: Some(Operator {
                stages: stages.clone(),
                without: push.without,
                rollback: push.rollback,
                review_time,
                files: self.agreement.agreed_state().map(|state| state.modules),
            }),
            is_overruled: false,
        };
        Ok(change.conduct().await?)
    }

    /// Decides the file of this module again, unless its code is active. Without a name, this does
    /// so for all modules, but leaves a push or a rollback that is newer than an accepted file. It
    /// also leaves one that has overruled a file, unless no other module can be meant.
    /// Returns the modules' names.
    pub(crate) async fn retry_modules(
        &self,
        request: &admin::ModuleRetryRequest,
    ) -> Result<Vec<String>> {
        self.quorum.read_index().await?;
        let view = self.applied.view();
        let decided = view.decisions()?;
        self.notes.remember_fetched(&decided);
        let specs = self.agreement.agreed_state().map(|state| state.modules).unwrap_or_default();
        let refused = decided.iter().filter(|(_, last)| last.refused).map(|(name, _)| name);
        let is_ignored = |spec: &admin::ModuleSpec| {
            let Some((last, row)) = decided.get(&spec.name).zip(view.registry().row(&spec.name))
            else {
                return false;
            };
            let is_meant = !request.name.is_empty() || last.index > row.generation;
            is_meant && desired::unused_code(spec, last, row).is_some()
        };
        let waiting = specs.iter().filter(|spec| is_undecided(spec, &decided) || is_ignored(spec));
        let mut names: BTreeSet<_> = refused.chain(waiting.map(|spec| &spec.name)).collect();
        names.retain(|name| request.name.is_empty() || **name == request.name);
        if names.len() > 1 {
            let past = |name: &str| decided.get(name).zip(view.registry().row(name));
            names.retain(|name| past(name).is_none_or(|(last, row)| !has_overruled(last, row)));
        }
        drop(view);
        for name in &names {
            if let Some(spec) = specs.iter().find(|spec| spec.name == **name) {
                self.notes.excuse(spec, &request.without);
            }
            self.log_change(Kind::Retry(pb::Retry { name: name.to_string() })).await?;
        }
        Ok(names.into_iter().cloned().collect())
    }

    /// Stops a module that is not in the files, and deletes its state. Succeeds again for a retry.
    pub(crate) async fn drop_module(&self, request: &admin::ModuleDropRequest) -> Result<()> {
        let name = &*request.name;
        self.quorum.read_index().await?;
        let view = self.applied.view();
        let Some(row) = view.registry().row(name) else {
            let last = view.history(Some(name))?.into_iter().max_by_key(|row| row.index);
            let last = last.and_then(|row| row.outcome);
            if matches!(last, Some(Outcome::Dropped(_))) {
                return Ok(());
            }
            let names: Vec<_> = view.registry().rows().map(|row| row.name.as_str()).collect();
            let names = names.join(", ");
            return Err(ServiceError::Module(format!(
                "no module is called {name:?}; there are: {names}"
            )));
        };
        let was_listed = view.decisions()?.get(name).is_some_and(|last| !last.spec_hash.is_empty());
        if was_listed && !self.checks.removed(&view)?.contains(name) {
            return Err(ServiceError::Module(format!(
                "module {name} is in the desired state: remove its [[module]] from balsa.toml \
                 first (without any [[module]], the built-in module is active)"
            )));
        }
        let callers = view.registry().get(name).map(|it| compare::callers(&view, &it.module));
        if let Some(callers) = callers.filter(|callers| !callers.is_empty()) {
            return Err(ServiceError::Module(format!(
                "module {name} is called by {}: first drop each caller, or push a version of it \
                 without these calls",
                callers.join(", ")
            )));
        }
        let by = if request.dropped_by.is_empty() { "an operator" } else { &request.dropped_by };
        let by = format!("{by}, through {}", self.cluster.own_name());
        if row.serving() == pb::Serving::Serving {
            let stop = pb::Deactivate {
                name: name.to_owned(),
                expected_generation: row.generation,
                proposed_by: by.clone(),
                source: pb::Source::Push.into(),
            };
            self.log_change(Kind::Deactivate(stop)).await?;
        }
        // While it is held, deleted rows leave no room in the state's file.
        drop(view);
        loop {
            let drop = pb::Drop { name: name.to_owned(), proposed_by: by.clone() };
            let dropped = match self.log_change(Kind::Drop(drop)).await {
                // An attempt whose answer was lost has dropped the last rows.
                Err(Undecided::Refused(Refusal::UnknownModule, _)) => return Ok(()),
                dropped => dropped?.1,
            };
            if !pb::Dropped::decode(dropped).unwrap_or_default().more {
                return Ok(());
            }
        }
    }
}
