//! A file that holds space for a start on a volume that has no other left.
//!
//! A node needs space before it can free any: for a checkpoint of what it applies again, and for the
//! log of deletes. Only a start removes the file. While the node runs, whatever fills the volume
//! would take that space too.

use std::os::unix::fs::MetadataExt;
use std::{fs, io};

use balsa_engine::marks::Mark;
use balsa_engine::storage::Files;

use crate::config::Config;

const FILE: &str = "ballast.bin";
/// More is not needed, since the log's files and checkpoints shrink with the free space.
const BYTES_MAX: u64 = 128 * 1024 * 1024;

/// Creates or enlarges the ballast, with at most half of the space beyond the reserve. Returns
/// whether it has its full size.
pub fn grow(config: &Config) -> io::Result<bool> {
    let (path, reserve) = (config.data_dir.join(FILE), config.storage.reserve_bytes);
    let wanted = BYTES_MAX.min(reserve / 4);
    let held = fs::metadata(&path).map_or(0, |file| file.len().min(file.blocks() * 512));
    if held >= wanted {
        return Ok(true);
    }
    let bytes = wanted.min(free_bytes(config).saturating_add(held).saturating_sub(reserve) / 2);
    if bytes == wanted || bytes > 2 * held {
        Files.allocate(&path, bytes).inspect_err(|_| _ = fs::remove_file(&path))?;
    }
    Ok(bytes == wanted)
}

fn free_bytes(config: &Config) -> u64 {
    Files.capacity(&config.data_dir).map_or(u64::MAX, |disk| disk.available)
}

/// Removes the ballast if less than half of the reserve is free.
pub(crate) fn free_if_needed(config: &Config) {
    let free = free_bytes(config);
    if free < config.storage.reserve_bytes / 2
        && fs::remove_file(config.data_dir.join(FILE)).is_ok()
    {
        Mark::BallastFreed.note();
        tracing::warn!(
            free,
            "the disk is full: removed {FILE} to start; delete data or enlarge it"
        );
    }
}
