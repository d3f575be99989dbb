//! The console in a real browser.

use std::fs;
use std::path::{Path, PathBuf};

use balsa_engine::testing::Tape;

use crate::backups::restores::restore;
use crate::fixtures::abacus::{self, Abacus};
use crate::fixtures::browser::Browser;
use crate::fixtures::operator::{decided, push, refused};
use crate::harness::{Cluster, Setup, balsa, turn, until};

/// Downloads a backup to `dir`, and returns its path.
async fn backup(browser: &Browser, dir: &Path) -> PathBuf {
    browser.clicks("Download a backup").await;
    browser.clicks("Download").await;
    until("the backup is downloaded", async || {
        let mut files = fs::read_dir(dir).unwrap().map(|file| file.unwrap().path());
        files.find(|file| file.extension().is_some_and(|extension| extension == "backup"))
    })
    .await
}

/// Makes the follower `name` the leader.
async fn lead(browser: &Browser, name: &str) {
    let click = "const found = document.querySelector(`[data-name=${arguments[0]}]`);
        found?.click();
        return Boolean(found);";
    browser.waits(&format!("{name} can become the leader"), click, &[name]).await;
    browser.shows(&format!("Make {name} the leader?")).await;
    browser.clicks("Transfer leadership").await;
    browser.shows(&format!("All is well: {name} leads 3 members")).await;
}

#[tokio::test]
async fn the_console_shows_a_trial_to_all_and_its_details_to_an_operator() {
    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let Some(browser) = Browser::start(cluster.dir()).await else { return };
    let node = &cluster.nodes[0];
    let client = cluster.client();
    push(node, &Abacus::default().wasm()).await;
    abacus::add(&client, "abacus", 1).await.unwrap();

    let faulty = Abacus { add_traps: true, ..Abacus::version("0.2.0") }.wasm();
    let load = async {
        loop {
            let _ = abacus::add(&client, "abacus", 1).await;
        }
    };
    tokio::select! {
        _ = push(node, &faulty) => {}
        () = load => {}
    }

    let open_report = "const report = document.querySelector('details.trial');
        if (report) report.open = true;
        return Boolean(report);";
    browser.open(&format!("http://{}/#modules", node.address())).await;
    browser.shows("Version 0.2.0: review failed").await;
    browser.shows("found: abacus.v1.Abacus/Add traps ").await;
    browser.shows("unchecked: methods without a request to try: ").await;
    browser.waits("the report opens", open_report, &[]).await;
    browser.shows("To see requests and backtraces, open the link").await;

    let socket = node.socket().display().to_string();
    let link = balsa(cluster.dir(), &["--socket", &socket, "console"]).await.ends(0);
    browser.open(link.trim()).await;
    browser.shows("End session").await;
    browser.clicks("Modules").await;
    browser.waits("the report opens", open_report, &[]).await;
    browser.clicks("Show requests and backtraces").await;
    browser.shows("\"amount\"").await;
    browser.shows("<b>boom").await;
    browser.saves_screenshot("trial").await;
}

#[tokio::test]
async fn accepting_a_breaking_change_in_the_console_accepts_no_trap() {
    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let Some(browser) = Browser::start(cluster.dir()).await else { return };
    let node = &cluster.nodes[0];
    push(node, &Abacus::default().wasm()).await;
    abacus::add(&cluster.client(), "abacus", 1).await.unwrap();
    let faulty = Abacus { add_traps: true, undo: false, ..Abacus::version("0.2.0") };
    let file = cluster.dir().join("abacus.wasm");
    fs::write(&file, faulty.wasm()).unwrap();

    let socket = node.socket().display().to_string();
    let link = balsa(cluster.dir(), &["--socket", &socket, "console"]).await.ends(0);
    browser.open(link.trim()).await;
    browser.shows("End session").await;
    browser.clicks("Modules").await;
    browser.shows("drop a .wasm file here").await;
    browser.chooses(&file).await;
    browser.shows("abacus 0.2.0 would be refused:").await;
    browser.clicks("Accept these objections").await;
    browser.shows("accepted: client:").await;

    browser.clicks("Activate it on all nodes").await;
    browser.clicks("Activate it").await;
    browser.shows("abacus 0.2.0 refused; review failed").await;
    browser.clicks("Accept the findings, and activate it").await;
    browser.clicks("Activate it").await;
    browser.shows("in place of 0.1.0; review failed, and an operator accepted that").await;
    browser.shows("accepted: trial:").await;
}

