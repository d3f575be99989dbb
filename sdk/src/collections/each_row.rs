//! A migration that converts a map row by row.
//!
//! The host says how many rows a step may convert. If such a batch fails, the host goes on with
//! single rows. So no step is too large, unless a single row needs more than a command may use.
//!
//! Calls of the module wait for all rows, so the work for each row is kept small.

use std::mem::transmute;

use prost::bytes::Bytes;

use super::mistake;
use crate::context::Context;
use crate::key::Key;
pub(crate) use crate::map::{AnyMap, MapOf};
use crate::map::{Map, read_key};
use crate::service::with_frame;
use crate::status::Status;
use crate::value::Value;
use crate::{abi, local, name};

/// Fits the memory with which a module starts. Nodes do not reuse an instance that has grown.
const PAGE_BYTES: usize = 16 * 1024;

pub(super) type Convert<K, V> = fn(&mut Context, K, V) -> Result<(), Status>;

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
                let map = Map::<K, V>::of(this.map);
                convert_batch(ctx, map.name(), token, &|ctx, stored_key, stored| {
                    let located = |error| name::located(error, stored_key);
                    let key = read_key(stored_key, map.name().len() + 1)?;
                    let value = map.decode(stored).map_err(located)?;
                    with_frame(convert)(ctx, key, value).map_err(located)
                })
            },
        }
    }

    pub(super) fn map(&self) -> &'static str {
        self.map.map_name()
    }

    pub(super) fn step(&self, ctx: &mut Context, token: Bytes) -> Result<Bytes, Status> {
        let next = (self.step)(self, ctx, token);
        local::CONVERTED_ROW.take();
        next
    }
}

/// Takes the state key of a row, and its stored value.
type ConvertStored<'a> = &'a dyn Fn(&mut Context, &[u8], Bytes) -> Result<(), Status>;

/// Converts the rows after `token`, as many as the host has asked for. Returns the next token.
fn convert_batch(
    ctx: &mut Context,
    map: &str,
    mut token: Bytes,
    convert: ConvertStored<'_>,
) -> Result<Bytes, Status> {
    let prefix = name::map_prefix(map);
    let mut rows_left = local::BATCH_ROWS.get() as usize;
    let mut reads_ahead = true;
    while rows_left > 0 {
        let page_rows = if reads_ahead { rows_left } else { 1 };
        let mut range = name::map_range(map).page_bytes(PAGE_BYTES).limit(page_rows);
        if !token.is_empty() {
            range = range.behind(&[&prefix[..], &token].concat());
        }
        let page = ctx.scan(&range);

        let mut rows = page.iter();
        let mut last_key = &prefix[..];
        for (stored_key, stored) in rows.by_ref() {
            local::CONVERTED_ROW.with_borrow_mut(|row| stored_key.clone_into(row));
            convert(ctx, stored_key, page.slice(stored))?;
            last_key = stored_key;
            rows_left -= 1;

            // The rest of the page is stale. More pages would probably be wasted, too.
            if local::HAS_WRITTEN_AHEAD.take() {
                reads_ahead = false;
                break;
            }
        }

        if rows.len() == 0 && !page.has_more() {
            return Ok(Bytes::new());
        }
        token = Bytes::copy_from_slice(&last_key[prefix.len()..]);
    }
    Ok(token)
}

/// Notes the size of the batch, if the input of `balsa_backfill` has one.
pub(super) fn note_batch(input: &[u8]) {
    if let Some(rows) = input.strip_prefix(abi::SMALL_STEP).and_then(|rest| rest.try_into().ok()) {
        local::BATCH_ROWS.set(u32::from_le_bytes(rows).max(1));
    }
}

/// Notes a put or a delete, which may change a row that the batch has read already.
pub(super) fn note_write(stored_key: &[u8]) {
    if is_ahead(stored_key) {
        local::HAS_WRITTEN_AHEAD.set(true);
    }
}

/// Fails for a write to a row that the running migration would then convert again.
#[cold]
pub(super) fn admit(stored_key: &[u8]) -> Result<(), Status> {
    if is_ahead(stored_key) {
        let why = "would get a later row, which the migration would convert again: copy the rows \
                   to a new map";
        return Err(mistake(name::of(stored_key), why));
    }
    Ok(())
}

/// Whether this key is in the map that is being converted, after the present row.
#[inline(never)]
fn is_ahead(stored_key: &[u8]) -> bool {
    local::CONVERTED_ROW.with_borrow(|row| {
        let common = name::common_len(row, stored_key);
        stored_key.get(common) > row.get(common) && row[..common].contains(&name::MAP)
    })
}
