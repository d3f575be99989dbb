//! A change waits for a voter that answers but cannot run the module, unless an operator excludes
//! that voter. It does not wait for a voter that is silent.

use std::fs;
use std::time::Duration;

use balsa_protocol::admin::{Change, ModulePushRequest};
use balsa_protocol::limits::PUSHES_MAX;
use rustix::process::{Resource, Rlimit, prlimit};
use tonic::Code;

use crate::fixtures::abacus::{Abacus, Migrate, add, hash, total};
use crate::fixtures::operator::{Push, activated, decided, history_of, push, retry};
use crate::fixtures::recorder::{Mode, Recorders};
use crate::harness::{Cluster, Node, SLOW_ELECTIONS, Setup, stays, until};
use crate::modules::swaps::{file, files, untried_files};

/// Waits until the leader's status has a change at a stage with all these words.
async fn shows(cluster: &Cluster, words: &[&str]) -> Change {
    until(&format!("status shows a change that is {words:?}"), async || {
        let leader = cluster.leader().await;
        let changes = cluster.nodes[leader].status().await?.changes;
        changes.into_iter().find(|change| words.iter().all(|word| change.stage.contains(word)))
    })
    .await
}

async fn rows(cluster: &Cluster) -> usize {
    history_of(cluster, "abacus").await.len()
}

