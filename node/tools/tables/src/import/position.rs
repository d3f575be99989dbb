//! How far an import has come, in the one number that the cluster stores with each batch.
//!
//! It has the count of the rows so far, and their checksum. So a file resumes from any machine,
//! also after a later row was mended, and no row is skipped that differs from what was sent.

use super::spool::Spooled;

/// The highest bit. The others are a checksum of all rows.
const FINISHED: u64 = 1 << 63;
/// Of an import that is not finished. The count is above them.
const CHECKSUM_BITS: u32 = 30;

/// The first rows of a file.
#[derive(Clone, Default)]
pub(super) struct Prefix {
    pub(super) count: u64,
    hasher: blake3::Hasher,
}

impl Prefix {
    pub(super) fn add(&mut self, row: &Spooled) {
        self.count += 1;
        for part in [&row.key, &row.value] {
            self.hasher.update(&(part.len() as u32).to_le_bytes()).update(part);
        }
    }

    pub(super) fn position(&self) -> u64 {
        (self.count << CHECKSUM_BITS) | (self.checksum() >> (u64::BITS - CHECKSUM_BITS))
    }

    /// The position if these are all rows.
    pub(super) fn end(&self) -> u64 {
        FINISHED | self.checksum()
    }

    fn checksum(&self) -> u64 {
        u64::from_le_bytes(*self.hasher.finalize().as_bytes().first_chunk().expect("it has 32"))
    }
}

/// The rows before a position. `None` if it is an end.
pub(super) fn count(position: u64) -> Option<u64> {
    (position < FINISHED).then_some(position >> CHECKSUM_BITS)
}
