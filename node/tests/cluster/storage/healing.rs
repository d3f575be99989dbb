//! A node whose state file is damaged heals itself, or stops and says what to do.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use balsa_client::Read;
use balsa_protocol::kvstore::GetRequest;
use prost::Message;

use crate::harness::volume::Volume;
use crate::harness::{Ca, Cluster, ELSEWHERE, Node, Setup, balsa, until};

/// For [`Setup::raft`].
const SHORT_LOG: &str = "snapshot_log_bytes = \"1 MiB\"\nkeep_log_bytes = 0\n";
const RECEIVING: &str = "receiving a snapshot to heal with";
const HEALED: &str = "healed: the state is that of the snapshot";
const OPENED: &str = "opened the log and the state";

fn state_file(node: &Node) -> PathBuf {
    node.data_dir.join("state/state.redb")
}

/// Starts the nodes with frequent checkpoints, and a cache that holds little of the state.
async fn start(cluster: &mut Cluster) {
    for node in &mut cluster.nodes {
        node.environment.push(("BALSA_STORAGE__CACHE_BYTES", "1 MiB".into()));
        node.environment.push(("BALSA_STORAGE__CHECKPOINT_INTERVAL_MS", "1000".into()));
    }
    cluster.start_all();
    cluster.ready().await;
}

/// Stores `account`, and after it about `megabytes` of other values. Returns once each node has
/// the account in its file.
async fn fill(cluster: &Cluster, megabytes: usize) {
    fs::write(cluster.dir().join("other"), other()).unwrap();
    cluster.balsa(&["put", "a", "@other"]).await.ends(0);
    cluster.balsa(&["put", "account", &balance()]).await.ends(0);
    for number in 0..4 * megabytes {
        cluster.balsa(&["put", &format!("other-{number}"), "@other"]).await.ends(0);
    }
    for node in cluster.running() {
        until("a checkpoint has the account", async || find(node, &balance()).pop()).await;
    }
}

/// Where the state file has `value`.
fn find(node: &Node, value: &str) -> Vec<u64> {
    let bytes = fs::read(state_file(node)).unwrap();
    let text = String::from_utf8(bytes.into_iter().map(|byte| byte & 0x7f).collect()).unwrap();
    text.match_indices(value).map(|(at, _)| at as u64).collect()
}

/// Turns `balance=1000` into `balance=9000`, in place, once in each copy of `value`.
fn flip_a_bit(node: &Node, value: &str) {
    let places = find(node, value);
    assert!(!places.is_empty(), "{} does not have the value in its file", node.name);
    let file = fs::File::options().write(true).open(state_file(node)).unwrap();
    places.into_iter().for_each(|at| file.write_all_at(b"9", at + 8).unwrap());
}

/// The value of `account`, which is so large that it has pages of its own.
fn balance() -> String {
    "balance=1000".repeat(4096)
}

/// The value of other keys. Together they are more than the cache holds.
fn other() -> String {
    format!("balance=1000{}", "v".repeat(250_000))
}

/// Checks that each running node has the right value itself, and that all have the same state.
async fn assert_whole(cluster: &Cluster) {
    cluster.ready().await;
    for node in cluster.running() {
        assert!(get(node, "account").await.contains(&balance()), "{}", node.name);
        assert!(get(node, "other-0").await.contains(&other()), "{}", node.name);
        assert!(!node.data_dir.join("fenced").exists(), "{}", node.name);
    }
    cluster.balsa(&["put", "after", "healing"]).await.ends(0);
    cluster.assert_same_state().await;
}

async fn get(node: &Node, key: &'static str) -> String {
    let get = GetRequest { key: key.into() }.encode_to_vec();
    let reply = node.client().query("/kvstore.v1.KvStore/Get", get, Read::Linearizable).await;
    String::from_utf8_lossy(&reply.unwrap().message).into_owned()
}

async fn ids(cluster: &Cluster) -> Vec<u64> {
    cluster.status().await.nodes.iter().map(|node| node.id).collect()
}

/// Starts a node, and returns the length of its log before that.
fn restart(node: &mut Node) -> usize {
    let said = node.log().len();
    node.start();
    said
}

