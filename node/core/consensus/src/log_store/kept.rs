//! The second step of a repair: entries that are kept beside the log return to it.
//!
//! They are in the segments that were [set aside](super::repair), and in files with entries from
//! other members. All of these stay until the log has made up for its loss, since they may have the
//! last copy of an entry. Only entries after the state's checkpoint matter.
//!
//! Some of them were truncated, perhaps by a record in a hole. So an entry is appended only after
//! the one that it followed in its leader's log. That is known if a log has had them in a row, if
//! both have the same term, or if both are committed. A chain of such links that ends with the lost
//! id is exactly the log that the node had. Any shorter one is a log that it could have had.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use balsa_engine::marks::Mark;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::type_config::TypeConfigExt;

use super::error::Error;
use super::index::Stretch;
use super::record::{self, Key, Record};
use super::scan::{Piece, Scan};
use super::segment::{Segment, file_name};
use super::state::next;
use super::{LogHandle, LogStore};
use crate::raft::codec::{ToRaft, log_id};
use crate::raft::types::{Entry, LogId, TypeConfig};
use crate::start::blocking;

/// The extension of a segment that was set aside.
pub(super) const KEPT: &str = "kept";
/// The extension of a file with entries from other members, in the format of a segment.
const FETCHED: &str = "fetched";

/// An entry, after the id of the one before it if that is known.
pub(crate) type Link = (Option<LogId>, Entry);

#[derive(Debug, Default)]
pub(super) struct Kept {
    /// The last entry of the state at the start.
    applied: Option<LogId>,
    /// By index and term.
    entries: BTreeMap<(u64, u64), Stored>,
    /// For each term, the last index that is known to be committed.
    committed: BTreeMap<u64, u64>,
}

#[derive(Debug)]
struct Stored {
    prev: Option<LogId>,
    segment: Arc<Segment>,
    offsets: Range<u64>,
}

fn term(id: LogId) -> u64 {
    id.committed_leader_id().term
}

impl Kept {
    fn add(&mut self, log: &LogHandle, number: u64, extension: &str) -> Result<(), Error> {
        let segment = Arc::new(Segment::open_as(&log.0.dir, number, extension)?);
        let mut last: Option<LogId> = None;
        for (at, piece) in Scan::of(&segment, log.0.salt)?.pieces {
            match piece {
                Piece::Record(Record::Entry(id), size) => {
                    let prev = last.replace(id).filter(|prev| prev.index + 1 == id.index);
                    if id.index >= next(self.applied) {
                        let prev = prev.or_else(|| self.get(id)?.prev);
                        // The file may be cut short in the padding.
                        let end = segment.file_bytes.min(at + size as u64);
                        let (segment, offsets) = (segment.clone(), at..end);
                        self.entries
                            .insert((id.index, term(id)), Stored { prev, segment, offsets });
                    }
                }
                Piece::Record(Record::Header(header), _) => last = header.last.map(ToRaft::raft),
                Piece::Record(Record::Truncate(after), _) => last = after,
                Piece::Record(Record::Purge(upto), _) => last = last.max(Some(upto)),
                Piece::Record(Record::Committed(id), _) => self.commit(id),
                Piece::Hole { entries: 1.., .. } => last = None,
                _ => {}
            }
        }
        Ok(())
    }

    fn get(&self, id: LogId) -> Option<&Stored> {
        self.entries.get(&(id.index, term(id)))
    }

    fn ids_at(&self, index: u64) -> impl Iterator<Item = LogId> {
        let found = self.entries.range((index, 0)..=(index, u64::MAX));
        found.map(|((index, term), _)| log_id(*term, *index))
    }

    fn commit(&mut self, id: LogId) {
        let last = self.committed.entry(term(id)).or_default();
        *last = id.index.max(*last);
    }

    fn is_committed(&self, id: LogId) -> bool {
        self.committed.get(&term(id)).is_some_and(|last| id.index <= *last)
    }

    /// Whether `id` is known to follow `prev`, which has the index before it.
    fn follows(&self, id: LogId, prev: LogId) -> bool {
        term(id) == term(prev)
            || self.get(id).is_some_and(|stored| stored.prev == Some(prev))
            || self.is_committed(id) && self.is_committed(prev)
    }

    /// An entry of the log or the state, and those that lead from it to `last`. Or else the highest
    /// index at which an entry, or its link to the one before, is missing.
    fn chain_to(&self, last: LogId, log: &LogHandle) -> Result<(Option<LogId>, Vec<LogId>), u64> {
        let own = |index| self.applied.filter(|id| id.index == index).or_else(|| log.log_id(index));
        let (mut chain, mut base) = (Vec::new(), Some(last));
        while let Some(id) = base.filter(|id| own(id.index) != Some(*id)) {
            let stored = self.get(id).filter(|_| id.index >= next(log.committed()));
            let prev = stored.ok_or(id.index)?.prev;
            let find = |index| {
                let mut known = prev.into_iter().chain(own(index)).chain(self.ids_at(index));
                known.find(|prev| self.follows(id, *prev)).ok_or(id.index)
            };
            base = id.index.checked_sub(1).map(find).transpose()?;
            chain.push(id);
        }
        chain.reverse();
        Ok((base, chain))
    }

    /// The entries after `base`, up to the first hole on the way to `last`.
    fn chain_from(&self, base: Option<LogId>, last: LogId) -> Vec<LogId> {
        let after = |prev: Option<LogId>| {
            let fits = |id: &LogId| *id < last && prev.is_none_or(|prev| self.follows(*id, prev));
            self.ids_at(next(prev)).filter(fits).max_by_key(|id| (self.is_committed(*id), *id))
        };
        std::iter::successors(after(base), |prev| after(Some(*prev))).collect()
    }

