//! Random messages, encoded as a node must encode them: fields and keys in order, no defaults.

use std::collections::BTreeMap;

use prost::{Message, encoding};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use prost_types::{Any, Duration, FieldMask, Timestamp};
use rand::RngExt;
use rand::rngs::StdRng;

pub(super) const ALL_TYPES: &str = "protobuf_test_messages.proto3.TestAllTypesProto3";
const DEPTH_MAX: usize = 5;

pub(super) fn message(rng: &mut StdRng, descriptor: &MessageDescriptor, depth: usize) -> Vec<u8> {
    let nanos = pick(rng, &[0, 1, 1000, 1_000_000]) * rng.random_range(0..1000);
    match descriptor.full_name() {
        "google.protobuf.Timestamp" => {
            let seconds = rng.random_range(-62_135_596_800..=253_402_300_799);
            Timestamp { seconds, nanos }.encode_to_vec()
        }
        "google.protobuf.Duration" => {
            let seconds = pick(rng, &[0, 1]) * rng.random_range(0..315_576_000_000);
            let sign = pick(rng, &[-1, 1]);
            Duration { seconds: seconds * i64::from(sign), nanos: nanos * sign }.encode_to_vec()
        }
        "google.protobuf.FieldMask" => {
            let paths = ["a", "b_c.d_e"][..rng.random_range(0..=2)].iter();
            FieldMask { paths: paths.map(ToString::to_string).collect() }.encode_to_vec()
        }
        "google.protobuf.Any" if depth >= DEPTH_MAX => Vec::new(),
        "google.protobuf.Any" => {
            let known = pick(rng, &["Any", "DoubleValue", "Duration", "Empty", "Struct", "Value"]);
            let name = if rng.random() { ALL_TYPES } else { &format!("google.protobuf.{known}") };
            let inner = descriptor.parent_pool().get_message_by_name(name).unwrap();
            let value = message(rng, &inner, depth + 1);
            Any { type_url: format!("type.googleapis.com/{name}"), value }.encode_to_vec()
        }
        "google.protobuf.Value" => {
            // It has exactly one field, and its numbers are finite.
            let number = rng.random_range(1..=if depth < DEPTH_MAX { 6 } else { 4 });
            let mut out = Vec::new();
            match descriptor.get_field(number).unwrap().kind() {
                Kind::Double => {
                    let finite = Some(double(rng)).filter(|it| it.is_finite()).unwrap_or(0.1);
                    encoding::double::encode(number, &finite, &mut out);
                }
                kind => out = value(rng, number, &kind, depth).bytes,
            }
            out
        }
        _ => fields(rng, descriptor, depth),
    }
}

fn fields(rng: &mut StdRng, descriptor: &MessageDescriptor, depth: usize) -> Vec<u8> {
    let all: BTreeMap<_, _> = descriptor.fields().map(|field| (field.number(), field)).collect();
    let members: Vec<_> = all.values().filter(|it| it.containing_oneof().is_some()).collect();
    let member = members.get(rng.random_range(0..=members.len())).map(|field| field.number());
    let share = match depth {
        _ if all.len() < 10 => 0.8,
        0 => 0.8,
        1..DEPTH_MAX => 0.03,
        _ => 0.0,
    };
    let mut out = Vec::new();
    for (number, field) in &all {
        let is_set = match field.containing_oneof() {
            Some(_) => member == Some(*number) && depth < DEPTH_MAX,
            None => rng.random_bool(share),
        };
        if is_set {
            out.extend(encoded_field(rng, field, depth));
        }
    }
    out
}

fn encoded_field(rng: &mut StdRng, field: &FieldDescriptor, depth: usize) -> Vec<u8> {
    let (number, kind, count) = (field.number(), field.kind(), rng.random_range(1..=4));
    let single = |rng: &mut StdRng, field: &FieldDescriptor| {
        let Value { bytes, order, is_default } = value(rng, field.number(), &field.kind(), depth);
        (order, if is_default && !field.supports_presence() { Vec::new() } else { bytes })
    };
    let mut out = Vec::new();
    match kind.as_message().filter(|_| field.is_map()) {
        Some(entry) => {
            let entries = (0..count).map(|_| {
                let (order, key) = single(rng, &entry.map_entry_key_field());
                (order, [key, single(rng, &entry.map_entry_value_field()).1].concat())
            });
            for entry in entries.collect::<BTreeMap<_, _>>().values() {
                encoding::bytes::encode(number, entry, &mut out);
            }
        }
        None if field.is_packed() => {
            // Without the byte of their tag.
            let values = (0..count).flat_map(|_| value(rng, 1, &kind, depth).bytes.split_off(1));
            encoding::bytes::encode(number, &values.collect::<Vec<_>>(), &mut out);
        }
        None if field.is_list() => {
            out.extend((0..count).flat_map(|_| value(rng, number, &kind, depth).bytes));
        }
        None => out = single(rng, field).1,
    }
    out
}

