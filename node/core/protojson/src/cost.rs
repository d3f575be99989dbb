//! What it costs to convert a message between JSON and protobuf, found without converting it.
//!
//! The size says little: two bytes, `[]` in a `google.protobuf.Value`, take 2 KiB while they are
//! converted. So these functions count values, in units of about 100 bytes of memory and 0.1 µs.
//! They stop as soon as a budget is spent.

use std::cell::Cell;
use std::fmt;

use balsa_protocol::limits::JSON_OBJECTS_MAX;
use prost::encoding::{WireType, decode_key, decode_varint};
use prost_reflect::{Cardinality, Kind, MessageDescriptor};
use serde::de::{self, DeserializeSeed, IgnoredAny, MapAccess, SeqAccess, Visitor};

const SCALAR: usize = 1;
const MESSAGE: usize = 8;
/// Text costs a unit for so many bytes.
const TEXT_BYTES: usize = 100;
/// Each level copies or measures all that is in it, so the cost is added again every so many.
const LEVELS: usize = 16;
/// Deeper messages are refused by the conversion, unless they are in an `Any`.
const DEPTH_MAX: usize = 256;

/// What may be converted on the network thread: a third of a millisecond.
pub const CHEAP: usize = 400 * MESSAGE;
/// What may be converted at all.
pub const MAX: usize = JSON_OBJECTS_MAX * MESSAGE;

/// What is left; `None` if more was needed.
struct Budget(Cell<Option<usize>>);

impl Budget {
    fn new(units: usize) -> Self {
        Self(Cell::new(Some(units)))
    }

    fn spend(&self, units: usize, depth: usize) -> Option<()> {
        self.0.set(self.0.get()?.checked_sub(units.saturating_mul(1 + depth / LEVELS)));
        self.0.get().map(drop)
    }

    fn holds(&self) -> bool {
        self.0.get().is_some()
    }
}

/// Whether `budget` is enough to convert JSON of this kind, as far as it is JSON. `None`: it can be
/// of any kind.
pub fn json_fits(text: &[u8], kind: Option<Kind>, budget: usize) -> bool {
    let budget = Budget::new(budget);
    let value = JsonValue { budget: &budget, kind, depth: 0 };
    let _ = value.deserialize(&mut serde_json::Deserializer::from_slice(text));
    budget.holds()
}

/// Why messages are not converted.
#[derive(Debug, PartialEq, Eq)]
pub enum Refused {
    /// The budget is not enough.
    TooCostly,
    /// Their cost is not known, since the conversion may read on where the count cannot.
    Malformed,
}

/// Fails unless `budget` is enough to convert all of these messages.
pub fn check_messages<'a>(
    messages: impl IntoIterator<Item = &'a [u8]>,
    descriptor: &MessageDescriptor,
    budget: usize,
) -> Result<(), Refused> {
    let budget = Budget::new(budget);
    let count = |mut message| fields(&mut message, Some(descriptor), &budget, 0).map(drop);
    let counted = messages.into_iter().try_for_each(count);
    counted.ok_or_else(|| if budget.holds() { Refused::Malformed } else { Refused::TooCostly })
}

