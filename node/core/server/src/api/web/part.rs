//! `response_body`: one field of a response in JSON.

use bytes::{Buf, Bytes};
use prost_reflect::{FieldDescriptor, Kind};
use serde::de::IgnoredAny;
use serde_json::Deserializer;

use crate::api::schema::fields;

/// The value of `field` in the text of [`json::write`](crate::api::wire::json::write).
pub(super) fn of(object: Bytes, field: &FieldDescriptor, has_proto_names: bool) -> Bytes {
    let name = if has_proto_names { field.name() } else { field.json_name() };
    member(object, name).unwrap_or_else(|| absent(field))
}

/// Looks for a member in an object without white space, and builds no values.
fn member(mut object: Bytes, name: &str) -> Option<Bytes> {
    // Each name and each value is behind one of `{`, `:` and `,`.
    let mut next = || {
        object.try_get_u8().ok()?;
        let mut values = Deserializer::from_slice(&object).into_iter::<IgnoredAny>();
        values.next()?.ok()?;
        let length = values.byte_offset();
        Some(object.split_to(length))
    };
    let name = serde_json::to_vec(name).ok()?;
    std::iter::from_fn(|| Some((next()?, next()?))).find(|(key, _)| *key == name).map(|it| it.1)
}

/// JSON leaves out a field that has its default value.
fn absent(field: &FieldDescriptor) -> Bytes {
    Bytes::from(match field.kind() {
        _ if field.is_list() => "[]",
        Kind::Message(message) if fields::is_well_known(&message) => "null",
        Kind::Message(_) => "{}",
        _ if field.supports_presence() => "null",
        Kind::Enum(values) => return format!("\"{}\"", values.default_value().name()).into(),
        Kind::Bool => "false",
        Kind::String | Kind::Bytes => "\"\"",
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint64 | Kind::Fixed64 => "\"0\"",
        _ => "0",
    })
}
