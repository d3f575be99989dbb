//! Nodes that have all lost their volumes do not take that for a fresh start.

use std::fs;

use futures::future::join_all;

use crate::harness::{Cluster, Node, Setup, balsa, until};

const ARCHIVE: &str = "[archive]\nurl = \"archive\"\n";

async fn book(cluster: &Cluster, guest: &str) {
    cluster.balsa(&["put", "7A", guest, "--timeout", "60s"]).await.ends(0);
    let last = cluster.status().await.nodes.iter().map(|node| node.last_index).max().unwrap();
    until("the booking is archived", async || {
        cluster.status().await.archive.filter(|archive| archive.restorable_index >= last)
    })
    .await;
}

async fn guest(cluster: &Cluster) -> Option<String> {
    let ran = cluster.balsa(&["get", "7A", "--timeout", "60s"]).await;
    (ran.code != 1).then(|| ran.ends(0).trim().into())
}

async fn restart_empty(cluster: &mut Cluster) {
    join_all(cluster.nodes.iter_mut().map(Node::kill)).await;
    cluster.nodes.iter().for_each(Node::lose_volume);
    cluster.start_all();
}

/// Waits until the node says `why` it begins no cluster, and returns its command for `verb`.
async fn advice(node: &Node, why: &str, verb: &str) -> Vec<String> {
    let warning = until("the node says why it waits", async || {
        node.operators_status().await?.warnings.into_iter().find(|it| it.contains(why))
    })
    .await;
    assert!(!node.is_ready().await);
    node.says(0, why).await;

    let command = warning.split('`').find(|it| it.starts_with(&format!("balsa {verb} ")));
    command.expect(&warning).split(' ').skip(1).map(String::from).collect()
}

async fn follow(cluster: &Cluster, advice: &[String], code: i32) {
    let arguments: Vec<_> = advice.iter().map(String::as_str).collect();
    balsa(cluster.dir(), &arguments).await.ends(code);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_nodes_wait_beside_their_archive_and_print_the_command_that_restores_it() {
    let mut cluster = Cluster::start(Setup { security: ARCHIVE, ..Setup::default() }).await;
    book(&cluster, "ann").await;

    restart_empty(&mut cluster).await;
    let restore = advice(&cluster.nodes[0], "has the cluster", "restore").await;
    assert_eq!(advice(&cluster.nodes[2], "has the cluster", "restore").await, restore);

    // The other nodes keep running, and join although the archive has another cluster.
    cluster.nodes[0].kill().await;
    follow(&cluster, &restore, 0).await;
    cluster.start_all();
    cluster.ready().await;
    assert_eq!(guest(&cluster).await.as_deref(), Some("ann"));
}

#[tokio::test]
async fn a_node_begins_once_its_archive_is_found_empty_or_an_operator_says_so() {
    let setup = Setup { replicas: 1, security: ARCHIVE, ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    let archive = cluster.dir().join("archive");
    fs::write(&archive, "no directory").unwrap();
    cluster.start_all();
    advice(&cluster.nodes[0], "cannot be read yet", "begin-anew").await;
    fs::remove_file(&archive).unwrap();
    cluster.ready().await;
    book(&cluster, "ann").await;
    let mut paths = fs::read_dir(&archive).unwrap().map(|entry| entry.unwrap().path());
    let old = paths.find(|path| path.is_dir()).unwrap();

    restart_empty(&mut cluster).await;
    let begin_anew = advice(&cluster.nodes[0], "has the cluster", "begin-anew").await;
    follow(&cluster, &begin_anew, 0).await;
    cluster.ready().await;
    assert_eq!(guest(&cluster).await, None);
    follow(&cluster, &begin_anew, 2).await;

    // That choice does not outlast the next loss, and has cost the first cluster nothing.
    restart_empty(&mut cluster).await;
    let mut restore = advice(&cluster.nodes[0], "has the cluster", "restore").await;
    assert!(cluster.nodes[0].terminate().await.success());
    restore[1] = old.display().to_string();
    follow(&cluster, &restore, 0).await;
    cluster.start_all();
    assert_eq!(guest(&cluster).await.as_deref(), Some("ann"));
}