    fn read(&self, id: LogId, log: &LogHandle) -> Result<Link, Error> {
        let Stored { prev, segment, offsets } = self.get(id).expect("the id is of a kept entry");
        let (segment, offsets, first) = (segment.clone(), offsets.clone(), id.index);
        let stretch = Stretch { segment, entries: first..first + 1, first, offsets };
        Ok((*prev, log.read_stretch(&stretch)?.remove(0)))
    }
}

impl LogStore {
    /// Appends the kept entries that continue the log, or the state if that is further. The state
    /// ends with `applied`. It must be verified, and the log [prepared](crate::heal::log) for it.
    pub async fn take_back(&mut self, applied: Option<LogId>) -> io::Result<()> {
        let (log, reading) = (self.handle(), self.handle());
        let Some(lost) = log.lost().map(|lost| lost.last) else { return Ok(()) };
        let kept = blocking(move || reading.read_kept(applied)).await?;
        if let Some(applied) = applied.filter(|_| applied > log.flushed()) {
            self.purge_upto(applied)?;
            self.flush().await?;
        }
        let end = log.flushed();
        if end >= Some(lost) {
            return Ok(());
        }
        let partly = |_| (end, kept.chain_from(end, lost));
        let (base, chain) = kept.chain_to(lost, &log).unwrap_or_else(partly);
        self.truncate_after(base).await?;
        for id in &chain {
            log.backlog().has_room().await;
            self.append_entries([kept.read(*id, &log)?.1], IOFlushed::noop())?;
        }
        self.flush().await?;
        let committed = chain.iter().copied().rfind(|id| kept.is_committed(*id));
        self.save_committed(committed.max(log.committed())).await?;
        if !chain.is_empty() {
            Mark::EntriesTakenBack.note();
        }
        *log.0.kept.lock() = kept;
        Ok(())
    }

    /// Waits until all that is queued is durable.
    async fn flush(&self) -> io::Result<()> {
        let (flushed, done) = TypeConfig::oneshot();
        self.append_entries([], IOFlushed::signal(flushed))?;
        done.await.unwrap_or_else(|_| Err(Error::Closed.into()))
    }
}

/// All of these may wait for the disk.
impl LogHandle {
    fn read_kept(&self, applied: Option<LogId>) -> Result<Kept, Error> {
        let mut kept = Kept { applied, ..Kept::default() };
        applied.into_iter().for_each(|id| kept.commit(id));
        for extension in [KEPT, FETCHED] {
            for number in self.0.dir.numbers(extension)? {
                kept.add(self, number, extension)?;
            }
        }
        Ok(kept)
    }

    /// The highest index at which a start would lack an entry, or the one before it, to reach
    /// `last`. `None` if it would lack nothing.
    pub(crate) fn gap_before(&self, last: LogId) -> Option<u64> {
        self.0.kept.lock().chain_to(last, self).err()
    }

    /// All entries with this index, in the log and beside it.
    pub(crate) fn links_at(&self, index: u64) -> Result<Vec<Link>, Error> {
        let kept = self.0.kept.lock();
        let links = kept.ids_at(index).map(|id| kept.read(id, self));
        let mut links = links.collect::<Result<Vec<_>, _>>()?;
        if let Some(entry) = self.read(index..index.saturating_add(1))?.pop() {
            let view = self.0.view.lock();
            // It may have been truncated since the read.
            if view.log_id(index) == Some(entry.log_id) {
                let prev = index.checked_sub(1).and_then(|index| view.log_id(index));
                links.retain(|(_, kept)| kept.log_id != entry.log_id);
                links.push((prev.or(view.state.purged), entry));
            }
        }
        Ok(links)
    }

    /// Stores what is new among another member's `links`. Returns whether anything is.
    pub(crate) fn keep(&self, links: &[Link]) -> Result<bool, Error> {
        let (mut kept, dir, mut bytes) = (self.0.kept.lock(), &self.0.dir, Vec::new());
        let number = dir.numbers(FETCHED)?.pop().unwrap_or(0) + 1;
        let key = Key { salt: self.0.salt, segment: number };
        for (prev, entry) in links {
            let id = entry.log_id;
            let prev =
                prev.filter(|prev| *prev < id && id.index.checked_sub(1) == Some(prev.index));
            let is_known = id.index < next(kept.applied)
                || self.log_id(id.index) == Some(id)
                || kept.get(id).is_some_and(|stored| stored.prev.is_some() || prev.is_none());
            if !is_known {
                let first = bytes.len();
                let second = first + Record::Truncate(prev).push(&mut bytes);
                record::push_entry(&mut bytes, entry);
                for at in [first, second] {
                    record::stamp(&mut bytes[at..], key, 0);
                }
            }
        }
        if bytes.is_empty() {
            return Ok(false);
        }
        let path = dir.path.join(file_name(number, FETCHED));
        dir.disk.write(&path, &bytes).map_err(Error::io("write", &path))?;
        kept.add(self, number, FETCHED).map(|()| true)
    }

    /// Deletes the kept entries, unless the log still lacks some.
    pub(crate) fn discard_kept(&self) -> Result<(), Error> {
        if self.lost().is_none() {
            *self.0.kept.lock() = Kept::default();
            for extension in [KEPT, FETCHED] {
                for number in self.0.dir.numbers(extension)? {
                    self.0.dir.remove(&file_name(number, extension))?;
                }
            }
        }
        Ok(())
    }
}
