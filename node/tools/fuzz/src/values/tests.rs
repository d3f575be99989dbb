use std::collections::BTreeSet;

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage};
use serde_json::{Value as Json, json};

use super::*;
use crate::dice::Dice;

const PROTO3: &str = r#"
    syntax = "proto3";
    import "google/protobuf/any.proto";
    import "google/protobuf/duration.proto";
    import "google/protobuf/field_mask.proto";
    import "google/protobuf/struct.proto";
    import "google/protobuf/timestamp.proto";
    import "google/protobuf/wrappers.proto";
    enum Colour { NONE = 0; RED = 1; BELOW = -1; }
    message Scalars {
      double a = 1; float b = 2; int32 c = 3; int64 d = 4; uint32 e = 5; uint64 f = 6; sint32 g = 7;
      sint64 h = 8; fixed32 i = 9; fixed64 j = 10; sfixed32 k = 11; sfixed64 l = 12; bool m = 13;
      string n = 14; bytes o = 15; Colour p = 16; optional int32 q = 900; repeated sint64 r = 18;
      repeated string s = 19; oneof choice { uint32 t = 20; Order u = 21; }
    }
    message Known {
      google.protobuf.Any a = 1; google.protobuf.Duration b = 2; google.protobuf.FieldMask c = 3;
      google.protobuf.Struct d = 4; google.protobuf.Timestamp e = 5; google.protobuf.Value f = 6;
      google.protobuf.Int64Value g = 7; map<string, Order> h = 8; map<int32, bool> i = 9;
    }
    message Node { repeated Node children = 1; Node left = 2; Node right = 3; string text = 4; }
    message Order { string id = 1; uint64 secret = 2; }
    message Cancel { string order_id = 1; uint64 secret = 2; }
"#;
const PROTO2: &str = r#"
    syntax = "proto2";
    message Old { required int32 a = 1; repeated group B = 2 { optional bool c = 3; }
                  repeated uint32 d = 4; }
    message Endless { required Endless next = 1; }
"#;

struct Table {
    pool: DescriptorPool,
    values: Values,
    dice: Dice,
}

impl Table {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("a.proto"), PROTO3).unwrap();
        std::fs::write(dir.path().join("b.proto"), PROTO2).unwrap();
        let files = protox::compile(["a.proto", "b.proto"], [dir.path()]).unwrap();
        let pool = DescriptorPool::from_file_descriptor_set(files).unwrap();
        Self { pool, values: Values::new(Schema::default()), dice: Dice::new(1) }
    }

    fn id(&mut self, name: &str) -> TypeId {
        self.values.schema.add(&self.pool.get_message_by_name(name).unwrap())
    }

    fn drawing(&mut self) -> Draw<'_> {
        let taste = Taste::draw(&mut self.dice);
        Draw::new(&mut self.dice, &mut self.values, taste, 1_800_000_000_000)
    }

    fn draw(&mut self, name: &str, model: Option<&Bytes>) -> (Bytes, Json) {
        let id = self.id(name);
        let bytes = self.drawing().message(id, model);
        let descriptor = self.pool.get_message_by_name(name).unwrap();
        let message = DynamicMessage::decode(descriptor, bytes.clone()).unwrap();
        (bytes, serde_json::to_value(message).unwrap())
    }

    fn encode(&self, name: &str, json: &Json) -> Bytes {
        let descriptor = self.pool.get_message_by_name(name).unwrap();
        DynamicMessage::deserialize(descriptor, json).unwrap().encode_to_vec().into()
    }

    fn note(&mut self, name: &str, bytes: &Bytes) {
        let id = self.id(name);
        self.values.memory.begin_scene();
        self.values.note(id, bytes);
    }
}

#[test]
fn every_kind_of_field_is_drawn_and_can_be_saved_as_json() {
    let mut table = Table::new();
    for (name, count) in [("Scalars", 21), ("Known", 9), ("Old", 3)] {
        let (mut fields, mut model) = (BTreeSet::new(), None);
        for round in 0..400 {
            let (bytes, json) = table.draw(name, model.as_ref());
            let saved = table.encode(name, &json);
            // The library gives maps any order.
            assert!(saved == bytes || name == "Known" && saved.len() == bytes.len(), "{json}");
            let (id, mut again) = (table.id(name), Vec::new());
            table.values.schema.encode(
                id,
                &table.values.schema.decode(id, &bytes, usize::MAX),
                &mut again,
            );
            assert_eq!(again, bytes, "{json}");
            fields.extend(json.as_object().unwrap().keys().cloned());
            table.note(name, &bytes);
            model = (round % 4 > 0).then_some(bytes);
        }
        assert_eq!(fields.len(), count, "{name}");
    }
}

#[test]
fn recursive_messages_stay_small() {
    let mut table = Table::new();
    for name in ["Node", "Endless"] {
        let mut model = None;
        for _ in 0..100 {
            let (bytes, _) = table.draw(name, model.as_ref());
            assert!(bytes.len() < 200_000);
            model = Some(bytes);
        }
    }
}

#[test]
fn an_id_comes_with_its_own_secret() {
    let mut table = Table::new();
    for secret in (1..=50).map(|it| it * 7919) {
        let order = json!({ "id": format!("order-{secret}"), "secret": secret });
        table.note("Order", &table.encode("Order", &order));
    }
    let is_right =
        |it: &Json| it["orderId"] == format!("order-{}", it["secret"].as_str().unwrap_or_default());
    let right = |table: &mut Table| {
        let right = (0..500).filter(|_| {
            let is_right = is_right(&table.draw("Cancel", None).1);
            table.values.odds.settle(is_right);
            is_right
        });
        right.count()
    };
    assert!((80..400).contains(&right(&mut table)));
    table.values.memory.clear();
    assert_eq!(right(&mut table), 0);
}

#[test]
fn a_malformed_reply_is_read_as_far_as_it_goes() {
    let mut table = Table::new();
    let id = table.id("Order");
    for rest in [&b"\x10"[..], b"\x0a\xff\xff\xff\xff\x0f", b"\x0c", b"\x0b\x0b", b"\0", b"\x15a"] {
        let tree = table.values.schema.decode(id, &[b"\x0a\x01a", rest].concat().into(), 9);
        assert_eq!(tree, [(0, tree::Value::Text("a".into()))]);
    }
}

#[test]
fn an_answer_in_json_keeps_its_types_and_echoes_the_request() {
    let mut table = Table::new();
    table.values.memory.note_json(br#"{"orderId": "o-77"}"#);
    let model = Bytes::from(r#"{"order": {"id": "x"}, "cents": 5, "paid": true}"#);
    let mut answer = |_| serde_json::from_slice(&table.drawing().json(&model)).unwrap();
    let answers: Vec<Json> = (0..100).map(&mut answer).collect();
    assert!(answers.iter().all(|it| it["cents"].is_i64() && it["order"]["id"].is_string()));
    assert!(answers.iter().any(|it| it["order"]["id"] == "o-77" && it["paid"] == false));
    assert_eq!(table.drawing().json(&"<html>".into()), "<html>");
}

#[test]
fn a_field_that_is_always_refused_is_mostly_left_out() {
    let mut table = Table::new();
    let accepted = (0..1000).filter(|_| {
        let is_accepted = table.draw("Order", None).1.get("secret").is_none();
        table.values.odds.settle(is_accepted);
        is_accepted
    });
    // Without learning, it would be a sixth.
    assert!((500..900).contains(&accepted.count()));
}
