//! A map with indexes.

mod batch;
#[cfg(test)]
mod tests;

use std::cell::Cell;
use std::fmt;
use std::ops::RangeBounds;

use prost::Message;
use prost::bytes::Bytes;

use self::batch::Batch;
use super::entries::{Reading, Row, read_key};
use super::{AnyMap, Entries, Map, MapOf, Versioning, bounded, clip, remove};
use crate::abi::Kind;
use crate::collections::{Code, Collection, Feed};
use crate::context::{Context, View};
use crate::fields::Fields;
use crate::item::{admit, check_size};
use crate::key::{AsKey, Key, Prefix};
use crate::local::{Declared, Listing};
use crate::scan::{Listed, Range, prefix_end};
use crate::status::Status;
use crate::value::{Value, take_version};
use crate::{local, name};

/// Entries of a map in which to look for one that has a key in an index.
const FIRST_ENTRIES: usize = 4;

thread_local! {
    /// Counts rows that were removed from indexes. While it stays, a loop need not check its rows.
    static UNLISTED: Cell<u64> = const { Cell::new(0) };
}

/// A [`Map`] whose entries can also be found by other keys. [`insert`](Self::insert) and
/// [`remove`](Self::remove) keep its indexes up to date:
///
/// ```
/// use balsa_sdk::prost::{self, Message};
/// use balsa_sdk::{Code, Context, Index, IndexedMap, Status};
///
/// #[derive(Clone, PartialEq, Message)]
/// struct Order {
///     #[prost(string, tag = "1")]
///     owner: String,
///     #[prost(string, repeated, tag = "2")]
///     invoices: Vec<String>,
/// }
///
/// /// Orders by number.
/// static ORDERS: IndexedMap<u64, Order> = IndexedMap::new("orders", &[&BY_OWNER, &BY_INVOICE]);
/// static BY_OWNER: Index<String, u64, Order> =
///     Index::new(&ORDERS, "orders-by-owner", |_, order| vec![order.owner.clone()]);
/// static BY_INVOICE: Index<String, u64, Order> =
///     Index::unique(&ORDERS, "orders-by-invoice", |_, order| order.invoices.clone());
///
/// fn example(ctx: &mut Context, _: ()) -> Result<(), Status> {
///     let order = |owner: &str, invoices: &[&str]| Order {
///         owner: owner.into(),
///         invoices: invoices.iter().map(|invoice| (*invoice).into()).collect(),
///     };
///     ORDERS.insert(ctx, &1, &order("alice", &[]))?;
///     ORDERS.insert(ctx, &2, &order("bob", &["A-1", "A-2"]))?;
///     ORDERS.insert(ctx, &3, &order("alice", &["A-3"]))?;
///
///     let of_alice: Vec<_> = BY_OWNER.of(ctx, "alice").keys().collect::<Result<_, _>>()?;
///     assert_eq!(of_alice, [1, 3]);
///     assert_eq!(BY_INVOICE.get(ctx, "A-2")?, Some((2, order("bob", &["A-1", "A-2"]))));
///
///     let refused = ORDERS.insert(ctx, &1, &order("alice", &["A-3"])).unwrap_err();
///     assert_eq!(refused.code(), Code::AlreadyExists);
///     Ok(())
/// }
///
/// balsa_sdk::testing::Host::new().command(example, ()).unwrap();
/// ```
///
/// A map and its indexes refer to each other, so they are `static`, not `const`. Do not write to
/// the map through a [`Map`] of the same name: its indexes would not change.
///
/// List the map and its indexes in the module's [collections](mod@crate::collections). Nodes then
/// build a new or changed index in the background. Without that declaration, nothing adds the
/// existing entries to an index.
pub struct IndexedMap<K: 'static, V: 'static> {
    entries: Map<K, V>,
    indexes: &'static [&'static dyn IndexOf<K, V>],
}

