//! Keeps one map a copy of another while the module serves, so that a later version can switch.
//!
//! One rule holds at all times: the copy has exactly the rows of the source's entries that its
//! [`cursor`] has passed. The copy's row in [`WORK`] has that cursor. The phase `Sweep` deletes
//! what an earlier attempt has left, and `Fill` moves the cursor. Without that row, the copy is
//! complete.
//!
//! Another version may have changed the source alone, or may have had another function. So each
//! activation of other code begins anew. The host undoes that if its review has found that both
//! versions copy all entries alike. New settings or limits run no activation in the module.

use std::mem::transmute;
use std::{fmt, ptr};

use prost::bytes::Bytes;

use super::activation::RECORD;
use super::building::{self, WORK};
use super::editor::Rows;
use super::{Collection, Collections, Migration, audit, cursor, incomplete, mistake};
use crate::abi::{self, Kind, Phase, Work};
use crate::context::{Context, View};
use crate::item::check_size;
use crate::key::Key;
use crate::local::Guard;
use crate::map::{AnyMap, IndexedMap, Map, MapOf, read_key};
use crate::service::equal;
use crate::status::Status;
use crate::value::Value;
use crate::{alarm, imports, local, name};

/// A key without the prefix of its map, and a value as it is stored.
pub(crate) type Row = (Vec<u8>, Vec<u8>);
/// Returns the rows of the copy for a state key of the source, and its stored value.
pub(crate) type RowsOf = fn(&MapCopy, &[u8], Bytes) -> Result<Vec<Row>, Status>;
type Convert<K, V, L, W> = fn(&K, &V) -> Vec<(L, W)>;

/// Changes the keys of a map, or splits a map, while the module serves. That takes two versions.
///
/// The first one lists the copy. Its methods use only the old map. The SDK copies the existing
/// entries in the background, and applies each write to both maps. The second version
/// [switches](Migration::switch_to) to the new map, once `balsa status` no longer shows the copy.
/// Until then, a call that reads the new map or its indexes fails with FAILED_PRECONDITION.
///
/// ```
/// use balsa_sdk::collections::{Collections, MapCopy, Migration};
/// use balsa_sdk::testing::Host;
/// use balsa_sdk::{Map, collections};
///
/// const STOCK: Map<String, u64> = Map::new("stock");
/// const BY_SHOP: Map<(u32, String), u64> = Map::new("stock-by-shop");
/// static COPYING: Collections = collections![STOCK, BY_SHOP]
///     .copying(&[MapCopy::new(&STOCK, &BY_SHOP, |name, n| vec![((0, name.clone()), *n)])]);
/// static SWITCHED: Collections = collections![BY_SHOP]
///     .migrations(&[Migration::switch_to("by-shop", &BY_SHOP)])
///     .deleting(&["stock"]);
///
/// let mut host = Host::with(&COPYING);
/// host.change(|ctx| STOCK.insert(ctx, "tea", &7)).unwrap();
/// host.activate("0.3.0", &SWITCHED, |_, _| Ok(())).unwrap();
/// assert_eq!(host.read(|ctx| BY_SHOP.get(ctx, &(0, "tea"))), Ok(Some(7)));
/// ```
#[derive(Clone, Copy)]
pub struct MapCopy {
    from: Listed,
    to: Listed,
    source: &'static dyn AnyMap,
    target: &'static dyn AnyMap,
    writer: &'static dyn Rows,
    /// Without its types, because all copies are in one list.
    convert: fn(),
    pub(crate) rows_of: RowsOf,
    #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
    pub(crate) owner: usize,
}

/// What the declaration must say about a map.
#[derive(Clone, Copy)]
pub(super) struct Listed {
    pub(super) name: &'static str,
    indexes: usize,
}

