//! With `[archive]`, a cluster archives itself.

use std::fs;

use balsa_archive::seal::Keys;
use balsa_client::Read;
use balsa_protocol::admin::ArchiveStatus;

use crate::fixtures::hostile::{add, total};
use crate::harness::{Cluster, Setup, program, run, until};
use crate::s3::{Fault, S3};

const RESTORABLE: &str = "balsa_archive_restorable_timestamp_seconds{}";

/// Adds one to the total, and returns the index of that command.
async fn write(cluster: &Cluster, key: &str) -> u64 {
    cluster.client().call(&add(key, 1)).await.unwrap().index.unwrap()
}

async fn says(cluster: &Cluster, what: &str, is: impl Fn(&ArchiveStatus) -> bool) -> ArchiveStatus {
    until(what, async || cluster.status().await.archive.filter(&is)).await
}

async fn archived(cluster: &Cluster, index: u64) -> ArchiveStatus {
    says(cluster, "the entry is archived", |it| it.restorable_index >= index).await
}

/// Stops all nodes at once, and replaces them by the first, restored. Returns the total there.
async fn restored(cluster: &mut Cluster, from: &[&str]) -> u64 {
    let stops = cluster.nodes.iter_mut().map(|node| node.terminate());
    assert!(futures::future::join_all(stops).await.iter().all(|exit| exit.success()));
    cluster.nodes.iter().for_each(|node| node.lose_volume());
    let mut restore = program();
    restore.args(["restore", "--config", "balsa.toml", "--name", "balsa-0"]).args(from);
    restore.current_dir(cluster.dir()).envs(cluster.nodes[0].environment.clone());
    run(restore).await.ends(0);
    cluster.nodes[0].start();
    total(&cluster.nodes[0].client(), Read::Linearizable).await.unwrap()
}

#[tokio::test]
async fn a_running_node_takes_up_an_archive_and_completes_it_when_it_stops() {
    let setup = Setup { replicas: 1, hostile: true, ..Setup::default() };
    let mut cluster = Cluster::start(setup).await;
    let first = write(&cluster, "first").await;
    cluster.configure(Setup { security: "[archive]\nurl = \"balsa.toml/a\"\n", ..setup });
    says(&cluster, "the wrong place is named", |it| it.error.contains("balsa.toml/a")).await;
    assert_eq!(cluster.nodes[0].metric("balsa_archive_failing{}").await, Some(1));
    assert_eq!(cluster.nodes[0].metric(RESTORABLE).await, Some(0));

    cluster.configure(Setup { security: "[archive]\nurl = \"archive\"\n", ..setup });
    let status = archived(&cluster, first).await;
    assert!(cluster.nodes[0].metric(RESTORABLE).await >= Some(status.restorable_ms / 1000));
    let text = cluster.balsa(&["status"]).await.ends(0);
    assert!(text.contains("archive: restores to 20") && text.contains("; not encrypted"), "{text}");
    let json = cluster.balsa(&["status", "-o", "json"]).await.json();
    assert_eq!(json["archive"]["archived_by"], "balsa-0");
    write(&cluster, "last").await;
    assert_eq!(restored(&mut cluster, &["archive"]).await, 2);
}

