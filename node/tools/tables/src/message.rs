//! From an encoded message to cells.
//!
//! It writes straight from the bytes, by a plan that is made once for a table. Unlike a
//! `DynamicMessage`, that builds no tree for each row, and sees what the cells leave out.

pub(crate) mod plain;
mod plan;
mod scalar;
mod well_known;
mod wire;

use std::borrow::Cow;
use std::collections::BTreeMap;

use prost::encoding::WireType;
use prost_reflect::Kind;

use self::plan::{Count, Field, Form, Of, Shape, Spelling};
pub(crate) use self::plan::{Decoder, type_of, type_of_whole};
use self::scalar::Place;
use self::wire::{Entry, Payload};
use crate::{Problem, Row};

/// Of nested messages, as in the decoder of modules.
const DEPTH_MAX: usize = 100;
/// Deeper ones may have more levels than a parser of JSON reads.
const READABLE_DEPTH_MAX: usize = 30;
/// Of the cells of a row. With their defaults, empty messages grow a thousandfold.
const BYTES_MAX: usize = 64 * 1024 * 1024;

type Written<T = ()> = Result<T, Problem>;

impl Decoder {
    /// Appends the cells of a value, or none if it fails.
    pub(crate) fn push_cells(&self, value: &[u8], row: &mut Row) -> Written {
        let mut writer = Writer { shapes: &self.shapes, row, depth: 0 };
        let shape = &self.shapes[0];
        if self.is_whole {
            match self.spellings[0] {
                Spelling::Plain(of) => plain::push_message(writer.row, of, Some(value)),
                _ => writer.cell(|writer| writer.message(shape, value, Place::Cell)),
            }
            return Ok(());
        }
        let entries = writer.entries(shape, value)?;
        for ((field, entries), spelling) in wire::by_field(shape, &entries).zip(&self.spellings) {
            let last = wire::last(entries).bytes;
            match *spelling {
                Spelling::Plain(of) => {
                    let bytes = (!entries.is_empty()).then(|| merged(entries));
                    plain::push_message(writer.row, of, bytes.as_deref());
                }
                _ if entries.is_empty() && field.count == Count::Optional => {
                    writer.row.push_unset()
                }
                // No UUID is empty.
                Spelling::Uuid if last.is_empty() && field.count == Count::One => {
                    writer.row.push_unset();
                }
                Spelling::Uuid => {
                    let is_text = matches!(field.of, Of::Scalar(Kind::String));
                    writer.cell(|writer| plain::push_uuid(writer.row, last, is_text));
                }
                Spelling::Usual => writer.cell(|writer| writer.field(field, entries, Place::Cell)),
            }
        }
        Ok(())
    }
}

/// A message that occurs several times is one.
fn merged<'a>(entries: &[Entry<'a>]) -> Cow<'a, [u8]> {
    match entries {
        [one] => one.payload.bytes.into(),
        _ => entries.iter().flat_map(|it| it.payload.bytes).copied().collect(),
    }
}

struct Writer<'a> {
    shapes: &'a [Shape],
    row: &'a mut Row,
    depth: usize,
}