/// Counts the fields of a message or of a group, and returns whether there is an `Any` in it.
/// `None` where it cannot go on.
fn fields(
    bytes: &mut &[u8],
    descriptor: Option<&MessageDescriptor>,
    budget: &Budget,
    depth: usize,
) -> Option<bool> {
    budget.spend(if depth > DEPTH_MAX { usize::MAX } else { MESSAGE }, depth)?;
    let any = descriptor.filter(|it| it.full_name() == "google.protobuf.Any");
    // Of an `Any`, whose fields can come in any order.
    let (mut packed, mut has_any) = ([&[][..]; 2], any.is_some());
    let mut singular_with_any = Vec::new();
    while !bytes.is_empty() {
        let (number, wire_type) = decode_key(bytes).ok()?;
        let field = descriptor.and_then(|descriptor| {
            let own = descriptor.get_field(number).map(|it| (it.kind(), it.cardinality()));
            own.or_else(|| descriptor.get_extension(number).map(|it| (it.kind(), it.cardinality())))
        });
        let (kind, cardinality) = field.unzip();
        // Unknown fields are kept, each number in a list of its own.
        budget.spend(if kind.is_some() { SCALAR } else { MESSAGE / 2 }, depth)?;
        let inner = kind.as_ref().and_then(Kind::as_message);
        let inner_has_any = match wire_type {
            WireType::Varint => decode_varint(bytes).ok().map(|_| false),
            WireType::ThirtyTwoBit => bytes.split_off(..4).map(|_| false),
            WireType::SixtyFourBit => bytes.split_off(..8).map(|_| false),
            WireType::StartGroup => fields(bytes, inner, budget, depth + 1),
            WireType::EndGroup => break,
            WireType::LengthDelimited => {
                let length = usize::try_from(decode_varint(bytes).ok()?).ok()?;
                let mut value = bytes.split_off(..length)?;
                if let 1 | 2 = number {
                    packed[number as usize - 1] = value;
                }
                match inner {
                    Some(_) => fields(&mut value, inner, budget, depth + 1),
                    None => budget.spend(of_bytes(value, kind.as_ref()), depth).map(|()| false),
                }
            }
        }?;
        has_any |= inner_has_any;
        if inner_has_any && cardinality != Some(Cardinality::Repeated) {
            // Both would be merged, possibly the type in one with the value in the other.
            (!singular_with_any.contains(&number)).then(|| singular_with_any.push(number))?;
        }
    }
    let [url, mut value] = packed;
    let name = any.and_then(|_| str::from_utf8(url).ok()?.rsplit('/').next());
    if let Some(inner) = name.and_then(|name| any?.parent_pool().get_message_by_name(name)) {
        fields(&mut value, Some(&inner), budget, depth + 1)?;
    }
    Some(has_any)
}

/// The cost of text, or of a packed list of numbers.
fn of_bytes(bytes: &[u8], kind: Option<&Kind>) -> usize {
    match kind.map(Kind::wire_type) {
        Some(WireType::Varint) => bytes.iter().filter(|byte| **byte < 0x80).count() * SCALAR,
        Some(WireType::ThirtyTwoBit) => bytes.len() / 4 * SCALAR,
        Some(WireType::SixtyFourBit) => bytes.len() / 8 * SCALAR,
        _ => bytes.len() / TEXT_BYTES,
    }
}

/// Counts a value in JSON. The elements of a list have the kind of the list.
#[derive(Clone)]
struct JsonValue<'a> {
    budget: &'a Budget,
    /// `None`: any, as in a `google.protobuf.Value`.
    kind: Option<Kind>,
    depth: usize,
}

impl JsonValue<'_> {
    fn spend<E: de::Error>(&self, units: usize) -> Result<(), E> {
        self.budget.spend(units, self.depth).ok_or_else(|| E::custom("the budget is spent"))
    }

    /// Times, wrappers and values are messages, too.
    fn scalar<E: de::Error>(&self, bytes: usize) -> Result<(), E> {
        let is_message = matches!(self.kind, None | Some(Kind::Message(_)));
        self.spend(SCALAR + if is_message { MESSAGE } else { 0 } + bytes / TEXT_BYTES)
    }

    fn inner(&self, kind: Option<Kind>) -> Self {
        Self { budget: self.budget, kind, depth: self.depth + 1 }
    }
}

