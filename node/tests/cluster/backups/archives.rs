//! An archive of a cluster under faults leads back to any point; backups without a majority.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use balsa_client::Read;
use prost::Message;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::process::Child;

use crate::fixtures::hostile::{PUT, PutRequest, add, total, total_in};
use crate::fixtures::load::Load;
use crate::harness::{Cluster, Setup, balsa, program, until};

/// `balsa backup --follow archive`, in the cluster's directory.
struct Follower {
    child: Child,
    log: PathBuf,
}

impl Follower {
    fn start(cluster: &Cluster, more: &[&str]) -> Self {
        let (mut command, log) = (program(), cluster.dir().join("follower.log"));
        command.args(["backup", "--follow", "archive", "--peers", &peers(cluster)]).args(more);
        command.current_dir(cluster.dir()).stderr(fs::File::create(&log).unwrap());
        Self { child: command.kill_on_drop(true).spawn().unwrap(), log }
    }

    async fn says(&self, text: &str, times: usize) {
        let said = || fs::read_to_string(&self.log).unwrap().matches(text).count();
        until(text, async || (said() >= times).then_some(())).await;
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.child.id().unwrap() as i32).unwrap(), signal).unwrap();
    }

    async fn stop(mut self) {
        self.signal(Signal::TERM);
        assert!(self.child.wait().await.unwrap().success());
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        eprintln!("{}", fs::read_to_string(&self.log).unwrap_or_default());
    }
}

fn peers(cluster: &Cluster) -> String {
    cluster.nodes.iter().map(|node| node.peer_address()).collect::<Vec<_>>().join(",")
}

/// The hashes of the files in the folders of `dir`.
fn files(dir: &Path) -> BTreeMap<PathBuf, blake3::Hash> {
    let list = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().map(|it| it.unwrap().path());
    let hashed = |path: PathBuf| Some((path.clone(), blake3::hash(&fs::read(path).ok()?)));
    list(dir.into()).flat_map(list).filter_map(hashed).collect()
}

/// Waits for the file of the log with this entry.
async fn archived(cluster: &Cluster, index: u64) {
    let last = |path: &PathBuf| -> Option<u64> {
        path.file_name()?.to_str()?.strip_suffix(".log")?.split('-').nth(1)?.parse().ok()
    };
    let end = || files(&cluster.dir().join("archive")).keys().filter_map(last).max();
    until("the entry is archived", async || end().filter(|end| *end >= index)).await;
}

async fn histories(dir: &Path) -> Vec<Value> {
    let json = balsa(dir, &["backup", "verify", "--deep", "archive", "-o", "json"]).await.json();
    json["contents"].as_array().unwrap().clone()
}

