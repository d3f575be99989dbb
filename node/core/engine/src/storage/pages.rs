//! The state file as redb sees it: every page that is read is verified.
//!
//! redb verifies its own checksums only when it repairs a file, and panics on some damage. So the
//! check is below it. The checksums are in memory, by the position of their page, and durable in a
//! file of their own ([`sums`]). An old, zeroed or misplaced page does not match them.
//!
//! **Commits.** redb commits by flipping one bit of its header, and never overwrites a page that
//! the last commit uses. The header is kept with the checksums, so that both change together:
//!
//! 1. The pages are synced.
//! 2. The header and the new checksums are appended to `state.sums`, and synced. This commits.
//! 3. The [`Stamp`] is written and synced.
//!
//! A crash before step 2 leaves pages that do not match their checksums. They are free, and redb
//! writes a free page before it reads it. redb's other syncs only order its writes before that bit,
//! as step 1 does, and are skipped.
//!
//! **Loading.** No start opens a file that is still being received, so its commits need not be
//! durable. They only [gather](Gathered) their pages and start the disk. The first commit after the
//! load has the three steps, for all pages.

use std::fmt;
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::{Mutex, RwLock};
use redb::StorageBackend;

use super::damage::{Reporter, damaged};
use super::disk::Seal;
use super::gathered::Gathered;
use super::pace::Pace;
use super::stamp::{Stamp, first_sector};
use super::sums::{self, Commit, PAGE_BYTES, Sums, SumsFile, sum};
use super::unsynced::Unsynced;
use super::{Disk, Error, File, hints, io_error};
use crate::read_ahead;

/// The size of redb's header.
pub(super) const HEADER_BYTES: usize = 320;

