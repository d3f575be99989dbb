//! Cells and names. The tests of `import` read rows of all types back.

#![allow(clippy::unwrap_used)]

use balsa_sdk::abi::{Collection, Declaration, Kind};
use prost::Message;
use prost_reflect::DescriptorPool;
use prost_types::Any;

use crate::format::{Format, Lines};
use crate::{Problem, Row, Table, Tables};

/// An item, or a map with this key, of a message `M` with these fields.
fn table(syntax: &str, key: &str, fields: &str) -> Table {
    let dir = tempfile::tempdir().unwrap();
    let imports = ["any", "duration", "timestamp"];
    let imports = imports.map(|it| format!("import 'google/protobuf/{it}.proto';")).concat();
    let source = format!("syntax = '{syntax}'; package t; {imports} message M {{ {fields} }}");
    std::fs::write(dir.path().join("t.proto"), source).unwrap();
    let files = protox::compile(["t.proto"], [dir.path()]).unwrap();
    let collections = vec![Collection {
        name: "m".into(),
        kind: if key.is_empty() { Kind::Item } else { Kind::Map }.into(),
        key: key.into(),
        value: "t.M".into(),
        ..Collection::default()
    }];
    let declaration = Declaration { collections, ..Declaration::default() };
    let pool = DescriptorPool::from_file_descriptor_set(files).unwrap();
    Tables::new("t", Some(&declaration), &pool).tables.remove(0)
}

fn row(item: &Table, value: &[u8]) -> Row {
    let mut row = Row::default();
    assert!(item.decode(b"m\0", value, &mut row));
    assert_eq!(row.cells().count(), item.columns.len());
    let stored = row.get(item.columns.len() - 1).and_then(crate::cell::bytes);
    assert_eq!(stored.as_deref(), row.problem.map(|_| value));
    row
}

fn cells(row: &Row) -> String {
    row.cells().map(|it| it.unwrap_or("-")).collect::<Vec<_>>().join(" ")
}

#[test]
fn all_encodings_of_a_message_are_read_as_protobuf_defines() {
    let fields = "repeated int32 list = 2; int32 n = 1; map<int32, bool> map = 3;
        oneof o { bool flag = 4; In in = 5; } message In { int64 a = 1; bool b = 2; }";
    let item = table("proto3", "", fields);
    for (value, expected) in [
        (&b""[..], "0 [] {} - - -"),
        (b"\x10\x01\x08\x01\x12\x02\x02\x03\x08\x07", "7 [1,2,3] {} - - -"),
        (b"\x1a\x02\x08\x02\x1a\0\x1a\x04\x10\x01\x08\x02", r#"0 [] {"0":false,"2":true} - - -"#),
        (b"\x2a\0\x20\0", "0 [] {} false - -"),
        (b"\x2a\0", r#"0 [] {} - {"a":"0","b":false} -"#),
        (b"\x2a\x02\x10\x01\x2a\x02\x08\x01", r#"0 [] {} - {"a":"1","b":true} -"#),
    ] {
        assert_eq!(cells(&row(&item, value)), expected);
    }
    assert_eq!(row(&item, b"\x2a\x02\x78\x01").problem, Some(Problem::UnknownFields));
    // No bytes make it panic, or lose a value.
    for seed in 0..5000_usize {
        let bytes = blake3::hash(&seed.to_le_bytes()).as_bytes().map(|it| it & 0x3b);
        row(&item, &bytes[..seed % 12]);
    }
    let item = table("proto2", "", "repeated group G = 1 { optional int32 n = 2; }");
    assert_eq!(cells(&row(&item, b"\x0b\x10\x07\x0c\x0b\x0c")), r#"[{"n":7},{}] -"#);
}

#[test]
fn a_field_without_a_form_leaves_the_other_cells() {
    let fields = "google.protobuf.Any any = 1; google.protobuf.Timestamp time = 2; int32 n = 3;";
    let item = table("proto3", "", fields);
    let pack = |value, _| Any { type_url: "/google.protobuf.Any".into(), value }.encode_to_vec();
    let endless = (0..5000).fold(Vec::new(), pack).encode_to_vec();
    for value in [&endless[..], b"\x12\x07\x08\xff\xff\xff\xff\xff\x7f"] {
        let row = row(&item, &[value, b"\x18\x07"].concat());
        assert_eq!(row.problem, Some(Problem::NoForm));
        assert!(cells(&row).starts_with("- - 7 "));
    }
    let endless = (0..5000).fold(b"\x0a\0".to_vec(), |inner, _| inner.encode_to_vec());
    assert_eq!(row(&table("proto3", "", "M m = 1;"), &endless).problem, Some(Problem::Malformed));
}

#[test]
fn names_stay_apart_in_sql() {
    let long = "n".repeat(63);
    let fields = ["key", "xmin", "ab", "aB", "_stored", &format!("{long}a"), &format!("{long}b")];
    let fields = fields.iter().zip(1..).map(|(name, at)| format!("optional bool {name} = {at};"));
    let table = table("proto2", "u8", &fields.collect::<String>());
    let mut names: Vec<_> = table.columns.iter().map(|it| &*it.name).collect();
    let cut: Vec<_> = names.drain(6..8).collect();
    assert_eq!(names, ["_key", "key", "xmin_2", "ab", "aB_2", "_stored", "__stored"]);
    assert!(cut[0] != cut[1] && cut.iter().all(|it| it.len() == 63));
    assert!(crate::names::safe("/'\"\n\\ $(x)").starts_with("x_"));
}

#[test]
fn a_spreadsheet_gets_no_formula_and_no_number_that_it_would_round() {
    let fields = "string a = 1; sint32 b = 2; uint64 c = 3; google.protobuf.Duration d = 4;";
    let item = table("proto3", "", fields);
    let json = serde_json::json!({ "a": "=1;\"", "b": -1, "c": u64::MAX, "d": "-0.5s" });
    let value = balsa_protojson::read(item.message.as_ref().unwrap(), json).unwrap();
    let lines = Lines::new(&item, Format::Csv, true);
    let mut file = String::new();
    lines.header(&mut file);
    lines.push(&row(&item, &value), &mut file);
    assert_eq!(file, "\u{feff}a,b,c,d,_stored\n\"'=1;\"\"\",-1,'18446744073709551615,'-0.500s,\n");
}
