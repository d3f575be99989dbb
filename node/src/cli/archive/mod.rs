//! What the entries of an archive did, for audits and dry runs.

mod reach;
mod step;

pub(super) use self::reach::{effect_changes, row_changes};
pub(super) use self::step::{Rows, Step, row_change};
