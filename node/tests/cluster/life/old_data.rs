//! A cluster whose club was installed by 0.3.0. No binary that the tests have still writes such
//! entries, so a state machine applies them here, and the cluster is restored from its backup.

use std::fs::File;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use balsa_archive::backup::{BackupHeader, Writer};
use balsa_engine::command::Outcome;
use balsa_engine::testing::harness::{apply, command_of_version, membership, open, outcome};
use balsa_engine::testing::sim_disk::SimDisk;
use balsa_engine::testing::{install, on_a_wasm_thread};
use balsa_protocol::ids::ClusterId;

use crate::backups::restores::restore;
use crate::harness::{Cluster, Setup, until};

/// The last apply version whose new modules make idempotency keys from positions.
const OLD_VERSION: u32 = 11;

pub(super) async fn start_with_old_module(setup: Setup<'_>, wasm: &[u8]) -> Cluster {
    let mut cluster = Cluster::stopped(setup).await;
    let file = cluster.dir().join("old.backup");
    on_a_wasm_thread(|| write_backup(wasm, &file));
    restore(&cluster, &file).await.ends(0);

    cluster.start_all();
    cluster.ready().await;
    until("all nodes vote", async || {
        let members = cluster.status().await.members;
        (members.iter().filter(|it| it.voter).count() == cluster.nodes.len()).then_some(())
    })
    .await;
    cluster.balsa(&["effects", "resume"]).await.ends(0);
    cluster
}

fn write_backup(wasm: &[u8], file: &Path) {
    let now_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64;
    let mut machine = open(&SimDisk::default());
    apply(&mut machine, &[membership(1, &["balsa-0"])]).unwrap();
    for (index, kind) in (2..).zip(install("club", wasm, 0)) {
        let replies = apply(&mut machine, &[command_of_version(OLD_VERSION, index, now_ms, kind)]);
        assert!(matches!(outcome(&replies.unwrap()[0]), Outcome::Ok(_)));
    }
    assert!(!machine.reader().registry().row("club").unwrap().counts_equal_effects);

    let header = BackupHeader::new(ClusterId::random().to_string(), now_ms, false);
    let mut backup = Writer::begin(File::create(file).unwrap(), "old.backup", header).unwrap();
    let mut reader = machine.reader().snapshot().unwrap().reader();
    while let Some(chunk) = reader.next_chunk().unwrap() {
        backup.write(&chunk).unwrap();
    }
    backup.finish().unwrap();
}
