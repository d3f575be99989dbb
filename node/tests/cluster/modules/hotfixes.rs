//! An operator's version stays until the operator or a newer file replaces it, and the status says
//! why the active version is not that of the files.

use balsa_engine::testing::Tape;
use balsa_protocol::admin::ModulePushRequest;
use balsa_protocol::command::Activation;

use crate::fixtures::abacus::{Abacus, Migrate, total};
use crate::fixtures::operator::{Push, activated, decided, history_of, push, refused};
use crate::harness::{Cluster, File, Setup, until};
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

    // A new leader looks at rejected files again, and has done so once it has decided another push.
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
async fn a_file_that_waits_for_a_voter_does_not_replace_a_hotfix_after_a_restart() {
    let first = Abacus::default().wasm();
    let mut cluster = Cluster::start(files(&[file(&first)])).await;
    let absent = cluster.follower().await;
    cluster.nodes[absent].kill().await;
    let said = cluster.said();
    let waiting = Abacus::version("0.2.0").wasm();
    cluster.put_all("abacus.wasm", &waiting);
    let leader = cluster.one_says(&said, "(it does not answer)").await;

    let without = vec![cluster.nodes[absent].name.clone()];
    let request = ModulePushRequest { without, skip_trial: true, ..ModulePushRequest::default() };
    let hotfix = Abacus::version("0.3.0").wasm();
    let pushing = Push::begin(&cluster.nodes[leader], &hotfix, request).await.unwrap();
    activated(&pushing.done().await.unwrap());
    cluster.nodes[leader].kill().await;
    cluster.nodes[leader].start();
    cluster.nodes[absent].start();
    cluster.ready().await;

    refused(&decided(&cluster, "abacus", &waiting, 0).await);
    assert_eq!(version(&cluster).await, "0.3.0");
    status_explains(&cluster, true).await;
}

#[tokio::test]
async fn a_later_push_or_file_cancels_a_running_review() {
    let first = Tape::default().wasm();
    let files = [File { name: "tape", wasm: &first, allow_breaking: false }];
    let setup = Setup { replicas: 1, modules: Some(&files), ..Setup::default() };
    let cluster = &Cluster::start(setup).await;
    let node = &cluster.nodes[0];
    let begin_endless = async || {
        let endless = Tape { version: "0.9.0", backfill: u32::MAX, ..Tape::default() };
        let request = ModulePushRequest { allow: vec!["pause:0.9.0".into()], ..<_>::default() };
        let mut pushing = Push::begin(node, &endless.wasm(), request).await.unwrap();
        assert_eq!(pushing.reaches("rehearsing").await.unwrap(), None);
        pushing
    };
    let of_version = |version| Tape { version, ..Tape::default() }.wasm();

    let earlier = begin_endless().await;
    activated(&push(node, &of_version("0.2.0")).await);
    let error = earlier.done().await.unwrap_err();
    assert!(error.message().contains("cancelled, because a later push"), "{error:?}");

    let earlier = begin_endless().await;
    activated(&deliver(cluster, "tape", &of_version("0.3.0")).await);
    let error = earlier.done().await.unwrap_err();
    assert!(error.message().contains("cancelled, because a later file"), "{error:?}");
}
