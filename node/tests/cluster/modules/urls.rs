//! A module with `url` and `sha256` is fetched once, and then needs its server no more.

use std::fs;

use balsa_engine::testing::{almanac, courier};
use balsa_protocol::ids::{ModuleHash, hex};
use balsa_protocol::limits::MODULE_BYTES_MAX;
use ring::digest::{SHA256, digest};

use crate::fixtures::abacus::{Abacus, Migrate};
use crate::fixtures::operator::{activated, decided, push, refused, retry};
use crate::harness::{Act, Cluster, Setup, Target, balsa, until};
use crate::modules::side_by_side::serve;

fn file(bytes: &[u8]) -> Act {
    let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", bytes.len());
    Act::Write([head.as_bytes(), bytes].concat())
}

fn redirect(to: &str) -> Act {
    Act::answer_with(302, &[("location", to)], "")
}

async fn serving(act: Act) -> Target {
    Target::start(move |_| act.clone()).await
}

/// The section of the module `almanac`, with secrets in its URL.
fn section(server: &Target, file: &[u8]) -> String {
    let url = server.url().replace("://", "://ann:hush%21@");
    let sha256 = hex(digest(&SHA256, file).as_ref());
    format!("[[module]]\nname = 'almanac'\nurl = '{url}/a?key=hush'\nsha256 = '{sha256}'\n")
}

fn setup(sections: &str) -> Setup<'_> {
    Setup { security: sections, modules: Some(&[]), ..Setup::default() }
}

