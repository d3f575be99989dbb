//! The first sector of the state file, which names its last commit.
//!
//! ```text
//! "balsa state 1\n", u64le id of the file, u64le sequence, u32le CRC-32C of all these, zeros
//! ```
//!
//! It is written after the commit's record in `state.sums` is durable. So checksums that end before
//! the stamp are damaged or old, and so is a stamp that is more than one commit behind them.
//!
//! It takes the place of redb's header, so versions that do not keep the checksums refuse the file.

use std::path::Path;

use super::damage::damaged;
use super::{Error, File, io_error};

/// A disk writes a sector completely, or not at all.
pub(super) const SECTOR_BYTES: usize = 512;
const MAGIC: &[u8] = b"balsa state 1\n";

/// A commit of a state file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Stamp {
    pub(super) file_id: u64,
    pub(super) sequence: u64,
}

impl Stamp {
    /// The stamp in the first sector of the file at `path`.
    pub(super) fn decode(sector: &[u8; SECTOR_BYTES], path: &Path) -> Result<Self, Error> {
        let numbers = sector[MAGIC.len()..].as_chunks().0;
        let [file_id, sequence] = [numbers[0], numbers[1]].map(u64::from_le_bytes);
        let stamp = Some(Self { file_id, sequence }).filter(|stamp| stamp.encode() == sector);
        stamp.ok_or_else(|| damaged(path, "its first page is unreadable"))
    }

    /// Writes the stamp, durably.
    pub(super) fn write(self, file: &dyn File, path: &Path) -> Result<(), Error> {
        file.write_at(&self.encode(), 0).and_then(|()| file.sync()).map_err(io_error("write", path))
    }

    fn encode(self) -> Vec<u8> {
        let mut sector =
            [MAGIC, &self.file_id.to_le_bytes(), &self.sequence.to_le_bytes()].concat();
        sector.extend(crc32c::crc32c(&sector).to_le_bytes());
        sector.resize(SECTOR_BYTES, 0);
        sector
    }
}

/// The first sector of the state file at `path`.
pub(super) fn first_sector(file: &dyn File, path: &Path) -> Result<[u8; SECTOR_BYTES], Error> {
    let size = file.size().map_err(io_error("read", path))?;
    let mut sector = [0; SECTOR_BYTES];
    match size {
        0 => Err(damaged(path, "the file is empty")),
        _ if size < SECTOR_BYTES as u64 => Err(damaged(path, format!("it has only {size} bytes"))),
        _ => file.read_from_disk(&mut sector, 0).map(|()| sector).map_err(io_error("read", path)),
    }
}
