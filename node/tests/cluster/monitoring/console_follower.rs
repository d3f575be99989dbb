//! What an operator types, clicks and chooses in the console of a follower.

use std::fs;

use balsa_engine::testing::module_wasm;
use balsa_protocol::admin::RowsRequest;
use balsa_protocol::admin::operator_client::OperatorClient;
use serde_json::{Value, json};
use tonic::{Code, Request};

use crate::fixtures::abacus::{self, Abacus};
use crate::fixtures::browser::Browser;
use crate::fixtures::operator::{connect, push};
use crate::harness::{Cluster, Node, Setup, balsa, until};

const SEATS: &str = "balsa-sdk-declared";
const ENDED: &str = "Your session has ended";

/// Opens a new link to the console of `node`, and returns the token of its session.
async fn sign_in(cluster: &Cluster, node: &Node, browser: &Browser) -> String {
    let socket = node.socket().display().to_string();
    let link = balsa(cluster.dir(), &["--socket", &socket, "console"]).await.ends(0);
    let token = "return JSON.parse(sessionStorage.getItem('session'))?.session";
    let before = match browser.run("return location.protocol", &[]).await == "http:" {
        true => browser.run(token, &[]).await,
        false => Value::Null,
    };

    browser.open(link.trim()).await;
    until("the session has begun", async || {
        let now = browser.run(token, &[]).await;
        now.as_str().filter(|_| now != before).map(str::to_owned)
    })
    .await
}

async fn visit(browser: &Browser, page: &str) {
    browser.run("location.hash = arguments[0]", &[page]).await;
}

async fn page_text(browser: &Browser) -> String {
    browser.run("return document.body.innerText", &[]).await.as_str().unwrap().to_owned()
}

async fn prepare_call(browser: &Browser, method: &str, request: &str) {
    visit(browser, &format!("#call/{method}")).await;
    browser.shows(method).await;
    browser.types("#request", request).await;
}

async fn a_rebuilt_file_at_the_same_path_is_checked(cluster: &Cluster, browser: &Browser) {
    let file = cluster.dir().join("abacus.wasm");
    browser.clicks("Modules").await;
    browser.shows("drop a .wasm file here").await;
    for version in ["0.0.1", "0.1.0"] {
        fs::write(&file, Abacus::version(version).wasm()).unwrap();
        browser.chooses(&file).await;
        browser.shows(&format!("abacus {version} ")).await;
        browser.clicks("Activate it on all nodes").await;
        browser.shows(&format!("abacus {version} activated")).await;
    }
    browser.shows("activated in place of 0.0.1; review had nothing to try").await;
    browser.shows(" UTC · ").await;
}

