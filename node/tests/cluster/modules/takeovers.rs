//! A renamed module keeps its service. The old module serves until an operator accepts that the
//! new module starts without its rows.

use std::fs;

use crate::fixtures::abacus::{Abacus, add, total};
use crate::fixtures::operator::{decided, history_of, refused};
use crate::harness::{Cluster, File, SLOW_ELECTIONS, Setup, until};
use crate::modules::preflight::restart_without_memory;
use crate::modules::side_by_side::{file, serve};
use crate::modules::swaps::files;

const OBJECTION: &str = "module old has the rows of abacus.v1.Abacus, and new cannot read them \
                         [takeover:old]";

fn setup<'a>(modules: &'a [File<'a>]) -> Setup<'a> {
    Setup { replicas: 1, ..files(modules) }
}

async fn status_says(cluster: &Cluster, text: &str) {
    until(&format!("the status says {text}"), async || {
        cluster.status().await.warnings.iter().any(|warning| warning.contains(text)).then_some(())
    })
    .await;
}

async fn added(cluster: &Cluster) -> u64 {
    total(&cluster.client(), "abacus").await.unwrap().added()
}

/// Runs `balsa module` with these words and the file of the module `new`.
async fn with_new_file(cluster: &Cluster, words: &str, code: i32) -> String {
    let mut arguments = vec!["module"];
    arguments.extend(words.split(' ').chain(["renamed.wasm"]));
    let ran = cluster.balsa(&arguments).await;
    let err = ran.err.clone();
    ran.ends(code) + &err
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_renamed_module_takes_over_only_when_an_operator_accepts_that() {
    let [old, new] = ["old", "new"].map(|name| Abacus { name, ..Abacus::default() }.wasm());
    let other = Abacus { name: "other", package: "other", ..Abacus::default() }.wasm();
    let mut cluster = Cluster::start(setup(&[file("old", &old), file("other", &other)])).await;
    serve(&cluster, &["old", "other"]).await;
    add(&cluster.client(), "abacus", 5).await.unwrap();
    fs::write(cluster.dir().join("renamed.wasm"), &new).unwrap();

    assert!(with_new_file(&cluster, "check --against-cluster", 1).await.contains(OBJECTION));
    assert!(with_new_file(&cluster, "push", 5).await.contains(OBJECTION));
    with_new_file(&cluster, "check --against-cluster --allow takeover:old", 0).await;

    a_successor_that_does_not_load_stops_nothing(&cluster, &other).await;
    the_old_module_outlasts_a_refusal(&mut cluster, &new).await;
    an_operator_accepts_and_goes_back(&cluster, &old, &new).await;
}

async fn a_successor_that_does_not_load_stops_nothing(cluster: &Cluster, other: &[u8]) {
    let import = "wasi_snapshot_preview1.sock_shutdown";
    let broken = Abacus { name: "new", import, ..Abacus::default() }.wasm();
    let accepted = File { allow_breaking: true, ..file("new", &broken) };
    cluster.give_all(setup(&[accepted, file("other", other)]));

    let row = decided(cluster, "new", &broken, 0).await;
    assert!(refused(&row).reason.contains(import), "{row:?}");
    assert_eq!(added(cluster).await, 5);
}

async fn the_old_module_outlasts_a_refusal(cluster: &mut Cluster, new: &[u8]) {
    let before = history_of(cluster, "new").await.pop().unwrap().index;
    cluster.give_all(setup(&[file("new", new)]));
    let row = decided(cluster, "new", new, before).await;
    assert!(refused(&row).reason.contains(OBJECTION), "{row:?}");
    // The module `other` has no successor.
    serve(cluster, &["old"]).await;

    cluster.nodes[0].kill().await;
    cluster.start_all();
    cluster.ready().await;
    status_says(cluster, "module old is not in the files any more, but keeps serving").await;
    status_says(cluster, OBJECTION).await;
    until("the list shows the objection", async || {
        cluster.balsa(&["module", "list"]).await.ends(0).contains(OBJECTION).then_some(())
    })
    .await;
    assert!(with_new_file(cluster, "check --against-cluster", 1).await.contains(OBJECTION));
    assert_eq!(added(cluster).await, 5);
    assert_eq!(history_of(cluster, "old").await.len(), 1, "it was never stopped");
}

async fn an_operator_accepts_and_goes_back(cluster: &Cluster, old: &[u8], new: &[u8]) {
    let toml = cluster.toml(setup(&[file("new", new)])) + "allow = ['takeover:old']\n";
    cluster.put_all("balsa.toml", toml.as_bytes());
    serve(cluster, &["new"]).await;
    assert_eq!(add(&cluster.client(), "abacus", 2).await.unwrap().added(), 2);

    cluster.give_all(setup(&[file("old", old)]));
    serve(cluster, &["old"]).await;
    assert_eq!(added(cluster).await, 5);

    // A push stops a module of the files only if the operator names that module.
    with_new_file(cluster, "push --allow-breaking", 5).await;
    with_new_file(cluster, "push --allow takeover:old", 0).await;
    serve(cluster, &["new"]).await;
    assert_eq!(added(cluster).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_that_was_refused_beside_another_is_tried_again_when_that_one_is_removed() {
    let [old, new] = ["old", "new"].map(|name| Abacus { name, ..Abacus::default() }.wasm());
    let cluster = Cluster::start(setup(&[file("old", &old)])).await;
    let accepted = || File { allow_breaking: true, ..file("new", &new) };

    cluster.give_all(setup(&[accepted(), file("old", &old)]));
    refused(&decided(&cluster, "new", &new, 0).await);
    cluster.give_all(setup(&[accepted()]));
    serve(&cluster, &["new"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_module_of_the_files_does_not_stop_the_built_in_store() {
    let cluster = Cluster::start(setup(&[])).await;
    cluster.balsa(&["put", "greeting", "hello"]).await.ends(0);

    let first = Abacus::default().wasm();
    cluster.give_all(setup(&[file("abacus", &first)]));
    serve(&cluster, &["abacus", "kvstore-wasm"]).await;
    // The leader has taken all steps for these files once it has deployed the next ones.
    let second = Abacus::version("0.2.0").wasm();
    cluster.put_all("abacus.wasm", &second);
    decided(&cluster, "abacus", &second, 0).await;
    assert_eq!(cluster.balsa(&["get", "greeting"]).await.ends(0).trim(), "hello");

    cluster.balsa(&["module", "drop", "kvstore-wasm", "--yes"]).await.ends(0);
    serve(&cluster, &["abacus"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_module_keeps_serving_if_its_first_row_comes_just_before_it_would_stop() {
    let old = Abacus { name: "old", starts_empty: true, ..Abacus::default() }.wasm();
    let new = Abacus { name: "new", ..Abacus::version("0.2.0") }.wasm();
    let raft = Some(SLOW_ELECTIONS);
    let mut cluster = Cluster::start(Setup { raft, ..files(&[file("old", &old)]) }).await;
    serve(&cluster, &["old"]).await;
    let leader = cluster.leader().await;
    let [poor, follower] = [1, 2].map(|distance| (leader + distance) % 3);

    // The takeover passes its review, and then waits for a voter.
    restart_without_memory(&mut cluster, poor).await;
    let said = cluster.said();
    cluster.give_all(Setup { raft, ..files(&[file("new", &new)]) });
    let stage = format!("waiting for {} (", cluster.nodes[poor].name);
    until("only the voter without memory is not ready", async || {
        let change = cluster.nodes[leader].status().await?.changes.pop()?;
        let is_alone = !change.stage.contains("compiling");
        (change.stage.starts_with(&stage) && is_alone).then_some(())
    })
    .await;

    // When the takeover goes on, the command is in the leader's log, but cannot be committed.
    cluster.nodes[follower].freeze();
    cluster.nodes[poor].kill().await;
    let client = cluster.nodes[leader].client();
    let commit = async {
        cluster.one_says(&said, "stopping old").await;
        cluster.nodes[follower].thaw();
    };
    let (answer, ()) = tokio::join!(add(&client, "abacus", 5), commit);

    let row = decided(&cluster, "new", &new, 0).await;
    let serving = total(&client, "abacus").await.expect("one of the modules serves");
    // In a few runs, the takeover is faster than the command.
    if answer.is_ok_and(|reading| reading.version == "0.1.0") {
        assert!(refused(&row).reason.contains(OBJECTION), "{row:?}");
        assert_eq!((&*serving.version, serving.added()), ("0.1.0", 5));
    }
}
