//! The database file, and checkpoints.
//!
//! ```text
//! data_dir/state/state.redb   the state
//! data_dir/tmp/*.redb         snapshots that are being received; removed at open
//! ```
//!
//! **Checkpoints.** The file holds exactly the last checkpoint, also after a crash. For the next
//! one, [`Database::begin_checkpoint`] freezes the changes in a [`Txn`]. [`Frozen::write`] writes
//! them in one durable transaction, while the owner of the `Txn` makes further changes. After
//! [`Database::end_checkpoint`], the `Txn` reads the written ones from the file. Before they are
//! written, the Raft log must be flushed up to the last of them: a node cannot start from a state
//! that is ahead of its log.
//!
//! **Snapshots.** A received snapshot is a database file of its own, complete and durable before
//! [`Database::install`] renames it over the state: a crash leaves the old state or the new one.
//!
//! After a failure it is not known which state a restart would find. The owner then writes nothing
//! more, and stops.

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::thread;

use redb::{Durability, ReadableDatabase, TableDefinition, WriteTransaction};

use super::disk::{Seal, Sealable};
use super::pace::Pace;
use super::view::Base;
use super::{Disk, Error, Overlay, ReadView, Txn};

/// The one table. Its name carries the version of the layout in `keys`: a version that does not
/// know it finds no table.
pub(super) const STATE: TableDefinition<'static, &'static [u8], &'static [u8]> =
    TableDefinition::new("balsa.state.1");

/// Facts about this file that are no part of the state: [`REUSABLE`].
const FILE: TableDefinition<'static, &'static str, u64> = TableDefinition::new("balsa.file.1");
/// Bytes of deleted rows. The file does not shrink, but new rows reuse their pages.
const REUSABLE: &str = "reusable";

/// What a row costs a B-tree page besides its bytes, for `REUSABLE`.
const ROW_OVERHEAD_BYTES: u64 = 16;

/// Counts the snapshots received by this process, so that two at a time have two names.
static INCOMING: AtomicU64 = AtomicU64::new(1);

/// The state of this node as of the last checkpoint.
pub struct Database {
    layout: Layout,
    file: OpenFile,
    reusable_bytes: u64,
    /// Earlier checkpoints, which views may still read.
    replaced: Vec<Weak<Base>>,
}

/// Changes to be written, on any thread.
pub(crate) struct Frozen {
    redb: Arc<redb::Database>,
    rows: Overlay,
    pace: Pace,
    /// That of the file before these changes.
    reusable_bytes: u64,
}

/// The file after these changes.
pub(crate) struct Written {
    base: Arc<Base>,
    reusable_bytes: u64,
}

/// A database that is being received; it becomes the state by [`Database::install`], or is
/// removed when dropped.
pub struct Incoming {
    layout: Layout,
    path: PathBuf,
    file: Option<OpenFile>,
}

/// One open redb file. Sealed when dropped.
struct OpenFile {
    redb: Arc<redb::Database>,
    seal: Seal,
    pace: Pace,
}

#[derive(Clone)]
struct Layout {
    disk: Arc<dyn Disk>,
    state: PathBuf,
    /// The database in it.
    file: PathBuf,
    tmp: PathBuf,
    cache_bytes: usize,
}

impl Database {
    /// Opens the state in `data_dir`, or makes an empty one. Clears what a crash left behind.
    pub fn open(disk: Arc<dyn Disk>, data_dir: &Path, cache_bytes: usize) -> Result<Self, Error> {
        let state = data_dir.join("state");
        let (file, tmp) = (state.join("state.redb"), data_dir.join("tmp"));
        let layout = Layout { disk, state, file, tmp, cache_bytes };
        layout.prepare()?;
        let file = if layout.list(&layout.state)?.contains(&layout.file) {
            let file = layout.open(&layout.file)?;
            file.fill_cache(cache_bytes);
            file
        } else {
            let mut empty = layout.incoming()?;
            empty.finish()?;
            layout.adopt(empty)?
        };
        let reusable_bytes = file.reusable_bytes()?;
        Ok(Self { layout, file, reusable_bytes, replaced: Vec::new() })
    }

