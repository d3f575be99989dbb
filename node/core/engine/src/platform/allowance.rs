//! How a node divides its threads and its address space, where those are limited.

use rustix::process::{Resource, getrlimit};

/// For a node with the fewest threads for queries, with its streams, backups, snapshots and
/// compilations.
const THREADS_NEEDED: u64 = 32;
/// Address space for each thread: a stack for modules, an arena of libc, and a part of the rest.
const THREAD_BYTES: u64 = 512 * 1024 * 1024;

/// The limits of a process. Each is `u64::MAX` if there is none.
#[derive(Debug, Clone, Copy)]
pub struct Allowance {
    threads: u64,
    address_bytes: u64,
}

impl Allowance {
    /// The limits of this process.
    pub fn current() -> Self {
        Self {
            threads: super::current().threads_max().unwrap_or(u64::MAX),
            address_bytes: getrlimit(Resource::As).current.unwrap_or(u64::MAX),
        }
    }

    fn spare_threads(self) -> u64 {
        self.threads.min(self.address_bytes / THREAD_BYTES).saturating_sub(THREADS_NEEDED)
    }

    /// Threads that may read ahead: half of the spare ones.
    pub(crate) fn read_ahead_threads(self) -> u64 {
        self.spare_threads() / 2
    }

    /// Cores that defaults may count on. For two cores there are three threads, for clients,
    /// queries and live streams. Those get a quarter of the spare ones.
    pub fn cores(self) -> u64 {
        (self.spare_threads() / 6).max(1)
    }

    /// Memory that defaults may count on.
    pub fn memory_bytes(self) -> u64 {
        self.address_bytes / 4
    }

    /// Address space that may be reserved for instances in advance.
    pub(crate) fn pool_bytes(self) -> u64 {
        self.address_bytes / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shares(threads: u64, address_bytes: u64) -> (u64, u64) {
        let allowance = Allowance { threads, address_bytes };
        (allowance.read_ahead_threads(), allowance.cores())
    }

    #[test]
    fn only_threads_beyond_the_needed_ones_are_for_speed() {
        for (threads, gib, expected) in [(8, 4, (0, 1)), (32, 16, (0, 1)), (128, 64, (48, 16))] {
            assert_eq!(shares(threads, u64::MAX), expected);
            assert_eq!(shares(u64::MAX, gib << 30), expected);
        }
    }
}
