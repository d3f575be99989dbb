//! Calls between modules, and effects.

mod answers;
mod booking;
mod callees;
mod charges;
mod handlers;
mod late_retries;
mod ledgers;
mod named_keys;
mod needs;
pub(crate) mod operators;
mod providers;
mod repeats;
