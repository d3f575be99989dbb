//! What tells a data directory from a copy of it.
//!
//! A false alarm takes a healthy node out of its cluster. So only what no restart, no new owner and
//! no new mount can change counts, and only if it is known both now and from an earlier start.
//! Inode and device numbers do not count: some file systems renumber them, and a copy can get the
//! same.

use std::path::Path;

use super::ClaimAnswer;

/// The types of the file systems on which a time of birth has been seen to outlast a new mount and
/// a power cut. Others may make one up, for example at each mount. Btrfs is left out, because
/// older kernels lose that time when they replay its log after a power cut.
const TRIED_FILE_SYSTEMS: [u32; 4] = [
    0x0000_ef53, // ext4
    0x5846_5342, // XFS
    0x0102_1994, // tmpfs
    0x794c_7630, // OverlayFS
];

/// When a file was created, in nanoseconds. `None` if its file system does not keep that reliably.
pub type BirthTime = fn(&Path) -> Option<u128>;

/// What a starting node can find out about its volume.
#[derive(Debug, Clone)]
pub struct Evidence {
    /// Changes with a snapshot of the disk, which keeps the files as they are.
    pub claim: ClaimAnswer,
    /// Changes with a copy of the files.
    pub birth_time: BirthTime,
}

impl Evidence {
    /// Nothing is known, so nothing is a copy.
    pub const NONE: Self = Self { claim: ClaimAnswer::Absent, birth_time: |_| None };
}

/// The [`BirthTime`] of a real file system.
pub fn birth_time(path: &Path) -> Option<u128> {
    let birth = balsa_engine::platform::current().birth(path)?;
    TRIED_FILE_SYSTEMS.contains(&birth.file_system).then_some(birth.time.as_nanos())
}
