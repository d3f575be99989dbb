//! A backup of a follower under load becomes the first node of a new cluster, and of only one.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use balsa_client::Read;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};

use crate::fixtures::hostile::{add, total, total_in};
use crate::fixtures::load::Load;
use crate::fixtures::operator::history_of;
use crate::harness::{Cluster, Ran, Setup, balsa, program, run, turn, until};

const VALUE_BYTES: usize = 4096;
/// The contents of a restored data directory before its node has run.
const WHOLE: [&str; 3] = ["log", "node.meta", "state"];

/// Runs `balsa restore` for the first node of `into`.
pub(crate) async fn restore(into: &Cluster, file: &Path) -> Ran {
    let (file, config) = (file.display().to_string(), into.nodes[0].config().display().to_string());
    balsa(into.dir(), &["-o", "json", "restore", &file, "--config", &config, "--name", "balsa-0"])
        .await
}

/// Starts a proxy to `node`, and returns its address. It closes a connection after this many bytes
/// from the node.
async fn dies_after(node: String, bytes: u64) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let (mut from_client, mut to_client) = client.into_split();
            let (from_node, mut to_node) = TcpStream::connect(&node).await.unwrap().into_split();
            tokio::spawn(async move {
                let mut few = from_node.take(bytes);
                tokio::select! {
                    _ = tokio::io::copy(&mut from_client, &mut to_node) => {}
                    _ = tokio::io::copy(&mut few, &mut to_client) => {}
                }
            });
        }
    });
    address
}

/// Whether only its user can read the file, or the directory and everything in it.
fn is_private(path: &Path) -> bool {
    let metadata = fs::symlink_metadata(path).unwrap();
    let below = metadata.is_dir().then(|| fs::read_dir(path).unwrap()).into_iter().flatten();
    metadata.permissions().mode() & 0o077 == 0
        && below.into_iter().all(|entry| is_private(&entry.unwrap().path()))
}

/// The names in the directory, without the lock's.
fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir)
        .map(|entries| entries.map(|entry| entry.unwrap().file_name()).collect::<Vec<_>>());
    let mut names: Vec<_> =
        entries.unwrap_or_default().into_iter().map(|name| name.into_string().unwrap()).collect();
    names.retain(|name| name != "lock");
    names.sort();
    names
}

async fn what_is_not_a_whole_backup_leaves_nothing_behind(new: &Cluster, file: &Path) {
    let data = &new.nodes[0].data_dir;
    let bytes = fs::read(file).unwrap();
    let bad = new.dir().join("bad.backup");
    let mut flipped = bytes.clone();
    flipped[bytes.len() / 2] ^= 1;
    for (bytes, why) in [
        (&bytes[..bytes.len() - 1], "is damaged"),
        (&flipped, "is damaged"),
        (&[&bytes[..], b"x"].concat(), "is damaged"),
        (&bytes[1..], "is not a backup of this version"),
    ] {
        fs::write(&bad, bytes).unwrap();
        let ran = restore(new, &bad).await;
        assert!(ran.code == 2 && ran.err.contains(why), "{ran:?}");
        assert!(names(data).is_empty(), "{:?}", names(data));
    }
}

/// As documented for Kubernetes.
async fn a_backup_comes_from_a_pipe(new: &Cluster, file: &Path) {
    let data = &new.nodes[0].data_dir;
    fs::remove_dir_all(data).unwrap();
    let config = new.nodes[0].config().display().to_string();
    let mut command = program();
    command
        .args(["restore", "/dev/stdin", "--name", "balsa-0", "--config", &config])
        .current_dir(new.dir());
    command.stdin(fs::File::open(file).unwrap());
    assert!(run(command).await.ends(0).contains("balsa-0: the state after index"));
    assert_eq!(names(data), WHOLE);
}

