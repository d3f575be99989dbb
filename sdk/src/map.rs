//! A typed map in the state, ordered by key.

mod any;
mod entries;
mod indexed;
mod journal;
mod schedule;
#[cfg(test)]
mod tests;
mod token;
mod versioning;
mod versions;

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use prost::Message;

use crate::abi::Kind;
use crate::collections::{Code, Collection, Feed};
use crate::context::{Context, View};
use crate::fields::Fields;
use crate::item::store;
use crate::key::{AsKey, Key, Prefix};
use crate::limits::STORED_KEY_BYTES_MAX;
use crate::scan::Range;
use crate::status::Status;
use crate::value::Value;
use crate::{local, name};

pub(crate) use any::{AnyMap, MapOf};
pub(crate) use entries::read_key;
pub use entries::{Entries, EntryPage, Keys, page_limit};
pub(crate) use indexed::Rebuild;
pub use indexed::{Index, IndexedMap};
#[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
pub(crate) use indexed::{IndexOf, IndexRow};
pub(crate) use journal::Following;
pub use journal::{Changes, Journal};
pub(crate) use schedule::Due;
pub use schedule::Schedule;
pub(crate) use versioning::Versioning;
pub use versions::Versions;
pub(crate) use versions::{NEWEST, Version as StoredVersion};

/// A map from keys of type `K` to values of type `V`, ordered by key:
/// `const ACCOUNTS: Map<String, Account> = Map::new("accounts");`
///
/// A `Map` contains no data, so define it as a constant. Its methods access the state through the
/// context of the call. Composite keys are tuples:
///
/// ```
/// use balsa_sdk::{Context, Map, Status};
///
/// /// By customer and number of the order: the amount in cents.
/// const ORDERS: Map<(String, u64), u64> = Map::new("orders");
///
/// fn example(ctx: &mut Context, _: ()) -> Result<(), Status> {
///     ORDERS.insert(ctx, &("bob", 1), &50)?;
///     ORDERS.insert(ctx, &("alice", 2), &70)?;
///     ORDERS.insert(ctx, &("alice", 1), &30)?;
///     assert_eq!(ORDERS.get(ctx, &("alice", 2))?, Some(70));
///
///     let of_alice: Vec<_> = ORDERS.prefix(ctx, &("alice",)).collect::<Result<_, _>>()?;
///     assert_eq!(of_alice, [(("alice".to_owned(), 1), 30), (("alice".to_owned(), 2), 70)]);
///
///     let last = ORDERS.last(ctx)?;
///     assert_eq!(last, Some((("bob".to_owned(), 1), 50)));
///
///     // `range` and `prefix` borrow nothing, so a loop over their entries can write.
///     for entry in ORDERS.range(ctx, ..).reverse().limit(2) {
///         let (key, amount) = entry?;
///         ORDERS.insert(ctx, &key, &(amount * 2))?;
///     }
///     Ok(())
/// }
///
/// balsa_sdk::testing::Host::new().command(example, ()).unwrap();
/// ```
///
/// Two maps with the same name are the same map, even if their types differ. A map and an
/// [`Item`](crate::Item) can have the same name.
pub struct Map<K, V> {
    name: &'static str,
    versioning: Option<Versioning>,
    entry: PhantomData<fn() -> (K, V)>,
}

impl<K, V> Map<K, V> {
    /// Creates a map. The name has 1 to 31 ASCII letters, digits, `_`, `-` or `.`.
    ///
    /// # Panics
    /// If the name is invalid. In a constant, this is a compile error.
    pub const fn new(name: &'static str) -> Self {
        name::check(name);
        Self { name, versioning: None, entry: PhantomData }
    }

