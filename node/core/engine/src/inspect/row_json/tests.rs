use std::sync::LazyLock;

use balsa_sdk::abi::{self, Phase};
use proptest::prelude::*;

use super::*;
use crate::testing::shelf::{self, stored};
use crate::testing::{self, Text};

static SHELF: LazyLock<Module> =
    LazyLock::new(|| Module::load(&testing::engine(), &shelf::wasm()).unwrap());

fn decode(key: &[u8], value: &[u8]) -> Row {
    RowDecoder::new(&SHELF).unwrap().decode(key.to_vec().into(), value.to_vec().into(), None)
}

/// The parts of a row, or its problem.
fn shown(key: &[u8], value: &[u8]) -> String {
    let row = decode(key, value);
    assert_eq!((&row.key[..], &row.value[..]), (key, value));
    let parts = row.parts.iter().map(|part| format!("{}={}", part.name, part.json));
    parts.collect::<Vec<_>>().join(" ") + &row.problem
}

fn text(text: &str) -> Vec<u8> {
    Text { text: text.into() }.encode_to_vec()
}

fn marked(version: u8, value: &[u8]) -> Vec<u8> {
    [&[0xc0, 0xa3, 0x09, version], value].concat()
}

/// A field with a message or bytes.
fn field(number: u32, value: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    prost::encoding::bytes::encode(number, &value.to_vec(), &mut field);
    field
}