/// A [`Map`] or an [`IndexedMap`]. A constant cannot call a trait's methods to learn its name.
///
/// # Safety
/// `Self` is `IndexedMap<K, V>` if `IS_INDEXED`, and otherwise `Map<K, V>`.
#[doc(hidden)]
#[allow(unsafe_code)]
pub unsafe trait Copyable<K, V>: MapOf<K, V> + Rows {
    const IS_INDEXED: bool;
}

// SAFETY: it is a `Map`.
#[allow(unsafe_code)]
unsafe impl<K: Key, V: Value> Copyable<K, V> for Map<K, V> {
    const IS_INDEXED: bool = false;
}

// SAFETY: it is an `IndexedMap`.
#[allow(unsafe_code)]
unsafe impl<K: Key, V: Value> Copyable<K, V> for IndexedMap<K, V> {
    const IS_INDEXED: bool = true;
}

impl Listed {
    #[allow(unsafe_code)]
    pub(super) const fn of<K: Key + 'static, V: Value + 'static, M: Copyable<K, V>>(
        map: &M,
    ) -> Self {
        let map = ptr::from_ref(map);
        // SAFETY: `Copyable` promises these types.
        let Collection { name, indexes, .. } = unsafe {
            match M::IS_INDEXED {
                true => (*map.cast::<IndexedMap<K, V>>()).declare(("", "")),
                false => (*map.cast::<Map<K, V>>()).declare(("", "")),
            }
        };
        Self { name, indexes }
    }

    const fn is_named(&self, name: &str) -> bool {
        equal(self.name.as_bytes(), name.as_bytes())
    }

    const fn is_in(&self, mut listed: &[Collection]) -> bool {
        while let [collection, others @ ..] = listed {
            if matches!(collection.kind, Kind::Map) && self.is_named(collection.name) {
                return collection.indexes == self.indexes;
            }
            listed = others;
        }
        false
    }
}

impl MapCopy {
    /// Makes `to` a copy of `from`. Each can be a [`Map`] or an [`IndexedMap`]. `rows` returns the
    /// entries of `to` for one entry of `from`: none, one or several.
    ///
    /// No two entries may be copied to the same key. A command that would cause that fails with
    /// ALREADY_EXISTS. If existing entries do, the copy waits, and `balsa status` names one.
    #[allow(unsafe_code)]
    pub const fn new<K, V, L, W>(
        from: &'static impl Copyable<K, V>,
        to: &'static impl Copyable<L, W>,
        rows: fn(&K, &V) -> Vec<(L, W)>,
    ) -> Self
    where
        K: Key + 'static,
        V: Value + 'static,
        L: Key + 'static,
        W: Value + 'static,
    {
        Self {
            from: Listed::of(from),
            to: Listed::of(to),
            source: from,
            target: to,
            writer: to,
            // SAFETY: it is only called in the next field, with its own type.
            convert: unsafe { transmute::<Convert<K, V, L, W>, fn()>(rows) },
            rows_of: |this, stored_key, stored| {
                // SAFETY: that is the type which it had.
                let convert = unsafe { transmute::<fn(), Convert<K, V, L, W>>(this.convert) };
                this.convert_with(convert, stored_key, stored)
            },
            #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
            owner: 0,
        }
    }

    fn convert_with<K: Key, V: Value, L: Key, W: Value>(
        &self,
        convert: Convert<K, V, L, W>,
        stored_key: &[u8],
        stored: Bytes,
    ) -> Result<Vec<Row>, Status> {
        let key = read_key(stored_key, self.from.name.len() + 1)?;
        let value = Map::<K, V>::of(self.source).decode(stored)?;

        let target = Map::<L, W>::of(self.target);
        let row = |(key, value): (L, W)| {
            let mut bytes = Vec::new();
            key.write(&mut bytes);
            (bytes, target.encode(&value))
        };
        Ok(convert(&key, &value).into_iter().map(row).collect())
    }

    /// The names of the source and of the copy.
    pub(super) fn names(&self) -> (&'static str, &'static str) {
        (self.from.name, self.to.name)
    }