#[tokio::test]
async fn the_button_cancel_ends_the_review_of_a_push() {
    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let Some(browser) = Browser::start(cluster.dir()).await else { return };
    let node = &cluster.nodes[0];
    push(node, &Tape::default().wasm()).await;
    let endless = Tape { version: "0.9.0", backfill: u32::MAX, ..Tape::default() }.wasm();
    let file = cluster.dir().join("tape.wasm");
    fs::write(&file, &endless).unwrap();

    let socket = node.socket().display().to_string();
    let link = balsa(cluster.dir(), &["--socket", &socket, "console"]).await.ends(0);
    browser.open(link.trim()).await;
    browser.shows("End session").await;
    browser.clicks("Modules").await;
    browser.shows("drop a .wasm file here").await;
    browser.chooses(&file).await;
    browser.shows("tape 0.9.0 takes the place of").await;
    browser.clicks("Activate it on all nodes").await;
    browser.shows("tape.wasm: rehearsing").await;

    browser.run("document.querySelector('[data-do=cancelPush]').click()", &[]).await;
    let row = decided(&cluster, "tape", &endless, 0).await;
    assert!(refused(&row).reason.contains("cancelled"), "{row:?}");
}

#[tokio::test]
async fn an_operator_sees_and_changes_a_cluster_in_the_console() {
    let turn = turn().await;
    let setup = Setup { security: "[archive]\nurl = \"<b>archive\"\n", ..Setup::default() };
    let mut cluster = Cluster::start_in(turn.clone(), setup).await;
    let Some(browser) = Browser::start(cluster.dir()).await else { return };
    let (leader, follower) = (cluster.leader().await, cluster.follower().await);
    let (name, node) = (cluster.nodes[leader].name.clone(), &cluster.nodes[follower]);
    let socket = node.socket().display().to_string();
    let link = balsa(cluster.dir(), &["--socket", &socket, "console"]).await.ends(0);
    browser.open(link.trim()).await;
    browser.shows(&format!("All is well: {name} leads 3 members, and all states agree.")).await;
    browser.shows(" UTC, index ").await;
    browser.shows("/<b>archive").await;
    browser.saves_screenshot("archive").await;
    let address = browser.run("return location.href", &[]).await;
    assert_eq!(address, format!("http://{}/", node.address()), "the token is not in the history");

    for (method, request, reply) in [
        ("Put", r#"{"key": "hello", "value": "world"}"#, r#""succeeded": true"#),
        ("Get", r#"{"key": "hello"}"#, r#""value": "world""#),
    ] {
        let page = format!("#call/kvstore.v1.KvStore/{method}");
        browser.run("location.hash = arguments[0]", &[&page]).await;
        browser.shows(&format!("kvstore.v1.KvStore/{method}")).await;
        browser.types("#request", request).await;
        browser.clicks("Send").await;
        browser.shows("OK, in ").await;
        browser.shows(reply).await;
    }
    browser.saves_screenshot("call").await;

    browser.clicks("Rows").await;
    browser.clicks("kvstore-wasm").await;
    browser.shows("hello\tworld").await;
    browser.clicks("Open").await;
    browser.shows("key: hello\nvalue: world\nversion: 1").await;

    // Larger than clients' requests may be.
    let module = Abacus { padding: 2 << 20, ..Abacus::default() }.wasm();
    let file = cluster.dir().join("abacus.wasm");
    fs::write(&file, module).unwrap();
    browser.clicks("Modules").await;
    browser.shows("drop a .wasm file here").await;
    browser.chooses(&file).await;
    browser.shows("abacus 0.1.0 is new here.").await;
    browser.clicks("Activate it on all nodes").await;
    browser.shows("abacus 0.1.0 activated").await;
    browser.shows("Undo command").await;
    browser.saves_screenshot("modules").await;

    browser.clicks("Cluster").await;
    browser.saves_screenshot("cluster").await;
    let file = backup(&browser, cluster.dir()).await;
    let new = Cluster::stopped_in(turn, Setup { replicas: 1, ..Setup::default() });
    let restored = restore(&new, &file).await.json();
    assert_eq!(restored["backup_of"], cluster.status().await.cluster_id.as_str());

    // The follower serves the page, so another node must be killed.
    let others = [cluster.leader().await, follower];
    let leader = (0..3).find(|at| !others.contains(at)).unwrap();
    let name = cluster.nodes[leader].name.clone();
    lead(&browser, &name).await;
    cluster.nodes[leader].kill().await;
    browser.shows(&format!("No answer from {name}.")).await;
    browser.shows(" leads.").await;
    cluster.start_all();
    browser.shows("leads 3 members, and all states agree.").await;
}
