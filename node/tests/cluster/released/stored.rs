//! Data directories and backups of the release open, whole.

use std::path::Path;

use balsa_client::Read;
use balsa_engine::command::APPLY_VERSION;
use balsa_protocol::kvstore::{KeyValue, ListRequest, ListResponse};
use futures::future::join_all;
use prost::Message;

use super::Release;
use super::traffic::{Change, PUT, Round, put};
use crate::access::listeners::LIST;
use crate::backups::restores::restore;
use crate::harness::{Cluster, Setup, until};

fn setup() -> Setup<'static> {
    Setup { replicas: 1, limits: "idempotency_window_ms = 3600000", ..Setup::default() }
}

/// What clients have stored.
struct Stored {
    rows: Vec<KeyValue>,
    /// Commands with idempotency keys, and their outcomes.
    round: Round,
    changes: Vec<Change>,
}

impl Stored {
    /// Adds keys below `prefix`, with values from a few bytes to many pages.
    async fn write(cluster: &Cluster, prefix: &str) -> Self {
        let client = cluster.client();
        let puts = (0..100_usize).map(|number| {
            let key = format!("{prefix}/{number}");
            let value = key.repeat(if number == 0 { 20_000 } else { number * number / 20 });
            client.command(PUT, put(&key, value).encode_to_vec())
        });
        join_all(puts).await.into_iter().for_each(|done| drop(done.unwrap()));
        let round = Round::new(prefix, 0);
        let changes = round.send(&client).await;
        let rows = rows(cluster).await;
        assert!(rows.len() > 100);
        Self { rows, round, changes }
    }

    /// All rows are there, and the commands are not applied again.
    async fn assert_whole(&self, cluster: &Cluster) {
        assert_eq!(self.round.send(&cluster.client()).await, self.changes);
        let rows = rows(cluster).await;
        let different = rows.iter().zip(&self.rows).find(|(found, stored)| found != stored);
        assert_eq!((rows.len(), different.map(|(row, _)| &row.key)), (self.rows.len(), None));
    }
}

async fn rows(cluster: &Cluster) -> Vec<KeyValue> {
    let (client, mut rows, mut request) = (cluster.client(), Vec::new(), ListRequest::default());
    loop {
        let reply = client.query(LIST, request.encode_to_vec(), Read::Linearizable).await.unwrap();
        let page = ListResponse::decode(reply.message).unwrap();
        rows.extend(page.kvs);
        if page.next_page_token.is_empty() {
            return rows;
        }
        request.page_token = page.next_page_token;
    }
}

/// Starts the only node with this binary; `None` is the one under test.
async fn start(cluster: &mut Cluster, program: Option<&Path>) {
    cluster.nodes[0].program = program.map(Path::to_owned);
    cluster.nodes[0].compile_alone();
    cluster.start_all();
    cluster.ready().await;
}

async fn stop(cluster: &mut Cluster) {
    assert!(cluster.nodes[0].terminate().await.success());
}

#[tokio::test]
async fn a_data_directory_opens_after_a_clean_stop_and_a_downgrade_does_no_harm() {
    let Some(release) = Release::newest() else { return };
    let mut cluster = release.cluster(setup()).await;
    start(&mut cluster, Some(&release.binary)).await;
    let stored = Stored::write(&cluster, "old").await;
    let known = cluster.nodes[0].tells_own_status().await.known_apply_version;
    stop(&mut cluster).await;

    start(&mut cluster, None).await;
    stored.assert_whole(&cluster).await;
    let stored = Stored::write(&cluster, "new").await;
    until("the newest apply version is in use", async || {
        (cluster.status().await.apply_version == APPLY_VERSION).then_some(())
    })
    .await;
    stop(&mut cluster).await;

    let node = &mut cluster.nodes[0];
    if known == APPLY_VERSION {
        start(&mut cluster, Some(&release.binary)).await;
        stored.assert_whole(&cluster).await;
        stop(&mut cluster).await;
    } else {
        let said = node.log().len();
        node.program = Some(release.binary.clone());
        node.start();
        assert_eq!(node.exited().await.code(), Some(1));
        let said = node.log().split_off(said);
        assert!(!said.contains("panicked"), "{said}");
        assert!(said.contains(&format!("needs apply version {APPLY_VERSION}")), "{said}");
    }
    start(&mut cluster, None).await;
    stored.assert_whole(&cluster).await;
}

#[tokio::test]
async fn a_data_directory_opens_after_a_kill_with_entries_only_in_the_log() {
    let Some(release) = Release::newest() else { return };
    let mut cluster = release.cluster(setup()).await;
    let no_checkpoints = ("BALSA_STORAGE__CHECKPOINT_INTERVAL_MS", "3600000".to_owned());
    cluster.nodes[0].environment.push(no_checkpoints);
    start(&mut cluster, Some(&release.binary)).await;
    Stored::write(&cluster, "in the state file").await;
    stop(&mut cluster).await;
    start(&mut cluster, Some(&release.binary)).await;
    let stored = Stored::write(&cluster, "in the log").await;
    let unsaved = cluster.nodes[0].metric("balsa_storage_dirty_bytes").await;
    assert!(unsaved > Some(200_000), "there was a checkpoint: {unsaved:?}");

    // The second start reads what the first one has left.
    for _ in 0..2 {
        cluster.nodes[0].kill().await;
        start(&mut cluster, None).await;
        stored.assert_whole(&cluster).await;
    }
}

#[tokio::test]
async fn a_backup_is_restored_and_the_releases_command_line_works_with_new_nodes() {
    let Some(release) = Release::newest() else { return };
    let mut cluster = release.cluster(setup()).await;
    start(&mut cluster, Some(&release.binary)).await;
    let stored = Stored::write(&cluster, "saved").await;
    release.balsa(&cluster, &["backup", "old.backup"]).await.ends(0);
    cluster.nodes[0].kill().await;
    cluster.nodes[0].lose_volume();

    restore(&cluster, &cluster.dir().join("old.backup")).await.ends(0);
    start(&mut cluster, None).await;
    stored.assert_whole(&cluster).await;

    for command in ["status", "check", "put fruit plum", "module list", "backup new.backup"] {
        release.balsa(&cluster, &command.split(' ').collect::<Vec<_>>()).await.ends(0);
    }
    assert_eq!(release.balsa(&cluster, &["get", "fruit"]).await.ends(0), "plum");
}
