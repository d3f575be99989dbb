//! Rows that a test host returns to, again and again.

use super::layer::Layer;
use super::{ReadView, Row, Txn};

/// Changed rows that each return copies. More are moved to a layer that all returns share.
const COPIED_MAX: usize = 256;

/// Unlike a view, this shares no layer with later changes, and so keeps none of them in memory.
#[derive(Debug, Clone)]
pub(crate) struct SavedRows {
    pub(crate) below: ReadView,
    recent: Vec<Row>,
}

impl SavedRows {
    /// It may take the layer that a checkpoint needs, so none can follow a return.
    pub(crate) fn of(view: &ReadView) -> Self {
        let mut below = ReadView { recent: Layer::default(), ..view.clone() };
        let mut recent: Vec<_> = view.recent.iter().collect();
        if recent.len() > COPIED_MAX {
            below.older = Layer::default();
            let rows = view.older.iter().chain(std::mem::take(&mut recent));
            rows.for_each(|row| below.older.insert(row));
        }
        Self { below, recent }
    }

    pub(crate) fn begin(&self) -> Txn {
        let mut recent = Layer::default();
        self.recent.iter().for_each(|row| recent.insert(row.clone()));
        Txn::new(ReadView { recent, ..self.below.clone() })
    }
}
