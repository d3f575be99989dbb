//! Removes the fields from an encoded message that are not wanted, and that would decode.
//!
//! Whatever is in doubt stays, so the message's decoder still finds each error. A type of prost has
//! no list of its fields. So when the sieve first meets a field, it gives the decoder a few small
//! values for it. Those that are accepted tell a number from a text, bytes or a message.

use prost::Message;
use prost::bytes::{Buf, Bytes};
use prost::encoding::encode_varint;

use crate::outlined::{self, is_ascii, short_varint};

/// Learning a type costs as much as decoding a few rows, so the first rows stay whole.
const WHOLE_ROWS: u32 = 3;
/// A field's key is its number and three bits of wire type. A row with a number from 1024 on stays
/// whole. So does one with a [version](crate::VERSION_FIELD), which counts only at the start.
const KEYS: u32 = 1024 << 3;
/// Limits the tables for a message that contains itself.
const TABLES_MAX: usize = 32;

const VARINT: u32 = 0;
const FIXED_64: u32 = 1;
const DELIMITED: u32 = 2;
const FIXED_32: u32 = 5;

/// Text and bytes accept this. As a message or a packed list, it is cut off.
const NOT_ASCII: &[u8] = "ä".as_bytes();
/// A field with the reserved number 19001. Its five bytes are no list of numbers of a fixed size.
const UNKNOWN_FIELD: &[u8] = &[0xc8, 0xa3, 0x09, 0x80, 0x01];

/// What the decoder accepts after a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Unknown,
    Wanted,
    /// Only the decoder can tell.
    Other,
    /// The field has another wire type.
    Refused,
    Varint,
    /// A number of so many bytes.
    Fixed(u8),
    Bytes,
    Text,
    /// With the position of its table.
    Message(u8),
}

/// The kinds of a message's fields, by key.
type Table = Vec<Kind>;

/// What has been learnt about one type of message.
#[derive(Debug)]
pub struct Sieve {
    /// The first one is for the message itself, and the others for messages in it.
    tables: Vec<Table>,
    whole_rows_left: u32,
    /// Encodes a message whose wanted fields have one of their [samples](super::Sample).
    sample: fn(bool) -> Vec<u8>,
    decodes: fn(Bytes) -> bool,
}

impl Sieve {
    #[doc(hidden)]
    pub const fn new<M: Message + Default>(sample: fn(bool) -> Vec<u8>) -> Self {
        let decodes = |encoded: Bytes| outlined::decode::<M>(encoded).is_ok();
        Self { tables: Vec::new(), whole_rows_left: WHOLE_ROWS, sample, decodes }
    }

    /// Shortens a row. Its wanted fields keep their values, and it decodes only if it did before.
    pub(super) fn narrow(&mut self, row: &mut Bytes) {
        if self.tables.is_empty() && !self.begin() {
            return;
        }

        // Adjacent fields need no copy.
        let mut last_run = 0..0;
        let mut earlier_runs = Vec::new();
        let mut rest = self.pass(0, row);
        while !rest.is_empty() {
            let Some(later) = self.keep_first(rest) else { return };
            let start = row.len() - rest.len();
            if last_run.is_empty() {
                last_run.start = start;
            } else if last_run.end != start {
                earlier_runs.extend_from_slice(&row[last_run.clone()]);
                last_run.start = start;
            }
            last_run.end = row.len() - later.len();
            rest = self.pass(0, later);
        }

        if earlier_runs.is_empty() {
            row.truncate(last_run.end);
            row.advance(last_run.start);
        } else {
            earlier_runs.extend_from_slice(&row[last_run]);
            *row = earlier_runs.into();
        }
    }

