//! Files as PostgreSQL, spreadsheets and people write them.

use balsa_sdk::abi::Kind;
use encoding_rs::{UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::{Style, read, table};
use crate::Row;
use crate::import::Doubt;

/// The cells of each note, with `-` for unset ones; or the error.
fn notes(style: Style, file: impl AsRef<[u8]>) -> String {
    let table = table(Kind::Map, "u64", "t.Note", 0);
    let rows = match read(&table, style, file.as_ref()) {
        Ok(rows) => rows,
        Err(error) => return error.to_string(),
    };
    let mut row = Row::default();
    let rows = rows.iter().map(|it| {
        assert!(table.decode(&it.key, &it.value, &mut row));
        row.cells().take(3).map(|it| it.unwrap_or("-")).collect::<Vec<_>>().join("|")
    });
    rows.collect::<Vec<_>>().join(" ")
}

/// A cell as export would write it after its import.
fn cell(style: Style, column: &str, text: &str) -> Result<String, String> {
    let table = table(Kind::Item, "", "t.All", 0);
    let file = format!("{column}\n\"{}\"\n", text.replace('"', "\"\""));
    let rows = read(&table, style, file.as_bytes()).map_err(|error| error.to_string())?;
    let mut row = Row::default();
    table.decode(&rows[0].key, &rows[0].value, &mut row);
    Ok(row.get(table.columns.iter().position(|it| it.name == column).unwrap()).unwrap().into())
}

#[test]
fn each_way_to_save_a_table_gives_the_same_rows() {
    let plain = "key,text,due_cents\n1,é €,9007199254740993\n2,,0\n3,\"\",\n";
    let expected = "1|é €|9007199254740993 2|-|0 3||0";
    let json = "{\"key\": 1, \"text\": \"\\u00e9 €\", \"dueCents\": 9007199254740993}\n\n\
                {\"text\":null,\"key\":\"2\"}\r\n { \"key\":3,\"text\":\"\" } ";
    for text in [
        plain.into(),
        plain.trim_end().into(),
        plain.replace('\n', "\r\n"),
        plain.replace('\n', "\r"),
        plain.replace('\n', ",,\n"),
        plain.replace('\n', "\n\n,,\n"),
        plain.replace(',', ";"),
        plain.replace(',', "\t"),
        plain.replace("due_cents", "\"Due Cents \""),
        format!("sep=:\r\n{}", plain.replace(',', ":")),
        plain.replace(',', ", "),
        plain.replace(',', " , "),
        plain.replace(',', "  ,"),
        format!("Notes of December\n\n{plain}"),
        format!("Notes, by day, of December\n{plain}"),
        format!("Made,by,Ann\n\n{plain}"),
        format!("Text\n{plain}"),
        format!("Notes,,\nMade by,Ann\n{plain}"),
        format!("# key, text, and cents: 3 rows\r\n{}", plain.replace(',', ";")),
        json.into(),
        format!("// Notes\n{json}"),
        format!("[{}]", json.replace("}\n", "},\n").replace("}\r", "},\r")),
        r#"[
            {
                "key": 1, "text": "é €", "dueCents": 9007199254740993
            }, {"key": 2},{"key": 3, "text": ""}
        ]
        "#
        .into(),
    ] {
        for text in [format!("\u{feff}{text}"), text] {
            assert_eq!(notes(Style::default(), &text), expected, "{text:?}");
            for (encoding, unit) in
                [(UTF_16LE, u16::to_le_bytes as fn(_) -> _), (UTF_16BE, u16::to_be_bytes)]
            {
                let wide: Vec<_> = text.encode_utf16().flat_map(unit).collect();
                let encoding = (!text.starts_with('\u{feff}')).then_some(encoding);
                assert_eq!(
                    notes(Style { encoding, ..Style::default() }, wide),
                    expected,
                    "{text:?}"
                );
            }
        }
    }
}