    /// The state as of the last checkpoint.
    pub fn view(&self) -> Result<ReadView, Error> {
        Ok(ReadView::new(Base::of(&self.file.redb)?))
    }

    /// About how many bytes of rows the file has room for without growing: what deleted ones left.
    pub fn reusable_bytes(&self) -> u64 {
        self.reusable_bytes
    }

    /// How many earlier checkpoints are still read. Their views keep changes in memory.
    pub(crate) fn held(&self) -> usize {
        self.replaced.iter().filter(|base| base.strong_count() > 0).count()
    }

    /// Freezes what has changed in `txn` since the last checkpoint, which must have ended. It is
    /// written with pauses for commands, until [`hurry`](Self::hurry).
    pub(crate) fn begin_checkpoint(&self, txn: &mut Txn) -> Frozen {
        self.file.pace.slow_down();
        assert!(txn.view.older.is_empty(), "a checkpoint is under way, or has failed");
        txn.view.older = std::mem::take(&mut txn.view.recent);
        let (redb, rows) = (self.file.redb.clone(), txn.view.older.clone());
        Frozen { redb, rows, pace: self.file.pace.clone(), reusable_bytes: self.reusable_bytes }
    }

    /// Ends the pauses of a checkpoint, because something waits for it.
    pub(crate) fn hurry(&self) {
        self.file.pace.hurry();
    }

    /// Makes `txn` read the written changes from the file, and returns its copy in memory.
    pub(crate) fn end_checkpoint(&mut self, txn: &mut Txn, written: Written) -> Overlay {
        self.reusable_bytes = written.reusable_bytes;
        let replaced = std::mem::replace(&mut txn.view.base, written.base);
        self.replaced.retain(|base| base.strong_count() > 0);
        self.replaced.push(Arc::downgrade(&replaced));
        std::mem::take(&mut txn.view.older)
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

    /// Replaces the whole state by a received one that was [finished](Incoming::finish). After a
    /// crash it is one or the other.
    pub fn install(&mut self, incoming: Incoming) -> Result<(), Error> {
        self.file = self.layout.adopt(incoming)?;
        self.reusable_bytes = 0;
        Ok(())
    }
}

impl Frozen {
    /// Makes the changes durable, all together.
    pub(crate) fn write(self) -> Result<Written, Error> {
        // redb frees pages only in a commit, and only if no reader uses them. This empty commit
        // frees the pages that the last checkpoint replaced, so that this checkpoint reuses them.
        if !self.rows.is_empty() {
            self.begin_write()?.commit()?;
        }
        let txn = self.begin_write()?;
        let growth = put(&txn, &self.rows, &self.pace)?;
        let reusable_bytes = self.reusable_bytes.saturating_add_signed(growth.saturating_neg());
        txn.open_table(FILE)?.insert(REUSABLE, reusable_bytes)?;
        txn.commit()?;
        Ok(Written { base: Base::of(&self.redb)?, reusable_bytes })
    }

    fn begin_write(&self) -> Result<WriteTransaction, Error> {
        let mut txn = self.redb.begin_write()?;
        // Costs a little more here, and makes opening after a crash independent of the size of the
        // file.
        txn.set_quick_repair(true);
        Ok(txn)
    }
}

impl Incoming {
    /// Adds rows.
    pub fn insert(&mut self, rows: &Overlay) -> Result<(), Error> {
        let mut txn = self.redb().begin_write()?;
        txn.set_durability(Durability::None)?;
        put(&txn, rows, &Pace::default())?;
        Ok(txn.commit()?)
    }

    /// Makes all rows durable, and returns them.
    pub fn finish(&mut self) -> Result<ReadView, Error> {
        let nothing_more = Frozen {
            redb: self.redb().clone(),
            rows: Overlay::default(),
            pace: Pace::default(),
            reusable_bytes: 0,
        };
        Ok(ReadView::new(nothing_more.write()?.base))
    }

