//! Values as they were at a log index.

use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use prost::Message;
use prost::bytes::Bytes;

use super::entries::{Reading, Row, read_key};
use super::{Entries, Map, behind, bounded};
use crate::abi::Kind;
use crate::collections::Collection;
use crate::context::{Context, View};
use crate::imports;
use crate::item::Item;
use crate::key::{AsKey, Key};
use crate::name;
use crate::scan::Range;
use crate::status::Status;
use crate::value::Value;

/// The first byte of the keys of `newest`. The maps of a [`Versions`] share a name, but not this.
pub(crate) const NEWEST: u8 = 0;
/// The first byte of the keys of `earlier`.
const EARLIER: u8 = 1;
/// The first byte of the keys of `ends`.
const ENDS: u8 = 2;

/// A map that keeps earlier values, for audits, for undo, and for pages that all show one state:
/// `const PRICES: Versions<String, u64> = Versions::new("prices");`
///
/// ```
/// use balsa_sdk::testing::Host;
/// use balsa_sdk::{Bytes, Code, Status, Versions, View};
///
/// const PRICES: Versions<String, u64> = Versions::new("prices");
///
/// /// A method `List`. All pages show the state at the log index of the first one.
/// fn list(ctx: &View, (index, token): (u64, Bytes)) -> Result<(Vec<u64>, u64, Bytes), Status> {
///     let index = if index == 0 { ctx.index() } else { index };
///     let page = PRICES.range_at(ctx, .., index)?.page(ctx, 1, &token)?;
///     Ok((page.entries.into_iter().map(|(_, price)| price).collect(), index, page.next))
/// }
///
/// let mut host = Host::new();
/// host.change(|ctx| PRICES.insert(ctx, "coffee", &250)).unwrap();
/// host.change(|ctx| PRICES.insert(ctx, "tea", &200)).unwrap();
/// let (prices, index, next) = host.read(|ctx| list(ctx, (0, Bytes::new()))).unwrap();
/// assert_eq!((prices, index), (vec![250], 2));
///
/// host.change(|ctx| PRICES.insert(ctx, "tea", &220)).unwrap();
/// let (prices, ..) = host.read(|ctx| list(ctx, (index, next))).unwrap();
/// assert_eq!(prices, [200]);
/// assert_eq!(host.read(|ctx| PRICES.get(ctx, "tea")), Ok(Some(220)));
/// let history = host.read(|ctx| PRICES.history(ctx, "tea").collect::<Result<Vec<_>, _>>());
/// assert_eq!(history, Ok(vec![(3, Some(220)), (2, Some(200))]));
///
/// // A module does this again and again, for example in a timer.
/// host.change(|ctx| PRICES.forget(ctx, 3, 1000)).unwrap();
/// let forgotten = host.read(|ctx| PRICES.get_at(ctx, "tea", 2)).unwrap_err();
/// assert_eq!(forgotten.code(), Code::OutOfRange);
/// ```
///
/// A value that replaces another one costs three writes, and earlier values take space until
/// [`forget`](Self::forget) deletes them. They are stored under this name, so no [`Map`] and no
/// [`Item`] can have it.
pub struct Versions<K, T> {
    newest: Map<(u8, K), Version>,
    /// By key, and the log index at which the next version replaced it.
    earlier: Map<(u8, K, u64), Version>,
    /// The same in the order of the log, for [`forget`](Self::forget), and whether the entry was
    /// removed.
    ends: Map<(u8, u64, K), bool>,
    /// The lowest log index that can be read.
    first: Item<u64>,
    value: PhantomData<fn() -> T>,
}

/// The value of an entry from a log index on.
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Version {
    #[prost(uint64, tag = "1")]
    pub(crate) since: u64,
    /// `None`: there was no entry.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub(crate) value: Option<Bytes>,
}

impl<K, T> Versions<K, T> {
    /// Creates a map. The name is that of a [`Map`].
    pub const fn new(name: &'static str) -> Self {
        Self {
            newest: Map::new(name),
            earlier: Map::new(name),
            ends: Map::new(name),
            first: Item::new(name),
            value: PhantomData,
        }
    }
}

impl<K: Key, T: Value> Versions<K, T> {
    /// Returns the present value of an entry, if it exists. Fails with DATA_LOSS if the stored
    /// value is not a `T`.
    pub fn get<Q: AsKey<K> + ?Sized>(&self, view: &View, key: &Q) -> Result<Option<T>, Status> {
        let Some(version) = self.newest.get(view, &(NEWEST, key))? else { return Ok(None) };
        decode(version, &self.newest.stored_key(&(NEWEST, key)))
    }

