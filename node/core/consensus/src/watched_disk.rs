//! A disk that knows how long its oldest operation has been waiting.
//!
//! This tells a disk that hangs from work that takes long, such as a migration or a checkpoint,
//! which consists of many operations.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use balsa_engine::storage::{Disk, File, Files};
use parking_lot::Mutex;

/// A sync gets extra time for the bytes that it has to write, which can be a whole snapshot.
const SLOW_BYTES_PER_MS: u64 = 16 * 1024;

/// The real file system, watched. Clones share their operations.
#[derive(Debug, Clone, Default)]
pub struct WatchedDisk {
    running: Arc<Mutex<Vec<Instant>>>,
    written_bytes: Arc<AtomicU64>,
}

#[derive(Debug)]
struct WatchedFile {
    file: Box<dyn File>,
    disk: WatchedDisk,
    unsynced_bytes: AtomicU64,
    /// Those that the last `begin_write_back` has begun to write.
    begun_bytes: AtomicU64,
}

impl WatchedDisk {
    /// How long the oldest operation has been waiting.
    pub fn stall(&self) -> Duration {
        self.running.lock().iter().min().map_or(Duration::ZERO, Instant::elapsed)
    }

    /// All bytes that were written to its files.
    pub fn written_bytes(&self) -> u64 {
        self.written_bytes.load(Ordering::Relaxed)
    }

    /// Runs an operation, which counts as waiting from `since` on.
    pub fn watch_since<T>(&self, since: Instant, operation: impl FnOnce() -> T) -> T {
        self.running.lock().push(since);
        let result = operation();
        let mut running = self.running.lock();
        let at = running.iter().position(|at| *at == since).expect("it was added above");
        running.swap_remove(at);
        result
    }

    fn watch<T>(&self, operation: impl FnOnce() -> T) -> T {
        self.watch_since(Instant::now(), operation)
    }

    fn file(&self, file: Box<dyn File>) -> Box<dyn File> {
        Box::new(WatchedFile {
            file,
            disk: self.clone(),
            unsynced_bytes: AtomicU64::new(0),
            begun_bytes: AtomicU64::new(0),
        })
    }
}

impl WatchedFile {
    /// Runs an operation that may wait until so many bytes are on the disk.
    fn watch_writing<T>(&self, bytes: u64, operation: impl FnOnce() -> T) -> T {
        let extra = Duration::from_millis(bytes / SLOW_BYTES_PER_MS);
        self.disk.watch_since(Instant::now() + extra, operation)
    }
}

impl Disk for WatchedDisk {
    fn create_dir(&self, dir: &Path) -> io::Result<()> {
        self.watch(|| Files.create_dir(dir))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.watch(|| Files.list(dir))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.file(self.watch(|| Files.open(path))?))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn File>> {
        Ok(self.file(self.watch(|| Files.create(path))?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.watch(|| Files.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.watch(|| Files.remove(path))
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.watch(|| Files.sync_dir(dir))
    }
}

#[deny(clippy::missing_trait_methods, reason = "a default would hide what the real file does")]
impl File for WatchedFile {
    fn size(&self) -> io::Result<u64> {
        self.file.size()
    }

    fn set_size(&self, size: u64) -> io::Result<()> {
        self.disk.watch(|| self.file.set_size(size))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.disk.watch(|| self.file.read_at(buffer, offset))
    }

    fn read_from_disk(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.disk.watch(|| self.file.read_from_disk(buffer, offset))
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.unsynced_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.disk.written_bytes.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        self.disk.watch(|| self.file.write_at(bytes, offset))
    }

    fn sync(&self) -> io::Result<()> {
        let unsynced = self.unsynced_bytes.swap(0, Ordering::Relaxed);
        let begun = self.begun_bytes.swap(0, Ordering::Relaxed);
        self.watch_writing(begun + unsynced, || self.file.sync())
    }

    fn begin_write_back(&self) -> io::Result<()> {
        let unsynced = self.unsynced_bytes.swap(0, Ordering::Relaxed);
        let begun = self.begun_bytes.swap(unsynced, Ordering::Relaxed);
        self.watch_writing(begun + unsynced, || self.file.begin_write_back())
    }

    fn write_back(&self, offset: u64, bytes: u64) -> io::Result<()> {
        self.disk.watch(|| self.file.write_back(offset, bytes))
    }

    fn disable_read_ahead(&self) {
        self.file.disable_read_ahead();
    }

    fn prefetch(&self, offset: u64, bytes: u64) {
        self.disk.watch(|| self.file.prefetch(offset, bytes));
    }

    fn uncache(&self, offset: u64, bytes: u64) {
        self.file.uncache(offset, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_operations_that_have_not_ended_stall_a_disk() {
        let (disk, minute) = (WatchedDisk::default(), Duration::from_secs(60));
        disk.watch_since(Instant::now().checked_sub(minute).unwrap(), || {
            // Others that end meanwhile, such as reads from the page cache, change nothing.
            disk.list(Path::new(".")).unwrap();
            assert!(disk.stall() >= minute);
        });
        assert_eq!(disk.stall(), Duration::ZERO);
        disk.watch_since(Instant::now() + minute, || assert_eq!(disk.stall(), Duration::ZERO));
    }
}
