//! The changes that have woken a `Watch`.
//!
//! A batch wakes a watch for each of its keys, so each passes over the others' rows undecoded.

use balsa_sdk::View;
use balsa_sdk::prost::Message;

use super::{EVENTS, PAGE_BYTES};
use crate::{Event, usage};

/// The changes of keys with `prefix` after a log index, which the history must have. `None` if all
/// changes since are more than a page, as is each one that has several rows.
pub(super) fn changes(ctx: &View, after: u64, prefix: &[u8]) -> Option<Vec<(u64, Event)>> {
    let mut changes = Vec::new();
    if after == ctx.index() {
        return Some(changes);
    }
    let page = ctx.scan(&EVENTS.range_after(after).page_bytes(PAGE_BYTES));
    if page.has_more() {
        return None;
    }
    for (key, row) in &page {
        let event = first_field(row)?;
        // No key is empty, so it is never left out.
        if has_prefix(first_field(event)?, prefix) {
            changes.push((usage::word(key, 0), Event::decode(page.slice(event)).ok()?));
        }
    }
    Some(changes)
}

/// The bytes in the first field of a message, if they are less than 2 MiB.
#[inline(always)]
fn first_field(message: &[u8]) -> Option<&[u8]> {
    let bits = |byte: &u8| usize::from(byte & 0x7f);
    match message {
        [_, low @ ..0x80, rest @ ..] => rest.get(..bits(low)),
        [_, low, high @ ..0x80, rest @ ..] => rest.get(..bits(low) | bits(high) << 7),
        [_, low, middle, high @ ..0x80, rest @ ..] => {
            rest.get(..bits(low) | bits(middle) << 7 | bits(high) << 14)
        }
        _ => None,
    }
}

/// Compares from the end, since most keys begin alike.
fn has_prefix(key: &[u8], prefix: &[u8]) -> bool {
    key.len() >= prefix.len() && (0..prefix.len()).rev().all(|at| key[at] == prefix[at])
}