    /// Returns the value of an entry after the command at this log index, if it existed then. Fails
    /// with OUT_OF_RANGE if that was [forgotten](Self::forget), or is in the future.
    pub fn get_at<Q: AsKey<K> + ?Sized>(
        &self,
        view: &View,
        key: &Q,
        index: u64,
    ) -> Result<Option<T>, Status> {
        let range = Range::key(self.newest.stored_key(&(NEWEST, key)));
        let entry = self.entries_at(view, range, index)?.next().transpose()?;
        Ok(entry.map(|(_, value)| value))
    }

    /// Returns the entries with keys in `bounds` as they were after the command at this log index.
    /// Use [`View::index`] for the present ones. [`keys`](Entries::keys) also reads the values.
    /// Fails like [`get_at`](Self::get_at).
    pub fn range_at(
        &self,
        view: &View,
        bounds: impl RangeBounds<K>,
        index: u64,
    ) -> Result<Entries<K, T>, Status> {
        self.entries_at(view, bounded(&self.prefix(NEWEST), bounds, behind), index)
    }

    /// Returns the versions of an entry, the newest first: the log index at which each began, and
    /// its value, or `None` if the entry was removed. Of several at one index, the last is kept.
    pub fn history<Q: AsKey<K> + ?Sized>(
        &self,
        view: &View,
        key: &Q,
    ) -> impl Iterator<Item = Result<(u64, Option<T>), Status>> + use<K, T, Q> {
        let stored_key = self.newest.stored_key(&(NEWEST, key));
        let newest = self.newest.get(view, &(NEWEST, key)).transpose();
        let earlier = self.earlier.prefix(view, &(EARLIER, key)).reverse();
        let earlier = earlier.map(|entry| entry.map(|(_, version)| version));
        newest.into_iter().chain(earlier).map(move |version| {
            version.and_then(|version| Ok((version.since, decode(version, &stored_key)?)))
        })
    }

    /// Stores an entry, and replaces one with the same key. Fails like [`Map::insert`].
    pub fn insert<Q: AsKey<K> + ?Sized>(
        &self,
        ctx: &mut Context,
        key: &Q,
        value: &T,
    ) -> Result<(), Status> {
        self.replace(ctx, key, Some(value.to_stored().into()))
    }

    /// Removes an entry and returns its value, if it existed. Fails like [`get`](Self::get).
    pub fn remove<Q: AsKey<K> + ?Sized>(
        &self,
        ctx: &mut Context,
        key: &Q,
    ) -> Result<Option<T>, Status> {
        let value = self.get(ctx, key)?;
        if value.is_some() {
            self.replace(ctx, key, None)?;
        }
        Ok(value)
    }

    /// Makes reads before this log index fail, and deletes up to `entries` versions that only they
    /// need. Returns whether there are more.
    pub fn forget(&self, ctx: &mut Context, index: u64, entries: usize) -> Result<bool, Status> {
        let index = index.min(ctx.index());
        if index > self.first.get_or_default(ctx)? {
            self.first.set(ctx, &index)?;
        }
        let prefix = self.prefix(ENDS);
        let end = [&prefix[..], &(index + 1).to_be_bytes()].concat();
        let page = ctx.scan(&Range::prefix(prefix).ending_before(&end).limit(entries));
        for (stored_key, was_removed) in &page {
            let (_, end, key): (u8, u64, K) = read_key(stored_key, self.first.name().len() + 1)?;
            self.earlier.remove(ctx, &(EARLIER, &key, end));
            if !was_removed.is_empty()
                && self.newest.get(ctx, &(NEWEST, &key))?.is_some_and(|newest| newest.since == end)
            {
                self.newest.remove(ctx, &(NEWEST, &key));
            }
            ctx.delete(stored_key);
        }
        Ok(page.has_more())
    }

    #[doc(hidden)]
    pub const fn declare(&self, value: (&'static str, &'static str)) -> Collection {
        Collection::new(self.first.name(), Kind::Versions, K::KEY_TYPE).of::<T>(value)
    }

