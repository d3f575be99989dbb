//! Ranges of maps, indexes and timers.

use std::cell::RefCell;
use std::ops::Bound;

use balsa_sdk::Entries;
use balsa_sdk::dynamic::Scope;

use super::written::{Since, note};
use crate::call::{reading, writing};
use crate::declared::{self, Declared, Kind};
use crate::js::engine::Arguments;
use crate::js::{Js, Name, Result, range_error, type_error};
use crate::keys::{IndexKey, RawKey};
use crate::values::Stored;

// Of `Shape`.
const PAIRS: u32 = 0;
const KEYS: u32 = 1;

/// It must be read in the scope of its collection.
type Elements = Box<dyn Iterator<Item = Result>>;

thread_local! {
    /// The iterators of this call, each with the id of its collection. Numbers are not used again.
    static OPEN: RefCell<Vec<Option<(usize, Elements)>>> = const { RefCell::new(Vec::new()) };
    /// The properties of a `Selection`.
    static NAMES: &'static [Name; 8] = balsa_sdk::dynamic::leak(
        ["prefix", "start", "gte", "gt", "lte", "lt", "reverse", "limit"].map(Name::new));
}

/// Puts the names into the snapshot.
pub(super) fn intern_names() {
    NAMES.with(|_| ());
}

/// The entries of a `Selection` in the map or index that is in scope.
pub(super) fn select(of: &Declared, selection: &Js) -> Result<Entries<RawKey, Stored>> {
    let (view, get) = (&reading()?, |name| selection.property(name));
    let [prefix, start, gte, gt, lte, lt, reverse, limit] = NAMES.with(|names| *names);
    let bound = |included, excluded| match (get(included)?.defined(), get(excluded)?.defined()) {
        (None, None) => Ok(Bound::Unbounded),
        (Some(key), None) => of.key.encode(key).map(Bound::Included),
        (None, Some(key)) => of.key.encode(key).map(Bound::Excluded),
        _ => Err(type_error("a range has at most one of gt and gte, and one of lt and lte")),
    };
    let (prefix, start) = (get(prefix)?, get(start)?);
    let mut entries = if prefix.defined().or(start.defined()).is_some() {
        let prefix = of.key.encode_prefix(&prefix, &start)?;
        match &of.kind {
            Kind::Map(map, _) => map.prefix(view, &prefix),
            _ => of.index().ok_or_else(|| of.unfit())?.prefix(view, &prefix),
        }
    } else {
        let (low, high) = (bound(gte, gt)?, bound(lte, lt)?);
        let own = |bound: Bound<RawKey>| bound.map(|key| IndexKey(key.0));
        match &of.kind {
            Kind::Map(map, _) => map.range(view, (low, high)),
            _ => of.index().ok_or_else(|| of.unfit())?.range(view, (own(low), own(high))),
        }
    };
    if get(reverse)?.is_truthy() {
        entries = entries.reverse();
    }
    if let Some(limit) = get(limit)?.defined() {
        entries = entries.limit(count(limit)?);
    }
    Ok(entries)
}

fn count(limit: &Js) -> Result<usize> {
    let limit = limit.to_bound().map_err(|thrown| thrown.at("the limit"))?;
    Ok(limit.try_into().unwrap_or(usize::MAX))
}

fn element(of: &'static Declared, shape: u32, key: &RawKey, value: Js) -> Result {
    match shape {
        PAIRS => Js::pair(of.map().key.decode(key)?, value),
        KEYS => of.map().key.decode(key),
        _ => Ok(value),
    }
}

/// `since` is set for a loop, whose body can write.
fn elements(
    of: &'static Declared,
    selection: &Js,
    shape: u32,
    since: Option<Since>,
) -> Result<Elements> {
    let is_outdated = move |key: &RawKey| since.is_some_and(|it| it.has_write(of.map(), key));
    let anew = move |key: &RawKey| read_again(of, shape, key).transpose();
    if let Kind::Timers(timers) = &of.kind {
        let limit = selection.optional("limit", count)?.unwrap_or(usize::MAX);
        let entries = timers.entries(&*reading()?).take(limit);
        return Ok(Box::new(entries.filter_map(move |entry| match entry {
            Ok((key, _)) if is_outdated(&key) => anew(&key),
            Ok((key, time_ms)) => Some(element(of, shape, &key, Js::time(Some(time_ms)))),
            Err(status) => Some(Err(status.into())),
        })));
    }
    let entries = select(of, selection)?;
    if shape == KEYS {
        return Ok(Box::new(entries.keys().filter_map(move |key| match key {
            Ok(key) if is_outdated(&key) => anew(&key),
            Ok(key) => Some(of.map().key.decode(&key)),
            Err(status) => Some(Err(status.into())),
        })));
    }
    Ok(Box::new(entries.filter_map(move |entry| match entry {
        Ok((key, _)) if is_outdated(&key) => anew(&key),
        Ok((key, stored)) => Some(stored.value().and_then(|it| element(of, shape, &key, it))),
        Err(status) => Some(Err(status.into())),
    })))
}

