//! A disk loses a part of a node's log, and the cluster loses no acknowledged write.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::harness::{Cluster, Node, Setup, balsa, stays, until};
use crate::storage::lost_majority::recover;

const LOST: &str = "the disk has lost the end of the log";

/// Nodes make checkpoints only when they stop. They run `BALSA_TEST_BINARY`, if that is set.
async fn start(replicas: u16) -> Cluster {
    let mut cluster = Cluster::stopped(Setup { replicas, ..Setup::default() }).await;
    for node in &mut cluster.nodes {
        node.environment.push(("BALSA_STORAGE__CHECKPOINT_INTERVAL_MS", "600000".into()));
        node.program = std::env::var_os("BALSA_TEST_BINARY").map(PathBuf::from);
    }
    cluster.start_all();
    cluster.ready().await;
    cluster
}

fn segment(node: &Node) -> PathBuf {
    node.data_dir.join("log/0000000001.log")
}

/// Overwrites `value`, and all records after it, with zeros.
fn zero_from(segment: &Path, value: &str) {
    let bytes = fs::read(segment).unwrap();
    let at = bytes.windows(value.len()).position(|found| found == value.as_bytes()).unwrap();
    let file = fs::File::options().write(true).open(segment).unwrap();
    file.write_all_at(&vec![0; 1 << 20], at as u64).unwrap();
}

fn flip(segment: &Path, value: &str) {
    let bytes = fs::read(segment).unwrap();
    let at = bytes.windows(value.len()).position(|found| found == value.as_bytes()).unwrap();
    let file = fs::File::options().write(true).open(segment).unwrap();
    file.write_all_at(&[bytes[at] ^ 1], at as u64).unwrap();
}

/// Replaces the data of a sole node with a backup, and starts it.
async fn restore(cluster: &mut Cluster, backup: &str) {
    let node = &cluster.nodes[0];
    node.lose_volume();
    let config = node.config().to_str().unwrap();
    let args = ["restore", backup, "--config", config, "--name", &node.name];
    balsa(cluster.dir(), &args).await.ends(0);
    cluster.start_all();
    cluster.ready().await;
}

#[tokio::test]
async fn a_backup_ends_at_a_hole_and_a_deep_check_has_one_repaired() {
    let mut cluster = start(1).await;
    for value in ["before-the-hole", "in-the-hole", "last-write"] {
        cluster.balsa(&["put", "x", value]).await.ends(0);
    }
    cluster.nodes[0].kill().await;
    let dir = cluster.nodes[0].data_dir.to_str().unwrap();
    balsa(cluster.dir(), &["backup", "--data-dir", dir, "whole"]).await.ends(0);
    flip(&segment(&cluster.nodes[0]), "in-the-hole");
    let ran = balsa(cluster.dir(), &["backup", "--data-dir", dir, "part"]).await;
    assert!(ran.code == 0 && ran.err.contains(LOST), "{ran:?}");
    for (backup, value) in [("part", "before-the-hole"), ("whole", "last-write")] {
        restore(&mut cluster, backup).await;
        assert_eq!(cluster.balsa(&["get", "x"]).await.ends(0), value);
        cluster.nodes[0].kill().await;
    }

    cluster.start_all();
    cluster.ready().await;
    cluster.balsa(&["put", "x", "only-in-memory"]).await.ends(0);
    let node = &cluster.nodes[0];
    flip(&node.data_dir.join("node.meta"), "balsa-0");
    node.says(0, "node.meta was damaged").await;
    flip(&segment(node), "only-in-memory");
    let ran = cluster.balsa(&["check", "--deep"]).await;
    // On a slow machine, the scrub may have had it repaired before.
    let is_repaired = ran.code == 0 && node.log().contains("repairing the log");
    assert!(is_repaired || ran.code == 1 && ran.out.contains("is damaged at byte"), "{ran:?}");
    node.says(0, "the log is complete again").await;
    cluster.ready().await;
    assert_eq!(cluster.balsa(&["get", "x"]).await.ends(0), "only-in-memory");
    assert!(cluster.nodes[0].metric("balsa_state_healed_seconds").await > Some(0));
    cluster.balsa(&["check", "--deep"]).await.ends(0);
}

