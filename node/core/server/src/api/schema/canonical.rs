//! A hash that is the same for all encodings of a request with maps.
//!
//! Libraries write the entries of a map in any order, some with their default values and some
//! without. So a retry can have other bytes than the first attempt. The canonical form has the
//! fields in the order of their numbers, and entries in that of their keys, without defaults. It is
//! made from the bytes, since a decoded message can take a hundred times their memory.
//!
//! Retries must match across versions, so this form stays as it is.

use std::collections::HashSet;

use bytes::Bytes;
use prost::encoding::{WireType, decode_key, decode_varint, encode_key, encode_varint};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::routes::Route;
use crate::api::wire::gzip::one_at_a_time;

/// The form of so many bytes takes a fraction of a millisecond.
const SMALL_BYTES: usize = 8 * 1024;
/// No module decodes deeper messages.
const DEPTH_MAX: usize = 100;
const ANY: &str = "google.protobuf.Any";

/// Whether a message of this type can have a map somewhere in it.
pub(super) fn can_hold_map(message: MessageDescriptor) -> bool {
    let (mut next, mut seen) = (vec![message], HashSet::new());
    while let Some(message) = next.pop() {
        if message.is_map_entry() || message.full_name() == ANY {
            return true;
        }
        if seen.insert(message.full_name().to_owned()) {
            next.extend(message.fields().filter_map(|field| field.kind().as_message().cloned()));
        }
    }
    false
}

/// The hash of a request's canonical form. Empty if its type cannot hold a map, or it has none.
pub(crate) async fn hash(route: &Route, request: &Bytes) -> Bytes {
    if !route.can_hold_map() {
        return Bytes::new();
    }
    let (input, collects) = (route.method.descriptor.input(), route.method.collects());
    let (is_small, request) = (request.len() <= SMALL_BYTES, request.clone());
    let hash = move || {
        let form = match collects {
            true => write(parse(&request)?, |_| Some(input.clone()), 0)?,
            false => form(&input, &request, 0)?,
        };
        Some(Bytes::copy_from_slice(blake3::hash(&form).as_bytes()))
    };
    let hash = if is_small { hash() } else { Box::pin(one_at_a_time(hash)).await.ok().flatten() };
    hash.unwrap_or_default()
}

/// A field on the wire. `value` is without its length.
#[derive(Clone, Copy)]
struct Field<'a> {
    number: u32,
    wire: WireType,
    value: &'a [u8],
}

/// `None` if the bytes are no message, or have a group, or the order of their fields matters.
fn form(message: &MessageDescriptor, bytes: &[u8], depth: usize) -> Option<Vec<u8>> {
    let mut fields = parse(bytes).filter(|_| depth <= DEPTH_MAX)?;
    fields.sort_by_key(|field| field.number);
    let has = |field: &FieldDescriptor| {
        fields.binary_search_by_key(&field.number(), |field| field.number).is_ok()
    };
    // The last one of them counts.
    if message.oneofs().any(|oneof| oneof.fields().filter(has).nth(1).is_some()) {
        return None;
    }
    if message.is_map_entry() {
        if fields.windows(2).any(|pair| pair[0].number == pair[1].number) {
            return None;
        }
        fields.retain(|field| !field.is_default());
    }
    let packed = (message.full_name() == ANY).then(|| {
        let url = str::from_utf8(fields.iter().rfind(|field| field.number == 1)?.value).ok()?;
        message.parent_pool().get_message_by_name(url.rsplit('/').next()?)
    });
    let type_of = |number| match (&packed, number) {
        (Some(packed), 2) => packed.clone(),
        _ => match message.get_field(number)?.kind() {
            Kind::Message(inner) => Some(inner),
            _ => None,
        },
    };
    write(fields, type_of, depth)
}

/// Encodes fields that are in order, with the canonical forms of those that are messages.
fn write(
    mut fields: Vec<Field<'_>>,
    type_of: impl Fn(u32) -> Option<MessageDescriptor>,
    depth: usize,
) -> Option<Vec<u8>> {
    let mut written = Vec::new();
    for same in fields.chunk_by_mut(|a, b| a.number == b.number) {
        let message = type_of(same[0].number);
        if message.as_ref().is_some_and(MessageDescriptor::is_map_entry) {
            // Stable, because the last entry of a key counts.
            same.sort_by_cached_key(|entry| key(entry.value));
        }
        for Field { number, wire, value } in same.iter().copied() {
            encode_key(number, wire, &mut written);
            if wire != WireType::LengthDelimited {
                // prost reads the entry of a map whatever its wire type says.
                if message.is_some() {
                    return None;
                }
                written.extend(value);
                continue;
            }
            let inner = match &message {
                Some(message) => Some(form(message, value, depth + 1)?),
                None => None,
            };
            let value = inner.as_deref().unwrap_or(value);
            encode_varint(value.len() as u64, &mut written);
            written.extend(value);
        }
    }
    Some(written)
}

/// The key of a map's entry; `None`: the default.
fn key(entry: &[u8]) -> Option<&[u8]> {
    let key = parse(entry)?.into_iter().find(|field| field.number == 1)?;
    (!key.is_default()).then_some(key.value)
}

