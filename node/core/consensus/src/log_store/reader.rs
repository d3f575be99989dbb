//! Reading entries: from memory, or from segments if a follower or a restart is far behind.
//!
//! The view's lock is not held while a segment is read. The bytes cannot change meanwhile: segments
//! only grow, a truncation leaves them, and a purged file is not reused while a reader holds it.
//! Reading a segment blocks for microseconds if it is in the page cache.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};

use balsa_protocol::raft as pb;
use bytes::Bytes;
use futures::{Stream, StreamExt, TryStreamExt, future, stream};
use openraft::{EntryPayload, OptionalSend, RaftLogReader};
use prost::Message;

use super::error::{Damage, Error};
use super::handle::LogHandle;
use super::index::Stretch;
use super::record::{ENTRY, Frame, Key};
use super::state::next;
use crate::raft::codec::ToRaft;
use crate::raft::types::{Command, Entry, TypeConfig, Vote, command_of};

impl LogHandle {
    /// The first entries of `range`, about as many as fit into one message. None if the first one
    /// is not in the log; a deposed leader can see that.
    pub fn read(&self, range: Range<u64>) -> Result<Vec<Entry>, Error> {
        let options = &self.0.options;
        let stretch = {
            let view = self.0.view.lock();
            let (log, most) = (view.range(), range.start.saturating_add(options.read_entries_max));
            let range = range.start..range.end.min(log.end).min(most);
            if range.is_empty() || range.start < log.start {
                return Ok(Vec::new());
            }
            if range.start >= view.cache.first() {
                let entries = view.cache.read(range, options.read_bytes_max);
                self.metrics().memory_reads.inc_by(entries.len() as u64);
                return Ok(entries);
            }
            let stretch = view.index.locate(&range, options.read_bytes_max as u64);
            stretch.ok_or_else(|| view.missing(range.start))?
        };
        self.read_stretch(&stretch)
    }

    pub(super) fn read_stretch(&self, stretch: &Stretch) -> Result<Vec<Entry>, Error> {
        let options = &self.0.options;
        let read = stretch.read(self.0.salt, options.read_bytes_max);
        let mut entries = read.map_err(|error| self.noted(error))?;
        self.metrics().disk_reads.inc_by(entries.len() as u64);
        options.skipped.iter().for_each(|skipped| skipped.replace_in(&mut entries));
        Ok(entries)
    }

    /// The entries of `range`, in parts that are read as they are taken.
    fn parts(&self, mut range: Range<u64>) -> impl Stream<Item = io::Result<Vec<Entry>>> + use<> {
        range.start = range.start.max(self.range().start);
        let log = self.clone();
        stream::try_unfold(range, move |range| future::ready(log.take_entries(range)))
    }

    /// Gives entries from `entries_stream` their commands back, which are read as they are taken.
    pub(crate) fn with_commands<T>(
        &self,
        entries: Vec<(Entry, T)>,
    ) -> impl Iterator<Item = io::Result<(Entry, T)>> {
        let end = entries.last().map_or(0, |(last, _)| last.log_id.index + 1);
        let mut part = Vec::new().into_iter();
        entries.into_iter().map(move |(entry, attached)| {
            let mut whole = part.next();
            if command_of(&entry).is_none_or(|command| !command.bytes.is_empty()) {
                return Ok((entry, attached));
            }
            let index = entry.log_id.index;
            if whole.is_none() {
                part = self.read(index..end)?.into_iter();
                whole = part.next();
            }
            let whole = whole.ok_or_else(|| self.0.view.lock().missing(index))?;
            assert_eq!(whole.log_id, entry.log_id, "a committed entry is never replaced");
            Ok((whole, attached))
        })
    }

    /// The first entries of `range`, and the rest of it. `None` if there are no more.
    fn take_entries(&self, range: Range<u64>) -> io::Result<Option<(Vec<Entry>, Range<u64>)>> {
        let entries = self.read(range.clone())?;
        if let Some(last) = entries.last() {
            debug_assert_eq!(
                last.log_id.index + 1,
                range.start + entries.len() as u64,
                "a read has no gap"
            );
            let rest = last.log_id.index + 1..range.end;
            return Ok(Some((entries, rest)));
        }
        // openraft would skip a committed entry that is missing.
        let view = self.0.view.lock();
        let is_missing = range.start < range.end.min(next(view.state.committed));
        if is_missing { Err(view.missing(range.start).into()) } else { Ok(None) }
    }
}

impl Stretch {
    /// Reads the first entries, up to about `bytes_max`.
    pub(super) fn read(&self, salt: u32, bytes_max: usize) -> Result<Vec<Entry>, Error> {
        let key = Key { salt, segment: self.segment.number };
        let mut bytes = vec![0; (self.offsets.end - self.offsets.start) as usize];
        self.segment.read(&mut bytes, self.offsets.start)?;
        let bytes = Bytes::from(bytes); // Shared by the entries, so commands are not copied.
        let (mut entries, mut index, mut at, mut taken) = (Vec::new(), self.first, 0, 0);
        while index < self.entries.end && (taken < bytes_max || entries.is_empty()) {
            let damaged = |damage| self.segment.damaged(self.offsets.start + at as u64, damage);
            let frame = Frame::parse(bytes.get(at..).unwrap_or_default(), key).map_err(damaged)?;
            if frame.kind == ENTRY {
                if index >= self.entries.start {
                    entries.push(entry(&frame, &bytes.slice(at..), index).map_err(damaged)?);
                    taken += frame.span();
                }
                index += 1;
            }
            at += frame.span();
        }
        Ok(entries)
    }
}

/// Decodes the record at the beginning of `bytes`, which must be the entry `expected`.
fn entry(frame: &Frame, bytes: &Bytes, expected: u64) -> Result<Entry, Damage> {
    let entry = pb::Entry::decode(bytes.slice_ref(frame.payload(bytes)?))?.raft()?;
    let found = entry.log_id.index;
    if found == expected { Ok(entry) } else { Err(Damage::NotContiguous { expected, found }) }
}

fn without_command(mut entry: Entry) -> Entry {
    if let EntryPayload::Normal(command) = &mut entry.payload {
        *command = Command::encoded(Bytes::new());
    }
    entry
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

impl RaftLogReader<TypeConfig> for LogHandle {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        self.parts(half_open(&range)).try_concat().await
    }

    /// The entries to apply, with empty commands. openraft holds thousands of them in memory,
    /// which could be gigabytes on a node that is behind. See [`LogHandle::with_commands`].
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let parts = self.parts(half_open(&range)).enumerate().then(|(number, part)| async move {
            // Raft runs on the same thread.
            if number > 0 {
                tokio::task::yield_now().await;
            }
            part
        });
        parts.map_ok(|part| stream::iter(part).map(without_command).map(Ok)).try_flatten()
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.vote())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        Ok(self.read(start..end)?)
    }
}
