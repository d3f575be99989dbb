//! The compiler encodes the maps in options in hash order. Sorted, equal files give equal modules.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use protox::prost_reflect::{Kind, MessageDescriptor};

const VALID: &str = "the compiler has encoded it";

/// An encoded message with the entries of its maps in the order of their bytes, at all levels.
pub(crate) fn sorted(mut rest: &[u8], message: &MessageDescriptor) -> Vec<u8> {
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let start = rest;
        let (number, wire_type) = decode_key(&mut rest).expect(VALID);
        let mut value = rest;
        skip_field(wire_type, number, &mut rest, DecodeContext::default()).expect(VALID);
        let mut field = start[..start.len() - rest.len()].to_vec();
        let kind = message.get_field(number).map(|it| it.kind());
        let kind = kind.or_else(|| Some(message.get_extension(number)?.kind()));
        if let (Some(Kind::Message(inner)), WireType::LengthDelimited) = (kind, wire_type) {
            let length = decode_varint(&mut value).expect(VALID) as usize;
            field.truncate(field.len() - length);
            field.extend(sorted(&value[..length], &inner));
        }
        fields.push((number, field));
    }
    for values in fields.chunk_by_mut(|one, next| one.0 == next.0) {
        if message.get_field(values[0].0).is_some_and(|field| field.is_map()) {
            values.sort();
        }
    }
    fields.into_iter().flat_map(|(_, field)| field).collect()
}
