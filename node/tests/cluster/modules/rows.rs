//! The rows and tasks of a module that declares its collections, on the command line and in the
//! console.

use std::fs;

use balsa_engine::testing::module_wasm;
use balsa_engine::testing::shelf::{self, stored};
use balsa_sdk::abi::{self, Failure, Phase, Work};
use prost::Message;

use crate::fixtures::browser::Browser;
use crate::harness::{Cluster, Setup, balsa, until};
use crate::modules::side_by_side::file;

const EDITABLE: &str = "balsa-sdk-declared";
const DUPLICATES: &str = r#"the entries ["a",1] and ["a",2] both have the key "ann""#;

fn rows() -> Vec<(Vec<u8>, Vec<u8>)> {
    let text = String::from;
    let seat = |row, seat: u16| {
        (stored("seats", &(text(row), seat)), b"\xc0\xa3\x09\x02\x0a\x08<b>\x1b\xc2\x9bab".to_vec())
    };
    let owner = |seat: u16| stored("owners", &(text("ann"), text("a"), seat));
    let duplicates = vec![owner(1).into(), owner(2).into()];
    let work = Work { phase: Phase::Verify.into(), rows: 2, duplicates, ..Work::default() };
    let failure = Failure { failures: 3, error: text("no\nfunds"), ..Failure::default() };
    // The end of a large change can look like a whole one.
    let part = |part: i8, bytes: Vec<u8>| (stored("events", &(9_u64, 0_u64, part)), bytes);
    vec![
        seat("a", 1),
        seat("a", 2),
        seat("ab", 1),
        (owner(1), Vec::new()),
        (b"count\0".to_vec(), b"\x08\x01\x10\x02".to_vec()),
        (stored("totals", &text("apples")), u64::MAX.encode_to_vec()),
        (b"/\\\n\xe2\x82\xac\xe2\x82\xc2\x85\xef\xbf\xbd\xff".to_vec(), b"x".to_vec()),
        part(-1, vec![b'x'; 1 << 20].encode_to_vec()),
        part(0, b"\x0a\x03\x0a\x01x".to_vec()),
        (stored("holds", &(4_102_444_800_000_u64, text("a"), 1_u16)), Vec::new()),
        (stored(abi::WORK, &text("owners")), work.encode_to_vec()),
        (stored(abi::FAILED, &(text("holds"), 7_u64, text("a"), 2_u16)), failure.encode_to_vec()),
    ]
}

/// Returns the JSON lines of all rows.
async fn the_command_line_shows_rows(cluster: &Cluster) -> String {
    let rows = async |arguments: &str, code| {
        let arguments: Vec<_> =
            "module rows shelf".split(' ').chain(arguments.split_whitespace()).collect();
        cluster.balsa(&arguments).await.ends(code)
    };
    assert_eq!(rows("totals", 0).await, "totals \"apples\" = \"18446744073709551615\"\n");
    assert_eq!(rows("owners ann", 0).await, "owners \"ann\"  entry=[\"a\",1]\n");
    assert_eq!(
        rows("seats a 2", 0).await,
        "seats [\"a\",2] = {\"text\":\"<b>\\u001b\\u009bab\"}\n"
    );
    assert_eq!(rows("seats a", 0).await.lines().count(), 2);
    assert_eq!(rows("owners ann --raw", 0).await, "owners\\x01ann\\x00a\\x00\\x00\\x01 = \n");
    rows("seats b", 1).await;
    let mistyped = cluster.balsa(&["module", "rows", "shelf", "seat"]).await;
    assert!(mistyped.err.contains("its collections are: "), "{}", mistyped.err);
    rows("seats a x", 2).await;

    let text = rows("", 0).await;
    let marked = |why| text.lines().filter(|line| line.ends_with(why)).count();
    assert_eq!(marked("(not decoded: it is in no declared collection)"), 1);
    assert_eq!(marked("(not decoded: it is only a part of a large change)"), 2);
    assert!(!text.contains("balsa.") && rows(abi::WORK, 0).await.contains("\"verify\""));

    let (json, raw) = (rows("-o json", 0).await, rows("-o json --raw", 0).await);
    assert_eq!([json.lines().count(), raw.lines().count()], [self::rows().len(); 2]);
    for (json, raw) in json.lines().zip(raw.lines()) {
        assert!(json.starts_with(raw.trim_end_matches('}')), "`key` and `value` are as before");
    }
    assert!(
        json.ends_with("\"decoded\":{\"key\":\"apples\",\"value\":\"18446744073709551615\"}}\n")
    );
    json
}

