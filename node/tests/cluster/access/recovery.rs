//! A cluster that required TLS between its nodes still does after a disaster.

use std::fs;

use crate::access::listeners::IDENTIFY;
use crate::access::tls::{load, refuses_plaintext, setup, tls, unnoticed};
use crate::backups::restores::restore;
use crate::harness::volume::Volume;
use crate::harness::{Ca, Cluster, Node, Setup, balsa, turn, until};

/// Gives the nodes of `cluster` the certificates of a new CA.
pub(super) fn certify(cluster: &Cluster) -> Volume {
    let ca = Ca::create(cluster.dir(), "ca");
    let files = Volume::new(cluster.dir().join("tls"));
    ca.renew(&files, &[&ca]);
    files
}

pub(super) async fn has_mode(node: &Node, mode: &str) {
    until(&format!("the peer port of {} is {mode}", node.name), async || {
        node.own_status().await.filter(|status| status.tls_peers == mode)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_its_file_the_mode_stays_until_nodes_turn_tls_off_without_a_failed_call() {
    let [off, optional] = ["off", "optional"].map(tls);
    let mut cluster = Cluster::stopped(setup(&optional)).await;
    let files = certify(&cluster);
    files.put("peers-required", b"");
    let [off, optional] = [&off, &optional].map(|security| cluster.toml(setup(security)));
    for node in &mut cluster.nodes {
        node.start_with(&optional);
    }
    cluster.ready().await;
    let load = load(&cluster);

    files.remove("peers-required");
    for node in &cluster.nodes {
        node.says(0, "tls.peers stays \"required\"").await;
        refuses_plaintext(&node.peer_address(), IDENTIFY).await;
    }

    // The nodes read their files at different times.
    let (last, others) = cluster.nodes.split_last().unwrap();
    for node in others {
        fs::write(node.config(), &off).unwrap();
        has_mode(node, "optional").await;
        load.goes_on(100).await;
    }
    fs::write(last.config(), &off).unwrap();
    for node in &cluster.nodes {
        has_mode(node, "off").await;
    }
    load.goes_on(100).await;
    unnoticed(load).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_kind_of_backup_restores_a_cluster_whose_nodes_all_require_tls() {
    let turn = turn().await;
    let optional = tls("optional");
    let archived = format!("{optional}[archive]\nurl = \"archive\"\n");
    let one = |security| Setup { replicas: 1, security, ..Setup::default() };
    let mut old = Cluster::stopped_in(turn.clone(), one(&archived));
    let files = certify(&old);
    old.start_all();
    old.ready().await;
    let socket = old.nodes[0].socket().display().to_string();
    until("the archive has a backup", async || {
        let verified = balsa(old.dir(), &["backup", "verify", "archive"]).await;
        (verified.code == 0).then_some(())
    })
    .await;
    balsa(old.dir(), &["backup", "open.backup", "--socket", &socket]).await.ends(0);

    // The archive's only backup is older than this.
    files.put("peers-required", b"");
    has_mode(&old.nodes[0], "required").await;
    balsa(old.dir(), &["backup", "running.backup", "--socket", &socket]).await.ends(0);
    assert!(old.nodes[0].terminate().await.success());
    let data_dir = old.nodes[0].data_dir.display().to_string();
    balsa(old.dir(), &["backup", "stopped.backup", "--data-dir", &data_dir]).await.ends(0);

    let mut new = Cluster::stopped_in(turn, Setup { security: &optional, ..Setup::default() });
    for name in ["open.backup", "running.backup", "stopped.backup", "archive"] {
        let ran = restore(&new, &old.dir().join(name)).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        let advises = ["balsa cert create", "tls.peers = \"off\""].map(|it| ran.err.contains(it));
        assert_eq!(advises, [name != "open.backup"; 2], "{name}: {}", ran.err);
        new.nodes[0].lose_volume();
    }

    // A drill needs no certificates.
    restore(&new, &old.dir().join("running.backup")).await.ends(0);
    new.nodes[0].start();
    has_mode(&new.nodes[0], "off").await;
    new.nodes[0].kill().await;

    certify(&new);
    new.start_all();
    new.ready().await;
    for node in &new.nodes {
        refuses_plaintext(&node.peer_address(), IDENTIFY).await;
    }
}
