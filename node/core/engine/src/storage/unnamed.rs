//! A [`Disk`] for temporary copies of a state, whose rows must not outlive their process.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use super::{Disk, File};

/// Files that have a path only in this map. The system deletes them when the process ends, even by
/// `kill -9`. Nothing is read or written at those paths.
#[derive(Debug)]
pub struct UnnamedFiles {
    folder: PathBuf,
    files: Mutex<BTreeMap<PathBuf, fs::File>>,
}

impl UnnamedFiles {
    /// The files take their room from the file system of `folder`.
    pub fn new(folder: PathBuf) -> Self {
        Self { folder, files: Mutex::default() }
    }

    /// Creates an empty file, which replaces any other at `path`.
    pub fn create_file(&self, path: &Path) -> io::Result<fs::File> {
        let file = tempfile::tempfile_in(&self.folder).map_err(|error| {
            let why = format!("no temporary file in {}: {error}", self.folder.display());
            io::Error::new(error.kind(), why)
        })?;
        self.files.lock().insert(path.into(), file.try_clone()?);
        Ok(file)
    }
}

impl Disk for UnnamedFiles {
    fn create_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        Ok(self.files.lock().keys().filter(|path| path.parent() == Some(dir)).cloned().collect())
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(self.files.lock().get(path).ok_or(ErrorKind::NotFound)?.try_clone()?))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(self.create_file(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = self.files.lock();
        let file = files.remove(from).ok_or(ErrorKind::NotFound)?;
        files.insert(to.into(), file);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.files.lock().remove(path).ok_or(ErrorKind::NotFound)?;
        Ok(())
    }

    fn sync_dir(&self, _dir: &Path) -> io::Result<()> {
        Ok(())
    }
}
