//! An operator's version stays until the operator or a newer file replaces it, and the status says
//! why the active version is not that of the files.

use std::process::Stdio;

use balsa_engine::testing::Tape;
use balsa_protocol::admin::ModulePushRequest;
use balsa_protocol::command::Activation;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, BufReader};

use crate::fixtures::abacus::{Abacus, Migrate, total};
use crate::fixtures::operator::{Push, activated, decided, history_of, push, refused};
use crate::harness::{Cluster, File, Setup, program, until};
use crate::modules::swaps::{file, files};

const DIFFERS: &str = "balsa module retry abacus";

/// Gives all nodes a new file for the module `name`, and returns the decision about it.
async fn deliver(cluster: &Cluster, name: &str, wasm: &[u8]) -> Activation {
    let before = history_of(cluster, name).await.last().map_or(0, |row| row.index);
    cluster.put_all(&format!("{name}.wasm"), wasm);
    decided(cluster, name, wasm, before).await
}

async fn version(cluster: &Cluster) -> String {
    total(&cluster.client(), "abacus").await.unwrap().version
}

async fn status_explains(cluster: &Cluster, explains: bool) {
    let is_expected = async || cluster.balsa(&["status"]).await.out.contains(DIFFERS) == explains;
    until("the status follows", async || is_expected().await.then_some(())).await;
}

#[tokio::test]
async fn after_a_rollback_the_status_says_why_the_file_is_unused_and_a_retry_deploys_it() {
    let first = Abacus::default().wasm();
    let cluster = &Cluster::start(files(&[file(&first)])).await;
    let second = Abacus::version("0.2.0").wasm();
    activated(&deliver(cluster, "abacus", &second).await);
    status_explains(cluster, false).await;

    cluster.balsa(&["module", "rollback", "abacus"]).await.ends(0);
    status_explains(cluster, true).await;
    let rolled_back = history_of(cluster, "abacus").await.pop().unwrap();

    cluster.balsa(&["module", "retry", "abacus"]).await.ends(0);
    activated(&decided(cluster, "abacus", &second, rolled_back.index).await);
    assert_eq!(version(cluster).await, "0.2.0");
    status_explains(cluster, false).await;
}

#[tokio::test]
async fn a_rejected_file_does_not_replace_a_hotfix_that_it_fits() {
    let first = Abacus { undo: true, ..Abacus::default() }.wasm();
    let cluster = &Cluster::start(files(&[file(&first)])).await;
    let lacks_undo = |version| Abacus { undo: false, ..Abacus::version(version) }.wasm();
    let rejected = lacks_undo("0.2.0");
    refused(&deliver(cluster, "abacus", &rejected).await);

    let request = ModulePushRequest { allow_breaking: true, ..ModulePushRequest::default() };
    let pushing = Push::begin(&cluster.nodes[0], &lacks_undo("0.3.0"), request).await.unwrap();
    let hotfix = pushing.done().await.unwrap();
    activated(&hotfix);

    // A new leader has read the files once it has decided another push.
    cluster.lead(cluster.follower().await).await;
    let failing = Abacus { undo: false, migrate: Migrate::Refuse, ..Abacus::version("0.4.0") };
    let last = push(&cluster.nodes[0], &failing.wasm()).await;
    assert_eq!(history_of(cluster, "abacus").await.split_off(2), [hotfix, last.clone()]);
    assert_eq!(version(cluster).await, "0.3.0");
    status_explains(cluster, true).await;

    cluster.balsa(&["module", "retry", "abacus"]).await.ends(0);
    activated(&decided(cluster, "abacus", &rejected, last.index).await);
    cluster.assert_same_state().await;
}

#[tokio::test]
async fn wait_reports_a_rejected_file_as_active_once_an_operator_has_pushed_it() {
    let first = Abacus { undo: true, ..Abacus::default() }.wasm();
    let cluster = &Cluster::start(Setup { replicas: 1, ..files(&[file(&first)]) }).await;
    let breaking = Abacus { undo: false, ..Abacus::version("0.2.0") }.wasm();
    refused(&deliver(cluster, "abacus", &breaking).await);

    std::fs::write(cluster.dir().join("breaking.wasm"), breaking).unwrap();
    cluster.balsa(&["module", "push", "breaking.wasm", "--allow-breaking"]).await.ends(0);
    cluster.balsa(&["module", "wait", "breaking.wasm"]).await.ends(0);
}

