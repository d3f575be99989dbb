//! Counts the rows that have a field or an enum value. A module can have stored anything in them.

use balsa_engine::inspect::rows::{Rows, split_version};
use balsa_engine::wasm::HostFault;
use balsa_sdk::abi::Collection;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{Kind, MessageDescriptor};

use super::messages::Number;

/// Of nested messages, as in the decoder of modules.
const DEPTH_MAX: usize = 100;

/// Counts of the values of a collection.
pub(super) struct Census {
    pub(super) rows: u64,
    /// For each field or enum value that was asked for.
    pub(super) having: Vec<u64>,
    pub(super) unreadable: u64,
}

/// Counts the values of type `message` that have each of `numbers`, at any depth.
pub(super) fn census(
    rows: Rows<'_>,
    of: &Collection,
    message: &MessageDescriptor,
    numbers: &[Option<&Number>],
) -> Result<Census, HostFault> {
    let mut census = Census { rows: 0, having: vec![0; numbers.len()], unreadable: 0 };
    rows.each_value(of, |value| {
        let mut has = vec![false; numbers.len()];
        let mut note = |of: &str, number: i64| {
            for (has, wanted) in has.iter_mut().zip(numbers) {
                *has |= wanted.is_some_and(|it| it.number == number && it.of == of);
            }
        };
        // In a value of another version, the same number can be another field, unless the
        // collection keeps its type.
        let read = value.and_then(|value| {
            let (version, _) = split_version(value)?;
            match of.keeps_type || version == u64::from(of.version) {
                true => walk(value, message, DEPTH_MAX, &mut note),
                false => Some(()),
            }
        });
        census.rows += 1;
        census.unreadable += u64::from(read.is_none());
        census.having.iter_mut().zip(has).for_each(|(count, has)| *count += u64::from(has));
    })?;
    Ok(census)
}

/// Notes the type and number of each field and enum value. `None`: it is malformed, or has a group.
fn walk(
    mut bytes: &[u8],
    message: &MessageDescriptor,
    depth: usize,
    note: &mut dyn FnMut(&str, i64),
) -> Option<()> {
    while !bytes.is_empty() {
        let (number, wire) = decode_key(&mut bytes).ok()?;
        note(message.full_name(), number.into());
        let length = match wire {
            WireType::Varint => bytes.iter().position(|byte| *byte < 0x80)? + 1,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            WireType::LengthDelimited => decode_varint(&mut bytes).ok()?.try_into().ok()?,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        let mut content = bytes.split_off(..length)?;
        match message.get_field(number).map(|field| field.kind()) {
            Some(Kind::Message(nested)) => walk(content, &nested, depth.checked_sub(1)?, note)?,
            Some(Kind::Enum(of)) => {
                while !content.is_empty() {
                    note(of.full_name(), decode_varint(&mut content).ok()?.cast_signed());
                }
            }
            _ => {}
        }
    }
    Some(())
}