/// Leaves a process less address space than the stack of a thread that compiles (8 MiB).
fn starve(node: &Node) {
    let status =
        fs::read_to_string(format!("/proc/{}/status", node.id().as_raw_nonzero())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmSize:")).unwrap();
    let kib: u64 = line.trim().trim_end_matches(" kB").parse().unwrap();
    limit(node, Some((kib + 5 * 1024) * 1024));
}

/// A process that has just started cannot reuse the stack of an earlier compilation.
pub(super) async fn restart_without_memory(cluster: &mut Cluster, at: usize) {
    cluster.nodes[at].kill().await;
    cluster.nodes[at].start();
    cluster.ready().await;
    starve(&cluster.nodes[at]);
}

fn limit(node: &Node, bytes: Option<u64>) {
    prlimit(Some(node.id()), Resource::As, Rlimit { current: bytes, maximum: None }).unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_module_change_waits_for_each_voter_that_answers() {
    let first = Abacus::default().wasm();
    // No election is expected, and the node without memory should not become the leader.
    let start = [file(&first)];
    let setup = Setup { raft: Some(SLOW_ELECTIONS), ..untried_files(&start) };
    let mut cluster = Cluster::start(setup).await;
    let recorders = Recorders::start(&cluster, Mode::Retrying, 4, 0).await;
    recorders.go_on(50).await;

    // While one node lacks memory for the module, the change waits and nothing is recorded. Once it
    // has memory, the change continues.
    let second = Abacus { migrate: Migrate::Well, ..Abacus::version("0.2.0") }.wasm();
    let poor = cluster.follower().await;
    let name = cluster.nodes[poor].name.clone();
    // A process that has just started cannot reuse the stack of an earlier compilation.
    cluster.nodes[poor].kill().await;
    cluster.nodes[poor].start();
    cluster.ready().await;
    // The rest of its memory must be enough for everything else.
    let rest = recorders.rest().await;
    starve(&cluster.nodes[poor]);
    cluster.put_all("abacus.wasm", &second);
    let change = shows(&cluster, &["waiting for ", &name, "no thread to run a module on"]).await;
    assert_eq!((&*change.name, &change.hash[..]), ("abacus", &hash(&second)[..]));
    stays("it waits", Duration::from_millis(1500), async || rows(&cluster).await == 1).await;
    limit(&cluster.nodes[poor], None);
    drop(rest);
    activated(&decided(&cluster, "abacus", &second, 0).await);
    recorders.go_on(50).await;

    // A frozen node holds up no file, and a dead one no push.
    let third = Abacus { migrate: Migrate::Well, ..Abacus::version("0.3.0") }.wasm();
    let paused = cluster.follower().await;
    cluster.nodes[paused].freeze();
    cluster.put_all("abacus.wasm", &third);
    activated(&decided(&cluster, "abacus", &third, 0).await);
    recorders.go_on(50).await;
    cluster.nodes[paused].thaw();
    cluster.ready().await;
    let slept = cluster.nodes[paused].client();
    assert_eq!(total(&slept, "abacus").await.unwrap().version, "0.3.0");

    let fourth = Abacus { migrate: Migrate::Well, ..Abacus::version("0.4.0") }.wasm();
    cluster.nodes[paused].kill().await;
    activated(&push(cluster.running().next().unwrap(), &fourth).await);
    cluster.nodes[paused].start();
    cluster.ready().await;
    recorders.go_on(50).await;
    recorders.stop().await.assert_kept(&cluster).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_operator_excludes_a_voter_that_lacks_memory() {
    let first = Abacus::default().wasm();
    let start = [file(&first)];
    let setup = Setup { raft: Some(SLOW_ELECTIONS), ..untried_files(&start) };
    let mut cluster = Cluster::start(setup).await;
    let poor = cluster.follower().await;
    let name = cluster.nodes[poor].name.clone();
    restart_without_memory(&mut cluster, poor).await;

    let leader = &cluster.nodes[cluster.leader().await];
    pushes_that_wait_are_few(leader).await;
    let second = Abacus { migrate: Migrate::Well, ..Abacus::version("0.2.0") }.wasm();
    cluster.put_all("abacus.wasm", &second);
    until("the file waits for the voter", async || {
        let change = shows(&cluster, &["waiting for ", &name, "no thread"]).await;
        (change.hash[..] == hash(&second)).then_some(())
    })
    .await;
    assert_eq!(retry(leader, "abacus", &[&name]).await, ["abacus"]);
    until("the leader has the version", async || {
        (leader.own_status().await?.modules[0].version == "0.2.0").then_some(())
    })
    .await;
}

/// Each push holds its module while it waits, so the next one is refused until a client
/// disconnects.
async fn pushes_that_wait_are_few(node: &Node) {
    // A push of other code would cancel the earlier ones.
    let wasm = Abacus { migrate: Migrate::Well, ..Abacus::version("0.1.1") }.wasm();
    let begin = async || {
        let request = ModulePushRequest { skip_trial: true, ..ModulePushRequest::default() };
        Push::begin(node, &wasm, request).await
    };
    let mut waiting = Vec::new();
    for _ in 0..PUSHES_MAX {
        let mut push = begin().await.unwrap();
        assert_eq!(push.reaches("waiting for ").await.unwrap(), None);
        waiting.push(push);
    }
    let refused = begin().await.err().expect("one too many");
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused:?}");
    drop(waiting);
    until("there is room again", async || begin().await.ok().map(drop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_change_that_two_leaders_work_on_is_activated_once() {
    let first = Abacus::default().wasm();
    let mut cluster = Cluster::start(untried_files(&[file(&first)])).await;
    let recorders = Recorders::start(&cluster, Mode::Retrying, 4, 0).await;
    for (number, stage) in ["waiting for ", "activating"].into_iter().enumerate() {
        let version = format!("0.{}.0", number + 2);
        let wasm =
            Abacus { migrate: Migrate::Well, functions: 400, ..Abacus::version(&version) }.wasm();
        let said = cluster.said();
        cluster.put_all("abacus.wasm", &wasm);
        let old = cluster.one_says(&said, stage).await;
        cluster.nodes[old].freeze();
        // The next leader does not wait for the frozen one. So both work on the change.
        assert_ne!(cluster.leader().await, old);
        decided(&cluster, "abacus", &wasm, 0).await;
        cluster.nodes[old].thaw();
        cluster.ready().await;
        recorders.go_on(50).await;
        let rows = history_of(&cluster, "abacus").await;
        assert_eq!(rows.iter().filter(|row| row.hash[..] == hash(&wasm)).count(), 1, "{rows:#?}");
        activated(rows.last().unwrap());
    }
    recorders.stop().await.assert_kept(&cluster).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_of_two_of_four_voters_are_no_majority() {
    let first = Abacus::default().wasm();
    let start = [file(&first)];
    let mut cluster = Cluster::start(Setup { replicas: 4, ..files(&start) }).await;
    let second = Abacus { migrate: Migrate::Well, ..Abacus::version("0.2.0") }.wasm();
    for node in &cluster.nodes[..2] {
        node.volume.put("abacus.wasm", &second);
    }
    until("status names all four", async || {
        let warnings = cluster.status().await.warnings;
        let undecided = warnings
            .iter()
            .filter(|one| one.contains("no majority of the 4 voters has the same"))
            .count();
        (undecided == 4).then_some(())
    })
    .await;
    stays("nothing happens", Duration::from_millis(2500), async || rows(&cluster).await == 1).await;
    assert_eq!(add(&cluster.client(), "abacus", 1).await.unwrap().version, "0.1.0");

    // A push does not depend on the files. And with a third file, the files have a majority.
    let pushed = Abacus { salt: "pushed", ..Abacus::default() }.wasm();
    activated(&push(&cluster.nodes[3], &pushed).await);
    cluster.nodes[2].volume.put("abacus.wasm", &second);
    let row = decided(&cluster, "abacus", &second, 0).await;
    activated(&row);
    assert_eq!(row.proposed_by, "files of balsa-0, balsa-1, balsa-2 (3 of 4 voters)");
    let odd = "balsa-3's files differ from those of a majority, and have no effect";
    until("status names the odd one", async || {
        cluster.status().await.warnings.iter().any(|it| it.starts_with(odd)).then_some(())
    })
    .await;
    // Also after restarts, and if it leads.
    for at in 0..3 {
        cluster.nodes[at].kill().await;
        cluster.nodes[at].start();
    }
    cluster.ready().await;
    cluster.lead(3).await;
    stays("nothing happens", Duration::from_millis(2500), async || rows(&cluster).await == 3).await;
    assert_eq!(add(&cluster.client(), "abacus", 1).await.unwrap().version, "0.2.0");
    cluster.assert_same_state().await;
}