impl<'de> DeserializeSeed<'de> for JsonValue<'_> {
    type Value = ();

    fn deserialize<D: de::Deserializer<'de>>(mut self, from: D) -> Result<(), D::Error> {
        let is_any = |message: &MessageDescriptor| {
            let name = message.full_name().strip_prefix("google.protobuf.");
            matches!(name, Some("Any" | "ListValue" | "Struct" | "Value"))
        };
        self.kind.take_if(|kind| kind.as_message().is_some_and(is_any));
        from.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for JsonValue<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E: de::Error>(self) -> Result<(), E> {
        self.scalar(0)
    }

    fn visit_bool<E: de::Error>(self, _: bool) -> Result<(), E> {
        self.scalar(0)
    }

    fn visit_i64<E: de::Error>(self, _: i64) -> Result<(), E> {
        self.scalar(0)
    }

    fn visit_u64<E: de::Error>(self, _: u64) -> Result<(), E> {
        self.scalar(0)
    }

    fn visit_f64<E: de::Error>(self, _: f64) -> Result<(), E> {
        self.scalar(0)
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<(), E> {
        // A `FieldMask` is a list of paths, with commas between them.
        let may_be_mask = matches!(self.kind, None | Some(Kind::Message(_)));
        self.spend(if may_be_mask { 2 * SCALAR * text.matches(',').count() } else { 0 })?;
        self.scalar(text.len())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        // A `Value` around a `ListValue`.
        self.spend(if self.kind.is_none() { 5 * MESSAGE / 2 } else { 3 * SCALAR })?;
        while list.next_element_seed(self.inner(self.kind.clone()))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<(), A::Error> {
        let message = self.kind.as_ref().and_then(Kind::as_message);
        self.spend(if message.is_none() { 5 * MESSAGE / 2 } else { MESSAGE })?;
        if let Some(entry) = message.filter(|message| message.is_map_entry()) {
            let value = self.inner(Some(entry.map_entry_value_field().kind()));
            while object.next_key::<IgnoredAny>()?.is_some() {
                self.spend(2 * SCALAR)?;
                object.next_value_seed(value.clone())?;
            }
            return Ok(());
        }
        while let Some(name) = object.next_key::<String>()? {
            let field = message.and_then(|message| {
                message.get_field_by_json_name(&name).or_else(|| message.get_field_by_name(&name))
            });
            self.spend(name.len() / TEXT_BYTES)?;
            object.next_value_seed(self.inner(field.map(|field| field.kind())))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;
    use prost_reflect::{DescriptorPool, DynamicMessage, prost_types};

    use super::*;

    fn google(name: &str) -> MessageDescriptor {
        DescriptorPool::global().get_message_by_name(&format!("google.protobuf.{name}")).unwrap()
    }

    fn list(element: &str, count: usize) -> String {
        format!("[{}]", vec![element; count].join(","))
    }

    fn fits(name: &str, json: &str, budget: usize) -> bool {
        json_fits(json.as_bytes(), Some(Kind::Message(google(name))), budget)
    }

    #[test]
    fn a_megabyte_of_usual_json_fits() {
        let record = r#"{"id":12345,"name":"a short name","tags":["a","b"],"price":1.25}"#;
        for (name, json) in [
            ("Value", list(record, 16_000)),
            ("Value", list("0.123456", 130_000)),
            ("FileDescriptorProto", format!(r#"{{"weakDependency":{}}}"#, list("1", 600_000))),
            ("EnumDescriptorProto", format!(r#"{{"value":{}}}"#, list(r#"{"number":7}"#, 100_000))),
        ] {
            assert!(json.len() > 1_000_000 && fits(name, &json, MAX), "{name}");
        }
    }

    #[test]
    fn values_and_levels_cost_in_both_directions() {
        let deep = |levels, inner: &str| "[".repeat(levels) + inner + &"]".repeat(levels);
        let in_any =
            |value: &str| format!(r#"{{"value":{value},"@type":"/google.protobuf.Value"}}"#);
        for (name, json, is_cheap) in [
            ("Value", list("0", 200), true),
            ("Value", list("[0]", 200), false),
            ("Value", deep(45, &list("0", 200)), false),
            ("Any", in_any(&list("0", 200)), true),
            ("Any", in_any(&list("0", 500)), false),
            ("FileDescriptorProto", format!(r#"{{"weakDependency":{}}}"#, list("1", 2000)), true),
            ("SourceCodeInfo.Location", format!(r#"{{"path":{}}}"#, list("1", 4000)), false),
        ] {
            assert_eq!(fits(name, &json, CHEAP), is_cheap, "{name} {}", &json[..60]);
            let mut text = serde_json::Deserializer::from_str(&json);
            let message = DynamicMessage::deserialize(google(name), &mut text).unwrap();
            let fits = check_messages([&message.encode_to_vec()[..]], &google(name), CHEAP).is_ok();
            assert_eq!(fits, is_cheap, "{name} {}", &json[..60]);
        }
    }

    #[test]
    fn nothing_hides_from_the_count() {
        let check = |name, message: &[u8]| check_messages([message], &google(name), MAX);
        assert_eq!(check("Empty", &[0x0b; 100_000]), Err(Refused::TooCostly), "groups");
        assert!(!fits("FieldMask", &format!("{:?}", "a,".repeat(5000)), CHEAP));
        // The value of an `Option` is an `Any`.
        let option = |url: &str, value: &[u8]| {
            let value = Some(prost_types::Any { type_url: url.into(), value: value.into() });
            prost_types::Option { value, ..Default::default() }.encode_to_vec()
        };
        let url = "/google.protobuf.ListValue";
        assert_eq!(check("Option", &option(url, b"\x0a\x00")), Ok(()));
        assert_eq!(check("Option", &option(url, b"\xff")), Err(Refused::Malformed));
        let halves = [option(url, b""), option("", b"\x0a\x00")].concat();
        assert_eq!(check("Option", &halves), Err(Refused::Malformed));
    }
}