/// An index of an [`IndexedMap`], with keys of type `I`.
///
/// It is stored as a [`Map`] with this name, whose keys are those of the index, each followed by
/// the key of an entry. So entries with the same key in the index are ordered by their own keys.
pub struct Index<I, K: 'static, V: 'static> {
    map: &'static IndexedMap<K, V>,
    /// The key of an entry follows that of the index in each stored key.
    keys: Map<I, ()>,
    keys_of: fn(&K, &V) -> Vec<I>,
    is_unique: bool,
    version: u32,
}

/// An [`Index`] with any types, by state keys.
pub(crate) trait Rebuild: Sync {
    /// The rows of an entry of its map.
    fn rows_of(&self, stored_key: &[u8], value: Bytes) -> Result<Vec<Vec<u8>>, Status>;
    /// As [`IndexOf::is_current`].
    fn has_entry(&self, view: &View, row: &[u8]) -> Result<bool, Status>;
    /// A row without the key of its entry.
    fn key_of<'a>(&self, row: &'a [u8]) -> &'a [u8];
}

/// An [`Index`] with keys of any type.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not an index of an IndexedMap<{K}, {V}>",
    note = "the last two types of an Index are those of its map"
)]
pub trait IndexOf<K, V>: Sync {
    fn name(&self) -> &'static str;
    fn rows(&self, key: &K, value: &V) -> Vec<IndexRow>;
    /// Returns whether the entry to which a row refers exists, and still has this row.
    fn is_current(&self, view: &View, stored_key: &[u8]) -> Result<bool, Status>;
}

/// A row of an index.
#[doc(hidden)]
#[derive(Debug)]
pub struct IndexRow {
    stored_key: Vec<u8>,
    /// In a unique index: the length of the part that no other entry can have.
    unique_len: Option<usize>,
}

/// Each write compares the rows of its entry, so this takes eight bytes at a time.
impl PartialEq for IndexRow {
    fn eq(&self, other: &Self) -> bool {
        self.unique_len == other.unique_len
            && name::after(&self.stored_key, &other.stored_key).is_some_and(<[u8]>::is_empty)
    }
}

impl<K, V> IndexedMap<K, V> {
    /// Creates a map with at most 255 indexes. The name is that of a [`Map`].
    pub const fn new(name: &'static str, indexes: &'static [&'static dyn IndexOf<K, V>]) -> Self {
        assert!(indexes.len() <= u8::MAX as usize, "a map has at most 255 indexes");
        Self { entries: Map::new(name), indexes }
    }

    /// As [`Map::feed`].
    pub const fn feed(&self, name: &'static str, keep: u64) -> Feed<K, V> {
        self.entries.feed(name, keep)
    }

    /// The state key of an entry.
    pub fn stored_key<Q: AsKey<K> + ?Sized>(&self, key: &Q) -> Vec<u8> {
        self.entries.stored_key(key)
    }

    /// As [`Map::contains`].
    pub fn contains<Q: AsKey<K> + ?Sized>(&self, view: &View, key: &Q) -> bool {
        self.entries.contains(view, key)
    }
}

impl<K, V: Message + Default> IndexedMap<K, V> {
    /// As [`Map::versioned`]. The functions of the indexes get converted values. An index keeps
    /// serving if the leader's rehearsal finds that the conversion changes none of its keys.
    /// Otherwise, and in native tests, lookups wait until it is compared with all entries.
    pub const fn versioned(self, version: u32, convert: fn(u32, V) -> Result<V, Status>) -> Self {
        Self { entries: self.entries.versioned(version, convert), ..self }
    }

    /// As [`Map::newest_version`].
    pub const fn newest_version(self, version: u32) -> Self {
        Self { entries: self.entries.newest_version(version), ..self }
    }

    /// As [`Map::select`].
    pub fn select<Q: AsKey<K> + ?Sized, T>(
        &self,
        view: &View,
        key: &Q,
        fields: Fields<V, T>,
    ) -> Result<Option<T>, Status> {
        self.entries.select(view, key, fields)
    }
}

impl<K: Key, V: Value> IndexedMap<K, V> {
    /// As [`Map::get`].
    pub fn get<Q: AsKey<K> + ?Sized>(&self, view: &View, key: &Q) -> Result<Option<V>, Status> {
        self.entries.get(view, key)
    }