    fn redb(&self) -> &Arc<redb::Database> {
        &self.file.as_ref().expect("it is taken by adopt, which consumes self").redb
    }
}

impl Drop for Incoming {
    fn drop(&mut self) {
        if let Some(file) = self.file.take() {
            drop(file);
            // Left behind, it would be removed at the next open; nothing depends on it.
            let _ = self.layout.disk.remove(&self.path);
        }
    }
}

/// Writes `rows`, and returns by how many bytes the table has grown.
fn put(txn: &WriteTransaction, rows: &Overlay, pace: &Pace) -> Result<i64, Error> {
    let (mut table, mut growth) = (txn.open_table(STATE)?, 0);
    for (key, value) in rows.iter() {
        pace.share_cpu();
        let before = match value {
            Some(value) => table.insert(key, value)?,
            None => table.remove(key)?,
        };
        let before = before.map_or(0, |before| row_bytes(key, before.value()));
        let after = value.map_or(0, |value| row_bytes(key, value));
        growth += after.cast_signed() - before.cast_signed();
    }
    Ok(growth)
}

/// Reads the first rows, as many as a cache can hold, until the file is closed for writing.
fn read_rows(redb: &redb::Database, seal: &Seal, cache_bytes: usize) -> Result<(), Error> {
    // The rest is for the free space in the pages.
    let (mut start, mut left) = (Vec::new(), cache_bytes as u64 / 3 * 2);
    while left > 0 && !seal.is_set() {
        // Checkpoints cannot reuse pages that an open transaction may read, so each is short.
        let table = redb.begin_read()?.open_table(STATE)?;
        let mut last = None;
        for row in table.range::<&[u8]>(&start[..]..)?.take(1000) {
            let (key, value) = row?;
            left = left.saturating_sub(row_bytes(key.value(), value.value()));
            last = Some(key);
        }
        let Some(last) = last else { break };
        start = [last.value(), &[0]].concat();
    }
    Ok(())
}

impl OpenFile {
    /// Reads rows into the cache in the background. Otherwise, the first commands after a start
    /// would wait for the disk at almost every page.
    fn fill_cache(&self, cache_bytes: usize) {
        let (redb, seal) = (self.redb.clone(), self.seal.clone());
        let fill = move || {
            // On Linux, this affects only the calling thread.
            let _ = rustix::process::setpriority_process(None, 19);
            if let Err(error) = read_rows(&redb, &seal, cache_bytes) {
                // After an I/O error, redb refuses all further operations without the cause.
                tracing::error!(%error, "reading the state into the cache failed");
            }
        };
        // Without the thread, the node is only slower at first.
        let _ = thread::Builder::new().name("fill-cache".into()).spawn(fill);
    }

    fn reusable_bytes(&self) -> Result<u64, Error> {
        match self.redb.begin_read()?.open_table(FILE) {
            Ok(table) => Ok(table.get(REUSABLE)?.map_or(0, |bytes| bytes.value())),
            Err(redb::TableError::TableDoesNotExist(_)) => Ok(0),
            Err(error) => Err(error.into()),
        }
    }
}

impl Drop for OpenFile {
    fn drop(&mut self) {
        self.seal.set();
    }
}

impl Layout {
    fn prepare(&self) -> Result<(), Error> {
        for dir in [&self.state, &self.tmp] {
            self.disk.create_dir(dir).map_err(io_error("create", dir))?;
        }
        for path in self.list(&self.tmp)? {
            if path.extension().is_some_and(|extension| extension == "redb") {
                self.disk.remove(&path).map_err(io_error("remove", &path))?;
            }
        }
        Ok(())
    }

    fn incoming(&self) -> Result<Incoming, Error> {
        let path = self.tmp.join(format!("{}.redb", INCOMING.fetch_add(1, Ordering::Relaxed)));
        self.disk.create(&path).map_err(io_error("create", &path))?;
        let file = Some(self.open(&path)?);
        Ok(Incoming { layout: self.clone(), path, file })
    }

    /// Makes a finished database the state.
    fn adopt(&self, mut incoming: Incoming) -> Result<OpenFile, Error> {
        let renamed = self.disk.rename(&incoming.path, &self.file);
        renamed.map_err(io_error("move in", &self.file))?;
        let file = incoming.file.take().expect("it is taken here only");
        self.disk.sync_dir(&self.state).map_err(io_error("sync", &self.state))?;
        Ok(file)
    }