    /// The name of the map.
    pub const fn name(&self) -> &'static str {
        self.name
    }

    /// Creates a [`Feed`] of this map that keeps about the last `keep` changes. Its name is that of
    /// another map.
    pub const fn feed(&self, name: &'static str, keep: u64) -> Feed<K, V> {
        Feed::new(name, *self, keep)
    }

    /// The state key of an entry.
    pub fn stored_key<Q: AsKey<K> + ?Sized>(&self, key: &Q) -> Vec<u8> {
        let mut stored = name::map_prefix(self.name);
        key.write(&mut stored);
        stored
    }

    /// Returns whether the map has an entry with this key. Does not decode the value.
    pub fn contains<Q: AsKey<K> + ?Sized>(&self, view: &View, key: &Q) -> bool {
        view.get_head(&self.stored_key(key), 0).is_some()
    }

    /// Deletes an entry. Returns whether it existed.
    pub fn remove<Q: AsKey<K> + ?Sized>(&self, ctx: &mut Context, key: &Q) -> bool {
        self.admit_removal();
        remove(ctx, &self.stored_key(key))
    }

    /// Returns whether the map has no entries.
    pub fn is_empty(&self, view: &View) -> bool {
        view.scan(&name::map_range(self.name).keys_only().limit(1)).is_empty()
    }

    fn admit_removal(&self) {
        if let Some(declared) = local::DECLARED.get() {
            declared.admit_removal(self.name);
        }
    }
}

impl<K, V: Value> Map<K, V> {
    /// Returns the value of an entry, if it exists. Fails with DATA_LOSS if the stored value is not
    /// a `V`.
    pub fn get<Q: AsKey<K> + ?Sized>(&self, view: &View, key: &Q) -> Result<Option<V>, Status> {
        self.get_stored(view, &self.stored_key(key))
    }

    /// Returns the value of a state key, if it exists.
    fn get_stored(&self, view: &View, key: &[u8]) -> Result<Option<V>, Status> {
        local::admit_read(key)?;
        let Some(stored) = view.get(key) else { return Ok(None) };
        self.decode(stored).map(Some).map_err(|error| name::located(error, key))
    }

    /// Returns the value of an entry, or the default if it does not exist. Fails like
    /// [`get`](Self::get).
    pub fn get_or_default<Q: AsKey<K> + ?Sized>(&self, view: &View, key: &Q) -> Result<V, Status>
    where
        V: Default,
    {
        self.get(view, key).map(Option::unwrap_or_default)
    }

    /// Stores an entry, and replaces one with the same key. Fails with RESOURCE_EXHAUSTED if key or
    /// value exceed their [limits](crate::limits).
    pub fn insert<Q: AsKey<K> + ?Sized>(
        &self,
        ctx: &mut Context,
        key: &Q,
        value: &V,
    ) -> Result<(), Status> {
        store(ctx, &self.stored_key(key), &self.encode(value))
    }

    /// Deletes an entry and returns its value, if it existed. Fails like [`get`](Self::get).
    pub fn take<Q: AsKey<K> + ?Sized>(
        &self,
        ctx: &mut Context,
        key: &Q,
    ) -> Result<Option<V>, Status> {
        let value = self.get(ctx, key)?;
        if value.is_some() {
            self.remove(ctx, key);
        }
        Ok(value)
    }
}

impl<K, V: Message + Default> Map<K, V> {
    /// Like [`get`](Self::get), but returns only some [`fields!`](crate::fields!) of the value. In
    /// a loop, this takes less fuel.
    pub fn select<Q: AsKey<K> + ?Sized, T>(
        &self,
        view: &View,
        key: &Q,
        fields: Fields<V, T>,
    ) -> Result<Option<T>, Status> {
        let key = self.stored_key(key);
        local::admit_read(&key)?;
        let Some(stored) = view.get(&key) else { return Ok(None) };
        let selected = versioning::select(self.versioning.as_ref(), stored, &fields);
        selected.map(Some).map_err(|error| name::located(error, &key))
    }
}