struct Value {
    /// With its tag.
    bytes: Vec<u8>,
    /// As the key of a map.
    order: (i128, String),
    is_default: bool,
}

fn value(rng: &mut StdRng, number: u32, kind: &Kind, depth: usize) -> Value {
    let mut bytes = Vec::new();
    let any = rng.random::<u64>();
    let bits = pick(rng, &[0, 1, u64::MAX, 1 << 31, 1 << 63, (1 << 53) + 1, any, any, any % 300]);
    let text = |rng: &mut StdRng| {
        let any = rng.random::<char>();
        pick(rng, &['a', 'b', '"', '\\', '\0', '\n', '\u{9b}', '\u{feff}', 'é', '😀', any])
    };
    let mut key = String::new();
    macro_rules! put {
        ($type:ident, $value:expr) => {{
            let value = $value;
            encoding::$type::encode(number, &value, &mut bytes);
            value
        }};
    }
    // It is 0 for a default.
    let order: i128 = match kind {
        Kind::Int32 => put!(int32, bits as i32).into(),
        Kind::Int64 => put!(int64, bits as i64).into(),
        Kind::Uint32 => put!(uint32, bits as u32).into(),
        Kind::Uint64 => put!(uint64, bits).into(),
        Kind::Sint32 => put!(sint32, bits as i32).into(),
        Kind::Sint64 => put!(sint64, bits as i64).into(),
        Kind::Fixed32 => put!(fixed32, bits as u32).into(),
        Kind::Fixed64 => put!(fixed64, bits).into(),
        Kind::Sfixed32 => put!(sfixed32, bits as i32).into(),
        Kind::Sfixed64 => put!(sfixed64, bits as i64).into(),
        Kind::Bool => put!(bool, rng.random::<bool>()).into(),
        Kind::Double => put!(double, double(rng)).to_bits().into(),
        Kind::Float => put!(float, float(rng)).to_bits().into(),
        Kind::Enum(values) if values.name() == "NullValue" => put!(int32, 0).into(),
        Kind::Enum(_) => put!(int32, rng.random_range(-2..5_i32)).into(),
        Kind::String => {
            key = put!(string, (0..any % 5).map(|_| text(rng)).collect::<String>());
            (!key.is_empty()).into()
        }
        Kind::Bytes => {
            let value = (0..any % 7).map(|_| rng.random()).collect::<Vec<u8>>();
            (!put!(bytes, value).is_empty()).into()
        }
        Kind::Message(inner) => {
            put!(bytes, message(rng, inner, depth + 1));
            1
        }
    };
    Value { bytes, order: (order, key), is_default: order == 0 }
}

/// JSON has only one NaN.
fn double(rng: &mut StdRng) -> f64 {
    let any = Some(f64::from_bits(rng.random())).filter(|it| !it.is_nan()).unwrap_or(f64::NAN);
    let special = pick(rng, &[0.0, -0.0, f64::MAX, 5e-324, f64::NAN, f64::NEG_INFINITY]);
    let (fraction, price) = (rng.random(), f64::from(rng.random::<i32>()) / 100.0);
    pick(rng, &[any, special, fraction, price])
}

fn float(rng: &mut StdRng) -> f32 {
    let any = Some(f32::from_bits(rng.random())).filter(|it| !it.is_nan()).unwrap_or(f32::NAN);
    let special = pick(rng, &[0.0, -0.0, f32::MAX, 1e-45, f32::NAN, f32::INFINITY]);
    let fraction = rng.random();
    pick(rng, &[any, special, fraction])
}

fn pick<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    values[rng.random_range(0..values.len())]
}
