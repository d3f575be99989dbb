//! Log indexes that restores and recoveries have skipped.
//!
//! The earlier cluster may have used them, for changes that are lost. Modules get them, so that
//! they can tell a client which has seen such an index.

use std::ops::Range;
use std::sync::Arc;

use prost::Message;

use super::repeats::LostTime;
use super::versions::Feature;
use super::{StateMachine, View, rows};
use crate::storage::ReadView;
use crate::storage::keys::Key;
use crate::wasm::HostFault;

/// Beyond this, the two oldest gaps become one, with the indexes between them.
const GAPS_MAX: usize = 16;

#[derive(Message)]
pub(super) struct Row {
    /// The first index of each gap, and the first one after it.
    #[prost(uint64, repeated, tag = "1")]
    bounds: Vec<u64>,
    /// Of the last restore, if the state had modules with timers.
    #[prost(message, optional, tag = "2")]
    pub(super) lost: Option<LostTime>,
    /// Whether the last restore's backup already derived the keys of effects from their names.
    #[prost(bool, tag = "3")]
    pub(super) had_names: bool,
}

pub(super) fn load(view: &ReadView) -> Result<Arc<[Range<u64>]>, HostFault> {
    let Row { bounds, .. } = rows::load(view, Key::Gaps)?.unwrap_or_default();
    Ok(bounds.as_chunks().0.iter().map(|[start, end]| *start..*end).collect())
}

impl View {
    /// The indexes that restores and recoveries have skipped.
    pub fn gaps(&self) -> &[Range<u64>] {
        &self.gaps
    }
}

impl StateMachine {
    /// Records that the log continues at `next` instead of after the last applied entry.
    pub(super) fn add_gap(&mut self, next: u64) -> Result<(), HostFault> {
        let gap = self.view.progress.index() + 1..next;
        if gap.is_empty() {
            return Ok(());
        }
        let mut gaps = [&self.view.gaps[..], &[gap]].concat();
        if gaps.len() > GAPS_MAX {
            let oldest = gaps.remove(0);
            gaps[0].start = oldest.start;
        }
        let bounds = gaps.iter().flat_map(|gap| [gap.start, gap.end]).collect();
        // The new log begins at the time of the restore, in microseconds.
        let lost = self.lost_time(next / 1000)?;
        let had_names = self.view.progress.has(Feature::NamedEffects);
        self.txn.put(Key::Gaps.encode(), Row { bounds, lost, had_names }.encode_to_vec());
        self.view.gaps = gaps.into();
        Ok(())
    }
}