#[test]
fn a_byte_order_mark_or_a_flag_names_the_encoding_and_no_byte_is_replaced() {
    let western = || Style { encoding: Some(WINDOWS_1252), ..Style::default() };
    assert_eq!(notes(western(), b"key,text\n1,\x80\xe9\x9f\n"), "1|€éŸ|0");
    assert_eq!(notes(western(), "\u{feff}key,text\n1,é\n"), "1|é|0");
    assert_eq!(notes(Style::default(), "key,text\n1,\u{fffd}\n"), "1|\u{fffd}|0");

    let wide: Vec<_> = "\u{feff}key,text\n1,a".encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (file, start) in [
        (&b"key,text\n1,\x80\n"[..], "f:2: this is not UTF-8"),
        (b"\xef\xbb\xbfkey,text\n1,\x80\n", "f:2: this is not UTF-8"),
        (&[&wide[..], b"\x00\xd8"].concat(), "f:2: this is not UTF-16LE"),
        (&wide[..wide.len() - 1], "f:2: this is not UTF-16LE"),
        (&wide[2..], "f:1: it has zero bytes"),
    ] {
        let error = notes(Style::default(), file);
        assert!(error.starts_with(start) && error.contains("--encoding"), "{error}");
    }
}

#[test]
fn a_line_for_people_is_no_row_until_a_flag_confirms_it() {
    let table = table(Kind::Map, "string", "t.Note", 0);
    let count = |accepted: &[Doubt], line: &str| {
        let style = Style { accepted: accepted.into(), ..Style::default() };
        let rows = read(&table, style, format!("key,text\na,b\n{line}\n").as_bytes());
        rows.map(|rows| rows.len()).map_err(|error| error.to_string())
    };

    for line in ["Key,Text", "# checked,Ann", "---,---", "Total,2"] {
        let error = count(&[], line).unwrap_err();
        assert!(error.starts_with("f:3: ") && error.ends_with("--accept odd-rows"), "{error}");
        assert_eq!(count(&[Doubt::OddRows], line), Ok(2));
    }
    for line in ["#1001,a", "key,a", "total,2", "b,Total"] {
        assert_eq!(count(&[], line), Ok(2), "{line}");
    }
}

#[test]
fn a_column_can_fill_two_or_none() {
    let columns = vec![("key".into(), "due_cents".into()), ("text".into(), "memo".into())];
    let style = Style { columns, ignored: vec!["text".into()], ..Style::default() };
    assert_eq!(notes(style, "text,memo,due_cents\na,b,7\n"), "7|b|7");
}

#[test]
fn a_bad_row_is_named_by_line_and_column() {
    for (file, start) in [
        ("Key,text\r\n1,\"a\r\nb\"\r\nx,c\r\n", "f:4: column Key: 'x' is not a whole number"),
        ("key\n1.23E+17\n", "f:2: column key: '1.23E+17' is not exact"),
        ("{\"key\":1.23e17}", "f:1: column key: '1.23e17' is not exact"),
        ("key,text\n,a\n", "f:2: column key: a key cannot be unset"),
        ("key,text\n1,\"a\n2,b\n", "f:2: column 2: the quote is never closed"),
        ("key,text\n1,\"a\"b\n", "f:2: column 2: text follows"),
        ("key,text\n1,a,\n", "f:2: column 3: the row has 3 cells"),
        ("key,text\n1\n", "f:2: column 2: the row has 1 cells"),
        ("key,\n1,a\n", "f:2: column 2: it has no name"),
        ("key\ttext\n1\t\\N\n", "f:2: column text: '\\N' may stand for no value; if MySQL or"),
        ("key,text\n1,'a\n2,'b\n3,new\n", "f:1: most texts begin with '"),
        ("key,txet\n", "f:1: rows has no column 'txet'"),
        ("key,text,Text\n", "f:1: column Text: it comes twice"),
        ("text\na\n", "f:2: the column key is missing"),
        ("key,text,_stored\n1,b,\\x0a0161\n", "f:2: column text: the cells lack a part"),
        ("{\"key\":1}\n{\"key\":2,}", "f:2: column 10: "),
        ("{\"key\":1,\"key\":2}", "f:1: column key: it comes twice"),
        ("Title\nkey,txet\n", "f:2: rows has no column 'txet'"),
        ("1,a\nkey,text\n", "f:1: rows has no column '1'"),
        ("[{\"key\":1,\n\"text\":\"}\\\"{\"},\n\n{\"key\":\"x\"}]", "f:4: column key: 'x'"),
        ("#\r\n[{\"key\":1},\r\n{\"key\":2}", "f:3: the array must"),
        ("[{\"key\":1},2]", "f:1: the array must"),
        ("[{\"key\":1}][{\"key\":2}]", "f:1: the array must"),
    ] {
        let error = notes(Style::default(), file);
        assert!(error.starts_with(start), "{file:?}: {error}");
    }
    assert_eq!(notes(Style::default(), format!("key\n{}", "x\n".repeat(30))).lines().count(), 20);
    let item = table(Kind::Item, "", "t.All", 0);
    for (file, part) in [("left,right\na,{}\n", "oneof choice"), ("u32\n1\n2\n", "only one row")] {
        let error = read(&item, Style::default(), file.as_bytes()).err().unwrap().to_string();
        assert!(error.contains(part), "{error}");
    }
}

