//! From JSON to encoded protobuf.
//!
//! The bytes of a message must not change between releases: a retry may reach an upgraded node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use base64::Engine;
use base64::alphabet::{STANDARD, URL_SAFE};
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use prost::Message;
use prost::encoding::{self, WireType, encode_key, encode_varint};
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor};
use serde::de::value::{self, StrDeserializer};
use serde::de::{Deserialize, Deserializer, Error as _};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::tree::{Json, Member};
use super::{Plain, WellKnown, has_uuid_option, is_null_value, packed_type};

/// Reads one message, and encodes it. Unknown names are errors, and so is a field or a key that
/// appears twice.
pub fn read<'de, D: Deserializer<'de>>(
    descriptor: &MessageDescriptor,
    from: D,
) -> Result<Vec<u8>, D::Error> {
    message(descriptor, &Json::deserialize(from)?).map_err(D::Error::custom)
}

/// Parses JSON that is changed before it is [`read`]. Unlike `serde_json`, which keeps the last
/// value, it rejects a name that appears twice in an object.
pub fn parse(text: &[u8]) -> serde_json::Result<Value> {
    untyped(serde_json::from_slice(text)?).map_err(serde_json::Error::custom)
}

fn untyped(json: Json) -> Result<Value, Wrong> {
    Ok(match json {
        Json::Null => Value::Null,
        Json::Bool(flag) => flag.into(),
        Json::Number(number) => number.into(),
        Json::Text(text) => text.into(),
        Json::List(elements) => elements.into_iter().map(untyped).collect::<Result<_, _>>()?,
        Json::Object(members) => {
            let mut object = Map::new();
            for (name, json) in members {
                if object.contains_key(&name) {
                    return Err(Wrong::twice("name", &name));
                }
                object.insert(name, untyped(json)?);
            }
            object.into()
        }
    })
}

/// What is wrong, and where.
pub(super) struct Wrong {
    why: String,
    /// `.items[2].count`
    path: String,
}

type Encoded = Result<Vec<u8>, Wrong>;

impl Wrong {
    fn expected(what: impl fmt::Display) -> Self {
        format!("invalid value, expected {what}").into()
    }

    fn twice(what: &str, name: &str) -> Self {
        format!("the {what} '{name}' appears twice").into()
    }

    fn inside(mut self, step: fmt::Arguments<'_>) -> Self {
        self.path = format!("{step}{}", self.path);
        self
    }
}

impl From<String> for Wrong {
    fn from(why: String) -> Self {
        Self { why, path: String::new() }
    }
}

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.trim_start_matches('.') {
            "" => f.write_str(&self.why),
            path => write!(f, "in {path}: {}", self.why),
        }
    }
}

fn message(descriptor: &MessageDescriptor, json: &Json) -> Encoded {
    if let Json::Text(_) | Json::Number(_) = json
        && let Some(plain) = Plain::of(descriptor)
    {
        let rule = match plain {
            Plain::Money => {
                ", no separator of thousands, and a currency without a prefix such as k; for any \
                 other currency, use an object with currencyCode, units and nanos"
            }
            _ => "",
        };
        let expected = || Wrong::expected(format_args!("a string with {}{rule}", plain.expected()));
        return text(json).ok().and_then(|text| plain.read(text)).ok_or_else(expected);
    }
    match WellKnown::of(descriptor) {
        None => fields(descriptor, object(json)?.iter()),
        Some(WellKnown::Any) => any(descriptor, object(json)?),
        Some(WellKnown::Struct) => structure(object(json)?),
        Some(WellKnown::ListValue) => list_value(list(json)?),
        Some(WellKnown::Value) => any_value(json),
        Some(WellKnown::Wrapper(kind)) => Field::plain(1, kind).encode(json),
        // A mask's text cannot have all paths, such as `line_1`.
        Some(WellKnown::FieldMask) if matches!(json, Json::Object(_)) => {
            fields(descriptor, object(json)?.iter())
        }
        Some(WellKnown::FieldMask) => {
            let paths: Vec<_> = text(json)?.split(',').map(str::trim).collect();
            Ok(parsed(descriptor, &paths.join(","))?.encode_to_vec())
        }
        Some(WellKnown::Duration) => Ok(parsed(descriptor, text(json)?)?.encode_to_vec()),
        Some(WellKnown::Timestamp) => timestamp(descriptor, text(json)?),
    }
}

