//! Cases that protobuf's conformance tests lack. Those run in `tests/cluster/calls/conformance`.

mod texts;

use std::sync::LazyLock;

use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor};

use super::{InParts, Plans, Room, Shown, parse, read};

const PROTO: &str = r#"
    syntax = "proto3";
    import "google/protobuf/any.proto";
    import "google/protobuf/empty.proto";
    import "google/protobuf/struct.proto";
    import "google/protobuf/wrappers.proto";
    message M {
      double d = 1;
      float f = 2;
      int64 i = 3;
      uint64 u = 4;
      map<string, string> labels = 5;
      map<sint32, M> children = 6;
      google.protobuf.Struct extra = 7;
      google.protobuf.Any any = 8;
      google.protobuf.DoubleValue maybe = 9;
      repeated google.protobuf.Value values = 10;
      repeated M items = 11;
      repeated sint32 numbers = 12;
      optional bytes data = 13;
      oneof choice { M one = 14; M other = 15; }
      bool if_absent = 16;
    }"#;

static M: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("m.proto"), PROTO).unwrap();
    let files = protox::compile(["m.proto"], [dir.path()]).unwrap();
    DescriptorPool::from_file_descriptor_set(files).unwrap().get_message_by_name("M").unwrap()
});

fn encode(json: &str) -> Result<Vec<u8>, String> {
    read(&M, &mut serde_json::Deserializer::from_str(json)).map_err(|error| error.to_string())
}

fn echo(json: &str) -> String {
    let message = DynamicMessage::decode(M.clone(), &*encode(json).unwrap()).unwrap();
    serde_json::to_string(&Shown::of(&message)).unwrap()
}

