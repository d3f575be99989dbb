//! From bytes to values, for messages as the SDKs write them: each field in its turn, and no others.
//!
//! That needs no slots, and an object gets all its properties at once. `None` leaves the whole
//! message to [`decode`](super::decode), which also says what is wrong with it.

use super::table::{Field, Kind, Label, Message};
use super::wire::{self, Reader};
use super::{DEPTH_MAX, decode, scalar};
use crate::js::Js;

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
        if !message.is_usual {
            return decode::decode(self.all, message, bytes, self.depth).ok();
        }
        let (start, mut reader) = (self.values.len(), Reader(bytes));
        // Those before the first that is left out.
        let mut leading = message.fields.len();
        for field in &message.fields {
            let value = match field.label {
                Label::Repeated | Label::Packed => self.list(field, &mut reader)?,
                _ if reader.skip_key(field.number, field.wire) => {
                    self.single(field, &mut reader)?
                }
                Label::Optional => {
                    leading = leading.min(field.member);
                    Js::UNDEFINED
                }
                _ => scalar::read(field, field.default()).ok()?,
            };
            self.values.push(value);
        }
        if !reader.0.is_empty() {
            return None;
        }

        let leading = leading.min(message.models.len());
        if leading == message.fields.len() {
            return Js::like(&message.models[leading - 1], &mut self.values).ok();
        }
        let others = self.values.split_off(start + leading);
        let object = match leading {
            0 => Js::empty(None).ok()?,
            _ => Js::like(&message.models[leading - 1], &mut self.values).ok()?,
        };
        for (member, value) in message.members[leading..].iter().zip(others) {
            if !value.is_undefined() {
                object.define(&member.name, value).ok()?;
            }
        }
        Some(object)
    }

    #[inline(always)]
    fn single(&mut self, field: &Field, reader: &mut Reader<'_>) -> Option<Js> {
        let raw = reader.content(field.number, field.wire, self.depth).ok()?;
        if field.kind != Kind::Message {
            return scalar::read(field, raw).ok();
        }
        if self.depth == DEPTH_MAX {
            return None;
        }
        self.depth += 1;
        let value = self.message(&self.all[field.message], raw.bytes);
        self.depth -= 1;
        value
    }

    fn list(&mut self, field: &Field, reader: &mut Reader<'_>) -> Option<Js> {
        let start = self.values.len();
        if field.kind.is_packable() && reader.skip_key(field.number, wire::DELIMITED) {
            let mut packed = Reader(reader.content(field.number, wire::DELIMITED, 0).ok()?.bytes);
            while !packed.0.is_empty() {
                let raw = packed.content(field.number, field.wire, 0).ok()?;
                self.values.push(scalar::read(field, raw).ok()?);
            }
        }
        while reader.skip_key(field.number, field.wire) {
            let value = self.single(field, reader)?;
            self.values.push(value);
        }
        Js::list_from(&mut self.values, start).ok()
    }
}