    /// The rows of the copy for an entry of the source, which may be absent.
    fn rows(&self, stored_key: &[u8], stored: Option<Bytes>) -> Result<Vec<Row>, Status> {
        #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
        let _scope = crate::dynamic::Scope::of(self.owner);
        stored.map_or(Ok(Vec::new()), |stored| (self.rows_of)(self, stored_key, stored))
    }

    fn stored_key(&self, key: &[u8]) -> Vec<u8> {
        [&name::map_prefix(self.to.name), key].concat()
    }

    /// Replaces the rows of one entry of the source.
    #[cfg_attr(not(all(feature = "dynamic", target_arch = "wasm32")), allow(unused_variables))]
    fn replace(
        &self,
        all: &Collections,
        ctx: &mut Context,
        old: Vec<Row>,
        new: Vec<Row>,
    ) -> Result<(), Status> {
        #[cfg(all(feature = "dynamic", target_arch = "wasm32"))]
        let _scope = all.get(self.to.name.as_bytes()).map(|it| crate::dynamic::Scope::of(it.owner));
        let mut write = || {
            old.iter().try_for_each(|(key, _)| self.writer.write(ctx, key, None))?;
            new.iter().try_for_each(|(key, value)| self.add(ctx, key, value))
        };

        local::IS_COPYING.set(true);
        let written = write();
        local::IS_COPYING.set(false);
        written
    }

    fn add(&self, ctx: &mut Context, key: &[u8], value: &[u8]) -> Result<(), Status> {
        let stored_key = self.stored_key(key);
        check_size(&stored_key, value)?;
        if ctx.get_head(&stored_key, 0).is_some() {
            let why = format!("another entry of `{}` is copied to this key", self.from.name);
            return Err(name::located(Status::already_exists(why), &stored_key));
        }
        self.writer.write(ctx, key, Some(value.to_vec().into()))
    }

    /// Applies a write of the source to the copy, before the old value is lost.
    fn follow(
        &self,
        all: &Collections,
        ctx: &mut Context,
        stored_key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), Status> {
        if !has_reached(WORK.get(ctx, self.to.name)?.as_ref(), stored_key) {
            return Ok(());
        }

        let old = self.rows(stored_key, ctx.get(stored_key))?;
        let new = self.rows(stored_key, value.map(|value| value.to_vec().into()))?;
        if old == new { Ok(()) } else { self.replace(all, ctx, old, new) }
    }

