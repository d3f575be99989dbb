//! Plans against the translation through a tree, on seeded messages. What a plan takes must have the
//! same bytes, and so it must decline all that the other refuses.

use std::sync::LazyLock;

use prost::encoding::{WireType, encode_key, encode_varint};
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, MessageDescriptor};
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::{Plan, Plans, Room};
use crate::{Shown, read};

const SEEDS: u64 = 4000;
const ROOM: Room = Room { values: usize::MAX, bytes: usize::MAX };

const NEW: &str = r#"
    syntax = "proto3";
    import "google/protobuf/any.proto";
    import "google/protobuf/duration.proto";
    import "google/protobuf/empty.proto";
    import "google/protobuf/field_mask.proto";
    import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    import "old.proto";
    enum Colour { option allow_alias = true; NONE = 0; RED = 1; CRIMSON = 1; COLD = -1; }
    message Plain {
      double a_double = 1; float a_float = 2; int32 an_int32 = 3; int64 an_int64 = 4;
      uint32 a_uint32 = 5; uint64 a_uint64 = 6; sint32 a_sint32 = 7; sint64 a_sint64 = 8;
      fixed32 a_fixed32 = 9; fixed64 a_fixed64 = 10; sfixed32 a_sfixed32 = 11;
      sfixed64 a_sfixed64 = 12; bool flag = 13; string text = 14; bytes data = 15;
      Colour colour = 16; optional int32 maybe = 17; optional string perhaps = 18;
      oneof choice { string word = 19; Plain inner = 40; uint64 count = 41; }
      repeated Plain items = 20; repeated sint64 numbers = 21; repeated string texts = 22;
      repeated Colour colours = 23; repeated float floats = 24 [packed = false];
      google.protobuf.Timestamp at = 25; repeated google.protobuf.Duration spans = 26;
      google.protobuf.Int64Value big = 27; google.protobuf.FloatValue small = 28;
      google.protobuf.BytesValue blob = 29; google.protobuf.Empty nothing = 30;
      string renamed = 3000 [json_name = "a \"name\""];
    }
    message Rich {
      map<string, Plain> by_name = 1; map<sint32, double> by_number = 2;
      map<bool, Colour> by_flag = 3; map<uint64, google.protobuf.StringValue> by_id = 4;
      google.protobuf.Struct extra = 5; repeated google.protobuf.Value values = 6;
      google.protobuf.NullValue null = 7; Plain plain = 8; Old old = 9; Rare rare = 10;
    }
    message Rare { google.protobuf.Any any = 1; google.protobuf.FieldMask mask = 2; Open open = 3; }
"#;

const OLD: &str = r#"
    syntax = "proto2";
    enum Size { SMALL = 3; LARGE = 0; }
    message Old {
      optional int32 number = 1 [default = 7]; required string name = 2; optional Size size = 3;
      repeated bool flags = 4; map<int32, Size> sizes = 5; repeated group Part = 6 { optional int32 x = 1; }
    }
    message Open { optional int32 own = 1; extensions 2 to 9; }
    extend Open { optional string added = 2; }
"#;