impl Writer<'_> {
    fn cell(&mut self, write: impl FnOnce(&mut Self) -> Written) {
        let start = self.row.text.len();
        self.depth = 0;
        match write(self) {
            Ok(()) => self.row.end_cell(start),
            Err(problem) => {
                self.row.text.truncate(start);
                self.row.push_unset();
                self.row.note(problem);
            }
        }
    }

    fn entries<'b>(&mut self, shape: &Shape, bytes: &'b [u8]) -> Written<Vec<Entry<'b>>> {
        let on_unknown = || self.row.note(Problem::UnknownFields);
        wire::entries(shape, bytes, on_unknown).ok_or(Problem::Malformed)
    }

    fn field(&mut self, field: &Field, entries: &[Entry<'_>], place: Place) -> Written {
        match (field.count, &field.of) {
            (Count::List, _) => self.list(field, entries),
            (Count::Map, Of::Message(entry)) => self.map(&self.shapes[*entry], entries),
            (_, Of::Message(shape)) => self.message(&self.shapes[*shape], &merged(entries), place),
            _ => self.value(field, wire::last(entries), place),
        }
    }

    fn value(&mut self, field: &Field, payload: Payload<'_>, place: Place) -> Written {
        if self.row.text.len() > BYTES_MAX {
            return Err(Problem::NoForm);
        }
        match &field.of {
            Of::Scalar(kind) => scalar::push(&mut self.row.text, kind, payload, place),
            Of::Message(shape) => self.message(&self.shapes[*shape], payload.bytes, place),
        }
    }

    fn list(&mut self, field: &Field, entries: &[Entry<'_>]) -> Written {
        self.row.text.push('[');
        let mut element = |payload: Payload<'_>| {
            self.value(field, payload, Place::Json).map(|()| self.row.text.push(','))
        };
        for entry in entries {
            if entry.wire_type != WireType::LengthDelimited || entry.wire_type == field.wire_type {
                element(entry.payload)?;
                continue;
            }
            let mut packed = entry.payload.bytes;
            while !packed.is_empty() {
                let payload = wire::take(field.number, field.wire_type, &mut packed);
                element(payload.ok_or(Problem::Malformed)?)?;
            }
        }
        self.close(']');
        Ok(())
    }

    fn map(&mut self, pair: &Shape, entries: &[Entry<'_>]) -> Written {
        let [key, value] = &pair.fields[..] else { return Err(Problem::Malformed) };
        let start = self.row.text.len();
        let mut sorted = BTreeMap::new();
        for entry in entries {
            let mut keys = self.entries(pair, entry.payload.bytes)?;
            let values = keys.split_off(keys.partition_point(|it| it.field == 0));
            self.field(key, &keys, Place::Json)?;
            sorted.insert(self.row.text.split_off(start), values);
        }
        self.row.text.push('{');
        for (name, values) in sorted {
            let quote = if name.starts_with('"') { "" } else { "\"" };
            self.row.text.extend([quote, &name, quote, ":"]);
            self.field(value, &values, Place::Json)?;
            self.row.text.push(',');
        }
        self.close('}');
        Ok(())
    }

    fn message(&mut self, shape: &Shape, bytes: &[u8], place: Place) -> Written {
        if let Form::Dynamic(message) = &shape.form {
            return well_known::push_dynamic(self.row, message, bytes, place);
        }
        let entries = self.entries(shape, bytes)?;
        let number = |field| {
            let last = entries.iter().rfind(|it| it.field == field);
            last.map_or(0, |it| it.payload.bits.cast_signed())
        };
        let out = &mut self.row.text;
        match shape.form {
            Form::Time => place.push_word(out, well_known::time(number(0), number(1))?),
            Form::Duration => place.push_word(out, well_known::duration(number(0), number(1))?),
            Form::Wrapper => self.field(&shape.fields[0], &entries, place)?,
            _ => self.object(shape, &entries)?,
        }
        Ok(())
    }

    fn object(&mut self, shape: &Shape, entries: &[Entry<'_>]) -> Written {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(Problem::Malformed);
        }
        if self.depth > READABLE_DEPTH_MAX {
            self.row.note(Problem::Inexact);
        }
        self.row.text.push('{');
        for (field, entries) in wire::by_field(shape, entries) {
            if !entries.is_empty() || field.count != Count::Optional {
                self.row.text.push_str(&field.label);
                self.field(field, entries, Place::Json)?;
                self.row.text.push(',');
            }
        }
        self.close('}');
        self.depth -= 1;
        Ok(())
    }

    fn close(&mut self, bracket: char) {
        if self.row.text.ends_with(',') {
            self.row.text.pop();
        }
        self.row.text.push(bracket);
    }
}
