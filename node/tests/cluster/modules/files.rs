//! Files that change, are missing or are broken, for nodes that run and for nodes that start.

use std::fs;
use std::path::PathBuf;
use std::process::Stdio;

use balsa_client::Read;
use balsa_protocol::admin::NodeStatus;
use rustix::process::{Pid, Signal, kill_process};
use uuid::Uuid;

use super::swaps::{file, files};
use crate::fixtures::abacus::{Abacus, Migrate};
use crate::fixtures::hostile;
use crate::harness::{Cluster, Setup, TIMEOUT, end_with_this_process, program, until};

/// A cluster that does not run yet, and its own copy of the module's file.
async fn with_a_file() -> (Cluster, PathBuf) {
    let cluster = Cluster::stopped(Setup { hostile: true, replicas: 1, ..Setup::default() }).await;
    let file = cluster.dir().join("hostile.wasm");
    fs::copy(hostile::wasm(), &file).unwrap();
    edit(&cluster, |toml| toml.replace(&format!("{:?}", hostile::wasm()), "\"hostile.wasm\""));
    (cluster, file)
}

fn edit(cluster: &Cluster, change: impl FnOnce(String) -> String) {
    let path = cluster.dir().join("balsa.toml");
    let changed = change(fs::read_to_string(&path).unwrap());
    let draft = cluster.dir().join("balsa.toml.new");
    fs::write(&draft, changed).unwrap();
    fs::rename(&draft, &path).unwrap();
}

/// Waits until each node's status is so.
async fn all_say(cluster: &Cluster, what: &str, is_so: impl Fn(&NodeStatus) -> bool) {
    for node in &cluster.nodes {
        until(&format!("{} {what}", node.name), async || node.own_status().await.filter(&is_so))
            .await;
    }
}

#[tokio::test]
async fn a_node_without_its_module_file_starts_only_if_it_belongs_to_a_cluster() {
    let (mut cluster, file) = with_a_file().await;
    fs::remove_file(&file).unwrap();
    let node = &mut cluster.nodes[0];
    node.start();
    assert_eq!(node.exited().await.code(), Some(2));
    assert!(node.log().contains("does not exist"), "{}", node.log());
    assert!(!node.data_dir.exists());

    fs::copy(hostile::wasm(), &file).unwrap();
    cluster.start_all();
    cluster.ready().await;
    let warning = "would lack the built-in key/value store";
    let checked = cluster.balsa(&["config", "check", "balsa.toml"]).await.ends(0);
    assert!(checked.contains(warning) && cluster.nodes[0].log().contains(warning), "{checked}");
    cluster.client().call(&hostile::add(&Uuid::now_v7().to_string(), 5)).await.unwrap();
    for node in &mut cluster.nodes {
        assert!(node.terminate().await.success());
    }
    fs::remove_file(&file).unwrap();
    cluster.start_all();
    cluster.ready().await;
    assert_eq!(hostile::total(&cluster.client(), Read::Linearizable).await.unwrap(), 5);
    all_say(&cluster, "names the missing file", |status| {
        let hostile = status.modules.iter().any(|module| module.name == "hostile");
        let missing = |problem: &String| problem.contains("hostile.wasm does not exist");
        hostile && status.problems.iter().any(missing)
    })
    .await;
    fs::copy(hostile::wasm(), &file).unwrap();
    all_say(&cluster, "has no problem any more", |status| status.problems.is_empty()).await;
    cluster.assert_same_state().await;
    settings_are_reloaded_or_named(&cluster).await;
}

