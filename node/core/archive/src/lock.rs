//! Locks of the file system, which end with their process.

use std::fs::{File, TryLockError};
use std::path::Path;

#[derive(Debug)]
pub struct Lock(File);

impl Lock {
    /// Waits for it. `None` if the file system has no locks.
    pub(crate) fn shared(path: &Path) -> Option<Self> {
        File::open(path).and_then(|file| file.lock_shared().map(|()| Self(file))).ok()
    }

    pub fn exclusive(file: File) -> Result<Self, TryLockError> {
        file.try_lock().map(|()| Self(file))
    }
}

impl Drop for Lock {
    // A child process that is being started has the descriptor too.
    fn drop(&mut self) {
        let _ = self.0.unlock();
    }
}
