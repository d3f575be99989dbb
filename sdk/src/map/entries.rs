//! Iterators over the entries of a map, and pages for clients.

use std::fmt;
use std::marker::PhantomData;

use prost::Message;
use prost::bytes::{Buf, Bytes};

use super::token::Query;
use super::versioning::{Versioning, decode, select};
use crate::context::View;
use crate::fields::Fields;
use crate::key::Key;
use crate::scan::{Batches, Items, Page, Range};
use crate::status::Status;
use crate::value::Value;
use crate::{local, name};

/// An iterator over the entries in a range of a [`Map`](crate::Map), an [`Index`](crate::Index) or
/// [`Versions`](crate::Versions), as `Result<(K, V), Status>`. An entry that cannot be decoded is a
/// DATA_LOSS with the names of map and key. It does not end the iteration.
///
/// The iterator borrows nothing, so a loop over it can write. Because it reads entries in pages, it
/// may or may not return entries that the loop writes after its current position. One over an
/// index returns present values, and no entry that has left its range meanwhile.
///
/// It reads a few entries at first, and then more at a time. So `next()` is a cheap way to get the
/// first entry, and a loop can end early.
///
/// Call [`reverse`](Self::reverse), [`limit`](Self::limit) and similar methods before you read the
/// first entry.
pub struct Entries<K, V> {
    items: RowsOf,
    versioning: Option<Versioning>,
    /// Whether the range is that of a prefix, and not one with bounds.
    is_prefix: bool,
    entry: PhantomData<fn() -> (K, V)>,
}

/// An iterator over the keys in a range of a [`Map`](crate::Map), as `Result<K, Status>`.
pub struct Keys<K> {
    items: RowsOf,
    key: PhantomData<fn() -> K>,
}

/// A page of entries for a client. See [`Entries::page`].
#[derive(Debug, Clone, PartialEq)]
pub struct EntryPage<K, V> {
    /// In the order of the range.
    pub entries: Vec<(K, V)>,
    /// The token for the next page; empty on the last one.
    pub next: Bytes,
}

/// Stored bytes in one page for a client, unless its only entry is larger. Fits a response.
const PAGE_BYTES: usize = 1024 * 1024;

const LATE_REVERSE: &str = "reverse() after limit() or reverse() does not turn those entries round: \
    call it once, before limit(), and reverse the collected Vec if you need that";

impl<K, V> Entries<K, V> {
    pub(super) fn new(range: Range, prefix_len: usize) -> Self {
        let items = RowsOf::new(range, prefix_len);
        Self { items, versioning: None, is_prefix: false, entry: PhantomData }
    }

    /// Says that the range is that of a prefix, to which its page tokens then belong.
    pub(super) fn of_prefix(mut self) -> Self {
        self.is_prefix = true;
        self
    }

    /// Converts the values as their map does.
    pub(super) fn converted_by(mut self, versioning: Option<Versioning>) -> Self {
        self.versioning = versioning;
        self
    }

    /// Descending order. Call it once, and before [`limit`](Self::limit).
    ///
    /// # Panics
    ///
    /// After `limit` or `reverse`, because it would not turn those entries round.
    #[track_caller]
    pub fn reverse(self) -> Self {
        let range = &self.items.range;
        assert!(!range.reverse && range.limit == u32::MAX, "{LATE_REVERSE}");
        self.with(Range::reverse)
    }

    /// Returns at most this many entries. Cheaper than `take`, because the host does not read more.
    pub fn limit(self, entries: usize) -> Self {
        self.with(|range| range.limit(entries))
    }

    /// Sets the size of the pages that are read from the host. By default, pages begin small and
    /// grow to 64 KiB.
    pub fn page_bytes(mut self, bytes: usize) -> Self {
        self.items.in_whole_pages = true;
        self.with(|range| range.page_bytes(bytes))
    }

    /// Returns only the keys. The host does not copy the values.
    pub fn keys(self) -> Keys<K> {
        Keys { items: self.with(Range::keys_only).items, key: PhantomData }
    }

