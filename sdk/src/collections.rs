//! The declaration of what a module stores, and what needs one: timers and feeds.
//!
//! ```
//! use balsa_sdk::collections::Collections;
//! use balsa_sdk::testing::Host;
//! use balsa_sdk::{Index, IndexedMap, Item, collections};
//!
//! const LAST: Item<u64> = Item::new("last");
//! static WORDS: IndexedMap<u64, String> = IndexedMap::new("words", &[&BY_LENGTH]);
//! static BY_LENGTH: Index<u64, u64, String> =
//!     Index::new(&WORDS, "words-by-length", |_, word| vec![word.len() as u64]);
//!
//! // In a module: export!(WordsServer<MyWords>, collections = COLLECTIONS);
//! static COLLECTIONS: Collections = collections![LAST, WORDS, BY_LENGTH];
//!
//! let mut host = Host::with(&COLLECTIONS);
//! host.change(|ctx| WORDS.insert(ctx, &1, &"one".to_owned())).unwrap();
//! let forgotten = host.change(|ctx| Item::<u64>::new("other").set(ctx, &1)).unwrap_err();
//! assert!(forgotten.message().starts_with("`other` is not in collections![..]"));
//! ```
//!
//! With a declaration:
//!
//! - Nodes refuse a version that would lose a collection or a field, read keys or values as another
//!   type, or run on data that a later version has converted.
//! - A new or changed [`Index`](crate::Index) is built in steps while the module serves. Until it
//!   is complete, only calls that need it fail, with UNAVAILABLE, and clients retry them. An index
//!   that is no longer declared is deleted.
//! - Each [`Migration`] runs once.
//! - A [`MapCopy`] fills a map with other keys while the module serves.
//! - Values of maps and items are rewritten when they get a new version, from
//!   [`Map::versioned`](crate::Map::versioned) or [`Versioned`](crate::Versioned).
//! - A [`Timer`], or [`Timers`] with keys, call the module at the times that it sets.
//! - A [`Job`] runs at its interval, its time of day, or times that it computes.
//! - A [`Feed`] records the changes of a map.
//! - `balsa module rows` shows keys, and values with the field names of their `.proto`.
//! - With [`editable = true`](crate::export!), operators can import and correct rows.

mod activation;
mod audit;
mod backfill;
mod building;
pub(crate) mod copying;
mod cursor;
mod describe;
pub(crate) mod each_row;
mod edit;
mod editor;
mod feed;
mod incomplete;
mod job;
mod migration;
#[cfg(test)]
mod model;
pub(crate) mod pending;
mod section;
pub(crate) mod seed;
#[cfg(not(target_arch = "wasm32"))]
pub(crate) mod succession;
mod tasks;
#[cfg(test)]
mod tests;
mod timer;
mod timers;
mod times;
mod upkeep;

use std::fmt;

use crate::abi::{self, Kind};
use crate::context::Context;
use crate::local::{self, Declared, Listing};
use crate::name;
use crate::service::equal;
use crate::status::Status;

pub use crate::key::KeyType;
pub(crate) use activation::Exported;
pub(crate) use backfill::{end_backfill, resume_backfill};
pub use copying::MapCopy;
pub(crate) use describe::Code;
pub use describe::Collection;
pub use feed::{Event, Feed};
pub use job::Job;
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use migration::MIGRATED;
pub use migration::Migration;
pub(crate) use section::encode_tags;
pub(crate) use tasks::check_entry;
pub use timer::Timer;
pub use timers::Timers;
pub(crate) use upkeep::{UPKEEP, Upkeep};

#[doc(hidden)]
pub mod private {
    pub use super::activation::Module;
    pub use super::describe::{Unnamed, name_of, probe};
    pub use super::editor::Editor;
}

/// Lists all items, maps, indexes, journals, feeds, schedules and timers of a module:
/// `static COLLECTIONS: Collections = collections![ORDERS, BY_OWNER, EXPIRIES];`
///
/// See [`collections`](mod@crate::collections). It is a compile error if an index or the map of a
/// feed is missing, if a name is used twice, or if a schedule has no handler.
#[macro_export]
macro_rules! collections {
    ($($collection:expr),* $(,)?) => {{
        #[allow(unused_imports)]
        use $crate::collections::private::Unnamed as _;
        static BALSA_LISTED: &[$crate::collections::Collection] = &[$(
            $collection.declare($crate::collections::private::name_of(&|| {
                $crate::collections::private::probe(&$collection).value_type()
            }))
        ),*];
        static BALSA_EDITORS: &[$crate::collections::private::Editor] =
            &[$($collection.declare_editor()),*];
        $crate::collections::Collections::new(BALSA_LISTED).with_editors(BALSA_EDITORS)
    }};
}

