//! Block snapshots, which only their new PersistentVolumeClaims tell from the originals.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::sync::Arc;

use balsa_tls::{Certificates, Identity, Mode};
use parking_lot::Mutex;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use super::drills::restore;
use super::{Snapshot, assert_all_vote, assert_waits, await_archive, has, ids, put, recover_all};
use crate::harness::{Ca, Cluster, Setup, until};
use crate::members::moves::stop_all;

const UNSHARE: &str = "unshare --map-root-user --mount";

/// Kubernetes' API on loopback. All claims have the same volume's name, as with Longhorn.
struct Api {
    /// Of all claims. Without one, the API is away.
    uid: Arc<Mutex<Option<&'static str>>>,
    server: JoinHandle<()>,
}

impl Api {
    /// Makes pods of the stopped nodes: each gets a `/run` of its own, with a made-up account.
    async fn of(cluster: &mut Cluster) -> Self {
        let ca = Ca::create(cluster.dir(), "kubernetes");
        let files = ca.node("api");
        let files = [files.cert, files.key, files.ca].map(Option::unwrap);
        let tls = Identity::default();
        tls.set(Arc::new(Certificates::load_for_clients(&files).unwrap()), Mode::Required);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();

        let pod = cluster.dir().join("pod");
        let script = format!(
            "#!/bin/sh\nexec {UNSHARE} sh -ec '
                mount -t tmpfs run /var/run
                account=/var/run/secrets/kubernetes.io/serviceaccount
                mkdir -p $account
                cp {:?} $account/ca.crt
                echo made-up >$account/token
                echo default >$account/namespace
                exec \"$0\" \"$@\"' {:?} \"$@\"\n",
            files[2],
            env!("CARGO_BIN_EXE_balsa")
        );
        fs::write(&pod, script).unwrap();
        fs::set_permissions(&pod, fs::Permissions::from_mode(0o755)).unwrap();
        for node in &mut cluster.nodes {
            node.program = Some(pod.clone());
            node.environment = vec![
                ("KUBERNETES_SERVICE_HOST", "127.0.0.1".into()),
                ("KUBERNETES_SERVICE_PORT", listener.local_addr().unwrap().port().to_string()),
                ("BALSA_VOLUME_CLAIM", format!("data-{}", node.name)),
            ];
        }

        let uid = Arc::new(Mutex::new(None));
        let served = Arc::clone(&uid);
        let server = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let uid = *served.lock();
                tokio::spawn(answer(tls.clone(), stream, uid));
            }
        });
        Self { uid, server }
    }

    fn set(&self, uid: Option<&'static str>) {
        *self.uid.lock() = uid;
    }
}

impl Drop for Api {
    fn drop(&mut self) {
        self.server.abort();
    }
}

async fn answer(tls: Identity, stream: TcpStream, uid: Option<&str>) -> Option<()> {
    let mut stream = BufReader::new(tls.accept(stream).await.ok()?.0);
    let mut lines = (&mut stream).lines();
    while !lines.next_line().await.ok()??.is_empty() {}

    let (status, body) = match uid {
        Some(uid) => (200, json!({"metadata": {"uid": uid}, "spec": {"volumeName": "pv"}})),
        None => (503, json!({"message": "the API is starting"})),
    };
    let body = body.to_string();
    let response = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(response.as_bytes()).await.ok()?;
    stream.shutdown().await.ok()
}

/// Stops all nodes cleanly, and starts them while the API is away.
async fn restart_in_outage(cluster: &mut Cluster, api: &Api) {
    for node in &mut cluster.nodes {
        assert!(node.terminate().await.success());
    }
    api.set(None);
    cluster.start_all();
    cluster.ready().await;
}

/// Waits until `balsa status` warns of the claims of so many nodes.
async fn await_unread_claims(cluster: &Cluster, count: usize) {
    until(&format!("the status warns of {count} claims"), async || {
        let ran = cluster.balsa(&["status"]).await;
        let warned = (ran.out + &ran.err).matches("cannot read the volume claim").count();
        (ran.code == 0 && warned == count).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outages_of_the_api_stop_no_node_and_hide_no_restore_into_new_claims() {
    if balsa_skip::lacks(&format!("{UNSHARE} true")) {
        return;
    }
    let mut cluster = Cluster::stopped(Setup::default()).await;
    let api = Api::of(&mut cluster).await;
    api.set(Some("first"));
    cluster.start_all();
    cluster.ready().await;
    put(&cluster, "early").await;
    let (before, was) = (ids(&cluster).await, cluster.status().await.cluster_id);

    // The volumes of the stopped nodes move to new claims, which they can read only later.
    restart_in_outage(&mut cluster, &api).await;
    await_unread_claims(&cluster, 3).await;
    api.set(Some("moved"));
    await_unread_claims(&cluster, 0).await;
    for node in &cluster.nodes {
        node.says(0, "is a copy of a stopped node's").await;
    }

    // The snapshots are of nodes that have not read their claims since their start.
    restart_in_outage(&mut cluster, &api).await;
    assert_eq!(ids(&cluster).await, before);
    cluster.assert_same_state().await;
    let snapshots: Vec<_> = cluster.nodes.iter_mut().map(Snapshot::take).collect();
    put(&cluster, "late").await;
    stop_all(&mut cluster).await;
    for (snapshot, node) in snapshots.iter().zip(&cluster.nodes) {
        snapshot.restore_blocks(node);
    }

    // One node gives up on the API and starts. The others get their answer in time.
    cluster.nodes[0].start();
    assert_ne!(cluster.nodes[0].tells_own_status().await.unread_claim, "");
    cluster.start_all();
    api.set(Some("restored"));
    for node in &cluster.nodes {
        assert_waits(node).await;
    }

    recover_all(&cluster, 0, &["--yes"]).await.ends(0);
    assert_all_vote(&cluster).await;
    assert_ne!(cluster.status().await.cluster_id, was);
    assert!(has(&cluster, "early").await && !has(&cluster, "late").await);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_drill_that_reads_its_claim_late_leaves_the_archive_to_its_original() {
    if balsa_skip::lacks(&format!("{UNSHARE} true")) {
        return;
    }
    let archive = tempfile::tempdir().unwrap();
    let security = &format!("[archive]\nurl = {:?}\n", archive.path());
    let mut cluster = Cluster::stopped(Setup { replicas: 1, security, ..Setup::default() }).await;
    let api = Api::of(&mut cluster).await;
    api.set(Some("first"));
    cluster.start_all();
    put(&cluster, "early").await;
    await_archive(&cluster).await;
    assert!(cluster.nodes[0].terminate().await.success());
    let original = Snapshot::take(&mut cluster.nodes[0]);

    // The drill has the files and the address of its original, and only another claim.
    api.set(None);
    cluster.start_all();
    put(&cluster, "drilled").await;
    api.set(Some("drill"));
    cluster.nodes[0].says(0, "is a copy of a stopped node's").await;
    assert!(cluster.nodes[0].terminate().await.success());

    api.set(Some("first"));
    original.restore_blocks(&cluster.nodes[0]);
    cluster.start_all();
    put(&cluster, "late").await;
    await_archive(&cluster).await;
    restore(&mut cluster, archive.path()).await;
    assert!(has(&cluster, "late").await && !has(&cluster, "drilled").await);
}
