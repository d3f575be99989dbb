//! The file system, behind a trait, so that tests can use a disk that fails.
//!
//! [`Files`] is the real one. The simulated disk of the tests loses what was not synced.

use std::fmt::Debug;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};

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

    /// Advises the system to read only what is asked for, and to cache that in single pages.
    fn disable_read_ahead(&self) {}

    /// Advises the system to drop a part from its cache, so that the next read is from the disk.
    fn uncache(&self, _offset: u64, _bytes: u64) {}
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
    /// The capacity of the file system of `dir`, if it says.
    pub fn capacity(self, dir: &Path) -> Option<Capacity> {
        // Through libc, where the simulator can answer; `rustix` calls the kernel directly.
        let stats = nix::sys::statvfs::statvfs(dir).ok()?;
        let bytes = |blocks: u64| blocks.saturating_mul(stats.fragment_size());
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
        // Without it, the file is only slower.
        let _ = rustix::fs::fadvise(self, 0, None, rustix::fs::Advice::Random);
    }

    fn uncache(&self, offset: u64, bytes: u64) {
        // Without it, damage on the disk is found only after the system has evicted the page.
        let bytes = std::num::NonZero::new(bytes);
        let _ = rustix::fs::fadvise(self, offset, bytes, rustix::fs::Advice::DontNeed);
    }

    #[allow(unsafe_code, reason = "`rustix` and `nix` have no safe function for this call")]
    fn write_back(&self, offset: u64, bytes: u64) -> io::Result<()> {
        use libc::{
            SYNC_FILE_RANGE_WAIT_AFTER, SYNC_FILE_RANGE_WAIT_BEFORE, SYNC_FILE_RANGE_WRITE,
        };
        let flags =
            SYNC_FILE_RANGE_WAIT_BEFORE | SYNC_FILE_RANGE_WRITE | SYNC_FILE_RANGE_WAIT_AFTER;
        let (offset, bytes) = (offset.cast_signed(), bytes.cast_signed());
        // SAFETY: the call gets numbers only, and the file is open.
        if unsafe { libc::sync_file_range(self.as_raw_fd(), offset, bytes, flags) } == 0 {
            return Ok(());
        }
        let error = io::Error::last_os_error();
        match error.kind() {
            // This system does not have the call, or does not allow it.
            ErrorKind::Unsupported | ErrorKind::InvalidInput | ErrorKind::PermissionDenied => {
                Ok(())
            }
            // A failed write is reported only once, so the next `sync` would not know of it.
            _ => Err(error),
        }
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
