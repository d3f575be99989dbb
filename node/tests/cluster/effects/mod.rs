//! Calls between modules, and effects.

mod booking;
mod callees;
mod charges;
mod handlers;
pub(crate) mod operators;
