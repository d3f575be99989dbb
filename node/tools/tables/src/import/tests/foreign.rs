//! Files of other programs: what they mean, and what is refused or doubted.

use std::sync::LazyLock;

use balsa_sdk::abi::{Collection, Declaration, Kind};
use prost_reflect::DescriptorPool;

use super::{Check, Silent, Style, read};
use crate::format::{Format, Lines};
use crate::import::Doubt;
use crate::import::check::SAMPLE_ROWS;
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
            ("decimal-comma", is) => style.has_decimal_comma = Some(is == "true"),
            ("quotes", is) => style.has_quotes = Some(is == "true"),
            ("trim", is) => style.is_padded = Some(is == "true"),
            ("delimiter", text) => style.delimiter = text.bytes().next(),
            ("skip-lines", count) => style.skipped_lines = count.parse().unwrap(),
            ("accept", name) => {
                style.accepted.extend(Doubt::ALL.iter().find(|doubt| doubt.name() == name))
            }
            _ => panic!("{flag}"),
        }
    }
    style
}

fn import(flags: &str, file: &str) -> Result<Vec<Row>, String> {
    let table = &*ORDERS;
    let rows = read(table, style(flags), file.as_bytes()).map_err(|error| error.to_string())?;
    let rows = rows.iter().map(|it| {
        let mut row = Row::default();
        assert!(table.decode(&it.key, &it.value, &mut row));
        row
    });
    Ok(rows.collect())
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
    assert_eq!(
        import(flags, file).map(|rows| shown(&rows)).as_deref(),
        Ok(expected),
        "{flags}: {file:?}"
    );
}

#[track_caller]
fn refuses(flags: &str, file: &str, why: &str) {
    let error = import(flags, file).map(|rows| shown(&rows)).unwrap_err();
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
fn a_number_that_is_kept_needs_no_flag() {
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
        assert_eq!(import("", &one(column, cell)).map(|rows| rows.len()), Ok(1), "{cell}");
    }
}

