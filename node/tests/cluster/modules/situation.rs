//! What a module is told after rollbacks, elections and restores.

use std::time::{Duration, Instant};

use balsa_client::Read;
use balsa_engine::testing::almanac::{self, ASK, NOTE, told};

use crate::backups::restores::restore;
use crate::harness::{Cluster, Setup, until};
use crate::modules::side_by_side::file;

const STALE: Read = Read::Stale { min_index: 0 };

async fn command(cluster: &Cluster) -> (u64, u64, char) {
    told(cluster.client().command(NOTE, "").await.unwrap().message)
}

async fn stale_reads_have_what_their_node_has_answered(cluster: &Cluster) {
    for node in &cluster.nodes {
        let (writer, reader) = (node.client(), node.client());
        for _ in 0..30 {
            let begun = Instant::now();
            let written = writer.command(NOTE, "").await.unwrap().index.unwrap();
            let read = reader.query(ASK, "", STALE).await.unwrap().index.unwrap();
            // After a second, a node may answer without it.
            assert!(read >= written || begun.elapsed() >= Duration::from_secs(1));
        }
    }
}

#[tokio::test]
async fn a_module_keeps_later_edits_in_a_rollback_and_knows_of_elections_and_restores() {
    let wasm = almanac::wasm("1");
    let modules = [file("almanac", &wasm)];
    let setup = Setup { modules: Some(&modules), ..Setup::default() };
    let mut cluster = Cluster::start(setup).await;
    stale_reads_have_what_their_node_has_answered(&cluster).await;

    let set = async |name: char| {
        let toml = format!("{}config = {{ {name} = 1 }}", cluster.toml(setup));
        cluster.put_all("balsa.toml", toml.as_bytes());
        until("the setting holds", async || (command(&cluster).await.2 == name).then_some(()))
            .await;
    };
    // The first version has `a`, and the second one also `b` and `w`.
    set('a').await;
    let second = cluster.dir().join("second.wasm").display().to_string();
    std::fs::write(&second, almanac::wasm("2")).unwrap();
    cluster.balsa(&["module", "push", &second]).await.ends(0);
    set('b').await;
    let checked = cluster.balsa(&["module", "rollback", "almanac", "--check"]).await;
    assert!(checked.code == 0 && checked.out.contains("that it last had"), "{checked:?}");
    set('w').await;
    let history = cluster.balsa(&["module", "history"]).await.ends(0);
    assert!(history.contains("configure wrote 1 row (2 bytes)"), "{history}");
    cluster.balsa(&["module", "rollback", "almanac", "--check"]).await.ends(1);
    cluster.balsa(&["module", "rollback", "almanac", "--allow-breaking"]).await.ends(0);
    let (first_ms, restored_at, setting) = command(&cluster).await;
    assert_eq!((restored_at, setting), (0, 'w'));

    cluster.lead(cluster.follower().await).await;
    let second_ms = command(&cluster).await.0;
    assert!(second_ms > first_ms);
    cluster.assert_same_state().await;

    let backup = cluster.dir().join("backup");
    cluster.balsa(&["backup", &backup.display().to_string()]).await.ends(0);
    let lost = cluster.client().command(NOTE, "").await.unwrap().index.unwrap();
    for node in &mut cluster.nodes {
        node.kill().await;
    }
    let mut new = cluster.beside(Setup { replicas: 1, ..setup });
    restore(&new, &backup).await.ends(0);
    new.start_all();
    let first = until("it serves", async || new.client().query(ASK, "", STALE).await.ok()).await;
    assert!((lost + 1..=first.index.unwrap()).contains(&told(first.message).1));
    assert!(command(&new).await.0 > second_ms);
}