    /// The names of the copy's indexes.
    fn indexes(&self, all: &Collections) -> impl Iterator<Item = &'static str> + use<> {
        let to = self.to.name;
        all.listed.iter().filter(move |it| it.kind == Kind::Index && it.map == to).map(|it| it.name)
    }

    /// Begins anew, unless there is nothing to delete or to copy.
    #[cold]
    fn begin(&self, all: &Collections, ctx: &mut Context) -> Result<(), Status> {
        let Self { from: Listed { name: from, .. }, to: Listed { name: to, .. }, .. } = *self;
        if has_rows(ctx, to) && !WORK.contains(ctx, &mark_of(to)) {
            return Err(Status::failed_precondition(format!(
                "`{to}` has rows of its own, which the copy of `{from}` would delete: copy to a \
                 map with a new name"
            )));
        }
        WORK.insert(ctx, &mark_of(to), &Work { time_ms: alarm::NEVER, ..Work::default() })?;

        // The sweep empties these indexes too. So they need no build, for which writes would wait.
        for index in self.indexes(all) {
            WORK.remove(ctx, index);
            WORK.remove(ctx, &building::check_of(index));
        }
        let phase = if self.indexes(all).chain([to]).any(|name| has_rows(ctx, name)) {
            Phase::Sweep
        } else if has_rows(ctx, from) {
            Phase::Fill
        } else {
            return Ok(());
        };
        building::go_on(ctx, to, Work { can_resume: true, ..building::first_step(phase) })
    }

    /// Deletes some rows of the indexes, or then of the copy. It decodes none, since an earlier
    /// attempt may have had other types. It needs no end, since nothing adds rows meanwhile.
    fn sweep(&self, all: &Collections, ctx: &mut Context, mut work: Work) -> Result<(), Status> {
        let last = work.after.clone();
        let is_done = |it: &&str| !last.is_empty() && it.as_bytes() != name::of(&last);
        for part in self.indexes(all).chain([self.to.name]).skip_while(is_done) {
            let page = cursor::next_page(ctx, name::map_range(part).keys_only(), &work);
            if let Some(key) = page.last_key() {
                page.iter().for_each(|(key, _)| _ = imports::delete(key));
                work.after = page.slice(key);
                work.rows += if part == self.to.name { page.len() as u64 } else { 0 };
                return building::go_on(ctx, self.to.name, work);
            }
            work.after.clear();
        }
        building::begin(ctx, self.to.name, Phase::Fill)
    }

    /// Copies the next entries of the source.
    fn fill(&self, all: &Collections, ctx: &mut Context, mut work: Work) -> Result<(), Status> {
        let page = cursor::next_page(ctx, name::map_range(self.from.name), &work);
        for (key, stored) in &page {
            let rows = self.rows(key, Some(page.slice(stored)));
            let copied = rows.and_then(|rows| self.replace(all, ctx, Vec::new(), rows));
            copied.map_err(|error| name::located(error, key))?;
        }

        match cursor::advance(ctx, name::map_range(self.from.name), &page, &mut work) {
            true => building::go_on(ctx, self.to.name, work),
            false => building::finish(ctx, self.to.name),
        }
    }

    /// Fails unless the copy has exactly the rows of the entries that its cursor has passed.
    #[cold]
    fn audit(&self, view: &View) -> Result<(), Status> {
        let Self { from: Listed { name: from, .. }, to: Listed { name: to, .. }, .. } = *self;
        let work = WORK.get(view, to)?;
        // The check of one version also runs on the states of others, which keep no copy.
        let is_kept = is_copy(&RECORD.get_or_default(view)?.collections, to);
        if !is_kept || work.as_ref().is_some_and(|work| work.phase() == Phase::Sweep) {
            return Ok(());
        }

        let mut expected = 0;
        audit::each_row(view, name::map_range(from), &mut |entry, stored| {
            let stored = has_reached(work.as_ref(), entry).then(|| stored.to_vec().into());
            for (key, value) in self.rows(entry, stored)? {
                if view.get(&self.stored_key(&key)).is_none_or(|found| found != value) {
                    let entry = entry[from.len() + 1..].escape_ascii();
                    let why = format!("the copy `{to}` differs from the entry `{entry}`");
                    return Err(Status::data_loss(why));
                }
                expected += 1;
            }
            Ok(())
        })?;

        let found: usize = view.pages(name::map_range(to).keys_only()).map(|it| it.len()).sum();
        if found != expected {
            let why = format!("the copy `{to}` has {found} rows, but `{from}` gives {expected}");
            return Err(Status::data_loss(why));
        }
        Ok(())
    }
}

/// Whether an entry of the source has its rows in the copy, which has this work left.
fn has_reached(work: Option<&Work>, stored_key: &[u8]) -> bool {
    work.is_none_or(|work| work.phase() == Phase::Fill && cursor::has_passed(work, stored_key))
}

fn has_rows(view: &View, map: &str) -> bool {
    building::has_rows(view, name::map_range(map))
}

pub(super) fn is_copy(collections: &[abi::Collection], map: &str) -> bool {
    collections.iter().any(|it| it.name == map && !it.copy_of.is_empty())
}

/// The key in [`WORK`] of a row that says: the rows of this map are only copies, and may be
/// outdated. It has no time and no phase, so earlier SDKs and hosts leave it alone.
pub(super) fn mark_of(map: &str) -> String {
    [map, abi::COPY].concat()
}