    /// As [`Map::range`].
    pub fn range(&self, view: &View, bounds: impl RangeBounds<K>) -> Entries<K, V> {
        self.entries.range(view, bounds)
    }

    /// As [`Map::prefix`].
    pub fn prefix(&self, view: &View, prefix: &impl Prefix<K>) -> Entries<K, V> {
        self.entries.prefix(view, prefix)
    }

    /// Stores an entry, and replaces one with the same key. Fails with ALREADY_EXISTS if another
    /// entry has the same key in a unique index, with RESOURCE_EXHAUSTED if a key or the value
    /// exceeds its [limit](crate::limits), and if the previous value does not decode. Fails with
    /// UNAVAILABLE if the entry gets a new key in a unique index that is being filled, and with
    /// FAILED_PRECONDITION if that index evidently has the keys of an earlier version of the
    /// values. Then nothing is written.
    pub fn insert<Q: AsKey<K> + ?Sized>(
        &self,
        ctx: &mut Context,
        key: &Q,
        value: &V,
    ) -> Result<(), Status> {
        let stored_key = self.stored_key(key);
        let key = self.read_key(&stored_key)?;
        let old = self.entries.get_stored(ctx, &stored_key)?;
        let old = old.map(|old| self.rows(&key, &old)).unwrap_or_default();
        let new = self.rows(&key, value);
        let value = self.entries.encode(value);

        let may_be_stale = self.may_be_stale();
        let is_added = |row: &&IndexRow| {
            !old.contains(row) || may_be_stale && ctx.get_head(&row.stored_key, 0).is_none()
        };
        let added: Vec<_> = new.iter().filter(is_added).collect();
        added.iter().try_for_each(|row| self.check(ctx, row))?;
        if may_be_stale && !local::IS_MIGRATING.get() {
            let mut unique = added.iter().filter(|row| row.unique_len.is_some()).peekable();
            if unique.peek().is_some() && self.begins_with_earlier_version(ctx) {
                unique.try_for_each(|row| {
                    self.expect_first_rows(ctx, self.index_of(row), &stored_key)
                })?;
            }
        }

        admit(&stored_key, &value, true)?;
        ctx.put(&stored_key, &value);
        for row in added {
            ctx.put(&row.stored_key, &[]);
        }
        for row in old.iter().filter(|row| !new.contains(row)) {
            self.unlist(ctx, row, &old)?;
        }
        Ok(())
    }

    /// Deletes an entry and returns its value, if it existed. Fails like [`get`](Self::get).
    pub fn remove<Q: AsKey<K> + ?Sized>(
        &self,
        ctx: &mut Context,
        key: &Q,
    ) -> Result<Option<V>, Status> {
        let stored_key = self.stored_key(key);
        let Some(value) = self.entries.get_stored(ctx, &stored_key)? else { return Ok(None) };
        let rows = self.rows(&self.read_key(&stored_key)?, &value);
        ctx.delete(&stored_key);
        for row in &rows {
            self.unlist(ctx, row, &rows)?;
        }
        Ok(Some(value))
    }

    #[doc(hidden)]
    pub const fn declare(&self, value: (&'static str, &'static str)) -> Collection {
        Collection { indexes: self.indexes.len(), ..self.entries.declare(value) }
    }

    /// Checks that a row can be added to its index.
    fn check(&self, view: &View, row: &IndexRow) -> Result<(), Status> {
        check_size(&row.stored_key, &[])?;
        let Some(len) = row.unique_len else { return Ok(()) };
        let (key, index) = (&row.stored_key[..len], self.index_of(row));
        if let Some(declared) = local::DECLARED.get() {
            declared.expect_index(index.name(), true)?;
        }
        for page in view.pages(Range::prefix(key).keys_only()) {
            for (other, _) in &page {
                // A row can be left from an earlier version of a value.
                if other != row.stored_key && index.is_current(view, other)? {
                    return Err(taken(key));
                }
            }
        }
        Ok(())
    }