#[test]
fn numbers_come_back_unchanged() {
    for json in [
        r#"{"d":0.9999999999999999}"#,
        r#"{"d":-0.0,"f":-0.0,"maybe":-0.0}"#,
        r#"{"f":7.038531e-26}"#,
        r#"{"maybe":"NaN"}"#,
        r#"{"maybe":"-Infinity"}"#,
    ] {
        assert_eq!(echo(json), json);
    }
    assert_eq!(encode(r#"{"f":3.4028235e38}"#).unwrap()[1..], f32::MAX.to_le_bytes());
    assert_eq!(
        echo(r#"{"i":"-9.223372036854775807e18","u":"1e19"}"#),
        r#"{"i":"-9223372036854775807","u":"10000000000000000000"}"#
    );
}

#[test]
fn an_integer_that_the_parser_may_have_rounded_is_refused() {
    for number in ["9007199254740993.0", "-9007199254740993e0", "1.234567890123456789e18"] {
        let error = encode(&format!(r#"{{"i":{number}}}"#)).unwrap_err();
        assert!(error.contains("plain digits or a string"), "{error}");
    }
    assert_eq!(echo(r#"{"i":9007199254740991.0}"#), r#"{"i":"9007199254740991"}"#);
}

#[test]
fn a_number_that_does_not_fit_is_refused() {
    for json in [
        r#"{"u":18446744073709551616}"#,
        r#"{"i":-9223372036854775809}"#,
        r#"{"i":"15e-1"}"#,
        r#"{"i":".-5e2"}"#,
        r#"{"d":"1e999"}"#,
        r#"{"f":"1e39"}"#,
    ] {
        assert!(encode(json).is_err(), "{json}");
    }
}

#[test]
fn equal_messages_have_equal_bytes_in_any_order() {
    let message = |keys: [i32; 6]| {
        let object = |value| keys.map(|key| format!(r#""{key}":{value}"#)).join(",");
        let (labels, children) = (object(r#""x""#), object("{}"));
        let maps =
            format!(r#""labels":{{{labels}}},"children":{{{children}}},"extra":{{{labels}}}"#);
        format!(r#"{{"any":{{{maps},"@type":"/M"}},{maps}}}"#)
    };
    let [one, other] = [[-1, 0, 2, 10, 11, 300], [300, 2, 11, -1, 10, 0]].map(message);
    assert_eq!(encode(&one).unwrap(), encode(&other).unwrap());
    assert!(echo(&other).contains(r#"{"-1":{},"0":{},"2":{},"10":{},"11":{},"300":{}}"#));
}

/// Releases have encoded requests with `prost-reflect`.
#[test]
fn a_retry_has_the_same_bytes_after_an_upgrade() {
    for json in [
        r#"{"u":"7","i":-1,"f":0.1,"d":0,"maybe":0,"data":"","numbers":[0,-1,70000]}"#,
        r#"{"labels":{"":""},"children":{"0":{}},"extra":{"":[null,0,"",false,{}]}}"#,
        r#"{"any":{"@type":"/M"},"items":[{},{"i":"+02"}],"numbers":[],"data":"-_8"}"#,
        r#"{"any":{"value":{},"@type":"/google.protobuf.Empty"},"values":[null],"d":"inf"}"#,
    ] {
        let mut from = serde_json::Deserializer::from_str(json);
        let before = DynamicMessage::deserialize(M.clone(), &mut from).unwrap();
        assert_eq!(encode(json).unwrap(), before.encode_to_vec(), "{json}");
    }
}

#[test]
fn a_field_or_a_key_that_appears_twice_is_rejected() {
    let plan = Plans::new(M.parent_pool()).of(&M);
    let room = Room { values: usize::MAX, bytes: usize::MAX };
    for (json, error) in [
        (r#"{"i":1,"i":1}"#, "the field 'i'"),
        (r#"{"i":null,"u":2,"\u0069":1}"#, "the field 'i'"),
        (r#"{"ifAbsent":true,"if_absent":false}"#, "the field 'if_absent'"),
        (r#"{"one":{"numbers":[],"numbers":[1]}}"#, "in one: the field 'numbers'"),
        (r#"{"items":[{"if_absent":true,"ifAbsent":null}]}"#, "in items[0]: the field 'ifAbsent'"),
        (r#"{"labels":{"a":"b","a":"c"}}"#, "in labels: the key 'a'"),
        (r#"{"children":{"1":{},"01":{}}}"#, "in children: the key '01'"),
        (r#"{"extra":{"a":[{"b":1,"b":2}]}}"#, "in extra: the key 'b'"),
        (r#"{"any":{"@type":"/M","u":1,"u":2}}"#, "in any: the field 'u'"),
        (r#"{"any":{"@type":"/M","@type":"/M"}}"#, "in any: the field '@type'"),
    ] {
        assert_eq!(encode(json), Err(format!("{error} appears twice")));
        assert_eq!(plan.read(json.as_bytes(), room), None, "{json}");
    }
}

#[test]
fn parsing_differs_from_serde_json_only_for_a_repeated_name() {
    let json = r#"{"a":[null,true,-1,18446744073709551615,0.1,"é"],"b":{"a":{}}}"#;
    assert_eq!(parse(json.as_bytes()).unwrap().to_string(), json);

    let error = parse(br#"[{"a":{"b":1,"b":2}}]"#).unwrap_err();
    assert_eq!(error.to_string(), "the name 'b' appears twice");
}

#[test]
fn null_leaves_out_a_list_of_values() {
    assert_eq!(echo(r#"{"values":null}"#), "{}");
}

#[test]
fn an_error_names_the_field() {
    assert_eq!(
        encode(r#"{"items":[{},{"children":{"7":{"labels":[]}}}]}"#).unwrap_err(),
        r#"in items[1].children["7"].labels: invalid value, expected an object"#
    );
}

#[test]
fn a_message_in_parts_has_the_same_text() {
    let items = vec![r#"{"i":"7","labels":{"a":"b"}},{}"#; 1500].join(",");
    let large = format!(r#"{{"u":"1","items":[{items}],"values":[1,null],"maybe":0}}"#);
    let one = format!(r#"{{"one":{large},"children":{{"1":{{}}}},"numbers":[1]}}"#);
    let other = r#"{"other":{"d":-0.0},"items":[{"f":1}]}"#.to_owned();
    let [large, one, other] = [large, one, other].map(|json| encode(&json).unwrap());
    // Lists add up, single messages are merged, and the last field of a oneof counts.
    for (parts, is_split) in [
        ([&large, &one, &other], true),
        ([&other, &large, &one], true),
        ([&one, &other, &one], false),
        ([&other, &one, &one], false),
    ] {
        let message = bytes::Bytes::from(parts.map(Vec::as_slice).concat());
        let whole = DynamicMessage::decode(M.clone(), message.clone()).unwrap();
        let (descriptor, has_proto_names) = (M.clone(), false);
        let parts =
            InParts { message, descriptor, has_proto_names, depth: 0, fits: &|_, _, _| true };
        let text = serde_json::to_string(&parts).unwrap();
        assert!(text == serde_json::to_string(&Shown::of(&whole)).unwrap());
        let small = InParts { fits: &|part, _, _| part.len() < 100, ..parts };
        assert_eq!(serde_json::to_string(&small).is_ok(), is_split);
    }
}
