//! Reads the entries to which the rows of an index refer, several in one call of the host.
//!
//! A loop gets one entry at first, and then twice as many as it has taken, so an early exit pays for
//! few others. After a write, what was read ahead is dropped, so the loop sees present values.

use prost::bytes::{Buf, Bytes};

use crate::map::entries::Reading;
use crate::scan::{Items, Listed};
use crate::{imports, local, name};

const ENTRIES_MAX: usize = 64;
/// A batch ends with the value that reaches this size. With larger ones, a loop would grow the memory
/// of its instance, which could then not be reused.
const BATCH_BYTES: u32 = 6 * 1024;
/// Room for a usual state key with its length.
const KEY_BYTES: usize = 24;
/// In place of the length of a value.
const ABSENT: u32 = u32::MAX;

pub(super) struct Batch {
    listed: Listed,
    /// State keys and values that were not taken yet, each behind its length.
    keys: Bytes,
    values: Bytes,
    /// Entries that were taken from it.
    taken: usize,
    /// [`local::WRITES`] when it was read.
    writes: u32,
    /// A page begins anew, also if a loop has taken entries before.
    reading: Reading,
}

impl Batch {
    pub(super) fn new(listed: Listed) -> Self {
        let (keys, values) = Default::default();
        Self { listed, keys, values, taken: 0, writes: 0, reading: Reading::Loop }
    }

    /// The state key and the value of a row's entry, if that exists. It must be called for each row
    /// of a page, with the rows `ahead` of it.
    pub(super) fn take(
        &mut self,
        row: &[u8],
        ahead: Items<'_>,
        reading: Reading,
    ) -> Option<(Bytes, Bytes)> {
        if self.writes != local::WRITES.get() || self.reading != reading {
            (self.values, self.taken, self.reading) = (Bytes::new(), 0, reading);
        }
        if self.values.is_empty() {
            let is_first_of_page = self.taken == 0 && reading == Reading::Page;
            let entries = if is_first_of_page { ENTRIES_MAX } else { 2 * self.taken };
            self.read(row, ahead, entries.min(ENTRIES_MAX));
        }

        self.taken += 1;
        let key_len = self.keys.get_u32_le();
        let key = self.keys.split_to(key_len as usize);
        match self.values.get_u32_le() {
            ABSENT => None,
            len => Some((key, self.values.split_to(len as usize))),
        }
    }

    /// Reads at least the entry of `row`.
    fn read<'a>(&mut self, mut row: &'a [u8], mut ahead: Items<'a>, entries: usize) {
        // Their memory can be used again.
        (self.keys, self.values) = Default::default();
        let prefix = name::map_prefix(self.listed.map);
        let mut keys = Vec::with_capacity(entries.min(ahead.len()) * KEY_BYTES);
        // Name and key of the index, which neighbouring rows often share.
        let mut head = None;
        for _ in 0..entries.max(1) {
            let key = head.and_then(|head| name::after(row, head));
            match key.or_else(|| (self.listed.key_of)(row)) {
                Some(key) => {
                    head = Some(&row[..row.len() - key.len()]);
                    keys.extend_from_slice(&((prefix.len() + key.len()) as u32).to_le_bytes());
                    keys.extend_from_slice(&prefix);
                    keys.extend_from_slice(key);
                }
                // No entry has the empty key.
                None => keys.extend_from_slice(&[0; 4]),
            }
            let Some((next, _)) = ahead.next() else { break };
            row = next;
        }

        self.values = imports::get_many(&keys, BATCH_BYTES).into();
        (self.keys, self.taken, self.writes) = (keys.into(), 0, local::WRITES.get());
    }
}
