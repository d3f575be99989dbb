//! The rows and tasks of a module that declares its collections, on the command line and in the
//! console.

use std::fs;

use balsa_engine::testing::shelf::{self, stored};
use balsa_sdk::abi::{self, Failure, Phase, Work};
use prost::Message;

use crate::fixtures::browser::Browser;
use crate::harness::{Cluster, Setup, balsa, until};
use crate::modules::side_by_side::file;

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
    let status = cluster.balsa(&["status"]).await.ends(0);
    let list = cluster.balsa(&["module", "list"]).await.ends(0);
    for line in [
        &format!("index owners (verify, 2 rows so far), stopped by duplicates: {DUPLICATES}\n"),
        "next timer of holds at 2100-01-01T00:00:00.000Z: key [\"a\",1]\n",
        "key [\"a\",2]: no\\nfunds\n",
    ] {
        assert!(status.contains(line) && list.contains(line), "{line}{status}{list}");
    }
    assert_eq!(status.matches("warning: module shelf has stalled: ").count(), 2, "{status}");
    let list = cluster.balsa(&["module", "list", "-o", "json"]).await.json();
    assert_eq!(list["tasks"][0]["detail"], DUPLICATES);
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

async fn the_console_shows_both(cluster: &Cluster, json: &str) {
    let Some(browser) = Browser::start(cluster.dir()).await else { return };
    let socket = cluster.nodes[0].socket().display().to_string();
    browser
        .open(balsa(cluster.dir(), &["--socket", &socket, "console"]).await.ends(0).trim())
        .await;
    browser.shows("module shelf has stalled: building the index owners").await;
    browser.clicks("Modules").await;
    browser.shows(DUPLICATES).await;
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
        let script = "const keys = document.querySelectorAll('.rows summary code:first-child');
            return [...keys].map((key) => key.textContent).join(' ') === arguments[0];";
        browser.waits(&format!("the page lists {keys}"), script, &[keys]).await;
    };
    lists(r#"["a",1] ["a",2] ["ab",1]"#).await;
    browser.shows(r#"{"text":"<b>"#).await;
    browser.types("input[data-at='0']", "a").await;
    lists(r#"["a",1] ["a",2]"#).await;
    browser.run("document.querySelector('[data-on=isStart]').click()", &[]).await;
    lists(r#"["a",1] ["a",2] ["ab",1]"#).await;
    browser.types("input[data-at='1']", "2").await;
    lists(r#"["a",2]"#).await;
    browser.saves_screenshot("rows").await;
    browser.types("input[data-at='1']", "x").await;
    browser.shows("'x' is not a number of the type u16").await;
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
    the_console_shows_both(&cluster, &json).await;
}
