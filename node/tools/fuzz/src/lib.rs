//! Searches for the bugs of a module on a [`balsa_host::Host`].
//!
//! A [`Search`] makes many short runs from one state. It knows a module only by its descriptors, its
//! constants and what it does, and the same seed gives the same steps.
//! docs/internals/architecture.md#the-search-for-a-modules-bugs has the design.

mod answers;
mod behaviour;
mod calls;
mod corpus;
mod dice;
mod ids;
mod player;
mod search;
mod shrink;
mod tally;
mod time;
mod values;

#[cfg(test)]
mod tests;

pub use search::{Failure, Plan, Sample, Search};
pub use shrink::{remove_ranges, shrink};
pub use tally::{Calls, Tally};
pub use values::Constants;
