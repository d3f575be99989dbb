//! Which background work a rollback cannot undo.
//!
//! The first converted row closes the way back, since the previous version cannot read that row.
//! So a conversion is tried like a migration: also in a hotfix, and to its end. That includes the
//! indexes of its map, which get their keys from converted values. In contrast, a new index or a
//! copy leaves the rows of the previous version as they are.

use balsa_engine::state_machine::{View, sdk_rows};
use balsa_engine::wasm::{HostFault, Module};
use balsa_sdk::abi::Phase;

use super::Rehearsal;
use super::indexes::{converted_maps, indexes};
use crate::{Stage, Urgency};

/// Whether `module` declares a migration or a conversion that the active version lacks.
pub(crate) fn adds_steps(view: &View, module: &Module) -> bool {
    let active = view.registry().get(module.name()).and_then(|it| it.module.declaration());
    let is_new = |name: &String| active.is_none_or(|active| !active.migrations.contains(name));

    module.declaration().is_some_and(|declared| declared.migrations.iter().any(is_new))
        || converted_maps(view, module).next().is_some()
}

impl Rehearsal<'_> {
    /// Call it after the migrations. A conversion that the active version has begun does not count,
    /// so that it holds up no hotfix.
    pub(super) fn note_conversions(&mut self) -> Result<(), HostFault> {
        if self.candidate.urgency == Urgency::Rollback {
            return Ok(());
        }
        let module = self.candidate.name();
        let mut maps: Vec<_> = self.copy.converted.iter().map(|map| map.name.clone()).collect();

        // A stopped module has rows, but no active version to compare with.
        if self.real.view().registry().get(module).is_none() {
            let all = sdk_rows::all_work(&self.copy.fork.rows(), module)?.into_iter();
            maps.extend(all.filter(|(_, work)| work.phase() == Phase::Rewrite).map(|(map, _)| map));
        }

        let of_maps = indexes(&self.candidate.module).filter(|index| maps.contains(&index.map));
        self.copy.conversions = of_maps.map(|index| index.name.clone()).collect();
        self.copy.conversions.extend(maps);
        Ok(())
    }

    /// Whether the work on this collection runs on every row, and its failure rejects the version.
    pub(super) fn is_thorough(&self, collection: &str) -> bool {
        self.candidate.urgency == Urgency::Normal || self.copy.conversions.contains(collection)
    }

    /// A hotfix has little time for [`Stage::Working`]. So an operator who accepts an untried
    /// conversion need not wait for it.
    pub(super) fn stage_of_work<'a>(&self, collection: &'a str, rows: u64) -> Stage<'a> {
        if self.copy.conversions.contains(collection) && !self.review.accepts_untried() {
            Stage::Converting(collection, rows)
        } else {
            Stage::Working(collection, rows)
        }
    }

    /// The work on this collection has ended early, through no fault of the version.
    pub(super) fn leave_work(&mut self, collection: &str, why: &str) {
        let name = collection.escape_debug();
        if self.copy.conversions.contains(collection) {
            self.review.leave_untried(format!("the conversion of `{name}`: {why}"));
        } else {
            self.review.leave_unchecked(format!("the background work on `{name}`: {why}"));
        }
    }
}
