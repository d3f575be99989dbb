//! What each user relies on, with real nodes, default timeouts and the command line.
//!
//! `make test` runs these. They are a program of their own, so that it need not compile the many
//! tests in `cluster`.

#![allow(clippy::unwrap_used, missing_docs)]

#[allow(dead_code, unused_imports, reason = "the tests in `cluster` use the rest")]
#[path = "../cluster/harness/mod.rs"]
mod harness;

use std::fs;

use harness::{Access, Cluster, DEFAULT_TIMINGS, File, Setup, balsa, projects, until};

fn defaults() -> Setup<'static> {
    Setup { raft: Some(DEFAULT_TIMINGS), ..Setup::default() }
}

/// Runs `balsa`, and returns what it prints. The machine may be busy with other tests.
async fn run(cluster: &Cluster, line: &str) -> String {
    let words: Vec<_> = ["--timeout=60s"].into_iter().chain(line.split(' ')).collect();
    cluster.balsa(&words).await.ends(0)
}

#[tokio::test]
async fn puts_outlast_a_killed_leader() {
    let mut cluster = Cluster::start(defaults()).await;
    run(&cluster, "put fruit apple").await;
    let leader = cluster.leader().await;
    cluster.nodes[leader].kill().await;
    assert_eq!(run(&cluster, "get fruit").await, "apple");
    run(&cluster, "put fruit plum").await;

    cluster.nodes[leader].start();
    cluster.ready().await;
    cluster.assert_same_state().await;
    assert_eq!(run(&cluster, "get fruit").await, "plum");
}

#[tokio::test]
async fn a_wiped_node_gets_the_data_and_can_lead() {
    let mut cluster = Cluster::start(defaults()).await;
    run(&cluster, "put fruit apple").await;
    let wiped = cluster.follower().await;
    cluster.nodes[wiped].kill().await;
    cluster.nodes[wiped].lose_volume();
    cluster.nodes[wiped].start();
    cluster.ready().await;
    cluster.lead(wiped).await;
    cluster.assert_same_state().await;
    assert_eq!(run(&cluster, "get fruit").await, "apple");
}

#[tokio::test]
async fn a_new_project_is_built_by_cargo_and_swapped_by_its_file() {
    let project = projects::new_project("tally").await;
    let build = async || {
        projects::cargo(&project, "build --release --target wasm32-wasip1").await;
        fs::read(projects::target_dir().join("wasm32-wasip1/release/tally.wasm")).unwrap()
    };
    let first = build().await;
    let source = project.join("src/lib.rs");
    let code = fs::read_to_string(&source).unwrap();
    fs::write(source, code.replace("GetResponse { total: ", "GetResponse { total: 10 * ")).unwrap();
    let second = build().await;

    let modules = [File { name: "tally", wasm: &first, allow_breaking: false }];
    let cluster = Cluster::start(Setup { modules: Some(&modules), ..defaults() }).await;
    let total = async || run(&cluster, r#"call Tally/Get {"name":"visits"}"#).await;
    run(&cluster, r#"call Tally/Add {"name":"visits","amount":3}"#).await;
    assert!(total().await.contains(r#""3""#));
    cluster.put_all("tally.wasm", &second);
    until("the new code serves the old data", async || total().await.find(r#""30""#)).await;
    cluster.assert_same_state().await;
}

#[tokio::test]
async fn required_tls_serves_and_refuses_plaintext() {
    let mut cluster = Cluster::stopped(defaults()).await;
    balsa(cluster.dir(), &["cert", "create", "--config", "balsa.toml"]).await.ends(0);
    let security = "[tls]\ndir = 'tls'\nclients = 'required'\npeers = 'required'\n";
    cluster.configure(Setup { security, ..defaults() });
    cluster.start_all();
    cluster.ready().await;
    let plain = cluster.balsa(&["put", "fruit", "plum"]).await;
    assert!(plain.code != 0 && plain.err.contains("TLS"), "{plain:?}");

    let ca = Some(cluster.dir().join("tls/ca.crt"));
    let tls = Some(balsa_tls::ClientTls { ca, ..Default::default() });
    cluster.connect_with(&Access { tls, token: None });
    run(&cluster, "put fruit apple").await;
    assert_eq!(run(&cluster, "get fruit").await, "apple");
    assert!(run(&cluster, "status").await.contains("TLS: clients required, peers required"));
}

#[tokio::test]
async fn a_backup_restores_a_cluster_that_has_lost_all_volumes() {
    let mut cluster = Cluster::start(defaults()).await;
    run(&cluster, "put fruit apple").await;
    run(&cluster, "backup state.backup").await;
    run(&cluster, "put fruit plum").await;
    for node in &mut cluster.nodes {
        node.kill().await;
        node.lose_volume();
    }
    let restore = ["restore", "state.backup", "--config", "balsa.toml", "--name", "balsa-0"];
    balsa(cluster.dir(), &restore).await.ends(0);
    cluster.nodes[0].start();
    cluster.ready().await;
    cluster.start_all();
    cluster.ready().await;
    cluster.assert_same_state().await;
    assert_eq!(run(&cluster, "get fruit").await, "apple");
}
