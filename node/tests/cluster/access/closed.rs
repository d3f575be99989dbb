//! A new cluster that others can reach is closed, and an open one stays open until `balsa close`.

use std::fs;

use crate::access::listeners::IDENTIFY;
use crate::access::recovery::{certify, has_mode};
use crate::access::tls::{refuses_plaintext, tls};
use crate::backups::restores::restore;
use crate::harness::{Cluster, Node, Ran, Setup, balsa, turn, until};

const PUBLIC_GET: &str = "[[allow]]\nwho = ['*']\ncall = ['kvstore.v1.KvStore/Get']\n";
/// The directory of [`certify`].
const AS_NODE: [&str; 2] = ["--credentials", "tls"];

fn setup(security: &str) -> Setup<'_> {
    Setup { security, ..Setup::default() }
}

/// The cluster's file, with client ports that listen on all addresses, as in `k8s/base`.
fn reachable(cluster: &Cluster, security: &str) -> String {
    let toml = cluster.toml(setup(security));
    let loopback = toml.lines().find(|line| line.starts_with("client_addr")).unwrap();
    let any = loopback.replace("127.0.0.1", "0.0.0.0");
    toml.replace(loopback, &format!("advertise_{loopback}\n{any}"))
}

async fn call(cluster: &Cluster, node: &Node, words: &[&str], credentials: &[&str]) -> Ran {
    balsa(cluster.dir(), &[words, &["--endpoints", &node.address()], credentials].concat()).await
}

async fn refuses_strangers(cluster: &Cluster) {
    for node in cluster.running() {
        refuses_plaintext(&node.peer_address(), IDENTIFY).await;
        assert!(call(cluster, node, &["status"], &[]).await.ends(0).contains("cluster is closed"));
        for credentials in [&[][..], &["--ca", "tls/ca.crt"]] {
            for words in [&["put", "a", "stolen"][..], &["list"], &["backup", "stolen.backup"]] {
                let ran = call(cluster, node, words, credentials).await;
                let is_denied =
                    ["NOT_ALLOWED", "TLS_REQUIRED"].iter().any(|it| ran.err.contains(it));
                assert!(ran.code != 0 && is_denied, "{words:?} {credentials:?}: {ran:?}");
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_waits_for_certificates_and_stays_closed_through_losses_and_a_restore() {
    let (turn, optional) = (turn().await, tls("optional"));
    let mut cluster = Cluster::stopped_in(turn.clone(), setup(&optional));
    let toml = reachable(&cluster, &optional);
    for node in &mut cluster.nodes {
        node.start_with(&toml);
        node.says(0, "balsa cert create").await;
    }
    certify(&cluster);
    cluster.ready().await;
    call(&cluster, &cluster.nodes[0], &["put", "a", "kept"], &AS_NODE).await.ends(0);
    refuses_strangers(&cluster).await;

    cluster.nodes[0].kill().await;
    cluster.nodes[0].lose_volume();
    cluster.nodes[0].start();
    cluster.ready().await;
    for node in &cluster.nodes {
        fs::write(node.config(), format!("{toml}{PUBLIC_GET}")).unwrap();
    }
    until("Get is public", async || {
        (call(&cluster, &cluster.nodes[0], &["get", "a"], &[]).await.code == 0).then_some(())
    })
    .await;
    call(&cluster, &cluster.nodes[0], &["put", "b", "too"], &AS_NODE).await.ends(0);
    refuses_strangers(&cluster).await;

    call(&cluster, &cluster.nodes[0], &["backup", "closed.backup"], &AS_NODE).await.ends(0);
    for node in &mut cluster.nodes {
        node.kill().await;
    }
    // These files would begin an open cluster.
    let mut restored = Cluster::stopped_in(turn, setup(&optional));
    restore(&restored, &cluster.dir().join("closed.backup")).await.ends(0);
    certify(&restored);
    restored.start_all();
    restored.ready().await;
    refuses_strangers(&restored).await;
    assert_eq!(call(&restored, &restored.nodes[0], &["get", "a"], &AS_NODE).await.ends(0), "kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_cluster_takes_new_nodes_and_stays_open_until_it_is_closed() {
    let optional = tls("optional");
    let mut cluster = Cluster::start(setup(&optional)).await;
    let toml = reachable(&cluster, &optional);
    for at in 0..2 {
        cluster.nodes[at].kill().await;
        if at == 0 {
            cluster.nodes[at].lose_volume();
        }
        cluster.nodes[at].start_with(&toml);
        cluster.ready().await;
    }
    call(&cluster, &cluster.nodes[0], &["put", "a", "kept"], &[]).await.ends(0);
    call(&cluster, &cluster.nodes[1], &["backup", "open.backup"], &[]).await.ends(0);

    let socket = cluster.nodes[2].socket().display().to_string();
    let dir = cluster.dir().to_owned();
    let close = async |flags: &[&str]| {
        balsa(&dir, &[&["close", "--socket", &socket], flags].concat()).await
    };
    until("both callers are named", async || {
        let named = close(&[]).await.ends(0);
        let expected = ["127.0.0.1 calls modules without a credential", "127.0.0.1 makes backups"];
        expected.iter().all(|it| named.contains(it)).then_some(())
    })
    .await;
    assert!(close(&["--yes"]).await.ends(1).contains("has no TLS"));

    certify(&cluster);
    for node in &cluster.nodes {
        has_mode(node, "optional").await;
    }
    cluster.nodes[0].kill().await;
    cluster.nodes[0].lose_volume();
    cluster.nodes[0].start();
    cluster.ready().await;
    has_mode(&cluster.nodes[0], "optional").await;
    call(&cluster, &cluster.nodes[0], &["get", "a"], &[]).await.ends(0);

    until("the cluster is closed", async || (close(&["--yes"]).await.code == 0).then_some(()))
        .await;
    refuses_strangers(&cluster).await;
    assert_eq!(call(&cluster, &cluster.nodes[0], &["get", "a"], &AS_NODE).await.ends(0), "kept");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_without_a_rule_begins_no_cluster_and_stays_rejected_after_a_restart() {
    let token = format!("[[token]]\nname = 'ci'\nhash = '{}'\n", "5f".repeat(32));
    let one = |security| Setup { replicas: 1, security, ..Setup::default() };
    let mut cluster = Cluster::stopped(one(&token)).await;
    cluster.start_all();
    assert_eq!(cluster.nodes[0].exited().await.code(), Some(2));
    assert!(cluster.nodes[0].log().contains("but no [[allow]]"));

    cluster.configure(one(""));
    cluster.start_all();
    cluster.ready().await;
    cluster.configure(one(&token));
    cluster.nodes[0].says(0, "the new credentials are rejected").await;
    assert!(cluster.nodes[0].terminate().await.success());
    let said = cluster.said()[0];
    cluster.start_all();
    cluster.nodes[0].says(said, "the new credentials are rejected").await;
    cluster.ready().await;

    // A node of 0.5.0 has no such file, and neither has a restored node.
    assert!(cluster.nodes[0].terminate().await.success());
    fs::remove_file(cluster.nodes[0].data_dir.join("accepted-guards")).unwrap();
    cluster.start_all();
    cluster.ready().await;
    assert_eq!(cluster.nodes[0].tells_own_status().await.problems, [""; 0]);
}
