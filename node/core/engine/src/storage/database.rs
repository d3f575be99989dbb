//! The database file, and checkpoints.
//!
//! **Checkpoints.** The file holds exactly the last checkpoint, also after a crash. For the next
//! one, [`Database::begin_checkpoint`] freezes the changes in a [`Txn`]. [`Frozen::write`] writes
//! them in one durable transaction, while the owner of the `Txn` makes further changes. After
//! [`Database::end_checkpoint`], the `Txn` reads the written ones from the file. Before they are
//! written, the Raft log must be flushed up to the last of them: a node cannot start from a state
//! that is ahead of its log.
//!
//! **Snapshots.** A received snapshot is a database file of its own, complete and durable before
//! [`Database::install`] makes it the state: a crash leaves the old state or the new one. So is
//! the copy that a [`compaction`] makes.
//!
//! After a failure it is not known which state a restart would find. The owner then writes nothing
//! more, and stops.

mod compaction;
mod rows;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::thread::{self, Thread};

use redb::{Durability, ReadableDatabase, TableDefinition, WriteTransaction};

pub(crate) use self::compaction::Offer;
use self::compaction::{Compaction, Step, Stepped};
use self::rows::{append, put};
use super::damage::Reporter;
use super::directory::Directory;
use super::memory::{Change, Gaps, Layer};
use super::pace::Pace;
use super::pages::{Backend, Pages};
use super::scrub::Scrub;
use super::usage::Usage;
use super::view::{Base, open_table};
use super::{Disk, Error, Overlay, ReadView, Report, Scrubbed, Txn, io_error};
use crate::read_ahead::{Job, ReadAhead};

/// A received file is written after so many bytes of rows. Until then, its pages take memory.
const UNWRITTEN_BYTES_MAX: u64 = 4 * 1024 * 1024;

const SCRATCH_CACHE_BYTES: usize = 16 * 1024 * 1024;

/// The one table. Its name carries the version of the layout in `keys`: a version that does not
/// know it finds no table.
pub(super) const STATE: TableDefinition<'static, &'static [u8], &'static [u8]> =
    TableDefinition::new("balsa.state.1");

/// The state of this node as of the last checkpoint.
pub struct Database {
    layout: Layout,
    file: OpenFile,
    /// The last checkpoint that has ended.
    base: Arc<Base>,
    watch: Watch,
    reporter: Arc<Reporter>,
    scrubbed: Scrubbed,
    usage: Usage,
    compaction: Compaction,
    /// Earlier checkpoints, which views may still read.
    replaced: Vec<Weak<Base>>,
    /// Earlier files, which views may keep open, and how many bytes of each count as reusable.
    old_files: Vec<(Weak<Pages>, u64)>,
}

/// How damage is looked for, and what gets notified. See the fields of
/// [`Options`](crate::state_machine::Options).
pub(crate) struct Watch {
    pub(crate) expects_state: bool,
    pub(crate) scrub_bytes_per_second: u64,
    pub(crate) on_damage: Report,
    pub(crate) on_fault: Report,
}

/// Changes to be written, on any thread.
pub(crate) struct Frozen {
    redb: Arc<redb::Database>,
    pages: Arc<Pages>,
    cache_bytes: usize,
    read_ahead: Arc<ReadAhead>,
    changes: Layer,
    /// The usage of the file before these changes.
    usage: Usage,
    step: Option<Step>,
}

/// The file after these changes.
pub(crate) struct Written {
    base: Arc<Base>,
    usage: Usage,
    stepped: Option<Stepped>,
}

/// A database that is being received; it becomes the state by [`Database::install`], or is
/// removed when dropped.
pub struct Incoming {
    layout: Layout,
    paths: [PathBuf; 2],
    file: Option<OpenFile>,
    usage: Usage,
}

/// One open redb file. Sealed when dropped.
struct OpenFile {
    redb: Arc<redb::Database>,
    pages: Arc<Pages>,
    cache_bytes: usize,
    /// For its checkpoints.
    read_ahead: Arc<ReadAhead>,
    /// Those that read it in the background.
    threads: Vec<Thread>,
}

#[derive(Clone)]
struct Layout {
    directory: Directory,
    cache_bytes: usize,
}

