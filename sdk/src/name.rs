//! State keys of items and maps.
//!
//! An [`Item`](crate::Item) is stored under its name and a byte 0. An entry of a
//! [`Map`](crate::Map) is stored under the map's name, a byte 1, and the entry's
//! [key](crate::Key). Names contain neither byte, so these keys never collide. For raw keys in the
//! same module, use a first byte that names cannot contain, such as `/`.

use crate::scan::Range;
use crate::status::{Code, Status};
use crate::{Level, imports, local};

/// Follows the name of an item.
pub(crate) const ITEM: u8 = 0;
/// Follows the name of a map.
pub(crate) const MAP: u8 = 1;

/// The host leaves 64 bytes beside a client's key of 64 KiB. A name with its byte takes up to half.
pub(crate) const NAME_BYTES_MAX: usize = 31;
/// The start of a key identifies it.
const SHOWN_KEY_BYTES: usize = 256;

/// Panics if the name is invalid. In a constant, this is a compile error.
pub(crate) const fn check(name: &str) {
    let bytes = name.as_bytes();
    assert!(
        !bytes.is_empty() && bytes.len() <= NAME_BYTES_MAX,
        "an item's or map's name has 1 to 31 bytes"
    );
    let mut i = 0;
    while i < bytes.len() {
        assert!(
            bytes[i].is_ascii_alphanumeric() || matches!(bytes[i], b'_' | b'-' | b'.'),
            "an item's or map's name is made of ASCII letters, digits, `_`, `-` and `.`"
        );
        i += 1;
    }
}

/// The key of an item.
pub(crate) fn item_key(name: &str) -> Vec<u8> {
    named(name, ITEM, 0)
}

/// The prefix of a map's keys, with capacity for most keys.
pub(crate) fn map_prefix(name: &str) -> Vec<u8> {
    named(name, MAP, 64)
}

/// All keys of a map.
#[inline(never)]
pub(crate) fn map_range(name: &str) -> Range {
    Range::between(named(name, MAP, 0), named(name, MAP + 1, 0))
}

/// The name at the start of a state key.
pub(crate) fn of(stored_key: &[u8]) -> &[u8] {
    &stored_key[..stored_key.iter().position(|byte| *byte <= MAP).unwrap_or(stored_key.len())]
}

/// The key of an entry, if the state key is one of this map.
pub(crate) fn key_in<'a>(map: &str, stored_key: &'a [u8]) -> Option<&'a [u8]> {
    stored_key.strip_prefix(map.as_bytes())?.strip_prefix(&[MAP])
}

/// `starts_with`, but by words for a usual name. In wasm, `memcmp` spends fuel on each byte.
#[inline]
pub(crate) fn begins(stored_key: &[u8], name: &str) -> bool {
    /// For slices of one length, from `N` to twice that.
    fn same<const N: usize>(a: &[u8], b: &[u8]) -> bool {
        a.first_chunk::<N>() == b.first_chunk::<N>() && a.last_chunk::<N>() == b.last_chunk::<N>()
    }

    let name = name.as_bytes();
    let Some(start) = stored_key.get(..name.len()) else { return false };
    match name.len() {
        4..8 => same::<4>(start, name),
        8..=16 => same::<8>(start, name),
        _ => start == name,
    }
}

/// What follows `start` in a state key, if it begins with that.
#[inline]
pub(crate) fn after<'a>(stored_key: &'a [u8], start: &[u8]) -> Option<&'a [u8]> {
    let (own, rest) = stored_key.split_at_checked(start.len())?;
    (common_len(own, start) == start.len()).then_some(rest)
}

/// The length of the common prefix. The C library would compare byte by byte.
pub(crate) fn common_len(one: &[u8], other: &[u8]) -> usize {
    let words = one.as_chunks().0.iter().zip(other.as_chunks().0);
    let equal = words.take_while(|(a, b)| u64::from_le_bytes(**a) == u64::from_le_bytes(**b));
    let start = size_of::<u64>() * equal.count();
    start + one[start..].iter().zip(&other[start..]).take_while(|(a, b)| a == b).count()
}

fn named(name: &str, end: u8, room: usize) -> Vec<u8> {
    let mut key = Vec::with_capacity(name.len() + 1 + room);
    key.extend_from_slice(name.as_bytes());
    key.push(end);
    key
}

/// Adds the item or the map to the message of a status. The key of an entry may be another user's,
/// so it goes to the log. Only the errors of a migration have it, which no caller gets.
#[cold]
#[inline(never)]
pub(crate) fn located(status: Status, stored_key: &[u8]) -> Status {
    let end = of(stored_key).len();
    let name = stored_key[..end].escape_ascii();
    if stored_key.get(end) != Some(&MAP) {
        return status.at(&format!("item `{name}`"));
    }
    let key = &stored_key[end + 1..];
    let key = key[..key.len().min(SHOWN_KEY_BYTES)].escape_ascii();
    let place = format!("map `{name}`, key `{key}`");
    if local::IS_MIGRATING.get() {
        return status.at(&place);
    }
    // Any caller can cause these, as often as it likes.
    let is_callers = matches!(status.code(), Code::AlreadyExists | Code::ResourceExhausted);
    let level = if is_callers { Level::Debug } else { Level::Warn };
    imports::log(level, &format!("{place}: {}", status.message()));
    status.at(&format!("map `{name}`"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_byte_of_a_name_is_compared() {
        for len in 1..=NAME_BYTES_MAX {
            let name = &"abcdefghijklmnopqrstuvwxyz01234"[..len];
            let key = map_prefix(name);
            assert!(begins(&key, name));
            assert!(!begins(&key[..len - 1], name));
            for at in 0..len {
                let mut other = key.clone();
                other[at] = b'_';
                assert!(!begins(&other, name), "byte {at} of {name}");
            }
        }
    }
}