/// A well-known message from its text.
fn parsed(descriptor: &MessageDescriptor, text: &str) -> Result<DynamicMessage, Wrong> {
    let from = StrDeserializer::<value::Error>::new(text);
    DynamicMessage::deserialize(descriptor.clone(), from).map_err(|error| error.to_string().into())
}

/// `prost` reads second 60 of any minute as second 59. That is right only for a leap second, which
/// ends a day in UTC.
fn timestamp(descriptor: &MessageDescriptor, text: &str) -> Encoded {
    const DAY_SECONDS: i64 = 86_400;

    let message = parsed(descriptor, text)?;
    let seconds = message.get_field_by_number(1).and_then(|it| it.as_i64()).unwrap_or_default();
    let has_second_60 = text.split(':').nth(2).is_some_and(|rest| rest.starts_with("60"));
    if has_second_60 && (seconds + 1) % DAY_SECONDS != 0 {
        return Err(Wrong::expected("a time whose seconds are below 60"));
    }
    Ok(message.encode_to_vec())
}

fn fields<'a>(
    descriptor: &MessageDescriptor,
    members: impl Iterator<Item = &'a Member>,
) -> Encoded {
    let mut encoded = BTreeMap::new();
    let mut given = BTreeSet::new();
    for (name, json) in members {
        let field = Field::named(descriptor, name);
        let field = field.ok_or_else(|| format!("unrecognized field name '{name}'"))?;
        if !given.insert(field.number) {
            return Err(Wrong::twice("field", name));
        }
        if matches!(json, Json::Null) && !field.takes_null() {
            continue;
        }
        if let Some(oneof) = &field.oneof
            && oneof.fields().any(|other| encoded.contains_key(&other.number()))
        {
            return Err(format!("multiple fields provided for oneof '{}'", oneof.name()).into());
        }
        let bytes = field.encode(json).map_err(|wrong| wrong.inside(format_args!(".{name}")))?;
        encoded.insert(field.number, bytes);
    }
    Ok(joined(encoded.into_values()))
}

fn joined(parts: impl Iterator<Item = Vec<u8>>) -> Vec<u8> {
    let join = |mut all: Vec<u8>, part: Vec<u8>| {
        all.extend_from_slice(&part);
        all
    };
    parts.reduce(join).unwrap_or_default()
}

/// A field or an extension.
pub(super) struct Field {
    pub(super) number: u32,
    pub(super) kind: Kind,
    pub(super) shape: Shape,
    pub(super) is_group: bool,
    /// Of bytes. The text of a UUID is also valid base64, of other bytes.
    is_uuid: bool,
    oneof: Option<OneofDescriptor>,
}

pub(super) enum Shape {
    /// Its default value is left out.
    Implicit,
    Explicit,
    List,
    Packed,
}

impl Shape {
    fn new(has_presence: bool, is_list: bool, is_packed: bool) -> Self {
        match (has_presence, is_list) {
            _ if is_packed => Self::Packed,
            (_, true) => Self::List,
            (true, false) => Self::Explicit,
            (false, false) => Self::Implicit,
        }
    }
}

impl Field {
    fn plain(number: u32, kind: Kind) -> Self {
        Self { number, kind, shape: Shape::Implicit, is_group: false, is_uuid: false, oneof: None }
    }

    pub(super) fn of(field: &FieldDescriptor) -> Self {
        let is_list = field.is_list() || field.is_map();
        Self {
            shape: Shape::new(field.supports_presence(), is_list, field.is_packed()),
            is_group: field.is_group(),
            is_uuid: field.kind() == Kind::Bytes && has_uuid_option(field),
            oneof: field.containing_oneof(),
            ..Self::plain(field.number(), field.kind())
        }
    }

