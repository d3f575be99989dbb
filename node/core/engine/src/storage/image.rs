//! One commit of a state file, opened by a redb of its own that cannot change the file.

use std::fmt;
use std::io;

use redb::{ReadOnlyDatabase, StorageBackend};

use super::Error;
use super::sums::{Commit, PAGE_BYTES};

/// The flag in redb's header that a writer sets for as long as it has the file open.
const RECOVERY_REQUIRED: u8 = 2;

struct Image<R> {
    commit: Commit,
    read: R,
}

/// Opens `commit`, whose pages `read` supplies. Fails if it needs a repair.
///
/// It is opened only for reading: with its assertions, a redb that can write first reads all pages.
pub(super) fn open(
    commit: Commit,
    read: impl Fn(u64, &mut [u8]) -> Result<(), Error> + Send + Sync + 'static,
    cache_bytes: usize,
) -> Result<ReadOnlyDatabase, Error> {
    let image = Image { commit: as_if_closed(commit), read };
    Ok(redb::Builder::new().set_cache_size(cache_bytes).open_read_only_with_backend(image)?)
}

/// redb opens only a cleanly closed file for reading. The header of such a file also has its exact
/// size, whereas a commit that shrinks the file is ahead of it. redb's design notes have the layout.
fn as_if_closed(mut commit: Commit) -> Commit {
    commit.header[9] &= !RECOVERY_REQUIRED;

    let [header_pages, data_pages, full_regions, trailing_pages, ..] =
        commit.header[16..].as_chunks_mut().0
    else {
        unreachable!("a header has a fixed size");
    };
    let header_pages = u64::from(u32::from_le_bytes(*header_pages));
    let region_pages = header_pages + u64::from(u32::from_le_bytes(*data_pages));
    let pages = commit.file_bytes / PAGE_BYTES as u64 - 1;
    *full_regions = ((pages / region_pages) as u32).to_le_bytes();
    *trailing_pages = ((pages % region_pages).saturating_sub(header_pages) as u32).to_le_bytes();
    commit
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

    /// redb checks the integrity only of a file that it can write. Its new header is dropped.
    fn write(&self, offset: u64, _: &[u8]) -> io::Result<()> {
        if offset == 0 { Ok(()) } else { Err(io::ErrorKind::ReadOnlyFilesystem.into()) }
    }
}

impl<R> fmt::Debug for Image<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Image").field("sequence", &self.commit.sequence).finish_non_exhaustive()
    }
}