    /// Returns the entries to which the rows of the range refer: see [`Find`].
    pub(super) fn found_by(
        mut self,
        find: impl FnMut(Row, Items<'_>, Reading) -> Result<Option<Row>, Status> + 'static,
    ) -> Self {
        self.items.find = Some(Box::new(find));
        self
    }

    /// Returns only this error, if there is one.
    pub(super) fn unless(mut self, error: Option<Status>) -> Self {
        self.items.error = error;
        self
    }

    fn with(mut self, change: impl FnOnce(Range) -> Range) -> Self {
        assert!(
            self.items.pages.is_none(),
            "what is read is chosen before the first entry is read"
        );
        self.items.range = change(self.items.range);
        self
    }

    pub(super) fn into_range(self) -> Range {
        self.items.range
    }
}

/// The state keys of the entries, for [`Sender::wait_for`](crate::Sender::wait_for).
impl<K, V> From<Entries<K, V>> for Range {
    fn from(entries: Entries<K, V>) -> Self {
        entries.into_range()
    }
}

impl<K: Key, V: Value> Entries<K, V> {
    /// Reads a page of at most `entries` entries and about 1 MiB. `token` is empty for the first
    /// page, and [`next`](EntryPage::next) of the previous page for the others. It can be passed to
    /// clients.
    ///
    /// Fails with INVALID_ARGUMENT if the token is for another map, index, direction or prefix, or
    /// for a range with bounds at other ends. The values of the bounds can move between pages, for
    /// example with the time, as long as the previous page's last entry stays within them.
    ///
    /// Only the last page has no `next`. Earlier pages can also have fewer entries, and those of
    /// [`Versions`](crate::Versions) none. A [`limit`](Self::limit) bounds each page.
    ///
    /// ```
    /// # use balsa_sdk::{Bytes, Context, Map, Status, View, page_limit};
    /// const NUMBERS: Map<u32, String> = Map::new("numbers");
    ///
    /// /// A method `List` with `limit` and `page_token`.
    /// fn list(ctx: &View, (limit, token): (u32, Bytes)) -> Result<(Vec<String>, Bytes), Status> {
    ///     let page = NUMBERS.range(ctx, ..).page(ctx, page_limit(limit, 1000), &token)?;
    ///     Ok((page.entries.into_iter().map(|(_, text)| text).collect(), page.next))
    /// }
    ///
    /// let mut host = balsa_sdk::testing::Host::new();
    /// for n in 0..3 {
    ///     host.change(|ctx| NUMBERS.insert(ctx, &n, &format!("number {n}"))).unwrap();
    /// }
    /// let (first, next) = host.read(|ctx| list(ctx, (2, Bytes::new()))).unwrap();
    /// assert_eq!(first, ["number 0", "number 1"]);
    /// let (second, next) = host.read(|ctx| list(ctx, (2, next))).unwrap();
    /// assert_eq!((second, next), (vec!["number 2".to_owned()], Bytes::new()));
    /// ```
    pub fn page(
        self,
        view: &View,
        entries: usize,
        token: &[u8],
    ) -> Result<EntryPage<K, V>, Status> {
        self.read_page(view, entries, token, &[])
    }

