//! Amounts, days, times of day and UUIDs, and the names of keys.

use std::sync::LazyLock;

use balsa_engine::inspect::key_names::KeyNames;
use balsa_sdk::abi::{Collection, Declaration, Kind};
use prost_reflect::DescriptorPool;
use serde_json::{Value, json};

use super::{Style, read};
use crate::format::{Format, Lines};
use crate::sql::{self, Dialect};
use crate::{Problem, Row, Selection, Table, Tables};

const ID: &str = "0192f0c1-7a8b-7cde-af00-112233445566";

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    let folders = ["/src/import/tests", "/../../../sdk/build/proto"];
    let folders = folders.map(|it| format!("{}{it}", env!("CARGO_MANIFEST_DIR")));
    let mut compiler = protox::Compiler::new(folders).unwrap();
    compiler.include_imports(true).open_file("plain.proto").unwrap();
    DescriptorPool::decode(&*compiler.encode_file_descriptor_set()).unwrap()
});

fn declaration() -> Declaration {
    let map = |name: &str, key: &str, value: &str| Collection {
        name: name.into(),
        kind: Kind::Map.into(),
        key: key.into(),
        value: value.into(),
        ..Collection::default()
    };
    let of_named = |kind: Kind, it| Collection { kind: kind.into(), map: "named".into(), ..it };
    let collections = vec![
        map("rows", "u8", "p.Payment"),
        map("by-invoice", "string", "p.Payment"),
        map("named", "string, string, string, u8", "google.type.Money"),
        map("ids", "bytes16, bytes, u128", "google.type.Date"),
        of_named(Kind::Index, map("by-day", "string", "")),
        of_named(Kind::Feed, map("changes", "", "")),
    ];
    Declaration { collections, ..Declaration::default() }
}

fn table(name: &str) -> Table {
    Tables::new("m", Some(&declaration()), &POOL).get(name).unwrap().clone()
}

/// As in an export whose manifest lacks `sql_types`.
fn json_table(name: &str) -> Table {
    Tables::of_json_export("m", Some(&declaration()), &POOL).get(name).unwrap().clone()
}

fn columns(table: &Table) -> String {
    let kind = |it: &crate::Column| sql::type_name(it.kind, Dialect::PostgreSql);
    let all: Vec<_> = table.columns.iter().map(|it| format!("{} {}", it.name, kind(it))).collect();
    all.join(", ")
}

/// The stored key and value of the only row of a file.
fn stored(table: &Table, file: &str) -> Result<(Vec<u8>, Vec<u8>), String> {
    let rows = read(table, Style::default(), file.as_bytes()).map_err(|it| it.to_string())?;
    Ok((rows[0].key.to_vec(), rows[0].value.to_vec()))
}

fn decoded(table: &Table, (key, value): &(Vec<u8>, Vec<u8>)) -> Row {
    let mut row = Row::default();
    assert!(table.decode(key, value, &mut row));
    row
}

fn exported(table: &Table, row: &Row, format: Format) -> String {
    let (lines, mut file) = (Lines::new(table, format, false), String::new());
    lines.header(&mut file);
    lines.push(row, &mut file);
    file
}

fn payment(json: Value) -> (Vec<u8>, Vec<u8>) {
    let message = POOL.get_message_by_name("p.Payment").unwrap();
    (b"rows\x01\x01".into(), balsa_protojson::read(&message, json).unwrap())
}

#[test]
fn columns_have_the_types_of_sql_except_in_a_json_export() {
    assert_eq!(
        columns(&table("rows")),
        "key integer, amount numeric, fee numeric, fee_currency text, due date, cutoff time, \
         invoice uuid, batch uuid, request uuid, rates jsonb, _stored bytea"
    );
    assert_eq!(
        columns(&json_table("rows")),
        "key integer, amount jsonb, fee jsonb, due jsonb, cutoff jsonb, invoice uuid, batch uuid, \
         request text, rates jsonb, _stored bytea"
    );
    assert!(columns(&table("ids")).ends_with("c uuid, value date, _stored bytea"));
    assert!(columns(&json_table("ids")).contains("year integer, month integer, day integer"));
}

