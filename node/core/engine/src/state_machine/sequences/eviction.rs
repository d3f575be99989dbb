//! Makes room for a new sequence by evicting one that its client is unlikely to miss.
//!
//! An eviction never lets a command run twice. Each command names the log index at which its
//! sequence was opened, so later attempts get `SEQUENCE_FORGOTTEN`. The cost falls on a client that
//! still waits for a response: that client cannot learn the outcome any more.
//!
//! Each sequence has a *rank* in two orders of eviction. The order of its caller is used when that
//! caller is at its own limit, and the order of [`EVERYONE`] when the cluster is. In both orders,
//! sequences that never ran a command come first, and then the oldest.

use std::ops::ControlFlow;

use prost::Message;

use super::{ANONYMOUS, HOUR_MS, KEPT_HOURS, Owner};
use crate::state_machine::StateMachine;
use crate::state_machine::rows::{corrupt, decode};
use crate::state_machine::versions::Feature;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

/// The scope of the order that has the sequences of all callers.
pub(super) const EVERYONE: Owner = [0xff; 16];
/// A sequence that has run a command is safe from eviction for this long after its last use.
const IDLE_MS: u64 = HOUR_MS;
/// A client's first command follows its opening by a round trip. If others could evict the sequence
/// in between, two visitors would keep evicting each other, and no command would run.
const FIRST_COMMAND_MS: u64 = 5_000;
/// The time of a command is rounded up to this, so that a busy sequence seldom changes its rank.
const RANK_STEP_MS: u64 = 60_000;

/// A sequence's row without its replies.
#[derive(Clone, Copy, Message)]
pub(super) struct Summary {
    #[prost(uint64, tag = "1")]
    pub(super) opened: u64,
    #[prost(uint64, tag = "2")]
    pub(super) next: u64,
    #[prost(uint64, tag = "3")]
    pub(super) until_ms: u64,
    #[prost(uint64, tag = "5")]
    pub(super) used_ms: u64,
}

/// The place of a sequence in the orders of eviction.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Rank {
    has_run: bool,
    pub(super) used_ms: u64,
}

impl Rank {
    /// The rank of a sequence that is used at `time_ms`, and whose next number is then `next`.
    pub(super) fn after_use(next: u64, time_ms: u64) -> Self {
        let has_run = next > 0;
        let used_ms = if has_run { time_ms.next_multiple_of(RANK_STEP_MS) } else { time_ms };
        // In a row, 0 means that the time is not known.
        Self { has_run, used_ms: used_ms.max(1) }
    }

    fn keys(self, owner: Owner, id: [u8; 16]) -> [Vec<u8>; 2] {
        let Self { has_run, used_ms } = self;
        [owner, EVERYONE]
            .map(|scope| Key::SequenceRank { scope, has_run, used_ms, owner, id }.encode())
    }
}

impl Summary {
    fn rank(self) -> Rank {
        let has_run = self.next > 0;
        if self.used_ms != 0 {
            return Rank { has_run, used_ms: self.used_ms };
        }

        // A row from before eviction tells only the hour of its last use. A sequence that has run a
        // command counts as used at the end of that hour, and any other at its beginning.
        let hours_ago = KEPT_HOURS + u64::from(!has_run);
        Rank { has_run, used_ms: self.until_ms.saturating_sub(hours_ago * HOUR_MS) }
    }
}

impl StateMachine {
    pub(in crate::state_machine) fn evicts_sequences(&self) -> bool {
        self.view.progress.has(Feature::Eviction)
    }

    /// Evicts one sequence of `scope`, which is a caller or [`EVERYONE`]. Returns whether there was
    /// one that may be evicted.
    pub(super) fn evict_sequence(&mut self, scope: Owner) -> Result<bool, HostFault> {
        let now_ms = self.view.progress.time_ms;
        let unused = (false, now_ms.saturating_sub(FIRST_COMMAND_MS));
        let idle = (true, now_ms.saturating_sub(IDLE_MS));
        // A named caller can only evict its own new sequences, so no stranger gains by that.
        let is_shared = [ANONYMOUS, EVERYONE].contains(&scope);
        let just_opened = (!is_shared).then_some((false, u64::MAX));

        for (has_run, before_ms) in [unused, idle].into_iter().chain(just_opened) {
            let (start, end) = keys::sequence_ranks_before(scope, has_run, before_ms);
            let mut oldest = None;
            self.txn.scan(&start, Some(&end), false, &mut |key, _| {
                oldest = Some(key.to_vec());
                ControlFlow::Break(())
            })?;

            let Some(oldest) = oldest else { continue };
            let Some(Key::SequenceRank { owner, id, .. }) = Key::decode(&oldest) else {
                return Err(corrupt("the rank of a sequence has a malformed key"));
            };
            self.delete_sequence(owner, id)?;
            return Ok(true);
        }
        Ok(false)
    }

    /// Moves a sequence in the orders of eviction. `before` is its stored row, if it has one.
    pub(super) fn move_rank(
        &mut self,
        owner: Owner,
        id: [u8; 16],
        before: Option<Summary>,
        after: Option<Rank>,
    ) {
        let before = before.map(Summary::rank);
        if before == after {
            return;
        }
        for key in before.into_iter().flat_map(|rank| rank.keys(owner, id)) {
            self.txn.delete(key);
        }
        for key in after.into_iter().flat_map(|rank| rank.keys(owner, id)) {
            self.txn.put(key, []);
        }
    }

    /// Deletes the sequences that a restore has ended, and gives each other sequence its rank.
    ///
    /// This runs once when the cluster begins to evict, and at each restore from then on. The limit
    /// on the number of sequences bounds its work.
    pub(in crate::state_machine) fn review_sequences(&mut self) -> Result<(), HostFault> {
        let (start, end) = keys::sequences();
        let mut rows = Vec::new();
        self.txn.scan(&start, Some(&end), false, &mut |key, row| {
            rows.push((key.to_vec(), decode::<Summary>(row)));
            ControlFlow::Continue(())
        })?;

        for (key, summary) in rows {
            let Some(Key::Sequence { owner, id }) = Key::decode(&key) else {
                return Err(corrupt("a sequence has a malformed key"));
            };
            let summary = summary?;
            if self.is_restored(summary.opened) {
                self.delete_sequence(owner, id)?;
            } else {
                self.move_rank(owner, id, None, Some(summary.rank()));
            }
        }
        Ok(())
    }
}
