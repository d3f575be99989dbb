//! A majority of the volumes is restored: the nodes wait until an operator recovers the cluster.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use balsa_client::{Call, Error, Kind, Reply};
use balsa_engine::storage::{Fence, Files};
use balsa_engine::testing::courier::{self, effect};
use balsa_engine::testing::module_wasm;
use prost::Message;
use serde_json::{Value, json};

use super::{
    ARCHIVE, Snapshot, assert_all_vote, assert_waits, await_archive, has, keeps_old_data, put,
    recover_all, start_with_a_key,
};
use crate::harness::volume::Volume;
use crate::harness::{Act, Ca, Cluster, File, Node, Setup, Target, balsa, stays, until};
use crate::members::moves::stop_all;

async fn call(cluster: &Cluster, method: &str, request: Value) -> Value {
    cluster.balsa(&["call", method, &request.to_string(), "--timeout", "60s"]).await.json()
}

/// A 64-bit number of protobuf JSON.
fn number(value: &Value) -> u64 {
    value.as_str().unwrap().parse().unwrap()
}

/// Pays Ann one cent, and returns the transfer's id.
async fn transfer(cluster: &Cluster) -> u64 {
    let postings = json!([{ "account": "bank", "amount": -1 }, { "account": "ann", "amount": 1 }]);
    number(&call(cluster, "Ledger/Transfer", json!({ "postings": postings })).await["id"])
}

/// Acquires a new lock, and returns its fencing token.
async fn acquire(cluster: &Cluster, name: &str) -> u64 {
    let request = json!({ "name": name, "owner": "ann", "ttlMs": 600_000 });
    number(&call(cluster, "Lock/Acquire", request).await["lease"]["token"])
}

/// Has the module `shop` send an effect, in a command with this idempotency key.
async fn send(cluster: &Cluster, key: &str) -> Result<Reply, Error> {
    let call = Call {
        path: courier::path("shop", "Send"),
        request: effect("mail", "").encode_to_vec().into(),
        kind: Kind::Command { key: key.into() },
    };
    cluster.client().call(&call).await
}

/// A cluster with the ledger and two accounts, locks, and a courier for the target `mail`.
async fn start_shop(mail: &Target) -> Cluster {
    let wasm = [
        ("ledger", module_wasm("ledger")),
        ("lock", module_wasm("lock")),
        ("shop", courier::wasm("shop", "0.1.0")),
    ];
    let files = wasm.each_ref().map(|(name, wasm)| File { name, wasm, allow_breaking: false });
    let security =
        &format!("[[target]]\nname = 'mail'\nmodules = ['shop']\nurl = {:?}\n", mail.url());
    let cluster = Cluster::start(Setup { security, modules: Some(&files), ..<_>::default() }).await;
    for node in &cluster.nodes {
        until("the modules and the target are in force", async || {
            let has_modules = node.own_status().await?.modules.len() == files.len();
            (has_modules && node.status().await?.targets.len() == 1).then_some(())
        })
        .await;
    }

    for name in ["bank", "ann"] {
        let account = json!({ "name": name, "unit": "cent", "limits": { "least": -1000 } });
        call(&cluster, "Ledger/OpenAccount", account).await;
    }
    cluster
}

