//! The state right after one batch, for any thread.
//!
//! ```text
//! recent   changes since the last checkpoint began
//! older    changes that this checkpoint is writing; empty after it has ended
//! oldest   only in a fork, which has the two layers of the real state below its own
//! base     the file, as of the last checkpoint that has ended
//! ```
//!
//! A higher layer hides what lies below; a tombstone (`None`) hides it as absent. A scan merges the
//! layers in key order, forward or backward. It steps over tombstones one by one, so a queue, whose
//! first rows are deleted again and again, would become slower and slower. The steps are counted,
//! and after many of them a checkpoint removes the tombstones.

use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use redb::{ReadOnlyTable, ReadableDatabase, TableHandle};

use super::database::STATE;
use super::memory::{Cursor, Hashed, Layer, Read, Value, step};
use super::pages::Pages;
use super::{Error, Overlay, bypass, usage};

/// Rows of other batches that a scan steps over before they count like tombstones. There are many
/// only while an old view is held.
const UNSEEN_MAX: u64 = 256;

/// Gets each key and value of a scan, until it says stop.
pub type Visit<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// The state right after one batch, unchanged by later ones. Clones share it. It keeps its changes
/// in memory and the pages it reads in the file, so hold an old one no longer than needed.
#[derive(Clone)]
pub struct ReadView {
    pub(super) recent: Layer,
    pub(super) older: Layer,
    pub(super) oldest: Option<Layer>,
    pub(super) base: Arc<Base>,
}

pub(super) type Table = ReadOnlyTable<&'static [u8], &'static [u8]>;

/// The rows of the file as of one checkpoint.
pub(super) struct Base {
    pub(super) table: Table,
    /// The root of the checkpoint's commit.
    pub(super) root: Vec<u8>,
    /// Whether a scan of all rows would displace others from the cache.
    exceeds_cache: bool,
    pub(super) pages: Arc<Pages>,
    // After `table`: a view keeps its file open, though another may have been installed since.
    redb: Arc<redb::Database>,
    /// How often scans have stepped over a tombstone above these rows.
    skipped: AtomicU64,
}

impl Base {
    /// The last commit. No other may be under way.
    pub(super) fn of(
        redb: &Arc<redb::Database>,
        pages: &Arc<Pages>,
        cache_bytes: usize,
    ) -> Result<Arc<Self>, Error> {
        let commit = pages.committed();
        Ok(Arc::new(Self {
            table: pages.guard(|| open_table(&**redb))?,
            root: commit.root().to_vec(),
            exceeds_cache: commit.file_bytes > cache_bytes as u64,
            pages: pages.clone(),
            redb: redb.clone(),
            skipped: AtomicU64::new(0),
        }))
    }

    /// Whether `key` has a row.
    pub(super) fn read(&self, key: &[u8], read: &mut Read<'_>) -> Result<bool, Error> {
        self.pages.guard(|| Ok(self.table.get(key)?.map(|value| read(value.value())).is_some()))
    }

    /// The first key from `start` on.
    pub(super) fn next_key(&self, start: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        self.pages.guard(|| {
            let first = self.table.range::<&[u8]>(start..)?.next().transpose()?;
            Ok(first.map(|(key, _)| key.value().to_vec()))
        })
    }

    pub(super) fn for_full_scan(self: &Arc<Self>) -> Result<Arc<Self>, Error> {
        if !self.exceeds_cache {
            return Ok(self.clone());
        }
        let Some(table) = self.pages.guard(|| bypass::open(self))? else {
            return Ok(self.clone());
        };
        Ok(Arc::new(Self {
            table,
            root: self.root.clone(),
            exceeds_cache: false,
            pages: self.pages.clone(),
            redb: self.redb.clone(),
            skipped: AtomicU64::new(0),
        }))
    }
}

/// The rows of the last commit.
pub(super) fn open_table(redb: &impl ReadableDatabase) -> Result<Table, Error> {
    match redb.begin_read()?.open_table(STATE) {
        Err(redb::TableError::TableDoesNotExist(_)) => Err(Error::UnknownLayout),
        table => Ok(table?),
    }
}

impl ReadView {
    pub(super) fn new(base: Arc<Base>) -> Self {
        Self { recent: Layer::default(), older: Layer::default(), oldest: None, base }
    }

    /// The same rows, for a second writer that makes no checkpoints. If both wrote to one layer,
    /// the later writer would have to copy it, and that could be the real state machine.
    pub(crate) fn fork(&self) -> Self {
        assert!(self.oldest.is_none(), "a fork has no layer left for another fork");
        Self {
            recent: Layer::default(),
            older: self.recent.clone(),
            oldest: Some(self.older.clone()),
            base: self.base.clone(),
        }
    }

    /// The changes since the last checkpoint began, or since the fork.
    pub(crate) fn recent_changes(&self) -> Overlay {
        let mut changes = Overlay::default();
        self.recent.with_changes(|rows| rows.iter().for_each(|row| changes.insert(row.0, row.1)));
        changes
    }

    /// The same rows, for a scan of all of them: see [`bypass`]. May wait for the disk.
    pub fn for_full_scan(&self) -> Result<Self, Error> {
        Ok(Self { base: self.base.for_full_scan()?, ..self.clone() })
    }

    /// The bytes of all rows in the file, unless an earlier release has written it last.
    pub fn live_bytes(&self) -> Result<Option<u64>, Error> {
        self.base.pages.guard(|| Ok(usage::stored(&*self.base.redb)?.0))
    }