/// A way to read a file: through the system's cache, or past it.
type Read = fn(&(dyn File + 'static), &mut [u8], u64) -> io::Result<()>;

/// An open state file. It has no locks on the disk: the data directory has one.
pub(super) struct Pages {
    file: Box<dyn File>,
    /// Changes when a received file becomes the state.
    path: Mutex<PathBuf>,
    sums: RwLock<Sums>,
    /// Locked for steps 2 and 3.
    sums_file: Mutex<SumsFile>,
    committed: Mutex<Commit>,
    /// No commit is made while this is locked. It is locked before the seal.
    pub(super) committing: Mutex<()>,
    /// The header and the size of the file, as redb has last set them.
    pending: Mutex<Commit>,
    unsynced: Mutex<Unsynced>,
    /// `Some` during a load. It is locked before the seal, and not while the state is written.
    gathered: Mutex<Option<Gathered>>,
    pub(super) seal: Seal,
    pub(super) pace: Pace,
    pub(super) sections: hints::Sections,
    fetched_bytes: AtomicU64,
    damage: OnceLock<String>,
    /// Set when the file is the state.
    reporter: OnceLock<Arc<Reporter>>,
}

/// [`Pages`] for redb.
#[derive(Debug)]
pub(super) struct Backend(pub(super) Arc<Pages>);

/// An id for a new state file.
pub(super) fn new_file_id() -> u64 {
    RandomState::new().hash_one(0)
}

impl Pages {
    /// An empty file.
    pub(super) fn create(disk: &Arc<dyn Disk>, path: &Path, sums: &Path) -> Result<Self, Error> {
        let file = disk.create(path).map_err(io_error("create", path))?;
        let sums_file = SumsFile::create(disk.clone(), sums.into())?;
        let header = vec![0; HEADER_BYTES];
        let commit = Commit { file_id: new_file_id(), header, ..Commit::default() };
        Ok(Self::new(file, path, sums_file, Sums::default(), commit))
    }

    /// Opens a file at its last commit, and finishes that commit.
    pub(super) fn open(disk: &Arc<dyn Disk>, path: &Path, sums: &Path) -> Result<Self, Error> {
        let file = disk.open(path).map_err(io_error("open", path))?;
        let stamp = Stamp::decode(&first_sector(&*file, path)?, path)?;
        let (sums_file, sums, commit) = SumsFile::open(disk.clone(), sums.into(), stamp)?;
        if stamp.sequence + 1 < commit.sequence {
            return Err(outdated(path, stamp, &commit));
        }
        check_size(&*file, path, &commit)?;
        // Also if it is there: its sync may have failed.
        commit.stamp().write(&*file, path)?;
        Ok(Self::new(file, path, sums_file, sums, commit))
    }

    fn new(file: Box<dyn File>, path: &Path, sums_file: SumsFile, sums: Sums, at: Commit) -> Self {
        file.disable_read_ahead();
        Self {
            file,
            path: Mutex::new(path.into()),
            sums: RwLock::new(sums),
            sums_file: Mutex::new(sums_file),
            committed: Mutex::new(at.clone()),
            committing: Mutex::default(),
            pending: Mutex::new(at),
            unsynced: Mutex::default(),
            gathered: Mutex::default(),
            seal: Seal::default(),
            pace: Pace::default(),
            sections: hints::Sections::default(),
            fetched_bytes: AtomicU64::new(0),
            damage: OnceLock::new(),
            reporter: OnceLock::new(),
        }
    }

    /// Takes the names that the files have as the state, and reports damage from now on.
    pub(super) fn become_state(&self, path: &Path, sums: &Path, reporter: Arc<Reporter>) {
        (*self.path.lock(), self.sums_file.lock().path) = (path.into(), sums.into());
        self.reporter.get_or_init(|| reporter);
    }

    /// Until [`end_load`](Self::end_load), a crash leaves a file that cannot be opened.
    pub(super) fn begin_load(&self) {
        assert!(self.reporter.get().is_none(), "each commit of the state must be durable");
        self.gathered.lock().get_or_insert_default();
    }

    /// The next commit makes all pages durable.
    pub(super) fn end_load(&self) -> Result<(), Error> {
        let mut gathered = self.gathered.lock();
        self.write_gathered(&mut gathered)?;
        *gathered = None;
        Ok(())
    }

    fn write_gathered(&self, gathered: &mut Option<Gathered>) -> Result<(), Error> {
        let Some(gathered) = gathered else { return Ok(()) };
        let _open = self.seal.check().map_err(self.failed())?;
        gathered.write(&*self.file).map_err(self.failed())
    }

    /// Fails if damage was found, but only after that has been reported.
    pub(super) fn check(&self) -> Result<(), Error> {
        self.damage.get().map_or(Ok(()), |text| Err(self.report(text)))
    }

    fn report(&self, text: &str) -> Error {
        // A sealed file is not the state any more, or another owner writes it.
        if let (Some(reporter), Ok(_open)) = (self.reporter.get(), self.seal.check()) {
            reporter.report(text);
        }
        Error::Damaged(text.to_owned())
    }

    /// Runs an operation of redb, unless damage was found. If another thread meets damage
    /// meanwhile, redb fails without the cause, which this supplies.
    pub(super) fn guard<T>(&self, work: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
        self.check()?;
        work().or_else(|error| self.check().and(Err(error)))
    }

    /// Returns `error`. If it is damage, reports it first, and the file is not used any more.
    pub(super) fn condemn(&self, error: Error) -> Error {
        let Error::Damaged(text) = error else { return error };
        self.report(self.damage.get_or_init(|| text))
    }

    /// The last commit. Its pages stay as they are while this returns it.
    pub(super) fn committed(&self) -> Commit {
        self.committed.lock().clone()
    }

    /// Bytes that redb has read into its cache so far.
    pub(super) fn fetched_bytes(&self) -> u64 {
        self.fetched_bytes.load(Ordering::Relaxed)
    }

    /// Begins that count anew.
    pub(super) fn forget_fetched(&self) {
        self.fetched_bytes.store(0, Ordering::Relaxed);
    }

    /// Reads and verifies pages, and reports damage.
    pub(super) fn fetch(&self, offset: u64, pages: &mut [u8]) -> Result<(), Error> {
        let read = self.read_once(File::read_at, offset, pages);
        read.or_else(|_| self.read_again(offset, pages)).map_err(|error| self.condemn(error))
    }

    /// Lets the system begin to read these parts of the file.
    pub(super) fn prefetch(&self, places: Vec<Range<u64>>) {
        for span in hints::joined(places) {
            self.file.prefetch(span.start, span.end - span.start);
        }
    }

    /// Reads and verifies pages, from the disk itself if possible. Does not report damage.
    pub(super) fn read_from_disk(&self, offset: u64, pages: &mut [u8]) -> Result<(), Error> {
        let read = self.read_once(File::read_from_disk, offset, pages);
        read.or_else(|_| self.read_again(offset, pages))
    }

    /// Repeats a failed read. One bad read may be a passing fault of the memory or of the way to
    /// the disk, so only the second one counts. A page that cannot be read is damaged too, if the
    /// disk itself works: that is a bad sector, or a checksum of the file system.
    fn read_again(&self, offset: u64, pages: &mut [u8]) -> Result<(), Error> {
        let disk_works = self.file.read_from_disk(&mut [0], 0).is_ok();
        // The system may have a bad copy.
        self.file.uncache(offset, pages.len() as u64);
        self.read_once(File::read_from_disk, offset, pages).map_err(|error| match error {
            Error::Io { path, source, .. }
                if disk_works && crate::platform::current().is_data_loss(&source) =>
            {
                let page = offset / PAGE_BYTES as u64;
                damaged(&path, format!("page {page} cannot be read: {source}"))
            }
            other => other,
        })
    }

    fn read_once(&self, read: Read, offset: u64, pages: &mut [u8]) -> Result<(), Error> {
        let path = || self.path.lock().clone();
        let read = read(&*self.file, pages, offset);
        read.map_err(|error| read_error(&path(), offset, error))?;
        for (page, bytes) in numbered(offset, pages) {
            if sum(bytes) != self.sums.read().get(page) {
                return Err(damaged(&path(), format!("page {page} does not match its checksum")));
            }
        }
        Ok(())
    }

    /// Verifies what only a start reads: the stamp and `state.sums`. Does not report damage.
    pub(super) fn verify_files(&self, disk: &dyn Disk) -> Result<(), Error> {
        let path = self.path.lock().clone();
        let file = disk.open(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => damaged(&path, "the file is missing"),
            _ => io_error("open", &path)(error),
        })?;
        let (stamp, sums) = {
            let sums_file = self.sums_file.lock();
            let (stamp, commit) =
                (Stamp::decode(&first_sector(&*file, &path)?, &path)?, self.committed());
            if stamp.file_id != commit.file_id || stamp.sequence < commit.sequence {
                return Err(outdated(&path, stamp, &commit));
            }
            check_size(&*file, &path, &commit)?;
            (stamp, sums_file.path.clone())
        };
        if let Ok(file) = disk.open(&sums) {
            file.uncache(0, u64::from(u32::MAX));
        }
        sums::verify(disk, &sums, stamp)
    }

    fn write(&self, offset: u64, pages: &[u8]) -> Result<(), Error> {
        self.check()?;
        self.pace.share_cpu();
        if !self.gather(offset, pages)? {
            let _open = self.seal.check().map_err(self.failed())?;
            self.file.write_at(pages, offset).map_err(self.failed())?;
            self.unsynced.lock().add(offset..offset + pages.len() as u64);
        }
        for (page, bytes) in numbered(offset, pages) {
            let sum = sum(bytes);
            self.sums.write().set(page, sum);
        }
        Ok(())
    }

    /// Adds pages to those that wait. `false` if there is no load.
    fn gather(&self, offset: u64, pages: &[u8]) -> Result<bool, Error> {
        let mut gathered = self.gathered.lock();
        let Some(gathered) = &mut *gathered else { return Ok(false) };
        let _open = self.seal.check().map_err(self.failed())?;
        gathered.add(&*self.file, offset, pages).map_err(self.failed())?;
        Ok(true)
    }

    fn resize(&self, file_bytes: u64) -> Result<(), Error> {
        let committed = self.committed();
        // A file that is shorter than its last commit says is damaged.
        if file_bytes < committed.file_bytes {
            self.commit(Commit { file_bytes, ..committed })?;
        }
        let _open = self.seal.check().map_err(self.failed())?;
        self.file.set_size(file_bytes).map_err(self.failed())?;
        self.pending.lock().file_bytes = file_bytes;
        Ok(())
    }

    fn commit(&self, next: Commit) -> Result<(), Error> {
        self.check()?;
        if self.gathered.lock().is_some() {
            return self.commit_in_load(next);
        }

        // Not held meanwhile: this sync takes long, and changes nothing that is read.
        drop(self.seal.check().map_err(self.failed())?);
        self.write_back().and_then(|()| self.file.sync()).map_err(self.failed())?;

        let _committing = self.committing.lock();
        let _open = self.seal.check().map_err(self.failed())?;
        let mut sums_file = self.sums_file.lock();
        let next = Commit { sequence: self.committed().sequence + 1, ..next };
        assert_eq!(next.file_id, self.committed().file_id, "the commit is of another file");
        let changed = self.sums.write().take_changed();
        if sums_file.has_doubled(&self.sums.read()) {
            let record = self.sums.read().whole_record(next.clone());
            sums_file.replace(&record)?;
        } else {
            let record = self.sums.read().record(next.clone(), changed);
            sums_file.append(&record)?;
        }
        let path = self.path.lock().clone();
        next.stamp().write(&*self.file, &path)?;
        *self.committed.lock() = next;
        Ok(())
    }

    fn commit_in_load(&self, next: Commit) -> Result<(), Error> {
        self.write_gathered(&mut self.gathered.lock())?;
        self.file.begin_write_back().map_err(self.failed())?;

        // The sequence counts only the commits in `state.sums`.
        let _committing = self.committing.lock();
        let mut committed = self.committed.lock();
        *committed = Commit { sequence: committed.sequence, ..next };
        Ok(())
    }

    /// Writes the file to the disk in steps. The syncs of the log would otherwise wait for all pages
    /// of a checkpoint.
    fn write_back(&self) -> io::Result<()> {
        let unsynced = std::mem::take(&mut *self.unsynced.lock());
        for step in unsynced.into_steps() {
            self.pace.share_disk(|| self.file.write_back(step.start, step.end - step.start))?;
        }
        Ok(())
    }

    fn failed(&self) -> impl FnOnce(io::Error) -> Error {
        |error| io_error("write", &self.path.lock())(error)
    }
}

impl StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.pending.lock().file_bytes)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        if offset == 0 {
            out.copy_from_slice(&self.0.pending.lock().header[..out.len()]);
            return Ok(());
        }
        self.0.write_gathered(&mut self.0.gathered.lock()).map_err(io::Error::other)?;
        self.0.fetched_bytes.fetch_add(out.len() as u64, Ordering::Relaxed);
        let (fetched, has_waited) = read_ahead::timed(out.len(), || self.0.fetch(offset, out));
        let after_run = hints::after_run(offset..offset + out.len() as u64);
        if has_waited {
            let mut next = self.0.unsynced.lock().read_after(offset);
            next.extend(after_run);
            next.extend(self.0.sections.take(offset));
            self.0.prefetch(next);
        }
        fetched.map_err(io::Error::other)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.resize(len).map_err(io::Error::other)
    }

    fn sync_data(&self) -> io::Result<()> {
        let pending = self.0.pending.lock().clone();
        if pending.primary_slot() == self.0.committed.lock().primary_slot() {
            return Ok(());
        }
        self.0.commit(pending).map_err(io::Error::other)
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        if offset == 0 {
            self.0.pending.lock().header.copy_from_slice(data);
            return Ok(());
        }
        self.0.write(offset, data).map_err(io::Error::other)
    }
}