/// The directory cannot be started, but another restore can replace it.
async fn a_restore_is_killed_before_its_end(new: &mut Cluster) {
    let data = new.nodes[0].data_dir.clone();
    fs::create_dir(data.join("restore.tmp")).unwrap();
    fs::rename(data.join("node.meta"), data.join("restore.tmp/node.meta")).unwrap();
    new.nodes[0].start();
    assert_eq!(new.nodes[0].exited().await.code(), Some(1));
    assert!(
        new.nodes[0].log().contains("was not finished; run `balsa restore` once more"),
        "{}",
        new.nodes[0].log()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_load_is_restored_as_a_new_cluster() {
    let turn = turn().await;
    let mut old =
        Cluster::start_in(turn.clone(), Setup { hostile: true, ..Setup::default() }).await;
    let key = add("sent-again", 7);
    let first = old.client().call(&key).await.unwrap();
    let load = Load::patient(&old, 4, VALUE_BYTES);
    load.goes_on(100).await;
    let file = old.dir().join("state.backup");
    let asked = old.follower().await;
    let follower = &old.nodes[asked];
    let (socket, path) = (follower.socket().display().to_string(), file.display().to_string());

    // If the node dies during the backup, there is an error and no file.
    let dying = dies_after(follower.peer_address(), 20_000).await;
    let cut = balsa(old.dir(), &["backup", &path, "--peers", &dying]).await;
    assert!(cut.code == 3 && cut.err.contains("the stream ended early"), "{cut:?}");
    assert!(!names(old.dir()).iter().any(|name| name.contains("backup")), "{:?}", names(old.dir()));

    // The backup of a node that is behind still has everything that was acknowledged before.
    old.nodes[asked].freeze();
    load.goes_on(50).await;
    let before = total(&old.client(), Read::Linearizable).await.unwrap();
    old.nodes[asked].thaw();
    let backup =
        balsa(old.dir(), &["-o", "json", "backup", &path, "--socket", &socket]).await.json();
    load.goes_on(50).await;
    let tally = load.stop().await;
    assert_eq!((tally.refused, tally.unknown), (0, 0));
    let history = history_of(&old, "hostile").await;
    let old_cluster = old.status().await.cluster_id;
    for node in &mut old.nodes {
        node.kill().await;
    }

    let mut new =
        Cluster::stopped_in(turn, Setup { hostile: true, replicas: 1, ..Setup::default() });
    let data = new.nodes[0].data_dir.clone();
    what_is_not_a_whole_backup_leaves_nothing_behind(&new, &file).await;
    let restored = restore(&new, &file).await.json();
    assert_eq!(restored["index"], backup["index"]);
    assert_eq!(restored["backup_of"], old_cluster.as_str());
    assert_ne!(restored["cluster_id"], old_cluster.as_str());
    assert_eq!(names(&data), WHOLE);
    let again = restore(&new, &file).await;
    assert!(again.code == 2 && again.err.contains("is not empty: there is log in it"), "{again:?}");
    a_backup_comes_from_a_pipe(&new, &file).await;
    a_restore_is_killed_before_its_end(&mut new).await;
    let restored = restore(&new, &file).await.json();
    assert_eq!(names(&data), WHOLE);

    new.start_all();
    new.ready().await;
    let status = new.status().await;
    assert_eq!(
        (status.cluster_id.as_str(), status.nodes.len()),
        (restored["cluster_id"].as_str().unwrap(), 1)
    );
    let replayed = new.client().call(&key).await.unwrap();
    assert!(
        replayed.replayed
            && replayed.index == first.index
            && total_in(&replayed) == total_in(&first),
        "{replayed:?}"
    );
    let there = total(&new.client(), Read::Linearizable).await.unwrap();
    assert!(
        (before..=7 + tally.added).contains(&there) && before > 7,
        "{there} is not in {before}..={}",
        7 + tally.added
    );
    assert_eq!(history_of(&new, "hostile").await, history);
    let next = new.client().call(&add("a-new-one", 1)).await.unwrap();
    assert!(next.index > restored["log_begins_after"].as_u64(), "{next:?}");
    assert_eq!(total(&new.client(), Read::Linearizable).await.unwrap(), there + 1);

    // The node restarts after a crash, like any other.
    new.nodes[0].kill().await;
    assert!(is_private(&data) && is_private(&file));
    new.start_all();
    new.ready().await;
    assert_eq!(total(&new.client(), Read::Linearizable).await.unwrap(), there + 1);
}

/// With etcd, each member restores the backup. Here that creates three clusters of one node each.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_restored_on_every_node_is_three_clusters_and_none_is_ready() {
    let mut cluster = Cluster::start(Setup::default()).await;
    cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
    let file = cluster.dir().join("state.backup").display().to_string();
    let socket = cluster.nodes[0].socket().display().to_string();
    balsa(cluster.dir(), &["backup", &file, "--socket", &socket]).await.ends(0);
    let restore = async |cluster: &Cluster, at: usize| {
        let (node, config) = (&cluster.nodes[at], cluster.nodes[at].config().display().to_string());
        balsa(cluster.dir(), &["restore", &file, "--config", &config, "--name", &node.name]).await
    };

    cluster.nodes[0].kill().await;
    cluster.nodes[0].lose_volume();
    let ran = restore(&cluster, 0).await;
    assert!(ran.code == 2 && ran.err.contains("balsa-1 runs at "), "{ran:?}");
    assert!(!cluster.nodes[0].data_dir.exists());

    for at in [1, 2] {
        cluster.nodes[at].kill().await;
        cluster.nodes[at].lose_volume();
    }
    for at in 0..3 {
        restore(&cluster, at).await.ends(0);
    }
    cluster.start_all();
    for node in &cluster.nodes {
        until(&format!("{} says that there is another cluster", node.name), async || {
            let checks = node.get("/readyz?verbose").await?;
            (checks.contains("HTTP/1.1 503") && checks.contains("[-]one_cluster failed: balsa-"))
                .then_some(())
        })
        .await;
        let warnings = node.tells_status().await.warnings;
        assert!(warnings.iter().any(|one| one.contains("keep one of them")), "{warnings:?}");
    }

    for at in [1, 2] {
        cluster.nodes[at].kill().await;
        cluster.nodes[at].lose_volume();
    }
    cluster.start_all();
    cluster.ready().await;
    assert_eq!(cluster.status().await.nodes.len(), 3);
    assert_eq!(cluster.balsa(&["get", "fruit"]).await.ends(0), "apple");
}

/// The backup is of the last version with other formats on disk and between nodes. It has three
/// keys and two modules, one of them in a part of more than 128 KiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_an_older_version_is_restored() {
    let mut new = Cluster::stopped(Setup { replicas: 1, ..Setup::default() }).await;
    let compressed = &include_bytes!("older.backup.zst")[..];
    let backup = zstd::decode_all(compressed).unwrap();
    let file = new.dir().join("older.backup");
    fs::write(&file, backup).unwrap();
    restore(&new, &file).await.ends(0);
    new.start_all();
    new.ready().await;
    assert_eq!(new.balsa(&["get", "fruit"]).await.ends(0), "plum");
    assert_eq!(total(&new.client(), Read::Linearizable).await.unwrap(), 0);
}
