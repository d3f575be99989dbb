//! Whether the leader's check of an activation still holds at its index.
//!
//! Commands go on while voters compile. This compares no declarations, so that the comparison can
//! change from release to release: the leader names the handlers, and repeats an outdated check.

use std::ops::ControlFlow;

use balsa_protocol::command::{self as pb, EffectState};

use super::{StateMachine, rows};
use crate::storage::keys;
use crate::wasm::{HostFault, Module};

impl StateMachine {
    /// Whether, since the check, a module was activated that may call `module` or be called by it,
    /// or an effect was asked for that one of the named handlers has yet to take.
    pub(super) fn is_check_outdated(
        &self,
        activate: &pb::Activate,
        module: &Module,
    ) -> Result<bool, HostFault> {
        let Some(pb::Checked { index, handlers, empty, rows: seen }) = &activate.checked else {
            return Ok(false);
        };
        let mut newer = self.view.registry.iter().filter(|(_, other)| other.generation > *index);
        if newer.any(|(_, other)| module.invokes() || other.module.invokes()) {
            return Ok(true);
        }
        for pb::CheckedRow { key, value } in seen {
            let stored =
                self.txn.get(&keys::Key::State { module: &activate.name, key }.encode())?;
            if stored.as_deref() != Some(&value[..]) {
                return Ok(true);
            }
        }
        for prefix in empty {
            let start = [&keys::state_prefix(&activate.name)[..], &prefix[..]].concat();
            let mut has_rows = false;
            self.txn.scan(&start, keys::after_prefix(&start).as_deref(), false, &mut |_, _| {
                has_rows = true;
                ControlFlow::Break(())
            })?;
            if has_rows {
                return Ok(true);
            }
        }
        if handlers.is_empty() {
            return Ok(false);
        }
        let is_unseen = |row: pb::Effect| {
            row.index > *index && row.module == activate.name && handlers.contains(&row.handler)
        };
        for outbox in self.view.outboxes() {
            for state in [EffectState::Waiting, EffectState::Held, EffectState::Failed] {
                let (first, mut found) = (outbox.queue(state).first, Ok(false));
                let (start, end) = keys::effects_from(outbox.target(), state, first);
                self.txn.scan(&start, Some(&end), false, &mut |_, row| {
                    found = rows::decode(row).map(is_unseen);
                    match found {
                        Ok(false) => ControlFlow::Continue(()),
                        _ => ControlFlow::Break(()),
                    }
                })?;
                if found? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}