    /// Begins a new version of an entry, and keeps the previous one. At one log index, only the
    /// last version counts.
    fn replace<Q: AsKey<K> + ?Sized>(
        &self,
        ctx: &mut Context,
        key: &Q,
        value: Option<Bytes>,
    ) -> Result<(), Status> {
        let (since, was_removed) = (ctx.index(), value.is_none());
        let old = self.newest.get(ctx, &(NEWEST, key))?;
        self.newest.insert(ctx, &(NEWEST, key), &Version { since, value })?;
        let Some(old) = old else { return Ok(()) };
        if old.since < since {
            self.earlier.insert(ctx, &(EARLIER, key, since), &old)?;
        }
        self.ends.insert(ctx, &(ENDS, since, key), &was_removed)
    }

    /// The entries whose newest versions are in `range`, as they were at a log index.
    fn entries_at(&self, view: &View, range: Range, index: u64) -> Result<Entries<K, T>, Status> {
        let (first, last) = (self.first.get_or_default(view)?, view.index());
        if !(first..=last).contains(&index) {
            return Err(out_of_range(self.first.name(), index, first, last));
        }
        let prefix_len = self.first.name().len() + 2;
        let entries = Entries::new(range, prefix_len);
        Ok(entries.found_by(move |row, _, reading| at(row, reading == Reading::Keys, index)))
    }

    /// The first bytes of the state keys of `newest`, `earlier` or `ends`.
    fn prefix(&self, part: u8) -> Vec<u8> {
        let mut prefix = name::map_prefix(self.first.name());
        prefix.push(part);
        prefix
    }
}

fn decode<T: Value>(version: Version, stored_key: &[u8]) -> Result<Option<T>, Status> {
    let value = version.value.map(T::from_stored).transpose();
    value.map_err(|error| name::located(error, stored_key))
}

/// Turns the row of the newest version of an entry into one with the value at a log index.
fn at(mut row: Row, keys_only: bool, index: u64) -> Result<Option<Row>, Status> {
    let stored: Bytes = match keys_only {
        true => imports::get(&row.stored_key).unwrap_or_default().into(),
        false => std::mem::take(&mut row.value),
    };
    let newest =
        Version::from_stored(stored).map_err(|error| name::located(error, &row.stored_key))?;
    let version = if newest.since <= index { Some(newest) } else { earlier(&row, index)? };
    Ok(version.and_then(|version| version.value).map(|value| Row { value, ..row }))
}

/// Finds the version of an entry at a log index: the first one that was replaced later.
fn earlier(newest: &Row, index: u64) -> Result<Option<Version>, Status> {
    let mut key = newest.stored_key.to_vec();
    key[newest.prefix_len - 1] = EARLIER;
    let range = Range::prefix(&key[..]);
    key.extend_from_slice(&(index + 1).to_be_bytes());
    let page = imports::scan(&range.starting_at(&key).limit(1));
    let Some((key, stored)) = page.iter().next() else { return Ok(None) };
    let version =
        Version::from_stored(page.slice(stored)).map_err(|error| name::located(error, key))?;
    Ok(Some(version).filter(|version| version.since <= index))
}

#[cold]
#[inline(never)]
fn out_of_range(name: &str, index: u64, first: u64, last: u64) -> Status {
    Status::out_of_range(format!(
        "`{name}` can be read at log indexes {first} to {last}, not at {index}"
    ))
}

