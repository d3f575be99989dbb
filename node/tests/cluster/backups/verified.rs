//! `balsa backup verify` passes only what restores as the operator expects.

use std::fs;

use balsa_archive::seal::Keys;

use super::places::shell;
use crate::harness::{Cluster, Ran, Setup, until};

async fn verify(cluster: &Cluster, host: usize) -> Ran {
    shell(cluster, &format!("balsa backup verify host-{host}")).await
}

async fn restore(cluster: &Cluster, host: usize, more: &str) -> Ran {
    let line = format!("balsa restore host-{host} --config balsa.toml --name balsa-0 {more}");
    shell(cluster, &line).await
}

/// Writes the day, and returns the node that has archived it.
async fn archive_day(cluster: &Cluster, day: &str) -> usize {
    shell(cluster, &format!("balsa --timeout 50s put day {day}")).await.ends(0);
    let index = cluster.nodes[cluster.leader().await].tells_own_status().await.applied_index;
    until("the leader has archived it, and knows that others do not see that", async || {
        let leader = cluster.leader().await;
        let ran = shell(cluster, &format!("balsa backup verify host-{leader} -o json")).await;
        let verified = (ran.code == 0).then(|| ran.json())?;
        let is_marked = verified["warnings"].to_string().contains("share this archive");
        let last = verified["contents"].as_array()?.last()?["index"].as_u64()?;
        (is_marked && last >= index).then_some(leader)
    })
    .await
}

#[tokio::test]
async fn the_part_of_a_dead_leader_is_neither_verified_nor_restored_as_the_whole_archive() {
    let mut cluster = Cluster::stopped(Setup::default()).await;
    for at in 0..3 {
        let host = cluster.dir().join(format!("host-{at}"));
        fs::create_dir(&host).unwrap();
        cluster.nodes[at].environment.push(("BALSA_ARCHIVE__URL", host.display().to_string()));
    }
    cluster.start_all();
    cluster.ready().await;
    let first = archive_day(&cluster, "monday").await;

    cluster.nodes[first].kill().await;
    let (verified, last) = tokio::join!(verify(&cluster, first), archive_day(&cluster, "tuesday"));
    assert!(verified.ends(1).contains("another node's archive may have later commands"));

    for node in &mut cluster.nodes {
        if node.runs() {
            node.kill().await;
        }
        node.lose_volume();
    }
    restore(&cluster, first, "").await.ends(2);
    let advice = restore(&cluster, last, "").await.err;
    restore(&cluster, last, advice.split('`').nth(1).unwrap()).await.ends(0);
    cluster.nodes[0].start();
    cluster.ready().await;
    assert_eq!(shell(&cluster, "balsa get day").await.ends(0).trim(), "tuesday");
}

#[tokio::test]
async fn an_encrypted_backup_passes_only_whole_and_with_its_key() {
    let mut cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let (key, recipient) = Keys::generate();
    fs::write(cluster.dir().join("backup.key"), key).unwrap();
    let line = format!(
        "balsa put day monday; balsa backup whole --encrypt-to {recipient}; \
         head -c $(($(wc -c <whole) / 2)) whole >half"
    );
    shell(&cluster, &line).await.ends(0);

    for (arguments, code, text) in [
        ("half", 1, "it is encrypted"),
        ("whole", 1, "it is encrypted"),
        ("half --decrypt-with backup.key", 1, "damaged"),
        ("whole --decrypt-with backup.key", 0, "\nOK\n"),
    ] {
        let said = shell(&cluster, &format!("balsa backup verify {arguments}")).await.ends(code);
        assert!(said.contains(text), "{arguments}: {said}");
    }

    cluster.nodes[0].kill().await;
    cluster.nodes[0].lose_volume();
    let line = "balsa restore whole --decrypt-with backup.key --config balsa.toml --name balsa-0";
    shell(&cluster, line).await.ends(0);
    cluster.start_all();
    cluster.ready().await;
    assert_eq!(shell(&cluster, "balsa get day").await.ends(0).trim(), "monday");
}