    /// Reads the first page between two tokens, each of which can be empty.
    fn read_page(
        self,
        view: &View,
        entries: usize,
        token: &[u8],
        end: &[u8],
    ) -> Result<EntryPage<K, V>, Status> {
        let RowsOf { range, rows: Rows { prefix_len, .. }, mut find, error, .. } = self.items;
        error.map_or(Ok(()), Err)?;
        local::admit_read(&range.start)?;

        let entries = entries.min(range.limit as usize);
        let range = range.page_bytes(PAGE_BYTES).limit(entries);
        let query = Query::new(&range, prefix_len, self.is_prefix);
        let page = match (token, end) {
            ([], []) => view.scan(&range),
            _ => view.scan(&query.between(view, token, end)?),
        };

        let mut last_key = page.last_key().filter(|_| page.has_more());
        let (mut entries, mut bytes) = (Vec::with_capacity(page.len()), 0);
        let mut rows = Rows::new(&page, prefix_len);
        while let Some(mut row) = rows.next() {
            if let Some(find) = &mut find {
                let Some(found) = find(row, rows.ahead(), Reading::Page)? else { continue };
                row = found;
            }
            bytes += row.value.len();
            // The host has limited the rows of the range, but not what `find` has read.
            if bytes > PAGE_BYTES && !entries.is_empty() {
                let before = page.iter().nth(page.len() - rows.left - 2);
                last_key = Some(before.expect("there is an entry before it").0);
                break;
            }
            entries.push(row.entry(self.versioning.as_ref())?);
        }
        Ok(EntryPage { entries, next: last_key.map_or_else(Bytes::new, |key| query.token(key)) })
    }

    /// Reads a [`page`](Self::page) that ends where the one with the token `end` begins, so that
    /// live pages join while entries come and go. With an empty `end`, it is an ordinary page.
    ///
    /// It can grow to twice `entries`, and its `next` is `end`. A larger one is cut to a size that
    /// can grow again, and `next` is the token for its rest.
    pub fn page_until(
        self,
        view: &View,
        entries: usize,
        token: &[u8],
        end: &[u8],
    ) -> Result<EntryPage<K, V>, Status> {
        if end.is_empty() {
            return self.page(view, entries, token);
        }
        self.items.error.clone().map_or(Ok(()), Err)?;
        let query = Query::new(&self.items.range, self.items.rows.prefix_len, self.is_prefix);
        let range = query.between(view, token, end)?;

        let most = entries.saturating_mul(2).min(range.limit as usize);
        let keys = view.scan(&range.keys_only().page_bytes(PAGE_BYTES).limit(most));
        let entries = if keys.has_more() { keys.len().div_ceil(2) } else { most };
        let mut page = self.read_page(view, entries, token, end)?;
        if page.next.is_empty() {
            page.next = Bytes::copy_from_slice(end);
        }
        Ok(page)
    }
}

impl<K: Key, V: Message + Default> Entries<K, V> {
    /// Returns each key with only some [`fields!`](crate::fields!) of its value, which takes less
    /// fuel.
    pub fn select<T>(
        mut self,
        fields: Fields<V, T>,
    ) -> impl Iterator<Item = Result<(K, T), Status>> {
        std::iter::from_fn(move || {
            self.items.next().map(|row| row?.selected(self.versioning.as_ref(), &fields))
        })
    }
}

/// Returns the size of a page for the `limit` in a request: at most `most`, and `most` for 0.
pub fn page_limit(asked: u32, most: usize) -> usize {
    if asked == 0 { most } else { most.min(asked as usize) }
}

impl<K: Key, V: Value> Iterator for Entries<K, V> {
    type Item = Result<(K, V), Status>;

    fn next(&mut self) -> Option<Self::Item> {
        self.items.next().map(|row| row?.entry(self.versioning.as_ref()))
    }
}

impl<K: Key> Iterator for Keys<K> {
    type Item = Result<K, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        self.items.next().map(|row| row?.key())
    }
}

/// A stored key and its value, which share the page's memory.
pub(super) struct Row {
    pub(super) stored_key: Bytes,
    /// Length of what precedes the entry's key in the stored one.
    pub(super) prefix_len: usize,
    pub(super) value: Bytes,
}

impl Row {
    fn key<K: Key>(&self) -> Result<K, Status> {
        read_key(&self.stored_key, self.prefix_len)
    }

    fn entry<K: Key, V: Value>(self, versioning: Option<&Versioning>) -> Result<(K, V), Status> {
        let key = self.key()?;
        let value = decode(versioning, self.value)
            .map_err(|error| name::located(error, &self.stored_key))?;
        Ok((key, value))
    }

