//! The files of the state, and how they change together.
//!
//! ```text
//! data_dir/state/state.redb   the pages
//! data_dir/state/state.sums   their checksums
//! data_dir/state/next.sums    the checksums of a file that is about to be the state
//! data_dir/state/damaged      exists if damage was found
//! data_dir/tmp/N.redb, N.sums snapshots that are being received, or a compaction; removed at open
//! ```
//!
//! A new or converted state file needs new checksums at the same moment. They first become
//! `next.sums`. Then the state file is replaced or stamped, which decides. Last, `next.sums` is
//! renamed. After a crash, it is renamed if it belongs to the stamp, and removed otherwise. So
//! `state.sums` exists only if there has been a stamped state file, and one that is missing or
//! plain is then damage.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::convert::{convert, is_plain};
use super::damage::{damage, damaged, marker};
use super::pages::Pages;
use super::stamp::{Stamp, first_sector};
use super::sums::{self, rename};
use super::{Disk, Error, io_error};

/// Counts the snapshots received by this process, so that two at a time have two names.
static INCOMING: AtomicU64 = AtomicU64::new(1);

/// The state's part of a data directory.
#[derive(Debug, Clone)]
pub(super) struct Directory {
    pub(super) disk: Arc<dyn Disk>,
    data_dir: PathBuf,
    state: PathBuf,
    pub(super) file: PathBuf,
    pub(super) sums: PathBuf,
    next_sums: PathBuf,
    tmp: PathBuf,
}

/// Whether the state in `data_dir` has no checksums yet. Opening it then reads all of it, and makes
/// it unreadable for versions that do not keep them.
pub fn needs_conversion(disk: &dyn Disk, data_dir: &Path) -> Result<bool, Error> {
    let path = data_dir.join("state/state.redb");
    let file = match disk.open(&path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(false),
        opened => opened.map_err(io_error("open", &path))?,
    };
    match first_sector(&*file, &path) {
        Err(Error::Damaged(_)) => Ok(false),
        sector => Ok(is_plain(&sector?)),
    }
}

impl Directory {
    /// Creates the directories, and clears what a crash left in `tmp/`.
    pub(super) fn prepare(disk: Arc<dyn Disk>, data_dir: &Path) -> Result<Self, Error> {
        let (state, tmp) = (data_dir.join("state"), data_dir.join("tmp"));
        for dir in [&state, &tmp] {
            disk.create_dir(dir).map_err(io_error("create", dir))?;
        }
        for path in disk.list(&tmp).map_err(io_error("list", &tmp))? {
            if path.extension().is_some_and(|extension| extension == "redb" || extension == "sums")
            {
                disk.remove(&path).map_err(io_error("remove", &path))?;
            }
        }
        let [file, sums, next_sums] =
            ["state.redb", "state.sums", "next.sums"].map(|name| state.join(name));
        Ok(Self { disk, data_dir: data_dir.into(), state, file, sums, next_sums, tmp })
    }

    /// Opens the state file, after converting it if necessary. `None` if there has never been one.
    pub(super) fn open(&self, expected: bool, cache_bytes: usize) -> Result<Option<Pages>, Error> {
        if let Some(text) = damage(&*self.disk, &self.data_dir)? {
            return Err(Error::Damaged(text));
        }
        // The process that changed the names may have been killed before this.
        self.sync()?;
        if !self.has(&self.file)? {
            return match expected || self.has(&self.sums)? {
                true => Err(damaged(&self.file, "the file is missing, but this node had a state")),
                false => Ok(None),
            };
        }
        if needs_conversion(&*self.disk, &self.data_dir)? {
            if self.has(&self.sums)? {
                return Err(damaged(&self.file, "it is older than its checksums in state.sums"));
            }
            convert(&self.disk, &self.file, &self.next_sums, cache_bytes)?;
        }
        if self.has(&self.next_sums)? {
            self.settle_next_sums()?;
        }
        Pages::open(&self.disk, &self.file, &self.sums).map(Some)
    }

    fn settle_next_sums(&self) -> Result<(), Error> {
        let file = self.disk.open(&self.file).map_err(io_error("open", &self.file))?;
        let stamp = Stamp::decode(&first_sector(&*file, &self.file)?, &self.file)?;
        match sums::verify(&*self.disk, &self.next_sums, stamp) {
            Err(Error::Damaged(_)) => self.remove(&self.next_sums),
            Err(error) => Err(error),
            Ok(()) => {
                // Its sync may have failed.
                stamp.write(&*file, &self.file)?;
                rename(&*self.disk, &self.next_sums, &self.sums)
            }
        }
    }

    /// Names for a new state file and its checksums.
    pub(super) fn incoming(&self) -> [PathBuf; 2] {
        let number = INCOMING.fetch_add(1, Ordering::Relaxed);
        ["redb", "sums"].map(|extension| self.tmp.join(format!("{number}.{extension}")))
    }

    /// Makes durable files the state. Reads nothing of the old one, which may be damaged.
    pub(super) fn adopt(&self, [file, sums]: &[PathBuf; 2]) -> Result<(), Error> {
        rename(&*self.disk, sums, &self.next_sums)?;
        rename(&*self.disk, file, &self.file)?;
        rename(&*self.disk, &self.next_sums, &self.sums)?;
        let marker = marker(&self.data_dir);
        if self.has(&marker)? { self.remove(&marker) } else { Ok(()) }
    }

    fn has(&self, path: &PathBuf) -> Result<bool, Error> {
        Ok(self.disk.list(&self.state).map_err(io_error("list", &self.state))?.contains(path))
    }

    fn remove(&self, path: &Path) -> Result<(), Error> {
        self.disk.remove(path).map_err(io_error("remove", path))?;
        self.sync()
    }

    fn sync(&self) -> Result<(), Error> {
        self.disk.sync_dir(&self.state).map_err(io_error("sync", &self.state))
    }
}