/// The pages in the bytes at `offset`, with their numbers.
pub(super) fn numbered(offset: u64, pages: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let is_whole = (offset as usize | pages.len()).is_multiple_of(PAGE_BYTES);
    assert!(is_whole, "redb reads and writes whole pages, except for its header");
    (offset as usize / PAGE_BYTES..).zip(pages.chunks(PAGE_BYTES))
}

/// A missing page is damage. Other errors are not, because they may pass.
pub(super) fn read_error(path: &Path, offset: u64, error: io::Error) -> Error {
    match error.kind() {
        io::ErrorKind::UnexpectedEof => {
            damaged(path, format!("page {} is missing", offset / PAGE_BYTES as u64))
        }
        _ => io_error("read", path)(error),
    }
}

fn outdated(path: &Path, stamp: Stamp, commit: &Commit) -> Error {
    let (found, last) = (stamp.sequence, commit.sequence);
    damaged(path, format!("its first page is not of the last commit, {last}, but of {found}"))
}

fn check_size(file: &dyn File, path: &Path, commit: &Commit) -> Result<(), Error> {
    match file.size().map_err(io_error("read", path))? {
        size if size < commit.file_bytes => {
            Err(damaged(path, format!("it has only {size} of {} bytes", commit.file_bytes)))
        }
        _ => Ok(()),
    }
}

impl fmt::Debug for Pages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pages").field("path", &self.path).finish_non_exhaustive()
    }
}