/// What a loop gets in place of an entry that it has written: nothing if that is gone.
fn read_again(of: &'static Declared, shape: u32, key: &RawKey) -> Result<Option<Js>> {
    let view = &reading()?;
    let is_there = match (&of.kind, &of.map().kind) {
        (Kind::Map(map, _), _) => {
            return map.get(view, key)?.map(|it| element(of, shape, key, it.value()?)).transpose();
        }
        (_, Kind::Map(map, _)) => map.contains(view, key),
        (_, Kind::Timers(timers)) => timers.get(view, key)?.is_some(),
        _ => return Err(of.unfit()),
    };
    if !is_there {
        return Ok(None);
    }
    // It may have left the range, or have moved ahead of the loop and come a second time.
    Err(type_error(&format!(
        "a loop over `{}` has reached an entry that was set since it began; take \
         `.keys().toArray()` first, and get each entry in the loop",
        of.name
    )))
}

pub(super) fn list([id, selection, shape, _]: &Arguments) -> Result {
    let (of, _scope) = declared::enter(id)?;
    Js::array(elements(of, selection, shape.to_u32()?, None)?)
}

pub(super) fn open([id, selection, shape, _]: &Arguments) -> Result {
    let (of, _scope) = declared::enter(id)?;
    let elements = elements(of, selection, shape.to_u32()?, Some(Since::now()))?;
    OPEN.with_borrow_mut(|open| {
        open.push(Some((of.id, elements)));
        Ok((open.len() - 1).into())
    })
}

/// Removes an iterator, so that nothing is borrowed while JavaScript runs.
fn unlist(at: usize) -> Result<Option<(usize, Elements)>> {
    reading()?;
    Ok(OPEN.with_borrow_mut(|open| open.get_mut(at)?.take()))
}

pub(super) fn next([iterator, ..]: &Arguments) -> Result {
    let at = iterator.to_u32()? as usize;
    let Some((id, mut elements)) = unlist(at)? else { return Ok(Js::UNDEFINED) };
    let _scope = Scope::of(id);
    let Some(next) = elements.next() else { return Ok(Js::UNDEFINED) };
    OPEN.with_borrow_mut(|open| open[at] = Some((id, elements)));
    next
}

pub(super) fn close([iterator, ..]: &Arguments) -> Result {
    unlist(iterator.to_u32()? as usize).map(|_| Js::UNDEFINED)
}

pub(super) fn page([id, selection, entries, token]: &Arguments) -> Result {
    let (view, (of, _scope)) = (&reading()?, declared::enter(id)?);
    let token = token.defined().map_or(Ok(Vec::new()), Js::to_bytes)?;
    // An empty page without a token would say that there are no entries.
    let entries @ 1.. = count(entries)? else {
        return Err(range_error("a page has at least one entry"));
    };
    let page = select(of, selection)?.page(view, entries, &token)?;
    let entries = page.entries.into_iter().map(|(key, it)| element(of, PAIRS, &key, it.value()?));
    Js::object([("entries", Js::array(entries)?), ("next", Js::bytes(&page.next)?)])
}

pub(super) fn is_ready([id, ..]: &Arguments) -> Result {
    let (view, of) = (&reading()?, declared::find(id)?);
    Ok(of.index().ok_or_else(|| of.unfit())?.is_ready(view).into())
}

pub(super) fn take([id, limit, ..]: &Arguments) -> Result {
    let (ctx, of, limit) = (&mut writing()?, declared::find(id)?, count(limit)?);
    let Kind::Timers(timers) = &of.kind else { return Err(of.unfit()) };
    // Decoded first, so that an error removes nothing.
    let taken = Js::array(elements(of, &Js::object([("limit", limit.into())])?, PAIRS, None)?)?;
    for (key, _) in timers.take(ctx, limit)? {
        note(of, key);
    }
    Ok(taken)
}
