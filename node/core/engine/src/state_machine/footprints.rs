//! The collections that each migration has left alone, so that an import into one of them can go
//! ahead although the rows are from before the migration.
//!
//! A migration is code, and can write other collections than the one that it walks. So the host
//! watches the migration run. That a collection was not written proves little: the collection may
//! have been empty, or have had no row that needed converting. A collection counts as *spared* only
//! if all of this is true:
//!
//! - The migration has neither read nor written the collection, nor one of its indexes or feeds.
//! - The collection had rows, which the module thus goes on using as they are.
//! - The migration has written some other row. Otherwise its conversion may never have run.
//! - The migration has left no work to a timer or to the handler of an effect.
//! - The host has watched the migration from its planning to its end.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use balsa_protocol::command as pb;
use balsa_sdk::abi::{self, Collection, Declaration, Kind};
use prost::Message;

use super::Progress;
use super::versions::Feature;
use super::{StateMachine, View, rows, sdk_rows};
use crate::storage::keys::Key;
use crate::storage::{ModuleState, Stretch, Trail, Txn};
use crate::wasm::{Call, CallResult, Export, HostFault, Module};

/// Each step reads the footprints of its module, so older ones are forgotten.
const FOOTPRINTS_MAX: usize = 100;

/// An empty trail, if the call can run migrations.
pub(super) fn trail_for(progress: &Progress, module: &Module, call: &Call) -> Option<Box<Trail>> {
    let is_watched = matches!(call.export, Export::Migrate | Export::Backfill)
        && progress.has(Feature::Footprints)
        && module.declaration().is_some_and(|it| !it.migrations.is_empty());
    is_watched.then(Box::default)
}

impl StateMachine {
    /// Adds the trail of a call that has succeeded, if the call has one.
    pub(super) fn record_footprints(
        &mut self,
        name: &str,
        module: &Module,
        export: Export,
        result: &mut CallResult,
    ) -> Result<(), HostFault> {
        let trail = ModuleState::of(&mut *result.state).trail.take();
        let Some((trail, declaration)) = trail.zip(module.declaration()) else { return Ok(()) };

        let has_effects = !result.written.effects.is_empty();
        Watched { module: name, declaration, export, has_effects }.record(&mut self.txn, &trail)
    }

    /// Forgets the footprints of a module whose state is dropped.
    pub(super) fn forget_footprints(&mut self, name: &str) -> Result<(), HostFault> {
        let key = Key::Footprints(name).encode();
        // Only where there are any: each write changes the digest.
        if self.txn.value_len(&key)?.is_some() {
            self.txn.delete(key);
        }
        Ok(())
    }
}

impl View {
    /// The finished migrations of a module that are known to have spared some collection.
    pub fn footprints(&self, module: &str) -> Result<Vec<pb::Footprint>, HostFault> {
        let row = rows::load(&self.state, Key::Footprints(module))?;
        let pb::Footprints { mut migrations } = row.unwrap_or_default();
        migrations.retain(|it| it.is_finished && !it.spared.is_empty());
        Ok(migrations)
    }
}

/// An activation or a step.
struct Watched<'a> {
    module: &'a str,
    declaration: &'a Declaration,
    export: Export,
    has_effects: bool,
}

impl Watched<'_> {
    fn record(&self, txn: &mut Txn, trail: &Trail) -> Result<(), HostFault> {
        let key = Key::Footprints(self.module).encode();
        let before: pb::Footprints = rows::decode(&txn.get(&key)?.unwrap_or_default())?;
        let mut all = before.migrations.clone();

        let mut planned = BTreeSet::new();
        for (name, row, stretch) in &trail.ended {
            let is_activation = self.export == Export::Migrate;
            if is_activation && row.is_pending && row.token.is_empty() {
                // The stretch before this row is the SDK's, which looks at all collections.
                planned.insert(name);
                self.begin(&mut all, name);
            } else if is_activation && !planned.contains(name) {
                // The migration is only recorded: a `migrate` has done its work, unwatched.
                all.retain(|it| it.migration != *name);
            } else if let Some(footprint) = all.iter_mut().find(|it| it.migration == *name) {
                self.add(footprint, stretch, &trail.rest);
                if !row.is_pending {
                    self.finish(txn, footprint)?;
                }
            }
        }

        if all != before.migrations {
            txn.put(key, pb::Footprints { migrations: all }.encode_to_vec());
        }
        Ok(())
    }

    /// After a rollback, a migration that has changed nothing begins anew.
    fn begin(&self, all: &mut Vec<pb::Footprint>, migration: &str) {
        all.retain(|it| it.migration != migration);
        if all.len() == FOOTPRINTS_MAX {
            all.remove(0);
        }

        let own = self.declaration.collections.iter().filter(|it| it.map.is_empty());
        let spared = own.map(|it| it.name.clone()).collect();
        all.push(pb::Footprint { migration: migration.into(), spared, ..<_>::default() });
    }

    /// `rest` is the end of the call, in which only writes can be those of a migration.
    fn add(&self, footprint: &mut pb::Footprint, stretch: &Stretch, rest: &Stretch) {
        let collections = || self.declaration.collections.iter();
        let is_touched = |it: &Collection| {
            let shared = [abi::TIMES, abi::FAILED, abi::RETRIES];
            stretch.touches(&it.name)
                || rest.writes(&it.name)
                || has_timers(it) && shared.iter().any(|name| stretch.touches(name))
        };
        let defers_work = self.has_effects
            || stretch.writes(abi::ALARM)
            || collections().any(|it| has_timers(it) && stretch.writes(&it.name));

        footprint.has_written |= stretch.has_written;
        footprint.spared.retain(|name| {
            // A version that continues the migration may no longer declare the collection.
            let mut parts =
                collections().filter(|it| it.name == *name || it.map == *name).peekable();
            !defers_work && parts.peek().is_some() && !parts.any(is_touched)
        });
    }

    fn finish(&self, txn: &Txn, footprint: &mut pb::Footprint) -> Result<(), HostFault> {
        footprint.is_finished = true;
        for name in std::mem::take(&mut footprint.spared) {
            if footprint.has_written && sdk_rows::has_rows(txn, self.module, &name)? {
                footprint.spared.push(name);
            }
        }
        Ok(())
    }
}

fn has_timers(collection: &Collection) -> bool {
    matches!(collection.kind(), Kind::Schedule | Kind::Timer)
}