static PLANS: LazyLock<[Plan; 2]> = LazyLock::new(|| {
    let dir = tempfile::tempdir().unwrap();
    for (name, text) in [("new.proto", NEW), ("old.proto", OLD)] {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    let files = protox::compile(["new.proto"], [dir.path()]).unwrap();
    let pool = DescriptorPool::from_file_descriptor_set(files).unwrap();
    let plans = Plans::new(&pool);
    ["Plain", "Rich"].map(|name| plans.of(&pool.get_message_by_name(name).unwrap()))
});

const BITS: [u64; 14] = [
    0,
    1,
    3,
    300,
    999_999_999,
    1 << 31,
    1 << 32,
    1 << 63,
    u64::MAX,
    0x7f80_0000,
    0x7ff8 << 48,
    0x3fb9_9999_9999_999a,
    253_402_300_799,
    253_402_300_800,
];
const TEXTS: [&[u8]; 7] =
    [b"", b"a", b"Z", b"two words", b"\"\\/\n\x01\x7f", "\u{e9}\u{1f600}".as_bytes(), &[b'x'; 200]];

/// Makes messages on the wire. Each choice is an odd one with a probability of `oddness`.
struct Maker {
    random: StdRng,
    oddness: f64,
}

impl Maker {
    fn new(seed: u64) -> Self {
        Self { random: StdRng::seed_from_u64(seed), oddness: [0.0, 0.02][seed as usize / 2 % 2] }
    }

    fn is_odd(&mut self) -> bool {
        self.random.random_bool(self.oddness)
    }

    fn message(&mut self, of: &MessageDescriptor, depth: u32) -> Vec<u8> {
        let (mut all, mut oneofs) = (Vec::new(), Vec::new());
        let is_value = of.full_name() == "google.protobuf.Value";
        let share =
            (1.5 / of.fields().len().max(1) as f64).clamp(0.2, 0.7) / f64::from(depth / 3 + 1);
        for field in of.fields() {
            let oneof = field.containing_oneof();
            let is_wanted = self.random.random_bool(share) || is_value && field.number() == 4;
            if !is_wanted || oneof.is_some() && oneofs.contains(&oneof) && !self.is_odd() {
                continue;
            }
            oneofs.push(oneof);
            let repeats = field.is_list() || field.is_map() || self.is_odd();
            for _ in 0..if repeats { self.random.random_range(1..3) } else { 1 } {
                let kind = if self.is_odd() { Kind::Fixed32 } else { field.kind() };
                let number =
                    if self.is_odd() { self.random.random_range(1..50) } else { field.number() };
                let is_packed = field.is_list() && self.random.random();
                all.push(self.field(number, &kind, is_packed, depth));
            }
        }
        if self.random.random_bool(0.2) {
            all.shuffle(&mut self.random);
        }
        let mut bytes = all.concat();
        if self.is_odd() && !bytes.is_empty() {
            let at = self.random.random_range(..bytes.len());
            bytes[at] = self.random.random();
        }
        bytes
    }

    fn field(&mut self, number: u32, kind: &Kind, is_packed: bool, depth: u32) -> Vec<u8> {
        let (mut out, mut wire_type) = (Vec::new(), kind.wire_type());
        let mut content = self.value(kind, depth);
        if is_packed && wire_type != WireType::LengthDelimited {
            let count = self.random.random_range(0..3);
            content = (0..count).flat_map(|_| self.value(kind, depth)).collect();
            wire_type = WireType::LengthDelimited;
        }
        encode_key(number, wire_type, &mut out);
        if wire_type == WireType::LengthDelimited {
            encode_varint(content.len() as u64, &mut out);
        }
        [out, content].concat()
    }

    fn value(&mut self, kind: &Kind, depth: u32) -> Vec<u8> {
        let (bits, mut out) = (*BITS.choose(&mut self.random).unwrap(), Vec::new());
        match (kind, kind.wire_type()) {
            (Kind::Message(of), _) if depth < 6 => out = self.message(of, depth + 1),
            (Kind::Message(_), _) => {}
            (_, WireType::Varint) => encode_varint(bits, &mut out),
            (_, WireType::SixtyFourBit) => out.extend(bits.to_le_bytes()),
            (_, WireType::ThirtyTwoBit) => out.extend((bits as u32).to_le_bytes()),
            _ if self.is_odd() => out.push(0xff),
            _ => out.extend(*TEXTS.choose(&mut self.random).unwrap()),
        }
        out
    }

    /// The text of `json`, with its members in any order, and perhaps with other values.
    fn text(&mut self, json: &Value) -> String {
        const ODD: [&str; 14] = [
            "null",
            "0",
            "-1",
            "1.0",
            "1e2",
            "0.5",
            "true",
            "[]",
            "[null]",
            "{}",
            r#""""#,
            r#""7""#,
            r#""RED""#,
            "4294967296",
        ];
        match json {
            _ if self.is_odd() || self.is_odd() => {
                ODD.choose(&mut self.random).unwrap().to_string()
            }
            Value::Array(all) => {
                format!("[{}]", Vec::from_iter(all.iter().map(|it| self.text(it))).join(" ,"))
            }
            Value::Object(all) => {
                let mut members = Vec::new();
                for (name, value) in all {
                    for _ in 0..1 + u8::from(self.is_odd()) {
                        let others = ["word", "count", "maybe", "unknown"];
                        let other = *others.choose(&mut self.random).unwrap();
                        let name = Value::from(if self.is_odd() { other } else { name });
                        members.push(format!("{name}: {}", self.text(value)));
                    }
                }
                if all.contains_key("count") && self.random.random_bool(0.2) {
                    members.push(r#""word":"another of its oneof""#.into());
                }
                members.shuffle(&mut self.random);
                format!("{{{}}}", members.join(","))
            }
            scalar => scalar.to_string(),
        }
    }
}

fn by_tree(plan: &Plan, message: &[u8], has_proto_names: bool) -> Option<String> {
    let message = DynamicMessage::decode(plan.descriptor().clone(), message).ok()?;
    serde_json::to_string(&Shown { has_proto_names, ..Shown::of(&message) }).ok()
}

fn by_plan(plan: &Plan, message: &[u8], has_proto_names: bool, mut room: Room) -> Option<String> {
    let mut out = Vec::new();
    plan.write(message, has_proto_names, &mut room, &mut out)?;
    Some(String::from_utf8(out).unwrap())
}

#[test]
fn a_plan_writes_the_same_json_and_takes_nothing_that_is_refused() {
    let (mut taken, mut declined, mut refused) = ([0; 2], [0; 2], 0);
    for seed in 0..SEEDS {
        let (at, has_proto_names) = (seed as usize % 2, seed % 3 == 0);
        let plan = &PLANS[at];
        let message = Maker::new(seed).message(plan.descriptor(), 0);
        let expected = by_tree(plan, &message, has_proto_names);
        match by_plan(plan, &message, has_proto_names, ROOM) {
            text @ Some(_) => {
                assert_eq!(text, expected, "seed {seed}: {message:?}");
                taken[at] += 1;
            }
            None if expected.is_some() => declined[at] += 1,
            None => refused += 1,
        }
    }
    assert!(taken[0] > 10 * declined[0] && taken[1] > declined[1], "{taken:?} {declined:?}");
    assert!(refused > SEEDS / 10, "{refused}");
}

#[test]
fn a_plan_reads_the_same_bytes_and_takes_nothing_that_is_refused() {
    let (mut taken, mut declined, mut refused) = ([0; 2], [0; 2], 0);
    for seed in 0..SEEDS {
        let (at, mut maker) = (seed as usize % 2, Maker::new(seed));
        let plan = &PLANS[at];
        let message = maker.message(plan.descriptor(), 0);
        let Some(text) = by_tree(plan, &message, seed % 3 == 0) else { continue };
        let text = maker.text(&serde_json::from_str(&text).unwrap());
        let expected = read(plan.descriptor(), &mut serde_json::Deserializer::from_str(&text)).ok();
        match plan.read(text.as_bytes(), ROOM) {
            bytes @ Some(_) => {
                assert_eq!(bytes, expected, "seed {seed}: {text}");
                taken[at] += 1;
            }
            None if expected.is_some() => declined[at] += 1,
            None => refused += 1,
        }
    }
    assert!(taken[0] > 2 * declined[0] && taken[1] > 100, "{taken:?} {declined:?}");
    assert!(refused > SEEDS / 50, "{refused}");
}

#[test]
fn a_plan_declines_what_exceeds_its_room_or_is_nested_deeply() {
    let plan = &PLANS[0];
    let text = r#"{"items":[{"text":"a"},{}],"numbers":["1","2"]}"#;
    let message = plan.read(text.as_bytes(), ROOM).unwrap();
    let write = |values, bytes| by_plan(plan, &message, false, Room { values, bytes });
    assert_eq!(write(6, text.len()).as_deref(), Some(text));
    assert_eq!([write(5, text.len()), write(6, text.len() - 1)], [None, None]);
    assert_eq!(plan.read(text.as_bytes(), Room { values: 6, ..ROOM }), None);

    let nulls = format!(r#"{{"items":[{{"text":"{}"}}]}}"#, r"\u0000".repeat(1000));
    let (message, mut out) = (plan.read(nulls.as_bytes(), ROOM).unwrap(), Vec::new());
    assert_eq!(plan.write(&message, false, &mut Room { bytes: 2000, ..ROOM }, &mut out), None);
    assert!(out.len() <= 2000);

    for (levels, is_taken) in [(15, true), (16, false)] {
        let text = r#"{"inner":"#.repeat(levels) + "{}" + &"}".repeat(levels);
        let message = read(plan.descriptor(), &mut serde_json::Deserializer::from_str(&text));
        assert_eq!(plan.read(text.as_bytes(), ROOM).is_some(), is_taken);
        assert_eq!(by_plan(plan, &message.unwrap(), false, ROOM).is_some(), is_taken);
    }
}

#[test]
fn a_message_with_only_the_name_of_a_well_known_type_is_declined() {
    let dir = tempfile::tempdir().unwrap();
    let text = r#"syntax = "proto3"; package google.protobuf; message Timestamp { bool a = 3; }"#;
    std::fs::write(dir.path().join("m.proto"), text).unwrap();
    let files = protox::compile(["m.proto"], [dir.path()]).unwrap();
    let pool = DescriptorPool::from_file_descriptor_set(files).unwrap();
    let plan = Plans::new(&pool).of(&pool.all_messages().next().unwrap());
    assert_eq!(by_plan(&plan, b"\x18\x01", false, ROOM), None);
}
