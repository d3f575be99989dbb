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
use super::layer::Layer;
use super::pages::Pages;
use super::{Error, Overlay, Row, bypass, usage};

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
        self.recent.iter().for_each(|row| changes.insert(row));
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
        self.base.pages.guard(|| match self.changed(key) {
            Some(row) => Ok(row.value().map(<[u8]>::to_vec)),
            None => Ok(self.base.table.get(key)?.map(|value| value.value().to_vec())),
        })
    }

    /// The length of that value, without a copy of it.
    pub fn value_len(&self, key: &[u8]) -> Result<Option<usize>, Error> {
        self.base.pages.guard(|| match self.changed(key) {
            Some(row) => Ok(row.value().map(<[u8]>::len)),
            None => Ok(self.base.table.get(key)?.map(|value| value.value().len())),
        })
    }

    /// A key up to which there is no row from `start` on; `None` if there is none at all. It may be
    /// that of a deleted row, since there is no bound to the steps over those.
    pub(super) fn next_key(&self, start: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let stored = self.base.pages.guard(|| {
            let first = self.base.table.range::<&[u8]>(start..)?.next().transpose()?;
            Ok(first.map(|(key, _)| key.value().to_vec()))
        })?;
        let layers = [&self.recent, &self.older].into_iter().chain(&self.oldest);
        let changed = layers.filter_map(|layer| layer.range(start, None, false).next());
        Ok(changed.map(|row| row.key().to_vec()).chain(stored).min())
    }

    /// Sets the value of a key, or deletes it.
    pub(super) fn change(&mut self, row: Row) {
        // A row that is only in memory leaves no tombstone.
        let is_below = || match self.changed_earlier(row.key()) {
            Some(older) => older.value().is_some(),
            None => !matches!(self.base.table.get(row.key()), Ok(None)),
        };
        match row.value() {
            None if !is_below() => self.recent.forget(row.key()),
            _ => self.recent.insert(row),
        }
    }

    fn changed(&self, key: &[u8]) -> Option<Row> {
        self.recent.get(key).or_else(|| self.changed_earlier(key))
    }

    fn changed_earlier(&self, key: &[u8]) -> Option<Row> {
        self.older.get(key).or_else(|| self.oldest.as_ref()?.get(key))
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
        let mut top = top.rows(start, end);
        let mut top = std::iter::from_fn(|| step(&mut top, reverse).cloned());
        let [mut recent, mut older] =
            [&self.recent, &self.older].map(|it| it.range(start, end, reverse));
        let mut oldest = self.oldest.as_ref().map(|it| it.range(start, end, reverse));
        let mut oldest = std::iter::from_fn(|| oldest.as_mut()?.next());
        let mut layers: [&mut dyn Iterator<Item = Row>; 4] =
            [&mut top, &mut recent, &mut older, &mut oldest];
        let mut row = step(&mut stored, reverse).transpose()?;
        let mut tops = layers.each_mut().map(Iterator::next);
        let is_before =
            |left: &[u8], right: &[u8]| if reverse { left > right } else { left < right };
        loop {
            // Of layers that have the same key, the first one counts.
            let changed = tops.iter().flatten().reduce(|first, other| {
                if is_before(other.key(), first.key()) { other } else { first }
            });
            if let Some((key, value)) = &row
                && changed.is_none_or(|above| is_before(key.value(), above.key()))
            {
                if visit(key.value(), value.value()).is_break() {
                    break;
                }
                row = step(&mut stored, reverse).transpose()?;
                continue;
            }
            let Some(changed) = changed.cloned() else { break };
            debug_assert!(
                start <= changed.key() && end.is_none_or(|end| changed.key() < end),
                "a scan has left its range"
            );
            match changed.value().map(|value| visit(changed.key(), value)) {
                Some(ControlFlow::Break(())) => break,
                Some(ControlFlow::Continue(())) => {}
                None => *skipped += 1,
            }
            if row.as_ref().is_some_and(|(below, _)| below.value() == changed.key()) {
                row = step(&mut stored, reverse).transpose()?;
            }
            for (layer, top) in layers.iter_mut().zip(&mut tops) {
                if top.as_ref() == Some(&changed) {
                    *top = layer.next();
                }
            }
        }
        *skipped += (recent.unseen + older.unseen).saturating_sub(UNSEEN_MAX);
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

pub(super) fn step<I: DoubleEndedIterator>(iterator: &mut I, reverse: bool) -> Option<I::Item> {
    if reverse { iterator.next_back() } else { iterator.next() }
}

impl fmt::Debug for ReadView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.base.table.name())
    }
}
