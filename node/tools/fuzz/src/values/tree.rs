//! A message as a tree of values, and its encoding.

use bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType, decode_varint, encode_key, encode_varint};
use prost_reflect::Cardinality;
use prost_types::field_descriptor_proto::Type as Wire;

use super::schema::{Field, Schema, TypeId};

/// Replies are a module's own bytes, which can nest without end.
const DEPTH_MAX: usize = 32;

/// Values with the positions of their fields. A list repeats its position.
pub(super) type Tree = Vec<(usize, Value)>;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value {
    /// Also a bool, an enum, or the bits of a float.
    Number(i128),
    Text(Bytes),
    Message(Tree),
}

impl Value {
    pub(super) fn is_default(&self) -> bool {
        match self {
            Self::Number(number) => *number == 0,
            Self::Text(text) => text.is_empty(),
            Self::Message(_) => false,
        }
    }
}

impl Schema {
    /// Encodes as protobuf's libraries do, so that a saved step has the same bytes.
    pub(super) fn encode(&self, id: TypeId, tree: &Tree, out: &mut Vec<u8>) {
        for values in tree.chunk_by(|a, b| a.0 == b.0) {
            let field = &self.types[id].fields[values[0].0];
            if field.is_packed {
                encode_key(field.number, WireType::LengthDelimited, out);
                delimit(out, |out| values.iter().for_each(|it| self.write(field, &it.1, out)));
                continue;
            }
            let keeps_defaults = field.has_presence || field.cardinality == Cardinality::Repeated;
            for (_, value) in values.iter().filter(|it| keeps_defaults || !it.1.is_default()) {
                encode_key(field.number, wire_type(field.wire), out);
                self.write(field, value, out);
            }
        }
    }

    fn write(&self, field: &Field, value: &Value, out: &mut Vec<u8>) {
        match (value, field.message) {
            (Value::Number(number), _) => match wire_type(field.wire) {
                WireType::ThirtyTwoBit => out.put_u32_le(*number as u32),
                WireType::SixtyFourBit => out.put_u64_le(*number as u64),
                _ if matches!(field.wire, Wire::Sint32 | Wire::Sint64) => {
                    encode_varint(((number << 1) ^ (number >> 127)) as u64, out);
                }
                _ => encode_varint(*number as u64, out),
            },
            (Value::Text(text), _) => delimit(out, |out| out.extend_from_slice(text)),
            (Value::Message(tree), Some(id)) if field.wire == Wire::Group => {
                self.encode(id, tree, out);
                encode_key(field.number, WireType::EndGroup, out);
            }
            (Value::Message(tree), Some(id)) => delimit(out, |out| self.encode(id, tree, out)),
            (Value::Message(_), None) => out.push(0),
        }
    }

    /// Reads at most `values_max` values, and stops at anything malformed.
    pub(super) fn decode(&self, id: TypeId, bytes: &Bytes, values_max: usize) -> Tree {
        Reader { schema: self, whole: bytes, left: values_max }.message(id, &mut &bytes[..], 0)
    }
}

struct Reader<'a> {
    schema: &'a Schema,
    whole: &'a Bytes,
    left: usize,
}

impl Reader<'_> {
    fn message(&mut self, id: TypeId, rest: &mut &[u8], depth: usize) -> Tree {
        let mut tree = Tree::with_capacity(self.schema.types[id].fields.len().min(rest.len()));
        while !rest.is_empty() && self.field(id, rest, depth, &mut tree).is_some() {}
        tree
    }

    fn field(&mut self, id: TypeId, rest: &mut &[u8], depth: usize, out: &mut Tree) -> Option<()> {
        let (number, found) = encoding::decode_key(rest).ok()?;
        let fields = &self.schema.types[id].fields;
        match fields.iter().enumerate().find(|(_, field)| field.number == number) {
            Some((at, field)) if found == wire_type(field.wire) => {
                out.push((at, self.value(field, rest, depth)?));
            }
            Some((at, field)) if found == WireType::LengthDelimited && field.is_packed => {
                let mut packed = delimited(rest)?;
                while !packed.is_empty() {
                    out.push((at, self.value(field, &mut packed, depth)?));
                }
            }
            // This fails at the end of a group.
            _ => encoding::skip_field(found, number, rest, DecodeContext::default()).ok()?,
        }
        Some(())
    }

    fn value(&mut self, field: &Field, rest: &mut &[u8], depth: usize) -> Option<Value> {
        self.left = self.left.checked_sub(1).filter(|_| depth < DEPTH_MAX)?;
        if let Some(id) = field.message {
            return Some(Value::Message(match field.wire {
                Wire::Group => self.message(id, rest, depth + 1),
                _ => self.message(id, &mut delimited(rest)?, depth + 1),
            }));
        }
        let bits = match wire_type(field.wire) {
            WireType::Varint => decode_varint(rest).ok()?,
            WireType::ThirtyTwoBit => rest.try_get_u32_le().ok()?.into(),
            WireType::SixtyFourBit => rest.try_get_u64_le().ok()?,
            _ => return Some(Value::Text(self.whole.slice_ref(delimited(rest)?))),
        };
        Some(Value::Number(match field.wire {
            Wire::Sint32 | Wire::Sint64 => i128::from(bits >> 1) ^ -i128::from(bits & 1),
            Wire::Int32 | Wire::Sfixed32 | Wire::Enum => (bits as i32).into(),
            Wire::Int64 | Wire::Sfixed64 => (bits as i64).into(),
            _ => bits.into(),
        }))
    }
}

fn wire_type(wire: Wire) -> WireType {
    match wire {
        Wire::Float | Wire::Fixed32 | Wire::Sfixed32 => WireType::ThirtyTwoBit,
        Wire::Double | Wire::Fixed64 | Wire::Sfixed64 => WireType::SixtyFourBit,
        Wire::String | Wire::Bytes | Wire::Message => WireType::LengthDelimited,
        Wire::Group => WireType::StartGroup,
        _ => WireType::Varint,
    }
}

/// Puts its length before what `write` adds.
fn delimit(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    write(out);
    let length = out.len() - start;
    encode_varint(length as u64, out);
    out[start..].rotate_left(length);
}

fn delimited<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
    rest.split_off(..length)
}
