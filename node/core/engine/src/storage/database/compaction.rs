//! Compaction: after many deletes, a copy of the remaining rows replaces the state file.
//!
//! redb's own compaction needs a file without readers. So the rows are copied to `tmp/`, in key
//! order and in steps. Each checkpoint makes one step, after its own commit: it repeats its changes
//! of the keys that are copied already, and copies some more. **After each step, the copy equals
//! the state file below the key `next`.** Between steps it holds no view and no changes.
//!
//! The complete copy is installed like a snapshot. Both files then hold the same checkpoint, so it
//! does not matter which of them a crash leaves. Older views go on reading the old file.
//!
//! Rows are read through the page checksums, so damage stops the node and is never copied. If the
//! copy fails or the disk fills up, the copy is removed, and the node goes on.
//!
//! A compaction begins when as many bytes were deleted as remain. So deletes pay for each one, and
//! a state that keeps its size is never copied.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use super::super::damage::damaged;
use super::super::pages::Pages;
use super::super::usage::{Usage, row_bytes};
use super::{Change, Database, Error, Frozen, Incoming, Layout, OpenFile, STATE, begin_durable};
use crate::marks::Mark;

/// The cache of an unfinished copy, which is written in key order.
const CACHE_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Room to begin, in multiples of the live bytes: two for the copy, whose pages may be half empty,
/// and one that stays free until the end.
const ROOM_FACTOR: u64 = 3;
/// Offers that are ignored after a failure. They double with each further one, up to 17 hours.
const PAUSE_OFFERS: u32 = 60;
const PAUSE_DOUBLINGS_MAX: u32 = 10;
/// How often to look whether a replaced file is still read.
const CLOSE_INTERVAL: Duration = Duration::from_millis(100);

/// What a compaction may use. The default is nothing.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Offer {
    /// Free bytes on the disk.
    pub(crate) room_bytes: u64,
    /// How much nearer to the end each step gets. Fewer deleted bytes are not worth a compaction.
    pub(crate) step_bytes: u64,
}

/// The compaction of one state file, between checkpoints.
#[derive(Default)]
pub(super) struct Compaction {
    offer: Offer,
    draft: Option<Draft>,
    failures: u32,
    pause_offers: u32,
    /// Whether the log says that this attempt has begun, or that it has no room.
    is_logged: bool,
    /// Whether the file is a copy whose cache is yet to be filled.
    is_cache_cold: bool,
}

/// An unfinished copy.
pub(super) struct Draft {
    copy: Incoming,
    /// The rows below this key are copied.
    next: Vec<u8>,
}

/// The part of a compaction that one checkpoint does.
pub(super) struct Step {
    layout: Layout,
    offer: Offer,
    draft: Option<Draft>,
}

/// How a step has ended.
pub(super) enum Stepped {
    Unfinished(Draft),
    Finished(Incoming),
    /// The copy is removed, for this reason.
    Postponed(String),
}

impl Database {
    /// Sets what the next checkpoints may use for a compaction. A node calls this once a second.
    pub(crate) fn offer(&mut self, offer: Offer) {
        self.compaction.offer = offer;
        self.compaction.pause_offers = self.compaction.pause_offers.saturating_sub(1);
        if self.is_compaction_wanted() && !self.is_compaction_due() && !self.compaction.is_logged {
            self.compaction.is_logged = true;
            let missing_bytes = self.room_to_begin() - offer.room_bytes;
            tracing::warn!(missing_bytes, "too little free disk space to compact the state file");
        }
        // An old file keeps its cache until it is closed.
        if self.compaction.is_cache_cold && self.open_old_files().next().is_none() {
            // If no thread can be started, the next offer tries again.
            self.compaction.is_cache_cold = self.fill_cache().is_err();
        }
    }

    /// Removes an unfinished copy, and begins no other before the next offer. No checkpoint may be
    /// under way.
    pub(crate) fn cancel_compaction(&mut self) {
        self.compaction = Compaction::default();
    }

    /// Whether the next checkpoint makes a step, and so is useful even without changes.
    pub(crate) fn is_compaction_due(&self) -> bool {
        let Compaction { offer, draft, .. } = &self.compaction;
        draft.is_some() || self.is_compaction_wanted() && offer.room_bytes >= self.room_to_begin()
    }

    fn is_compaction_wanted(&self) -> bool {
        let Usage { live, reusable } = self.usage;
        reusable >= live.max(self.compaction.offer.step_bytes) && self.compaction.pause_offers == 0
    }

    fn room_to_begin(&self) -> u64 {
        self.usage.live.saturating_mul(ROOM_FACTOR).saturating_add(1)
    }

    pub(super) fn begin_step(&mut self) -> Option<Step> {
        let is_due = self.is_compaction_due();
        self.compaction.is_logged |= is_due;
        is_due.then(|| Step {
            layout: self.layout.clone(),
            offer: self.compaction.offer,
            draft: self.compaction.draft.take(),
        })
    }