fn parse(mut bytes: &[u8]) -> Option<Vec<Field<'_>>> {
    let mut fields = Vec::new();
    while !bytes.is_empty() {
        let (number, wire) = decode_key(&mut bytes).ok()?;
        let length = match wire {
            WireType::Varint => bytes.iter().position(|byte| *byte < 0x80)? + 1,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::LengthDelimited => decode_varint(&mut bytes).ok()?.try_into().ok()?,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        fields.push(Field { number, wire, value: bytes.split_off(..length)? });
    }
    Some(fields)
}

impl Field<'_> {
    fn is_default(&self) -> bool {
        match self.wire {
            WireType::LengthDelimited => self.value.is_empty(),
            _ => self.value.iter().all(|byte| *byte == 0),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use prost::Message;
    use prost_reflect::{DescriptorPool, DynamicMessage};
    use prost_types::value::Kind;
    use prost_types::{ListValue, Struct, Value};

    use super::*;

    fn described(name: &str) -> MessageDescriptor {
        DescriptorPool::global().get_message_by_name(&format!("google.protobuf.{name}")).unwrap()
    }

    fn field(number: u32, value: &[u8]) -> Vec<u8> {
        let mut field = Vec::new();
        prost::encoding::bytes::encode(number, &value.to_vec(), &mut field);
        field
    }

    fn structs() -> impl Strategy<Value = Struct> {
        let of = |values| prop::collection::btree_map("[ab]{0,2}", values, 0..5);
        let leaf = prop_oneof![
            Just(Value::default()),
            (0..3).prop_map(Value::from),
            "a?".prop_map(Value::from)
        ];
        let values = leaf.prop_recursive(3, 20, 4, move |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
                of(inner).prop_map(|fields: BTreeMap<_, _>| Value::from(fields)),
            ]
        });
        of(values.boxed()).prop_map(|fields| Struct { fields })
    }

    /// As another library may write it: in reverse order, and with default values.
    fn reversed(fields: &Struct) -> Vec<u8> {
        fn value(it: &Value) -> Vec<u8> {
            match &it.kind {
                Some(Kind::StructValue(inner)) => field(5, &reversed(inner)),
                Some(Kind::ListValue(ListValue { values })) => {
                    field(6, &values.iter().flat_map(|it| field(1, &value(it))).collect::<Vec<_>>())
                }
                _ => it.encode_to_vec(),
            }
        }
        let entry = |(key, it): (&String, _)| [field(2, &value(it)), field(1, key.as_bytes())];
        fields.fields.iter().rev().flat_map(|it| field(1, &entry(it).concat())).collect()
    }

    proptest! {
        #[test]
        fn messages_have_the_same_form_only_if_they_are_equal(a in structs(), b in structs()) {
            let of = |bytes: &[u8]| form(&described("Struct"), bytes, 0).unwrap();
            let own = of(&a.encode_to_vec());
            prop_assert_eq!(&Struct::decode(&*own).unwrap(), &a);
            prop_assert_eq!(&own, &of(&reversed(&a)));
            prop_assert_eq!(own == of(&reversed(&b)), a == b);
            let any = |value| {
                let any = prost_types::Any { type_url: "x/google.protobuf.Struct".into(), value };
                form(&described("Any"), &any.encode_to_vec(), 0).unwrap()
            };
            prop_assert_eq!(any(a.encode_to_vec()), any(reversed(&a)));
        }

        #[test]
        fn the_form_of_any_bytes_means_the_same(
            a in structs(),
            b in structs(),
            changes in prop::collection::vec((any::<prop::sample::Index>(), 0..60_u8), 0..3),
        ) {
            // Both have keys in common.
            let mut bytes = [reversed(&a), b.encode_to_vec(), field(9, b"unknown")].concat();
            changes.iter().for_each(|(at, byte)| *at.get_mut(&mut bytes) = *byte);
            let decode = |bytes: &[u8]| Struct::decode(bytes).ok().map(|it| it.encode_to_vec());
            if let (Some(form), Some(meant)) = (form(&described("Struct"), &bytes, 0), decode(&bytes)) {
                prop_assert_eq!(decode(&form), Some(meant));
            }
        }
    }

    #[test]
    fn only_some_types_can_hold_a_map() {
        let can = |name| can_hold_map(described(name));
        assert!(can("Struct") && can("ListValue") && can("Option"));
        assert!(!can("Timestamp") && !can("FileDescriptorSet"));
    }

    #[test]
    fn there_is_no_form_of_what_is_too_deep_or_depends_on_the_order_of_its_fields() {
        let value = described("Value");
        let nested = |depth| (0..depth).fold(Vec::new(), |inner, _| field(6, &field(1, &inner)));
        assert!(DynamicMessage::decode(value.clone(), &*nested(50)).is_ok());
        assert!(form(&value, &nested(50), 0).is_some() && form(&value, &nested(51), 0).is_none());
        assert!(form(&value, &[field(5, b""), field(3, b"a")].concat(), 0).is_none());
        assert!(form(&described("Struct"), &[8, 0], 0).is_none(), "an entry as a number");
    }
}
