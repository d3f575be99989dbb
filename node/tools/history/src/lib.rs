//! What the entries of an archive did, and what a new version of a module would do, on copies of a
//! state. This crate knows no terminal and no running node.
//!
//! | module | |
//! |---|---|
//! | `step`, `reach` | what one entry did: its request, outcome, rows, calls and effects |
//! | `rule`, `culprit` | whether an invariant holds, and which entry has broken it |
//! | `rehearsal` | the activation of a version on a copy |
//! | `differences` | the commands of an archive with that version, beside what has happened |
//!
//! All of it needs a thread that [can run modules](balsa_engine::wasm::on_a_deep_stack).

#![allow(missing_debug_implementations, reason = "its types hold whole states")]

mod culprit;
mod differences;
mod reach;
mod rehearsal;
mod rule;
mod step;

pub use self::culprit::{Culprit, Search, Span, Survey};
pub use self::differences::Differences;
pub use self::reach::row_changes;
pub use self::rehearsal::{ChangedRows, Ran, Rehearsal, STEPS_MAX, failure, refused};
pub use self::rule::{Verdict, judge};
pub use self::step::Step;
use self::step::{Rows, row_change};