    /// Returns what follows a field that stays. `None` if the row must stay whole, because the
    /// decoder may not agree where this field ends.
    fn keep_first<'a>(&mut self, fields: &'a [u8]) -> Option<&'a [u8]> {
        let (key, _, later) = split_field(fields)?;
        if !matches!(self.kind(0, key), Kind::Wanted | Kind::Other) {
            self.learn(0, &mut Vec::new(), &fields[..fields.len() - later.len()]);
        }
        (!matches!(self.kind(0, key), Kind::Unknown | Kind::Refused)).then_some(later)
    }

    fn kind(&self, table: u8, key: u32) -> Kind {
        self.tables[usize::from(table)].get(key as usize).copied().unwrap_or(Kind::Unknown)
    }

    #[inline(never)]
    fn set_kind(&mut self, table: u8, key: u32, kind: Kind) {
        let kinds = &mut self.tables[usize::from(table)];
        kinds.resize(kinds.len().max(key as usize + 1), Kind::Unknown);
        kinds[key as usize] = kind;
    }

    /// Passes the fields that can be removed. Returns the rest, from the first one that stays.
    fn pass<'a>(&self, table: u8, mut rest: &'a [u8]) -> &'a [u8] {
        let kinds = &self.tables[usize::from(table)];
        while let Some(later) = self.pass_first(kinds, rest) {
            rest = later;
        }
        rest
    }

    #[inline(always)]
    fn pass_first<'a>(&self, kinds: &[Kind], fields: &'a [u8]) -> Option<&'a [u8]> {
        let (key, rest) = split_u32(fields)?;
        match *kinds.get(key as usize)? {
            Kind::Varint => rest.get(varint_len(rest)?..),
            Kind::Fixed(len) => rest.get(len.into()..),
            Kind::Bytes => split_delimited(rest).map(|(_, later)| later),
            Kind::Text => {
                let (text, later) = split_delimited(rest)?;
                (is_ascii(text) || is_utf8(text)).then_some(later)
            }
            Kind::Message(table) => {
                let (content, later) = split_delimited(rest)?;
                self.pass(table, content).is_empty().then_some(later)
            }
            Kind::Unknown | Kind::Wanted | Kind::Other | Kind::Refused => None,
        }
    }

    /// Counts a row. After the first ones, it marks the wanted fields and returns true.
    #[cold]
    fn begin(&mut self) -> bool {
        if self.whole_rows_left > 0 {
            self.whole_rows_left -= 1;
            return false;
        }

        self.tables.push(Table::new());
        let samples = [(self.sample)(false), (self.sample)(true)].concat();
        let mut rest = &samples[..];
        while let Some((key, _, later)) = split_field(rest) {
            // With each wire type, since a list can be packed or not.
            for key in (key & !7..=key | 7).filter(|key| *key < KEYS) {
                self.set_kind(0, key, Kind::Wanted);
            }
            rest = later;
        }

        // Wanted fields behind a group were not seen.
        if !rest.is_empty() {
            self.tables.clear();
            self.whole_rows_left = u32::MAX;
        }
        rest.is_empty()
    }

    /// Finds the kinds of these fields. `path` has the keys of the messages around them.
    #[cold]
    fn learn(&mut self, table: u8, path: &mut Vec<u32>, mut fields: &[u8]) {
        while let Some((key, content, later)) = split_field(fields) {
            path.push(key);
            if key < KEYS && self.kind(table, key) == Kind::Unknown {
                let kind = self.find_kind(path, key & 7);
                self.set_kind(table, key, kind);
            }
            if let Kind::Message(inner) = self.kind(table, key) {
                self.learn(inner, path, content);
            }
            path.pop();
            fields = later;
        }
    }

    fn find_kind(&mut self, path: &[u32], wire_type: u32) -> Kind {
        let accepts = |content: &[u8]| (self.decodes)(message_with(path, content).into());
        match wire_type {
            // Not 0: prost's maps ignore the wire type, and would take that for a length.
            VARINT if accepts(&[1]) => Kind::Varint,
            FIXED_32 if accepts(&[0; 4]) => Kind::Fixed(4),
            FIXED_64 if accepts(&[0; 8]) => Kind::Fixed(8),
            DELIMITED if accepts(NOT_ASCII) => match accepts(&[0xff]) {
                true => Kind::Bytes,
                false => Kind::Text,
            },
            // A packed list of varints accepts a zero, but no field has that key.
            DELIMITED
                if self.tables.len() < TABLES_MAX && accepts(UNKNOWN_FIELD) && !accepts(&[0]) =>
            {
                self.tables.push(Table::new());
                Kind::Message(self.tables.len() as u8 - 1)
            }
            DELIMITED => Kind::Other,
            _ => Kind::Refused,
        }
    }
}

/// Encodes a message that has only the field at the end of `path`.
#[inline(never)]
fn message_with(path: &[u32], content: &[u8]) -> Vec<u8> {
    let mut inner = content.to_vec();
    for key in path.iter().rev() {
        let mut outer = Vec::with_capacity(inner.len() + 4);
        encode_varint((*key).into(), &mut outer);
        if key & 7 == DELIMITED {
            encode_varint(inner.len() as u64, &mut outer);
        }
        outer.extend_from_slice(&inner);
        inner = outer;
    }
    inner
}

/// The key and the content of the first field, and the later fields. `None` at the end, and for a
/// field that is damaged or a group.
#[inline(never)]
fn split_field(fields: &[u8]) -> Option<(u32, &[u8], &[u8])> {
    let (key, rest) = split_u32(fields)?;
    let (content, later) = match key & 7 {
        VARINT => rest.split_at_checked(varint_len(rest)?)?,
        FIXED_32 => rest.split_at_checked(4)?,
        FIXED_64 => rest.split_at_checked(8)?,
        DELIMITED => split_delimited(rest)?,
        _ => return None,
    };
    Some((key, content, later))
}

/// Reads a length, and so many bytes.
#[inline(always)]
fn split_delimited(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (len, rest) = split_u32(bytes)?;
    rest.split_at_checked(len as usize)
}

/// Reads a varint of up to three bytes, which is enough for the length of any stored value.
#[inline(always)]
fn split_u32(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let bits = |byte: u8| u32::from(byte & 0x7f);
    match *bytes {
        [only @ ..0x80, ref rest @ ..] => Some((only.into(), rest)),
        [low, high @ ..0x80, ref rest @ ..] => Some((bits(low) | bits(high) << 7, rest)),
        [low, middle, high @ ..0x80, ref rest @ ..] => {
            Some((bits(low) | bits(middle) << 7 | bits(high) << 14, rest))
        }
        _ => None,
    }
}

#[inline(never)]
fn is_utf8(text: &[u8]) -> bool {
    str::from_utf8(text).is_ok()
}

/// The length of the varint at the start, if it fits 64 bits.
#[inline(always)]
fn varint_len(bytes: &[u8]) -> Option<usize> {
    if let Some((_, len)) = short_varint(bytes) {
        return Some(len);
    }
    let last = bytes.iter().position(|byte| *byte < 0x80)?;
    (last < 9 || last == 9 && bytes[last] < 2).then_some(last.wrapping_add(1))
}
