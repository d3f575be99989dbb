//! Files of other programs: what they mean, and what is refused or doubted.

use std::sync::LazyLock;

use balsa_sdk::abi::{Collection, Declaration, Kind};
use prost_reflect::DescriptorPool;

use super::{Check, Silent, Style};
use crate::format::{Format, Lines};
use crate::{Row, Table, Tables};

static ORDERS: LazyLock<Table> = LazyLock::new(|| {
    let folders = ["/src/import/tests", "/../../../sdk/build/proto"];
    let folders = folders.map(|it| format!("{}{it}", env!("CARGO_MANIFEST_DIR")));
    let files = protox::compile(["foreign.proto"], folders).unwrap();
    let pool = DescriptorPool::from_file_descriptor_set(files).unwrap();
    let collections = vec![Collection {
        name: "orders".into(),
        kind: Kind::Map.into(),
        key: "u64".into(),
        value: "f.Order".into(),
        ..Collection::default()
    }];
    let declaration = Declaration { collections, ..Declaration::default() };
    Tables::new("m", Some(&declaration), &pool).tables.remove(0)
});

/// `flags` are those of the command, without their dashes.
fn style(flags: &str) -> Style {
    let mut style = Style { is_utc: true, ..Style::default() };
    for flag in flags.split_whitespace() {
        match flag.split_once('=').unwrap_or((flag, "true")) {
            ("header", names) => style.header = Some(names.split(',').map(Into::into).collect()),
            ("null", text) => style.nulls.push(text.into()),
            ("ignore", name) => style.ignored.push(name.into()),
            ("key", name) => style.columns.push(("key".into(), name.into())),
            ("escapes", is) => style.has_escapes = Some(is == "true"),
            ("enum-labels", is) => style.has_enum_labels = Some(is == "true"),
            ("date-order", order) => style.is_day_first = Some(order == "dmy"),
            ("decimal-comma", "true") => style.has_decimal_comma = true,
            ("decimal-comma", _) => style.has_decimal_point = true,
            _ => panic!("{flag}"),
        }
    }
    style
}

/// The rows and the warnings, or the error.
fn import(flags: &str, file: &str) -> Result<(Vec<Row>, Vec<String>), String> {
    let (table, style) = (&*ORDERS, style(flags));
    let check = Check { name: "f".into(), table, style, filter: None, ids: Vec::new(), now_ms: 0 };
    let mut checked = check.run(file.as_bytes(), &mut Silent).map_err(|it| it.to_string())?;
    let warnings = checked.doubts.iter().map(|it| it.in_file("f")).collect();
    let rows = checked.spool.rows().unwrap().map(Result::unwrap).map(|it| {
        let mut row = Row::default();
        assert!(table.decode(&it.key, &it.value, &mut row));
        row
    });
    Ok((rows.collect(), warnings))
}

/// The cells that are set, apart from empty lists and maps.
fn shown(rows: &[Row]) -> String {
    let cells = |row: &Row| {
        row.cells().flatten().filter(|it| !matches!(*it, "[]" | "{}")).collect::<Vec<_>>().join("|")
    };
    rows.iter().map(cells).collect::<Vec<_>>().join(" / ")
}

#[track_caller]
fn reads(flags: &str, file: &str, expected: &str) {
    let (rows, warnings) = import(flags, file).unwrap();
    assert_eq!((&*shown(&rows), warnings), (expected, vec![]), "{flags}: {file:?}");
}

#[track_caller]
fn refuses(flags: &str, file: &str, why: &str) {
    let error = import(flags, file).map(|(rows, _)| shown(&rows)).unwrap_err();
    assert!(error.contains(why) && error.len() < 2000, "{flags}: {file:.200}: {error:.2000}");
}

fn one(column: &str, cell: &str) -> String {
    format!("key,{column}\n1,\"{}\"\n", cell.replace('"', "\"\""))
}

