//! The file system, behind a trait, so that tests can use a disk that fails.
//!
//! [`Files`] is the real one. The simulated disk of the tests loses what was not synced.

use std::fmt::Debug;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};

use crate::platform;

/// A file system with just enough of an interface. A name (new, renamed or removed) is durable
/// after `sync_dir`, and the content of a file after its own `sync`.
pub trait Disk: Debug + Send + Sync + 'static {
    /// Creates `dir` and its parents, if necessary. Only the name of `dir` itself is then durable.
    fn create_dir(&self, dir: &Path) -> io::Result<()>;
    /// The files in `dir`, in order.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn File>>;
    /// Creates an empty file, or empties an existing one.
    fn create(&self, path: &Path) -> io::Result<Box<dyn File>>;
    /// Renames a file, and replaces a file named `to`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the names in `dir` durable.
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;

    /// The content of a small file; `None` if it does not exist.
    fn read(&self, path: &Path) -> io::Result<Option<Vec<u8>>> {
        let file = match self.open(path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut bytes = vec![0; file.size()? as usize];
        file.read_at(&mut bytes, 0)?;
        Ok(Some(bytes))
    }

    /// Writes a small file and syncs its content, but not its name.
    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let file = self.create(path)?;
        file.write_at(bytes, 0)?;
        file.sync()
    }
}

/// An open file. Other threads may read while one writes at another offset.
pub trait File: Debug + Send + Sync {
    /// Its size in bytes.
    fn size(&self) -> io::Result<u64>;
    /// Truncates the file, or extends it with zeros.
    fn set_size(&self, size: u64) -> io::Result<()>;
    /// Fills `buffer`, or fails.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
    /// Writes all of `bytes`, or fails. The file grows if necessary.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Makes content and size durable.
    fn sync(&self) -> io::Result<()>;

    /// Writes a part of the content to the disk, and waits for that. It is not durable before the
    /// next `sync`, which then has less to do.
    fn write_back(&self, _offset: u64, _bytes: u64) -> io::Result<()> {
        Ok(())
    }

    /// Begins to write all content to the disk, and waits only for what the last call has begun.
    fn begin_write_back(&self) -> io::Result<()> {
        Ok(())
    }

    /// Advises the system to read only what is asked for, and to cache that in single pages.
    fn disable_read_ahead(&self) {}

    /// Advises the system to read a part into its cache, and does not wait for that.
    fn prefetch(&self, _offset: u64, _bytes: u64) {}

    /// Advises the system to drop a part from its cache, so that the next read is from the disk.
    /// Linux keeps a large unit of its cache (a folio) that is only partly in the range, and any
    /// program that reads the file from end to end creates those.
    fn uncache(&self, _offset: u64, _bytes: u64) {}

    /// Like [`read_at`](Self::read_at), but past the system's cache if possible.
    fn read_from_disk(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_at(buffer, offset)
    }
}

/// The real file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct Files;

/// The bytes of a file system.
#[derive(Debug, Clone, Copy)]
pub struct Capacity {
    /// All of them.
    pub size: u64,
    /// Those that are free for this process.
    pub available: u64,
}

impl Files {
    /// Creates a file that takes `bytes` of the disk, without writing them.
    pub fn allocate(self, path: &Path, bytes: u64) -> io::Result<()> {
        let file = fs::File::create(path)?;
        file.set_len(bytes)?;
        rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::empty(), 0, bytes)?;
        file.sync_all()
    }

    /// The capacity of the file system of `dir`, if it says.
    pub fn capacity(self, dir: &Path) -> Option<Capacity> {
        // Through libc, where the simulator can answer; `rustix` calls the kernel directly.
        let stats = nix::sys::statvfs::statvfs(dir).ok()?;
        #[allow(clippy::useless_conversion, reason = "on macOS, the count has 32 bits")]
        let bytes =
            |blocks: libc::fsblkcnt_t| u64::from(blocks).saturating_mul(stats.fragment_size());
        Some(Capacity { size: bytes(stats.blocks()), available: bytes(stats.blocks_available()) })
    }
}

impl Disk for Files {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        fs::create_dir_all(dir)?;
        // Also if `dir` existed: the process that created it may have been killed before this.
        let parent = dir.parent().filter(|parent| !parent.as_os_str().is_empty());
        parent.map_or(Ok(()), |parent| self.sync_dir(parent))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let mut paths =
            fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        Ok(paths)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(Box::new(fs::File::options().read(true).write(true).open(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        let mut options = fs::File::options();
        Ok(Box::new(options.read(true).write(true).create(true).truncate(true).open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        fs::File::open(dir)?.sync_all()
    }
}

impl File for fs::File {
    fn size(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.set_len(size)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_all_at(bytes, offset)
    }

    fn sync(&self) -> io::Result<()> {
        // fdatasync, which also writes a changed size.
        self.sync_data()
    }

    fn disable_read_ahead(&self) {
        platform::current().disable_read_ahead(self);
    }

    fn prefetch(&self, offset: u64, bytes: u64) {
        platform::current().prefetch(self, offset, bytes);
    }

    fn uncache(&self, offset: u64, bytes: u64) {
        platform::current().uncache(self, offset, bytes);
    }

    fn read_from_disk(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        if platform::current().read_direct(self, buffer, offset)? {
            return Ok(());
        }
        self.uncache(offset, buffer.len() as u64);
        self.read_exact_at(buffer, offset)
    }

    fn write_back(&self, offset: u64, bytes: u64) -> io::Result<()> {
        platform::current().write_back(self, offset, bytes)
    }

    fn begin_write_back(&self) -> io::Result<()> {
        platform::current().begin_write_back(self)
    }
}

/// Once set, the file is not written any more: neither by a checkpoint that is under way on another
/// thread, nor by redb when the last view of it is dropped. By then it may be open again, or
/// replaced. It holds a checkpoint, exactly as after a crash.
#[derive(Debug, Clone, Default)]
pub(super) struct Seal(Arc<RwLock<bool>>);

impl Seal {
    /// Waits for a write that has begun.
    pub(super) fn set(&self) {
        *self.0.write() = true;
    }

    pub(super) fn is_set(&self) -> bool {
        *self.0.read()
    }

    /// Fails if the seal is set. It cannot be set while the guard exists.
    pub(super) fn check(&self) -> io::Result<RwLockReadGuard<'_, bool>> {
        let sealed = self.0.read();
        if *sealed {
            return Err(io::Error::other("the database is closed for writing"));
        }
        Ok(sealed)
    }
}