    /// A finished copy replaces the file.
    pub(super) fn end_step(&mut self, stepped: Stepped) -> Result<(), Error> {
        let Compaction { draft, failures, pause_offers, is_logged, .. } = &mut self.compaction;
        match stepped {
            Stepped::Finished(copy) => return self.switch_to(copy),
            Stepped::Unfinished(unfinished) => *draft = Some(unfinished),
            Stepped::Postponed(cause) => {
                *pause_offers = PAUSE_OFFERS << PAUSE_DOUBLINGS_MAX.min(*failures);
                *failures += 1;
                *is_logged = false;
                tracing::warn!(%cause, seconds = *pause_offers, "the compaction is postponed");
            }
        }
        Ok(())
    }

    fn switch_to(&mut self, copy: Incoming) -> Result<(), Error> {
        let (old, from_bytes) = (self.file.redb.clone(), self.file.pages.committed().file_bytes);
        self.install(copy)?;
        let to_bytes = self.file.pages.committed().file_bytes;
        Mark::StateCompacted.note();
        tracing::info!(from_bytes, to_bytes, "compacted the state file");
        // Freeing a large file and its cache takes long, and any thread may have the last view.
        let _ = thread::Builder::new().name("close-state".into()).spawn(move || {
            while Arc::strong_count(&old) > 1 {
                thread::park_timeout(CLOSE_INTERVAL);
            }
        });
        self.compaction.is_cache_cold = true;
        Ok(())
    }
}

impl Step {
    /// Commits the `rows` of `changes`, and then makes the step. Only a failure of the state file is an error.
    pub(super) fn make(
        self,
        changes: &Frozen,
        rows: &[Change<'_>],
    ) -> Result<(Usage, Stepped), Error> {
        // Without room the copy is removed first, because the commit may need its space.
        let step = (self.offer.room_bytes > changes.usage.live).then_some(self);
        let usage = if rows.is_empty() { changes.usage } else { changes.commit(rows)? };
        let stepped = match step.map(|step| step.copy(changes, rows, usage)) {
            Some(Ok(stepped)) => stepped,
            Some(Err(error)) => Stepped::Postponed(error.to_string()),
            None => Stepped::Postponed("the disk has too little free space".into()),
        };
        changes.pages.check().map(|()| (usage, stepped))
    }

    fn copy(self, changes: &Frozen, rows: &[Change<'_>], usage: Usage) -> Result<Stepped, Error> {
        let mut draft = self.draft.map_or_else(|| Draft::new(self.layout, changes, usage), Ok)?;
        if draft.advance(changes, rows, self.offer.step_bytes)? {
            draft.finish(usage).map(Stepped::Finished)
        } else {
            Ok(Stepped::Unfinished(draft))
        }
    }
}

impl Draft {
    fn new(layout: Layout, changes: &Frozen, usage: Usage) -> Result<Self, Error> {
        tracing::info!(live_bytes = usage.live, "compacting the state file");
        let cache_bytes = layout.cache_bytes.min(CACHE_BYTES_MAX);
        let copy = layout.incoming_with(cache_bytes, changes.pages.pace.clone())?;
        Ok(Self { copy, next: Vec::new() })
    }

    /// Catches up with the committed `rows` of `changes`, and copies further rows. Returns whether the
    /// copy is complete.
    fn advance(
        &mut self,
        changes: &Frozen,
        rows: &[Change<'_>],
        step_bytes: u64,
    ) -> Result<bool, Error> {
        // Durable, because redb keeps a list of all other pages in memory.
        let (txn, pace) = (begin_durable(&self.copy.file().redb)?, &changes.pages.pace);
        let copied = rows.partition_point(|(key, _)| **key < self.next[..]);
        let (behind, ahead) = rows.split_at(copied);
        let growth = changes.put(&self.copy.file().redb, &txn, behind)?;
        // New rows come on top of the step, so that no writer can outrun the copy. A hurried
        // checkpoint copies only that much.
        let added: u64 =
            ahead.iter().filter_map(|&(key, value)| Some(row_bytes(key, value?))).sum();
        let (mut table, mut bytes, mut is_complete) = (txn.open_table(STATE)?, 0, true);
        let source = changes.base()?.for_full_scan()?;
        let start = self.next.clone();
        for row in source.table.range::<&[u8]>(&start[..]..)? {
            let (key, value) = row?;
            if bytes > step_bytes + added || bytes > added && pace.is_urgent() {
                (self.next, is_complete) = (key.value().to_vec(), false);
                break;
            }
            pace.share_cpu();
            table.insert(key.value(), value.value())?;
            bytes += row_bytes(key.value(), value.value());
        }
        drop(table);
        self.copy.usage = self.copy.usage.grown(growth + bytes.cast_signed());
        self.copy.usage.store(&txn)?;
        txn.commit()?;
        Ok(is_complete)
    }

    /// Opens the complete copy again, as a start would, and with the cache of a state.
    fn finish(mut self, expected: Usage) -> Result<Incoming, Error> {
        let Incoming { layout, paths: [path, sums], file, usage } = &mut self.copy;
        if usage.live != expected.live {
            let what = format!("it has {} bytes of rows instead of {}", usage.live, expected.live);
            return Err(damaged(path, what));
        }
        *file = None;
        let pages = Pages::open(&layout.directory.disk, path, sums)?;
        *file = Some(OpenFile::new(pages, layout.cache_bytes)?);
        Ok(self.copy)
    }
}
