//! Nodes that do without the calls that only Linux has, as on macOS.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};

use crate::harness::{Cluster, Node, Setup, TIMEOUT, program_at, until};

const PORTABLE: &str = "BALSA_TEST_PORTABLE";

/// Whether the node has a file from `memfd_create`, and whether it has opened its `pagemap`.
fn files_of_linux(node: &Node) -> [bool; 2] {
    let files = fs::read_dir(format!("/proc/{}/fd", node.id().as_raw_nonzero())).unwrap();
    let files: Vec<_> = files.filter_map(|file| fs::read_link(file.ok()?.path()).ok()).collect();
    ["memfd:", "pagemap"].map(|name| files.iter().any(|file| file.to_string_lossy().contains(name)))
}

/// The fuel of all puts since the node started.
async fn fuel_of_puts(node: &Node) -> f64 {
    let metrics = node.tells("/metrics").await;
    let is_sum = |line: &&str| line.starts_with("balsa_run_fuel_sum") && line.contains("Put\"");
    let line = metrics.lines().find(is_sum).unwrap_or_else(|| panic!("{metrics}"));
    line.rsplit_once(' ').unwrap().1.parse().unwrap()
}

#[tokio::test]
async fn nodes_with_and_without_the_calls_of_linux_have_equal_digests_and_fuel() {
    let mut cluster = Cluster::stopped(Setup::default()).await;
    cluster.nodes[0].environment.push((PORTABLE, "1".into()));
    cluster.start_all();
    cluster.ready().await;
    for leader in [0, 1] {
        cluster.lead(leader).await;
        // Linux reuses the instance after a small value, but not after the large one.
        for bytes in [1, 100, 250_000, 10] {
            fs::write(cluster.dir().join("value"), "v".repeat(bytes)).unwrap();
            cluster.balsa(&["put", &format!("key-{bytes}"), "@value"]).await.ends(0);
        }
    }
    cluster.assert_same_state().await;

    assert_eq!(files_of_linux(&cluster.nodes[0]), [false; 2]);
    let fuel = fuel_of_puts(&cluster.nodes[0]).await;
    assert!(fuel > 0.0);
    for linux in &cluster.nodes[1..] {
        assert_eq!(files_of_linux(linux), [true; 2]);
        assert_eq!(fuel_of_puts(linux).await, fuel);
    }

    // It writes a checkpoint, and starts from it.
    assert!(cluster.nodes[0].terminate().await.success());
    cluster.balsa(&["put", "later", "value"]).await.ends(0);
    cluster.nodes[0].start();
    cluster.ready().await;
    cluster.assert_same_state().await;
}

#[tokio::test]
async fn a_node_ends_with_its_parent() {
    let cluster = Cluster::stopped(Setup { replicas: 1, ..Setup::default() }).await;
    let node = &cluster.nodes[0];
    // The shell ends when its input is closed.
    let script = r#"BALSA_UP_PID=$$ "$@" 2>/dev/null & read -r line"#;
    let mut shell = program_at(Path::new("sh"));
    shell.args(["-c", script, "sh", env!("CARGO_BIN_EXE_balsa"), "serve", "--name", &node.name]);
    shell.arg("--config").arg(node.config()).env(PORTABLE, "1").process_group(0);
    let mut shell = shell.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let group = Pid::from_raw(shell.id().unwrap().cast_signed()).unwrap();
    until("the node is ready", async || node.is_ready().await.then_some(())).await;

    drop(shell.stdin.take());
    // The node keeps the output open for as long as it runs.
    if tokio::time::timeout(TIMEOUT, shell.wait_with_output()).await.is_err() {
        kill_process_group(group, Signal::KILL).unwrap();
        panic!("the node has outlived its parent");
    }
    assert!(!node.is_ready().await);
}