    pub(super) fn named(message: &MessageDescriptor, name: &str) -> Option<Self> {
        let own = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name));
        own.as_ref().map(Self::of).or_else(|| {
            let field = message.get_extension_by_json_name(name)?;
            Some(Self {
                shape: Shape::new(true, field.is_list() || field.is_map(), field.is_packed()),
                is_group: field.is_group(),
                ..Self::plain(field.number(), field.kind())
            })
        })
    }

    /// Whether `null` is a value. Otherwise it leaves the field out.
    pub(super) fn takes_null(&self) -> bool {
        let is_value =
            matches!(self.kind.as_message().and_then(WellKnown::of), Some(WellKnown::Value));
        matches!(self.shape, Shape::Implicit | Shape::Explicit)
            && (is_value || is_null_value(&self.kind))
    }

    fn encode(&self, json: &Json) -> Encoded {
        let mut out = Vec::new();
        match (&self.shape, &self.kind) {
            (Shape::List, Kind::Message(entry)) if entry.is_map_entry() => {
                for entry in entries(entry, object(json)?)? {
                    delimited(self.number, &entry, &mut out);
                }
            }
            (Shape::List, _) => self.each(json, |value| self.put(&value, &mut out))?,
            (Shape::Packed, _) => {
                let mut values = Vec::new();
                self.each(json, |value| values.extend_from_slice(&value))?;
                unless_empty(self.number, &values, &mut out);
            }
            (Shape::Implicit | Shape::Explicit, _) => {
                self.put_unless_default(&self.payload(json)?, &mut out);
            }
        }
        Ok(out)
    }

    /// One value, without tag and length.
    pub(super) fn payload(&self, json: &Json) -> Encoded {
        match json {
            Json::Text(text) if self.is_uuid => uuid(text),
            _ => payload(&self.kind, json),
        }
    }

    /// Encodes each element of a list.
    fn each(&self, json: &Json, mut take: impl FnMut(Vec<u8>)) -> Result<(), Wrong> {
        for (at, json) in list(json)?.iter().enumerate() {
            take(self.payload(json).map_err(|wrong| wrong.inside(format_args!("[{at}]")))?);
        }
        Ok(())
    }

    /// The same as [`put`](Self::put), but leaves out the default of a field without presence.
    pub(super) fn put_unless_default(&self, value: &[u8], out: &mut Vec<u8>) {
        let is_default = match self.kind.wire_type() {
            WireType::LengthDelimited => value.is_empty(),
            _ => value.iter().all(|byte| *byte == 0),
        };
        if !is_default || !matches!(self.shape, Shape::Implicit) {
            self.put(value, out);
        }
    }

    /// Appends one value with its tag.
    fn put(&self, value: &[u8], out: &mut Vec<u8>) {
        match self.kind.wire_type() {
            _ if self.is_group => {
                encode_key(self.number, WireType::StartGroup, out);
                out.extend_from_slice(value);
                encode_key(self.number, WireType::EndGroup, out);
            }
            WireType::LengthDelimited => delimited(self.number, value, out),
            wire_type => {
                encode_key(self.number, wire_type, out);
                out.extend_from_slice(value);
            }
        }
    }
}

fn delimited(number: u32, value: &[u8], out: &mut Vec<u8>) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(value.len() as u64, out);
    out.extend_from_slice(value);
}

fn unless_empty(number: u32, value: &[u8], out: &mut Vec<u8>) {
    if !value.is_empty() {
        delimited(number, value, out);
    }
}

/// The entries of a map, in the order of their keys.
fn entries(entry: &MessageDescriptor, members: &[Member]) -> Result<Vec<Vec<u8>>, Wrong> {
    let [key, value] =
        [entry.map_entry_key_field(), entry.map_entry_value_field()].map(|it| Field::of(&it));
    let mut sorted = BTreeMap::new();
    for (name, json) in members {
        let (order, as_json) = match (&key.kind, name.parse::<bool>()) {
            (Kind::String, _) => ((0, &**name), Json::Text(name.clone())),
            (Kind::Bool, Ok(flag)) => ((i128::from(flag), ""), Json::Bool(flag)),
            _ => ((whole(name).unwrap_or(0), ""), Json::Text(name.clone())),
        };
        let both = key.encode(&as_json).and_then(|key| Ok([key, value.encode(json)?].concat()));
        let both = both.map_err(|wrong| wrong.inside(format_args!("[{name:?}]")))?;
        if sorted.insert(order, both).is_some() {
            return Err(Wrong::twice("key", name));
        }
    }
    Ok(sorted.into_values().collect())
}