#[test]
fn an_integer_that_would_be_rounded_is_refused() {
    for (column, cell) in [
        ("weight", "9007199254740993"),
        ("weight", "-9,007,199,254,740,993.00"),
        ("ratio", "16777217"),
        ("wrapped", "9007199254740993"),
        ("weights", "{1,9007199254740993}"),
        ("weights", r#"[1, "9007199254740993"]"#),
        ("extra", r#"{"id": 1234567890123456789}"#),
        ("extra", r#"{"a": [{"b": [true, 123456789012345678901234567891]}]}"#),
        ("by_name", r#"{"a": 1234567890123456789}"#),
        ("parent", r#"{"parent": {"byName": {"a": [1234567890123456789]}}}"#),
        ("parent", r#"{"ratio": 16777217}"#),
        ("packed", r#"{"ratio": 16777217, "@type": "x/f.Order"}"#),
        ("packed", r#"{"@type": "x/google.protobuf.Value", "value": 9007199254740993}"#),
    ] {
        refuses("", &one(column, cell), "would be rounded to");
    }
    refuses("", r#"{"key":1,"extra":{"id":1234567890123456789}}"#, "to 1234567890123456768");
    refuses("", &one("parent", r#"{"count": 9007199254740993.0}"#), "in plain digits");
}

#[test]
fn a_number_that_is_kept_gets_no_warning() {
    for (column, cell) in [
        ("weight", "9007199254740992"),
        ("weight", "0.10000000000000001"),
        ("weight", "100000000000000000000000"),
        ("weight", "-0.00000000000000000000"),
        ("weight", "5e-324"),
        ("ratio", "123456790000.0"),
        ("extra", r#"{"id": "1234567890123456789", "a": {"id": 1.2345678901234568e18}}"#),
        ("parent", r#"{"count": 1234567890123456789, "parent": {"count": 1e3}}"#),
        ("packed", r#"{"count": 1234567890123456789, "@type": "x/f.Order"}"#),
    ] {
        assert_eq!(import("", &one(column, cell)).unwrap().1, [""; 0], "{cell}");
    }
}

#[test]
fn a_cell_with_two_readings_keeps_its_result_and_gets_a_warning() {
    for (file, result, warning) in [
        ("key,months\n1,3\n2,1\n3,3", "1|MONTHS_6 / 2|MONTHS_1 / 3|MONTHS_6", "MONTHS_3 (2 such"),
        (r#"{"key":1,"months":12}"#, "1|12", "--enum-labels"),
        ("key,terms\n1,{3}", r#"1|["MONTHS_6"]"#, "--enum-labels"),
        ("key,note\n1,\\N", "1|\\N", "--escapes"),
        ("key\tNote\n1\tNULL\n2\ta\\nb", "1|NULL / 2|a\\nb", "f:2: column Note: 'NULL' is read"),
        ("key\tnote\n1\tNULL\n2\ta\\nb", "1|NULL / 2|a\\nb", "In line 3, 'a\\nb' is read with"),
        ("key\tnote\n1\t\"a\"", "1|a", "without its quotes"),
        ("key,note\n1,<NA>\n2,nan", "1|<NA> / 2|nan", "--null"),
        ("key,weight\n1,nan", "1|NaN", "--null"),
        ("key,note\n1,0000-00-00", "1|0000-00-00", "--null"),
        ("key,note\n1,10115.0\n2,", "1|10115.0 / 2", "Int64"),
        ("key,note\n1,1.23457E+17", "1|1.23457E+17", "a rounded number"),
        (",key\n0,7\n1,8", "7 / 8", "--ignore ''"),
        ("key;weight\n1;1.234", "1|1.234", "--decimal-comma"),
        ("key,amount\n1,$5\n2,5 €", "1|5 / 2|5", "loses its sign"),
        ("key,weight\n1,0.12345678901234567891", "1|0.12345678901234568", "is rounded"),
        ("key,weight\n1,1234567890123456800", "1|1.2345678901234568e18", "is rounded"),
        ("key,weight\n1,1e-400", "1|0.0", "is rounded"),
        ("key,ratio\n1,1234567.89", "1|1234567.9", "in a float"),
        (r#"{"key":1,"extra":{"a":"x","\u0061":"y"}}"#, r#"1|{"a":"y"}"#, "only the last"),
    ] {
        let (rows, warnings) = import("", file).unwrap();
        assert_eq!(shown(&rows), result);
        assert!(matches!(&warnings[..], [only] if only.contains(warning)), "{file}: {warnings:?}");
    }
    let (rows, warnings) = import("date-order=mdy", "key,due\n1,1/2/29\n2,1/2/30").unwrap();
    assert_eq!(shown(&rows), "1|2029-01-02 / 2|1930-01-02");
    assert!(warnings[0].contains("is read as in 2029"), "{warnings:?}");
}

#[test]
fn each_remedy_ends_its_warning() {
    reads("enum-labels", "key,months,terms\n1,3,{12}", r#"1|MONTHS_3|["MONTHS_12"]"#);
    refuses("enum-labels", "key,months\n1,2", "exactly one name in Months");
    reads("enum-labels=false", "key,months\n1,3", "1|MONTHS_6");
    reads("null=", "key,note\n1,NULL\n2,", "1|NULL / 2");
    reads("null=NULL", "key,note\n1,NULL\n2,\n3,\"NULL\"\n,\n", "1 / 2| / 3|NULL");
    reads("", "key,note\n1,\"NULL\"\n2,1.0\n3,2.0.1", "1|NULL / 2|1.0 / 3|2.0.1");
    reads("escapes=false", "key\tnote\n1\tC:\\new", "1|C:\\new");
    reads("ignore=", ",key\na,7", "7");
    reads("key=", ",note\n7,a", "7|a");
    reads("decimal-comma=false", "key;weight\n1;1.234", "1|1.234");
    assert_eq!(import("null=0000-00-00", "key,note\n1,NULL").unwrap().1.len(), 1);
}

#[test]
fn databases_have_a_way_in() {
    let names = "header=key,note,data";
    let copy = "1\ta,b,c\\tc\\\\N\\r\\n\t\\\\x00ff\n2\t\\N\t\\N\n3\t\t\\N\n4\t\"a\" b\t\\N\n";
    let rows = "1|a,b,c\tc\\N\r\n|\\x00ff / 2 / 3| / 4|\"a\" b";
    reads(&format!("{names} escapes"), copy, rows);
    reads(&format!("{names} escapes"), &copy.replace('\n', "\r\n"), rows);
    reads(names, "1,\"a\nb\",\n2,a;b;c,\n", "1|a\nb / 2|a;b;c");
    reads(names, "", "");
    refuses("", copy, "--header");
    refuses(names, copy, "--escapes");
    refuses(names, "key,note,data\n", "leave out --header");

    let outfile = "1\ta,b\\\nc\\\td\r\\0\t\\N\n";
    reads(&format!("{names} escapes"), outfile, "1|a,b\nc\td\r\u{fdd0}");
    refuses(names, outfile, "--escapes");
    let enclosed = "key,note,due\n1,\"a\\\",\\\\\",\"0000-00-00\"\n2,\\N,\"2026-12-27\"\n";
    reads("escapes null=0000-00-00", enclosed, "1|a\",\\ / 2|2026-12-27");
    refuses("escapes", enclosed, "--null '0000-00-00'");
    refuses("", enclosed, "--escapes");
    refuses("escapes", "key\tnote\n1\tC:\\data", "leave out --escapes");

    let batch = "key\tnote\tcount\n1\tNULL\tNULL\n2\ta\\nb\t7\n";
    reads("escapes null=NULL", batch, "1 / 2|a\nb|7");
    refuses("", batch, "--null 'NULL'");
}

#[test]
fn spreadsheets_and_pandas_have_a_way_in() {
    let rows = "1000|true|-1234.50|12.50|EUR|2026-12-27|20:30:00|2026-02-01T00:30:00Z";
    let header = "key,paid,amount,fee,due,cutoff,made";
    let german = "1.000;WAHR;-1.234,50 €;12,50\u{a0}€;27.12.2026;20:30;01.02.2026 00:30";
    let german = format!("{}\r\n{german}\r\n", header.replace(',', ";"));
    reads("decimal-comma", &german, rows);
    refuses("", &german, "--decimal-comma");
    let american = r#""1,000",TRUE,"($1,234.50)",€12.50,12/27/2026,8:30 PM,2/1/2026 12:30 AM"#;
    let american = format!("{header}\n{american}\n");
    reads("decimal-comma=false date-order=mdy", &american, rows);
    refuses("date-order=mdy", &american, "--decimal-comma=false");
    refuses("decimal-comma=false", &american, "--date-order");
    let pandas = "1000.0,1.0,-1234.50,12.5 EUR,2026-12-27 00:00:00,20:30:00,2026-02-01 00:30:00";
    reads("", &format!("{header}\n{pandas}\n"), rows);
    reads("", "key,amount,fee,fee_currency\n1,\"1,234.50\",$ 5.00,USD", "1|1234.50|5|USD");

    for (flags, column, cell, why) in [
        ("", "amount", "12,34.50", "not a number"),
        ("", "amount", "1.234,50", "--decimal-comma"),
        ("decimal-comma", "amount", "1,234.50", "not a number"),
        ("", "amount", "-($5)", "not a decimal number"),
        ("", "count", "$12.00", "not a whole number"),
        ("", "fee", "$5", "has no currency"),
        ("", "due", "27.12.26", "--date-order"),
        ("date-order=dmy", "due", "12/27/2026", "not a date"),
        ("", "due", "2026-12-27 08:30", "not a date"),
        ("", "cutoff", "13:00 PM", "not a time of day"),
    ] {
        refuses(flags, &one(column, cell), why);
    }
    refuses("decimal-comma", r#"{"key":1,"weight":1.234}"#, "not a number");
}

#[test]
fn an_export_has_one_reading_without_its_manifest() {
    let file = "key,note,months,weight,ratio,fee,fee_currency,extra\n\
                1,,12,NaN,1.2345679e11,5,€,\"{\"\"a\"\":1.2345678901234568e18}\"\n\
                2,NULL,,1.234,,,,\n3,1.23457E+17,,,,,,\n4,'a,,,,,,\n1234567890123456789,\\N,,,,,,";
    let (rows, _) = import("", file).unwrap();
    for rows in [&rows[..], &rows[4..]] {
        for (format, is_marked) in
            [(Format::Csv, false), (Format::Csv, true), (Format::Jsonl, false)]
        {
            let (lines, mut file) = (Lines::new(&ORDERS, format, is_marked), String::new());
            lines.header(&mut file);
            rows.iter().for_each(|row| lines.push(row, &mut file));
            reads("", &file, &shown(rows));
        }
    }
    // An editor has added the mark of UTF-8.
    reads("", "\u{feff}key,note,_stored\n1,a,\n2,'b,\n", "1|a / 2|'b");
}

#[test]
fn a_huge_line_is_refused_before_it_is_parsed() {
    let long = "x".repeat(5 << 20);
    refuses("", &format!("key\n1{}", ",".repeat(70_000)), "f:2: the line has more than");
    refuses("", &format!("key,{}\n", &long[..5000]), "too long");
    refuses("", &format!("key,note\n1,{long}"), "too large");
    let members: String = (0..200_000).map(|it| format!("\"member{it}\":1,")).collect();
    refuses("", &format!("{{\"key\":1,\"extra\":{{{members}\"a\":1}}}}"), "too large");
}

#[test]
fn a_currency_or_an_edited_export_changes_nothing_in_silence() {
    for (file, why) in [
        ("key,fee,fee_currency\n1,£12.50,EUR", "is read as an amount in 'EUR'"),
        ("key,fee\n1,$3 JPY", "is read as an amount in 'JPY'"),
        ("key,fee,fee_currency\n1,,EUR", "is lost, since it has no amount"),
        ("key\tamount\n1\t1.234", "three decimals"),
        ("key,months,_stored\n1,3,", "may mean MONTHS_3"),
        ("key,note,_stored\n1,1.23457E+17,", "may be a rounded number"),
        ("key,note,_stored\n1,10115.0,", "with its .0"),
    ] {
        let (_, warnings) = import("", file).unwrap();
        assert!(matches!(&warnings[..], [one] if one.contains(why)), "{file}: {warnings:?}");
    }
    reads("", "key,fee,fee_currency\n1,$3.00,USD\n2,5 EUR ,", "1|3|USD / 2|5|EUR");
}

#[test]
fn a_renaming_from_a_missing_column_gets_a_warning() {
    let style = Style { columns: vec![("note".into(), "nosuch".into())], ..Style::default() };
    let check =
        Check { name: "f".into(), table: &ORDERS, style, filter: None, ids: vec![], now_ms: 0 };
    let checked = check.run(&b"key,count\n1,2"[..], &mut Silent).unwrap();
    assert!(checked.doubts[0].to_string().contains("no column 'nosuch'"));
}
