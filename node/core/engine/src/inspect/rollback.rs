//! The code that a module can go back to.
//!
//! A rollback is an activation of code that the state has kept.

use balsa_protocol::command as pb;
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::ids::short;

use crate::state_machine::View;
use crate::wasm::{HostFault, Module};

impl View {
    /// The code that the module `name` has replaced, or why there is none to go back to.
    pub fn previous(&self, name: &str) -> Result<Result<pb::PreviousModule, String>, HostFault> {
        let Some(row) = self.registry().row(name) else {
            let names: Vec<_> = self.registry().rows().map(|row| row.name.as_str()).collect();
            let names = names.join(", ");
            return Ok(Err(format!("no module is called {name:?}; there are: {names}")));
        };
        if row.serving() != pb::Serving::Serving {
            return Ok(Err(format!("{name} is stopped; push the version that is to serve")));
        }
        if let Some(previous) = &row.previous {
            return Ok(Ok(previous.clone()));
        }
        // A change of limits replaces code by itself.
        let replaced = self.history(Some(name))?.into_iter().rev().find_map(|entry| {
            let Some(Outcome::Activated(activated)) = entry.outcome else { return None };
            (activated.from_hash != entry.hash).then_some(activated)
        });
        let Some(replaced) = replaced.filter(|replaced| !replaced.from_hash.is_empty()) else {
            return Ok(Err(format!("{name} {} has no previous version", row.version)));
        };
        Ok(Err(format!(
            "the code of {name} {} ({}) was not kept, because an earlier release has replaced it; \
             push its file",
            replaced.from_version,
            short(&replaced.from_hash)
        )))
    }

    /// The settings that `previous` returns with, unless they are those in force. It may not know
    /// those of a later version.
    pub fn rollback_config(&self, previous: &Module) -> Option<&str> {
        let row = self.registry().row(previous.name())?;
        let kept = row.previous.as_ref().filter(|kept| kept.hash == previous.hash().0[..])?;
        (kept.config != row.config).then_some(&kept.config)
    }
}