#[test]
fn cells_of_postgresql_and_of_spreadsheets_are_understood() {
    for (column, text, expected) in [
        ("flag", "t", "true"),
        ("flag", "FALSE", "false"),
        ("i64", " -12.00", "-12"),
        ("f64", "1.5E+3", "1500.0"),
        ("text", " '\\N ", " '\\N "),
        ("state", "paid", "STATE_PAID"),
        ("data", "\\x00FF", "\\x00ff"),
        ("data", "00112233-4455-6677-8899-aabbccddeeff", "\\x00112233445566778899aabbccddeeff"),
        ("time", "2024-02-29 00:30:00.25+01", "2024-02-28T23:30:00.250Z"),
        ("time", "1890-01-01 00:00:00.5-00:53:28", "1890-01-01T00:53:28.500Z"),
        ("span", "-1 days +02:00:00.5", "-79199.500s"),
        ("span", "100:00:00", "360000s"),
        ("span", "2 days 03:00:00", "183600s"),
        ("span", "1 day", "86400s"),
        ("span", "1 day, 2:00:00", "93600s"),
        ("span", "P1DT2H", "93600s"),
        ("span", "1 day -02:00:00", "79200s"),
        ("span", "-00:00:01.5", "-1.500s"),
        ("span", "-315576000000.999999999s", "-315576000000.999999999s"),
        ("time", "9999-12-31T23:59:59.999999999Z", "9999-12-31T23:59:59.999999999Z"),
        ("texts", r#"{a,"b, \"c\\","","NULL"}"#, r#"["a","b, \"c\\","","NULL"]"#),
        ("texts", "{}", "[]"),
        ("numbers", "{0,-9007199254740993}", r#"["0","-9007199254740993"]"#),
        ("times", r#"{"2026-01-01 05:30:00+05:30"}"#, r#"["2026-01-01T00:00:00Z"]"#),
    ] {
        assert_eq!(cell(Style::default(), column, text).as_deref(), Ok(expected));
    }
    let told = || Style { is_utc: true, has_decimal_comma: Some(true), ..Style::default() };
    assert_eq!(cell(told(), "time", "2026-01-02").unwrap(), "2026-01-02T00:00:00Z");
    assert_eq!(cell(told(), "f64", "1,234").unwrap(), "1.234");
    assert!(cell(told(), "f64", "1.23").is_err());
}

#[test]
fn a_cell_that_is_ambiguous_or_out_of_range_is_refused() {
    for (column, texts) in [
        ("u64", &["1.23E+17", "1,23E+17", "1.000", "1,000", "1.5", "-1", "9007199254740992.0"][..]),
        ("f32", &["1,500", "1e39", "1%"]),
        ("flag", &["2"]),
        ("state", &["unpaid"]),
        ("data", &["AAAA", "\\x0"]),
        ("time", &["2026-01-02 03:04:05", "01/02/2026", "2026-02-30 00:00:00Z", "infinity"]),
        (
            "time",
            &["0044-03-15 00:00:00+00 BC", "2026-01-02 03:04 PM", "46023", "2016-12-31 23:59:60Z"],
        ),
        ("span", &["1 mon", "1:30", "5", "1,500s", "1 day 2 hours ago", "s"]),
        ("span", &["-1 days 02:00:00", "-1 day, 23:00:00", "P1M"]),
        ("texts", &["{a,NULL}", "{{a},{b}}", "{a,}", "[],\"flag\":true"]),
    ] {
        for text in texts {
            let error = cell(Style::default(), column, text).unwrap_err();
            assert!(error.starts_with(&format!("f:2: column {column}: ")), "{error}");
        }
    }
}