/// Fails unless `map` is a complete copy. `known` is what the previous version has recorded.
#[cold]
pub(super) fn expect_complete(
    view: &View,
    map: &str,
    known: &[abi::Collection],
) -> Result<(), String> {
    if !is_copy(known, map) {
        return Err(format!(
            "needs a copy to `{map}`, which the active version does not make: activate the version \
             with the copy, and wait for its end"
        ));
    }
    if WORK.contains(view, map) {
        return Err(format!(
            "needs the copy to `{map}`, which has not finished; see `balsa status`"
        ));
    }
    Ok(())
}

/// Through a trait, a module without copies contains none of their code.
pub(super) trait Copier: Sync {
    /// Begins all copies anew, in place of other work on their maps, and notes them in `declared`.
    fn begin(
        &self,
        all: &Collections,
        ctx: &mut Context,
        declared: &mut [abi::Collection],
    ) -> Result<(), Status>;
    /// Before each put and delete. If the copy cannot follow, the whole call fails.
    fn writing(&self, all: &Collections, ctx: &mut Context, key: &[u8], value: Option<&[u8]>);
    /// Has the following reads of this call go through [`admit_read`](Self::admit_read).
    fn guard(&self, guard: Guard);
    /// Fails the whole call if this state key is one of an incomplete copy, or of its indexes.
    fn admit_read(&self, all: &Collections, key: &[u8]) -> Result<(), Status>;
    /// Whether this is the name of an incomplete copy, or of one of its indexes.
    fn is_incomplete(&self, all: &Collections, name: &str) -> bool;
    /// Does one step of a copy, and plans the next one.
    fn step(
        &self,
        all: &Collections,
        ctx: &mut Context,
        copy: &MapCopy,
        work: Work,
    ) -> Result<(), Status>;
    /// Compares all copies with their sources.
    fn audit(&self, all: &Collections, view: &View) -> Result<(), Status>;
}

struct AllCopies;

impl Copier for AllCopies {
    #[cold]
    fn begin(
        &self,
        all: &Collections,
        ctx: &mut Context,
        declared: &mut [abi::Collection],
    ) -> Result<(), Status> {
        for map in declared.iter_mut().filter(|it| it.kind() == Kind::Map) {
            let Some(copy) = all.copy_to(&map.name) else { continue };
            // It may have got a rewrite of the values that are now swept.
            WORK.remove(ctx, &map.name);
            copy.begin(all, ctx)?;
            map.copy_of = copy.from.name.into();
            map.newest = map.version;
        }
        Ok(())
    }

    fn writing(&self, all: &Collections, ctx: &mut Context, key: &[u8], value: Option<&[u8]>) {
        if local::IS_COPYING.get() {
            return;
        }

        let followed = all.copies.iter().try_for_each(|copy| {
            if name::key_in(copy.to.name, key).is_some() {
                let why = format!("is a copy of `{}`: write to that map", copy.from.name);
                return Err(mistake(copy.to.name.as_bytes(), &why));
            }
            match name::key_in(copy.from.name, key) {
                Some(_) if !local::has_unread() => copy.follow(all, ctx, key, value),
                _ => Ok(()),
            }
        });
        if let Err(error) = followed {
            local::UNREAD.set(Some(error));
        }
    }

    fn guard(&self, guard: Guard) {
        local::GUARD.set(guard);
    }

    fn admit_read(&self, all: &Collections, key: &[u8]) -> Result<(), Status> {
        incomplete::find(all, key).map_or(Ok(()), |copy| Err(incomplete::reject(copy)))
    }

    fn is_incomplete(&self, all: &Collections, name: &str) -> bool {
        incomplete::find(all, name.as_bytes()).is_some()
    }

    #[cold]
    fn step(
        &self,
        all: &Collections,
        ctx: &mut Context,
        copy: &MapCopy,
        work: Work,
    ) -> Result<(), Status> {
        match work.phase() {
            Phase::Sweep => copy.sweep(all, ctx, work),
            _ => copy.fill(all, ctx, work),
        }
    }