impl<K, T> fmt::Debug for Versions<K, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Versions({})", self.first.name())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;
    use crate::status::Code;
    use crate::testing::Host;

    const PRICES: Versions<u8, u64> = Versions::new("prices");
    const TEXTS: Versions<u8, String> = Versions::new("texts");

    /// A host in which each command has set the price of entry 1, or removed it.
    fn host(prices: &[Option<u64>]) -> Host {
        let mut host = Host::new();
        for price in prices {
            let change = |ctx: &mut Context| match price {
                Some(price) => PRICES.insert(ctx, &1, price),
                None => PRICES.remove(ctx, &1).map(drop),
            };
            host.change(change).unwrap();
        }
        host
    }

    fn history(host: &mut Host) -> Vec<(u64, Option<u64>)> {
        host.read(|ctx| PRICES.history(ctx, &1).collect()).unwrap()
    }

    #[test]
    fn versions_are_stored_under_the_documented_keys() {
        let mut host = host(&[Some(5), None]);
        host.change(|ctx| PRICES.forget(ctx, 1, 9)).unwrap();
        let dump = host.dump().replace(&"\\x00".repeat(7), "(7 zeros)");
        let expected = [
            "prices\\x00 = \\x08\\x01",
            "prices\\x01\\x00\\x01 = \\x08\\x02",
            "prices\\x01\\x01\\x01(7 zeros)\\x02 = \\x08\\x01\\x12\\x02\\x08\\x05",
            "prices\\x01\\x02(7 zeros)\\x02\\x01 = \\x08\\x01",
        ];
        assert_eq!(dump.lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_history_begins_with_the_newest_version() {
        let mut host = host(&[Some(5), None, Some(0), Some(6)]);
        let expected = [(4, Some(6)), (3, Some(0)), (2, None), (1, Some(5))];
        assert_eq!(history(&mut host), expected);
        assert_eq!(host.change(|ctx| PRICES.forget(ctx, 3, 9)), Ok(false));
        assert_eq!(history(&mut host), expected[..2]);
    }

    #[test]
    fn the_future_cannot_be_read() {
        let mut host = host(&[Some(5)]);
        assert_eq!(host.read(|ctx| PRICES.get_at(ctx, &1, 1)), Ok(Some(5)));
        let future = host.read(|ctx| PRICES.get_at(ctx, &1, 2)).unwrap_err();
        assert_eq!(
            future.to_string(),
            "OutOfRange: `prices` can be read at log indexes 0 to 1, not at 2"
        );
    }

    #[test]
    fn pages_of_large_removed_values_fit_a_response() {
        let (mut host, text) = (Host::new(), "x".repeat(600_000));
        host.change(|ctx| (0..3).try_for_each(|key| TEXTS.insert(ctx, &key, &text))).unwrap();
        host.change(|ctx| (0..3).try_for_each(|key| TEXTS.remove(ctx, &key).map(drop))).unwrap();
        let (mut pages, mut token) = (Vec::new(), Bytes::new());
        for _ in 0..3 {
            let page = host.read(|ctx| TEXTS.range_at(ctx, .., 1)?.page(ctx, 9, &token)).unwrap();
            pages.extend(page.entries.iter().map(|(key, text)| (*key, text.len())));
            assert_eq!(page.entries.len(), 1);
            token = page.next;
        }
        assert_eq!(pages, [(0, 600_000), (1, 600_000), (2, 600_000)]);
        assert!(token.is_empty());
    }

    /// Checks the states after all log indexes from `first` on, and that earlier ones fail.
    fn check(host: &mut Host, states: &[BTreeMap<u8, u64>], first: u64) {
        for (index, state) in (0..).zip(states) {
            let entries = |ctx: &View| PRICES.range_at(ctx, .., index);
            let read: Result<BTreeMap<_, _>, _> = host.read(|ctx| entries(ctx)?.collect());
            if index < first {
                assert_eq!(read.unwrap_err().code(), Code::OutOfRange);
                continue;
            }
            assert_eq!(read.as_ref(), Ok(state), "at {index}");
            let last = host.read(|ctx| entries(ctx)?.reverse().limit(1).keys().next().transpose());
            assert_eq!(last, Ok(state.keys().next_back().copied()));
            for key in 0..4 {
                let value = host.read(|ctx| PRICES.get_at(ctx, &key, index));
                assert_eq!(value, Ok(state.get(&key).copied()));
            }
        }
    }

    proptest! {
        #[test]
        fn every_state_can_be_read_until_it_is_forgotten(
            commands in prop::collection::vec(
                prop::collection::vec((0..4_u8, prop::option::of(0..3_u64)), 0..4), 0..12
            ),
            first in 0..12_u64,
        ) {
            let (mut host, mut states) = (Host::new(), vec![BTreeMap::new()]);
            for command in &commands {
                let mut state = states[states.len() - 1].clone();
                let run = |ctx: &mut Context| {
                    for (key, value) in command {
                        assert_eq!(PRICES.get(ctx, key)?, state.get(key).copied());
                        match value {
                            Some(value) => PRICES.insert(ctx, key, value)?,
                            None => assert_eq!(PRICES.remove(ctx, key)?, state.remove(key)),
                        }
                        state.extend(value.map(|value| (*key, value)));
                    }
                    Ok(())
                };
                host.change(run).unwrap();
                states.push(state);
            }
            check(&mut host, &states, 0);

            let first = first.min(host.index());
            let mut has_more = true;
            while has_more {
                has_more = host.change(|ctx| PRICES.forget(ctx, first, 1)).unwrap();
                states.push(states[states.len() - 1].clone());
                check(&mut host, &states, first);
            }
            host.change(|ctx| PRICES.forget(ctx, u64::MAX, 99)).unwrap();
            let present = &states[states.len() - 1];
            prop_assert_eq!(host.state().len(), present.len() + 1, "with the first log index");
        }
    }
}