fn payload(kind: &Kind, json: &Json) -> Encoded {
    let varint = |number: u64| {
        let mut out = Vec::new();
        encode_varint(number, &mut out);
        out
    };
    let signed = |number: i64| varint(number as u64);
    let zigzag = |number: i64| signed((number << 1) ^ (number >> 63));
    Ok(match kind {
        Kind::Message(descriptor) => message(descriptor, json)?,
        Kind::Double => float::<f64>(json)?.to_le_bytes().into(),
        Kind::Float => float::<f32>(json)?.to_le_bytes().into(),
        Kind::Int32 => signed(integer(json, [i32::MIN, i32::MAX])?.into()),
        Kind::Int64 => signed(integer(json, [i64::MIN, i64::MAX])?),
        Kind::Uint32 => varint(integer(json, [0, u32::MAX])?.into()),
        Kind::Uint64 => varint(integer(json, [0, u64::MAX])?),
        Kind::Sint32 => zigzag(integer(json, [i32::MIN, i32::MAX])?.into()),
        Kind::Sint64 => zigzag(integer(json, [i64::MIN, i64::MAX])?),
        Kind::Fixed32 => integer(json, [0, u32::MAX])?.to_le_bytes().into(),
        Kind::Fixed64 => integer(json, [0, u64::MAX])?.to_le_bytes().into(),
        Kind::Sfixed32 => integer(json, [i32::MIN, i32::MAX])?.to_le_bytes().into(),
        Kind::Sfixed64 => integer(json, [i64::MIN, i64::MAX])?.to_le_bytes().into(),
        Kind::String => text(json)?.into(),
        Kind::Bytes => bytes(text(json)?)?,
        Kind::Bool => match json {
            Json::Bool(flag) => vec![u8::from(*flag)],
            _ => return Err(Wrong::expected("a boolean")),
        },
        Kind::Enum(values) => signed(match json {
            Json::Null if is_null_value(kind) => 0,
            Json::Number(_) => integer(json, [i32::MIN, i32::MAX])?.into(),
            _ => {
                let name = text(json)?;
                let value = values.get_value_by_name(name);
                value.ok_or_else(|| format!("unrecognized enum value '{name}'"))?.number().into()
            }
        }),
    })
}

fn object(json: &Json) -> Result<&[Member], Wrong> {
    if let Json::Object(members) = json { Ok(members) } else { Err(Wrong::expected("an object")) }
}

fn list(json: &Json) -> Result<&[Json], Wrong> {
    if let Json::List(elements) = json { Ok(elements) } else { Err(Wrong::expected("a list")) }
}

fn text(json: &Json) -> Result<&str, Wrong> {
    if let Json::Text(text) = json { Ok(text) } else { Err(Wrong::expected("a string")) }
}

/// Either alphabet, with or without padding.
fn bytes(text: &str) -> Encoded {
    const LENIENT: GeneralPurposeConfig = GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent);
    static ENGINES: [GeneralPurpose; 2] =
        [GeneralPurpose::new(&STANDARD, LENIENT), GeneralPurpose::new(&URL_SAFE, LENIENT)];
    let engine = &ENGINES[usize::from(text.contains('-') || text.contains('_'))];
    engine.decode(text).map_err(|error| format!("invalid base64: {error}").into())
}

/// The text of a UUID, or its 16 bytes in base64, or nothing.
///
/// A mistyped UUID is often valid base64, and would reach the module as unrelated bytes.
fn uuid(text: &str) -> Encoded {
    if let Ok(id) = Uuid::try_parse(text) {
        return Ok(id.into_bytes().into());
    }

    // The first 22 characters of a UUID would decode to 16 bytes.
    let is_cut_off = text.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'-')
        && text.bytes().any(|byte| byte.is_ascii_digit());
    let id = bytes(text).ok().filter(|id| text.is_empty() || id.len() == 16 && !is_cut_off);
    id.ok_or_else(|| {
        Wrong::expected(
            "a UUID such as 0192f0c1-7a8b-7cde-af00-112233445566, or 16 bytes in base64",
        )
    })
}

fn integer<T: TryFrom<i128> + fmt::Display>(json: &Json, [min, max]: [T; 2]) -> Result<T, Wrong> {
    let number = match json {
        Json::Number(number) => number.as_i128().or_else(|| whole(&number.to_string())),
        Json::Text(text) => whole(text),
        _ => None,
    };
    let number = number.and_then(|number| T::try_from(number).ok());
    let expected = || Wrong::expected(format_args!("a whole number from {min} to {max}"));
    let number = number.ok_or_else(expected)?;

    if may_be_rounded(json) {
        return Err(Wrong::expected(
            "plain digits or a string, since a point or an exponent can round a number this large",
        ));
    }
    Ok(number)
}

