//! A file that holds a part of the reserve, for a start on a volume without any free space.
//!
//! A node needs space before it can free any: for a checkpoint of what it applies again, and for the
//! log of deletes. Only a start removes the file. While the node runs, whatever fills the volume
//! would take that space too.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::{fs, io};

use balsa_engine::marks::Mark;
use balsa_engine::storage::Files;

use crate::config::Config;

const FILE: &str = "ballast.bin";
/// Enough for a segment of the log and a checkpoint of the default size.
const USUAL_BYTES: u64 = 128 * 1024 * 1024;

/// What the ballast in a data directory takes on the disk.
pub fn bytes(dir: &Path) -> u64 {
    fs::metadata(dir.join(FILE)).map_or(0, |file| file.len().min(file.blocks() * 512))
}

/// Creates the ballast, unless it has the right size.
pub fn create(config: &Config) -> io::Result<()> {
    let needed = USUAL_BYTES.max(4 * config.storage.changes_bytes_max() as u64);
    let path = config.data_dir.join(FILE);
    match needed.min(config.storage.reserve_bytes / 4) {
        wanted if wanted == bytes(&config.data_dir) => Ok(()),
        0 => fs::remove_file(path),
        wanted => Files.allocate(&path, wanted).inspect_err(|_| _ = fs::remove_file(&path)),
    }
}

/// Removes the ballast if less than half of the reserve is free beside it.
pub(crate) fn free_if_needed(config: &Config) {
    let free = Files.capacity(&config.data_dir).map_or(u64::MAX, |disk| disk.available);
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