/// The status has errors, and changes that need a restart.
async fn settings_are_reloaded_or_named(cluster: &Cluster) {
    edit(cluster, |toml| format!("{toml}\n[log]\nlevel = \"debug\"\nformat = \"json\"\n"));
    all_say(cluster, "names the format", |status| {
        status.restart_for == ["log.format: \"text\" -> \"json\""]
    })
    .await;
    for node in &cluster.nodes {
        until("there are DEBUG lines", async || node.log().contains("DEBUG").then_some(())).await;
    }
    edit(cluster, |toml| toml.replace("level = \"debug\"", "level = \"loud\""));
    all_say(cluster, "says where the error is", |status| {
        let error = |one: &String| one.contains("balsa.toml:") && one.contains("level: not valid");
        status.problems.iter().any(error)
    })
    .await;
    edit(cluster, |toml| toml.replace("level = \"loud\"\nformat = \"json\"\n", ""));
    all_say(cluster, "has nothing to report", |status| {
        status.problems.is_empty() && status.restart_for.is_empty()
    })
    .await;
}

#[tokio::test]
async fn balsa_up_runs_nodes_that_reload_their_files() {
    let cluster = Cluster::stopped(Setup { replicas: 1, ..Setup::default() }).await;
    let mut command = program();
    command.args(["up", "--config", "balsa.toml", "--dir", "up"]).current_dir(cluster.dir());
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).kill_on_drop(true);
    end_with_this_process(&mut command);
    let mut up = command.spawn().unwrap();
    all_say(&cluster, "runs the built-in module", |status| status.modules.len() == 1).await;
    fs::copy(hostile::wasm(), cluster.dir().join("hostile.wasm")).unwrap();
    edit(&cluster, |toml| {
        format!("{toml}\n[[module]]\nname = \"hostile\"\npath = \"hostile.wasm\"\n")
    });
    all_say(&cluster, "runs the module of the file", |status| {
        status.modules.iter().any(|module| module.name == "hostile")
    })
    .await;
    kill_process(Pid::from_raw(up.id().unwrap().try_into().unwrap()).unwrap(), Signal::TERM)
        .unwrap();
    let ended =
        tokio::time::timeout(TIMEOUT, up.wait()).await.expect("`balsa up` ends when it is told to");
    assert!(ended.unwrap().success());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_half_applied_change_harms_nothing_and_a_pipeline_learns_the_outcome() {
    let first = Abacus::default().wasm();
    let mut cluster = Cluster::start(files(&[file(&first)])).await;
    let wait = async |cluster: &Cluster, wasm: &[u8], options: &[&str]| {
        fs::write(cluster.dir().join("awaited.wasm"), wasm).unwrap();
        cluster.balsa(&[&["module", "wait", "awaited.wasm"], options].concat()).await
    };
    assert!(wait(&cluster, &first, &[]).await.ends(0).contains("activated"));

    // Also the first node, which could begin a cluster, is replaced while the file is missing.
    for node in &cluster.nodes {
        fs::remove_file(node.volume.path("abacus.wasm")).unwrap();
    }
    for at in [0, 1] {
        cluster.nodes[at].kill().await;
        cluster.nodes[at].lose_volume();
        cluster.nodes[at].start();
        cluster.ready().await;
    }
    let next = Abacus::version("0.2.0").wasm();
    let ran = wait(&cluster, &next, &["--timeout", "3s"]).await;
    assert!(ran.code == 3 && ran.err.contains("abacus.wasm does not exist"), "{ran:?}");

    let broken = Abacus { migrate: Migrate::Refuse, ..Abacus::version("0.2.0") }.wasm();
    cluster.put_all("abacus.wasm", &broken);
    // The second time, the rejection is older than the command.
    for _ in 0..2 {
        let ran = wait(&cluster, &broken, &[]).await;
        assert!(
            ran.code == 5 && ran.out.contains("refused") && ran.out.contains("migr"),
            "{ran:?}"
        );
    }
    cluster.put_all("abacus.wasm", &next);
    let ran = wait(&cluster, &next, &[]).await;
    assert!(ran.ends(0).contains("abacus 0.2.0"));

    let last = Abacus::version("0.3.0").wasm();
    let mut misnamed = file(&last);
    misnamed.name = "abakus";
    cluster.give_all(files(&[file(&next), misnamed]));
    let ran = wait(&cluster, &last, &[]).await;
    assert!(ran.code == 5 && ran.out.contains("abakus"), "{ran:?}");
}