/// What a module stores. [`collections!`](crate::collections!) creates it.
pub struct Collections {
    listed: &'static [Collection],
    /// Without feeds, a write need not look for those of its map.
    has_feeds: bool,
    deleting: &'static [&'static str],
    understands: &'static str,
    migrations: &'static [Migration],
    runner: Option<&'static dyn migration::Runner>,
    copies: &'static [MapCopy],
    copier: Option<&'static dyn copying::Copier>,
    editors: &'static [editor::Editor],
}

impl Collections {
    #[doc(hidden)]
    pub const fn new(listed: &'static [Collection]) -> Self {
        let (mut rest, mut has_feeds) = (listed, false);
        while let [collection, others @ ..] = rest {
            check(collection, listed);
            has_feeds |= matches!(collection.code, Code::Feed { .. });
            rest = others;
        }
        Self {
            listed,
            has_feeds,
            deleting: &[],
            understands: "",
            migrations: &[],
            runner: None,
            copies: &[],
            copier: None,
            editors: &[],
        }
    }

    /// Deletes the rows of these earlier collections, in steps, after all migrations.
    /// Those can still read them, for example to copy a map to one with other keys. If another
    /// version takes over before the first step, and does not name them, they stay.
    ///
    /// A version is refused if it would delete rows while a new map stays empty, and it has a
    /// `backfill` that `migrate` has not begun.
    pub const fn deleting(self, names: &'static [&'static str]) -> Self {
        let mut rest = names;
        while let [deleted, others @ ..] = rest {
            name::check(deleted);
            assert!(!is_reserved(deleted), "names that begin with `balsa.` are the SDK's own");
            let count = count(self.listed, deleted, true) + count(self.listed, deleted, false);
            assert!(count == 0, "a collection is both listed and to be deleted");
            rest = others;
        }
        Self { deleting: names, ..self }
    }

    /// Says that this version can take over from later ones, up to `version`: it works on what
    /// their `migrate` has made of the data, or its own converts that back, and it can do without
    /// the collections and fields that they have added. Until a `migrate` changes data, the `from`
    /// of each is the version that has converted the data. For their values of a newer version, see
    /// [`Map::newest_version`](crate::Map::newest_version) and
    /// [`Upgrade::NEWEST_VERSION`](crate::Upgrade::NEWEST_VERSION).
    pub const fn understands(self, version: &'static str) -> Self {
        Self { understands: version, ..self }
    }

    #[cfg(not(target_arch = "wasm32"))]
    pub(crate) fn has_jobs(&self) -> bool {
        self.listed.iter().any(|it| it.job)
    }

    /// The collection with this name that is not an item.
    fn get(&self, name: &[u8]) -> Option<&'static Collection> {
        self.listed.iter().find(|it| it.name.as_bytes() == name && !matches!(it.kind, Kind::Item))
    }

    /// Allows a write that does not update the indexes of its map, if it has none. A migration may
    /// have to replace values that the `IndexedMap` cannot decode; then they are built again.
    fn pass_indexes_by(&self, map: &Collection) -> Result<(), Status> {
        if map.indexes == 0 {
            return Ok(());
        }
        if !local::IS_MIGRATING.get() {
            return Err(mistake(map.name.as_bytes(), "has indexes: use its IndexedMap"));
        }
        let mut indexes =
            self.listed.iter().filter(|it| it.kind == Kind::Index && it.map == map.name);
        indexes.try_for_each(|index| building::begin_again(self, index.name))
    }
}

const fn check(collection: &Collection, listed: &[Collection]) {
    assert!(!is_reserved(collection.name), "names that begin with `balsa.` are the SDK's own");
    let (has_item, has_map) = collection.places();
    assert!(
        (!has_item || count(listed, collection.name, true) == 1)
            && (!has_map || count(listed, collection.name, false) == 1),
        "collections![..] has two collections with the same name"
    );
    assert!(
        collection.map.is_empty() || count(listed, collection.map, false) == 1,
        "collections![..] has an index or a feed, but not its map"
    );
    let (mut rest, mut indexes) = (listed, 0);
    while let [other, others @ ..] = rest {
        let is_index = matches!(other.kind, Kind::Index);
        indexes += (is_index && equal(other.map.as_bytes(), collection.name.as_bytes())) as usize;
        rest = others;
    }
    assert!(
        !has_map || indexes == collection.indexes,
        "collections![..] and the list in IndexedMap::new must both have all indexes of a map"
    );
}

/// How many collections use the item, or the map, with this name.
const fn count(mut listed: &[Collection], name: &str, is_item: bool) -> usize {
    let mut count = 0;
    while let [collection, others @ ..] = listed {
        let (has_item, has_map) = collection.places();
        let is_used = if is_item { has_item } else { has_map };
        count += (is_used && equal(collection.name.as_bytes(), name.as_bytes())) as usize;
        listed = others;
    }
    count
}