/// Replaces the cluster by its first node, restored. Returns the total there.
async fn restored(cluster: &mut Cluster, from: &[&str]) -> u64 {
    for node in &mut cluster.nodes {
        if node.runs() {
            node.kill().await;
        }
    }
    cluster.nodes[0].lose_volume();
    let arguments = ["restore", "--config", "balsa.toml", "--name", "balsa-0"];
    balsa(cluster.dir(), &[&arguments, from].concat()).await.ends(0);
    cluster.nodes[0].start();
    total(&cluster.nodes[0].client(), Read::Linearizable).await.unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_archive_survives_faults_and_leads_back_to_an_entry() {
    let mut cluster = Cluster::start(Setup { hostile: true, ..Setup::default() }).await;
    let (archive, load) = (cluster.dir().join("archive"), Load::patient(&cluster, 2, 64));
    let mut follower = Follower::start(&cluster, &[]);
    follower.says("wrote the backup", 1).await;

    // The node that it follows hangs, and then the follower itself is killed.
    cluster.nodes[0].freeze();
    let good = cluster.nodes[1].client().call(&add("good", 7)).await.unwrap();
    archived(&cluster, good.index.unwrap()).await;
    cluster.nodes[0].thaw();
    follower.child.kill().await.unwrap();
    let before = files(&archive);
    load.goes_on(20).await;
    let follower = Follower::start(&cluster, &["--every", "1s"]);
    follower.says("wrote the backup", 2).await;
    load.stop().await;
    let bad = cluster.client().call(&add("bad", 1000)).await.unwrap();
    follower.stop().await;

    let [history] = &histories(cluster.dir()).await[..] else { panic!("there was no gap") };
    assert!(history["index"].as_u64() >= bad.index, "a stop archives the rest: {history}");
    let after = files(&archive);
    assert!(before.iter().all(|(path, hash)| after[path] == *hash));
    assert!(after.keys().all(|it| it.metadata().unwrap().permissions().mode() & 0o777 == 0o600));

    // It goes on through a restore.
    let follower = Follower::start(&cluster, &[]);
    archived(&cluster, cluster.client().call(&add("late", 1)).await.unwrap().index.unwrap()).await;
    let until = good.index.unwrap().to_string();
    assert_eq!(restored(&mut cluster, &["archive", "--until", &until]).await, total_in(&good));
    assert!(cluster.nodes[0].client().call(&add("good", 7)).await.unwrap().replayed);
    follower.says("the cluster has another id", 1).await;
    follower.says("wrote the backup", 1).await;
    follower.stop().await;
    assert_eq!(histories(cluster.dir()).await.len(), 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_hangs_does_not_keep_the_log_and_begins_anew() {
    let raft = Some("snapshot_log_bytes = \"1 MiB\"\nkeep_log_bytes = 0\n");
    let cluster =
        Cluster::start(Setup { hostile: true, replicas: 1, raft, ..Setup::default() }).await;
    let (follower, client) = (Follower::start(&cluster, &[]), cluster.client());
    follower.says("wrote the backup", 1).await;
    follower.signal(Signal::STOP);
    let request = PutRequest { key: "k".into(), value: vec![7; 900_000].into() }.encode_to_vec();
    let put = async || client.command(PUT, request.clone()).await.unwrap().index.unwrap();
    // More than the buffers of a connection hold.
    let mut index = 0;
    for _ in 0..24 {
        index = put().await;
    }
    until("the log is trimmed", async || {
        put().await;
        cluster.has_purged(index).await.then_some(())
    })
    .await;
    follower.signal(Signal::CONT);
    follower.says("is no longer in the log; the archive begins anew", 1).await;
    follower.says("wrote the backup", 2).await;
    follower.stop().await;
    assert!(histories(cluster.dir()).await[1]["first_index"].as_u64() > Some(index));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_without_a_majority_has_only_what_is_committed() {
    let mut cluster = Cluster::start(Setup { hostile: true, ..Setup::default() }).await;
    let (dir, peers) = (cluster.dir().to_owned(), peers(&cluster));
    // The leader logs a command that no other node gets, unless it has noticed that in time.
    let mut last = None;
    while last.is_none() {
        cluster.start_all();
        cluster.ready().await;
        let at = cluster.leader().await;
        cluster.nodes[at].client().call(&add("kept", 7)).await.unwrap();
        for other in (0..3).filter(|other| *other != at) {
            cluster.nodes[other].kill().await;
        }
        let impatient = cluster.nodes[at].client_within(std::time::Duration::from_secs(1));
        let error = impatient.call(&add("lost", 1000)).await.unwrap_err();
        last = matches!(error, balsa_client::Error::OutcomeUnknown { .. }).then_some(at);
    }
    let node = &mut cluster.nodes[last.unwrap()];
    let data = node.data_dir.display().to_string();
    let backup =
        async |how: &[&str]| balsa(&dir, &[&["backup", "b", "-o", "json"], how].concat()).await;
    let running = backup(&["--stale", "--peers", &peers]).await;
    assert!(running.err.contains("this backup may be old"), "{running:?}");
    let hash = running.json()["state_hash"].clone();
    assert!(backup(&["--data-dir", &data]).await.err.contains("its node runs"));

    node.kill().await;
    let before = files(&node.data_dir);
    let stopped = backup(&["--data-dir", &data]).await;
    assert!(stopped.err.contains("not known to be committed"), "{stopped:?}");
    assert_eq!(files(&node.data_dir), before);
    assert!(balsa(&dir, &["backup", "verify", "b"]).await.ends(0).contains("may be old"));
    assert_eq!(stopped.json()["state_hash"], hash);

    node.start();
    node.tells_status().await;
    assert_eq!(
        backup(&["--stale", "--peers", &node.peer_address()]).await.json()["state_hash"],
        hash
    );
    assert_eq!(restored(&mut cluster, &["b"]).await, 7);
}

/// The files in `fixtures/archive-*` are never made again: READMEs say what they hold.
#[tokio::test]
async fn a_kept_archive_is_replayed_to_the_same_digests() {
    for name in ["archive-1", "archive-3"] {
        let (audit, expected) = audit_of(name).await;
        assert_eq!(audit, expected, "{name}");
    }
    for name in ["archive-2", "archive-4"] {
        let (audit, end) = audit_of(name).await;
        assert_eq!(audit[audit.len() - end.len()..], end, "{name}");
    }
}

/// The audit of a kept archive, and the one that is kept with it.
async fn audit_of(name: &str) -> (String, String) {
    let (dir, _turn) = (tempfile::tempdir().unwrap(), crate::harness::turn().await);
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures").join(name);
    for path in files(&kept).keys() {
        let name = path.strip_prefix(&kept).unwrap().with_extension("");
        let bytes = zstd::decode_all(fs::File::open(path).unwrap()).unwrap();
        let target = dir.path().join("archive").join(name);
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::write(target, bytes).unwrap();
    }
    // An audit verifies the digest of each entry.
    let audit = balsa(dir.path(), &["audit", "--archive", "archive"]).await.ends(0);
    (audit, fs::read_to_string(kept.join("audit.txt")).unwrap())
}
