//! What the entries of an archive did, for audits and dry runs.

mod culprit;
mod reach;
mod rule;
mod step;

pub(super) use self::culprit::{Culprit, Search, Span, Survey};
pub(super) use self::reach::{effect_changes, row_changes};
pub(super) use self::rule::{Verdict, judge};
pub(super) use self::step::{Rows, Step, row_change};