impl Default for Watch {
    fn default() -> Self {
        let log: Report = Arc::new(|text| tracing::error!("{text}"));
        Self {
            expects_state: false,
            scrub_bytes_per_second: 0,
            on_damage: Arc::new(|_| ()),
            on_fault: log,
        }
    }
}

impl Database {
    /// Opens the state in `data_dir`, or makes an empty one. Clears what a crash left behind, and
    /// converts a file without checksums.
    pub fn open(disk: Arc<dyn Disk>, data_dir: &Path, cache_bytes: usize) -> Result<Self, Error> {
        Self::open_watched(disk, data_dir, cache_bytes, Watch::default())
    }

    /// Opens the state like [`Self::open`], with a scrub and callbacks.
    pub(crate) fn open_watched(
        disk: Arc<dyn Disk>,
        data_dir: &Path,
        cache_bytes: usize,
        watch: Watch,
    ) -> Result<Self, Error> {
        let reporter = Arc::new(Reporter::new(disk.clone(), data_dir, watch.on_damage.clone()));
        let layout = Layout { directory: Directory::prepare(disk, data_dir)?, cache_bytes };
        let opened = layout.open_state(watch.expects_state).and_then(|it| Ok((it.base()?, it)));
        let (base, file) = opened.inspect_err(|error| {
            if let Error::Damaged(text) = error {
                reporter.report(text);
            }
        })?;
        let (scrubbed, usage, compaction, replaced, old_files) = Default::default();
        let mut database = Self {
            layout,
            file,
            base,
            watch,
            reporter,
            scrubbed,
            usage,
            compaction,
            replaced,
            old_files,
        };
        database.watch_file()?;
        database.usage = Usage::load(&database.file.redb)?;
        database.fill_cache()?;
        Ok(database)
    }

    /// Reports damage of the file from now on, and starts its scrub.
    fn watch_file(&mut self) -> Result<(), Error> {
        let Directory { disk, file, sums, .. } = &self.layout.directory;
        self.file.pages.become_state(file, sums, self.reporter.clone());
        let scrub = Scrub {
            disk: disk.clone(),
            pages: self.file.pages.clone(),
            bytes_per_second: self.watch.scrub_bytes_per_second,
            scrubbed: self.scrubbed.clone(),
        };
        if scrub.bytes_per_second == 0 { Ok(()) } else { self.spawn("scrub", move || scrub.run()) }
    }

    /// Reads rows into the cache in the background. Otherwise, the first commands after a start
    /// would wait for the disk at almost every page. The thread has the normal priority, or it
    /// would hardly run on a busy node, which needs it most.
    fn fill_cache(&mut self) -> Result<(), Error> {
        let (redb, pages) = (self.file.redb.clone(), self.file.pages.clone());
        let cache_bytes = self.layout.cache_bytes;
        self.spawn("fill-cache", move || fill(&redb, &pages, cache_bytes))
    }

    /// Starts a thread that reads the file, and reports if it fails.
    fn spawn(
        &mut self,
        name: &'static str,
        read: impl FnOnce() -> Result<(), Error> + Send + 'static,
    ) -> Result<(), Error> {
        let (pages, on_fault) = (self.file.pages.clone(), self.watch.on_fault.clone());
        let run = move || {
            match catch_unwind(AssertUnwindSafe(read)) {
                Err(_) => on_fault(&format!("the thread {name} panicked")),
                // Damage is reported already, and a sealed file is not the state any more.
                Ok(Err(error)) if pages.check().is_ok() && !pages.seal.is_set() => {
                    on_fault(&format!("the thread {name} failed: {error}"));
                }
                Ok(_) => {}
            }
        };
        let thread = thread::Builder::new().name(name.into()).spawn(run);
        let thread = thread.map_err(io_error("start a thread for", &self.layout.directory.file))?;
        self.file.threads.push(thread.thread().clone());
        Ok(())
    }

    /// The state as of the last checkpoint.
    pub fn view(&self) -> Result<ReadView, Error> {
        self.file.pages.check()?;
        Ok(ReadView::new(self.base.clone()))
    }

    /// The counters of the scrub.
    pub fn scrubbed(&self) -> Scrubbed {
        self.scrubbed.clone()
    }