#[test]
fn a_cell_with_two_readings_is_refused_until_the_named_flag_confirms_it() {
    for (file, flag, result) in [
        ("key,months\n1,3\n2,1", "enum-labels=false", "1|MONTHS_6 / 2|MONTHS_1"),
        (r#"{"key":1,"months":12}"#, "enum-labels=false", "1|12"),
        ("key,terms\n1,{3}", "enum-labels=false", r#"1|["MONTHS_6"]"#),
        ("key,months,_stored\n1,3,", "enum-labels=false", "1|MONTHS_6"),
        ("key,note\n1,\\N", "null=", "1|\\N"),
        ("key\tnote\n1\t\\N", "escapes", "1"),
        ("key\tnote\n1\ta\\nb", "escapes=false", "1|a\\nb"),
        ("key\tnote\n1\t\"a\"", "quotes", "1|a"),
        ("key\tnote\n1\t\"a\"", "quotes=false", "1|\"a\""),
        ("key,note\n1,<NA>\n2,nan\n3,NULL", "null=", "1|<NA> / 2|nan / 3|NULL"),
        ("key,weight\n1,nan", "null=", "1|NaN"),
        ("key,note\n1,0000-00-00", "null=", "1|0000-00-00"),
        ("key,note\n1,10115.0\n2,", "accept=numbers-as-text", "1|10115.0 / 2"),
        ("key,note,_stored\n1,10115.0,", "accept=numbers-as-text", "1|10115.0"),
        ("key,note,_stored\n1,1.23457E+17,", "accept=numbers-as-text", "1|1.23457E+17"),
        (",key\n0,7\n1,8", "ignore=", "7 / 8"),
        ("key;weight\n1;1.234", "decimal-comma", "1|1234.0"),
        ("key\tamount\n1\t1.234", "decimal-comma=false", "1|1.234"),
        ("key;fee\n1;1.234 EUR", "decimal-comma", "1|1234|EUR"),
        ("key,amount\n1,\"1,234\"", "decimal-comma=false", "1|1234"),
        ("key,amount\n1,$5\n2,5 €", "accept=currencies", "1|5 / 2|5"),
        ("key,fee,fee_currency\n1,£5,EUR", "accept=currencies", "1|5|EUR"),
        ("key,fee,fee_currency\n1,5,kEUR", "accept=currencies", "1|5|kEUR"),
        ("key,fee,fee_currency\n1,5,\"TEUR\"", "accept=currencies", "1|5|TEUR"),
        (r#"{"key":1,"fee":5,"fee_currency":"eur"}"#, "accept=currencies", "1|5|eur"),
        ("key,fee\n1,1.234 EUR", "decimal-comma", "1|1234|EUR"),
        ("key,fee\n1,USD 1.234", "decimal-comma=false", "1|1.234|USD"),
        ("key,note\n1,\"a\n2,b, c\n3,24\"", "quotes", "1|a\n2,b, c\n3,24"),
        ("key,note\n1,\"a, b\n2,24\"", "quotes", "1|a, b\n2,24"),
        ("key,note\n1,\"a\n2,b, 24\"", "quotes", "1|a\n2,b, 24"),
        ("key,fee\n1,$3 JPY", "accept=currencies", "1|3|JPY"),
        ("key,fee,fee_currency\n1,,EUR", "accept=currencies", "1"),
        ("key,weight\n1,0.12345678901234567891", "accept=rounding", "1|0.12345678901234568"),
        ("key,weight\n1,1234567890123456800", "accept=rounding", "1|1.2345678901234568e18"),
        ("key,weight\n1,1e-400", "accept=rounding", "1|0.0"),
        ("key,ratio\n1,1234567.89", "accept=rounding", "1|1234567.9"),
        ("key,amount\n1,1.234 €", "decimal-comma", "1|1234"),
        ("key,amount,due\n1,1.234,27.12.2026", "decimal-comma", "1|1234|2026-12-27"),
        ("key,fee\n1,$5 MAD", "accept=currencies", "1|5|MAD"),
        ("key,fee\n1,₹5 EUR", "accept=currencies", "1|5|EUR"),
        ("key,note\n1, a\n2, b", "trim", "1|a / 2|b"),
        ("key,note\n1, a\n2, b", "trim=false", "1| a / 2| b"),
        ("key,note\n1,a\n2, \"b\"", "trim", "1|a / 2|b"),
        ("\"key\",\"note\"\n1,\"a\n2,b\n3,24\"", "quotes", "1|a\n2,b\n3,24"),
        ("key,note\n1,\"a\n2,\"\"\n3,24\"", "quotes", "1|a\n2,\"\n3,24"),
        ("key,due\n1,01/02/2026", "date-order=dmy", "1|2026-02-01"),
        ("key,due\n1,1/2/29\n2,1/13/30", "accept=short-years", "1|2029-01-02 / 2|1930-01-13"),
        ("key\tnote\n1\t\"a\n2\tb\n3\t24\"", "quotes=false", "1|\"a / 2|b / 3|24\""),
        ("key,note\r\n1,\"a\r\n2,b\r\n3,24\"", "quotes", "1|a\r\n2,b\r\n3,24"),
        ("Made by,Ann\nkey,note\n1,a", "skip-lines=1", "1|a"),
    ] {
        refuses("", file, &format!("--{}", flag.split('=').next().unwrap()));
        reads(flag, file, result);
    }
}

#[test]
fn a_member_that_comes_twice_in_a_cell_is_refused() {
    refuses("", r#"{"key":1,"extra":{"a":"x","\u0061":"y"}}"#, "'a' appears twice");
}

#[test]
fn a_leading_space_is_text_unless_its_whole_column_has_one() {
    reads("", "key,note\n1, a\n2,b", "1| a / 2|b");
    reads("", "key,count\n1, 2", "1|2");
    refuses("header=key,note delimiter=,", "1, a", "--trim");
    reads("header=key,note delimiter=, trim", "1, \"a, b \" ", "1|a, b ");
}

#[test]
fn a_number_can_have_the_separators_of_any_country() {
    for cell in ["-1 234,50", "−1\u{202f}234,50 €", "-1\u{a0}234.50", "-1'234.50", "-1’234.50"]
    {
        reads("", &format!("key;amount\n1;{cell}"), "1|-1234.50");
    }
    reads("", "key;count;fee\n1 000;+25\u{a0}000;CHF 1'234.50", "1000|25000|1234.50|CHF");
    for cell in ["1 23", "12 34,50", "1 234'567", "5,-", "1 234.567,8"] {
        refuses("", &format!("key;amount\n1;{cell}"), "f:2: column amount");
    }
}

#[test]
fn a_file_without_a_header_needs_its_delimiter() {
    refuses("header=note,key", "Doe, Ann|7\n", "--delimiter");
    reads("header=note,key delimiter=|", "Doe, Ann|7\n", "7|Doe, Ann");
}

#[test]
fn one_reading_must_fit_the_whole_file() {
    reads("", "key;amount\n1;1.234\n2;0,5", "1|1234 / 2|0.5");
    reads("", "key;amount\n1;1.234\n2;0.5", "1|1.234 / 2|0.5");
    reads("", "key,amount\n1,1.234", "1|1.234");
    refuses("", "key;amount\n1;0.5\n2;0,5", "f:3: '0,5' and '0.5' in line 2 differ");
    reads("", "key,due\n1,01/02/2026\n2,13/02/2026", "1|2026-02-01 / 2|2026-02-13");
    reads("", "key,due\n1,01/02/2026\n2,02/13/2026", "1|2026-01-02 / 2|2026-02-13");
    refuses("", "key,due\n1,13/02/2026\n2,02/13/2026", "differ in the order of day and month");
}

#[test]
fn a_cell_of_another_style_decides_nothing_for_an_unclear_one() {
    refuses("", "key,fee,weight\n1,\"1.234,50 EUR\",2.500", "--decimal-comma");
    refuses("", "key,due\n1,01.02.2026\n2,03/04/2026", "--date-order");
    refuses("", "key,due\n1,01.02.2026\n2,03/14/2026", "differ in the order of day and month");
}

#[test]
fn a_late_row_decides_how_the_first_rows_are_read() {
    let file = |column: &str, first: &str, last: &str| {
        let rows: String = (0..2 * SAMPLE_ROWS).map(|key| format!("{key};{first}\n")).collect();
        format!("key;{column}\n{rows}9999;{last}\n")
    };
    let first_row = |file: &str| shown(&import("", file).unwrap()[..1]);
    assert_eq!(first_row(&file("weight", "2.5", "0.5")), "0|2.5");
    assert_eq!(first_row(&file("weight", "2.125", "0.5")), "0|2.125");
    assert_eq!(first_row(&file("weight", "2.125", "0,5")), "0|2125.0");
    assert_eq!(first_row(&file("due", "03/04/2026", "03/14/2026")), "0|2026-03-04");

    refuses("", &file("weight", "2", "2.125"), "--decimal-comma");
    refuses("", &file("weight", "2.5", "0,5"), "differ in their decimal mark");
}

#[test]
fn the_operator_is_told_how_a_file_is_read() {
    let file = "Orders\n\nkey; amount; due\n1; 0,5; 13/02/2026\n";
    let style = Style::default();
    let check =
        Check { name: "f".into(), table: &ORDERS, style, filter: None, ids: vec![], now_ms: 0 };
    assert_eq!(
        check.run(std::io::Cursor::new(file), &mut Silent).unwrap().reading,
        "read as CSV with ';' in UTF-8, from line 3, spaces around cells dropped, decimal comma, \
         day before month"
    );
}

#[test]
fn the_commonest_spelling_of_a_time_is_read_like_the_others() {
    for time in ["0001-01-01T00:00:00Z", "1969-12-31T23:59:59Z", "2028-02-29T08:30:07Z"] {
        reads("", &one("made", time), &format!("1|{time}"));
    }
    for time in ["0000-12-31T00:00:00Z", "2027-02-29T08:30:00Z", "2026-12-31T23:59:60Z"] {
        refuses("", &one("made", time), "is not a time");
    }
}

#[test]
fn a_month_can_have_its_name() {
    for day in [
        "3 Dec 2026",
        "03-DEC-2026",
        "03DEC2026",
        "3/Dec/2026",
        "2026-Dec-03",
        "Dec. 3, 2026",
        "December 3 2026",
        "Thursday, December 3rd, 2026",
        "Thu, 03 Dec 2026",
        "3. Dezember 2026",
        "3 déc. 2026",
        "3 de diciembre de 2026",
    ] {
        reads("", &one("due", day), "1|2026-12-03");
        reads("", &one("made", &format!("{day}, 8:30 PM +0100")), "1|2026-12-03T19:30:00Z");
    }
    reads("", &one("made", "Sept 3, 2026 at 08:30:00 GMT"), "1|2026-09-03T08:30:00Z");
    for day in [
        "Fri, 3 Dec 2026",
        "3 jui 2026",
        "3 Decx 2026",
        "Dec Dec 2026",
        "Dec 2026",
        "3 Dec",
        "3 Dec 202",
        "31 Nov 2026",
        "13/1/-2026",
        "2026-12-273",
    ] {
        refuses("accept=short-years", &one("due", day), "not a date");
    }
}

#[test]
fn flags_choose_the_other_reading() {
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
    refuses("null=0000-00-00", "key,note\n1,NULL", "may stand for no value");
}

#[test]
fn databases_have_a_way_in() {
    let names = "header=key,note,data";
    let copy = "1\ta,b,c\\tc\\\\N\\r\\n\t\\\\x00ff\n2\t\\N\t\\N\n3\t\t\\N\n4\t\"a\" b\t\\N\n";
    let rows = "1|a,b,c\tc\\N\r\n|\\x00ff / 2 / 3| / 4|\"a\" b";
    reads(&format!("{names} escapes"), copy, rows);
    reads(&format!("{names} escapes"), &copy.replace('\n', "\r\n"), rows);
    let with_commas = &format!("{names} delimiter=,");
    reads(with_commas, "1,\"a\nb\",\n2,a;b;c,\n", "1|a\nb / 2|a;b;c");
    reads(with_commas, "", "");
    refuses("", copy, "--header");
    refuses(with_commas, copy, "--escapes");
    refuses(with_commas, "key,note,data\n", "leave out --header");

    let outfile = "1\ta,b\\\nc\\\td\r\\0\t\\N\n";
    reads(&format!("{names} escapes"), outfile, "1|a,b\nc\td\r\u{fdd0}");
    refuses(with_commas, outfile, "--escapes");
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
    reads("", &german, rows);
    let american = r#""1,000",TRUE,"($1,234.50)",€12.50,12/27/2026,8:30 PM,2/1/2026 12:30 AM"#;
    let american = format!("{header}\n{american}\n");
    reads("decimal-comma=false date-order=mdy", &american, rows);
    reads("", &american, rows);
    let pandas = "1000.0,1.0,-1234.50,12.5 EUR,2026-12-27 00:00:00,20:30:00,2026-02-01 00:30:00";
    reads("", &format!("{header}\n{pandas}\n"), rows);
    reads("", "key,amount,fee,fee_currency\n1,\"1,234.50\",$ 5.00,USD", "1|1234.50|5|USD");

    for (flags, column, cell, why) in [
        ("", "amount", "12,34.50", "not a number"),
        ("decimal-comma=false", "amount", "1.234,50", "--decimal-comma"),
        ("decimal-comma", "amount", "1,234.50", "not a number"),
        ("", "amount", "-($5)", "not a decimal number"),
        ("", "count", "$12.00", "not a whole number"),
        ("", "fee", "$5", "has no currency"),
        ("", "fee", "5 eur", "three capitals"),
        ("", "fee", "5kEUR", "three capitals"),
        ("", "fee", "INR.500", "three capitals"),
        ("", "due", "27.12.26", "--accept short-years"),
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
    let rows = import("null= enum-labels=false accept=numbers-as-text", file).unwrap();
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
fn a_sign_that_fits_its_currency_needs_no_flag() {
    reads("", "key,fee,fee_currency\n1,$3.00,USD\n2,5 EUR ,", "1|3|USD / 2|5|EUR");
}

#[test]
fn a_code_needs_no_space_beside_its_amount() {
    reads("", "key,fee\n1,12.50EUR\n2,USD3", "1|12.50|EUR / 2|3|USD");
}

#[test]
fn an_export_keeps_any_currency_and_lines_that_look_like_rows() {
    let file = "key,note,fee,fee_currency,_stored\n1,\"a,b,c,d\n2,e\",1.234,kEUR,";
    reads("", file, "1|a,b,c,d\n2,e|1.234|kEUR");
}

#[test]
fn a_renaming_from_a_missing_column_is_refused() {
    let style = Style { columns: vec![("note".into(), "nosuch".into())], ..Style::default() };
    let error = read(&ORDERS, style, b"key,count\n1,2").err().unwrap();
    assert!(error.to_string().contains("no column 'nosuch'"), "{error}");
}