async fn the_command_line_shows_tasks(cluster: &Cluster) {
    // Each node counts for itself. The index has one row that its stopped phase has not read.
    let total = r#"balsa_module_work_total_rows{module="shelf",collection="owners"} 3"#;
    for node in &cluster.nodes {
        let is_counted = async || node.tells("/metrics").await.contains(total).then_some(());
        until("the rows of the index are counted", is_counted).await;
    }
    let status = cluster.balsa(&["status"]).await.ends(0);
    let list = cluster.balsa(&["module", "list"]).await.ends(0);
    for line in [
        &format!("index owners (verify, 2 rows so far), stopped by duplicates: {DUPLICATES}; "),
        "; 2 of 3 rows\n",
        "next timer of holds at 2100-01-01T00:00:00.000Z: key [\"a\",1]\n",
        "key [\"a\",2]: no\\nfunds\n",
    ] {
        assert!(status.contains(line) && list.contains(line), "{line}{status}{list}");
    }
    assert_eq!(status.matches("warning: module shelf has stalled: ").count(), 2, "{status}");
    let list = cluster.balsa(&["module", "list", "-o", "json"]).await.json();
    assert_eq!(list["tasks"][0]["detail"], DUPLICATES);
    assert_eq!([&list["tasks"][0]["done_rows"], &list["tasks"][0]["total_rows"]], ["2", "3"]);
    let metrics = cluster.nodes[0].tells("/metrics").await;
    for line in [
        r#"balsa_module_stalled{module="shelf",task="index"} 1"#,
        r#"balsa_module_stalled{module="shelf",task="timer"} 0"#,
        r#"balsa_module_work_rows{module="shelf",collection="owners"} 2"#,
        r#"balsa_module_failing_entries{module="shelf"} 1"#,
    ] {
        assert!(metrics.contains(line), "{line}");
    }
}

/// Waits for a table with these first lines. Cells are separated by spaces, and lines by commas.
async fn table_begins(browser: &Browser, label: &str, lines: &str) {
    let script = "const all = document.querySelectorAll(`[aria-label=${arguments[0]}] tr`);
        const cells = (line) => [...line.cells].filter((it) => !it.querySelector('button'));
        const text = (line) => cells(line).map((it) => it.textContent).join(' ').trim();
        return `${[...all].map(text).join(', ')},`.startsWith(`${arguments[1]},`);";
    browser.waits(&format!("{label} begins with {lines}"), script, &[label, lines]).await;
}

async fn reverse(browser: &Browser) {
    browser.run("document.querySelector('[name=isReversed]').click()", &[]).await;
}