    /// The bytes of the rows in the file.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.usage.live
    }

    /// About how many bytes of rows the file has room for without growing: what deleted ones left.
    /// Includes space that comes back when replaced files are closed.
    pub fn reusable_bytes(&self) -> u64 {
        self.usage.reusable + self.open_old_files().sum::<u64>()
    }

    /// The reusable bytes of each replaced file that is still open.
    pub(super) fn open_old_files(&self) -> impl Iterator<Item = u64> {
        self.old_files.iter().filter(|(pages, _)| pages.strong_count() > 0).map(|(_, bytes)| *bytes)
    }

    /// How many earlier checkpoints are still read. Their views keep changes in memory.
    pub(crate) fn held(&self) -> usize {
        self.replaced.iter().filter(|base| base.strong_count() > 0).count()
    }

    /// Freezes what has changed in `txn` since the last checkpoint, which must have ended. It is
    /// written with pauses for commands, until [`hurry`](Self::hurry).
    pub(crate) fn begin_checkpoint(&mut self, txn: &mut Txn) -> Frozen {
        self.file.pages.pace.slow_down();
        assert!(txn.view.older.bytes() == 0, "a checkpoint is under way, or has failed");
        txn.view.older = txn.view.recent.freeze();
        Frozen { step: self.begin_step(), ..self.file.frozen(txn.view.older.clone(), self.usage) }
    }

    /// Ends the pauses of a checkpoint, because something waits for it.
    pub(crate) fn hurry(&self) {
        self.file.pages.pace.hurry();
    }

    /// Makes `txn` read the written changes from the file, and returns its copy in memory.
    pub(crate) fn end_checkpoint(
        &mut self,
        txn: &mut Txn,
        written: Written,
    ) -> Result<Layer, Error> {
        let is_of_state = Arc::ptr_eq(&written.base.pages, &self.file.pages);
        assert!(is_of_state, "a checkpoint was written to a file that has been replaced");
        self.base = written.base;
        self.usage = written.usage;
        if let Some(stepped) = written.stepped {
            self.end_step(stepped)?;
        }
        let replaced = std::mem::replace(&mut txn.view.base, self.base.clone());
        txn.known.file_gaps = Gaps::default();
        self.replaced.retain(|base| base.strong_count() > 0);
        self.replaced.push(Arc::downgrade(&replaced));
        Ok(std::mem::take(&mut txn.view.older))
    }

    /// An empty database to receive a snapshot into.
    pub fn incoming(&self) -> Result<Incoming, Error> {
        self.layout.incoming()
    }

    /// What makes an [`Incoming`] without the database, for a thread that does not own it.
    pub fn receiver(&self) -> impl Fn() -> Result<Incoming, Error> + Send + Sync + Clone + use<> {
        let layout = self.layout.clone();
        move || layout.incoming()
    }

    /// What makes an [`Incoming`] with a small cache, for rows that never become the state.
    pub(crate) fn scratch(&self) -> impl Fn() -> Result<Incoming, Error> + Send + Sync + use<> {
        let cache_bytes = self.layout.cache_bytes.min(SCRATCH_CACHE_BYTES);
        let layout = Layout { cache_bytes, ..self.layout.clone() };
        move || layout.incoming()
    }

    /// What makes an [`Incoming`] for the state in `data_dir`, which is not open and may be
    /// damaged. See [`Incoming::replace_state`].
    pub(crate) fn replacements(
        disk: Arc<dyn Disk>,
        data_dir: &Path,
        cache_bytes: usize,
    ) -> Result<impl Fn() -> Result<Incoming, Error> + Send + Sync + use<>, Error> {
        let layout = Layout { directory: Directory::prepare(disk, data_dir)?, cache_bytes };
        Ok(move || layout.incoming())
    }

    /// Replaces the whole state by a received one that was [finished](Incoming::finish). After a
    /// crash it is one or the other.
    pub fn install(&mut self, incoming: Incoming) -> Result<(), Error> {
        // From here on, damage in the old file does not mark the directory.
        self.file.pages.seal.set();
        self.file.pages.check()?;
        self.cancel_compaction();
        // A node has counted both as free so far, the new file because it was in `tmp/`.
        let counted = self.usage.reusable + incoming.file().pages.committed().file_bytes;
        let old = &self.file.pages;
        self.old_files.retain(|(pages, _)| pages.strong_count() > 0);
        self.old_files.push((Arc::downgrade(old), counted.min(old.committed().file_bytes)));
        (self.usage, self.file) = (incoming.usage, incoming.adopt()?);
        self.watch_file()?;
        self.base = self.file.base()?;
        Ok(())
    }
}

