//! A pushed module stays active until the files change, whatever the nodes' files say meanwhile,
//! and even if there are none.

use std::time::Duration;

use balsa_protocol::admin::ModulePushRequest;
use balsa_protocol::command::Source;
use balsa_protocol::limits::MODULE_BYTES_MAX;
use tonic::Code;

use crate::fixtures::abacus::{Abacus, Migrate, add, hash, total};
use crate::fixtures::operator::{Push, activated, decided, history_of, push, refused, retry};
use crate::fixtures::recorder::{Mode, Recorders};
use crate::harness::{Cluster, stays, until};
use crate::modules::swaps::{file, files};

/// Long enough for a leader to learn the other nodes' files, which it checks each second.
const SOME_ROUNDS: Duration = Duration::from_millis(2500);

/// Checks that this module stays active on every node, and that no other is decided on.
async fn stays_active(cluster: &Cluster, wasm: &[u8]) {
    let rows = history_of(cluster, "abacus").await.len();
    let hash = hash(wasm);
    stays("what was pushed stays", SOME_ROUNDS, async || {
        let Some(status) = cluster.nodes[1].status().await else { return true };
        status
            .nodes
            .iter()
            .filter(|node| node.reachable)
            .all(|node| node.modules.iter().all(|one| one.hash[..] == hash))
    })
    .await;
    assert_eq!(history_of(cluster, "abacus").await.len(), rows);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pushed_module_stays_active_after_restarts_until_the_files_change() {
    let first = Abacus::default().wasm();
    let mut cluster = Cluster::start(files(&[file(&first)])).await;
    let recorders = Recorders::start(&cluster, Mode::Retrying, 6, 0).await;
    recorders.go_on(50).await;

    let large =
        Abacus { migrate: Migrate::Well, padding: 9 << 20, ..Abacus::version("0.2.0") }.wasm();
    let header = ModulePushRequest { pushed_by: "ada".into(), ..ModulePushRequest::default() };
    let through = &cluster.nodes[cluster.follower().await];
    let row = Push::begin(through, &large, header).await.unwrap().done().await.unwrap();
    assert_eq!(
        (activated(&row).writes, &*row.proposed_by, row.source()),
        (1, "pushed by operator (says \"ada\")", Source::Push)
    );
    recorders.go_on(50).await;

    // All nodes restart with the old files, and one of them without the module's file.
    for at in 0..3 {
        cluster.nodes[at].kill().await;
    }
    cluster.nodes[0].volume.remove("abacus.wasm");
    cluster.start_all();
    cluster.ready().await;
    recorders.go_on(50).await;
    stays_active(&cluster, &large).await;
    let status = cluster.status().await;
    let problems = &status.nodes[0].problems;
    assert!(
        problems.iter().any(|problem| problem.contains("abacus.wasm does not exist")),
        "{status:#?}"
    );
    assert_eq!(
        total(&cluster.nodes[0].client(), "abacus").await.unwrap().version,
        "0.2.0",
        "it runs what the log says"
    );

    // A change of the files replaces it, and a push of the active module changes nothing.
    let third = Abacus { migrate: Migrate::Well, ..Abacus::version("0.3.0") }.wasm();
    cluster.put_all("abacus.wasm", &third);
    let row = decided(&cluster, "abacus", &third, row.index).await;
    assert_eq!((activated(&row).from_version.as_str(), row.source()), ("0.2.0", Source::Files));
    let rows = history_of(&cluster, "abacus").await.len();
    assert_eq!(push(&cluster.nodes[2], &third).await.index, row.index);
    assert_eq!(history_of(&cluster, "abacus").await.len(), rows);
    recorders.go_on(50).await;
    recorders.stop().await.assert_kept(&cluster).await;
    cluster.assert_same_state().await;
    a_push_that_is_no_module_says_why(&cluster).await;
}

async fn a_push_that_is_no_module_says_why(cluster: &Cluster) {
    for (bytes, says) in [
        (&b"#!/bin/sh\n"[..], "this is not a WebAssembly binary"),
        (&vec![0; MODULE_BYTES_MAX + 1], "has more than 33554432 bytes"),
        (&Abacus::default().wasm()[..500], "is not a module"),
    ] {
        let status = match Push::begin(&cluster.nodes[0], bytes, ModulePushRequest::default()).await
        {
            Ok(push) => push.done().await.unwrap_err(),
            Err(status) => status,
        };
        assert_eq!(status.code(), Code::FailedPrecondition, "{status:?}");
        assert!(status.message().contains(says), "{status:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_module_is_retried_by_operators_and_not_by_the_next_leader() {
    let first = Abacus::default().wasm();
    let mut cluster = Cluster::start(files(&[file(&first)])).await;
    let bad = Abacus { migrate: Migrate::Refuse, ..Abacus::version("0.2.0") }.wasm();
    cluster.put_all("abacus.wasm", &bad);
    let row = decided(&cluster, "abacus", &bad, 0).await;
    refused(&row);
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill().await;
    cluster.nodes[leader].start();
    cluster.ready().await;
    let next = cluster.leader().await;
    stays("it stays refused", SOME_ROUNDS, async || {
        let rows = crate::fixtures::operator::history(&cluster.nodes[next], "abacus").await;
        rows.is_none_or(|rows| rows.len() == 2)
    })
    .await;
    let status = cluster.status().await;
    let says = "its init or migrate refused: no";
    assert!(status.warnings.iter().any(|warning| warning.contains(says)), "{status:#?}");
    assert_eq!(add(&cluster.client(), "abacus", 1).await.unwrap().version, "0.1.0");

    // It is tried once for each retry, also after a push.
    let through = &cluster.nodes[cluster.follower().await];
    assert_eq!(retry(through, "abacus", &[]).await, ["abacus"]);
    let row = decided(&cluster, "abacus", &bad, row.index).await;
    refused(&row);
    assert_eq!(retry(through, "unknown", &[]).await, Vec::<String>::new());
    let good = Abacus { migrate: Migrate::Well, ..Abacus::version("0.1.1") }.wasm();
    activated(&push(through, &good).await);
    assert_eq!(retry(through, "", &[]).await, ["abacus"]);
    refused(&decided(&cluster, "abacus", &bad, row.index).await);

    // With a good file, the warnings end.
    cluster.put_all("abacus.wasm", &good);
    until("all is well", async || cluster.status().await.warnings.is_empty().then_some(())).await;
    assert_eq!(add(&cluster.client(), "abacus", 1).await.unwrap().version, "0.1.1");
    cluster.assert_same_state().await;
}
