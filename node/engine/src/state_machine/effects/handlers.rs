//! Whether a new version has the handlers that effects wait for. Like a precheck, this is not part
//! of applying an entry.

use std::collections::BTreeSet;

use balsa_protocol::command::EffectState;

use crate::state_machine::View;
use crate::wasm::{HostFault, Module};

/// A module without a list can use any number of names.
const NAMES_MAX: usize = 16;

impl View {
    /// Why `new` could not take the answers to waiting and held effects. If it may have lost a
    /// handler, this reads all of them, so it blocks.
    pub fn missing_handlers(&self, new: &Module) -> Result<Option<String>, HostFault> {
        let name = new.name();
        let is_other = self.registry.row(name).is_some_and(|row| row.hash != new.hash().0[..]);
        let Some(kept) = new.handlers().filter(|_| is_other) else { return Ok(None) };
        // Not known of a stopped module, whose code is not loaded.
        let lost = self.registry.get(name).and_then(|old| old.module.handlers_lost_in(new));
        if lost.as_ref().is_some_and(Vec::is_empty) {
            return Ok(None);
        }
        let missing = self.awaited_handlers(name, |handler| match &lost {
            Some(lost) => lost.contains(&handler),
            None => !handler.is_empty() && !kept.contains(&handler),
        })?;
        let list: String = missing.iter().flat_map(|handler| ["\n- ", handler]).collect();
        Ok((!missing.is_empty()).then(|| {
            format!(
                "{name} {} lacks handlers that effects wait for:{list}\nkeep them until `balsa \
                 effects list` has no effect for them, or set allow_breaking = true",
                new.version()
            )
        }))
    }

    fn awaited_handlers(
        &self,
        module: &str,
        is_lost: impl Fn(&str) -> bool,
    ) -> Result<BTreeSet<String>, HostFault> {
        let mut found = BTreeSet::new();
        for outbox in self.outboxes() {
            for state in [EffectState::Waiting, EffectState::Held] {
                let mut after = Some(0);
                while let Some(number) = after {
                    let rows = self.effects(outbox.target(), state, number, usize::MAX)?;
                    after = rows.last().map(|row| row.number);
                    for row in rows {
                        if row.module == module && is_lost(&row.handler) && found.len() < NAMES_MAX
                        {
                            found.insert(row.handler);
                        }
                    }
                }
            }
        }
        Ok(found)
    }
}