const fn is_reserved(name: &str) -> bool {
    match name.as_bytes().split_at_checked(abi::RESERVED.len()) {
        Some((start, _)) => equal(start, abi::RESERVED.as_bytes()),
        None => false,
    }
}

impl Declared for Collections {
    fn admit(&self, stored_key: &[u8], keeps_indexes: bool) -> Result<(), Status> {
        if local::IS_MIGRATING.get() {
            each_row::admit(stored_key)?;
        }
        let found = self.listed.iter().find(|collection| collection.has(stored_key));
        match found {
            Some(map) if !keeps_indexes => self.pass_indexes_by(map),
            Some(_) => Ok(()),
            None if stored_key.starts_with(abi::RESERVED.as_bytes()) => Ok(()),
            None => Err(unlisted(name::of(stored_key))),
        }
    }

    fn admit_removal(&self, map: &str) {
        let passed = self.get(map.as_bytes()).map(|map| self.pass_indexes_by(map));
        passed.transpose().unwrap_or_else(|error| give_up(&error));
    }

    fn writing(&self, ctx: &mut Context, stored_key: &[u8], value: Option<&[u8]>) {
        if let Some(copier) = self.copier {
            copier.writing(self, ctx, stored_key, value);
        }
    }

    fn written(&self, ctx: &mut Context, stored_key: &[u8], value: Option<&[u8]>) {
        if local::IS_MIGRATING.get() && !stored_key.starts_with(abi::RESERVED.as_bytes()) {
            local::HAS_CHANGED.set(true);
            each_row::note_write(stored_key);
        }
        if local::MIGRATION.get().is_some() {
            let is_timed =
                |it: &Collection| matches!(it.code, Code::Handler(_)) && it.has(stored_key);
            let is_plan = stored_key.starts_with(abi::RESERVED.as_bytes())
                || self.listed.iter().any(is_timed);
            local::note(if is_plan {
                local::Migration::Inspected
            } else {
                local::Migration::Converted
            });
        }
        if !self.has_feeds {
            return;
        }
        for feed in self.listed {
            if let Code::Feed { keep, record } = feed.code
                && let Some(key) = name::key_in(feed.map, stored_key)
            {
                record(ctx, feed.name, keep, key, value);
            }
        }
    }

    fn expect_index(&self, name: &str, is_write: bool) -> Result<Listing, Status> {
        self.get(name.as_bytes()).ok_or_else(|| unlisted(name.as_bytes()))?;
        building::expect_index(name, is_write)
    }

    fn admit_read(&self, stored_key: &[u8]) -> Result<(), Status> {
        self.copier.map_or(Ok(()), |copier| copier.admit_read(self, stored_key))
    }

    fn is_incomplete_copy(&self, name: &str) -> bool {
        self.copier.is_some_and(|copier| copier.is_incomplete(self, name))
    }

    fn note_difference(&self, ctx: &mut Context, index: &str) -> Result<(), Status> {
        building::note_difference(ctx, index)
    }

    fn arm(&self, ctx: &mut Context) -> Result<(), Status> {
        tasks::arm(self, ctx)
    }

    fn set_alarm(&self, ctx: &mut Context, time_ms: Option<u64>) {
        let set = match time_ms {
            Some(time_ms) => timer::set(ctx, abi::ALARM, time_ms, ctx.now_ms()),
            None => timer::cancel(ctx, abi::ALARM).map(drop),
        };
        set.and_then(|()| self.arm(ctx)).unwrap_or_else(|error| give_up(&error));
    }

    fn cancel_failed(&self, ctx: &mut Context, stored_key: &[u8]) -> bool {
        tasks::take_failed(ctx, stored_key).is_some()
    }
}

/// The declaration of this call, if it has the collection with this state key.
pub(crate) fn expect_listed(stored_key: &[u8]) -> Result<&'static dyn Declared, Status> {
    let declared = local::DECLARED.get().ok_or_else(|| unlisted(name::of(stored_key)))?;
    declared.admit(stored_key, true).map(|()| declared)
}

/// For functions that cannot return an error. `expect` would add kilobytes to a module.
#[cold]
fn give_up(error: &Status) -> ! {
    panic!("{}", error.message())
}

#[cold]
fn unlisted(name: &[u8]) -> Status {
    mistake(name, "is not in collections![..], which export! and a test's Host::with must get")
}

#[cold]
fn mistake(name: &[u8], what: &str) -> Status {
    Status::internal(format!("`{}` {what}", name.escape_ascii()))
}

impl fmt::Debug for Collections {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.listed).finish()
    }
}
