//! Messages that are likely to get past a module's validation.
//!
//! A search handles several messages in each step, and the engine takes only microseconds for one.
//! So descriptors are turned into a flat [`Schema`] once, and messages into plain trees.

mod draw;
mod json;
mod memory;
mod scalars;
mod schema;
mod topics;
mod tree;

#[cfg(test)]
mod tests;

pub(crate) use self::draw::{Draw, Taste};
pub(crate) use self::memory::Memory;
pub(crate) use self::scalars::{DURATIONS_MS, NAMES};
pub(crate) use self::schema::{Schema, TypeId};