#[tokio::test]
async fn a_backup_says_so_if_nothing_shows_where_the_log_ended() {
    let mut cluster = start(1).await;
    cluster.balsa(&["put", "x", "in-the-state"]).await.ends(0);
    cluster.nodes[0].terminate().await;
    let (dir, segment) = (cluster.nodes[0].data_dir.clone(), segment(&cluster.nodes[0]));
    fs::remove_file(dir.join("log/log.receipt")).unwrap();
    fs::File::options().write(true).open(&segment).unwrap().set_len(4096).unwrap();
    for name in ["short-log", "no-log"] {
        let ran =
            balsa(cluster.dir(), &["backup", "--data-dir", dir.to_str().unwrap(), name]).await;
        assert!(ran.code == 0 && ran.err.contains("the last commands may be missing"), "{ran:?}");
        let _ = fs::remove_file(&segment);
    }
    restore(&mut cluster, "no-log").await;
    assert_eq!(cluster.balsa(&["get", "x"]).await.ends(0), "in-the-state");
}

#[tokio::test]
async fn a_running_leader_sends_the_lost_entries_again() {
    let mut cluster = start(3).await;
    cluster.balsa(&["put", "x", "sent-twice"]).await.ends(0);
    cluster.assert_same_state().await;
    let at = cluster.follower().await;
    let node = &mut cluster.nodes[at];
    node.kill().await;
    fs::write(segment(node), "").unwrap();
    node.start();
    node.says(0, "the log is complete again").await;
    cluster.ready().await;
    cluster.lead(at).await;
    assert_eq!(cluster.balsa(&["get", "x"]).await.ends(0), "sent-twice");
    cluster.assert_same_state().await;
}

#[tokio::test]
async fn a_sole_node_gives_up_a_write_only_when_it_is_told_to() {
    let mut cluster = start(1).await;
    cluster.balsa(&["put", "x", "in-the-state"]).await.ends(0);
    cluster.nodes[0].terminate().await;
    zero_from(&segment(&cluster.nodes[0]), "in-the-state");
    cluster.start_all();
    cluster.ready().await;
    assert_eq!(cluster.balsa(&["get", "x"]).await.ends(0), "in-the-state");

    cluster.balsa(&["put", "x", "only-in-the-log"]).await.ends(0);
    let node = &mut cluster.nodes[0];
    node.kill().await;
    zero_from(&segment(node), "only-in-the-log");
    node.start();
    node.says(0, LOST).await;
    let does_not_lead = async || node.tells_own_status().await.role != "leader";
    stays("it does not lead", Duration::from_secs(2), does_not_lead).await;
    assert!(node.tells("/readyz").await.contains(LOST));
    node.kill().await;

    let node = &cluster.nodes[0];
    let dir = node.data_dir.to_str().unwrap();
    let ran = balsa(cluster.dir(), &["backup", "--data-dir", dir, "rest"]).await;
    assert!(ran.code == 0 && ran.err.contains(LOST), "{ran:?}");
    let ran = recover(&cluster, node, &["--yes"]).await;
    assert!(ran.code == 0 && ran.err.contains(LOST), "{ran:?}");
    cluster.start_all();
    cluster.ready().await;
    assert_eq!(cluster.balsa(&["get", "x"]).await.ends(0), "in-the-state");
}

/// In CI, a written scenario of the simulator covers this.
mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "long"]
    async fn a_node_that_has_lost_a_write_elects_none_that_lacks_it() {
        let mut cluster = start(3).await;
        for harm in ["zeroed-end", "empty-file", "missing-file"] {
            let whole = cluster.leader().await;
            let [damaged, behind] = [(whole + 1) % 3, (whole + 2) % 3];
            cluster.nodes[behind].kill().await;
            cluster.balsa(&["put", "x", harm]).await.ends(0);
            cluster.nodes[damaged].kill().await;
            cluster.nodes[whole].kill().await;
            let segment = segment(&cluster.nodes[damaged]);
            match harm {
                "zeroed-end" => zero_from(&segment, harm),
                "empty-file" => fs::write(segment, "").unwrap(),
                _ => fs::remove_file(segment).unwrap(),
            }

            for at in [damaged, behind] {
                cluster.nodes[at].start();
                cluster.nodes[at].tells_own_status().await;
            }
            let node = &cluster.nodes[behind];
            let term = node.tells_own_status().await.term;
            stays("no election begins", Duration::from_secs(5), async || {
                !node.is_ready().await && node.tells_own_status().await.term == term
            })
            .await;
            until("the status says why", async || {
                node.status().await?.warnings.into_iter().find(|warning| warning.contains(LOST))
            })
            .await;

            // The damaged node's vote is enough for one that has the write.
            if harm == "zeroed-end" {
                cluster.nodes[behind].kill().await;
            }
            cluster.nodes[whole].start();
            cluster.ready().await;
            assert_eq!(cluster.balsa(&["get", "x"]).await.ends(0), harm);
            cluster.start_all();
            cluster.ready().await;
            cluster.assert_same_state().await;
        }
    }
}