async fn the_console_shows_both(cluster: &Cluster, browser: &Browser, json: &str) {
    let socket = cluster.nodes[0].socket().display().to_string();
    browser
        .open(balsa(cluster.dir(), &["--socket", &socket, "console"]).await.ends(0).trim())
        .await;
    browser.shows("module shelf has stalled: building the index owners").await;
    browser.clicks("Modules").await;
    browser.shows(&format!("{DUPLICATES}; 2 of 3 rows")).await;
    browser.saves_screenshot("tasks").await;

    browser.clicks("Rows").await;
    browser.clicks("shelf").await;
    browser.clicks("Export JSON lines").await;
    let exported = cluster.dir().join("shelf.jsonl");
    let exported = until("the rows are saved", async || {
        fs::read_to_string(&exported).ok().filter(|text| !text.is_empty())
    })
    .await;
    let parsed = |lines: &str| -> Vec<serde_json::Value> {
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    assert!(parsed(&exported) == parsed(json), "it is what the command line prints");

    browser.clicks("seats").await;
    let lists = async |keys: &str| {
        let script = "const keys = document.querySelectorAll('.rows td:first-of-type');
            return [...keys].map((key) => key.textContent).join(' ') === arguments[0];";
        browser.waits(&format!("the page lists {keys}"), script, &[keys]).await;
    };
    lists(r#"["a",1] ["a",2] ["ab",1]"#).await;
    browser.shows(r#""<b>\u001b"#).await;
    browser.types("input[data-at='0']", "a").await;
    lists(r#"["a",1] ["a",2]"#).await;
    browser.run("document.querySelector('[name=isStart]').click()", &[]).await;
    lists(r#"["a",1] ["a",2] ["ab",1]"#).await;
    browser.types("input[data-at='1']", "2").await;
    lists(r#"["a",2]"#).await;
    browser.saves_screenshot("rows").await;
    browser.types("input[data-at='1']", "x").await;
    browser.shows("'x' is not a number of the type u16").await;

    browser.clicks("totals").await;
    table_begins(browser, "Rows", "key value, apples 18446744073709551615").await;
    browser.clicks("Open").await;
    browser.shows("This module does not allow edits.").await;
}

async fn the_console_edits_rows(cluster: &Cluster, browser: &Browser) {
    let call = async |method: &str, request: &str| {
        cluster.balsa(&["call", &format!("declared.v1.Seats/{method}"), request]).await.ends(0)
    };
    let stored = async |collection: &str, key: &str| {
        cluster.balsa(&["module", "rows", EDITABLE, collection, key]).await
    };
    let lists = async |lines: &str| table_begins(browser, "Rows", lines).await;
    let previews = async |value: &str| {
        browser.clicks("Open").await;
        browser.clicks("Edit").await;
        browser.types("#value", value).await;
        browser.clicks("Preview").await;
    };
    call("Put", r#"{"number": 0, "code": 0}"#).await;
    call("Put", r#"{"number": 1, "code": 5}"#).await;
    // These are not in the index.
    call("Import", r#"{"first": {"number": 100, "code": 100}, "count": 50}"#).await;
    call("Plan", r#"{"names": ["job"]}"#).await;
    assert_eq!(stored("seats", "0").await.ends(0), "seats 0 = {\"number\":0,\"code\":0}\n");

    browser.clicks(EDITABLE).await;
    browser.shows("by-code").await;
    browser.clicks("seats").await;
    lists("key number code, 0 0 0, 1 1 5").await;
    reverse(browser).await;
    lists("key number code, 149 149 149").await;
    browser.clicks("Next").await;
    lists("key number code, 1 1 5, 0 0 0").await;

    browser.clicks("by-code").await;
    lists("by-code key number code, 5 1 1 5, 0 0 0 0").await;
    previews(r#"{"cod": 7}"#).await;
    browser.shows("the value is not a declared.v1.Seat").await;
    previews(r#"{"number": 1, "code": 7}"#).await;
    table_begins(browser, "Changes", "Field Now After the edit, code 5 7").await;
    browser.saves_screenshot("edit").await;
    call("Put", r#"{"number": 1, "code": 6}"#).await;
    browser.clicks("Save").await;
    browser.shows("Nothing was changed: ").await;
    browser.clicks("Read again").await;
    lists("by-code key number code, 6 1 1 6").await;
    previews(r#"{"number": 1, "code": 7}"#).await;
    browser.clicks("Save").await;
    lists("by-code key number code, 7 1 1 7, 0 0 0 0").await;

    // Its value has no bytes, which is not the same as no row.
    browser.types("input[data-at='0']", "0").await;
    lists("by-code key number code, 0 0 0 0").await;
    for button in ["Open", "Remove", "Remove it"] {
        browser.clicks(button).await;
    }
    browser.shows("The row was removed").await;
    stored("seats", "0").await.ends(1);

    until("the job has run", async || (stored("done", "job").await.code == 0).then_some(())).await;
    browser.clicks("done").await;
    lists("key value").await;
    previews("18446744073709551613").await;
    browser.clicks("Save").await;
    lists("key value, job 18446744073709551613").await;
}

/// The page gets other answers: the shelf allows edits.
async fn the_console_risks_no_field(browser: &Browser) {
    let script = "const json = Response.prototype.json;
        Response.prototype.json = async function () {
            return { ...await json.call(this), editable: true };
        };";
    browser.run(script, &[]).await;
    browser.clicks("shelf").await;
    browser.clicks("count").await;
    table_begins(browser, "Rows", r#"value unknown, 1 {"2":2}"#).await;
    browser.clicks("Open").await;
    browser.shows("An edit would lose its unknown fields.").await;
    let buttons = "return [...document.querySelectorAll('#row button')].map((it) => it.innerText)";
    assert_eq!(browser.run(buttons, &[]).await, serde_json::json!(["Remove", "Close"]));
}

#[tokio::test]
async fn rows_and_tasks_of_a_module_with_a_declaration_are_readable() {
    let wasm = shelf::wasm();
    let files = [file("shelf", &wasm)];
    let setup = Setup { replicas: 1, modules: Some(&files), ..Setup::default() };
    let cluster = Cluster::start(setup).await;
    let client = cluster.client();
    for (key, value) in rows() {
        let put = async || client.command(shelf::PUT, shelf::put(&key, &value)).await.ok();
        until("the row is stored", put).await;
    }
    let json = the_command_line_shows_rows(&cluster).await;
    the_command_line_shows_tasks(&cluster).await;
    let Some(browser) = Browser::start(cluster.dir()).await else { return };
    the_console_shows_both(&cluster, &browser, &json).await;
    let editable = cluster.dir().join("editable.wasm").display().to_string();
    fs::write(&editable, module_wasm(EDITABLE)).unwrap();
    cluster.balsa(&["module", "push", &editable]).await.ends(0);
    the_console_edits_rows(&cluster, &browser).await;
    the_console_risks_no_field(&browser).await;
}
