//! Changed rows in memory.

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::collections::btree_set::{BTreeSet, Range};
use std::fmt;
use std::iter::repeat_n;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::Arc;

/// Bytes before a row's key: their number, and whether the row was deleted.
const HEADER_BYTES: usize = 4;
const DELETED: u32 = 1 << 31;

/// A key with its value, or with `None` if it was deleted. A row is a single allocation, which
/// clones share. Rows are equal if their keys are.
#[derive(Clone)]
pub struct Row(Arc<[u8]>);

impl Row {
    /// The key can consist of several parts.
    pub fn new(key: &[&[u8]], value: Option<&[u8]>) -> Self {
        let key_bytes: usize = key.iter().map(|part| part.len()).sum();
        let value_bytes = value.map_or(0, <[u8]>::len);
        let bytes = HEADER_BYTES + key_bytes + value_bytes;
        let mut row: Arc<[u8]> = repeat_n(0, bytes).collect();
        let header = u32::try_from(key_bytes).expect("a key's limit is far below 2 GiB")
            | if value.is_none() { DELETED } else { 0 };
        let mut rest = Arc::get_mut(&mut row).expect("it is new");
        let header = header.to_le_bytes();
        for part in [&header[..]].iter().chain(key).chain(&value) {
            let (place, after) = rest.split_at_mut(part.len());
            place.copy_from_slice(part);
            rest = after;
        }
        Self(row)
    }

    fn header(&self) -> u32 {
        let header = self.0.first_chunk().expect("each row has one");
        u32::from_le_bytes(*header)
    }

    fn parts(&self) -> (&[u8], &[u8]) {
        self.0[HEADER_BYTES..].split_at((self.header() & !DELETED) as usize)
    }

    pub(super) fn key(&self) -> &[u8] {
        self.parts().0
    }

    pub(super) fn value(&self) -> Option<&[u8]> {
        (self.header() & DELETED == 0).then(|| self.parts().1)
    }

    pub(super) fn change(&self) -> (&[u8], Option<&[u8]>) {
        (self.key(), self.value())
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len()
    }
}

impl Borrow<[u8]> for Row {
    fn borrow(&self) -> &[u8] {
        self.key()
    }
}

impl PartialEq for Row {
    fn eq(&self, other: &Self) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Row {}

impl PartialOrd for Row {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Row {
    fn cmp(&self, other: &Self) -> Ordering {
        self.key().cmp(other.key())
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Row").field(&self.key()).field(&self.value()).finish()
    }
}

/// Changes on top of other rows.
#[derive(Debug, Clone, Default)]
pub struct Overlay {
    rows: BTreeSet<Row>,
}

impl Overlay {
    /// Sets the value of a key, or deletes it.
    pub fn insert(&mut self, row: Row) {
        self.rows.replace(row);
    }

    /// The same. Returns the change that this one replaces.
    pub(super) fn replace(&mut self, row: Row) -> Option<Row> {
        self.rows.replace(row)
    }

    /// Forgets the change of `key`.
    pub(super) fn forget(&mut self, key: &[u8]) {
        self.rows.remove(key);
    }

    /// The value of `key`, or `Some(None)` if it was deleted; `None` if it was not changed.
    pub fn get(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        // A command that adds ascending keys looks for each one first.
        if self.rows.last()?.key() < key {
            return None;
        }
        self.rows.get(key).map(Row::value)
    }

    /// The rows from `start` up to `end` (not included; `None`: to the last), from both sides.
    pub fn range<'a>(
        &'a self,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = (&'a [u8], Option<&'a [u8]>)> + use<'a> {
        self.rows(start, end).map(Row::change)
    }

    pub(super) fn rows(&self, start: &[u8], end: Option<&[u8]>) -> Range<'_, Row> {
        let end = end.map_or(Unbounded, |end| Excluded(end.max(start)));
        self.rows.range::<[u8], _>((Included(start), end))
    }

    /// All rows, in order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], Option<&[u8]>)> {
        self.range(b"", None)
    }

    /// The same, to be moved elsewhere.
    pub(super) fn into_rows(self) -> impl Iterator<Item = Row> {
        self.rows.into_iter()
    }

    /// Whether nothing was changed.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}
