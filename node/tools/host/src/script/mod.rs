//! Scripts for a [`Host`](crate::Host): steps, what they find, and their form as JSON lines.
//!
//! A search works with [`Step`]s, which hold encoded messages. A [`Session`] reads lines, runs them
//! and replies. docs/reference/sdks.md#the-test-harness has the format.

mod expect;
mod finding;
mod json;
mod known;
mod lines;
mod profile;
mod read;
mod reply;
mod session;
mod step;
mod told;
mod types;
mod was;
mod write;

pub use finding::{Finding, Kind, check};
pub(crate) use known::Known;
pub use lines::{LineError, lines};
pub use read::examples;
pub use session::{Environment, LineResult, Replied, Session};
pub use step::{Activate, Done, Step};
pub use types::answer_type;

#[cfg(test)]
mod tests;