/// The parser makes a double of a number with a point or an exponent. From 2^53 on, one double
/// stands for several integers.
fn may_be_rounded(json: &Json) -> bool {
    const EXACT_END: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

    let Json::Number(number) = json else { return false };
    number.is_f64() && number.as_f64().is_some_and(|double| double.abs() >= EXACT_END)
}

/// The exact value of `12`, `12.0` or `1.2e1`.
fn whole(text: &str) -> Option<i128> {
    if let Ok(number) = text.parse() {
        return Some(number);
    }
    let (digits, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (before, after) = digits.split_once('.').unwrap_or((digits, ""));
    let after = after.trim_end_matches('0');
    let is_digits = after.bytes().all(|byte| byte.is_ascii_digit());
    let number: i128 = format!("{before}{after}").parse().ok().filter(|_| is_digits)?;
    let exponent = exponent.parse::<i32>().ok()?.checked_sub(after.len().try_into().ok()?)?;
    let scale = 10_i128.checked_pow(exponent.unsigned_abs())?;
    match exponent {
        0.. => number.checked_mul(scale),
        _ => (number % scale == 0).then(|| number / scale),
    }
}

/// Goes by the digits of a number: rounding them to a double first would change some floats.
fn float<T: FromStr + Into<f64> + Copy>(json: &Json) -> Result<T, Wrong> {
    let digits = match json {
        Json::Number(number) => &number.to_string(),
        Json::Text(text) => text,
        _ => return Err(Wrong::expected("a number")),
    };
    let number: T = digits.parse().map_err(|_| Wrong::expected("a number"))?;
    if Into::<f64>::into(number).is_infinite() && digits.contains(|c: char| c.is_ascii_digit()) {
        return Err("the number is out of range".to_owned().into());
    }
    Ok(number)
}

/// `google.protobuf.Any`
fn any(descriptor: &MessageDescriptor, members: &[Member]) -> Encoded {
    if members.is_empty() {
        return Ok(Vec::new());
    }
    let at = members.iter().position(|(name, _)| name == "@type");
    let at = at.ok_or_else(|| "expected '@type' field".to_owned())?;
    let url = text(&members[at].1)?;
    let inner = packed_type(descriptor, url)?;
    let others: Vec<_> = members[..at].iter().chain(&members[at + 1..]).collect();
    if others.iter().any(|(name, _)| name == "@type") {
        return Err(Wrong::twice("field", "@type"));
    }
    let is_special = WellKnown::of(&inner).is_some();
    // Some libraries write a `value` for `Empty`, too.
    let may_have_value = is_special || inner.full_name() == "google.protobuf.Empty";
    let value = match others[..] {
        [(name, json)] if may_have_value && name == "value" => message(&inner, json)?,
        _ if is_special => return Err(Wrong::expected("only the fields '@type' and 'value'")),
        _ => fields(&inner, others.into_iter())?,
    };
    let mut out = Vec::new();
    delimited(1, url.as_bytes(), &mut out);
    unless_empty(2, &value, &mut out);
    Ok(out)
}

/// `google.protobuf.Value`
fn any_value(json: &Json) -> Encoded {
    let mut out = Vec::new();
    match json {
        Json::Null => encoding::int32::encode(1, &0, &mut out),
        Json::Number(number) => {
            let number = number.as_f64().expect("serde_json has no arbitrary precision here");
            encoding::double::encode(2, &number, &mut out);
        }
        Json::Text(text) => delimited(3, text.as_bytes(), &mut out),
        Json::Bool(flag) => encoding::bool::encode(4, flag, &mut out),
        Json::Object(members) => delimited(5, &structure(members)?, &mut out),
        Json::List(elements) => delimited(6, &list_value(elements)?, &mut out),
    }
    Ok(out)
}

/// `google.protobuf.Struct`
fn structure(members: &[Member]) -> Encoded {
    let mut sorted = BTreeMap::new();
    for (name, json) in members {
        if sorted.insert(name, json).is_some() {
            return Err(Wrong::twice("key", name));
        }
    }

    let mut out = Vec::new();
    for (name, json) in sorted {
        let mut entry = Vec::new();
        unless_empty(1, name.as_bytes(), &mut entry);
        delimited(2, &any_value(json)?, &mut entry);
        delimited(1, &entry, &mut out);
    }
    Ok(out)
}

/// `google.protobuf.ListValue`
fn list_value(elements: &[Json]) -> Encoded {
    let mut out = Vec::new();
    for json in elements {
        delimited(1, &any_value(json)?, &mut out);
    }
    Ok(out)
}
