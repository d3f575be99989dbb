//! A sparse index of the segments.
//!
//! It has a signpost for every 64 KiB of log, so 2 GiB need half a megabyte of memory, whatever the
//! size of the entries. A reader starts at a signpost and skips to its entry.
//!
//! The entries after a signpost have consecutive indexes and the same term, up to the index of the
//! next signpost. A truncation removes signposts, and the entry written next gets a new one. So
//! truncated entries are never read, although their bytes stay in the file.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use super::record::Record;
use super::segment::Segment;
use super::state::next;
use crate::raft::codec::log_id;
use crate::raft::types::LogId;

/// Bytes between signposts, which a reader may have to skip.
const SIGNPOST_BYTES: u64 = 64 * 1024;

#[derive(Debug)]
struct Signpost {
    /// The entry that begins here.
    id: LogId,
    segment: Arc<Segment>,
    offset: u64,
    /// Bytes of records written before it, in all segments.
    position: u64,
    /// The entry follows the one before it in the file: it was not written after a truncation, and
    /// is not the first one of its segment.
    continues: bool,
}

/// Consecutive entries in one segment.
#[derive(Debug)]
pub(super) struct Stretch {
    pub(super) segment: Arc<Segment>,
    /// The requested entries.
    pub(super) entries: Range<u64>,
    /// Index of the first entry at `offsets`, which may be one before them.
    pub(super) first: u64,
    pub(super) offsets: Range<u64>,
}

/// Size of the log on disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Size {
    /// Segment files in use.
    pub segments: u64,
    /// Bytes of records in them.
    pub bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Index {
    signposts: VecDeque<Signpost>,
    /// Segments in use, with the position at which each begins.
    segments: VecDeque<(Arc<Segment>, u64)>,
    /// Index after the last entry.
    next: u64,
    /// Position after the last record.
    end: u64,
    /// Entries were truncated after the last signpost.
    truncated: bool,
}

impl Index {
    /// Adds a new segment, which begins with a header of `bytes`.
    pub(super) fn add_segment(&mut self, segment: Arc<Segment>, bytes: u64) {
        let is_newest = self.segments.back().is_none_or(|(last, _)| last.number < segment.number);
        debug_assert!(is_newest, "segments are added in order");

        self.segments.push_back((segment, self.end));
        self.end += bytes;
    }

    /// An index at or shortly before the first one of the log.
    pub(super) fn first(&self) -> Option<u64> {
        self.signposts.front().map(|signpost| signpost.id.index)
    }

    /// Adds a record at `offsets` in the last segment.
    pub(super) fn apply(&mut self, record: &Record, offsets: Range<u64>) {
        let (segment, begin) = self.segments.back().expect("records are in a segment").clone();
        debug_assert!(begin + offsets.start >= self.end, "records do not overlap");

        match record {
            Record::Entry(id) => self.push(*id, segment, offsets.start, begin + offsets.start),
            Record::Truncate(after) => self.truncate(next(*after)),
            Record::Purge(upto) => self.purge(upto.index + 1),
            _ => {}
        }
        self.end = begin + offsets.end;
    }

    fn push(&mut self, id: LogId, segment: Arc<Segment>, offset: u64, position: u64) {
        let last = self.signposts.back().filter(|last| last.segment.number == segment.number);
        let continues = !self.truncated && last.is_some();
        let is_near = last.is_some_and(|last| {
            position - last.position < SIGNPOST_BYTES
                && last.id.committed_leader_id() == id.committed_leader_id()
        });
        if !continues || !is_near {
            self.signposts.push_back(Signpost { id, segment, offset, position, continues });
            self.truncated = false;
        }
        self.next = id.index + 1;
    }

    fn truncate(&mut self, end: u64) {
        self.signposts.truncate(self.signposts.partition_point(|post| post.id.index < end));
        self.next = self.next.min(end);
        self.truncated = true;
    }

    fn purge(&mut self, first: u64) {
        // The last signpost at or before `first` is still needed to find it.
        let needed = if first < self.next { 1 } else { 0 };
        self.signposts.drain(..self.count_upto(first).saturating_sub(needed));
    }

    /// Removes and returns the oldest segment, if it has no entry of the log. Its other records are
    /// repeated in the header of the next segment.
    pub(super) fn take_dead_segment(&mut self) -> Option<Arc<Segment>> {
        let (newest, _) = self.segments.back().expect("records are in a segment");
        let live = self.signposts.front().map_or(newest, |first| &first.segment).number;
        let dead = self.segments.pop_front_if(|(segment, _)| segment.number < live);
        dead.map(|(segment, _)| segment)
    }

    /// How many signposts are at or before the entry at `index`.
    fn count_upto(&self, index: u64) -> usize {
        self.signposts.partition_point(|signpost| signpost.id.index <= index)
    }

    /// The id of the entry at `index`, which must be in the log.
    pub(super) fn log_id(&self, index: u64) -> Option<LogId> {
        let signpost = self.signposts.get(self.count_upto(index).checked_sub(1)?)?;
        Some(log_id(signpost.id.committed_leader_id().term, index))
    }

    /// Finds the first entries of `range`: about `bytes_max`, or fewer if they are in several
    /// places.
    pub(super) fn locate(&self, range: &Range<u64>, bytes_max: u64) -> Option<Stretch> {
        let after = self.count_upto(range.start);
        let from = self.signposts.get(after.checked_sub(1)?)?;
        let is_end = |to: &&Signpost| {
            !to.continues || to.id.index >= range.end || to.position - from.position >= bytes_max
        };
        let to = self.signposts.range(after..).find(is_end);
        let (end, position) = to.map_or((self.next, self.end), |to| (to.id.index, to.position));
        // The next signpost may be in the next segment.
        let end_offset = from.segment.file_bytes.min(from.offset + position - from.position);
        (range.start < end).then(|| Stretch {
            segment: from.segment.clone(),
            entries: range.start..range.end.min(end),
            first: from.id.index,
            offsets: from.offset..end_offset,
        })
    }

    /// For each segment: its number, the end of its records, and the size of its file.
    pub(super) fn extents(&self) -> Vec<(u64, u64, u64)> {
        let ends = self.segments.iter().skip(1).map(|(_, begin)| *begin).chain([self.end]);
        let all = self.segments.iter().zip(ends);
        all.map(|((segment, begin), end)| (segment.number, end - begin, segment.file_bytes))
            .collect()
    }

    pub(super) fn has_segment(&self, number: u64) -> bool {
        self.segments.iter().any(|(segment, _)| segment.number == number)
    }

    pub(super) fn size(&self) -> Size {
        let begin = self.segments.front().map_or(self.end, |(_, begin)| *begin);
        Size { segments: self.segments.len() as u64, bytes: self.end - begin }
    }

    /// Bytes of log from the entry at `index` on, rounded up to a signpost.
    pub(super) fn bytes_from(&self, index: u64) -> u64 {
        let signpost = self.signposts.get(self.count_upto(index).saturating_sub(1));
        signpost.map_or(0, |signpost| self.end - signpost.position)
    }

    /// The last signpost's index that has at least `bytes` of log after it.
    pub(super) fn index_with(&self, bytes: u64) -> Option<u64> {
        let position = self.end.checked_sub(bytes)?;
        let count = self.signposts.partition_point(|signpost| signpost.position <= position);
        Some(self.signposts.get(count.checked_sub(1)?)?.id.index)
    }
}
