//! What a module has read for a live query, or for a live stream of another one.

use std::collections::BTreeSet;

use super::keys;
use crate::wasm::KeyRange;

/// Beyond this, all keys of the module count as read. Each waiting stream holds its ranges.
const BYTES_MAX: usize = 64 * 1024;
/// Memory of a range besides its bounds.
const RANGE_BYTES: usize = 256;

/// Ranges of the stored keys of one module.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    ranges: BTreeSet<KeyRange>,
    bytes: usize,
    /// See [`State::note_clock`](crate::wasm::State::note_clock).
    pub(crate) has_clock: bool,
    /// See [`State::note_caller`](crate::wasm::State::note_caller).
    pub(crate) has_caller: bool,
}

impl Reads {
    pub(super) fn add(&mut self, start: Vec<u8>, end: Option<Vec<u8>>) {
        let bytes = RANGE_BYTES + start.len() + end.as_ref().map_or(0, Vec::len);
        if self.bytes <= BYTES_MAX && self.ranges.insert(KeyRange { start, end }) {
            self.bytes += bytes;
        }
    }

    /// Ranges that cover all reads of the module called `name`.
    pub(crate) fn into_ranges(self, name: &str) -> BTreeSet<KeyRange> {
        if self.bytes <= BYTES_MAX {
            return self.ranges;
        }
        let start = keys::state_prefix(name);
        [KeyRange { end: keys::after_prefix(&start), start }].into()
    }
}
