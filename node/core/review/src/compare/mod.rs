//! Whether a new version of a module is compatible with its clients and with the stored data.
//!
//! [`compare`] reads the declarations of both versions. It is the first step of each review.
//!
//! | file | |
//! |---|---|
//! | `verdict` | objections, their ids, and the text of a refusal |
//! | `clients` | what clients would notice |
//! | `stored` | which data would be lost or misread |
//! | `leftovers` | the same for what a rolled back version has left |
//! | `messages` | how one message type reads the bytes of another |
//! | `migrations` | whether data is converted exactly once |
//! | `warnings` | what an author should know, before and after an activation |
//! | `census` | how many rows an objection is about |
//! | `effects` | whether effects in flight can be answered |
//! | `needs` | whether modules have their callees and targets |
//! | `takeover` | whether a service would move away from its rows |

mod census;
mod clients;
mod effects;
mod leftovers;
mod messages;
mod migrations;
mod needs;
mod stored;
mod takeover;
mod verdict;
mod warnings;

#[cfg(test)]
mod tests;

use balsa_engine::state_machine::{Registry, View};
use balsa_engine::wasm::{HostFault, Module};
use balsa_protocol::command as pb;

pub use self::needs::{callers, unmet_needs};
pub use self::takeover::{KEEP_THE_NAME, Services, has_rows, predecessors, services, services_in};
pub use self::verdict::{Allowed, Compatibility, Kind, Objection, why_refused};
pub use self::warnings::{add_late_losses, add_warning, add_warnings, foresee_repetition};

/// A version of a module that is to become active.
#[derive(Debug, Clone, Copy)]
pub struct Change<'a> {
    /// The name that it is to have.
    pub name: &'a str,
    /// The version that it replaces, which may be stopped. Not needed if all is allowed.
    pub old: Option<&'a Module>,
    /// The version itself.
    pub new: &'a Module,
    /// The state, unless only files are compared.
    pub view: Option<&'a View>,
    /// Whether an operator has asked for the previous code.
    pub is_rollback: bool,
    /// What the operator accepts.
    pub allowed: &'a Allowed,
}

/// Returns what speaks against a change. It may read whole collections, so it blocks.
pub fn compare(change: &Change<'_>) -> Result<Compatibility, HostFault> {
    let mut verdict = Compatibility::default();
    if let Some(why) = change.invalid() {
        verdict.object(Kind::Invalid, change.name, why);
        // Otherwise an operator would remove the module that is in the way, and learn this later.
        if change.name == change.new.name() {
            takeover::compare(change, &mut verdict)?;
        }
        return Ok(verdict);
    }
    if change.allowed.all {
        return Ok(verdict);
    }
    if let Some(old) = change.old.filter(|old| old.hash() != change.new.hash()) {
        stored::compare(change, old, &mut verdict)?;
        leftovers::compare(change, old, &mut verdict)?;
        migrations::compare(change, old, &mut verdict)?;
        migrations::excuse_untouched(change, old, &mut verdict)?;
        // Code that returns breaks no promise to clients that was not broken already.
        if !change.returns()? {
            for (place, text) in clients::differences(old, change.new) {
                verdict.object(Kind::Client, place, text);
            }
        }
        effects::compare(change, old, &mut verdict)?;
    }
    takeover::compare(change, &mut verdict)?;
    needs::compare(change, &mut verdict);
    Ok(verdict)
}

impl<'a> Change<'a> {
    /// The change from one file to another, without a state, and with nothing allowed.
    pub fn between(old: &'a Module, new: &'a Module) -> Self {
        static NOTHING: Allowed = Allowed { all: false, ids: Vec::new() };
        let name = new.name();
        Self { name, old: Some(old), new, view: None, is_rollback: false, allowed: &NOTHING }
    }

    /// Why the module cannot serve under this name, whatever is allowed.
    fn invalid(&self) -> Option<String> {
        let Self { name, new, .. } = *self;
        if new.name() != name {
            return Some(format!(
                "the file holds a module called {:?}, and [[module]] calls it {name:?}; the names \
                 must be the same; {KEEP_THE_NAME}",
                new.name()
            ));
        }
        let garbled = "the declaration of its collections does not decode; see sdk/module.proto";
        Registry::misnamed(name, new)
            .or_else(|| self.view?.registry().taken(name, new))
            .or_else(|| new.has_invalid_declaration().then(|| garbled.into()))
    }

    /// The indexes at which the new code was activated before, as far as the history goes.
    fn activations(&self) -> Result<Vec<u64>, HostFault> {
        let history = self.view.map(|view| view.history(Some(self.name))).transpose()?;
        let own = history.into_iter().flatten().filter(|row| {
            row.hash == self.new.hash().0[..]
                && matches!(row.outcome, Some(pb::activation::Outcome::Activated(_)))
        });
        Ok(own.map(|row| row.index).collect())
    }

    /// Whether the new code was active before.
    fn returns(&self) -> Result<bool, HostFault> {
        Ok(self.is_rollback || !self.activations()?.is_empty())
    }
}
