//! Checksums for a state file of data format 2, which is a plain redb file.
//!
//! They are computed from the very bytes that redb's integrity check reads, so no page gets a
//! checksum without having passed that check. The file is not written before its checksums are
//! durable. Then one write, of the stamp, converts it.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

use super::damage::damaged;
use super::pages::{HEADER_BYTES, new_file_id, numbered, read_error};
use super::stamp::{SECTOR_BYTES, first_sector};
use super::sums::{Commit, Sums, SumsFile, sum};
use super::view::open_table;
use super::{Disk, Error, File, image, io_error};

/// Whether a file that begins with `sector` is a plain redb file.
pub(super) fn is_plain(sector: &[u8; SECTOR_BYTES]) -> bool {
    sector.starts_with(b"redb\x1a\x0a\xa9\x0d\x0a")
}

/// Checks the plain file at `path`, writes its checksums to `sums`, and stamps it.
pub(super) fn convert(
    disk: &Arc<dyn Disk>,
    path: &Path,
    sums: &Path,
    cache_bytes: usize,
) -> Result<(), Error> {
    let file: Arc<dyn File> = disk.open(path).map_err(io_error("open", path))?.into();
    // The commit records the size, which may not be durable yet.
    file.sync().map_err(io_error("sync", path))?;
    let commit = Commit {
        file_id: new_file_id(),
        sequence: 0,
        file_bytes: file.size().map_err(io_error("read", path))?,
        header: first_sector(&*file, path)?[..HEADER_BYTES].to_vec(),
    };
    let checked = catch_unwind(AssertUnwindSafe(|| check(&file, path, &commit, cache_bytes)));
    let found = match checked {
        Err(_) => return Err(damaged(path, "it fails redb's integrity check")),
        Ok(Err(Error::Redb(error))) => {
            return Err(damaged(path, format!("it fails redb's integrity check: {error}")));
        }
        Ok(found) => found?,
    };
    SumsFile::create(disk.clone(), sums.into())?.append(&found.whole_record(commit.clone()))?;
    let dir = sums.parent().expect("it is in the directory of the state");
    disk.sync_dir(dir).map_err(io_error("sync", dir))?;
    commit.stamp().write(&*file, path)
}

/// Runs redb's check, and returns the checksums of the pages that it has read.
fn check(
    file: &Arc<dyn File>,
    path: &Path,
    commit: &Commit,
    cache_bytes: usize,
) -> Result<Sums, Error> {
    let sums = Arc::new(Mutex::new(Sums::default()));
    let (file, path, found) = (file.clone(), path.to_owned(), sums.clone());
    let read = move |offset, pages: &mut [u8]| {
        file.read_at(pages, offset).map_err(|error| read_error(&path, offset, error))?;
        let mut found = found.lock();
        for (page, bytes) in numbered(offset, pages) {
            match (found.get(page), sum(bytes)) {
                (0, sum) => found.set(page, sum),
                (first, sum) if first == sum => {}
                _ => return Err(damaged(&path, format!("two reads of page {page} differ"))),
            }
        }
        Ok(())
    };
    image::check_integrity(commit.clone(), read.clone(), cache_bytes)?;
    // The check falls back to an older commit in silence. This fails if it has.
    open_table(&image::open(commit.clone(), read, 0)?)?;
    Ok(std::mem::take(&mut sums.lock()))
}