    fn open(&self, path: &Path) -> Result<OpenFile, Error> {
        let (seal, pace) = (Seal::default(), Pace::default());
        let file = self.disk.open(path).map_err(io_error("open", path))?;
        let backend = Sealable { file, seal: seal.clone(), pace: pace.clone() };
        let redb =
            redb::Builder::new().set_cache_size(self.cache_bytes).create_with_backend(backend)?;
        Ok(OpenFile { redb: Arc::new(redb), seal, pace })
    }

    fn list(&self, dir: &Path) -> Result<Vec<PathBuf>, Error> {
        self.disk.list(dir).map_err(io_error("list", dir))
    }
}

fn row_bytes(key: &[u8], value: &[u8]) -> u64 {
    ROW_OVERHEAD_BYTES + (key.len() + value.len()) as u64
}

fn io_error(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::Io { what, path, source }
}

impl fmt::Debug for Database {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Database").field("file", &self.layout.file).finish_non_exhaustive()
    }
}

impl fmt::Debug for Incoming {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Incoming").field("path", &self.path).finish()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::{Files, Row};
    use super::*;
    use crate::testing::sim_disk::{Dice, Fault, SimDisk};

    const CACHE_BYTES: usize = 16 * 1024;

    type Rows = BTreeMap<Vec<u8>, Vec<u8>>;

    /// A database, and the state over it.
    struct Store {
        database: Database,
        txn: Txn,
    }

    impl Store {
        fn open(disk: impl Disk, dir: &Path) -> Result<Self, Error> {
            let database = Database::open(Arc::new(disk), dir, CACHE_BYTES)?;
            let txn = Txn::new(database.view()?);
            Ok(Self { database, txn })
        }

        fn real(dir: &Path) -> Self {
            Self::open(Files, dir).unwrap()
        }

        fn simulated(disk: &SimDisk) -> Result<Self, Error> {
            Self::open(disk.clone(), Path::new("d"))
        }

        fn set(&mut self, key: &str, value: Option<&str>) {
            match value {
                Some(value) => self.txn.put(key.into(), value.as_bytes()),
                None => self.txn.delete(key.into()),
            }
            self.txn.merge(|_, _| ());
        }

        fn checkpoint(&mut self) -> Result<(), Error> {
            self.database.checkpoint(&mut self.txn)
        }

        fn contents(&self) -> Rows {
            contents(self.txn.view())
        }
    }

    fn contents(view: &ReadView) -> Rows {
        let mut rows = Rows::new();
        let each = view.each(b"", None, |key, value| {
            rows.insert(key.to_vec(), value.to_vec());
            std::ops::ControlFlow::Continue(())
        });
        each.unwrap();
        rows
    }

    fn one(key: &str, value: &str) -> Rows {
        Rows::from([(key.into(), value.into())])
    }