/// Waits until a node has stopped by itself, and checks its last line.
async fn stops_saying(node: &mut Node, words: &[&str]) {
    assert_eq!(node.exited().await.code(), Some(1));
    let log = node.log();
    let last = log.lines().last().unwrap();
    assert!(words.iter().all(|words| last.contains(words)), "{words:?}: {last}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_and_a_leader_heal_under_their_ids_until_the_damage_returns() {
    let mut cluster = Cluster::stopped(Setup { raft: Some(SHORT_LOG), ..Setup::default() }).await;
    start(&mut cluster).await;
    let (before, follower) = (ids(&cluster).await, cluster.follower().await);
    let (state, old) = (cluster.nodes[follower].data_dir.join("state"), cluster.dir().join("old"));
    assert!(cluster.nodes[follower].terminate().await.success());
    fs::create_dir(&old).unwrap();
    for file in fs::read_dir(&state).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), old.join(file.file_name())).unwrap();
    }
    cluster.nodes[follower].start();
    cluster.ready().await;
    let copied = cluster.nodes[follower].tells_own_status().await.last_index;
    fill(&cluster, 2).await;
    until("the logs are trimmed", async || cluster.has_purged(copied).await.then_some(())).await;

    // Nothing reads the leader's damage but the scrub.
    cluster.lead((follower + 1) % 3).await;
    let leader = &cluster.nodes[(follower + 1) % 3];
    flip_a_bit(leader, &balance());

    // The follower's is there at its start, and the others go on meanwhile.
    assert!(cluster.nodes[follower].terminate().await.success());
    flip_a_bit(&cluster.nodes[follower], &balance());
    cluster.balsa(&["put", "while", "it is away"]).await.ends(0);
    cluster.nodes[follower].start();
    for node in [follower, (follower + 1) % 3].map(|at| &cluster.nodes[at]) {
        node.says(0, HEALED).await;
        assert!(node.log().contains(&format!("{} is damaged", state_file(node).display())));
    }
    assert_whole(&cluster).await;
    assert_eq!(ids(&cluster).await, before);
    for (at, node) in cluster.nodes.iter().enumerate() {
        let healed = node.metric("balsa_state_healed_seconds").await.unwrap();
        assert_eq!(healed > 0, at != (follower + 2) % 3, "{}", node.name);
        let scrubs = async || node.metric("balsa_scrub_read_bytes_total").await.filter(|n| *n > 0);
        until("its scrub runs", scrubs).await;
    }

    // An old state is damage too, although each of its pages is right.
    let node = &mut cluster.nodes[follower];
    assert!(node.terminate().await.success());
    fs::remove_dir_all(&state).unwrap();
    fs::rename(&old, &state).unwrap();
    let healed = node.data_dir.join("healed");
    for _ in 0..2 {
        node.start();
        let way_out = format!("delete {}", healed.display());
        stops_saying(node, &["older than the log", "the damage has returned", &way_out]).await;
    }
    fs::remove_file(healed).unwrap();
    let said = restart(node);
    node.says(said, HEALED).await;
    assert_whole(&cluster).await;
    assert_eq!(ids(&cluster).await, before);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_damaged_nodes_heal_from_the_third_through_kills_and_over_tls() {
    let security = "[tls]\ndir = \"tls\"\nclients = \"off\"\npeers = \"required\"\n";
    let setup = Setup { security, raft: Some(SHORT_LOG), ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    let ca = Ca::create(cluster.dir(), "ca");
    ca.renew(&Volume::new(cluster.dir().join("tls")), &[&ca]);
    start(&mut cluster).await;
    // So much that a snapshot takes a while.
    fill(&cluster, 4).await;
    until("the logs are trimmed", async || cluster.has_purged(1).await.then_some(())).await;
    let before = ids(&cluster).await;
    // Alone, the healthy node cannot learn what is committed. So its state must already have what
    // the others have trimmed, and a trim follows the last large entry within a tick.
    let filled = cluster.status().await.nodes.iter().map(|node| node.last_index).max().unwrap();
    let applied = async || cluster.nodes[2].metric("balsa_raft_applied_index").await;
    until("ticks are applied", async || applied().await.filter(|at| *at >= filled + 2)).await;
    assert!(cluster.nodes.iter().all(|node| node.data_dir.join("members").exists()));
    cluster.nodes[0].kill().await;
    cluster.nodes[1].kill().await;
    assert!(cluster.nodes[2].terminate().await.success());
    fs::write(state_file(&cluster.nodes[0]), "").unwrap();
    fs::remove_dir_all(cluster.nodes[1].data_dir.join("state")).unwrap();

    // In its file, the healthy node has an address that is not in effect yet.
    let moved = cluster.exchanged(&cluster.toml(setup), [2, ELSEWHERE]);
    cluster.nodes[0].start_with(&moved);
    // The snapshot does not fit beside its damaged file.
    cluster.nodes[0].environment.push(("BALSA_STORAGE__RESERVE_BYTES", "1 TiB".into()));
    cluster.nodes[1].start();
    for (node, what) in cluster.nodes.iter_mut().zip(["is empty", "is missing"]) {
        waits_for_a_healthy_member(node, what).await;
        assert!(node.terminate().await.success());
    }

    // The healing node is killed, and then the one that it heals from.
    let said = [2, 1].map(|at| restart(&mut cluster.nodes[at]));
    cluster.nodes[1].says(said[1], RECEIVING).await;
    cluster.nodes[1].kill().await;
    let deleted = "deleted the damaged state, to make room";
    cluster.nodes[0].start();
    cluster.nodes[0].says(0, deleted).await;
    let said = cluster.nodes[0].log().find(deleted).unwrap();
    cluster.nodes[0].says(said, RECEIVING).await;
    cluster.nodes[2].kill().await;
    cluster.start_all();
    cluster.nodes[0].says(0, HEALED).await;
    cluster.nodes[0].kill().await;
    cluster.nodes[0].environment.pop();
    cluster.nodes[0].start();
    assert_whole(&cluster).await;
    assert_eq!(ids(&cluster).await, before);
}

/// It is alive, says why it is not ready, and neither clients nor peers reach it.
async fn waits_for_a_healthy_member(node: &Node, what: &str) {
    let ready = until("it says what it waits for", async || {
        node.get("/readyz").await.filter(|ready| ready.contains("waiting for a healthy member"))
    })
    .await;
    assert!(ready.starts_with("HTTP/1.1 503") && ready.contains(what), "{ready}");
    assert!(ready.contains(&state_file(node).display().to_string()), "{ready}");
    assert!(node.tells("/livez").await.starts_with("HTTP/1.1 200"));
    assert!(node.tells("/metrics").await.contains("\nbalsa_state_damaged 1\n"));
    for address in [node.address(), node.peer_address()] {
        assert!(tokio::net::TcpStream::connect(address).await.is_err());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_damaged_leader_does_not_spread_its_state_to_a_replaced_node() {
    let mut cluster = Cluster::stopped(Setup { raft: Some(SHORT_LOG), ..Setup::default() }).await;
    start(&mut cluster).await;
    fill(&cluster, 2).await;
    until("the logs are trimmed", async || cluster.has_purged(1).await.then_some(())).await;
    let replaced = cluster.follower().await;
    cluster.nodes[replaced].kill().await;
    cluster.nodes[replaced].lose_volume();
    let leader = cluster.leader().await;
    flip_a_bit(&cluster.nodes[leader], &other());
    cluster.nodes[replaced].start();
    cluster.nodes[leader].says(0, HEALED).await;
    assert_whole(&cluster).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_alone_stops_and_names_the_file_and_the_way_out() {
    let mut cluster = Cluster::stopped(Setup { replicas: 1, ..Setup::default() }).await;
    start(&mut cluster).await;
    fill(&cluster, 2).await;
    let (dir, node) = (cluster.dir().to_owned(), &mut cluster.nodes[0]);
    let (file, state) = (state_file(node).display().to_string(), node.data_dir.join("state"));
    let moving = format!("move {} elsewhere", state.display());
    let way_out = [&file, "no other member. Restore a backup", &moving];

    flip_a_bit(node, &other());
    let socket = node.socket().display().to_string();
    let ran = balsa(&dir, &["backup", "saved", "--socket", &socket, "--timeout", "10s"]).await;
    assert_ne!(ran.code, 0, "{ran:?}");
    let mut names = fs::read_dir(&dir).unwrap().map(|file| file.unwrap().file_name());
    assert!(!names.any(|name| name.to_string_lossy().starts_with("saved")));
    stops_saying(node, &way_out).await;

    // They find the damage themselves, although they need none of its pages.
    let config = node.config().display().to_string();
    for command in [&["recover", "--yes"][..], &["skip-entry", "3"]] {
        fs::remove_file(state.join("damaged")).unwrap();
        let arguments = [command, &["--config", &config, "--name", "balsa-0"]].concat();
        let ran = balsa(&dir, &arguments).await;
        assert!(ran.code != 0 && ran.err.contains(&format!("{file} is damaged")), "{ran:?}");
    }

    fs::rename(&state, dir.join("elsewhere")).unwrap();
    let said = restart(node);
    node.says(said, &format!("{file} is missing; computing it from the log")).await;
    node.says(said, OPENED).await;
    assert_whole(&cluster).await;

    let node = &mut cluster.nodes[0];
    assert!(node.terminate().await.success());
    fs::write(&file, "").unwrap();
    node.start();
    stops_saying(node, &[&way_out[..], &["is empty"]].concat()).await;
    fs::remove_file(&file).unwrap();
    fs::remove_file(state.join("damaged")).unwrap();
    node.start();
    stops_saying(node, &[&way_out[..], &["is missing"]].concat()).await;

    // Another digit, in an id that is still valid.
    let meta = node.data_dir.join("node.meta");
    let mut text = fs::read_to_string(&meta).unwrap();
    let digit = text.find("node_id = \"").unwrap() + 11;
    text.replace_range(digit..=digit, if &text[digit..=digit] == "0" { "1" } else { "0" });
    fs::write(&meta, text).unwrap();
    node.start();
    let damaged = format!("{} is damaged: its checksum is wrong", meta.display());
    stops_saying(node, &[&damaged, "empty the data directory"]).await;
}
