//! Rollbacks: pushes of the code that the state has kept.
//!
//! After a rollback, the previous code is the newer one. So an operator asks first which code that
//! is, and then names it: a retry finds it active, and changes nothing.

use std::sync::Arc;

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{Module, embedded};
use balsa_protocol::admin::{ModulePushRequest, ModuleSpec, Rollback};
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::peer::operate_response::Done;

use crate::checks::{Checks, forecast};
use crate::service::{Result, ServiceError};

/// The code that a rollback is to activate.
pub(crate) fn target(rollback: &Rollback) -> Result<ModuleHash> {
    let why = "a rollback needs the hash that ModuleCheck returns";
    ModuleHash::try_from(&rollback.hash[..]).map_err(|_| ServiceError::Module(why.into()))
}

impl Checks {
    /// Loads the code that a rollback activates. Returns it with the state in which that is so.
    pub(crate) async fn load_previous(&self, rollback: &Rollback) -> Result<(Module, Arc<View>)> {
        self.quorum.read_index().await?;
        let (name, view) = (&rollback.name, self.applied.view());
        if let Some(active) = view.registry().get(name)
            && rollback.hash == active.module.hash().0[..]
        {
            return Ok((active.module.clone(), view.clone()));
        }
        let previous = view.previous(name)?.map_err(ServiceError::Module)?;
        let changed = || {
            ServiceError::Module(format!(
                "another version of {name} was activated meanwhile; see `balsa module history`"
            ))
        };
        let fits = |named: &[u8], found: &[u8]| named.is_empty() || named == found;
        let active = view.registry().row(name).map(|row| row.hash.clone()).unwrap_or_default();
        if !fits(&rollback.hash, &previous.hash) || !fits(&rollback.from_hash, &active) {
            return Err(changed());
        }
        let module = self.compiler.load_stored(&previous.hash, self.applied.reader()).await;
        let module = module.map_err(|why| ServiceError::Module(why.to_string()))?;
        Ok((module.ok_or_else(changed)?, view))
    }

    /// Returns the expected outcome of a rollback, and what its operator should know.
    pub(crate) async fn check_rollback(
        &self,
        rollback: &Rollback,
        push: &ModulePushRequest,
    ) -> Result<Done> {
        let (module, view) = self.load_previous(rollback).await?;
        let candidate = Arc::new(forecast::pushed(&module, push, &view));
        let review = self.compare_push(&candidate, &view).await?;
        let active = view.registry().row(module.name()).cloned().unwrap_or_default();
        let mut done = review.forecast(&candidate, active);
        let (name, version, notes) = (module.name(), module.version(), &mut done.names);
        if view.rollback_config(&module).is_some() {
            notes.push(format!(
                "{version} returns with the `config` that it last had, which is not the present one"
            ));
        }
        let names_another = |spec: &ModuleSpec| {
            let hash = ModuleHash::try_from(&spec.hash[..]);
            spec.name == name
                && hash.unwrap_or_else(|_| ModuleHash::of(embedded::KVSTORE)) != module.hash()
        };
        if self
            .agreement
            .desired_states()
            .0
            .values()
            .flat_map(|state| &state.modules)
            .any(names_another)
        {
            notes.push(format!(
                "balsa.toml still names another version of {name}; {version} stays active until \
                 that file changes"
            ));
        }
        Ok(done)
    }
}
