//! A file system in memory, for the empty database below a host's changes.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use balsa_engine::storage::{Disk, File};
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Memory(Mutex<BTreeMap<PathBuf, Content>>);

#[derive(Debug, Clone, Default)]
struct Content(Arc<Mutex<Vec<u8>>>);

impl Disk for Memory {
    fn create_dir(&self, _dir: &Path) -> Result<()> {
        Ok(())
    }

    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>> {
        Ok(self.0.lock().keys().filter(|path| path.parent() == Some(dir)).cloned().collect())
    }

    fn open(&self, path: &Path) -> Result<Box<dyn File>> {
        Ok(Box::new(self.0.lock().get(path).ok_or(ErrorKind::NotFound)?.clone()))
    }

    fn create(&self, path: &Path) -> Result<Box<dyn File>> {
        self.0.lock().insert(path.into(), Content::default());
        self.open(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        let mut files = self.0.lock();
        let content = files.remove(from).ok_or(ErrorKind::NotFound)?;
        files.insert(to.into(), content);
        Ok(())
    }

    fn remove(&self, path: &Path) -> Result<()> {
        Ok(self.0.lock().remove(path).map(drop).ok_or(ErrorKind::NotFound)?)
    }

    fn sync_dir(&self, _dir: &Path) -> Result<()> {
        Ok(())
    }
}

impl File for Content {
    fn size(&self) -> Result<u64> {
        Ok(self.0.lock().len() as u64)
    }

    fn set_size(&self, size: u64) -> Result<()> {
        self.0.lock().resize(size as usize, 0);
        Ok(())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<()> {
        let range = offset as usize..offset as usize + buffer.len();
        buffer.copy_from_slice(self.0.lock().get(range).ok_or(ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        let (mut content, end) = (self.0.lock(), offset as usize + bytes.len());
        if content.len() < end {
            content.resize(end, 0);
        }
        content[offset as usize..end].copy_from_slice(bytes);
        Ok(())
    }

    fn sync(&self) -> Result<()> {
        Ok(())
    }
}
