//! What the entries of an archive did, and what a new version of a module would do, on copies of a
//! state. This crate knows no terminal and no running node.
//!
//! | module | |
//! |---|---|
//! | `step`, `reach` | what one entry did: its request, outcome, rows, calls and effects |
//! | `rule`, `culprit` | whether an invariant holds, and which entry has broken it |
//! | `state_copy` | a state on which another version takes over |
//! | `differences` | the commands of an archive with that version, beside what has happened |
//!
//! All of it needs a thread that [can run modules](balsa_engine::wasm::on_a_deep_stack).

#![allow(missing_debug_implementations, reason = "its types hold whole states")]

mod culprit;
mod differences;
mod reach;
mod rule;
mod state_copy;
mod step;

pub use self::culprit::{Culprit, Search, Span, Survey};
pub use self::differences::{Counts, Differences};
pub use self::reach::row_changes;
pub use self::rule::{InvariantCheck, judge};
use self::state_copy::failure;
pub use self::state_copy::{ChangedRows, StateCopy, changed_rows, refused};
pub use self::step::Step;
use self::step::{Rows, row_change};