impl<K: Key, V: Value> Map<K, V> {
    /// Returns the entries with keys in `bounds`, in order: `map.range(ctx, ..)`,
    /// `map.range(ctx, 5..10)`, `map.range(ctx, ("a".to_owned(), 3)..)`.
    pub fn range(&self, view: &View, bounds: impl RangeBounds<K>) -> Entries<K, V> {
        self.entries(view, bounded(&name::map_prefix(self.name), bounds, behind))
    }

    /// Returns the entries whose keys begin with `prefix`: the first elements of a tuple, as a
    /// tuple (`&("alice",)`), or the [`Start`](crate::Start) of a text.
    pub fn prefix(&self, view: &View, prefix: &impl Prefix<K>) -> Entries<K, V> {
        let mut start = name::map_prefix(self.name);
        prefix.write_prefix(&mut start);
        self.entries(view, Range::prefix(clip(&start))).of_prefix()
    }

    /// Returns the entry with the lowest key.
    pub fn first(&self, view: &View) -> Result<Option<(K, V)>, Status> {
        self.range(view, ..).limit(1).next().transpose()
    }

    /// Returns the entry with the highest key.
    pub fn last(&self, view: &View) -> Result<Option<(K, V)>, Status> {
        self.range(view, ..).reverse().limit(1).next().transpose()
    }

    /// Deletes the entries with keys in `bounds`, and returns their number. Each entry costs time
    /// and fuel, so delete a large range in several calls.
    pub fn remove_range(&self, ctx: &mut Context, bounds: impl RangeBounds<K>) -> u64 {
        self.admit_removal();
        let range = self.range(ctx, bounds).into_range();
        let mut count = 0;
        for page in ctx.pages(range.keys_only()) {
            count += page.len() as u64;
            for (key, _) in &page {
                ctx.delete(key);
            }
        }
        count
    }

    #[doc(hidden)]
    pub const fn declare(&self, value: (&'static str, &'static str)) -> Collection {
        let map = Collection::new(self.name, Kind::Map, K::KEY_TYPE).of::<V>(value);
        let Some(versioning) = self.versioning else { return map };
        let Versioning { version, newest, .. } = versioning;
        Collection { version, newest, keeps_type: true, code: Code::Convert(versioning), ..map }
    }

    fn entries(&self, _: &View, range: Range) -> Entries<K, V> {
        Entries::new(range, self.name.len() + 1).converted_by(self.versioning)
    }
}

/// Deletes a key. One above the limit does not exist, but would trap.
fn remove(ctx: &mut Context, key: &[u8]) -> bool {
    key.len() <= STORED_KEY_BYTES_MAX && ctx.delete(key)
}

/// The state keys that begin with `prefix` and a key in `bounds`. `behind` returns the first one
/// after those of a key.
fn bounded<K: Key>(
    prefix: &[u8],
    bounds: impl RangeBounds<K>,
    behind: fn(Vec<u8>) -> Vec<u8>,
) -> Range {
    let stored = |key: &K| {
        let mut stored = prefix.to_vec();
        key.write(&mut stored);
        stored
    };
    let range = Range::prefix(prefix);
    let range = match bounds.start_bound() {
        Bound::Included(key) => range.starting_at(clip(&stored(key))),
        Bound::Excluded(key) => range.starting_at(clip(&behind(stored(key)))),
        Bound::Unbounded => range,
    };
    match bounds.end_bound() {
        Bound::Included(key) => range.ending_before(clip(&behind(stored(key)))),
        Bound::Excluded(key) => range.ending_before(clip(&stored(key))),
        Bound::Unbounded => range,
    }
}

/// The first key after `key`.
fn behind(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

/// Shortens a bound that is longer than any stored key. This does not change the range.
fn clip(bound: &[u8]) -> &[u8] {
    &bound[..bound.len().min(STORED_KEY_BYTES_MAX + 1)]
}

impl<K, V> Clone for Map<K, V> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<K, V> Copy for Map<K, V> {}

impl<K, V> fmt::Debug for Map<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Map({})", self.name)
    }
}
