//! From JSON to encoded protobuf. Any error declines the text, and so do maps, and objects or lists
//! for well-known types.

use std::fmt;
use std::ops::Range;

use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::Kind;
use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Number;

use super::{DEPTH_MAX, Field, Form, Message, Plan, Plans, Room};
use crate::read::Shape;
use crate::tree::Json;

/// Of the text for a message, such as a time. A longer mask of fields could be costly.
const MESSAGE_TEXT_BYTES_MAX: usize = 256;

impl Plan {
    /// Encodes the message in `text`, unless it declines.
    pub fn read(&self, text: &[u8], room: Room) -> Option<Vec<u8>> {
        let out = Vec::with_capacity(text.len() / 2);
        let mut reader = Reader { plans: &self.plans, room, out, fields: Vec::new(), depth: 0 };
        let mut json = serde_json::Deserializer::from_slice(text);
        json.deserialize_map(Object(&mut reader, self.plans.message(self.position))).ok()?;
        json.end().ok()?;
        Some(reader.out).filter(|out| out.len() <= room.bytes)
    }
}

struct Reader<'a> {
    plans: &'a Plans,
    room: Room,
    out: Vec<u8>,
    /// The position of each field of the present object, and its place in `out`. Those of the objects
    /// around it come first.
    fields: Vec<(usize, Range<usize>)>,
    depth: u32,
}

fn declined<T, E: Error>() -> Result<T, E> {
    Err(E::custom(""))
}

fn expect<E: Error>(is_usual: bool) -> Result<(), E> {
    if is_usual { Ok(()) } else { declined() }
}

impl Reader<'_> {
    /// Begins a field whose length is not known yet. Returns where its content starts.
    fn open(&mut self, field: &Field) -> usize {
        encode_key(field.encoding.number, WireType::LengthDelimited, &mut self.out);
        self.out.push(0);
        self.out.len()
    }

    /// Writes the length before the content, which moves if one byte is not enough.
    fn close(&mut self, start: usize) {
        match self.out.len() - start {
            length @ ..0x80 => self.out[start - 1] = length as u8,
            length => {
                let mut bytes = Vec::new();
                encode_varint(length as u64, &mut bytes);
                self.out.splice(start - 1..start, bytes);
            }
        }
    }

    /// Brings the fields from this one on into the order of their numbers, and forgets them.
    fn sort<E: Error>(&mut self, first: usize) -> Result<(), E> {
        let fields = &mut self.fields[first..];
        if !fields.is_sorted_by(|one, next| one.0 < next.0) {
            let start = fields[0].1.start;
            fields.sort_by_key(|(position, _)| *position);
            expect(fields.is_sorted_by(|one, next| one.0 < next.0))?;
            let unsorted = self.out.split_off(start);
            for (_, place) in fields {
                self.out.extend_from_slice(&unsorted[place.start - start..place.end - start]);
            }
        }
        self.fields.truncate(first);
        Ok(())
    }
}

/// A message.
struct Object<'r, 'a>(&'r mut Reader<'a>, &'a Message);

impl<'de> Visitor<'de> for Object<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let Self(reader, message) = self;
        expect(message.form == Form::Object && reader.depth <= DEPTH_MAX)?;
        reader.depth += 1;
        let (first, mut oneofs) = (reader.fields.len(), 0);
        while let Some(name) = object.next_key::<&str>()? {
            let Some(position) = message.named(name) else { return declined() };
            let (field, start) = (&message.fields[position], reader.out.len());
            expect(field.choose(&mut oneofs).is_some() && !field.is_map)?;
            object.next_value_seed(Value { reader, field, is_element: false })?;
            reader.fields.push((position, start..reader.out.len()));
        }
        reader.depth -= 1;
        reader.sort(first)
    }
}

/// The value of a field, or an element of its list.
struct Value<'r, 'a> {
    reader: &'r mut Reader<'a>,
    field: &'a Field,
    is_element: bool,
}

impl Value<'_, '_> {
    fn is_list(&self) -> bool {
        !self.is_element && matches!(self.field.encoding.shape, Shape::List | Shape::Packed)
    }

    fn scalar<E: Error>(self, json: &Json) -> Result<(), E> {
        let bytes = self.field.encoding.payload(json).or_else(|_| declined())?;
        self.put(&bytes)
    }

    fn put<E: Error>(self, payload: &[u8]) -> Result<(), E> {
        expect(!self.is_list())?;
        match self.field.encoding.shape {
            Shape::Packed => self.reader.out.extend_from_slice(payload),
            _ => self.field.encoding.put_unless_default(payload, &mut self.reader.out),
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Value<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, from: D) -> Result<(), D::Error> {
        expect(self.reader.room.take_value().is_some() && !self.field.encoding.is_group)?;
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Value<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a value")
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        expect(!self.is_element && !self.field.encoding.takes_null())
    }

    fn visit_bool<E: Error>(self, value: bool) -> Result<(), E> {
        self.scalar(&Json::Bool(value))
    }

    fn visit_i64<E: Error>(self, value: i64) -> Result<(), E> {
        self.scalar(&Json::Number(value.into()))
    }

    fn visit_u64<E: Error>(self, value: u64) -> Result<(), E> {
        self.scalar(&Json::Number(value.into()))
    }

    fn visit_f64<E: Error>(self, value: f64) -> Result<(), E> {
        Number::from_f64(value).map_or_else(declined, |number| self.scalar(&Json::Number(number)))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        match self.field.encoding.kind {
            Kind::String => self.put(text.as_bytes()),
            Kind::Message(_) if text.len() > MESSAGE_TEXT_BYTES_MAX => declined(),
            _ => self.scalar(&Json::Text(text.into())),
        }
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        expect(self.is_list())?;
        let Self { reader, field, .. } = self;
        let before = reader.out.len();
        let packed = matches!(field.encoding.shape, Shape::Packed).then(|| reader.open(field));
        while list.next_element_seed(Value { reader, field, is_element: true })?.is_some() {}
        match packed {
            Some(start) if start == reader.out.len() => reader.out.truncate(before),
            Some(start) => reader.close(start),
            None => {}
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, object: A) -> Result<(), A::Error> {
        expect(!self.is_list() && matches!(self.field.encoding.kind, Kind::Message(_)))?;
        let Self { reader, field, .. } = self;
        let (start, message) = (reader.open(field), reader.plans.message(field.message));
        Object(reader, message).visit_map(object)?;
        reader.close(start);
        Ok(())
    }
}
