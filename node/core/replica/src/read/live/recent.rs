//! The newest state, and the last changes.

use std::collections::VecDeque;
use std::sync::Arc;

use balsa_engine::state_machine::{Changes, View};
use balsa_protocol::limits::CHANGES_BYTES_MAX;

/// Memory of a batch besides its keys.
const BATCH_BYTES: usize = 64;

/// Keeps changes while there are live streams, up to [`CHANGES_BYTES_MAX`].
pub(super) struct Recent {
    pub(super) view: Arc<View>,
    /// Has a clone for each stream that may wait for changes.
    pub(super) listeners: Arc<()>,
    /// With the index after each batch, oldest first.
    changes: VecDeque<(u64, Arc<Changes>)>,
    bytes: usize,
    /// All changes after this index are in `changes`.
    since: u64,
    pub(super) wake_is_queued: bool,
}

impl Recent {
    pub(super) fn new(view: Arc<View>) -> Self {
        Self {
            since: view.index(),
            view,
            listeners: Arc::default(),
            changes: VecDeque::new(),
            bytes: 0,
            wake_is_queued: false,
        }
    }

    pub(super) fn has_listeners(&self) -> bool {
        Arc::strong_count(&self.listeners) > 1
    }

    /// Adds the changes up to the present state. Returns whether to queue a job for them.
    pub(super) fn add(&mut self, changes: Changes) -> bool {
        let index = self.view.index();
        if !self.has_listeners() {
            (self.changes, self.bytes, self.since) = (VecDeque::new(), 0, index);
            return false;
        }
        self.bytes += BATCH_BYTES + changes.bytes();
        self.changes.push_back((index, Arc::new(changes)));
        while self.bytes > CHANGES_BYTES_MAX
            && let Some((index, oldest)) = self.changes.pop_front()
        {
            self.bytes -= BATCH_BYTES + oldest.bytes();
            self.since = index;
        }
        !std::mem::replace(&mut self.wake_is_queued, true)
    }

    /// What has changed after `index`; `None`: not all of it is known any more.
    pub(super) fn after(&self, index: u64) -> Option<Vec<Arc<Changes>>> {
        self.between(index, u64::MAX)
    }

    /// The same up to the state of index `last`.
    pub(super) fn between(&self, index: u64, last: u64) -> Option<Vec<Arc<Changes>>> {
        let later = self.changes.iter().rev().take_while(|(at, _)| *at > index);
        let within = later.filter(|(at, _)| *at <= last).map(|(_, changes)| changes.clone());
        (self.since <= index).then(|| within.collect())
    }
}
