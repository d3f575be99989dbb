use std::sync::LazyLock;

use balsa_engine::testing::shelf::{self, stored};
use balsa_engine::testing::{self, Text};
use balsa_engine::wasm::Module;
use balsa_protocol::admin::{Row, RowsResponse};
use bytes::Bytes;
use prost::Message;
use serde_json::Value;

use super::{page, preview};

static SHELF: LazyLock<Module> =
    LazyLock::new(|| Module::load(&testing::engine(), &shelf::wasm()).unwrap());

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
fn a_page_ends_when_its_json_is_large() {
    // Each byte becomes six.
    let value = Bytes::from(marked(2, &text(&"\0".repeat(100_000))));
    let row = |seat: u16| {
        let key = stored("seats", &(String::new(), seat)).into();
        Row { key, value: value.clone(), ..Row::default() }
    };
    let page = RowsResponse { rows: (0..5).map(row).collect(), ..RowsResponse::default() };
    let page = page::decoded(&SHELF, page, None);
    assert_eq!((page.rows.len(), page.more), (2, true));
}

fn page_of(rows: &[(&[u8], &[u8])], reversed: bool) -> RowsResponse {
    let row = |(key, value): &(&[u8], &[u8])| Row {
        key: key.to_vec().into(),
        value: value.to_vec().into(),
        ..Row::default()
    };
    let page =
        RowsResponse { rows: rows.iter().map(row).collect(), reversed, ..Default::default() };
    page::decoded(&SHELF, page, None)
}

#[test]
fn a_page_shows_defaults_at_every_depth_but_no_unset_field() {
    let page = page_of(&[(b"types\x01\x07", &field(2, b""))], false);
    let value: Value = serde_json::from_str(&page.rows[0].parts[1].json).unwrap();
    assert_eq!(value["name"], "");
    assert_eq!(value["fields"][0]["number"], 0);
    assert_eq!(value["fields"][0]["packed"], false);
    assert_eq!(value.get("sourceContext"), None);
}

#[test]
fn the_end_of_a_large_change_is_known_in_a_reversed_page() {
    let keys = [(1_u64, 0_i8), (0, 0), (0, -1)]
        .map(|(number, part)| stored("events", &(9_u64, number, part)));
    let value = field(1, &text("x"));
    let page = page_of(&keys.each_ref().map(|key| (&key[..], &value[..])), true);
    let is_whole: Vec<_> = page.rows.iter().map(|row| row.problem.is_empty()).collect();
    assert_eq!(is_whole, [true, false, false]);
}

#[tokio::test]
async fn a_preview_has_the_declared_version_and_every_digit() {
    let preview = async |key: &'static str, json: &str| {
        preview::row(Some(&SHELF), key.into(), json.into()).await.map(|row| row.value)
    };
    let seat = "seats\x01a\0\0\x07";
    assert_eq!(preview(seat, r#"{"text": "ann"}"#).await.unwrap(), marked(2, &text("ann")));
    let count = preview("count\0", "18446744073709551613").await.unwrap();
    assert_eq!(count, (u64::MAX - 2).encode_to_vec());
    for (key, json) in [
        (seat, ""),
        (seat, "{} {}"),
        (seat, r#"{"txet": "ann"}"#),
        ("blobs\x01\x07", "{}"),
        ("owners\x01ann\0a\0\0\x07", "{}"),
    ] {
        assert_eq!(preview(key, json).await.unwrap_err().code(), tonic::Code::InvalidArgument);
    }
}
