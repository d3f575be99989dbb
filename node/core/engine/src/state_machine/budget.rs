//! What entries may store while a disk is full.
//!
//! Commands cannot enlarge a module's state then. But their keys and replies are stored, and so are
//! answers of targets, alarms, uploads and the writes of migrations. So the leader gives each entry
//! a budget, which is a part of the disk's reserve. Every row that such entries write counts against
//! it, and every row that they delete gives its bytes back. An entry without a budget ends the
//! count.
//!
//! Half of the budget is only for small additions, so that large replies cannot hold up deletes.
//! Rows of which a module has only a few, such as its alarm, count but are never refused.
//!
//! The fingerprints of opaque keys stay for a day, and would use up the budget that deletes and a
//! hotfix need. So from apply version 15 on, fingerprints have a budget of their own.

use balsa_protocol::limits::SMALL_REPLY_BYTES;

use super::StateMachine;
use crate::marks::Mark;
use crate::storage::keys;
use crate::wasm::HostFault;

/// The budget of the entry that is being applied.
#[derive(Debug, Clone, Copy)]
pub(super) struct Budget {
    bytes: u64,
    /// Those that are counted already.
    session_bytes: u64,
}

/// What the running command may add to its writes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Room {
    budget_bytes: u64,
    spent_bytes: u64,
    /// Through its writes so far.
    growth: i64,
}

impl Room {
    pub(super) const UNLIMITED: Self = Self { budget_bytes: u64::MAX, spent_bytes: 0, growth: 0 };

    /// Whether a disk is full.
    pub(super) fn is_limited(self) -> bool {
        self.budget_bytes < u64::MAX
    }

    /// Whether its writes fit, with so many more bytes.
    pub(super) fn fits(self, bytes: u64) -> bool {
        let added = bytes.saturating_add_signed(self.growth);
        let limit = self.budget_bytes / if added <= SMALL_REPLY_BYTES as u64 { 1 } else { 2 };
        let fits = added <= limit.saturating_sub(self.spent_bytes);
        if !fits {
            Mark::BudgetSpent.note();
        }
        fits
    }

    /// What responses may take before old ones are evicted, if they took `bytes` when the disk became
    /// full. Nearly all of the budget stays for recent responses and for a hotfix.
    pub(super) fn for_old_responses(self, bytes: u64) -> u64 {
        bytes.saturating_add(self.budget_bytes / 8)
    }

    /// Whether there may be another fingerprint, if those since the disk became full take so many
    /// bytes of the file. A command that deletes rows makes room for its own.
    pub(super) fn fits_fingerprint(self, bytes: u64) -> bool {
        self.growth < 0 || bytes < self.budget_bytes.saturating_add(self.budget_bytes / 2)
    }
}

impl StateMachine {
    /// Begins an entry with this budget; 0: it has none.
    pub(super) fn begin_budget(&mut self, bytes: u64) {
        debug_assert!(!self.txn.has_written(), "earlier writes would count against this budget");
        let progress = &mut self.view.progress;
        self.budget = (bytes > 0).then_some(Budget { bytes, session_bytes: progress.key_bytes() });
        if bytes == 0 {
            progress.spent_bytes = 0;
        }
    }

    pub(super) fn room(&self) -> Result<Room, HostFault> {
        let growth = self.budget.map_or(Ok(0), |budget| self.uncounted(budget))?;
        Ok(Room { growth, ..self.empty_room() })
    }

    /// The room of a command that has written nothing.
    pub(super) fn empty_room(&self) -> Room {
        let spent_bytes = self.view.progress.spent_bytes;
        let room = |budget: Budget| Room { budget_bytes: budget.bytes, spent_bytes, growth: 0 };
        self.budget.map_or(Room::UNLIMITED, room)
    }

    /// Counts the running command's writes, before they are merged.
    pub(super) fn spend(&mut self) -> Result<(), HostFault> {
        if let Some(budget) = self.budget {
            let (growth, progress) = (self.uncounted(budget)?, &mut self.view.progress);
            progress.spent_bytes = progress.spent_bytes.saturating_add_signed(growth);
            self.budget = Some(Budget { session_bytes: progress.key_bytes(), ..budget });
        }
        Ok(())
    }

    fn uncounted(&self, budget: Budget) -> Result<i64, HostFault> {
        // Sessions count by their sum: when a pack reaches its row depends on a node's batches.
        let progress = &self.view.progress;
        let mut others = 0;
        let mut from = Vec::new();
        let kept = progress.kept.as_ref().map(|_| keys::kept_keys());
        for (start, end) in [keys::sessions()].into_iter().chain(kept) {
            others += self.txn.growth(&from, Some(&start), 0)?;
            from = end;
        }
        others += self.txn.growth(&from, None, 0)?;
        Ok(others + progress.key_bytes() as i64 - budget.session_bytes as i64)
    }
}
