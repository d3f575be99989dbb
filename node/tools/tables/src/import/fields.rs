//! From a cell to protobuf.

use balsa_engine::inspect::typed_keys::uuid_text;
use balsa_protojson::Plain;
use prost::Message;
use prost::encoding::{self, WireType, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::de::IgnoredAny;

use super::spelling::{self, float, integer, is_not};
use super::{Flaw, Style, jsonl, plain, times};
use crate::{Type, cell, message};

/// Appends a field, whose column has the type `of`.
pub(super) fn field(
    field: &FieldDescriptor,
    of: Type,
    cell: &str,
    style: &Style,
    out: &mut Vec<u8>,
) -> Result<(), Flaw> {
    if of == Type::Uuid {
        let id = plain::uuid(cell)?;
        let stored =
            if field.kind() == Kind::Bytes { id.into() } else { uuid_text(id).into_bytes() };
        delimited(field.number(), &stored, out);
        return Ok(());
    }
    if of != Type::Json || (message::plain::of_field(field).is_some() && cell.trim() != "null") {
        return single(field, cell, style, out);
    }
    if field.is_list() && !field.is_group() && cell.trim_start().starts_with('{') {
        return spelling::array(cell)?.iter().try_for_each(|it| single(field, it, style, out));
    }
    // By itself, so that it cannot name other fields.
    serde_json::from_str::<IgnoredAny>(cell)
        .map_err(|error| is_not(cell, format_args!("JSON: {}", jsonl::flaw(&error))))?;
    let name = serde_json::Value::from(field.json_name());
    json(field.parent_message(), &format!("{{{name}:{cell}}}"), out)
}

/// Appends the fields of a message that is all in one cell.
pub(super) fn whole(
    of: &MessageDescriptor,
    cell: &str,
    style: &Style,
    out: &mut Vec<u8>,
) -> Result<(), Flaw> {
    if let Some(kind) = Plain::of(of) {
        out.extend(plain::message(of, kind, cell, style)?);
        return Ok(());
    }
    match (message::type_of_whole(of), of.get_field(1)) {
        (Some(Type::Time), _) => out.extend(times::time(cell, style)?.encode_to_vec()),
        (Some(Type::Duration), _) => out.extend(times::duration(cell)?.encode_to_vec()),
        (None | Some(Type::Json), _) | (_, None) => json(of, cell, out)?,
        (_, Some(wrapped)) => single(&wrapped, cell, style, out)?,
    }
    Ok(())
}

pub(super) fn json(of: &MessageDescriptor, cell: &str, out: &mut Vec<u8>) -> Result<(), Flaw> {
    let json = cell::json(cell);
    let mut from = serde_json::Deserializer::from_str(&json);
    out.extend(balsa_protojson::read(of, &mut from).map_err(|error| jsonl::flaw(&error))?);
    from.end().map_err(|error| jsonl::flaw(&error))
}

/// Appends one value with its tag, unless it is a default that protobuf leaves out.
fn single(
    field: &FieldDescriptor,
    cell: &str,
    style: &Style,
    out: &mut Vec<u8>,
) -> Result<(), Flaw> {
    let start = out.len();
    let tag = field.number();
    match field.kind() {
        Kind::Double => encoding::double::encode(tag, &float(cell, style)?, out),
        Kind::Float => encoding::float::encode(tag, &float(cell, style)?, out),
        Kind::Int32 => encoding::int32::encode(tag, &integer(cell, style)?, out),
        Kind::Int64 => encoding::int64::encode(tag, &integer(cell, style)?, out),
        Kind::Uint32 => encoding::uint32::encode(tag, &integer(cell, style)?, out),
        Kind::Uint64 => encoding::uint64::encode(tag, &integer(cell, style)?, out),
        Kind::Sint32 => encoding::sint32::encode(tag, &integer(cell, style)?, out),
        Kind::Sint64 => encoding::sint64::encode(tag, &integer(cell, style)?, out),
        Kind::Fixed32 => encoding::fixed32::encode(tag, &integer(cell, style)?, out),
        Kind::Fixed64 => encoding::fixed64::encode(tag, &integer(cell, style)?, out),
        Kind::Sfixed32 => encoding::sfixed32::encode(tag, &integer(cell, style)?, out),
        Kind::Sfixed64 => encoding::sfixed64::encode(tag, &integer(cell, style)?, out),
        Kind::Bool => encoding::bool::encode(tag, &spelling::flag(cell)?, out),
        Kind::Enum(of) => {
            encoding::int32::encode(tag, &spelling::variant_in(cell, &of, style)?, out)
        }
        Kind::String => delimited(tag, cell::text(cell).as_bytes(), out),
        Kind::Bytes => delimited(tag, &spelling::bytes(cell)?, out),
        Kind::Message(of) => {
            let mut inner = Vec::new();
            whole(&of, cell, style, &mut inner)?;
            delimited(tag, &inner, out);
        }
    }
    let is_default = out[start + encoding::key_len(tag)..].iter().all(|byte| *byte == 0);
    if is_default && !field.supports_presence() && !field.is_list() {
        out.truncate(start);
    }
    Ok(())
}

pub(super) fn delimited(tag: u32, bytes: &[u8], out: &mut Vec<u8>) {
    encode_key(tag, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}