async fn a_large_number_is_sent_as_it_was_typed(browser: &Browser) {
    prepare_call(browser, "abacus.v1.Abacus/Add", r#"{"amount": 9007199254740993}"#).await;
    browser.clicks("Send").await;
    // The module begins with a total of 2^56.
    browser.shows(&format!(r#""total": "{}""#, (1_u64 << 56) + 9_007_199_254_740_993)).await;
}

async fn a_double_click_sends_once_and_stops_nothing(cluster: &Cluster, browser: &Browser) {
    let before = abacus::total(&cluster.client(), "abacus").await.unwrap().added();
    prepare_call(browser, "abacus.v1.Abacus/Add", r#"{"amount": 1}"#).await;
    // Each argument is the number of a click within its series. Returns whether a call runs.
    let click = "const send = document.querySelector('[data-do=send]');
        const { x, y } = send.getBoundingClientRect();
        for (const detail of [...arguments].map(Number)) {
            const event = new MouseEvent('click', { bubbles: true, detail });
            document.elementFromPoint(x + 10, y + 10).dispatchEvent(event);
        }
        return !document.querySelector('[data-do=stop]').disabled;";

    assert_eq!(browser.run(click, &["1", "1", "2"]).await, true);
    browser.shows("OK, in ").await;
    assert_eq!(browser.run(click, &["2"]).await, false, "also after a quick response");
    assert_eq!(abacus::total(&cluster.client(), "abacus").await.unwrap().added(), before + 1);
}

async fn findings_are_accepted_only_after_a_question(cluster: &Cluster, browser: &Browser) {
    let file = cluster.dir().join("abacus.wasm");
    fs::write(&file, Abacus { add_traps: true, ..Abacus::version("0.2.0") }.wasm()).unwrap();
    browser.clicks("Modules").await;
    browser.shows("drop a .wasm file here").await;
    browser.chooses(&file).await;
    browser.shows("abacus 0.2.0 takes the place of 0.1.0").await;
    browser.clicks("Activate it on all nodes").await;
    browser.clicks("Accept the findings, and activate it").await;
    browser.shows("Activate abacus.wasm despite its review?").await;
    browser.run("document.querySelector('dialog button').click()", &[]).await;

    // The rejection stands, and a check knows it.
    browser.chooses(&file).await;
    browser.shows("abacus 0.2.0 would be refused:").await;
    browser.clicks("Accept these objections").await;
    browser.clicks("Activate it on all nodes").await;
    browser.shows("Activate abacus.wasm despite its review?").await;
    assert_eq!(abacus::total(&cluster.client(), "abacus").await.unwrap().version, "0.1.0");
    browser.clicks("Activate it").await;
    browser.shows("Version 0.2.0: review failed, and an operator accepted that").await;
}

async fn rows_follow_writes(cluster: &Cluster, browser: &Browser) {
    visit(browser, "#rows/kvstore-wasm").await;
    browser.shows("There are no rows.").await;
    prepare_call(browser, "kvstore.v1.KvStore/Put", r#"{"key": "ann", "value": "one"}"#).await;
    browser.clicks("Send").await;
    browser.shows(r#""succeeded": true"#).await;
    visit(browser, "#rows/kvstore-wasm").await;
    browser.shows("ann\tone").await;

    let put = r#"{"key": "Ym9i", "value": "dHdv"}"#;
    cluster.nodes[cluster.leader().await].post_json("/kvstore.v1.KvStore/Put", put).await;
    browser.shows("bob\ttwo").await;
}

async fn put_seat(cluster: &Cluster, number: u32, code: u32) {
    let seat = json!({ "number": number, "code": code }).to_string();
    cluster.balsa(&["call", "declared.v1.Seats/Put", &seat]).await.ends(0);
}

async fn the_export_of_an_index_has_the_rows_of_its_map(cluster: &Cluster, browser: &Browser) {
    push(&cluster.nodes[0], &module_wasm(SEATS)).await;
    put_seat(cluster, 1, 20).await;
    put_seat(cluster, 2, 10).await;
    visit(browser, &format!("#rows/{SEATS}")).await;
    browser.clicks("by-code").await;
    browser.shows("20\t1\t1\t20").await;

    browser.clicks("Export JSON lines").await;
    let file = cluster.dir().join(format!("{SEATS}-by-code.jsonl"));
    let lines = until("the rows are saved", async || {
        fs::read_to_string(&file).ok().filter(|text| !text.is_empty())
    })
    .await;
    let value = |line| serde_json::from_str::<Value>(line).unwrap()["decoded"]["value"].take();
    assert_eq!(
        lines.lines().map(value).collect::<Vec<_>>(),
        [json!({ "number": 2, "code": 10 }), json!({ "number": 1, "code": 20 })]
    );
}

async fn a_stale_edit_is_explained_within_view(cluster: &Cluster, browser: &Browser) {
    browser.clicks("Open").await;
    put_seat(cluster, 2, 11).await;
    browser.clicks("Remove").await;
    browser.clicks("Remove it").await;
    browser.shows("the row or its module is newer. Choose \"Read again\".").await;

    let is_in_view = "scrollTo(0, document.body.scrollHeight);
        const { top, bottom } = document.querySelector('#notice').getBoundingClientRect();
        return scrollY > 200 && top >= 0 && bottom <= innerHeight;";
    assert_eq!(browser.run(is_in_view, &[]).await, true);
    browser.saves_screenshot("notice").await;
    browser.clicks("Read again").await;
    browser.shows("11\t2\t2\t11").await;
}

async fn an_ended_session_is_rejected_by_every_node(cluster: &Cluster, session: &str) {
    for node in &cluster.nodes {
        let mut request = Request::new(RowsRequest { module: SEATS.into(), ..<_>::default() });
        let bearer = format!("Bearer {session}").parse().unwrap();
        request.metadata_mut().insert("authorization", bearer);
        let mut operator = OperatorClient::new(connect(node.uri()).await.unwrap());
        assert_eq!(operator.rows(request).await.unwrap_err().code(), Code::Unimplemented);
    }
}

#[tokio::test]
async fn the_console_of_a_follower_does_what_was_typed_clicked_and_chosen() {
    let cluster = Cluster::start(Setup::default()).await;
    let Some(browser) = Browser::start(cluster.dir()).await else { return };
    let follower = &cluster.nodes[cluster.follower().await];
    let replaced = sign_in(&cluster, follower, &browser).await;
    let session = sign_in(&cluster, follower, &browser).await;

    a_rebuilt_file_at_the_same_path_is_checked(&cluster, &browser).await;
    a_large_number_is_sent_as_it_was_typed(&browser).await;
    a_double_click_sends_once_and_stops_nothing(&cluster, &browser).await;
    findings_are_accepted_only_after_a_question(&cluster, &browser).await;
    rows_follow_writes(&cluster, &browser).await;
    the_export_of_an_index_has_the_rows_of_its_map(&cluster, &browser).await;
    a_stale_edit_is_explained_within_view(&cluster, &browser).await;

    browser.clicks("End session").await;
    browser.shows("Read only").await;
    an_ended_session_is_rejected_by_every_node(&cluster, &replaced).await;
    an_ended_session_is_rejected_by_every_node(&cluster, &session).await;
}

#[tokio::test]
async fn the_console_of_a_follower_recovers_from_an_outage_and_a_restart() {
    let mut cluster = Cluster::start(Setup::default()).await;
    let Some(browser) = Browser::start(cluster.dir()).await else { return };
    let follower = cluster.follower().await;
    sign_in(&cluster, &cluster.nodes[follower], &browser).await;
    browser.shows("same as ").await;

    for other in (0..3).filter(|other| *other != follower) {
        cluster.nodes[other].kill().await;
    }
    browser.shows("not compared").await;
    assert!(!page_text(&browser).await.contains("same as "));
    visit(&browser, "#rows/kvstore-wasm").await;
    browser.waits("the read has failed", "return !!document.querySelector('pre.bad')", &[]).await;
    browser.shows("Read again").await;
    cluster.start_all();
    browser.shows("There are no rows.").await;

    // No action is needed to learn this.
    browser.clicks("Cluster").await;
    cluster.nodes[follower].kill().await;
    cluster.start_all();
    browser.shows(ENDED).await;
    browser.shows("Read only").await;

    cluster.ready().await;
    sign_in(&cluster, &cluster.nodes[follower], &browser).await;
    visit(&browser, "#rows/kvstore-wasm").await;
    browser.shows("There are no rows.").await;
    assert!(!page_text(&browser).await.contains(ENDED));
}
