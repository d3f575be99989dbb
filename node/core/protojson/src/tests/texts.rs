//! Typed values that are written as text: each is read correctly or rejected, also by a plan.

use std::sync::LazyLock;

use prost_reflect::{DescriptorPool, MessageDescriptor};
use serde_json::{Value, json};

use crate::{Plain, Plans, Room, read};

const PROTO: &str = r#"
    syntax = "proto3";
    import "balsa/v1/options.proto";
    import "google/protobuf/field_mask.proto";
    import "google/protobuf/timestamp.proto";
    import "google/type/money.proto";
    message Typed {
      google.type.Money money = 1;
      bytes id = 2 [(balsa_v1.field).uuid = true];
      google.protobuf.Timestamp time = 3;
      google.protobuf.FieldMask mask = 4;
    }"#;

static TYPED: LazyLock<MessageDescriptor> = LazyLock::new(|| {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("typed.proto"), PROTO).unwrap();
    let shipped = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../sdk/build/proto");
    let mut compiler = protox::Compiler::new([dir.path(), shipped.as_ref()]).unwrap();
    compiler.include_imports(true).open_file("typed.proto").unwrap();
    let pool = DescriptorPool::decode(&*compiler.encode_file_descriptor_set()).unwrap();
    pool.get_message_by_name("Typed").unwrap()
});

fn encode(field: &str, value: impl Into<Value>) -> Result<Vec<u8>, String> {
    let json = json!({ field: value.into() });
    let encoded = read(&TYPED, &json).map_err(|error| error.to_string());

    let plan = Plans::new(TYPED.parent_pool()).of(&TYPED);
    let room = Room { values: usize::MAX, bytes: usize::MAX };
    if let Some(planned) = plan.read(json.to_string().as_bytes(), room) {
        assert_eq!(Ok(planned), encoded, "{json}");
    }
    encoded
}

#[track_caller]
fn assert_reads(field: &str, text: &str, meaning: impl Into<Value>) {
    assert_eq!(encode(field, text), Ok(encode(field, meaning).unwrap()), "{text}");
}

#[track_caller]
fn assert_rejects(field: &str, texts: &str, why: &str) {
    for text in texts.split('|') {
        let error = encode(field, text).expect_err(text);
        assert!(error.starts_with(&format!("in {field}: ")) && error.contains(why), "{error}");
    }
}

#[test]
fn no_part_of_an_amount_is_taken_for_its_currency() {
    for texts in [
        "25 000 SEK|25 000|25 000SEK|25 000\u{a0}SEK|1 234,56 EUR|1 234.56€|25 ٠٠٠|12 50EUR",
        "12 .50EUR|12 €50|1 1/2USD|5 million EUR|5 -10EUR|5 EUR-|5 USD CR|5 EUR 50",
        "5  EUR|5 EUR |5 EUR\n|25,000 SEK|25\u{a0}000 SEK|5 million euros|5 Mio. Euro",
        "5 million|5 k|5 M€|5 M EUR|5 Millionen Euro|5 miljoner kronor|5 EUR million|5 € 50",
        "5 kEUR|5 KEUR|5 MEUR|5 TEUR|5 MSEK|5 mBTC|5 keur|5 kusd|5 keuros|5 EURk|5 EURM|5 KUSDT",
        "5 k€|5 €m|5 T€|5 $M|5 K|5 MIO|5 tkr|5 MioEUR|5 thousand dollars|5 millisats",
    ] {
        assert_rejects("money", texts, "no separator of thousands");
    }
}

#[test]
fn a_mistyped_code_is_no_currency() {
    let texts = "5 eur|5 Eur|5 EU|5 E|5 EUR.|5 EUR1|5 E-R|5 ЕUR|5 EURUSD|5 €€";
    assert_rejects("money", texts, "use an object with currencyCode");
}

#[test]
fn a_currency_need_not_be_in_iso_4217() {
    for currency in "EUR|KRW|BTC|USDT|€|$|£|₹|points|loyalty points|gold coins|".split('|') {
        let meaning = json!({ "currencyCode": currency, "units": 5 });
        assert_reads("money", &format!("5 {currency}"), meaning);
    }

    let stored = Plain::read_money("5", "2026 points").unwrap();
    assert_eq!(Plain::Money.write(&stored).unwrap(), "5 2026 points");
}

#[test]
fn a_uuid_is_not_taken_for_base64() {
    let base64 = "AZLwwXqLfN6vABEiM0RVZg==";
    assert_reads("id", "0192f0c1-7a8b-7cde-af00-112233445566", base64);
    assert_reads("id", "0192F0C17A8B7CDEAF00112233445566", base64);
    assert_reads("id", "AAAAAAAAAAAAAAAAAAAAAA", "00000000-0000-0000-0000-000000000000");
    assert_reads("id", "{0192f0c1-7a8b-7cde-af00-112233445566}", base64);
    assert_reads("id", "urn:uuid:0192f0c1-7a8b-7cde-af00-112233445566", base64);
    assert_eq!(encode("id", ""), Ok(Vec::new()));

    for texts in [
        "0192f0c17a8b7cdeaf0011223344556g|O192f0c1-7a8b-7cde-af00-112233445566|abcd",
        "0192f0c1_7a8b_7cde_af00_112233445566|0192f0c1-7a8b-7cde-af00-1122334455667",
        " 0192f0c1-7a8b-7cde-af00-112233445566|AZLwwXqLfN6vABEiM0RV",
        "0192f0c1-7a8b-7cde-af00-11223344556|0192f0c1-7a8b-7cde-af00",
        "0192f0c17a8b7cdeaf0011223344556",
        "0192f0c17-a8b-7cde-af00-112233445566|+192f0c1-7a8b-7cde-af00-112233445566",
    ] {
        assert_rejects("id", texts, "expected a UUID");
    }
}

#[test]
fn a_uuid_with_a_wrong_missing_or_added_character_is_rejected() {
    for id in ["0192f0c1-7a8b-7cde-af00-112233445566", "0192f0c17a8b7cdeaf00112233445566"] {
        for at in 1..id.len() {
            let (start, end) = id.split_at(at);
            let rest = &end[1..];
            let texts = format!("{start}|{start}{rest}|{start}g{rest}|{start}0{end}");
            assert_rejects("id", &texts, "expected a UUID");
        }
    }
}

#[test]
fn only_a_leap_second_has_the_number_60() {
    assert_reads("time", "2016-12-31T23:59:60Z", "2016-12-31T23:59:59Z");
    assert_reads("time", "2017-01-01T00:59:60.5+01:00", "2016-12-31T23:59:59.5Z");
    assert_rejects("time", "2026-12-27T08:30:60Z|2016-12-31T23:59:60+01:00", "below 60");
}

#[test]
fn a_space_is_no_part_of_a_path_in_a_mask() {
    assert_reads("mask", "title, dueDate", json!({ "paths": ["title", "due_date"] }));
}
