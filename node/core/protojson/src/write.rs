//! From a decoded message to JSON.

use std::collections::BTreeMap;

use base64::display::Base64Display;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, ReflectMessage, Value};
use serde::ser::{Error, Serialize, SerializeMap, Serializer};

use super::{WellKnown, is_null_value, packed_type};

pub(super) const NANOS_MAX: i32 = 999_999_999;

/// A message that serializes as its JSON.
#[derive(Debug, Clone, Copy)]
pub struct Shown<'a> {
    /// The message.
    pub message: &'a DynamicMessage,
    /// Whether fields with their default value are shown, too.
    pub has_defaults: bool,
    /// Whether fields have their names in the `.proto`, and not those for JSON.
    pub has_proto_names: bool,
}

impl Serialize for Shown<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let Some(well_known) = WellKnown::of(&self.message.descriptor()) else {
            let mut object = to.serialize_map(None)?;
            self.fields(&mut object)?;
            return object.end();
        };
        let [first, second] = [1, 2].map(|number| self.message.get_field_by_number(number));
        match (well_known, first.as_deref(), second.as_deref()) {
            (WellKnown::Any, Some(Value::String(url)), Some(Value::Bytes(value))) => {
                self.any(url, value, to)
            }
            (WellKnown::Any, ..) => Err(Error::custom("this is not protobuf's own Any")),
            (WellKnown::Wrapper(kind), Some(value @ (Value::F32(_) | Value::F64(_))), _) => {
                self.field(value, &kind).serialize(to)
            }
            (WellKnown::Timestamp, _, Some(Value::I32(nanos)))
                if !(0..=NANOS_MAX).contains(nanos) =>
            {
                Err(Error::custom("the nanos of a timestamp are out of range"))
            }
            (WellKnown::Duration, Some(Value::I64(seconds)), Some(Value::I32(nanos)))
                if seconds.signum() * i64::from(*nanos) < 0 =>
            {
                Err(Error::custom("the seconds and nanos of a duration have different signs"))
            }
            _ => self.message.serialize(to),
        }
    }
}

impl<'m> Shown<'m> {
    /// The form that protobuf defines.
    pub fn of(message: &'m DynamicMessage) -> Self {
        Self { message, has_defaults: false, has_proto_names: false }
    }

    fn field<'a>(&'a self, value: &'a Value, kind: &'a Kind) -> Field<'a> {
        Field { value, kind, outer: self }
    }

    fn fields<M: SerializeMap>(&self, object: &mut M) -> Result<(), M::Error> {
        for field in self.message.descriptor().fields().filter(|field| self.shows(field)) {
            self.entry(&field, object)?;
        }
        self.extensions(object)
    }

    pub(super) fn name<'a>(&self, field: &'a FieldDescriptor) -> &'a str {
        if self.has_proto_names { field.name() } else { field.json_name() }
    }

    pub(super) fn entry<M: SerializeMap>(
        &self,
        field: &FieldDescriptor,
        object: &mut M,
    ) -> Result<(), M::Error> {
        let value = self.message.get_field(field);
        object.serialize_entry(self.name(field), &self.field(&value, &field.kind()))
    }

    pub(super) fn extensions<M: SerializeMap>(&self, object: &mut M) -> Result<(), M::Error> {
        for (field, value) in self.message.extensions() {
            object.serialize_entry(field.json_name(), &self.field(value, &field.kind()))?;
        }
        Ok(())
    }

    pub(super) fn shows(&self, field: &FieldDescriptor) -> bool {
        // `has_field` takes it for the default, since it equals 0.0.
        let is_negative_zero = || match *self.message.get_field(field) {
            Value::F32(number) => number.is_sign_negative(),
            Value::F64(number) => number.is_sign_negative(),
            _ => false,
        };
        self.message.has_field(field)
            || !field.supports_presence() && (self.has_defaults || is_negative_zero())
    }

    fn any<S: Serializer>(&self, url: &str, value: &[u8], to: S) -> Result<S::Ok, S::Error> {
        let mut object = to.serialize_map(None)?;
        if url.is_empty() && value.is_empty() {
            return object.end();
        }
        let descriptor = packed_type(&self.message.descriptor(), url).map_err(S::Error::custom)?;
        let is_special = WellKnown::of(&descriptor).is_some();
        let message = DynamicMessage::decode(descriptor, value).map_err(S::Error::custom)?;
        let inner = Shown { message: &message, ..*self };
        object.serialize_entry("@type", url)?;
        match is_special {
            true => object.serialize_entry("value", &inner)?,
            false => inner.fields(&mut object)?,
        }
        object.end()
    }
}

/// The value of a field. The elements of a list have the kind of the list.
#[derive(Clone, Copy)]
struct Field<'a> {
    value: &'a Value,
    kind: &'a Kind,
    outer: &'a Shown<'a>,
}

impl Serialize for Field<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let outer = self.outer;
        match self.value {
            Value::Bool(flag) => to.serialize_bool(*flag),
            Value::I32(number) => to.serialize_i32(*number),
            Value::U32(number) => to.serialize_u32(*number),
            Value::I64(number) => to.collect_str(number),
            Value::U64(number) => to.collect_str(number),
            Value::F32(number) if number.is_finite() => to.serialize_f32(*number),
            Value::F64(number) if number.is_finite() => to.serialize_f64(*number),
            Value::F32(number) => to.serialize_str(not_finite(f64::from(*number))),
            Value::F64(number) => to.serialize_str(not_finite(*number)),
            Value::String(text) => to.serialize_str(text),
            Value::Bytes(bytes) => to.collect_str(&Base64Display::new(bytes, &STANDARD)),
            Value::EnumNumber(_) if is_null_value(self.kind) => to.serialize_unit(),
            Value::EnumNumber(number) => {
                match self.kind.as_enum().and_then(|values| values.get_value(*number)) {
                    Some(value) => to.serialize_str(value.name()),
                    None => to.serialize_i32(*number),
                }
            }
            Value::Message(message) => Shown { message, ..*outer }.serialize(to),
            Value::List(values) => {
                to.collect_seq(values.iter().map(|value| Field { value, ..*self }))
            }
            Value::Map(entries) => {
                let entry = self.kind.as_message().expect("the entries of a map are messages");
                let kind = &entry.map_entry_value_field().kind();
                let sorted = BTreeMap::from_iter(entries).into_iter();
                to.collect_map(sorted.map(|(key, value)| (name(key), Field { value, kind, outer })))
            }
        }
    }
}

pub(super) fn not_finite(number: f64) -> &'static str {
    match number.is_sign_negative() {
        _ if number.is_nan() => "NaN",
        true => "-Infinity",
        false => "Infinity",
    }
}

fn name(key: &MapKey) -> String {
    match key {
        MapKey::Bool(flag) => flag.to_string(),
        MapKey::I32(number) => number.to_string(),
        MapKey::I64(number) => number.to_string(),
        MapKey::U32(number) => number.to_string(),
        MapKey::U64(number) => number.to_string(),
        MapKey::String(text) => text.clone(),
    }
}