#[test]
fn keys_and_values_are_json_with_exact_numbers() {
    assert_eq!(shown(b"count\0", b""), r#"value="0""#);
    let max = u64::MAX.encode_to_vec();
    assert_eq!(shown(b"totals\x01a\0", &max), r#"key="a" value="18446744073709551615""#);
    let seat = b"seats\x01a\0\0\x07";
    assert_eq!(shown(seat, &marked(2, &text("ann"))), r#"key=["a",7] value={"text":"ann"}"#);
    assert_eq!(shown(b"owners\x01ann\0a\0\0\x07", b""), r#"key="ann" entry=["a",7]"#);
    assert_eq!(
        shown(&stored("holds", &(1_500_u64, "a".to_owned(), 7_u16)), b""),
        r#"key=["a",7] time="1970-01-01T00:00:01.500Z" time_ms="1500""#
    );
    assert_eq!(shown(&stored("lease", &9_u64), b""), r#"running_ms="9""#);
}

#[test]
fn fields_of_another_version_or_an_unknown_message_have_only_numbers() {
    let seat = b"seats\x01a\0\0\x07";
    assert_eq!(shown(seat, &text("ann")), r#"key=["a",7] value={"1":"ann"} version=0"#);
    assert_eq!(shown(seat, &marked(3, b"\x08\x14")), r#"key=["a",7] value={"1":20} version=3"#);
    let value =
        [&u64::MAX.encode_to_vec()[..], b"\x08\x01\x12\x01\0\x55\x07\0\0\0\x1b\x08\x05\x1c"];
    assert_eq!(
        shown(b"blobs\x01\x07", &value.concat()),
        concat!(
            r#"key=7 value={"1":[{"varint":"18446744073709551615"},1],"2":{"base64":"AA=="},"#,
            r#""10":{"fixed32":7},"3.1":5}"#
        )
    );
}

#[test]
fn unknown_fields_are_shown_at_every_depth() {
    let any = [field(1, b"/google.protobuf.BoolValue"), field(2, b"\x08\x01\x48\x03")].concat();
    let value = [field(1, b"t"), field(4, &field(2, &any)), field(5, b"\x40\x02"), field(99, b"x")];
    let row = decode(b"types\x01\x07", &value.concat());
    assert!(row.parts[1].json.starts_with(r#"{"name":"t","options":[{"value":"#), "{row:?}");
    assert_eq!(row.parts[2].json, r#"{"99":"x","options.value.9":3,"sourceContext.8":2}"#);
    assert_eq!(shown(b"count\0", b"\x08\x01\x10\x02"), r#"value="1" unknown={"2":2}"#);
    assert_eq!(shown(b"pages\0", b"\x08\x01\x10\x02"), r#"fields={"1":1,"2":2} first_index="1""#);
}

#[test]
fn versions_journals_and_feeds_show_what_they_hold() {
    let (page, version) = ("a".to_owned(), [&b"\x08\x05"[..], &field(2, &text("x"))].concat());
    let newest = stored("pages", &(0_u8, page.clone()));
    assert_eq!(shown(&newest, &version), r#"key="a" value={"text":"x"} since="5""#);
    let earlier = stored("pages", &(1_u8, page.clone(), 9_u64));
    assert_eq!(shown(&earlier, b"\x08\x05"), r#"key="a" until="9" since="5" removed=true"#);
    assert_eq!(
        shown(&stored("pages", &(2_u8, 9_u64, page)), b""),
        r#"key="a" until="9" removed=false"#
    );

    let at = |name| stored(name, &(9_u64, 3_u64, 0_i8));
    let event = shown(&at("events"), &field(1, &text("x")));
    assert_eq!(event, r#"value={"text":"x"} index="9" number="3""#);
    let change = [field(1, b"a\0\0\x07"), field(2, &marked(2, &text("x")))].concat();
    let change = shown(&at("changes"), &field(1, &change));
    assert_eq!(change, r#"key=["a",7] value={"text":"x"} index="9" number="3""#);
}

#[test]
fn the_rows_of_the_sdk_are_readable() {
    let work = Work { phase: Phase::Fill.into(), rows: 7, ..Work::default() }.encode_to_vec();
    assert_eq!(
        shown(b"balsa.work\x01owners\0", &work),
        r#"key="owners" value={"phase":"fill","progressMs":"0","rows":"7","timeMs":"0"}"#
    );
    let failed = stored(abi::FAILED, &("lease".to_owned(), 9_u64));
    assert_eq!(
        shown(&failed, b"\x08\x02"),
        r#"value={"failures":2,"retryMs":"0"} running_ms="9" schedule="lease""#
    );
    let record = Record { collections: shelf::declaration().collections, ..Record::default() };
    let record = shown(b"balsa.record\0", &record.encode_to_vec());
    assert!(record.contains(r#"{"kind":"timer","name":"lease","running":true}"#), "{record}");
}

#[test]
fn a_row_that_does_not_decode_has_only_its_problem() {
    let (undeclared, other_key) =
        ("it is in no declared collection", "its key does not have the declared type");
    let many = b"\x08\0".repeat(500_000);
    let rows: [(&[u8], &[u8], _); 10] = [
        (b"/raw", b"", undeclared),
        (b"totals\0", b"", undeclared),
        (b"count\0x", b"", other_key),
        (b"totals\x01a", b"", other_key),
        (b"totals\x01\xff\0", b"", other_key),
        (b"count\0", b"\x0a\x01a", "its value is not a google.protobuf.UInt64Value"),
        (b"blobs\x01\x07", b"\x0a\x09a", "its value is not a protobuf message"),
        (b"blobs\x01\x07", &[0x0b; 100_000], "its value is not a protobuf message"),
        (b"blobs\x01\x07", &many, "its value is too large for JSON"),
        (b"owners\x01ann\0a\0\0\x07", b"x", "its value is not empty"),
    ];
    for (key, value, problem) in rows {
        assert_eq!(shown(key, value), problem, "{}", key.escape_ascii());
    }
}

proptest! {
    #[test]
    fn any_value_gives_valid_json_or_a_problem(value in prop::collection::vec(0..24_u8, 0..12)) {
        let feed = stored("changes", &(9_u64, 3_u64, 0_i8));
        let keys =
            [&b"types\x01\0"[..], b"blobs\x01\0", b"pages\x01\0\0", b"balsa.record\0", &feed];
        for row in keys.map(|key| decode(key, &value)) {
            prop_assert_ne!(row.parts.is_empty(), row.problem.is_empty());
            for part in row.parts {
                prop_assert!(serde_json::from_str::<Value>(&part.json).is_ok(), "{}", part.json);
            }
        }
    }
}
