//! From bytes to values. Fields are collected first, so that an object gets each property once.

use std::mem;

use super::fault::{Fault, Result};
use super::table::{Field, Kind, Label, Message, words};
use super::wire::{self, Raw, Reader};
use super::{DEPTH_MAX, scalar};
use crate::js::Js;

pub(super) fn decode(all: &[Message], message: &Message, bytes: &[u8], depth: u32) -> Result<Js> {
    Decoder { all, depth, is_unboxed: false }.message(message, &[bytes])
}

/// What has been read for a member.
enum Slot<'a> {
    Empty,
    Scalar(&'a Field, Js),
    /// A message that occurs several times is the merger of its parts.
    Message(&'a Field, Vec<&'a [u8]>),
    List(Vec<Js>),
    Map(Js),
}

/// Decodes the messages at one depth.
struct Decoder<'a> {
    all: &'a [Message],
    depth: u32,
    is_unboxed: bool,
}

impl<'a> Decoder<'a> {
    fn message(&self, message: &'a Message, parts: &[&'a [u8]]) -> Result<Js> {
        let slots = self.collect(message, parts)?;
        if self.is_unboxed {
            return self.bare(&message.fields[0], slots.into_iter().next());
        }
        let object = Js::empty(message.prototype.as_ref())?;
        for (member, slot) in message.members.iter().zip(slots) {
            let field = &message.fields[member.field];
            let value = match (field.label, slot) {
                (Label::Oneof, slot) => self.oneof(field, slot)?,
                (_, Slot::Scalar(_, value)) => value,
                (Label::Optional | Label::Inherited, Slot::Empty) => continue,
                (_, slot) => self.finish(field, slot)?,
            };
            object.define(&member.name, value)?;
        }
        Ok(object)
    }

    fn enter(&self, field: &Field) -> Result<Self> {
        if self.depth == DEPTH_MAX {
            return Err(Fault::too_deep());
        }
        Ok(Self { depth: self.depth + 1, is_unboxed: self.is_unboxed || field.is_unboxed, ..*self })
    }

    fn nested(&self, field: &Field, parts: &[&'a [u8]]) -> Result<Js> {
        self.enter(field)?.message(&self.all[field.message], parts)
    }

    fn collect(&self, message: &'a Message, parts: &[&'a [u8]]) -> Result<Vec<Slot<'a>>> {
        let mut slots: Vec<_> = message.members.iter().map(|_| Slot::Empty).collect();
        for part in parts {
            let mut reader = Reader(part);
            while !reader.0.is_empty() {
                let (number, wire) = reader.key()?;
                let raw = reader.content(number, wire, self.depth)?;
                if let Some(field) = message.field(number) {
                    self.add(field, wire, raw, &mut slots[field.member])
                        .map_err(|fault| fault.in_field(&field.name.to_value()))?;
                }
            }
        }
        Ok(slots)
    }

    #[inline(always)]
    fn add(&self, field: &'a Field, wire: u32, raw: Raw<'a>, slot: &mut Slot<'a>) -> Result<()> {
        let new = match (field.label, &mut *slot) {
            (Label::Repeated | Label::Packed, Slot::List(list)) => {
                return self.push(field, wire, raw, list);
            }
            (Label::Repeated | Label::Packed, _) => {
                let mut list = Vec::new();
                self.push(field, wire, raw, &mut list)?;
                Slot::List(list)
            }
            _ if wire != field.wire => return Err(wrong_type()),
            _ if field.kind != Kind::Message => Slot::Scalar(field, scalar::read(field, raw)?),
            (Label::Map, Slot::Map(map)) => return self.insert(field, raw.bytes, map),
            (Label::Map, _) => {
                let map = self.map()?;
                self.insert(field, raw.bytes, &map)?;
                Slot::Map(map)
            }
            (_, Slot::Message(earlier, parts)) if earlier.number == field.number => {
                parts.push(raw.bytes);
                return Ok(());
            }
            _ => Slot::Message(field, vec![raw.bytes]),
        };
        // A case of a oneof must be valid even if another one replaces it.
        if let Slot::Message(earlier, parts) = mem::replace(slot, new) {
            self.nested(earlier, &parts)?;
        }
        Ok(())
    }

    fn push(&self, field: &Field, wire: u32, raw: Raw<'a>, list: &mut Vec<Js>) -> Result<()> {
        if wire == field.wire {
            list.push(self.single(field, raw)?);
        } else if wire == wire::DELIMITED && field.kind.is_packable() {
            let mut reader = Reader(raw.bytes);
            while !reader.0.is_empty() {
                let raw = reader.content(field.number, field.wire, self.depth)?;
                list.push(self.single(field, raw)?);
            }
        } else {
            return Err(wrong_type());
        }
        Ok(())
    }

    fn single(&self, field: &Field, raw: Raw<'a>) -> Result<Js> {
        match field.kind {
            Kind::Message => self.nested(field, &[raw.bytes]),
            _ => scalar::read(field, raw),
        }
    }

    /// A map has no prototype, so `constructor` and `__proto__` are keys like any other. JSON is
    /// as `JSON.parse` makes it.
    fn map(&self) -> Result<Js> {
        Ok(Js::empty((!self.is_unboxed).then_some(&Js::NULL))?)
    }

    fn insert(&self, field: &Field, bytes: &'a [u8], map: &Js) -> Result<()> {
        let (inner, entry) = (self.enter(field)?, &self.all[field.message]);
        let mut slots = inner.collect(entry, &[bytes])?.into_iter();
        let key = inner.bare(&entry.fields[0], slots.next())?;
        Ok(map.define(&key.to_name()?, inner.bare(&entry.fields[1], slots.next())?)?)
    }

    /// The value of a member that gets no object around it.
    fn bare(&self, field: &'a Field, slot: Option<Slot<'a>>) -> Result<Js> {
        match (field.label, slot.unwrap_or(Slot::Empty)) {
            // Only `google.protobuf.Value` has a oneof here, and its first case is `null`.
            (Label::Oneof, Slot::Empty | Slot::Scalar(Field { number: 1, .. }, _)) => Ok(Js::NULL),
            (_, slot) => self.finish(field, slot),
        }
    }

    fn oneof(&self, first: &'a Field, slot: Slot<'a>) -> Result<Js> {
        let (object, words) = (Js::empty(None)?, words());
        if let Slot::Scalar(field, _) | Slot::Message(field, _) = slot {
            object.define(&words.case, field.name.to_value())?;
            object.define(&words.value, self.finish(first, slot)?)?;
        } else {
            object.define(&words.case, Js::UNDEFINED)?;
        }
        Ok(object)
    }

    /// The value in a slot, or the default of `field`.
    fn finish(&self, field: &'a Field, slot: Slot<'a>) -> Result<Js> {
        match slot {
            Slot::Scalar(_, value) | Slot::Map(value) => Ok(value),
            Slot::Message(field, parts) => {
                self.nested(field, &parts).map_err(|fault| fault.in_field(&field.name.to_value()))
            }
            Slot::List(list) => Ok(Js::list(list)?),
            Slot::Empty => match field.label {
                Label::Repeated | Label::Packed => Ok(Js::list(Vec::new())?),
                Label::Map => self.map(),
                _ => self.single(field, field.default()),
            },
        }
    }
}

fn wrong_type() -> Fault {
    Fault::invalid("the field was written with another type")
}