    fn unlist(&self, ctx: &mut Context, row: &IndexRow, all: &[IndexRow]) -> Result<(), Status> {
        UNLISTED.set(UNLISTED.get() + 1);
        // The function of an index may return a key twice.
        let was_missing =
            !remove(ctx, &row.stored_key) && all.iter().filter(|it| *it == row).count() == 1;
        match local::DECLARED.get().filter(|_| was_missing) {
            Some(declared) => declared.note_difference(ctx, self.index_of(row).name()),
            None => Ok(()),
        }
    }

    fn begins_with_earlier_version(&self, view: &View) -> bool {
        let first = view.scan(&name::map_range(self.entries.name).limit(1));
        let version =
            first.iter().find_map(|(_, value)| take_version(&mut first.slice(value)).ok());
        version.is_some_and(|version| version < self.entries.stored_version().into())
    }

    fn index_of(&self, row: &IndexRow) -> &dyn IndexOf<K, V> {
        let index =
            self.indexes.iter().find(|it| name::key_in(it.name(), &row.stored_key).is_some());
        *index.expect("it has made the row")
    }

    /// Without a declaration, nothing fills an index that is added to a map with entries. The
    /// first entries of the map usually show that. Checked once in a call. The entry with the state
    /// key `written` is about to get its rows.
    fn expect_first_rows(
        &self,
        view: &View,
        index: &dyn IndexOf<K, V>,
        written: &[u8],
    ) -> Result<(), Status> {
        let name = index.name();
        if local::FILLED_INDEX.get() == name {
            return Ok(());
        }
        let mut first = self.range(view, ..).limit(FIRST_ENTRIES).page_bytes(0).flatten();
        if let Some((row, key)) =
            first.find_map(|(key, it)| Some((index.rows(&key, &it).into_iter().next()?, key)))
            && self.stored_key(&key) != written
            && view.get_head(&row.stored_key, 0).is_none()
        {
            return Err(Status::failed_precondition(format!(
                "the index `{name}` lacks entries: list it and its map in collections![..]"
            )));
        }
        local::FILLED_INDEX.set(name);
        Ok(())
    }

    /// The rows of an entry in all indexes.
    fn rows(&self, key: &K, value: &V) -> Vec<IndexRow> {
        self.indexes.iter().flat_map(|index| index.rows(key, value)).collect()
    }

    fn read_key(&self, stored_key: &[u8]) -> Result<K, Status> {
        read_key(stored_key, self.entries.name.len() + 1)
    }

    fn read_value(&self, stored: Bytes, stored_key: &[u8]) -> Result<V, Status> {
        self.entries.decode(stored).map_err(|error| name::located(error, stored_key))
    }

    /// Whether an index can have the rows of a value's earlier version, in place of its present
    /// ones. With a declaration, the index is built again or checked.
    fn may_be_stale(&self) -> bool {
        self.entries.stored_version() > 0 && local::DECLARED.get().is_none()
    }
}

/// During a repair: whether a row stands for its entry, which should have `rows`. An old key does
/// until the new ones are there, so that a range has the entry neither twice nor not at all.
#[cold]
fn stands_for(view: &View, row: &[u8], rows: &[IndexRow]) -> bool {
    rows.iter().any(|it| it.stored_key == row)
        || rows.iter().any(|it| view.get_head(&it.stored_key, 0).is_none())
}

/// The key of the entry to which a row of an index refers.
fn entry_key<I: Key>(row: &[u8]) -> Option<&[u8]> {
    // This byte ends the name of the index.
    let mut key = &row[row.iter().position(|byte| *byte == 1)? + 1..];
    I::read(&mut key).map(|_| key)
}

#[cold]
#[inline(never)]
fn taken(key: &[u8]) -> Status {
    name::located(Status::already_exists("another entry has this key"), key)
}

impl<I, K, V> Index<I, K, V> {
    /// Creates an index, which must be in the list of its map. The name is that of a [`Map`].
    ///
    /// `keys` returns the keys of an entry in this index: none, one or several.
    pub const fn new(
        map: &'static IndexedMap<K, V>,
        name: &'static str,
        keys: fn(&K, &V) -> Vec<I>,
    ) -> Self {
        Self { map, keys: Map::new(name), keys_of: keys, is_unique: false, version: 0 }
    }

