//! Reading ranges of raw keys in pages.
//!
//! A [`Page`] is one result of the host, in one buffer. It belongs to the module, so a loop over it
//! can write.

mod batches;

use std::fmt;

use prost::bytes::Bytes;

pub(crate) use self::batches::{Batches, Reader};
use crate::context::Context;
use crate::limits::{SCAN_BYTES_MAX, SCAN_ITEMS_MAX};
use crate::name;

/// A range of keys, with direction, limit and size of the pages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Range {
    pub(crate) start: Vec<u8>,
    pub(crate) end: Option<Vec<u8>>,
    pub(crate) reverse: bool,
    pub(crate) keys_only: bool,
    pub(crate) limit: u32,
    pub(crate) page_bytes: u32,
    /// If the keys are rows of an index: where their entries are.
    pub(crate) listed: Option<Listed>,
}

/// The map whose entries an index lists.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Listed {
    pub(crate) map: &'static str,
    /// Returns the key in that map to which a row of the index refers.
    pub(crate) key_of: fn(&[u8]) -> Option<&[u8]>,
    /// [`wait_for_entries`](crate::sender::wait_for_entries). Through this pointer, only modules
    /// with an index contain its code.
    pub(crate) wait: fn(Range, Self, usize) -> usize,
}

impl Listed {
    /// The state key of a row's entry.
    pub(crate) fn entry(&self, row: &[u8]) -> Option<Vec<u8>> {
        Some([&name::map_prefix(self.map)[..], (self.key_of)(row)?].concat())
    }
}

impl PartialEq for Listed {
    fn eq(&self, other: &Self) -> bool {
        self.map == other.map
    }
}

impl Eq for Listed {}

impl Range {
    /// Default size of a page: few calls of the host, and little memory.
    const PAGE_BYTES: u32 = 64 * 1024;

    /// `start <= key < end`.
    pub fn between(start: impl Into<Vec<u8>>, end: impl Into<Vec<u8>>) -> Self {
        Self::new(start.into(), Some(end.into()))
    }

    /// `start <= key`.
    pub fn from(start: impl Into<Vec<u8>>) -> Self {
        Self::new(start.into(), None)
    }

    /// All keys that start with `prefix`.
    pub fn prefix(prefix: impl Into<Vec<u8>>) -> Self {
        let start = prefix.into();
        let end = prefix_end(&start);
        Self::new(start, end)
    }

    /// One key.
    pub fn key(key: impl Into<Vec<u8>>) -> Self {
        let start = key.into();
        let end = [&start[..], &[0]].concat();
        Self::new(start, Some(end))
    }

    /// All keys.
    pub fn all() -> Self {
        Self::new(Vec::new(), None)
    }

    fn new(start: Vec<u8>, end: Option<Vec<u8>>) -> Self {
        Self {
            start,
            end,
            reverse: false,
            keys_only: false,
            limit: u32::MAX,
            page_bytes: Self::PAGE_BYTES,
            listed: None,
        }
    }

    /// Excludes keys before `start`.
    pub fn starting_at(mut self, start: &[u8]) -> Self {
        if self.start.as_slice() < start {
            self.start = copy(start);
        }
        self
    }

    /// Excludes `end` and the keys after it.
    pub fn ending_before(mut self, end: &[u8]) -> Self {
        if self.end.as_deref().is_none_or(|own| end < own) {
            self.end = Some(copy(end));
        }
        self
    }

    /// The rest of the range after `key`, in its direction. After the last key of a page, this is
    /// the next page.
    pub fn behind(mut self, key: &[u8]) -> Self {
        self.continue_behind(key);
        self
    }

    /// Returns whether `key` is in the range.
    pub fn contains(&self, key: &[u8]) -> bool {
        self.start.as_slice() <= key && self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Descending order.
    pub fn reverse(mut self) -> Self {
        self.reverse = true;
        self
    }

    /// Leaves values empty. The host still reads them, so a page ends after
    /// [`SCAN_READ_BYTES_MAX`](crate::limits::SCAN_READ_BYTES_MAX) bytes of values.
    pub fn keys_only(mut self) -> Self {
        self.keys_only = true;
        self
    }

    /// Limits the number of items in all pages together. One page has at most [`SCAN_ITEMS_MAX`].
    pub fn limit(mut self, items: usize) -> Self {
        self.limit = u32::try_from(items).unwrap_or(u32::MAX);
        self
    }

    /// Sets the maximum size of a page, including framing. Default: 64 KiB. Maximum:
    /// [`SCAN_BYTES_MAX`]. A page with a single item can be larger.
    pub fn page_bytes(mut self, bytes: usize) -> Self {
        self.page_bytes = bytes.min(SCAN_BYTES_MAX) as u32;
        self
    }

    /// Removes `key` and everything before it, in the direction of the range.
    fn continue_behind(&mut self, key: &[u8]) {
        if self.reverse {
            self.end = Some(copy(key));
        } else {
            self.start.clear();
            self.start.extend_from_slice(key);
            self.start.push(0);
        }
    }
}

/// The first key after all keys that start with `prefix`; `None` if there is no such key.
pub(crate) fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = copy(&prefix[..=last]);
    end[last] += 1;
    Some(end)
}