    #[cold]
    fn audit(&self, all: &Collections, view: &View) -> Result<(), Status> {
        all.copies.iter().try_for_each(|copy| copy.audit(view))
    }
}

impl Collections {
    /// Lists the [`MapCopy`]s of this version. To split a map, list one for each new map.
    ///
    /// It is a compile error if one of their maps is not listed, or if a new map has two sources,
    /// is a source itself, or has a feed.
    pub const fn copying(self, copies: &'static [MapCopy]) -> Self {
        assert!(self.copies.is_empty(), "list all copies in one `.copying(..)`");
        let mut rest = copies;
        while let [copy, others @ ..] = rest {
            check(copy, copies, self.listed);
            rest = others;
        }
        check_switches(copies, self.migrations);
        Self { copies, copier: if copies.is_empty() { None } else { Some(&AllCopies) }, ..self }
    }

    /// The copy that fills this map.
    pub(super) const fn copy_to(&self, map: &str) -> Option<&'static MapCopy> {
        find(self.copies, map)
    }

    /// The map of which a collection is a copy. Otherwise empty.
    pub(super) const fn source_of(&self, collection: &Collection) -> &'static str {
        match self.copy_to(collection.name) {
            Some(copy) if matches!(collection.kind, Kind::Map) => copy.from.name,
            _ => "",
        }
    }

    /// Fails if this version would use the rows of a copy without a switch: they may be incomplete
    /// or outdated. `known` is what the previous version has recorded.
    #[cold]
    pub(super) fn expect_no_stray_copy(
        &self,
        ctx: &mut Context,
        known: &[abi::Collection],
    ) -> Result<(), Status> {
        for (mark, _) in building::all_work(ctx)? {
            let Some(map) = mark.strip_suffix(abi::COPY) else { continue };
            if self.copy_to(map).is_some() || self.migrations.iter().any(|it| it.switches_to == map)
            {
                continue;
            }

            let has_rows = has_rows(ctx, map);
            if self.get(map.as_bytes()).is_some() && (has_rows || is_copy(known, map)) {
                return Err(Status::failed_precondition(format!(
                    "`{map}` is a copy, which may be incomplete: keep copying to it, or add a \
                     migration that switches to it"
                )));
            }
            if !has_rows {
                WORK.remove(ctx, &mark);
            }
        }
        Ok(())
    }
}

const fn find<'a>(mut copies: &'a [MapCopy], map: &str) -> Option<&'a MapCopy> {
    while let [copy, others @ ..] = copies {
        if copy.to.is_named(map) {
            return Some(copy);
        }
        copies = others;
    }
    None
}

const fn check(copy: &MapCopy, mut copies: &[MapCopy], mut listed: &[Collection]) {
    assert!(
        copy.from.is_in(listed) && copy.to.is_in(listed),
        "both maps of a copy must be among the module's collections"
    );

    let mut sources = 0;
    while let [other, others @ ..] = copies {
        assert!(!copy.to.is_named(other.from.name), "a copy cannot be the source of a copy");
        sources += copy.to.is_named(other.to.name) as usize;
        copies = others;
    }
    assert!(sources == 1, "two copies go to the same map");

    while let [collection, others @ ..] = listed {
        let is_feed = matches!(collection.kind, Kind::Feed) && copy.to.is_named(collection.map);
        assert!(!is_feed, "a copy cannot have a feed: add it in the version that switches");
        listed = others;
    }
}

pub(super) const fn check_switches(copies: &[MapCopy], mut migrations: &[Migration]) {
    while let [migration, others @ ..] = migrations {
        assert!(
            find(copies, migration.switches_to).is_none(),
            "a version cannot both copy to a map and switch to it: release the copy first"
        );
        migrations = others;
    }
}

impl fmt::Debug for MapCopy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MapCopy({} to {})", self.from.name, self.to.name)
    }
}