    /// Creates an index in which no two entries can have the same key.
    pub const fn unique(
        map: &'static IndexedMap<K, V>,
        name: &'static str,
        keys: fn(&K, &V) -> Vec<I>,
    ) -> Self {
        Self { is_unique: true, ..Self::new(map, name, keys) }
    }

    /// Sets the version of an index in a [declaration](mod@crate::collections); at first it is 0.
    /// Raise it when `keys` changes, so that lookups wait until the index is built again. Otherwise
    /// it is repaired while they serve.
    pub const fn version(self, version: u32) -> Self {
        Self { version, ..self }
    }
}

/// These methods panic if the index is not in the list of its map. While it is being built, their
/// result is UNAVAILABLE. So is that of the call, whatever it makes of this.
impl<I: Key, K: Key, V: Value> Index<I, K, V> {
    /// Returns whether the index can be read, for calls that can do without it.
    pub fn is_ready(&self, view: &View) -> bool {
        let is_of_copy = |declared: &dyn Declared| declared.is_incomplete_copy(self.keys.name);
        self.expect_ready(view).is_ok() && !local::guarding().is_some_and(is_of_copy)
    }

    /// Returns the entries with this key in the index.
    pub fn of<Q: AsKey<I> + ?Sized>(&self, _: &View, key: &Q) -> Entries<K, V> {
        self.entries(Range::prefix(clip(&self.keys.stored_key(key)))).of_prefix()
    }

    /// Returns the first entry with this key in the index. In a unique index, it is the only one.
    pub fn get<Q: AsKey<I> + ?Sized>(
        &self,
        view: &View,
        key: &Q,
    ) -> Result<Option<(K, V)>, Status> {
        self.of(view, key).limit(1).next().transpose()
    }

    /// Returns the entries whose keys in the index are in `bounds`, ordered by these keys.
    pub fn range(&self, _: &View, bounds: impl RangeBounds<I>) -> Entries<K, V> {
        self.entries(bounded(&name::map_prefix(self.keys.name), bounds, behind_all))
    }

    /// Returns the entries whose keys in the index begin with `prefix`, as [`Map::prefix`].
    pub fn prefix(&self, view: &View, prefix: &impl Prefix<I>) -> Entries<K, V> {
        self.entries(self.keys.prefix(view, prefix).into_range()).of_prefix()
    }

    #[doc(hidden)]
    pub const fn declare(&'static self, _: (&str, &str)) -> Collection {
        Collection {
            map: self.map.entries.name,
            unique: self.is_unique,
            version: self.version,
            code: Code::Index(self, &crate::collections::UPKEEP),
            ..Collection::new(self.keys.name, Kind::Index, I::KEY_TYPE)
        }
    }

    fn expect_ready(&self, view: &View) -> Result<Listing, Status> {
        match local::DECLARED.get() {
            Some(declared) => declared.expect_index(self.keys.name, false),
            None => self.map.expect_first_rows(view, self, &[]).map(|()| Listing::Exact),
        }
    }

