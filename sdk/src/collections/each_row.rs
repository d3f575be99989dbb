//! A migration of one row in each step.
//!
//! The host runs such steps one after the other, until their entry of the log has used its share
//! of fuel. So no step is too large, unless a single row needs more than a command may use.

use std::fmt::Debug;
use std::mem::transmute;

use prost::bytes::Bytes;

use super::mistake;
use crate::context::Context;
use crate::key::Key;
use crate::map::Map;
use crate::status::Status;
use crate::value::Value;
use crate::{local, name};

pub(super) type Convert<K, V> = fn(&mut Context, K, V) -> Result<(), Status>;

/// A map with any types.
#[doc(hidden)]
pub trait AnyMap: Debug + Sync {
    fn map_name(&self) -> &'static str;
}

/// A [`Map`] or an [`IndexedMap`](crate::IndexedMap).
#[doc(hidden)]
pub trait MapOf<K, V>: AnyMap {}

impl<K, V> AnyMap for Map<K, V> {
    fn map_name(&self) -> &'static str {
        self.name()
    }
}

impl<K, V> MapOf<K, V> for Map<K, V> {}

/// A map and a function without their types, because all migrations are in one list.
#[derive(Debug, Clone, Copy)]
pub(super) struct EachRow {
    map: &'static dyn AnyMap,
    convert: fn(),
    step: fn(&Self, &mut Context, Bytes) -> Result<Bytes, Status>,
}

#[allow(unsafe_code)]
impl EachRow {
    pub(super) const fn new<K: Key, V: Value>(
        map: &'static impl MapOf<K, V>,
        convert: Convert<K, V>,
    ) -> Self {
        Self {
            map,
            // SAFETY: it is only called in the next field, with its own type.
            convert: unsafe { transmute::<Convert<K, V>, fn()>(convert) },
            step: |this, ctx, token| {
                // SAFETY: that is the type which it had.
                let convert = unsafe { transmute::<fn(), Convert<K, V>>(this.convert) };
                convert_next(ctx, this.map(), convert, &token)
            },
        }
    }

    pub(super) fn map(&self) -> &'static str {
        self.map.map_name()
    }

    pub(super) fn step(&self, ctx: &mut Context, token: Bytes) -> Result<Bytes, Status> {
        (self.step)(self, ctx, token)
    }
}

fn convert_next<K: Key, V: Value>(
    ctx: &mut Context,
    map: &'static str,
    convert: Convert<K, V>,
    token: &[u8],
) -> Result<Bytes, Status> {
    let map = Map::<K, V>::new(map);
    let page = map.range(ctx, ..).page(ctx, 1, token)?;
    for (key, value) in page.entries {
        local::CONVERTED_ROW.set(map.stored_key(&key));
        let converted = convert(ctx, key, value);
        let row = local::CONVERTED_ROW.take();
        converted.map_err(|error| name::located(error, &row))?;
    }
    Ok(page.next)
}

/// Fails for a write to a row that the running migration would then convert again.
#[cold]
pub(super) fn admit(stored_key: &[u8]) -> Result<(), Status> {
    let is_ahead = local::CONVERTED_ROW.with_borrow(|row| {
        !row.is_empty() && name::of(row) == name::of(stored_key) && stored_key > &row[..]
    });
    if is_ahead {
        let why = "would get a later row, which the migration would convert again: copy the rows \
                   to a new map";
        return Err(mistake(name::of(stored_key), why));
    }
    Ok(())
}