#[test]
fn indexes_and_feeds_have_the_names_of_their_map() {
    let key = "id uuid, day date, at time, line integer";
    assert!(columns(&table("named")).starts_with(&format!("{key}, value numeric, value_c")));
    assert_eq!(columns(&table("by-day")), format!("due date, {key}"));
    assert!(columns(&table("changes")).contains(&format!("{key}, removed")));
}

#[test]
fn an_option_that_does_not_fit_is_reported() {
    let problems = KeyNames::new(Some(&declaration()), &POOL).problems;
    assert_eq!(problems.len(), 2, "{problems:?}");
    assert!(problems[0].contains("\"number date\" does not fit a part of the type u8"));
    assert!(problems[1].contains("\"missing\" is ignored: the module declares no such"));
}

#[test]
fn a_row_of_postgresql_comes_back_as_it_was() {
    let file = format!(
        "key,amount,fee,fee_currency,due,cutoff,invoice,batch,request,rates,_stored\n\
         1,12345678901234567890.123456789010,-0.50,EUR,2024-02-29,23:59:59.5,{ID},{ID},{ID},[],\n"
    );
    let rows = table("rows");
    assert_eq!(exported(&rows, &decoded(&rows, &stored(&rows, &file).unwrap()), Format::Csv), file);

    for (name, file) in [
        (
            "named",
            format!(
                "id,day,at,line,value,value_currency,_stored\n{ID},0001-01-01,24:00:00,7,5,JPY,\n"
            ),
        ),
        ("ids", format!("a,b,c,value,_stored\n{ID},{ID},{ID},9999-12-31,\n")),
    ] {
        let table = table(name);
        let row = stored(&table, &file.replace(ID, &ID.to_uppercase())).unwrap();
        assert_eq!(exported(&table, &decoded(&table, &row), Format::Csv), file);
    }
}

