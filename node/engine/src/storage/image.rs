//! One commit of a state file, opened by a redb of its own that cannot change the file.

use std::fmt;
use std::io;

use redb::{RepairSession, StorageBackend};

use super::Error;
use super::sums::Commit;

struct Image<R> {
    commit: Commit,
    read: R,
}

/// Opens `commit`, whose pages `read` supplies. Fails if it needs a repair.
pub(super) fn open(
    commit: Commit,
    read: impl Fn(u64, &mut [u8]) -> Result<(), Error> + Send + Sync + 'static,
    cache_bytes: usize,
) -> Result<redb::Database, Error> {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(cache_bytes).set_repair_callback(RepairSession::abort);
    Ok(builder.create_with_backend(Image { commit, read })?)
}

/// Verifies redb's own checksums of all pages that `commit` uses.
pub(super) fn check_integrity(
    commit: Commit,
    read: impl Fn(u64, &mut [u8]) -> Result<(), Error> + Send + Sync + 'static,
    cache_bytes: usize,
) -> Result<(), Error> {
    let mut builder = redb::Builder::new();
    builder.set_cache_size(cache_bytes).set_check_integrity_on_open(true);
    Ok(builder.create_with_backend(Image { commit, read }).map(drop)?)
}

impl<R> StorageBackend for Image<R>
where
    R: Fn(u64, &mut [u8]) -> Result<(), Error> + Send + Sync + 'static,
{
    fn len(&self) -> io::Result<u64> {
        Ok(self.commit.file_bytes)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if offset == 0 {
            out.copy_from_slice(&self.commit.header[..out.len()]);
            return Ok(());
        }
        (self.read)(offset, out).map_err(io::Error::other)
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::ReadOnlyFilesystem.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    /// redb opens only a cleanly closed file for reading. So it gets this one for writing, and the
    /// flags that it sets in the header are dropped.
    fn write(&self, offset: u64, _: &[u8]) -> io::Result<()> {
        if offset == 0 { Ok(()) } else { Err(io::ErrorKind::ReadOnlyFilesystem.into()) }
    }
}

impl<R> fmt::Debug for Image<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").field("sequence", &self.commit.sequence).finish_non_exhaustive()
    }
}
