//! Migrations that convert many rows in one call of their module.
//!
//! Calls of the module wait for the whole migration, and a call for each row would take most of
//! that time. But only a single row is sure to have the limits of a command to itself. A batch
//! that fails is undone and forgotten, and its entry goes on with single rows. So each entry makes
//! progress, and a migration stops only at a row that fails alone.
//!
//! Nothing about batches is stored: each entry finds their size anew. The replicated state depends
//! on these sizes, so a change needs a new apply version.

use balsa_sdk::abi::SMALL_STEP;

use super::StateMachine;
use super::alarms::{Ringing, reply_of};
use super::digest::Fold;
use super::tasks::{FUEL_DIVISOR, TASKS_MAX, nth};
use super::versions::Feature;
use crate::command::{Outcome, Reply};
use crate::wasm::{Call, Context, HostFault, Module};

/// A batch has at most so many times the rows of the one before.
const GROWTH_MAX: u32 = 16;
const ROWS_MAX: u32 = 4096;

impl StateMachine {
    /// Whether the small steps of `module` run in batches.
    pub(super) fn takes_batches(&self, module: &Module) -> bool {
        self.view.progress.has(Feature::Batches)
            && module.declaration().is_some_and(|declaration| declaration.takes_batches)
    }

    /// Runs steps while they have the token [`SMALL_STEP`], until the entry has used its fuel.
    pub(super) fn run_batches(
        &mut self,
        mut ringing: Ringing<'_>,
        entry: Context,
        fold: &mut Fold,
    ) -> Result<Reply, HostFault> {
        let limits = self.view.limits_of(ringing.active);
        let mut fuel_left = limits.command_fuel / FUEL_DIVISOR;
        let mut reply = Reply::default();
        let mut rows = 1;
        let mut has_failed = false;
        for number in 0..TASKS_MAX {
            let call = Call::batch(rows, nth(entry, number), &limits);
            let rung = self.ring(&ringing, "backfill", call)?;
            let is_ok = matches!(rung.outcome, Outcome::Ok(_));
            if !is_ok && rows > 1 {
                // Its fuel does not count: that of a trap depends on where the compiler counts it.
                has_failed = true;
                rows = 1;
                continue;
            }

            reply = reply_of(&rung);
            if !is_ok {
                self.back_off(ringing.row);
                break;
            }
            self.merge(fold)?;

            fuel_left = fuel_left.saturating_sub(rung.fuel_used);
            if !has_failed {
                rows = next_rows(rows, rung.fuel_used, fuel_left);
            }
            match self.due_alarm(&ringing.row.module) {
                Some(row) if fuel_left > 0 && row.backfill() == SMALL_STEP => ringing.row = row,
                _ => break,
            }
        }
        Ok(reply)
    }
}

/// The size of the next batch, after one of `rows` has used `fuel_used`.
fn next_rows(rows: u32, fuel_used: u64, fuel_left: u64) -> u32 {
    let affordable = fuel_left.saturating_mul(rows.into()) / fuel_used.max(1);
    u32::try_from(affordable).unwrap_or(u32::MAX).clamp(1, ROWS_MAX.min(GROWTH_MAX * rows))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_grows_within_the_fuel_that_its_entry_has_left() {
        assert_eq!(next_rows(1, 30_000, 6_000_000), 16);
        assert_eq!(next_rows(256, 2_000_000, 4_000_000), 512);
        assert_eq!(next_rows(16, 5_000_000, 1000), 1);
        assert_eq!(next_rows(1000, 0, u64::MAX), ROWS_MAX);
    }
}
