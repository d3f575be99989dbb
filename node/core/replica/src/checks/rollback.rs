//! Rollbacks: pushes of the code that the state has kept.
//!
//! After a rollback, the kept code is the newer one. So an operator asks first which code to go
//! back to, and then names it: a retry finds it active, and changes nothing. After a rollback, the
//! answer is the active code, so a repeated command changes nothing either.

use std::sync::Arc;

use balsa_engine::state_machine::View;
use balsa_engine::wasm::{Module, embedded};
use balsa_protocol::admin::{ModulePushRequest, ModuleSpec, Rollback};
use balsa_protocol::command::Activation;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::ids::ModuleHash;
use balsa_protocol::peer::operate_response::Done;
use bytes::Bytes;

use crate::checks::{Checks, forecast};
use crate::service::{Result, ServiceError};

/// Begins `proposed_by` in the history's row of a rollback. Stored rows have it, so it must stay.
pub(crate) const ROLLED_BACK_BY: &str = "rolled back by";

/// The code that a rollback is to activate.
pub(crate) fn target(rollback: &Rollback) -> Result<ModuleHash> {
    let why = "a rollback needs the hash that ModuleCheck returns";
    ModuleHash::try_from(&rollback.hash[..]).map_err(|_| ServiceError::Module(why.into()))
}

/// Whether a rollback has brought the active code back, according to the module's history.
fn is_rolled_back(history: &[Activation]) -> bool {
    let replaces_code = |row: &&Activation| match &row.outcome {
        Some(Outcome::Activated(activated)) => activated.from_hash != row.hash,
        _ => false,
    };
    let newest_first = history.iter().rev().filter(replaces_code);
    let rollbacks = newest_first.take_while(|row| row.proposed_by.starts_with(ROLLED_BACK_BY));

    // A second rollback has gone forward again: it was made before 0.6.0, or has named that code.
    rollbacks.count() % 2 == 1
}

/// The hash of the code that a rollback activates in `view`.
pub(crate) fn code(view: &View, rollback: &Rollback) -> Result<Bytes> {
    let name = &rollback.name;
    let is_repeated = rollback.hash.is_empty() && is_rolled_back(&view.history(Some(name))?);
    let active = view.registry().row(name).map(|row| row.hash.clone()).unwrap_or_default();
    if view.registry().get(name).is_some() && (is_repeated || rollback.hash == active) {
        return Ok(active);
    }

    let previous = view.previous(name)?.map_err(ServiceError::Module)?;
    let fits = |named: &[u8], found: &[u8]| named.is_empty() || named == found;
    if !fits(&rollback.hash, &previous.hash) || !fits(&rollback.from_hash, &active) {
        return Err(changed(name));
    }
    Ok(previous.hash)
}

fn changed(name: &str) -> ServiceError {
    ServiceError::Module(format!(
        "another version of {name} was activated meanwhile; see `balsa module history`"
    ))
}

impl Checks {
    /// Loads the code that a rollback activates. Returns it with the state in which that is so.
    async fn load_previous(&self, rollback: &Rollback) -> Result<(Module, Arc<View>)> {
        self.quorum.read_index().await?;
        let view = self.applied.view();
        let hash = code(&view, rollback)?;
        let module = self.compiler.load_stored(&hash, self.applied.reader()).await;
        let module = module.map_err(|why| ServiceError::Module(why.to_string()))?;
        Ok((module.ok_or_else(|| changed(&rollback.name))?, view))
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
        let is_active = active.hash == module.hash().0[..];
        let mut done = review.forecast(&candidate, active);
        let (name, version, notes) = (module.name(), module.version(), &mut done.names);
        if is_active {
            notes.push(format!(
                "{name} is already rolled back to {version}; for any other version, push its file"
            ));
        }
        if view.rollback_config(&module).is_some() {
            notes.push(format!(
                "{version} returns with the `config` that it last had, and then gets later edits"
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

#[cfg(test)]
mod tests {
    use balsa_protocol::command::{Activated, Refused};

    use super::*;

    fn activation(from: &'static str, to: &'static str, by: &str) -> Activation {
        let activated = Activated { from_hash: from.into(), ..Activated::default() };
        Activation {
            hash: to.into(),
            proposed_by: format!("{by} ann"),
            outcome: Some(Outcome::Activated(activated)),
            ..Activation::default()
        }
    }

    #[test]
    fn a_module_is_rolled_back_until_other_code_is_activated() {
        let refusal = Activation {
            outcome: Some(Outcome::Refused(Refused::default())),
            ..activation("1", "3", "pushed by")
        };
        let mut history = Vec::new();
        for (row, expected) in [
            (activation("", "1", "files of"), false),
            (activation("1", "2", "pushed by"), false),
            (activation("2", "1", "rolled back by"), true),
            (refusal, true),
            (activation("1", "1", "settings in the files of"), true),
            (activation("1", "2", "rolled back by"), false),
            (activation("2", "1", "rolled back by"), true),
            (activation("1", "2", "pushed by"), false),
        ] {
            history.push(row);
            assert_eq!(is_rolled_back(&history), expected, "{history:?}");
        }
    }
}
