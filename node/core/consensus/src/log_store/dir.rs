//! The directory of the log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use balsa_engine::storage::Disk;

use super::error::Error;

/// A directory without subdirectories.
#[derive(Debug, Clone)]
pub(super) struct Dir {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) path: PathBuf,
}

impl Dir {
    /// Opens the directory at `path`, and creates it if necessary.
    pub(super) fn open(disk: Arc<dyn Disk>, path: &Path) -> Result<Self, Error> {
        disk.create_dir(path).map_err(Error::io("create", path))?;
        Ok(Self { disk, path: path.to_owned() })
    }

    /// The numbers of the files with this extension, in order.
    pub(super) fn numbers(&self, extension: &str) -> Result<Vec<u64>, Error> {
        let files = self.disk.list(&self.path).map_err(Error::io("list", &self.path))?;
        let files = files.iter().filter(|file| file.extension().is_some_and(|it| it == extension));
        let mut numbers: Vec<u64> =
            files.filter_map(|file| file.file_stem()?.to_str()?.parse().ok()).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// Renames durably, and replaces a file named `to`.
    pub(super) fn rename(&self, from: &str, to: &str) -> Result<(), Error> {
        let path = self.path.join(from);
        let renamed = self.disk.rename(&path, &self.path.join(to));
        renamed.and_then(|()| self.disk.sync_dir(&self.path)).map_err(Error::io("rename", &path))
    }

    /// Removes durably.
    pub(super) fn remove(&self, name: &str) -> Result<(), Error> {
        let path = self.path.join(name);
        let removed = self.disk.remove(&path);
        removed.and_then(|()| self.disk.sync_dir(&self.path)).map_err(Error::io("remove", &path))
    }
}
