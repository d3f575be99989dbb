//! The heads that this writer has added, so that it can delete them without a listing.
//!
//! In a bucket with versioning, each deleted head leaves a delete marker. Under Object Lock, a week
//! of markers piles up, and the server reads them all for a full listing of the heads.

use parking_lot::Mutex;

/// Bounds the memory while no head can be deleted.
const KEYS_MAX: usize = 1024;

/// The keys since the last [`take`](Self::take). `None`: only a listing can tell.
#[derive(Default)]
pub(super) struct AddedHeads(Mutex<Option<Vec<String>>>);

impl AddedHeads {
    pub(super) fn note_stored(&self, key: String) {
        let mut keys = self.0.lock();
        match &mut *keys {
            Some(keys) if keys.len() < KEYS_MAX => keys.push(key),
            _ => *keys = None,
        }
    }

    /// After a failed write, the store may or may not have the head.
    pub(super) fn note_failure(&self) {
        *self.0.lock() = None;
    }

    pub(super) fn take(&self) -> Option<Vec<String>> {
        self.0.lock().replace(Vec::new())
    }
}