impl Frozen {
    /// Makes the changes durable, all together.
    pub(crate) fn write(mut self) -> Result<Written, Error> {
        let step = self.step.take();
        let (usage, stepped) = self.changes.with_changes(|rows| {
            debug_assert!(rows.is_sorted_by(|a, b| a.0 < b.0), "changed rows are out of order");
            self.pages.guard(|| match step {
                Some(step) => step.make(&self, rows).map(|(usage, stepped)| (usage, Some(stepped))),
                None => Ok((self.commit(rows)?, None)),
            })
        })?;
        Ok(Written { base: self.base()?, usage, stepped })
    }

    fn base(&self) -> Result<Arc<Base>, Error> {
        Base::of(&self.redb, &self.pages, self.cache_bytes)
    }

    /// Writes `rows` in a transaction of `redb`, while other threads read the pages that they
    /// change. Returns by how many bytes the table has grown.
    fn put(
        &self,
        redb: &redb::Database,
        txn: &WriteTransaction,
        rows: &[Change<'_>],
    ) -> Result<i64, Error> {
        // A new file has no table yet.
        let stored = if rows.is_empty() { None } else { Some(Arc::new(open_table(redb)?)) };
        let job_for = |(key, _): &Change<'_>| {
            let stored = stored.clone().expect("there are rows");
            let key = key.to_vec();
            Job::new(move || Ok(stored.get(&key[..]).map(drop).map_err(Error::from)?))
        };
        let mut window = self.read_ahead.window(rows);
        put(txn, rows.iter().copied(), &mut || {
            self.pages.pace.share_cpu();
            window.advance(job_for);
        })
    }

    fn commit(&self, rows: &[Change<'_>]) -> Result<Usage, Error> {
        // redb frees pages only in a commit, and only if no reader uses them. This empty commit
        // frees the pages that the last checkpoint replaced, so that this checkpoint reuses them.
        if !rows.is_empty() {
            begin_durable(&self.redb)?.commit()?;
        }
        let txn = begin_durable(&self.redb)?;
        let usage = self.usage.grown(self.put(&self.redb, &txn, rows)?);
        usage.store(&txn)?;
        txn.commit()?;
        Ok(usage)
    }
}

fn begin_durable(redb: &redb::Database) -> Result<WriteTransaction, Error> {
    let mut txn = redb.begin_write()?;
    // Costs a little more here, and makes opening after a crash independent of the file's size.
    txn.set_quick_repair(true);
    Ok(txn)
}

impl Incoming {
    /// Adds rows.
    pub fn insert(&mut self, rows: &Overlay) -> Result<(), Error> {
        self.load(|txn| put(txn, rows.iter(), &mut || ()))
    }

    /// Adds keys with their values. Fails unless each key is greater than all earlier ones.
    pub(crate) fn append(&mut self, rows: &[(&[u8], &[u8])]) -> Result<(), Error> {
        self.load(|txn| append(txn, rows))
    }

    /// Commits what `write` does, which returns by how many bytes the table has grown.
    fn load(
        &mut self,
        write: impl FnOnce(&WriteTransaction) -> Result<i64, Error>,
    ) -> Result<(), Error> {
        self.file().pages.begin_load();
        let mut txn = self.file().redb.begin_write()?;
        let writes = self.usage.live / UNWRITTEN_BYTES_MAX;
        self.usage = self.usage.grown(write(&txn)?);
        if self.usage.live / UNWRITTEN_BYTES_MAX == writes {
            txn.set_durability(Durability::None)?;
        }
        Ok(txn.commit()?)
    }

    /// Makes all rows durable, and returns them.
    pub fn finish(&mut self) -> Result<ReadView, Error> {
        self.file().pages.end_load()?;
        let nothing_more = self.file().frozen(Layer::default(), self.usage);
        Ok(ReadView::new(nothing_more.write()?.base))
    }

