//! From bytes to values, for messages as the SDKs write them: each field in its turn, and no others.
//!
//! That needs no slots, and an object gets all its properties at once. `None` leaves the whole
//! message to [`decode`](super::decode), which also says what is wrong with it.

use super::table::{Field, Kind, Label, Message, Missing};
use super::wire::{self, Reader};
use super::{DEPTH_MAX, decode, scalar};
use crate::js::{Js, Shape};

/// How many shapes a message keeps. They are searched one by one.
const SHAPES_MAX: usize = 8;

pub(super) fn decode(all: &[Message], message: &Message, bytes: &[u8]) -> Option<Js> {
    Decoder { all, values: Vec::with_capacity(32), depth: 0 }.message(message, bytes)
}

struct Decoder<'a> {
    all: &'a [Message],
    /// The members and elements that are read so far, at all depths.
    values: Vec<Js>,
    depth: u32,
}

impl Decoder<'_> {
    fn message(&mut self, message: &Message, bytes: &[u8]) -> Option<Js> {
        let mut reader = Reader(bytes);
        let mut missing: Missing = 0;
        'fields: for field in &message.fields {
            let start = self.values.len();
            if field.is_list() && field.kind.is_packable() {
                reader = self.packed(field, reader)?;
            }
            while reader.skip_key(field.key) {
                let value = self.single(field, &mut reader)?;
                self.values.push(value);
                if !field.is_list() {
                    continue 'fields;
                }
            }

            let value = match field.label {
                Label::Repeated | Label::Packed => Js::list_from(&mut self.values, start).ok()?,
                Label::Optional => {
                    missing |= 1 << field.member;
                    continue;
                }
                _ => scalar::read(field, field.default()).ok()?,
            };
            self.values.push(value);
        }
        if !reader.0.is_empty() {
            return None;
        }

        let known = message.shapes.borrow().iter().find(|it| it.0 == missing).map(|it| it.1);
        match known {
            Some(shape) => Js::like(shape, &mut self.values).ok(),
            None => self.object_of_new_shape(message, missing),
        }
    }

    #[inline(always)]
    fn single(&mut self, field: &Field, reader: &mut Reader<'_>) -> Option<Js> {
        match field.kind {
            Kind::String => Js::utf8(reader.delimited().ok()?)?.ok(),
            Kind::Message => self.nested(&self.all[field.message], reader.delimited().ok()?),
            _ if field.wire == wire::VARINT => scalar::number(field, reader.varint().ok()?).ok(),
            _ => {
                let (value, rest) = rare(field, *reader)?;
                *reader = rest;
                Some(value)
            }
        }
    }

    #[inline(never)]
    fn nested(&mut self, message: &Message, bytes: &[u8]) -> Option<Js> {
        if self.depth == DEPTH_MAX {
            return None;
        }
        self.depth += 1;
        let value = match message.is_usual {
            true => self.message(message, bytes),
            false => decode::decode(self.all, message, bytes, self.depth).ok(),
        };
        self.depth -= 1;
        value
    }

    /// Reads the packed numbers of a list, if they come next. Returns the rest.
    #[inline(never)]
    fn packed<'b>(&mut self, field: &Field, mut reader: Reader<'b>) -> Option<Reader<'b>> {
        if reader.skip_key(field.number << 3 | wire::DELIMITED) {
            let mut packed = Reader(reader.delimited().ok()?);
            while !packed.0.is_empty() {
                let raw = packed.content(field.number, field.wire, 0).ok()?;
                self.values.push(scalar::read(field, raw).ok()?);
            }
        }
        Some(reader)
    }

    /// Takes the last values for an object, and keeps its shape for the next ones.
    #[inline(never)]
    fn object_of_new_shape(&mut self, message: &Message, missing: Missing) -> Option<Js> {
        let leading = message.prefixes.len().min(missing.trailing_zeros() as usize);
        let others = message.fields.len() - missing.count_ones() as usize - leading;
        let others = self.values.split_off(self.values.len() - others);
        let object = match leading {
            0 => Js::empty(None).ok()?,
            _ => Js::like(message.prefixes[leading - 1], &mut self.values).ok()?,
        };
        let present = message.fields[leading..].iter().filter(|it| missing >> it.member & 1 == 0);
        for (field, value) in present.zip(others) {
            object.define(&field.name, value).ok()?;
        }

        let mut shapes = message.shapes.borrow_mut();
        if shapes.len() < SHAPES_MAX {
            shapes.push((missing, Shape::of(&object)));
        }
        Some(object)
    }
}

/// Reads bytes, or a number of a fixed size. Returns the rest too.
#[inline(never)]
fn rare<'a>(field: &Field, mut reader: Reader<'a>) -> Option<(Js, Reader<'a>)> {
    let raw = reader.content(field.number, field.wire, 0).ok()?;
    Some((scalar::read(field, raw).ok()?, reader))
}