    #[test]
    fn dropping_the_database_makes_nothing_durable() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::real(dir.path());
        store.set("a", Some("kept"));
        store.checkpoint().unwrap();
        store.set("b", Some("lost"));
        assert!(store.txn.view().changed_bytes() > 0);
        drop(store);
        assert_eq!(Store::real(dir.path()).contents(), one("a", "kept"));
    }

    #[test]
    fn a_row_that_no_checkpoint_has_leaves_nothing_when_it_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::real(dir.path());
        let delete = |store: &mut Store| {
            store.set("a", Some("1"));
            store.set("a", None);
            (store.txn.view().changed_bytes() > 0, store.contents().len())
        };
        assert_eq!(delete(&mut store), (false, 0));
        store.set("a", Some("kept"));
        store.checkpoint().unwrap();
        assert_eq!(delete(&mut store), (true, 0), "the file has it");
    }

    #[test]
    fn a_checkpoint_that_is_under_way_ends_with_the_database() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::real(dir.path());
        store.set("a", Some("lost"));
        let frozen = store.database.begin_checkpoint(&mut store.txn);
        drop(store);
        let store = Store::real(dir.path());
        assert!(frozen.write().is_err());
        assert_eq!(store.contents(), Rows::new());
    }

    #[test]
    fn a_view_is_unchanged_by_later_changes_and_checkpoints() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::real(dir.path());
        let mut views = Vec::new();
        for value in ["1", "2", "3"] {
            store.set("a", Some(value));
            views.push((store.txn.view().clone(), value));
            store.checkpoint().unwrap();
            views.push((store.txn.view().clone(), value));
        }
        assert_eq!(store.database.held(), 3);
        for (view, value) in views {
            assert_eq!(contents(&view), one("a", value));
        }
        assert_eq!(store.database.held(), 0);
    }

    #[test]
    fn a_view_outlives_an_installed_snapshot() {
        let dir = tempfile::tempdir().unwrap();
        let mut store = Store::real(dir.path());
        store.set("a", Some("old"));
        store.checkpoint().unwrap();
        let mut incoming = store.database.incoming().unwrap();
        let mut rows = Overlay::default();
        rows.insert(Row::new(&[b"a"], Some(b"new")));
        incoming.insert(&rows).unwrap();
        incoming.finish().unwrap();
        store.database.install(incoming).unwrap();
        assert_eq!(store.contents(), one("a", "old"));
        assert_eq!(contents(&store.database.view().unwrap()), one("a", "new"));
        drop(store);
        assert_eq!(Store::real(dir.path()).contents(), one("a", "new"));
    }

    #[test]
    fn an_abandoned_snapshot_leaves_nothing_behind() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::real(dir.path());
        drop(store.database.incoming().unwrap());
        assert_eq!(std::fs::read_dir(dir.path().join("tmp")).unwrap().count(), 0);
        std::mem::forget(store.database.incoming().unwrap());
        drop(store);
        std::fs::write(dir.path().join("tmp/not ours"), "").unwrap();
        std::fs::write(dir.path().join("tmp/9.redb"), "half a snapshot").unwrap();
        Store::real(dir.path());
        assert!(!dir.path().join("tmp/9.redb").exists());
        assert!(dir.path().join("tmp/not ours").exists());
    }

    /// Every checkpoint copies the pages it changes. What one of them frees must be used again.
    #[test]
    fn many_small_checkpoints_do_not_grow_the_file() {
        let disk = SimDisk::default();
        let mut store = Store::simulated(&disk).unwrap();
        for at in 0..1000 {
            store.set(&format!("key {at}"), Some(&"x".repeat(200)));
        }
        store.checkpoint().unwrap();
        let bytes = |disk: &SimDisk| disk.content("d/state/state.redb").len();
        let before = bytes(&disk);
        for at in 0..500 {
            store.set(&format!("key {}", at * 7 % 1000), Some(&"y".repeat(200)));
            store.checkpoint().unwrap();
        }
        let after = bytes(&disk);
        assert!(after <= before + 1024 * 1024, "{before} bytes grew to {after}");
    }

    #[test]
    fn a_checkpoint_reuses_the_pages_that_the_last_one_replaced() {
        let disk = SimDisk::default();
        let mut store = Store::simulated(&disk).unwrap();
        let [first, .., last] = ["a", "b", "c", "d"].map(|letter| {
            (0..1000).for_each(|key| store.set(&key.to_string(), Some(&letter.repeat(1000))));
            store.checkpoint().unwrap();
            // Counts the pages that were written, because the file grows in large steps.
            let file = disk.content("d/state/state.redb");
            file.chunks(4096).filter(|page| page.iter().any(|byte| *byte != 0)).count()
        });
        assert!(last < first * 5 / 2, "{last} pages are used, and the rows need {first}");
    }

    #[test]
    fn a_start_reads_the_rows_into_the_cache() {
        let disk = SimDisk::default();
        let mut store = Store::simulated(&disk).unwrap();
        let value = "x".repeat(1000);
        (0..100).for_each(|key| store.set(&key.to_string(), Some(&value)));
        store.checkpoint().unwrap();
        drop(store);
        let database = Database::open(Arc::new(disk.clone()), "d".as_ref(), 1 << 20).unwrap();
        let view = database.view().unwrap();
        // The database, the view, and the thread that fills the cache.
        while Arc::strong_count(&database.file.redb) > 2 {
            thread::yield_now();
        }
        let reads = disk.reads();
        assert_eq!(contents(&view).len(), 100);
        assert_eq!(disk.reads(), reads);
    }

    #[test]
    fn what_deleted_rows_leave_is_known_after_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let text = "x".repeat(1000);
        let after = |store: &mut Store, keys: std::ops::Range<u32>, value: Option<&str>| {
            keys.for_each(|key| store.set(&key.to_string(), value));
            store.checkpoint().unwrap();
            store.database.reusable_bytes()
        };
        let mut store = Store::real(dir.path());
        assert_eq!(after(&mut store, 0..100, Some(&text)), 0);
        let left = after(&mut store, 0..40, None);
        assert!((40_000..42_000).contains(&left), "{left}");
        assert_eq!(after(&mut store, 0..40, None), left, "what is not there leaves nothing");
        drop(store);
        let mut store = Store::real(dir.path());
        assert_eq!(store.database.reusable_bytes(), left);
        assert_eq!(after(&mut store, 0..90, Some(&text)), 0);
    }

    /// Some batches of writes and deletes. A checkpoint begins after every third, and is written
    /// after the next one; what each holds goes to `kept`.
    fn scenario(disk: &SimDisk, kept: &mut Vec<Rows>) -> Result<(), Error> {
        let (mut dice, mut model) = (Dice(5), Rows::new());
        let (mut store, mut frozen) = (Store::simulated(disk)?, None::<Frozen>);
        for batch in 0..11 {
            for _ in 0..20 {
                let key = format!("key {}", dice.below(60));
                let value = (dice.below(4) > 0).then(|| batch.to_string().repeat(dice.below(3000)));
                store.set(&key, value.as_deref());
                match value {
                    Some(value) => drop(model.insert(key.into(), value.into())),
                    None => drop(model.remove(key.as_bytes())),
                }
            }
            if let Some(frozen) = frozen.take() {
                let written = frozen.write()?;
                store.database.end_checkpoint(&mut store.txn, written);
            }
            if batch % 3 == 2 {
                // Before it is written: it may be durable although that did not return.
                kept.push(model.clone());
                frozen = Some(store.database.begin_checkpoint(&mut store.txn));
            }
            assert_eq!(store.contents(), model);
        }
        Ok(())
    }

    #[test]
    fn a_crash_at_any_step_leaves_some_checkpoint() {
        let whole = SimDisk::default();
        scenario(&whole, &mut Vec::new()).unwrap();
        for at in 0..whole.operations() {
            let (disk, mut kept) = (SimDisk::default(), vec![Rows::new()]);
            disk.inject(at, Fault::PowerCut);
            let _ = scenario(&disk, &mut kept);
            for seed in [at, !at] {
                let store = Store::simulated(&disk.after_power_cut(seed))
                    .unwrap_or_else(|error| panic!("{at}: {error}"));
                let last = &kept[kept.len().saturating_sub(2)..];
                assert!(
                    last.contains(&store.contents()),
                    "after a crash at change {at} the state is that of no late checkpoint"
                );
            }
        }
    }

    /// The process after a failed sync reads pages that are only in the page cache. What it finds
    /// must be on the disk.
    #[test]
    fn a_checkpoint_whose_sync_failed_is_not_believed_after_a_restart() {
        let whole = SimDisk::default();
        scenario(&whole, &mut Vec::new()).unwrap();
        for at in 0..whole.syncs() {
            let (disk, mut kept) = (SimDisk::default(), vec![Rows::new()]);
            disk.inject(at, Fault::LostSync);
            assert!(scenario(&disk, &mut kept).is_err(), "{at}");
            let found = Store::simulated(&disk).unwrap().contents();
            assert!(kept[kept.len().saturating_sub(2)..].contains(&found), "{at}");
            for seed in [at, !at] {
                let store = Store::simulated(&disk.after_power_cut(seed))
                    .unwrap_or_else(|error| panic!("{at}: {error}"));
                assert_eq!(store.contents(), found, "{at}");
            }
        }
    }
}
