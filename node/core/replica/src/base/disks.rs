//! Whether the disk of the data directory answers.

use std::time::Duration;

use balsa_consensus::watched_disk::WatchedDisk;

/// Far longer than the sync of a disk that works.
const LOG_STALL_MAX: Duration = Duration::from_secs(3);
/// Network volumes recover from pauses of half a minute, and a restart would not help then.
const STALL_MAX: Duration = Duration::from_secs(60);

/// The operations of the log and of the state on the data directory's disk.
#[derive(Debug, Default)]
pub(crate) struct Disks {
    pub(crate) log: WatchedDisk,
    pub(crate) state: WatchedDisk,
}

impl Disks {
    /// How long the oldest operation has been waiting.
    pub(crate) fn stall(&self) -> Duration {
        self.log.stall().max(self.state.stall())
    }

    /// Whether this process should go on running; if not, why.
    pub(crate) fn check_liveness(&self) -> Result<(), String> {
        answers(self.stall(), STALL_MAX)
    }

    /// Whether the log can be written; if not, why. A slow sync of the state delays no command.
    pub(crate) fn check_log(&self) -> Result<(), String> {
        answers(self.log.stall(), LOG_STALL_MAX)
    }
}

fn answers(stall: Duration, max: Duration) -> Result<(), String> {
    match stall < max {
        true => Ok(()),
        false => Err(format!("its disk has not answered for {} s", stall.as_secs())),
    }
}
