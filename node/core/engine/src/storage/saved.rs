//! Rows that a test host returns to, again and again.

use super::memory::Layer;
use super::{ReadView, Txn};

/// Changed rows that each return copies. More are moved to a layer that all returns share.
const COPIED_MAX: usize = 256;

/// Unlike a view, this shares no layer with later changes, and so keeps none of them in memory.
#[derive(Debug, Clone)]
pub(crate) struct SavedRows {
    pub(crate) below: ReadView,
    recent: Layer,
}

impl SavedRows {
    /// It may take the layer that a checkpoint needs, so none can follow a return.
    pub(crate) fn of(view: &ReadView) -> Self {
        let mut below = ReadView { recent: Layer::default(), ..view.clone() };
        let mut recent = Layer::default();
        let is_small = view.recent.with_changes(|rows| rows.len() <= COPIED_MAX);
        if is_small { &mut recent } else { &mut below.older }.extend(&view.recent);
        Self { below, recent }
    }

    pub(crate) fn begin(&self) -> Txn {
        Txn::new(ReadView { recent: self.recent.clone(), ..self.below.clone() })
    }
}