    fn selected<K: Key, V: Message + Default, T>(
        self,
        versioning: Option<&Versioning>,
        fields: &Fields<V, T>,
    ) -> Result<(K, T), Status> {
        let key = self.key()?;
        let values = select(versioning, self.value, fields)
            .map_err(|error| name::located(error, &self.stored_key))?;
        Ok((key, values))
    }
}

/// Decodes the key that follows a prefix of this length in a stored key.
pub(crate) fn read_key<K: Key>(stored: &[u8], prefix_len: usize) -> Result<K, Status> {
    let mut rest = &stored[prefix_len..];
    match K::read(&mut rest) {
        Some(key) if rest.is_empty() => Ok(key),
        _ => Err(not_a_key(stored)),
    }
}

#[cold]
#[inline(never)]
fn not_a_key(stored: &[u8]) -> Status {
    name::located(Status::data_loss("the stored key is not one of the map's type"), stored)
}

/// The rows of one page.
struct Rows {
    rest: Bytes,
    left: usize,
    /// Length of the map's prefix in each key.
    prefix_len: usize,
}

impl Rows {
    fn new(page: &Page, prefix_len: usize) -> Self {
        Self { rest: page.rows(), left: page.len(), prefix_len }
    }

    /// Those that are left.
    fn ahead(&self) -> Items<'_> {
        Items::new(&self.rest, self.left)
    }

    fn field(&mut self) -> Bytes {
        let len = self.rest.get_u32_le();
        self.rest.split_to(len as usize)
    }
}

impl Iterator for Rows {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        self.left = self.left.checked_sub(1)?;
        Some(Row { stored_key: self.field(), prefix_len: self.prefix_len, value: self.field() })
    }
}

/// Returns the row of the entry to which a row of the range refers, such as one of an index, or
/// `None` if there is no such entry. It also gets the rows that follow in the same page.
type Find = Box<dyn FnMut(Row, Items<'_>, Reading) -> Result<Option<Row>, Status>>;

/// What becomes of the rows of a range.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    /// Only keys are needed, and the rows have no values.
    Keys,
    /// The reader can stop at any row.
    Loop,
    /// All are needed.
    Page,
}

/// The rows of a range, page by page.
struct RowsOf {
    range: Range,
    /// `None` until the first row is read.
    pages: Option<Batches>,
    /// Whether the size of the pages is set, so that they do not begin small.
    in_whole_pages: bool,
    rows: Rows,
    /// `None` if the rows of the range are the entries.
    find: Option<Find>,
    /// Why there are no rows.
    error: Option<Status>,
}

impl RowsOf {
    fn new(range: Range, prefix_len: usize) -> Self {
        let rows = Rows { rest: Bytes::new(), left: 0, prefix_len };
        Self { range, pages: None, in_whole_pages: false, rows, find: None, error: None }
    }

    fn next(&mut self) -> Option<Result<Row, Status>> {
        if local::guarding().is_some() && self.pages.is_none() && self.range.limit > 0 {
            self.error = self.error.take().or_else(|| local::admit_read(&self.range.start).err());
        }
        if let Some(error) = self.error.take() {
            self.range.limit = 0;
            local::UNREAD.set(Some(error.clone()));
            return Some(Err(error));
        }
        loop {
            if self.rows.left == 0 {
                let pages = self
                    .pages
                    .get_or_insert_with(|| Batches::new(self.range.clone(), self.in_whole_pages));
                self.rows = Rows::new(&pages.next()?, self.rows.prefix_len);
            }
            let row = self.rows.next()?;
            let Some(find) = &mut self.find else { return Some(Ok(row)) };
            let reading = if self.range.keys_only { Reading::Keys } else { Reading::Loop };
            match find(row, self.rows.ahead(), reading).transpose() {
                None => self.pages.as_mut()?.raise_limit(),
                found => return found,
            }
        }
    }
}

impl<K, V> fmt::Debug for Entries<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Entries({:?})", self.items.range)
    }
}

impl<K> fmt::Debug for Keys<K> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({:?})", self.items.range)
    }
}
