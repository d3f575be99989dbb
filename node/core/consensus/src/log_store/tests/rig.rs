//! A log whose writer runs in the test's thread, with a model of the expected content.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use balsa_engine::testing::sim_disk::SimDisk;
use rand::RngExt;
use rand::rngs::StdRng;

use super::{Flushed, all, command, flushed, vote};
use crate::log_store::dir::Dir;
use crate::log_store::record::Record;
use crate::log_store::writer::Writer;
use crate::log_store::{Error, LogStore, Options};
use crate::raft::codec::log_id;
use crate::raft::types::{Entry, LogId, Vote};

/// Small, so that a few entries fill a segment and the cache holds fewer than the log.
pub(crate) fn small() -> Options {
    Options {
        segment_bytes: 2048,
        page_bytes: 128,
        cache_bytes: 600,
        read_bytes_max: 500,
        read_entries_max: 7,
        seal_after: Duration::ZERO,
        ..Options::default()
    }
}

/// The content of a log.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Model {
    pub(crate) vote: Option<Vote>,
    pub(crate) purged: Option<LogId>,
    pub(crate) last: Option<LogId>,
    pub(crate) entries: BTreeMap<u64, Entry>,
}

impl Model {
    /// The content of the log in `store`.
    pub(crate) fn of(store: &LogStore) -> Self {
        let entries = all(&store.handle(), 0..u64::MAX).unwrap();
        let entries = entries.into_iter().map(|entry| (entry.log_id.index, entry)).collect();
        let state = store.log.0.view.lock().state.clone();
        Self { vote: state.vote, purged: state.purged, last: state.last, entries }
    }

    fn append(&mut self, entry: Entry) {
        self.last = Some(entry.log_id);
        self.entries.insert(entry.log_id.index, entry);
    }

    fn truncate(&mut self, after: LogId) {
        self.entries.retain(|index, _| *index <= after.index);
        self.last = Some(after);
    }

    fn purge(&mut self, upto: LogId) {
        self.entries.retain(|index, _| *index > upto.index);
        self.purged = Some(upto);
        self.last = self.last.max(Some(upto));
    }
}

pub(crate) struct Rig {
    pub(crate) store: LogStore,
    pub(crate) writer: Writer,
    /// The log after each record, the first one as it was opened.
    pub(crate) states: Vec<Model>,
    /// Which of them was acknowledged.
    pub(crate) acknowledged: usize,
    pending: Vec<(usize, Flushed)>,
    /// Raft never truncates below it.
    committed: u64,
}

impl Rig {
    /// Opens the log in the root of `disk`.
    pub(crate) fn open(disk: &SimDisk, options: Options) -> Result<Self, Error> {
        let dir = Dir::open(Arc::new(disk.clone()), Path::new(""))?;
        let (store, writer) = LogStore::assemble(dir, options)?;
        let states = vec![Model::of(&store)];
        Ok(Self { store, writer, states, acknowledged: 0, pending: Vec::new(), committed: 0 })
    }

    pub(crate) fn model(&self) -> &Model {
        self.states.last().unwrap()
    }

    /// The last entry that the log knows to be lost.
    pub(crate) fn lost(&self) -> Option<LogId> {
        self.store.log.lost().map(|lost| lost.last)
    }

    fn changed(&mut self, change: impl FnOnce(&mut Model)) {
        let mut model = self.model().clone();
        change(&mut model);
        self.states.push(model);
    }

    /// Queues entries of `term` with commands of `bytes`.
    pub(crate) fn append(&mut self, term: u64, count: u64, bytes: usize) {
        let next = self.model().last.map_or(0, |last| last.index + 1);
        let entries: Vec<_> =
            (next..next + count).map(|index| command(term, index, bytes)).collect();
        let (flushed, done) = flushed();
        if self.store.append_entries(entries.clone(), flushed).is_ok() {
            entries.into_iter().for_each(|entry| self.changed(|model| model.append(entry)));
            self.pending.push((self.states.len() - 1, done));
        }
    }

    fn call(&mut self, record: Record, change: impl FnOnce(&mut Model)) {
        let (flushed, done) = flushed();
        if self.store.write(record, flushed).is_ok() {
            self.changed(change);
            self.pending.push((self.states.len() - 1, done));
        }
    }

    pub(crate) fn vote(&mut self, term: u64) {
        let vote = vote(term);
        self.call(Record::Vote(vote), |model| model.vote = Some(vote));
    }

    /// Truncates after the entry at `index`.
    pub(crate) fn truncate(&mut self, index: u64) {
        let after = self.model().entries[&index].log_id;
        if self.store.log.0.view.lock().truncate(Some(after)) {
            self.call(Record::Truncate(Some(after)), |model| model.truncate(after));
        }
    }

    pub(crate) fn purge(&mut self, upto: LogId) {
        if self.store.purge_upto(upto).is_ok() {
            self.changed(|model| model.purge(upto));
        }
    }

    /// Runs the writer once. Something must be queued, unless the log has failed.
    pub(crate) fn step(&mut self) {
        if self.store.log.check().is_err() {
            return;
        }
        assert!(self.writer.step());
        // So that operations of the disk have the same order each time.
        self.writer.allocator.collect();
        for (state, mut done) in self.pending.drain(..) {
            if done.try_recv().expect("all that was queued is answered").is_ok() {
                self.acknowledged = self.acknowledged.max(state);
            }
        }
    }

    /// Writes the batch and a seal.
    pub(crate) fn settle(&mut self) {
        self.step();
        if self.store.log.check().is_ok() {
            self.step();
        }
    }

    /// Queues one to three random calls and writes them.
    pub(crate) fn random_group(&mut self, rng: &mut StdRng) {
        for _ in 0..rng.random_range(1..=3) {
            self.random_call(rng);
        }
        self.vote(rng.random_range(1..9));
        self.step();
        if rng.random_bool(0.5) && self.store.log.check().is_ok() {
            self.step();
        }
    }

    fn random_call(&mut self, rng: &mut StdRng) {
        let model = self.model().clone();
        let (first, last) =
            (model.entries.keys().next().copied(), model.last.map_or(0, |last| last.index));
        match rng.random_range(0..10) {
            0 => self.vote(rng.random_range(1..9)),
            1 if first.is_some_and(|first| first.max(self.committed) < last) => {
                self.truncate(rng.random_range(first.unwrap().max(self.committed)..last));
                // openraft appends only after the truncation is durable, and in a later term.
                self.step();
            }
            2 if first.is_some() => {
                let index = rng.random_range(first.unwrap()..=last);
                self.purge(model.entries[&index].log_id);
            }
            3 if rng.random_bool(0.1) => {
                self.purge(log_id(self.term(), last + rng.random_range(1..5)))
            }
            4 => {
                self.store.log.0.view.lock().state.committed = model.last;
                self.committed = last;
            }
            5 if rng.random_bool(0.2) => self.append(self.term(), 1, 2500), // more than a segment
            _ => self.append(
                self.term() + rng.random_range(0..2),
                rng.random_range(1..6),
                rng.random_range(0..300),
            ),
        }
    }

    pub(crate) fn term(&self) -> u64 {
        self.model().last.map_or(1, |last| last.committed_leader_id().term)
    }
}
