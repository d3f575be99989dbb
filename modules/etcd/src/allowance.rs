//! Counts keys, so that a command refuses too many before its node has to stop it.

use balsa_sdk::limits::COMMAND_RESPONSE_BYTES_MAX;

/// A command has the fuel to delete or return so many, and a watcher the memory for their changes.
pub(crate) const KEYS_MAX: usize = 120_000;

/// The keys and bytes that are left.
#[derive(Clone, Copy)]
pub(crate) struct Allowance {
    pub(crate) keys: usize,
    pub(crate) bytes: usize,
}

impl Allowance {
    /// What one revision deletes, without values.
    pub(crate) const DELETIONS: Self = Self { keys: KEYS_MAX, bytes: 24 << 20 };
    /// What one command returns.
    pub(crate) const ANSWER: Self = Self { keys: KEYS_MAX, bytes: COMMAND_RESPONSE_BYTES_MAX };

    /// The deletions that one log entry writes: some tens of milliseconds.
    pub(crate) fn step() -> Self {
        #[cfg(not(test))]
        let keys = 2000;
        #[cfg(test)]
        let keys = crate::tests::STEP_KEYS.get();
        Self { keys, bytes: 512 << 10 }
    }

    /// Counts a key of this size, and returns whether it fits. After one that does not, none does.
    pub(crate) fn take(&mut self, bytes: usize) -> bool {
        let fits = self.keys > 0 && bytes <= self.bytes;
        (self.keys, self.bytes) = if fits { (self.keys - 1, self.bytes - bytes) } else { (0, 0) };
        fits
    }
}
