//! Operators' changes of modules. The leader carries them out.

use std::collections::BTreeSet;

use balsa_engine::command::Refusal;
use balsa_engine::state_machine::View;
use balsa_engine::wasm::{Engine, Module};
use balsa_protocol::admin;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::ids::ModuleHash;
use prost::Message;

use super::change::{Change, Operator, Undecided};
use super::reconcile::is_undecided;
use super::{Node, rollback};
use crate::node::admin::Stages;
use crate::service::{Result, ServiceError};

impl Node {
    /// Makes a pushed module active, or records why not.
    pub(in crate::node) async fn push_module(
        &self,
        push: admin::ModulePushRequest,
        stages: &Stages,
    ) -> Result<pb::Activation> {
        let (name, hash) = match &push.rollback {
            Some(rollback) => (&*rollback.name, rollback::target(rollback)?),
            None => ("", ModuleHash::of(&push.wasm)),
        };
        let spec = admin::ModuleSpec { allow_breaking: push.allow_breaking, ..Default::default() };
        let change = Change {
            node: self.clone(),
            number: self.0.modules.show(hash, name, &push.pushed_by),
            spec,
            hash,
            wasm: push.wasm,
            source: pb::Source::Push,
            wanted_by: push.pushed_by,
            operator: Some(Operator {
                stages: stages.clone(),
                without: push.without,
                rollback: push.rollback,
            }),
        };
        Ok(change.conduct().await?)
    }

    /// Returns the expected outcome of a push, without running the module's init or migrate.
    pub(in crate::node) async fn check_module(
        &self,
        push: admin::ModulePushRequest,
    ) -> Result<pb::Activation> {
        let load = move |engine: &Engine| Module::load_new(engine, &push.wasm);
        let module = self.0.modules.compile(load).await;
        let module = module.map_err(|why| ServiceError::Module(why.to_string()))?;
        self.0.reads.linearizable.read_index().await?;
        let view = self.0.reads.view();
        let objection = self.objection(module.name(), &module, push.allow_breaking, &view).await?;
        Ok(expected(&module, objection, &view))
    }

    /// Retries changes of this module, or of all if `name` is empty, that were refused or wait.
    /// Returns the modules' names.
    pub(in crate::node) async fn retry_modules(
        &self,
        request: &admin::ModuleRetryRequest,
    ) -> Result<Vec<String>> {
        self.0.reads.linearizable.read_index().await?;
        let decided = self.0.reads.view().decisions()?;
        let specs = self.agreed_state().map(|state| state.modules).unwrap_or_default();
        let refused = decided.iter().filter(|(_, last)| last.refused).map(|(name, _)| name);
        let waiting = specs.iter().filter(|spec| is_undecided(spec, &decided));
        let mut names: BTreeSet<_> = refused.chain(waiting.map(|spec| &spec.name)).collect();
        names.retain(|name| request.name.is_empty() || **name == request.name);
        for name in &names {
            if let Some(spec) = specs.iter().find(|spec| spec.name == **name) {
                self.0.modules.excuse(spec, &request.without);
            }
            self.log_change(Kind::Retry(pb::Retry { name: name.to_string() })).await?;
        }
        Ok(names.into_iter().cloned().collect())
    }

    /// Stops a module that is not in the files, and deletes its state. Succeeds again for a retry.
    pub(in crate::node) async fn drop_module(
        &self,
        request: &admin::ModuleDropRequest,
    ) -> Result<()> {
        let name = &*request.name;
        self.0.reads.linearizable.read_index().await?;
        let view = self.0.reads.view();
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
        if view.decisions()?.get(name).is_some_and(|last| !last.spec_hash.is_empty()) {
            return Err(ServiceError::Module(format!(
                "module {name} is in the desired state: remove its [[module]] from balsa.toml \
                 first (without any [[module]], the built-in module is active)"
            )));
        }
        let by = if request.dropped_by.is_empty() { "an operator" } else { &request.dropped_by };
        let by = format!("{by}, through {}", self.0.cluster.own_name());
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

/// The row of the history that a change to `module` would leave.
pub(super) fn expected(module: &Module, objection: Option<String>, view: &View) -> pb::Activation {
    let active = view.registry().row(module.name()).cloned().unwrap_or_default();
    let outcome = match objection {
        Some(reason) => Outcome::Refused(pb::Refused { reason, ..Default::default() }),
        None => Outcome::Activated(pb::Activated {
            from_version: active.version,
            from_hash: active.hash,
            ..Default::default()
        }),
    };
    pb::Activation {
        name: module.name().to_owned(),
        version: module.version().to_owned(),
        hash: module.hash().0.to_vec().into(),
        outcome: Some(outcome),
        ..Default::default()
    }
}
