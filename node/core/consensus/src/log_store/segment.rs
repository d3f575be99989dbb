//! A segment: one file of the log.

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use balsa_engine::storage::File;

use super::dir::Dir;
use super::error::{Damage, Error, is_unreadable};

/// An open segment. Each reader holds an `Arc`, so that the file is not reused meanwhile.
#[derive(Debug)]
pub(super) struct Segment {
    pub(super) number: u64,
    pub(super) file_bytes: u64,
    path: PathBuf,
    file: Box<dyn File>,
}

/// The file with the log's salt.
pub(super) const META: &str = "log.meta";
/// The extension of a segment.
pub(super) const SEGMENT: &str = "log";
/// A file that is being created.
pub(super) const UNFINISHED: &str = "new.tmp";

/// Zeros between two syncs.
const ZERO_STEP_BYTES: usize = 4 * 1024 * 1024;
/// Zeros in one write. Linux caches a larger write as one unit (a folio), and then goes through all
/// blocks of that unit for each later append and sync.
const ZERO_WRITE_BYTES: usize = 64 * 1024;

/// The name of segment `number`.
pub(super) fn segment_name(number: u64) -> String {
    file_name(number, SEGMENT)
}

pub(super) fn file_name(number: u64, extension: &str) -> String {
    format!("{number:010}.{extension}")
}

impl Segment {
    /// Opens the file of segment `number`.
    pub(super) fn open(dir: &Dir, number: u64) -> Result<Self, Error> {
        Self::open_as(dir, number, SEGMENT)
    }

    /// The same for a file with another extension.
    pub(super) fn open_as(dir: &Dir, number: u64, extension: &str) -> Result<Self, Error> {
        let path = dir.path.join(file_name(number, extension));
        let file = dir.disk.open(&path).map_err(Error::io("open", &path))?;
        // Read-ahead creates large folios, which slow down later appends: see `ZERO_WRITE_BYTES`.
        file.disable_read_ahead();
        let file_bytes = file.size().map_err(Error::io("read the size of", &path))?;
        Ok(Self { number, file_bytes, path, file })
    }

    /// Creates the file of segment `number`, with `bytes` durable zeros. `pause` is as in
    /// [`Self::zero`].
    pub(super) fn create(
        dir: &Dir,
        number: u64,
        bytes: u64,
        pause: impl Fn(Duration),
    ) -> Result<Self, Error> {
        let path = dir.path.join(UNFINISHED);
        let file = dir.disk.create(&path).map_err(Error::io("create", &path))?;
        let unfinished = Self { number, file_bytes: 0, path, file };
        unfinished.zero(0, bytes, pause)?;
        dir.rename(UNFINISHED, &segment_name(number))?;
        Self::open(dir, number)
    }

    /// An error at `offset` of this segment.
    pub(super) fn damaged(&self, offset: u64, damage: Damage) -> Error {
        Error::Damaged { file: self.path.clone(), offset, damage }
    }

    /// Fills `buffer` from `offset`. Bytes that cannot be read twice in a row are damaged.
    pub(super) fn read(&self, buffer: &mut [u8], offset: u64) -> Result<(), Error> {
        let read = self.file.read_at(buffer, offset).or_else(|_| self.file.read_at(buffer, offset));
        read.map_err(|error| self.read_error(offset, error))
    }

    /// The same past the page cache.
    pub(super) fn read_from_disk(&self, offsets: Range<u64>) -> Result<Vec<u8>, Error> {
        let Range { start, end } = offsets;
        let mut bytes = vec![0; (end - start) as usize];
        let read = self.file.read_from_disk(&mut bytes, start);
        let read = read.or_else(|_| self.file.read_from_disk(&mut bytes, start));
        read.map(|()| bytes).map_err(|error| self.read_error(start, error))
    }

    fn read_error(&self, offset: u64, error: io::Error) -> Error {
        match is_unreadable(&error) {
            true => self.damaged(offset, Damage::Unreadable(error.to_string())),
            false => Error::io("read", &self.path)(error),
        }
    }

    /// Writes without syncing.
    pub(super) fn write(&self, bytes: &[u8], offset: u64) -> Result<(), Error> {
        self.file.write_at(bytes, offset).map_err(Error::io("write", &self.path))
    }

    /// Makes all writes durable.
    pub(super) fn sync(&self) -> Result<(), Error> {
        self.file.sync().map_err(Error::io("sync", &self.path))
    }

    /// Reads `from..to`, writes it again, and makes it durable.
    pub(super) fn rewrite(&self, from: u64, to: u64) -> Result<(), Error> {
        let mut bytes = vec![0; to.saturating_sub(from) as usize];
        self.read(&mut bytes, from)?;
        self.write(&bytes, from)?;
        self.sync()
    }

    /// Writes durable zeros to `from..to`, in steps, so that syncs of other files do not wait long.
    /// Calls `pause` after each step, with the time that it took.
    pub(super) fn zero(&self, from: u64, to: u64, pause: impl Fn(Duration)) -> Result<(), Error> {
        let zeros = vec![0; ZERO_WRITE_BYTES];
        for start in (from..to).step_by(ZERO_STEP_BYTES) {
            let (begun, end) = (Instant::now(), to.min(start + ZERO_STEP_BYTES as u64));
            for at in (start..end).step_by(ZERO_WRITE_BYTES) {
                self.write(&zeros[..ZERO_WRITE_BYTES.min((end - at) as usize)], at)?;
            }
            self.sync()?;
            pause(begun.elapsed());
        }
        Ok(())
    }

    /// Extends the file with durable zeros, for a record that would not fit.
    pub(super) fn grow(&mut self, file_bytes: u64) -> Result<(), Error> {
        self.zero(self.file_bytes, file_bytes, drop)?;
        self.file_bytes = file_bytes;
        Ok(())
    }
}