/// Stops all nodes, and replaces the volumes of the first ones by these snapshots.
async fn restore_files(cluster: &mut Cluster, snapshots: &[Snapshot]) {
    stop_all(cluster).await;
    for (snapshot, node) in snapshots.iter().zip(&cluster.nodes) {
        snapshot.restore_files(node);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshots_from_different_moments_continue_from_the_newest_and_repeat_no_id_or_token() {
    let mail = Target::start(|_| Act::answer(503, "")).await;
    let mut cluster = start_shop(&mail).await;
    let was = cluster.status().await.cluster_id;
    let sequence = format!("sequence {:032x}", rand::random::<u128>());
    let opened = send(&cluster, &sequence).await.unwrap().index.unwrap();
    let effect_key = send(&cluster, &format!("{sequence} {opened} 0 0")).await.unwrap().message;
    let effect_key = String::decode(effect_key).unwrap();

    // The snapshot of balsa-1 is the newest, and has three transfers.
    let mut snapshots = Vec::new();
    for at in [2, 0, 1] {
        transfer(&cluster).await;
        cluster.assert_same_state().await;
        snapshots.push(Snapshot::take(&mut cluster.nodes[at]));
    }
    snapshots.rotate_left(1);
    let (mut lost_id, mut lost_token) = (0, 0);
    for round in 0..5 {
        lost_id = transfer(&cluster).await;
        lost_token = acquire(&cluster, &format!("lost-{round}")).await;
    }
    restore_files(&mut cluster, &snapshots).await;
    let sent = mail.received().len();
    mail.script(|_| Act::answer(200, ""));

    // The nodes wait, also after a restart, and nothing happens without a confirmation.
    cluster.start_all();
    assert_waits(&cluster.nodes[0]).await;
    assert!(cluster.nodes[0].terminate().await.success());
    cluster.start_all();
    for node in &cluster.nodes {
        assert_waits(node).await;
    }
    let status = cluster.balsa(&["status"]).await;
    assert!(status.out.contains(super::COMMAND), "{status:?}");
    let shown = recover_all(&cluster, 0, &[]).await;
    for words in ["balsa-1 has the newest usable log", "Given up: every entry after", "pass --yes"]
    {
        assert!(shown.code == 2 && shown.err.contains(words), "{words}: {shown:?}");
    }
    assert_eq!(shown.err.matches("  restored  ").count(), 3, "{shown:?}");
    stays("no recovery starts by itself", Duration::from_secs(3), async || {
        let status = cluster.status().await;
        status.cluster_id == was && status.nodes.iter().all(|node| node.role != "leader")
    })
    .await;

    // From another machine, through the client ports and the peer ports.
    let recovered = cluster.balsa(&["recover", "--all", "--yes", "-o", "json"]).await;
    assert!(recovered.err.contains("`balsa effects resume`"), "{recovered:?}");
    let recovered = recovered.json();
    assert!(recovered["chosen"] == "balsa-1" && recovered["was"] == *was, "{recovered}");
    assert_all_vote(&cluster).await;
    let status = cluster.status().await;
    assert!(recovered["cluster_id"] == *status.cluster_id && status.cluster_id != was);
    assert!(status.nodes.iter().all(|it| it.restored.is_empty() && !it.restore_note.is_empty()));

    let ann = call(&cluster, "Ledger/GetBalance", json!({ "name": "ann" })).await;
    assert_eq!(number(&ann["account"]["balance"]), 3);
    assert!(transfer(&cluster).await > lost_id);
    assert!(acquire(&cluster, "lost-4").await > lost_token);
    match send(&cluster, &format!("{sequence} {opened} 1 1")).await {
        Err(Error::Refused(refusal)) => assert_eq!(refusal.reason.unwrap(), "SEQUENCE_FORGOTTEN"),
        other => panic!("the sequence has not ended: {other:?}"),
    }

    assert!(status.effects_paused);
    assert_eq!(mail.received().len(), sent);
    cluster.balsa(&["effects", "resume"]).await.ends(0);
    until("the effect is sent", async || {
        mail.received()[sent..].iter().any(|it| it.key() == effect_key).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_damaged_and_absent_members_are_named_and_join_the_new_cluster() {
    let mut cluster = start_with_a_key(Setup { replicas: 4, ..Setup::default() }).await;
    let snapshots: Vec<_> = cluster.nodes.iter_mut().map(Snapshot::take).collect();
    restore_files(&mut cluster, &snapshots).await;
    cluster.nodes[0].lose_volume();
    fs::write(cluster.nodes[2].data_dir.join("state/state.redb"), [7; 8192]).unwrap();
    cluster.nodes[..3].iter_mut().for_each(Node::start);
    cluster.nodes[0].tells_own_status().await;
    assert_waits(&cluster.nodes[1]).await;
    assert_waits(&cluster.nodes[2]).await;

    let empty = ["status", "--endpoints", &cluster.nodes[0].address()];
    let said = until("the empty node names the waiting ones", async || {
        let said = balsa(cluster.dir(), &empty).await.out;
        said.contains("wait on restored volumes: balsa-1, balsa-2.").then_some(said)
    })
    .await;
    assert!(said.contains(super::COMMAND) && !said.contains("balsa restore"), "{said}");

    // Even the empty node can be asked, here by its configuration.
    let line = ["recover", "--all", "--yes", "--config", "balsa.toml", "--name", "balsa-0"];
    let ran = balsa(cluster.dir(), &line).await;
    let rows = ran.err.lines().skip(1).take(4);
    let data: Vec<_> = rows.filter_map(|row| row.split_whitespace().nth(3)).collect();
    assert_eq!(data, ["empty", "restored", "damaged", "absent"], "{ran:?}");
    assert!(ran.err.contains("balsa-2 is damaged: ") && ran.err.contains("balsa-3 is absent: "));
    assert!(!ran.err.contains("effects resume"), "there are no targets: {ran:?}");
    assert!(ran.ends(0).contains("continues from the log of balsa-1"));

    // Right after the command, no node gives advice that would destroy data.
    for node in &cluster.nodes[..3] {
        let said = node.tells_status().await.warnings.join("\n");
        let harmful = [super::COMMAND, "keep one of them", "empty data"];
        assert!(!harmful.iter().any(|words| said.contains(words)), "{}: {said}", node.name);
    }
    assert_all_vote(&cluster).await;
    cluster.nodes[3].start();
    assert_all_vote(&cluster).await;
    assert!(has(&cluster, "early").await);

    // Data that the new cluster may lack is kept.
    let kept: Vec<_> = cluster.nodes.iter().map(keeps_old_data).collect();
    assert_eq!(kept, [false, false, true, true]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_is_left_with_two_copies_has_the_newest_log_also_with_tls() {
    let security = "[tls]\ndir = \"tls\"\nclients = \"off\"\npeers = \"required\"\n";
    let mut cluster = Cluster::stopped(Setup { security, ..Setup::default() }).await;
    let ca = Ca::create(cluster.dir(), "ca");
    ca.renew(&Volume::new(cluster.dir().join("tls")), &[&ca]);
    cluster.start_all();
    cluster.ready().await;
    let snapshots: Vec<_> = cluster.nodes.iter_mut().map(Snapshot::take).collect();
    put(&cluster, "late").await;

    let leader = cluster.leader().await;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    for at in followers {
        cluster.nodes[at].kill().await;
        snapshots[at].restore_files(&cluster.nodes[at]);
    }
    cluster.start_all();
    for at in followers {
        assert_waits(&cluster.nodes[at]).await;
    }

    // For a few seconds, the leader still counts on its last confirmation.
    let recovered = until("the leader has lost its majority", async || {
        let ran = recover_all(&cluster, followers[0], &["--yes", "-o", "json"]).await;
        (!ran.err.contains("needs no recovery")).then_some(ran)
    })
    .await;
    assert_eq!(recovered.json()["chosen"], *cluster.nodes[leader].name);
    assert_all_vote(&cluster).await;
    assert!(has(&cluster, "late").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_original_with_an_older_log_gives_way_but_not_for_an_outdated_plan() {
    let mut cluster = start_with_a_key(Setup::default()).await;
    cluster.nodes[2].kill().await;
    put(&cluster, "late").await;
    let snapshots: Vec<_> = cluster.nodes[..2].iter_mut().map(Snapshot::take).collect();
    restore_files(&mut cluster, &snapshots).await;

    // The operator sees a plan that would lose the write, and then the copies start.
    cluster.nodes[2].start();
    let operator = cluster.nodes[2].socket_client();
    let outdated = operator.recover(Default::default()).await.unwrap();
    assert_eq!((&*outdated.chosen, &*outdated.refused), ("balsa-2", ""));
    cluster.start_all();
    assert_waits(&cluster.nodes[0]).await;
    assert_waits(&cluster.nodes[1]).await;
    let answer = operator.recover(outdated.plan).await.unwrap();
    assert!(!answer.started && answer.refused.contains("have changed"), "{answer:?}");

    recover_all(&cluster, 2, &["--yes"]).await.ends(0);
    assert_all_vote(&cluster).await;
    assert!(has(&cluster, "late").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn after_a_failed_recovery_a_second_run_continues_from_the_next_best_log() {
    let mut cluster = start_with_a_key(Setup::default()).await;
    let mut snapshots: Vec<_> = cluster.nodes[..2].iter_mut().map(Snapshot::take).collect();
    put(&cluster, "late").await;
    cluster.assert_same_state().await;
    snapshots.push(Snapshot::take(&mut cluster.nodes[2]));
    restore_files(&mut cluster, &snapshots).await;
    cluster.start_all();
    for node in &cluster.nodes {
        assert_waits(node).await;
    }

    // The node with the newest log finds this only when it recovers.
    Fence::new(Arc::new(Files), &cluster.nodes[2].data_dir).set("its state differs").unwrap();
    let failed = recover_all(&cluster, 0, &["--yes"]).await;
    assert!(failed.code == 5 && failed.err.contains("balsa-2 could not begin"), "{failed:?}");

    let second = recover_all(&cluster, 0, &["--yes"]).await;
    assert!(second.code == 0 && second.err.contains("balsa-2 is damaged: "), "{second:?}");
    assert_all_vote(&cluster).await;
    assert!(has(&cluster, "early").await && !has(&cluster, "late").await);
    assert!(keeps_old_data(&cluster.nodes[2]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_archive_exposes_disk_snapshots_of_all_nodes() {
    let mut cluster = start_with_a_key(Setup { security: ARCHIVE, ..Setup::default() }).await;
    let snapshots: Vec<_> = cluster.nodes.iter_mut().map(Snapshot::take).collect();
    put(&cluster, "late").await;
    await_archive(&cluster).await;
    stop_all(&mut cluster).await;
    for (snapshot, node) in snapshots.iter().zip(&cluster.nodes) {
        snapshot.restore_blocks(node);
    }

    cluster.start_all();
    for node in &cluster.nodes {
        assert_waits(node).await;
        node.says(0, "acknowledged entries are gone").await;
    }
    recover_all(&cluster, 0, &["--yes"]).await.ends(0);
    assert_all_vote(&cluster).await;
    assert!(has(&cluster, "early").await && !has(&cluster, "late").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_copy_of_a_sole_node_waits_too_and_is_recovered_running_or_stopped() {
    let mut cluster = start_with_a_key(Setup { replicas: 1, ..Setup::default() }).await;
    let snapshots = [Snapshot::take(&mut cluster.nodes[0])];
    let mut cluster_ids = vec![cluster.status().await.cluster_id];
    for is_stopped in [false, true] {
        restore_files(&mut cluster, &snapshots).await;
        cluster.start_all();
        assert_waits(&cluster.nodes[0]).await;

        if is_stopped {
            stop_all(&mut cluster).await;
            let line = ["recover", "--yes", "--config", "balsa.toml", "--name", "balsa-0"];
            balsa(cluster.dir(), &line).await.ends(0);
            cluster.start_all();
        } else {
            recover_all(&cluster, 0, &["--yes"]).await.ends(0);
        }
        cluster.ready().await;
        assert!(has(&cluster, "early").await);
        let new = cluster.status().await.cluster_id;
        assert!(!cluster_ids.contains(&new), "each recovery makes another cluster");
        cluster_ids.push(new);
    }
}
