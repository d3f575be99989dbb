//! Splits an encoded message into its fields.

use prost::bytes::Buf;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, key_len, skip_field};

use super::plan::{Count, Field, Of, Shape};

/// A field where it occurs.
pub(super) struct Entry<'a> {
    /// Its position in the shape.
    pub(super) field: usize,
    pub(super) wire_type: WireType,
    pub(super) payload: Payload<'a>,
}

/// A number or bytes. The default is that of every type.
#[derive(Clone, Copy, Default)]
pub(super) struct Payload<'a> {
    pub(super) bits: u64,
    pub(super) bytes: &'a [u8],
}

/// The known fields, in the order of the shape. `None` if it is no such message.
pub(super) fn entries<'a>(
    shape: &Shape,
    mut bytes: &'a [u8],
    mut on_unknown: impl FnMut(),
) -> Option<Vec<Entry<'a>>> {
    let mut entries: Vec<Entry<'_>> = Vec::with_capacity(shape.fields.len());
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(&mut bytes).ok()?;
        let payload = take(number, wire_type, &mut bytes)?;
        let Ok(at) = shape.fields.binary_search_by_key(&number, |it| it.number) else {
            on_unknown();
            continue;
        };
        let field = &shape.fields[at];
        let can_be_packed = field.count == Count::List && matches!(field.of, Of::Scalar(_));
        let is_packed = can_be_packed && wire_type == WireType::LengthDelimited;
        if wire_type != field.wire_type && !is_packed {
            return None;
        }
        if !field.alternatives.is_empty() {
            entries.retain(|it| !field.alternatives.contains(&shape.fields[it.field].number));
        }
        entries.push(Entry { field: at, wire_type, payload });
    }
    entries.sort_by_key(|it| it.field);
    Some(entries)
}

/// Removes one value of the field `number` from the start of `bytes`.
pub(super) fn take<'a>(
    number: u32,
    wire_type: WireType,
    bytes: &mut &'a [u8],
) -> Option<Payload<'a>> {
    let mut payload = Payload::default();
    match wire_type {
        WireType::Varint => payload.bits = decode_varint(bytes).ok()?,
        WireType::ThirtyTwoBit => payload.bits = bytes.try_get_u32_le().ok()?.into(),
        WireType::SixtyFourBit => payload.bits = bytes.try_get_u64_le().ok()?,
        WireType::LengthDelimited => {
            let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
            payload.bytes = bytes.split_off(..length)?;
        }
        WireType::StartGroup => {
            let all = *bytes;
            skip_field(wire_type, number, bytes, DecodeContext::default()).ok()?;
            payload.bytes = &all[..all.len() - bytes.len() - key_len(number)];
        }
        WireType::EndGroup => return None,
    }
    Some(payload)
}

/// Each field of the shape, with its entries.
pub(super) fn by_field<'a, 'b>(
    shape: &'a Shape,
    mut entries: &'a [Entry<'b>],
) -> impl Iterator<Item = (&'a Field, &'a [Entry<'b>])> {
    shape.fields.iter().enumerate().map(move |(at, field)| {
        let (own, rest) = entries.split_at(entries.iter().take_while(|it| it.field == at).count());
        entries = rest;
        (field, own)
    })
}

/// The value of a scalar field.
pub(super) fn last<'a>(entries: &[Entry<'a>]) -> Payload<'a> {
    entries.last().map(|it| it.payload).unwrap_or_default()
}