/// Not inlined, which keeps modules small.
#[inline(never)]
fn copy(bytes: &[u8]) -> Vec<u8> {
    bytes.to_vec()
}

/// One page of a scan. Later writes do not change it. `ABI.md` documents its encoding.
#[derive(Clone)]
pub struct Page {
    bytes: Bytes,
}

/// The number of items, and whether there are more.
const HEADER_BYTES: usize = 5;

impl Page {
    pub(crate) fn new(bytes: Vec<u8>) -> Self {
        assert!(bytes.len() >= HEADER_BYTES, "the host gives whole pages");
        Self { bytes: bytes.into() }
    }

    pub(crate) fn empty() -> Self {
        Self::new(vec![0; HEADER_BYTES])
    }

    /// The number of items.
    pub fn len(&self) -> usize {
        read_u32(&self.bytes)
    }

    /// Returns whether the page has no items.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns whether the range has items after this page, even beyond its limit.
    pub fn has_more(&self) -> bool {
        self.bytes[4] != 0
    }

    /// Returns keys and values, in the direction of the range.
    pub fn iter(&self) -> Items<'_> {
        Items::new(&self.bytes[HEADER_BYTES..], self.len())
    }

    /// Returns a key or value of this page as [`Bytes`], without copying it.
    ///
    /// # Panics
    /// If `part` is not a slice of this page.
    pub fn slice(&self, part: &[u8]) -> Bytes {
        self.bytes.slice_ref(part)
    }

    /// The encoded items, without the header.
    pub(crate) fn rows(&self) -> Bytes {
        self.bytes.slice(HEADER_BYTES..)
    }

    /// The key of the last item.
    pub fn last_key(&self) -> Option<&[u8]> {
        self.iter().last().map(|(key, _)| key)
    }
}

impl fmt::Debug for Page {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Page({} items, more: {})", self.len(), self.has_more())
    }
}

impl<'a> IntoIterator for &'a Page {
    type Item = (&'a [u8], &'a [u8]);
    type IntoIter = Items<'a>;

    fn into_iter(self) -> Items<'a> {
        self.iter()
    }
}

/// An iterator over keys and values of a [`Page`].
#[derive(Debug, Clone)]
pub struct Items<'a> {
    rest: &'a [u8],
    left: usize,
}

impl<'a> Items<'a> {
    /// So many encoded items.
    pub(crate) fn new(rest: &'a [u8], left: usize) -> Self {
        Self { rest, left }
    }

    fn field(&mut self) -> &'a [u8] {
        let (field, rest) = self.rest[4..].split_at(read_u32(self.rest));
        self.rest = rest;
        field
    }
}

impl<'a> Iterator for Items<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        Some((self.field(), self.field()))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left, Some(self.left))
    }
}

impl ExactSizeIterator for Items<'_> {}

fn read_u32(bytes: &[u8]) -> usize {
    let bytes = bytes.first_chunk().expect("the host gives whole pages");
    u32::from_le_bytes(*bytes) as usize
}

/// An iterator over the pages of a [`Range`]. It reads each page when it reaches it, and returns no
/// empty ones.
#[derive(Debug)]
pub struct Pages {
    range: Range,
    done: bool,
}

impl Pages {
    pub(crate) fn new(range: Range) -> Self {
        Self { range, done: false }
    }

    /// Reads the next page, with at most so many items and bytes.
    fn read(&mut self, items: u32, bytes: u32) -> Option<Page> {
        if self.done || self.range.limit == 0 {
            return None;
        }

        let Range { limit, page_bytes, .. } = self.range;
        self.range.limit = limit.min(items);
        self.range.page_bytes = bytes;
        let page = Context::new().scan(&self.range);
        self.range.limit = limit.saturating_sub(page.len() as u32);
        self.range.page_bytes = page_bytes;

        self.done = !page.has_more();
        if !self.done {
            self.range.continue_behind(page.last_key()?);
        }
        (!page.is_empty()).then_some(page)
    }
}

impl Iterator for Pages {
    type Item = Page;

    fn next(&mut self) -> Option<Page> {
        self.read(u32::MAX, self.range.page_bytes)
    }
}

/// The maximum number of items for one call of the host.
pub(crate) fn items_max(range: &Range) -> usize {
    (range.limit as usize).min(SCAN_ITEMS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_next_one() {
        assert_eq!(prefix_end(b"a"), Some(b"b".to_vec()));
        assert_eq!(prefix_end(b"a\xff\xff"), Some(b"b".to_vec()));
        assert_eq!(prefix_end(b"\xff\xff"), None);
        assert_eq!(prefix_end(b""), None);
    }

    #[test]
    fn a_range_continues_after_a_key_in_its_direction() {
        let mut up = Range::prefix(b"a");
        up.continue_behind(b"ab");
        assert_eq!((up.start.as_slice(), up.end.as_deref()), (&b"ab\0"[..], Some(&b"b"[..])));
        let mut down = Range::prefix(b"a").reverse();
        down.continue_behind(b"ab");
        assert_eq!((down.start.as_slice(), down.end.as_deref()), (&b"a"[..], Some(&b"ab"[..])));
    }
}
