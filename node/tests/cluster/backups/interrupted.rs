//! A command that is interrupted leaves no rows on the disk.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncWriteExt;
use tokio::process::{Child, Command};

use crate::harness::{Cluster, Setup, program, run, until_at_once};

const SIGNALS: [Signal; 3] = [Signal::INT, Signal::TERM, Signal::KILL];

/// A node with so many rows that a command takes a while, and an empty folder.
async fn filled() -> (Cluster, PathBuf) {
    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let line = "for key in $(seq 40); do head -c 500000 /dev/urandom | balsa put $key -; done";
    run(super::places::script(&cluster, line)).await.ends(0);
    let folder = cluster.dir().canonicalize().unwrap().join("out");
    fs::create_dir(&folder).unwrap();
    (cluster, folder)
}

/// A command that has all its files in `folder`, and a process group, as in a shell.
fn command(cluster: &Cluster, folder: &Path, arguments: &[&str]) -> Command {
    let mut command = program();
    command.args(arguments).current_dir(folder).env("TMPDIR", folder);
    command.env("BALSA_SOCKET", cluster.nodes[0].socket());
    command.process_group(0).kill_on_drop(true).stdin(Stdio::piped()).stdout(Stdio::null());
    command
}

/// The files in a folder and below it.
fn files(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

/// Waits until the command has written to a file in `folder`, which need not have a name.
async fn writes_in(child: &Child, folder: &Path) {
    let open_files = PathBuf::from(format!("/proc/{}/fd", child.id().unwrap()));
    let is_written = |link: PathBuf| {
        fs::read_link(&link).is_ok_and(|path| path.starts_with(folder))
            && link.metadata().is_ok_and(|it| it.is_file() && it.len() > 100_000)
    };
    until_at_once("it has written rows", async || {
        fs::read_dir(&open_files).ok()?.flatten().any(|it| is_written(it.path())).then_some(())
    })
    .await;
}

async fn interrupt(mut child: Child, signal: Signal, folder: &Path) {
    let group = Pid::from_raw(child.id().unwrap().cast_signed()).unwrap();
    // `wait` would close it, and so end a command that reads it.
    let _input = child.stdin.take();
    kill_process_group(group, signal).unwrap();
    assert_eq!(child.wait().await.unwrap().signal(), Some(signal.as_raw()));
    assert_eq!(files(folder), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn an_interrupted_backup_leaves_no_file() {
    let (mut cluster, folder) = filled().await;
    for signal in SIGNALS {
        let backup = command(&cluster, &folder, &["backup", "state"]).spawn().unwrap();
        writes_in(&backup, &folder).await;
        interrupt(backup, signal, &folder).await;
    }

    let mut backup = command(&cluster, &folder, &["backup", "state"]).spawn().unwrap();
    writes_in(&backup, &folder).await;
    cluster.nodes[0].kill().await;
    assert!(!backup.wait().await.unwrap().success());
    assert_eq!(files(&folder), [] as [PathBuf; 0]);

    let data_dir = cluster.dir().join("data/balsa-0");
    let arguments = ["backup", "state", "--data-dir", data_dir.to_str().unwrap()];
    for signal in SIGNALS {
        let backup = command(&cluster, &folder, &arguments).spawn().unwrap();
        writes_in(&backup, &folder).await;
        interrupt(backup, signal, &folder).await;
    }
    run(command(&cluster, &folder, &arguments)).await.ends(0);
    assert_eq!(files(&folder), [folder.join("state")]);

    // Where an open file cannot get a name, a copy replaces the older backup.
    let mut copying = command(&cluster, &folder, &arguments);
    copying.env("BALSA_TEST_PORTABLE", "1");
    run(copying).await.ends(0);
    assert_eq!(files(&folder), [folder.join("state")]);
    run(command(&cluster, &folder, &["backup", "verify", "state"])).await.ends(0);
}

#[tokio::test]
async fn an_interrupted_export_leaves_neither_tables_nor_its_copy_of_the_state() {
    let (cluster, folder) = filled().await;
    cluster.balsa(&["backup", "whole"]).await.ends(0);
    let whole = fs::read(cluster.dir().join("whole")).unwrap();

    for signal in SIGNALS {
        let arguments = ["export", "tables", "--backup", "-"];
        let mut export = command(&cluster, &folder, &arguments).spawn().unwrap();
        export.stdin.as_mut().unwrap().write_all(&whole[..whole.len() / 2]).await.unwrap();
        writes_in(&export, &folder).await;
        interrupt(export, signal, &folder).await;

        let export = command(&cluster, &folder, &["export", "tables"]).spawn().unwrap();
        writes_in(&export, &folder.join("tables")).await;
        interrupt(export, signal, &folder).await;
    }
    run(command(&cluster, &folder, &["export", "tables"])).await.ends(0);
}
