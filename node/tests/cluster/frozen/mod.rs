//! What users have stored with any release opens, whole.
//!
//! Each release's own binary has written the data in `tests/fixtures/releases`, whose README says
//! what the data holds. These tests need neither those binaries nor the history.

mod data;
mod deployments;

use std::fs;

use self::data::{Frozen, fixture};
use crate::backups::restores::restore;
use crate::harness::{Node, balsa};

/// The first release whose data directories open. Data format 1 opens only through its backups.
const FIRST_WITH_DIRECTORIES: &str = "0670b9a9";
const FIRST_WITH_ARCHIVES: &str = "c2421df8";
const FIRST_WITH_EXPORTS: &str = "4d5668b1";

/// The first eight digits of each commit in `.ci/releases`, oldest first.
fn releases() -> impl Iterator<Item = &'static str> {
    let lines = include_str!("../../../../.ci/releases").lines();
    lines.filter(|line| !line.starts_with('#')).map(|line| &line[..8])
}

fn since(first: &'static str) -> impl Iterator<Item = &'static str> {
    assert!(releases().any(|release| release == first), "{first} is no release");
    releases().skip_while(move |release| *release != first)
}

/// The indexes of the entries that the node's log had at its start, and its state lacked.
fn unapplied(node: &Node) -> std::ops::RangeInclusive<u64> {
    let log = node.log();
    let opened = log.lines().find(|line| line.contains("opened the log and the state")).unwrap();
    let number = |name: &str| {
        let digits = opened.split(' ').find_map(|word| word.strip_prefix(name));
        digits.and_then(|digits| digits.parse::<u64>().ok()).expect(opened)
    };
    number("applied=") + 1..=number("last=")
}

/// Restores a backup or an archive to the only node, and checks the new cluster.
async fn assert_restores(mut frozen: Frozen, source: &str) {
    let cluster = &frozen.cluster;
    if cluster.nodes[0].data_dir.exists() {
        cluster.nodes[0].lose_volume();
    }
    restore(cluster, &cluster.dir().join(source)).await.ends(0);
    frozen.start().await;
    if !frozen.facts.effects.is_empty() {
        frozen.cluster.balsa(&["effects", "resume"]).await.ends(0);
    }
    frozen.assert_goes_on().await;
}

#[test]
fn each_release_has_frozen_data() {
    for release in releases() {
        for file in [fixture(release, "json"), fixture(release, "tar.zst")] {
            let advice = "run node/tests/fixtures/releases/freezer/freeze";
            assert!(file.is_file(), "{} is missing: {advice} {release}", file.display());
        }
    }
}

#[tokio::test]
async fn each_killed_directory_opens_and_applies_its_log() {
    for release in since(FIRST_WITH_DIRECTORIES) {
        let mut frozen = Frozen::unpack(release, 1).await;
        // The hash covers the digest of all entries, the skipped one too.
        if let Some(hash) = &frozen.facts.state_hash {
            let backup = ["backup", "--data-dir", "data/balsa-0", "last.backup", "-o", "json"];
            assert_eq!(balsa(frozen.cluster.dir(), &backup).await.json()["state_hash"], **hash);
        }

        frozen.take_old_addresses().await;
        frozen.start().await;
        let unapplied = unapplied(&frozen.cluster.nodes[0]);
        for index in [frozen.facts.skipped_index, frozen.facts.backup_index] {
            assert!(unapplied.contains(&index.unwrap()), "{index:?} is not in {unapplied:?}");
        }
        frozen.assert_goes_on().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_killed_nodes_of_0_4_0_start_together_and_serve() {
    let mut frozen = Frozen::unpack("8b035f90-three", 3).await;
    frozen.take_old_addresses().await;
    frozen.start().await;
    for node in &frozen.cluster.nodes {
        assert!(!unapplied(node).is_empty(), "{} had applied its whole log", node.name);
    }
    frozen.assert_goes_on().await;
    frozen.cluster.assert_same_state().await;
}

#[tokio::test]
async fn each_backup_is_restored() {
    for release in releases() {
        assert_restores(Frozen::unpack(release, 1).await, "state.backup").await;
    }
}

#[tokio::test]
async fn each_archive_is_replayed_to_the_same_digests_and_restored() {
    for release in since(FIRST_WITH_ARCHIVES) {
        let frozen = Frozen::unpack(release, 1).await;
        let verify = ["backup", "verify", "archive", "--deep", "--max-age", "any", "-o", "json"];
        let verified = balsa(frozen.cluster.dir(), &verify).await.json();
        let last_index = verified["contents"][0]["index"].as_u64();
        assert!(last_index >= frozen.facts.backup_index, "{verified}");
        assert_restores(frozen, "archive").await;
    }
}

#[tokio::test]
async fn each_export_is_imported() {
    for release in since(FIRST_WITH_EXPORTS) {
        let mut frozen = Frozen::unpack(release, 1).await;
        fs::remove_dir_all(frozen.cluster.dir().join("data")).unwrap();
        frozen.start().await;
        let Frozen { cluster, facts, .. } = &frozen;
        for module in ["shop", "basket"] {
            cluster.balsa(&["module", "push", &format!("{module}.wasm")]).await.ends(0);
        }
        let socket = cluster.nodes[0].socket().display().to_string();
        for module in ["shop", "basket", "kvstore-wasm"] {
            let import = ["--socket", &socket, "import", module, "export", "--timers"];
            balsa(cluster.dir(), &import).await.ends(0);
        }

        // An export has the timers, but neither the effects nor the later migration.
        let node = &cluster.nodes[0];
        let timers =
            facts.later.iter().filter(|answer| answer.request.to_string().contains("reminded"));
        for answer in timers {
            answer.comes_from(node).await;
        }
        for answer in &facts.answers {
            if answer.is_of("kvstore") {
                // An imported key gets the version and the log indexes of a new put.
                assert_eq!(answer.of(node).await["kv"]["value"], answer.response["kv"]["value"]);
            } else {
                answer.assert_same_at(node).await;
            }
        }
    }
}
