//! The reader of a node's standard error stalls or goes away.

use std::io::{self, PipeReader};

use crate::harness::{Cluster, Setup, until};

/// A node that has served until its pipe and its queue were full, and still does.
async fn unread() -> (Cluster, PipeReader) {
    let mut cluster = Cluster::stopped(Setup { replicas: 1, ..Setup::default() }).await;
    let (reader, writer) = io::pipe().unwrap();
    let node = &mut cluster.nodes[0];
    node.environment.push(("BALSA_LOG__LEVEL", "debug".into()));
    node.environment.push(("BALSA_LOG__FORMAT", "json".into()));
    node.start_logging_to(writer.into());
    cluster.ready().await;
    until("lines are dropped", async || {
        cluster.balsa(&["put", "fruit", "apple"]).await.ends(0);
        cluster.nodes[0].metric("balsa_stderr_dropped_lines_total").await.filter(|it| *it > 0)
    })
    .await;
    assert_eq!(cluster.balsa(&["get", "fruit"]).await.ends(0), "apple");
    (cluster, reader)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_reader_that_returns_learns_of_dropped_lines_and_gets_the_last_ones() {
    let (mut cluster, reader) = unread().await;
    let log = std::thread::spawn(|| io::read_to_string(reader).unwrap());
    assert!(cluster.nodes[0].terminate().await.success());
    let message = |line: &str| {
        let event: serde_json::Value = serde_json::from_str(line).unwrap();
        event["fields"]["message"].as_str().map(str::to_owned)
    };
    let messages: Vec<_> = log.join().unwrap().lines().filter_map(message).collect();
    assert!(messages.iter().any(|it| it.contains("lines were dropped")));
    assert!(messages.iter().any(|it| it == "stopped"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_stops_with_a_stalled_reader_and_runs_without_any() {
    let (mut cluster, _reader) = unread().await;
    assert!(cluster.nodes[0].terminate().await.success());
    let (_, closed) = io::pipe().unwrap();
    cluster.nodes[0].start_logging_to(closed.into());
    cluster.ready().await;
    assert_eq!(cluster.balsa(&["get", "fruit"]).await.ends(0), "apple");
}
