//! Messages that are likely to get past a module's validation.
//!
//! A search handles several messages in each step, and the engine takes only microseconds for one.
//! So descriptors are turned into a flat [`Schema`] once, and messages into plain trees.

mod constants;
mod draw;
mod json;
mod memory;
mod odds;
mod scalars;
mod schema;
mod topics;
mod tree;

#[cfg(test)]
mod tests;

pub use self::constants::Constants;
pub(crate) use self::draw::{Draw, Taste};
pub(crate) use self::memory::Memory;
use self::odds::Odds;
pub(crate) use self::scalars::{DURATIONS_MS, NAMES};
pub(crate) use self::schema::{Schema, TypeId};
pub(crate) use self::topics::words;

/// All that messages are drawn from.
#[derive(Debug)]
pub(crate) struct Values {
    pub(crate) schema: Schema,
    pub(crate) memory: Memory,
    pub(crate) odds: Odds,
    pub(crate) constants: Vec<Constants>,
}

impl Values {
    pub(crate) fn new(schema: Schema) -> Self {
        Self { schema, memory: Memory::new(), odds: Odds::new(), constants: Vec::new() }
    }

    /// Remembers the values of a message. Returns a hash of which fields and variants it has.
    pub(crate) fn note(&mut self, id: TypeId, message: &bytes::Bytes) -> u64 {
        self.memory.note_tree(&self.schema, id, self.schema.decode(id, message, memory::VALUES_MAX))
    }
}