#[tokio::test]
async fn a_node_that_does_not_share_the_directory_says_so_before_it_leads() {
    // One path, which depends on the working directory as it does on the mounts of a host.
    let security = "[archive]\nurl = \"/proc/self/cwd/archive\"\n";
    let mut cluster = Cluster::stopped(Setup::default()).await;
    let hosts = ["shared", "shared", "alone"].map(|host| cluster.dir().join(host));
    for (node, host) in cluster.nodes.iter_mut().zip(&hosts) {
        fs::create_dir_all(host).unwrap();
        node.working_dir = Some(host.clone());
    }
    cluster.start_all();
    cluster.ready().await;
    cluster.lead(0).await;
    cluster.configure(Setup { security, ..Setup::default() });

    let warned = async || {
        let mut warnings = cluster.nodes[0].tells_status().await.warnings;
        warnings.retain(|it| it.contains("does not see what the leader archives"));
        warnings
    };
    let warnings =
        until("a warning", async || Some(warned().await).filter(|it| !it.is_empty())).await;
    assert!(matches!(&warnings[..], [only] if only.starts_with("balsa-2 ")), "{warnings:?}");
    cluster.nodes[2].says(0, "/archive has no files of this cluster").await;
    for (node, failing) in cluster.nodes.iter().zip([0, 0, 1]) {
        assert_eq!(node.metric("balsa_archive_failing{}").await, Some(failing));
    }

    let is_marked = async || {
        let mut files = fs::read_dir(hosts[2].join("archive")).unwrap();
        files.find(|it| it.as_ref().unwrap().path().extension() == Some("unshared".as_ref()))
    };
    until("it has marked its own directory", is_marked).await.unwrap();
    fs::remove_dir_all(hosts[2].join("archive")).unwrap();
    std::os::unix::fs::symlink(hosts[0].join("archive"), hosts[2].join("archive")).unwrap();
    until("the warning ends", async || warned().await.is_empty().then_some(())).await;
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "long"]
    async fn a_leader_that_alone_is_refused_by_the_bucket_says_so_and_the_next_catches_up() {
        let Some(s3) = S3::start() else { return };
        let security = &format!("[archive]\nurl = {:?}\n", s3.url("balsa"));
        let mut cluster =
            Cluster::stopped(Setup { hostile: true, security, ..Setup::default() }).await;
        cluster.nodes.iter_mut().for_each(|node| node.environment.extend(s3.variables()));
        cluster.nodes[1].environment.push(("AWS_SECRET_ACCESS_KEY", "wrong".into()));
        cluster.start_all();
        cluster.ready().await;
        cluster.lead(0).await;
        archived(&cluster, write(&cluster, "first").await).await;

        cluster.lead(1).await;
        let is_failing =
            |it: &ArchiveStatus| it.archived_by == "balsa-1" && it.error.contains("403");
        says(&cluster, "the leader and its error are named", is_failing).await;
        assert_eq!(cluster.nodes[1].metric("balsa_archive_failing{}").await, Some(1));
        let index = write(&cluster, "refused").await;
        cluster.balsa(&["member", "transfer-leader"]).await.ends(0);
        assert_eq!(archived(&cluster, index).await.gap, "");
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn an_encrypted_archive_in_a_bucket_outlasts_its_node_and_an_outage() {
        let Some(s3) = S3::start() else { return };
        let (url, (key, recipient)) = (s3.url("balsa"), Keys::generate());
        let security = &format!("[archive]\nurl = {url:?}\nencrypt_to = [\"{recipient}\"]\n");
        let mut cluster =
            Cluster::stopped(Setup { hostile: true, security, ..Setup::default() }).await;
        cluster.nodes.iter_mut().for_each(|node| node.environment.extend(s3.variables()));
        cluster.start_all();
        cluster.ready().await;
        archived(&cluster, write(&cluster, "first").await).await;

        let (index, old) = (write(&cluster, "kill").await, cluster.leader().await);
        cluster.nodes[old].kill().await;
        archived(&cluster, index).await;

        // Neither commands, nor a start, nor an operator's backup wait for a silent bucket.
        s3.inject(|_| Some(Fault::Hang));
        let index = write(&cluster, "outage").await;
        cluster.nodes[old].start();
        cluster.ready().await;
        cluster.lead(old).await;
        cluster
            .balsa(&["backup", "own", "--peers", &cluster.nodes[old].peer_address()])
            .await
            .ends(0);
        s3.inject(|_| Some(Fault::Status(403)));
        cluster.lead((old + 1) % 3).await;
        let status = says(&cluster, "the error is shown", |it| it.error.contains(&url)).await;
        assert!((1..index).contains(&status.restorable_index), "{status:?}");
        s3.heal();
        assert_eq!(archived(&cluster, index).await.gap, "");

        write(&cluster, "last").await;
        fs::write(cluster.dir().join("archive.key"), key).unwrap();
        assert_eq!(restored(&mut cluster, &[&url, "--decrypt-with", "archive.key"]).await, 4);
        let mut puts = s3.proxy.requests();
        puts.retain(|it| it.starts_with("PUT") && (it.contains(".log") || it.contains(".backup")));
        assert!(puts.len() > 3 && puts.iter().all(|it| it.contains(".zst.age")), "{puts:?}");
    }
}
