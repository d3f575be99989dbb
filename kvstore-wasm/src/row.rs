//! Encoding of version, indexes and value.
//!
//! A row consists of a byte for the layout (1), three varints (`version`, `create_index`, and
//! `mod_index - create_index`), and the value. For a key that was put once, at index one million,
//! this adds six bytes to the value. Layout 2, for keys with a time to live, has a fourth varint:
//! when that ends. Rows can change to a new layout as they are put.

use balsa_sdk::prost::encoding::{decode_varint, encode_varint};
use balsa_sdk::{Bytes, Context, Status, View};

use crate::KeyValue;

const LAYOUT: u8 = 1;
const EXPIRING_LAYOUT: u8 = 2;
/// The layout, and four varints of ten bytes.
const HEADER_BYTES_MAX: usize = 41;

/// A row without its value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) version: u64,
    pub(crate) create_index: u64,
    pub(crate) mod_index: u64,
    /// The log time at which the key is deleted; 0: never.
    pub(crate) expires_ms: u64,
}

impl Header {
    /// The header of a key that does not exist.
    pub(crate) const ABSENT: Self =
        Self { version: 0, create_index: 0, mod_index: 0, expires_ms: 0 };

    /// The header after the next put, at `index`.
    pub(crate) fn next(self, index: u64, expires_ms: u64) -> Self {
        let create_index = if self.version == 0 { index } else { self.create_index };
        Self { version: self.version + 1, create_index, mod_index: index, expires_ms }
    }

    /// Whether its time to live has ended. Then the key counts as absent.
    pub(crate) fn has_ended(self, ctx: &View) -> bool {
        self.expires_ms > 0 && self.expires_ms <= ctx.now_ms()
    }

    /// Decodes a header, and advances `bytes` to the value.
    fn decode(bytes: &mut &[u8]) -> Option<Self> {
        let (&layout, rest) = bytes.split_first()?;
        *bytes = rest;
        if !matches!(layout, LAYOUT | EXPIRING_LAYOUT) {
            return None;
        }
        let version = decode_varint(bytes).ok()?;
        let create_index = decode_varint(bytes).ok()?;
        let mod_index = create_index.checked_add(decode_varint(bytes).ok()?)?;
        let expires_ms = if layout == LAYOUT { 0 } else { decode_varint(bytes).ok()? };
        Some(Self { version, create_index, mod_index, expires_ms })
    }

    fn encode(self, row: &mut Vec<u8>) {
        row.push(if self.expires_ms == 0 { LAYOUT } else { EXPIRING_LAYOUT });
        encode_varint(self.version, row);
        encode_varint(self.create_index, row);
        encode_varint(self.mod_index - self.create_index, row);
        if self.expires_ms > 0 {
            encode_varint(self.expires_ms, row);
        }
    }
}

/// Reads the header under a state key, without the value; [`Header::ABSENT`] if there is none.
pub(crate) fn header(ctx: &View, key: &[u8]) -> Result<Header, Status> {
    match ctx.get_head(key, HEADER_BYTES_MAX) {
        Some(row) => Header::decode(&mut row.as_slice()).ok_or_else(broken),
        None => Ok(Header::ABSENT),
    }
}

/// Reads header and value under a state key.
pub(crate) fn get(ctx: &View, key: &[u8]) -> Result<Option<(Header, Bytes)>, Status> {
    let Some(row) = ctx.get(key) else { return Ok(None) };
    let (header, value) = decode(&row)?;
    Ok(Some((header, row.slice_ref(value))))
}

/// Reads the value under a state key, unless it has more than `max` bytes. Also returns how many
/// bytes the key and its row have at least; 0 if there is none.
pub(crate) fn short_value(
    ctx: &View,
    key: &[u8],
    max: usize,
) -> Result<(Option<Bytes>, usize), Status> {
    let Some(row) = ctx.get_head(key, HEADER_BYTES_MAX + max + 1) else { return Ok((None, 0)) };
    let row = Bytes::from(row);
    let (_, value) = decode(&row)?;
    Ok(((value.len() <= max).then(|| row.slice_ref(value)), key.len() + row.len()))
}

/// How many bytes a state key and its row have at most.
pub(crate) fn bytes_max(key: &[u8], value: &[u8]) -> usize {
    key.len() + HEADER_BYTES_MAX + value.len()
}

/// Stores a row under a state key.
pub(crate) fn put(ctx: &mut Context, key: &[u8], header: Header, value: &[u8]) {
    let mut row = Vec::with_capacity(HEADER_BYTES_MAX + value.len());
    header.encode(&mut row);
    row.extend_from_slice(value);
    ctx.put(key, &row);
}

pub(crate) fn decode(row: &[u8]) -> Result<(Header, &[u8]), Status> {
    let mut rest = row;
    let header = Header::decode(&mut rest).ok_or_else(broken)?;
    Ok((header, rest))
}

pub(crate) fn key_value(key: Bytes, header: Header, value: Bytes) -> KeyValue {
    let Header { version, create_index, mod_index, .. } = header;
    KeyValue { key, value, version, create_index, mod_index }
}

/// Only this module writes rows, so a newer version wrote this one, or there is a bug.
#[cold]
fn broken() -> Status {
    Status::data_loss("a stored row has a layout that this version of the module does not know")
}
