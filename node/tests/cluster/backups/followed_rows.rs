//! `balsa export --follow` through a kill, a gap and a restore. node/tests/databases tests its SQL.

use std::fs;
use std::process::Stdio;

use balsa_tables::cell;
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout};
use tokio::time::timeout;

use crate::harness::{Cluster, Setup, TIMEOUT, balsa, program, until};

struct Follower {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    position: String,
    index: u64,
}

impl Follower {
    fn start(cluster: &Cluster, after: &str) -> Self {
        let mut command = program();
        command.args(["export", "--follow", "follower", "--after", after]);
        command.args(["--peers", &cluster.nodes[0].peer_address()]).current_dir(cluster.dir());
        command.stderr(fs::File::create(cluster.dir().join("follower.log")).unwrap());
        let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        Self { child, lines, position: after.into(), index: 0 }
    }

    /// The next transaction that is not empty.
    async fn next(&mut self) -> Vec<String> {
        timeout(TIMEOUT, self.read()).await.expect("rows change")
    }

    async fn read(&mut self) -> Vec<String> {
        let mut changes = Vec::new();
        loop {
            let line = self.lines.next_line().await.unwrap().expect("it runs");
            let line: Value = serde_json::from_str(&line).unwrap();
            let text = |column: &str| {
                let bytes = cell::bytes(line["row"][column].as_str().unwrap());
                String::from_utf8(bytes.unwrap()).unwrap()
            };
            match line["op"].as_str().unwrap() {
                "commit" if changes.is_empty() => {}
                "commit" => {
                    self.position = line["position"].as_str().unwrap().into();
                    self.index = line["index"].as_str().unwrap().parse().unwrap();
                    return changes;
                }
                "reset" => changes.push("reset".into()),
                op => changes.push(format!("{op} {}={}", text("key"), text("value"))),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_resumes_after_a_kill_reloads_after_a_gap_and_stops_at_a_restore() {
    let raft = Some("snapshot_log_bytes = \"1 MiB\"\nkeep_log_bytes = 0\n");
    let mut cluster = Cluster::start(Setup { replicas: 1, raft, ..Setup::default() }).await;
    let log = cluster.dir().join("follower.log");
    let said = || fs::read_to_string(&log).unwrap();
    cluster.balsa(&["put", "a", "1"]).await.ends(0);
    cluster.balsa(&["backup", "old.backup"]).await.ends(0);
    let mut follower = Follower::start(&cluster, "");
    assert_eq!(follower.next().await, ["reset", "insert a=1"]);
    let stored = cluster.balsa(&["put", "b", "2"]).await.ends(0);
    assert_eq!(follower.next().await, ["insert b=2"]);
    assert!(stored.ends_with(&format!("index {}\n", follower.index)), "{stored}");

    follower.child.kill().await.unwrap();
    cluster.balsa(&["put", "b", "3"]).await.ends(0);
    cluster.balsa(&["delete", "a"]).await.ends(0);
    follower = Follower::start(&cluster, &follower.position);
    assert_eq!(follower.next().await, ["update b=3"], "{}", said());
    assert_eq!(follower.next().await, ["delete a=1"]);

    follower.child.kill().await.unwrap();
    until("the log is purged", async || {
        cluster.balsa(&["put", "b", &"x".repeat(120_000)]).await.ends(0);
        cluster.has_purged(follower.index + 1).await.then_some(())
    })
    .await;
    cluster.balsa(&["put", "b", "4"]).await.ends(0);
    follower = Follower::start(&cluster, &follower.position);
    assert_eq!(follower.next().await, ["reset", "insert b=4"]);
    assert!(said().contains("no longer in the log; all rows are sent again"), "{}", said());

    cluster.nodes[0].kill().await;
    cluster.nodes[0].lose_volume();
    let restore = ["restore", "old.backup", "--config", "balsa.toml", "--name", "balsa-0"];
    balsa(cluster.dir(), &restore).await.ends(0);
    cluster.nodes[0].start();
    assert_eq!(timeout(TIMEOUT, follower.child.wait()).await.unwrap().unwrap().code(), Some(2));
    assert!(said().contains("it was restored"), "{}", said());

    follower = Follower::start(&cluster, "");
    assert_eq!(follower.next().await, ["reset", "insert a=1"]);
    // A supervisor must see that the reader has failed.
    drop(follower.lines);
    assert_eq!(timeout(TIMEOUT, follower.child.wait()).await.unwrap().unwrap().code(), Some(2));
}