    /// The value under `key`.
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let mut found = None;
        self.read(Hashed::new(key), &mut |value| found = Some(value.to_vec()))?;
        Ok(found)
    }

    /// The length of that value, without a copy of it.
    pub fn value_len(&self, key: &[u8]) -> Result<Option<usize>, Error> {
        let mut len = None;
        self.read(Hashed::new(key), &mut |value| len = Some(value.len()))?;
        Ok(len)
    }

    /// Whether `key` has a row.
    fn read(&self, key: Hashed<'_>, read: &mut Read<'_>) -> Result<bool, Error> {
        self.base.pages.check()?;
        self.read_changed(key, read).map_or_else(|| self.base.read(key.bytes, read), Ok)
    }

    /// Whether `key` has a row, if it was changed since the file was written.
    pub(super) fn read_changed(&self, key: Hashed<'_>, read: &mut Read<'_>) -> Option<bool> {
        self.recent.read(key, read).or_else(|| self.read_changed_earlier(key, read))
    }

    fn read_changed_earlier(&self, key: Hashed<'_>, read: &mut Read<'_>) -> Option<bool> {
        self.older.read(key, read).or_else(|| self.oldest.as_ref()?.read(key, read))
    }

    /// Sets the value of a key, or deletes it.
    pub(super) fn change(&mut self, key: Hashed<'_>, value: Option<Value<'_>>) {
        // A row that is only in memory leaves no tombstone.
        let is_stored = || !matches!(self.base.table.get(key.bytes), Ok(None));
        let is_below = || self.read_changed_earlier(key, &mut |_| ()).unwrap_or_else(is_stored);
        match value {
            None if !is_below() => self.recent.forget(key),
            _ => self.recent.insert(key, value),
        }
    }

    /// Calls `visit` for each row from `start` up to `end` (not included; `None`: to the last), in
    /// order, until it says stop.
    pub fn each(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        self.scan_under(&Overlay::default(), start, end, false, &mut visit)
    }

    /// Visits rows like [`Self::each`], descending if `reverse`.
    pub fn each_in_order(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        reverse: bool,
        mut visit: impl FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        self.scan_under(&Overlay::default(), start, end, reverse, &mut visit)
    }

    /// Visits the rows of this view, with the rows of `top` over them.
    pub(super) fn scan_under(
        &self,
        top: &Overlay,
        start: &[u8],
        end: Option<&[u8]>,
        reverse: bool,
        visit: &mut Visit<'_>,
    ) -> Result<(), Error> {
        let mut skipped = 0;
        let scan = || self.merge_layers(top, (start, end), reverse, visit, &mut skipped);
        let scanned = self.base.pages.guard(scan);
        if skipped > 0 {
            self.base.skipped.fetch_add(skipped, Ordering::Relaxed);
        }
        scanned
    }

    fn merge_layers(
        &self,
        top: &Overlay,
        (start, end): (&[u8], Option<&[u8]>),
        reverse: bool,
        visit: &mut Visit<'_>,
        skipped: &mut u64,
    ) -> Result<(), Error> {
        if end.is_some_and(|end| end <= start) {
            return Ok(());
        }
        let mut stored = match end {
            Some(end) => self.base.table.range::<&[u8]>(start..end)?,
            None => self.base.table.range::<&[u8]>(start..)?,
        };
        let mut stored_row = step(&mut stored, reverse).transpose()?;
        let mut top = top.range(start, end);
        let mut top_row = step(&mut top, reverse);
        let mut layers = [Some(&self.recent), Some(&self.older), self.oldest.as_ref()]
            .map(|layer| Some(Cursor::new(layer?, start, end, reverse)));
        let is_before =
            |left: &[u8], right: &[u8]| if reverse { left > right } else { left < right };

        'scan: loop {
            // Of layers that have the same key, the first one counts.
            let rows = layers.each_ref().map(|layer| layer.as_ref()?.row());
            let changed = top_row.into_iter().chain(rows.into_iter().flatten());
            let changed = changed
                .reduce(|first, other| if is_before(other.0, first.0) { other } else { first });
            while let Some((key, value)) = &stored_row
                && changed.is_none_or(|(above, _)| is_before(key.value(), above))
            {
                if visit(key.value(), value.value()).is_break() {
                    break 'scan;
                }
                stored_row = step(&mut stored, reverse).transpose()?;
            }

            let Some((key, value)) = changed else { break };
            debug_assert!(start <= key && end.is_none_or(|end| key < end), "a scan left its range");
            match value.map(|value| visit(key, value)) {
                Some(ControlFlow::Break(())) => break,
                Some(ControlFlow::Continue(())) => {}
                None => *skipped += 1,
            }

            if stored_row.as_ref().is_some_and(|(below, _)| below.value() == key) {
                stored_row = step(&mut stored, reverse).transpose()?;
            }
            if top_row.is_some_and(|(other, _)| other == key) {
                top_row = step(&mut top, reverse);
            }
            let have_key = rows.map(|row| row.is_some_and(|(other, _)| other == key));
            for (layer, _) in layers.iter_mut().zip(have_key).filter(|(_, has_key)| *has_key) {
                layer.iter_mut().for_each(Cursor::advance);
            }
        }

        let unseen: u64 = layers[..2].iter().flatten().map(|layer| layer.unseen).sum();
        *skipped += unseen.saturating_sub(UNSEEN_MAX);
        Ok(())
    }

    /// Memory of the changes since the last checkpoint began.
    pub fn recent_bytes(&self) -> usize {
        self.recent.bytes()
    }

    /// Memory of all changes that the file does not have yet.
    pub fn changed_bytes(&self) -> usize {
        self.recent.bytes() + self.older.bytes()
    }

    /// How often scans have stepped over a deleted row since the last checkpoint, in all views.
    pub fn skipped(&self) -> u64 {
        self.base.skipped.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for ReadView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.base.table.name())
    }
}
