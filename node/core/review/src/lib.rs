//! Decides whether a new version of a module may become active.
//!
//! The leader, `balsa module check` and `balsa module dry-run` all make a [`Review`], and act on
//! that one value. They differ only in the [`Evidence`] that they have.
//!
//! ```text
//! Review::compare    is the version compatible with the clients and the stored data?
//! Review::rehearse   on a copy of the state: migrations ─▶ background work ─▶ calls ─▶ invariant
//! LateRows::check    on the leader: the rows that were written since the copy was made
//! ```
//!
//! | file | |
//! |---|---|
//! | `review` | the result: objections, warnings, and what was not checked |
//! | `candidate` | the version, and what a review may use |
//! | `evidence` | the state, the entries after it, and remembered calls |
//! | `sample`, `rewind` | how a node remembers calls, and the rows that commands have changed |
//! | `steps` | the order of the steps |
//! | `compare` | the comparison with the active version, which commands and tools use too |
//! | `rehearsal` | migrations and background work |
//! | `trial` | calls, timers and the invariant |
//! | `score` | what those have counted and found |
//! | `earlier` | when an earlier rejection still holds |
//! | `words` | findings in words |
//! | `invariant`, `replay` | what `balsa audit` and `dry-run --replay` use too |
//!
//! No log entry depends on this crate, so it may read the clock, and change in any release. It
//! blocks, and needs a thread that [can run modules](balsa_engine::wasm::on_a_deep_stack).

mod candidate;
pub mod compare;
mod earlier;
mod evidence;
pub mod invariant;
mod rehearsal;
pub mod replay;
mod review;
mod rewind;
mod sample;
mod score;
mod steps;
mod trial;
pub mod words;

#[cfg(test)]
mod tests;

pub use self::candidate::{Bounds, Candidate, Stage, Urgency, Watcher};
pub use self::earlier::{is_by_rehearsal, is_of_a_call};
pub use self::evidence::{Evidence, Listening};
pub use self::rehearsal::{Figures, LateRows, compares_indexes};
pub use self::review::Review;
pub use self::rewind::{Rewind, Rewinds};
pub use self::sample::{Sample, Selection, merge_samples};
pub use self::score::is_login;
pub use self::steps::ReviewedCopy;