async fn status_says(cluster: &Cluster, text: &str) -> String {
    let status = async || cluster.balsa(&["-o", "json", "status"]).await.out;
    let said = until(text, async || Some(status().await).filter(|it| it.contains(text))).await;
    assert!(!said.contains("hush"), "{said}");
    said
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_log_carries_a_fetched_module() {
    let wasm = almanac::wasm("1.0.0");
    let packed = zstd::encode_all(&wasm[..], 1).unwrap();
    let server = serving(Act::answer(503, "")).await;
    let first = section(&server, &packed);
    let mut cluster = Cluster::stopped(setup(&first)).await;
    cluster.start_all();
    status_says(&cluster, "url>: the server answers 503").await;
    server.script(move |_| file(&packed));
    cluster.ready().await;
    server.script(|_| Act::answer(404, ""));
    let requests = server.received().len();
    let index = decided(&cluster, "almanac", &wasm, 0).await.index;

    // This file has another module. Its refusal must not displace what is known of the first one.
    let other = courier::wasm("other", "1.0.0");
    let elsewhere = serving(file(&other)).await;
    cluster.give_all(setup(&section(&elsewhere, &other)));
    let row = decided(&cluster, "almanac", &other, index).await;
    refused(&row);
    retry(&cluster.nodes[0], "almanac", &[]).await;
    refused(&decided(&cluster, "almanac", &other, row.index).await);

    for node in &mut cluster.nodes {
        node.kill().await;
    }
    cluster.nodes[2].lose_volume();
    cluster.start_all();
    cluster.ready().await;
    cluster.lead(2).await;
    cluster.give_all(setup(&format!("{first}config = {{ a = 1 }}\n")));
    activated(&decided(&cluster, "almanac", &wasm, index).await);
    assert_eq!(server.received().len(), requests);
    cluster.assert_same_state().await;

    // An alert compares this hash with the active one.
    let hash = ModuleHash::of(&wasm).short();
    let desired = format!("balsa_module_desired{{module=\"almanac\",hash=\"{hash}\"}}");
    until(&desired, async || cluster.nodes[0].metric(&desired).await).await;
    until("no other code is desired", async || {
        (!cluster.balsa(&["module", "list"]).await.ends(0).contains("desired")).then_some(())
    })
    .await;

    // The leader's own file has no such URL.
    let next = almanac::wasm("2.0.0");
    let server = serving(file(&next)).await;
    for node in &cluster.nodes[..2] {
        cluster.give(node, setup(&section(&server, &next)));
    }
    activated(&decided(&cluster, "almanac", &next, index).await);

    // After two pushes the file's code is gone from the state. New settings do not need it.
    server.script(|_| Act::answer(404, ""));
    push(&cluster.nodes[0], &almanac::wasm("3.0.0")).await;
    let pushed = push(&cluster.nodes[0], &wasm).await;
    cluster.give_all(setup(&format!("{}config = {{ b = 1 }}\n", section(&server, &next))));
    activated(&decided(&cluster, "almanac", &wasm, pushed.index).await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failing_server_delays_only_its_own_module() {
    let [old, new] = ["1.0.0", "2.0.0"].map(almanac::wasm);
    let server = serving(file(&old)).await;
    let cluster = Cluster::start(Setup { replicas: 1, ..setup(&section(&server, &old)) }).await;
    assert_eq!(server.received().len(), 1);
    let give = |sections: &str| {
        let toml = cluster.toml(Setup { replicas: 1, ..setup(sections) });
        cluster.put_all("balsa.toml", toml.as_bytes());
    };
    give(&section(&server, &new));
    status_says(&cluster, "url> has the SHA-256").await;
    let node = &cluster.nodes[0];
    assert_eq!(node.tells_own_status().await.modules[0].version, "1.0.0");
    assert!(node.tells("/metrics").await.contains("\nbalsa_files_problems 1\n"));

    let hung = serving(Act::Hang).await;
    give(&section(&hung, &new));
    until("it is asked", async || hung.received().pop()).await;
    let other = courier::wasm("other", "1.0.0");
    let path = cluster.dir().join("other.wasm");
    fs::write(&path, &other).unwrap();
    give(&format!("{}[[module]]\nname = 'other'\npath = {path:?}\n", section(&hung, &new)));
    activated(&decided(&cluster, "other", &other, 0).await);
    status_says(&cluster, "fetching its file").await;

    let mirror = serving(file(&new)).await;
    give(&section(&mirror, &new));
    activated(&decided(&cluster, "almanac", &new, 0).await);
    assert!(node.tells_own_status().await.problems.is_empty());
    assert!(!node.log().contains("hush"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_version_at_a_url_delays_no_removal_after_a_restart() {
    let working = Abacus { name: "almanac", ..Abacus::default() };
    let failing = Abacus { version: "0.2.0", migrate: Migrate::Refuse, ..working }.wasm();
    let working = working.wasm();
    let server = serving(file(&working)).await;
    let first = section(&server, &working);
    let mut cluster = Cluster::start(Setup { replicas: 1, ..setup(&first) }).await;
    let give = |cluster: &Cluster, sections: &str| {
        let toml = cluster.toml(Setup { replicas: 1, ..setup(sections) });
        cluster.put_all("balsa.toml", toml.as_bytes());
    };

    let path = cluster.dir().join("other.wasm");
    fs::write(&path, courier::wasm("other", "1.0.0")).unwrap();
    let mirror = serving(file(&failing)).await;
    let update = section(&mirror, &failing);
    give(&cluster, &format!("{update}[[module]]\nname = 'other'\npath = {path:?}\n"));
    refused(&decided(&cluster, "almanac", &failing, 0).await);
    serve(&cluster, &["almanac", "other"]).await;

    cluster.nodes[0].kill().await;
    cluster.start_all();
    cluster.ready().await;
    give(&cluster, &update);
    serve(&cluster, &["almanac"]).await;
}

#[tokio::test]
async fn config_check_fetches_and_verifies_the_file() {
    let (dir, wasm) = (tempfile::tempdir().unwrap(), almanac::wasm("1.0.0"));
    let mirror = serving(file(&wasm)).await;
    let cut = Act::Write(b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\na".into());
    for (act, code, says) in [
        (redirect(&mirror.url().replace("127.0.0.1", "localhost")), 0, "ok: 1 node, with almanac"),
        (redirect("/again?hush"), 0, "too many redirects"),
        (redirect("../../..?hush"), 0, "is not checked"),
        (Act::InTurn(vec![cut, Act::Close]), 0, "is not checked"),
        (file(b"<html>"), 2, "has the SHA-256"),
        (file(&vec![0; MODULE_BYTES_MAX + 1]), 2, "the limit for modules"),
    ] {
        let server = serving(act).await;
        fs::write(dir.path().join("balsa.toml"), section(&server, &wasm)).unwrap();
        let ran = balsa(dir.path(), &["config", "check", "balsa.toml"]).await;
        let said = ran.out + &ran.err;
        assert!(ran.code == code && said.contains(says) && !said.contains("hush"), "{said}");
        assert_eq!(server.received()[0].header("authorization"), Some("Basic YW5uOmh1c2gh"));
    }
    assert_eq!(mirror.received()[0].header("authorization"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_read_for_each_fetch_and_stays_with_its_origin() {
    let wasm = almanac::wasm("1.0.0");
    let storage = serving(file(&wasm)).await;
    let elsewhere = redirect(storage.url());
    let mut redirects = [redirect("/moved"), elsewhere].into_iter().cycle();
    let server = Target::start(move |request| match request.header("authorization") {
        Some("Bearer hush-new") => redirects.next().unwrap(),
        _ => Act::answer(401, ""),
    })
    .await;
    let with_user = section(&server, &wasm) + "bearer_file = 'token'\n";
    let sections = with_user.replace("ann:hush%21@", "");
    let mut cluster = Cluster::stopped(Setup { replicas: 1, ..setup(&sections) }).await;
    cluster.start_all();
    status_says(&cluster, "its `bearer_file` cannot be read").await;
    fs::write(cluster.nodes[0].config().with_file_name("token"), "hush-new\r\n").unwrap();
    cluster.ready().await;
    assert_eq!(storage.received()[0].header("authorization"), None);
    assert!(!cluster.nodes[0].log().contains("hush"));

    for wrong in [with_user, sections.replace("127.0.0.1", "files.invalid")] {
        fs::write(cluster.dir().join("wrong.toml"), wrong).unwrap();
        let ran = balsa(cluster.dir(), &["config", "check", "wrong.toml"]).await;
        assert!(ran.code == 2 && ran.err.contains("needs a `url` with https"), "{ran:?}");
    }
}