    /// The entries to which the rows in `range` refer.
    fn entries(&self, range: Range) -> Entries<K, V> {
        let (map, name) = (self.map.entries.name, self.keys.name);
        let index = self.map.indexes.iter().find(|index| index.name() == name);
        let index =
            *index.unwrap_or_else(|| panic!("`{name}` is not in the list of indexes of `{map}`"));
        let ready = self.expect_ready(&Context::new());
        let (has_old_keys, error) = (matches!(ready, Ok(Listing::WithOldKeys)), ready.err());
        let listed = Listed { map, key_of: entry_key::<I>, wait: crate::sender::wait_for_entries };
        let unlisted = UNLISTED.get();
        let rows = Range { listed: Some(listed), ..range.clone() };
        let mut batch = Batch::new(listed);
        let of = self.map;
        let entries = Entries::new(rows, name.len() + 1).converted_by(of.entries.versioning);
        entries.unless(error).found_by(move |row, ahead, reading| {
            let view = Context::new();
            let entry = match reading {
                Reading::Keys => {
                    listed.entry(&row.stored_key).map(|key| (key.into(), Bytes::new()))
                }
                Reading::Loop | Reading::Page => batch.take(&row.stored_key, ahead, reading),
            };
            let Some((stored_key, value)) = entry else { return Ok(None) };
            // A loop can have moved or removed the entry after this page was read.
            let is_gone = UNLISTED.get() != unlisted && view.get_head(&row.stored_key, 0).is_none();
            if is_gone || has_old_keys {
                let Some(value) = of.entries.get_stored(&view, &stored_key)? else {
                    return Ok(None);
                };
                let rows = index.rows(&read_key(&stored_key, map.len() + 1)?, &value);
                let is_listed = match is_gone {
                    true => rows.iter().any(|row| range.contains(&row.stored_key)),
                    false => stands_for(&view, &row.stored_key, &rows),
                };
                if !is_listed {
                    return Ok(None);
                }
            } else if of.may_be_stale() && !index.is_current(&view, &row.stored_key)? {
                return Ok(None);
            }
            Ok(Some(Row { stored_key, prefix_len: map.len() + 1, value }))
        })
    }
}

/// The first key after all that begin with `key`.
fn behind_all(key: Vec<u8>) -> Vec<u8> {
    prefix_end(&key).expect("the name at its start is ASCII")
}

impl<I: Key, K: Key, V: Value> IndexOf<K, V> for Index<I, K, V> {
    fn name(&self) -> &'static str {
        self.keys.name
    }

    fn rows(&self, key: &K, value: &V) -> Vec<IndexRow> {
        let row = |own: I| {
            let mut stored_key = self.keys.stored_key(&own);
            let unique_len = self.is_unique.then_some(stored_key.len());
            key.write(&mut stored_key);
            IndexRow { stored_key, unique_len }
        };
        (self.keys_of)(key, value).into_iter().map(row).collect()
    }

    fn is_current(&self, view: &View, stored_key: &[u8]) -> Result<bool, Status> {
        let Ok((_, key)) = read_key::<(I, K)>(stored_key, self.keys.name.len() + 1) else {
            return Ok(false);
        };
        let Some(value) = self.map.get(view, &key)? else { return Ok(false) };
        Ok(self.rows(&key, &value).iter().any(|row| row.stored_key == stored_key))
    }
}

impl<I: Key, K: Key, V: Value> Rebuild for Index<I, K, V> {
    fn rows_of(&self, stored_key: &[u8], value: Bytes) -> Result<Vec<Vec<u8>>, Status> {
        let key = self.map.read_key(stored_key)?;
        let rows = self.rows(&key, &self.map.read_value(value, stored_key)?);
        Ok(rows.into_iter().map(|row| row.stored_key).collect())
    }

    fn has_entry(&self, view: &View, row: &[u8]) -> Result<bool, Status> {
        self.is_current(view, row)
    }

    fn key_of<'a>(&self, row: &'a [u8]) -> &'a [u8] {
        let mut rest = &row[self.keys.name.len() + 1..];
        I::read(&mut rest).map_or(row, |_| &row[..row.len() - rest.len()])
    }
}

impl<K, V> AnyMap for IndexedMap<K, V> {
    fn map_name(&self) -> &'static str {
        self.entries.name
    }

    fn versioning(&self) -> Option<Versioning> {
        self.entries.versioning
    }
}

impl<K, V> MapOf<K, V> for IndexedMap<K, V> {}

impl<K, V> fmt::Debug for IndexedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "IndexedMap({})", self.entries.name)
    }
}

impl<I, K, V> fmt::Debug for Index<I, K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Index({})", self.keys.name)
    }
}
