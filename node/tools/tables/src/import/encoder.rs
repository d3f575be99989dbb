//! From the cells of a row to its stored key and value.

use balsa_engine::inspect::rows::Version;
use balsa_engine::inspect::typed_keys::Part;
use balsa_protocol::limits::{STORED_KEY_BYTES_MAX, STORED_VALUE_BYTES_MAX};
use balsa_sdk::{AsKey, VERSION_FIELD};
use prost::Message;
use prost::encoding::{self, encode_varint};

use super::cells::Cells;
use super::plain::{self, Meaning};
use super::spelling::{self, is_not};
use super::{Flaw, Style, fields};
use crate::{Column, Layout, Row, Source, Table, Type};

/// How a row begins in `row.rs` of `kvstore-wasm`. The store fills in the version and both indexes.
const LASTING: [u8; 4] = [1, 0, 0, 0];
const EXPIRING: [u8; 4] = [2, 0, 0, 0];
/// For a batch's way into the log.
const EXPIRY_MARGIN_MS: u64 = 1000;

#[derive(Clone, Copy)]
pub(super) struct Encoder<'a> {
    pub(super) table: &'a Table,
    pub(super) style: &'a Style,
}

impl Encoder<'_> {
    pub(super) fn key(self, cells: &Cells, key: &mut Vec<u8>) -> Result<(), Flaw> {
        key.clone_from(&self.table.prefix);
        for (at, column) in self.table.key_columns().iter().enumerate() {
            let name = &column.name;
            // A field can repeat a named part of the key, and then has its name.
            let twin =
                || self.table.column(name.strip_prefix('_').filter(|_| column.alias.is_some())?);
            let at = if cells.has(at) { at } else { twin().unwrap_or(at) };
            if !cells.has(at) {
                return Err(Flaw::new(format!(
                    "the column {name} is missing; --column {name}=NAME takes it from another"
                )));
            }
            let cell = given(column, cells.get(at));
            let cell = cell.ok_or_else(|| Flaw::new("a key cannot be unset").in_column(name))?;
            self.cell(column, cell, key)?;
        }
        check_length("key", key, STORED_KEY_BYTES_MAX)
    }

    pub(super) fn value(self, cells: &Cells, value: &mut Vec<u8>) -> Result<(), Flaw> {
        value.clear();
        let stored = self.of_source(&Source::Stored, cells).filter(|(_, cell)| !cell.is_empty());
        match (stored, self.table.layout) {
            (_, Layout::Timers) => {}
            (Some((column, cell)), _) => {
                self.cell(column, cell, value)?;
                self.check_unedited(cells, value)?;
            }
            (None, Layout::Store) => self.entry(cells, value)?,
            (None, _) => self.message(cells, value)?,
        }
        if self.table.layout == Layout::Versions {
            *value =
                Version { since: 0, value: Some(std::mem::take(value).into()) }.encode_to_vec();
        }
        check_length("value", value, STORED_VALUE_BYTES_MAX)
    }

    /// Whether `cell` means the same as the one at this position in a decoded row.
    pub(super) fn is_same(self, at: usize, cell: Option<&str>, row: &Row) -> Result<bool, Flaw> {
        let (column, decoded) = (&self.table.columns[at], row.get(at));
        if cell == decoded || matches!(column.source, Source::Info | Source::Currency) {
            return Ok(cell == decoded);
        }
        match given(column, cell).and_then(|cell| Meaning::of(column, cell, self.style)) {
            Some(Ok(meaning)) => return Ok(meaning.is_in(row, at, column)),
            Some(Err(flaw)) if column.kind != Type::Json => {
                return Err(flaw.in_column(&column.name));
            }
            None if column.kind == Type::Decimal => return Ok(decoded.is_none()),
            _ => {}
        }
        let encoded = |style: &Style, cell| {
            let mut out = Vec::new();
            if let Some(cell) = given(column, cell) {
                Encoder { table: self.table, style }.cell(column, cell, &mut out)?;
            }
            Ok::<_, Flaw>(out)
        };
        Ok(encoded(self.style, cell)? == encoded(&Style::default(), decoded)?)
    }

    fn of_source<'c>(&self, source: &Source, cells: &'c Cells) -> Option<(&Column, &'c str)> {
        let at = self.table.columns.iter().rposition(|it| it.source == *source)?;
        let column = &self.table.columns[at];
        Some((column, given(column, cells.get(at))?))
    }

    fn message(self, cells: &Cells, value: &mut Vec<u8>) -> Result<(), Flaw> {
        if self.table.message.is_none() {
            return Err(Flaw::new("no .proto describes these values, so a row needs _stored"));
        }
        if self.table.collection.version > 0 {
            encoding::uint32::encode(VERSION_FIELD, &self.table.collection.version, value);
        }
        let mut oneofs = Vec::new();
        for (at, column) in self.table.columns.iter().enumerate().filter(|(_, it)| is_value(it)) {
            let Some(cell) = given(column, cells.get(at)) else { continue };
            if let Source::Field(field) = &column.source
                && let Some(oneof) = field.containing_oneof().filter(|it| it.fields().len() > 1)
            {
                if oneofs.contains(&oneof) {
                    let why = format!("another column of the oneof {} is set", oneof.name());
                    return Err(Flaw::new(why).in_column(&column.name));
                }
                oneofs.push(oneof);
            }
            if self.table.has_currency(at)
                && let Some((_, of)) = &column.plain
            {
                let money = plain::money(of, cell, cells.get(at + 1), self.style);
                let money = money.map_err(|flaw| flaw.in_column(&column.name))?;
                match &column.source {
                    Source::Field(field) => fields::delimited(field.number(), &money, value),
                    _ => value.extend(money),
                }
            } else {
                self.cell(column, cell, value)?;
            }
        }
        Ok(())
    }

    /// Of the built-in store.
    fn entry(self, cells: &Cells, value: &mut Vec<u8>) -> Result<(), Flaw> {
        let expires = self.of_source(&Source::Expires, cells);
        let as_time = self.table.columns.iter().position(|it| it.kind == Type::Time);
        if expires.is_none()
            && as_time.and_then(|at| cells.get(at)).is_some_and(|it| !it.is_empty())
        {
            return Err(
                Flaw::new("it is only for reading; expires_ms sets it").in_column("expires")
            );
        }
        value.extend(if expires.is_some() { EXPIRING } else { LASTING });
        let mut parts = expires.into_iter().chain(self.of_source(&Source::Value, cells));
        parts.try_for_each(|(column, cell)| self.cell(column, cell, value))
    }

    /// `_stored` wins over the other cells, so a change of those would be lost.
    fn check_unedited(self, cells: &Cells, stored: &[u8]) -> Result<(), Flaw> {
        let is_cell = |it: &Column| is_value(it) || it.source == Source::Currency;
        let values = || self.table.columns.iter().enumerate().filter(|(_, it)| is_cell(it));
        // The export could not decode it.
        if values().all(|(at, _)| cells.get(at).is_none()) {
            return Ok(());
        }
        let mut row = Row::default();
        self.table.decode_value(stored, &mut row);
        for (at, column) in values() {
            if cells.has(at) && !self.is_same(at, cells.get(at), &row)? {
                let why = "the cells lack a part of this row, which is in _stored; to change it, \
                           unset _stored, and give each cell that the row should keep";
                return Err(Flaw::new(why).in_column(&column.name));
            }
        }
        Ok(())
    }

    /// Appends what a cell adds to the key or the value.
    fn cell(self, column: &Column, cell: &str, out: &mut Vec<u8>) -> Result<(), Flaw> {
        let added = match (&column.source, &self.table.message) {
            (Source::Key(part), _) => self.part(*part, column.kind, cell, out),
            (Source::Field(field), _) => fields::field(field, column.kind, cell, self.style, out),
            (Source::Value, Some(message)) => fields::whole(message, cell, self.style, out),
            (Source::Value | Source::Stored, _) => self.bytes(cell).map(|it| out.extend(it)),
            (Source::Expires, _) => {
                spelling::integer(cell, self.style).map(|it| encode_varint(it, out))
            }
            (Source::Changed(_) | Source::Currency | Source::Info, _) => Ok(()),
        };
        added.map_err(|flaw| flaw.in_column(&column.name))
    }

    fn part(self, part: Part, kind: Type, cell: &str, key: &mut Vec<u8>) -> Result<(), Flaw> {
        match part {
            Part::Text => AsKey::<String>::write(&plain::in_key(kind, cell, self.style)?, key),
            Part::Bytes if kind == Type::Uuid => AsKey::<Vec<u8>>::write(&plain::uuid(cell)?, key),
            // An export from before the part had this type has its number.
            Part::Number { .. }
                if kind == Type::Uuid && cell.bytes().all(|it| it.is_ascii_digit()) =>
            {
                key.extend(spelling::integer::<u128>(cell, self.style)?.to_be_bytes());
            }
            _ if kind == Type::Uuid => key.extend(plain::uuid(cell)?),
            Part::Number { length, is_signed } => {
                let name = || format!("{}{}", if is_signed { 'i' } else { 'u' }, 8 * length);
                let written = part.write(&spelling::plain_digits(cell, self.style)?, key);
                written.ok_or_else(|| spelling::no_integer(cell, &name()))?;
            }
            Part::Bool => key.push(spelling::flag(cell)?.into()),
            Part::Bytes => AsKey::<Vec<u8>>::write(&self.bytes(cell)?, key),
            Part::Array(length) => {
                let bytes = Some(self.bytes(cell)?).filter(|it| it.len() == length);
                key.extend(bytes.ok_or_else(|| is_not(cell, format_args!("{length} bytes")))?);
            }
            Part::Other => key.extend(self.bytes(cell)?),
        }
        Ok(())
    }

    /// The built-in store also takes text, as `balsa put` does.
    fn bytes(self, cell: &str) -> Result<Vec<u8>, Flaw> {
        let is_text = self.table.layout == Layout::Store && !cell.starts_with("\\x");
        if is_text { Ok(cell.into()) } else { spelling::bytes(cell) }
    }
}

/// The built-in store takes such a row for a removal, which would hit a key that was renewed.
pub(super) fn has_expired(table: &Table, value: &[u8], now_ms: u64) -> bool {
    let rest = value.strip_prefix(&EXPIRING).filter(|_| table.layout == Layout::Store);
    let expires_ms = rest.and_then(|mut rest| encoding::decode_varint(&mut rest).ok());
    expires_ms.is_some_and(|it| (1..=now_ms + EXPIRY_MARGIN_MS).contains(&it))
}

pub(super) fn is_value(column: &Column) -> bool {
    matches!(column.source, Source::Field(_) | Source::Value)
}

/// Some programs quote all cells. Only text and bytes can be empty.
fn given<'c>(column: &Column, cell: Option<&'c str>) -> Option<&'c str> {
    let is_blank = |cell: &str| cell.chars().all(char::is_whitespace);
    cell.filter(|cell| matches!(column.kind, Type::Text | Type::Bytes) || !is_blank(cell))
}

fn check_length(what: &str, bytes: &[u8], max: usize) -> Result<(), Flaw> {
    if bytes.len() > max {
        return Err(Flaw::new(format!("the {what} has {} bytes; the limit is {max}", bytes.len())));
    }
    Ok(())
}