    /// Makes these rows, which were [finished](Self::finish), the state of a directory that is not
    /// open. After a crash, a damaged state is either replaced or still marked as damaged.
    pub(crate) fn replace_state(self) -> Result<(), Error> {
        self.adopt().map(drop)
    }

    fn adopt(mut self) -> Result<OpenFile, Error> {
        self.layout.directory.adopt(&self.paths)?;
        Ok(self.file.take().expect("it is taken here only"))
    }

    fn file(&self) -> &OpenFile {
        self.file.as_ref().expect("it is taken by adopt, which consumes self")
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        self.file = None;
        for path in &self.paths {
            // Fails if it has become the state. Left behind, it is removed at the next open.
            let _ = self.layout.directory.disk.remove(path);
        }
    }
}

/// Runs [`read_rows`]. If that will need most of the file, the disk reads it in large sections.
fn fill(redb: &redb::Database, pages: &Pages, cache_bytes: usize) -> Result<(), Error> {
    let file_bytes = pages.committed().file_bytes;
    // redb doubles a file that is full, so half of it may be unused.
    if file_bytes / 2 <= cache_bytes as u64 {
        pages.sections.want(file_bytes);
    }

    let filled = read_rows(redb, pages, cache_bytes);
    pages.sections.want(0);
    filled
}

/// Reads the first rows, until their pages fill the cache or the file is closed for writing.
fn read_rows(redb: &redb::Database, pages: &Pages, cache_bytes: usize) -> Result<(), Error> {
    let (mut start, has_room) = (Vec::new(), || pages.fetched_bytes() < cache_bytes as u64);
    while has_room() && !pages.seal.is_set() {
        // Checkpoints cannot reuse pages that an open transaction may read, so each is short.
        let table = redb.begin_read()?.open_table(STATE)?;
        let mut last = None;
        for row in table.range::<&[u8]>(&start[..]..)?.take(1000).take_while(|_| has_room()) {
            last = Some(row?.0);
        }
        let Some(last) = last else { break };
        start = [last.value(), &[0]].concat();
    }
    Ok(())
}

impl OpenFile {
    fn new(pages: Pages, cache_bytes: usize) -> Result<Self, Error> {
        let pages = Arc::new(pages);
        let backend = Backend(pages.clone());
        let redb = redb::Builder::new().set_cache_size(cache_bytes).create_with_backend(backend)?;
        // With its assertions, redb has just read all pages, and kept any of them.
        pages.forget_fetched();

        let read_ahead = Arc::default();
        Ok(Self { redb: Arc::new(redb), pages, cache_bytes, read_ahead, threads: Vec::new() })
    }

    fn base(&self) -> Result<Arc<Base>, Error> {
        Base::of(&self.redb, &self.pages, self.cache_bytes)
    }

    fn frozen(&self, changes: Layer, usage: Usage) -> Frozen {
        Frozen {
            redb: self.redb.clone(),
            pages: self.pages.clone(),
            cache_bytes: self.cache_bytes,
            read_ahead: self.read_ahead.clone(),
            changes,
            usage,
            step: None,
        }
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.pages.seal.set();
        self.threads.iter().for_each(Thread::unpark);
    }
}

impl Layout {
    fn open_state(&self, expected: bool) -> Result<OpenFile, Error> {
        if let Some(pages) = self.directory.open(expected, self.cache_bytes)? {
            return OpenFile::new(pages, self.cache_bytes);
        }
        let mut empty = self.incoming()?;
        empty.finish()?;
        empty.adopt()
    }

    fn incoming(&self) -> Result<Incoming, Error> {
        self.clone().incoming_with(self.cache_bytes, Pace::default())
    }

    fn incoming_with(self, cache_bytes: usize, pace: Pace) -> Result<Incoming, Error> {
        let paths = self.directory.incoming();
        // It exists before its files, so that it removes them after a failure.
        let mut incoming = Incoming { layout: self, paths, file: None, usage: Usage::default() };
        let [path, sums] = &incoming.paths;
        let mut pages = Pages::create(&incoming.layout.directory.disk, path, sums)?;
        pages.pace = pace;
        incoming.file = Some(OpenFile::new(pages, cache_bytes)?);
        Ok(incoming)
    }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database")
            .field("file", &self.layout.directory.file)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").field("path", &self.paths[0]).finish()
    }
}

#[cfg(test)]
mod tests;