#[test]
fn both_spellings_are_read_with_and_without_a_manifest() {
    let wanted = payment(json!({
        "amount": { "value": "1234.50" },
        "fee": { "currencyCode": "EUR", "units": 12, "nanos": 500_000_000 },
        "due": { "year": 2022, "month": 2, "day": 14 },
        "cutoff": { "hours": 8, "minutes": 30 },
        "rates": [{ "value": "0.1" }, { "value": "7" }],
    }));
    let earlier = json_table("rows");
    let released = decoded(&earlier, &wanted);
    assert_eq!(released.get(1), Some(r#"{"value":"1234.50"}"#));
    let files = [
        exported(&earlier, &released, Format::Csv),
        exported(&earlier, &released, Format::Jsonl),
        "key,amount,fee,due,cutoff,rates\n1,\"$1,234.50\",12.5 EUR,2022-02-14,8:30,\"{0.1,7}\"".into(),
        r#"{"key":1,"amount":1234.50,"fee":"12.50 EUR","due":"2022-02-14","cutoff":"08:30:00","rates":["0.1","7"]}"#.into(),
    ];
    for table in [&earlier, &table("rows")] {
        files
            .iter()
            .for_each(|file| assert_eq!(stored(table, file).as_ref(), Ok(&wanted), "{file}"));
    }
}

#[test]
fn a_key_is_also_found_by_its_position() {
    let named = table("named");
    let row = |header| stored(&named, &format!("{header},value\n{ID},2026-01-01,08:00,1,1 EUR"));
    assert_eq!(row("key_1,key_2,key_3,key_4").unwrap(), row("id,day,at,line").unwrap());
}

#[test]
fn what_would_change_is_refused() {
    for (columns, cells, why) in [
        ("amount", "NaN", "not a decimal number"),
        ("amount", "1.23E+17", "may have rounded it"),
        ("fee,fee_currency", "0.0000000001,EUR", "up to 9 decimals"),
        ("fee", "12.50", "has no currency"),
        ("fee,fee_currency", "12.50 USD,EUR", "is not in 'EUR'"),
        ("fee", "12.50 -", "has no currency"),
        ("fee,fee_currency", "5 Mio,EUR", "not a decimal number"),
        ("due", "2023-02-29", "not a date"),
        ("due", "infinity", "not a date"),
        ("cutoff", "08:30:00+01", "without a zone"),
        ("invoice", "0192f0c1", "not a UUID"),
    ] {
        let error = stored(&table("rows"), &format!("key,{columns}\n1,{cells}")).unwrap_err();
        assert!(error.contains(why), "{error}");
    }
}

#[test]
fn a_value_that_no_cell_says_comes_back_from_its_bytes() {
    let rows = table("rows");
    for (json, problem) in [
        (json!({ "amount": { "value": "2.5e3" } }), Problem::Inexact),
        (json!({ "amount": {} }), Problem::Inexact),
        (json!({ "invoice": ID.to_uppercase(), "fee": "1 EUR" }), Problem::Inexact),
        (json!({ "amount": { "value": "many" }, "due": "2026-01-01" }), Problem::NoForm),
        (json!({ "due": { "month": 2, "day": 14 }, "fee": {} }), Problem::NoForm),
        (json!({ "fee": { "units": 1, "nanos": -1 }, "amount": "1" }), Problem::NoForm),
        (json!({ "batch": "" }), Problem::NoForm),
    ] {
        let original = payment(json);
        let row = decoded(&rows, &original);
        assert_eq!(row.problem, Some(problem), "{row:?}");
        for format in [Format::Csv, Format::Jsonl] {
            assert_eq!(stored(&rows, &exported(&rows, &row, format)).as_ref(), Ok(&original));
        }
    }
}

#[test]
fn a_key_with_a_second_spelling_is_no_row_of_its_table() {
    let key = |id: &str, day: &str| format!("named\x01{id}\0{day}\x0008:00:00\0\x01").into_bytes();
    let named = table("named");
    assert!(named.has_key(&key(ID, "2026-01-01")));
    assert!(!named.has_key(&key(&ID.to_uppercase(), "2026-01-01")));
    assert!(!named.has_key(&key(ID, "2026-1-1")));
}

#[test]
fn a_condition_goes_by_the_value() {
    let row =
        payment(json!({ "amount": "20.50", "fee": "10 EUR", "due": "2022-02-14", "invoice": ID }));
    for table in [table("rows"), json_table("rows")] {
        let holds = |condition: &str| {
            let selection =
                Selection { names: vec![], conditions: vec![condition.parse().unwrap()] };
            selection.filter(&table).unwrap().matches(&decoded(&table, &row)).unwrap()
        };
        for it in [
            "amount=20.5",
            r#"amount={"value":"20.50"}"#,
            "fee=10",
            "fee=10.00 EUR",
            "due=2022-02-14",
        ] {
            assert!(holds(it), "{it}");
        }
        assert!(holds(&format!("invoice={}", ID.to_uppercase())));
        for it in
            ["amount=2.5", "amount=205", "fee=1", "fee=10 USD", "due=2022-02-15", "cutoff=00:00"]
        {
            assert!(!holds(it), "{it}");
        }
    }
}

#[test]
fn a_huge_list_of_defaults_is_refused_before_it_is_parsed() {
    let rates = ["{}"; 600_000].join(",");
    let error = stored(&table("rows"), &format!(r#"{{"key":1,"rates":[{rates}]}}"#));
    assert!(error.as_ref().is_err_and(|it| it.contains("column rates")), "{error:?}");
}

#[test]
fn one_column_fills_a_key_and_the_field_that_repeats_it() {
    let table = table("by-invoice");
    let row = |file: String| stored(&table, &file).unwrap();
    assert_eq!(row(format!("invoice\n{ID}")), row(format!("_invoice,invoice\n{ID},{ID}")));
}

#[test]
fn a_request_has_the_text_of_a_uuid_for_its_bytes() {
    assert_eq!(decoded(&table("rows"), &payment(json!({ "batch": ID }))).get(7), Some(ID));
}