/// A version whose review never ends.
fn endless() -> Vec<u8> {
    Tape { version: "0.9.0", backfill: u32::MAX, ..Tape::default() }.wasm()
}

fn tape(version: &str) -> Vec<u8> {
    Tape { version, ..Tape::default() }.wasm()
}

async fn with_tape(replicas: u16) -> Cluster {
    let first = Tape::default().wasm();
    let files = [File { name: "tape", wasm: &first, allow_breaking: true }];
    Cluster::start(Setup { replicas, modules: Some(&files), ..Setup::default() }).await
}

async fn has_changes(cluster: &Cluster, count: usize) {
    let is_so = async || (cluster.status().await.changes.len() == count).then_some(());
    until(&format!("{count} changes run"), is_so).await;
}

#[tokio::test]
async fn a_rollback_cancels_a_file_under_any_leader_and_with_a_dead_node() {
    let mut cluster = with_tape(3).await;
    activated(&push(&cluster.nodes[0], &tape("0.2.0")).await);
    let dead = cluster.follower().await;
    cluster.nodes[dead].kill().await;
    cluster.put_all("tape.wasm", &endless());
    has_changes(&cluster, 1).await;

    cluster.balsa(&["module", "rollback", "tape"]).await.ends(0);
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill().await;
    cluster.start_all();
    cluster.ready().await;

    std::fs::write(cluster.dir().join("endless.wasm"), endless()).unwrap();
    let waited = cluster.balsa(&["module", "wait", "endless.wasm"]).await;
    assert!(waited.code == 5 && waited.err.contains("balsa module retry tape"), "{waited:?}");
    has_changes(&cluster, 0).await;
    assert_eq!(history_of(&cluster, "tape").await.pop().unwrap().version, "0.1.0");
}

#[tokio::test]
async fn a_later_push_or_file_cancels_a_running_review() {
    let cluster = &with_tape(1).await;
    let node = &cluster.nodes[0];
    let begin_endless = async |request_id| {
        let allow = vec!["pause:0.9.0".into()];
        let request = ModulePushRequest { allow, request_id, ..<_>::default() };
        Push::begin(node, &endless(), request).await.unwrap()
    };

    let mut earlier = begin_endless(1).await;
    assert_eq!(earlier.reaches("rehearsing").await.unwrap(), None);
    activated(&push(node, &tape("0.2.0")).await);
    // A client sends its push again if it has lost its connection.
    for pushing in [earlier, begin_endless(1).await] {
        let error = pushing.done().await.unwrap_err();
        assert!(error.message().contains("cancelled by a later push"), "{error:?}");
    }

    let mut earlier = begin_endless(2).await;
    assert_eq!(earlier.reaches("rehearsing").await.unwrap(), None);
    activated(&deliver(cluster, "tape", &tape("0.3.0")).await);
    let error = earlier.done().await.unwrap_err();
    assert!(error.message().contains("cancelled by a later file"), "{error:?}");
}

#[tokio::test]
async fn a_timeout_ends_only_the_wait_and_an_interrupt_cancels_the_push() {
    let cluster = &with_tape(1).await;
    std::fs::write(cluster.dir().join("endless.wasm"), endless()).unwrap();
    let words = ["module", "push", "endless.wasm", "--allow", "pause:0.9.0"];
    until("a push is logged before its timeout", async || {
        cluster.balsa(&[&words[..], &["--timeout", "2s"]].concat()).await.ends(3);
        cluster.status().await.changes.pop()
    })
    .await;

    // The second push shares the review of the first one, and so reports a stage of it at once.
    let mut command = program();
    command.arg("--socket").arg(cluster.nodes[0].socket()).args(words).current_dir(cluster.dir());
    let mut child = command.stderr(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
    let mut stages = BufReader::new(child.stderr.take().unwrap()).lines();
    while !stages.next_line().await.unwrap().expect("it goes on").starts_with("rehearsing") {}
    assert_eq!(history_of(cluster, "tape").await.len(), 1);

    kill_process(Pid::from_raw(child.id().unwrap() as i32).unwrap(), Signal::INT).unwrap();
    assert_eq!(child.wait().await.unwrap().code(), Some(5));
    has_changes(cluster, 0).await;
    refused(&history_of(cluster, "tape").await.pop().unwrap());
}
