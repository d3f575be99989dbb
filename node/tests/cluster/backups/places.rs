//! A backup is where its command says: in a pipe, behind a link, or in a bucket.

use std::fs;
use std::os::unix::net::UnixListener;
use std::path::Path;

use crate::harness::{Cluster, Ran, Setup, balsa, program_at, run};

/// A line of bash in which `balsa` knows the cluster.
pub(super) fn script(cluster: &Cluster, line: &str) -> tokio::process::Command {
    let mut command = program_at(Path::new("bash"));
    let script = format!("balsa() {{ \"$0\" \"$@\"; }}; {line}");
    command.args(["-eo", "pipefail", "-c", &script, env!("CARGO_BIN_EXE_balsa")]);
    command.env("BALSA_ENDPOINTS", cluster.endpoints()).current_dir(cluster.dir());
    command
}

pub(super) async fn shell(cluster: &Cluster, line: &str) -> Ran {
    run(script(cluster, line)).await
}

#[tokio::test]
async fn every_command_refuses_an_unknown_url() {
    let dir = tempfile::tempdir().unwrap();
    let ran = async |line: String| {
        let line = format!("--socket none {line}");
        balsa(dir.path(), &line.split(' ').collect::<Vec<_>>()).await
    };
    let of_archives = ["backup --follow", "audit --archive", "module dry-run a --replay"];
    let others = ["backup", "backup verify", "restore", "module dry-run a --backup"];
    for command in of_archives.iter().chain(&others) {
        for url in ["S3:a", "new+store://127.0.0.1", "r2:a/b", "a@b:/c"] {
            let ran = ran(format!("{command} {url}")).await;
            assert!(ran.code == 2 && ran.err.contains("s3://"), "{ran:?}");
        }
    }
    for command in of_archives {
        let ran = ran(format!("{command} -")).await;
        assert!(ran.code == 2 && ran.err.contains("an archive is a directory"), "{ran:?}");
    }
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}

#[tokio::test]
async fn backups_go_through_pipes_and_replace_only_plain_files() {
    let mut cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let _socket = UnixListener::bind(cluster.dir().join("socket")).unwrap();
    for line in [
        // More than a pipe holds.
        "balsa put a b; head -c 500000 /dev/urandom | balsa put large -",
        "balsa backup - | balsa backup verify --deep -; test ! -e ./-",
        "balsa -o json backup - >out 2>err; balsa backup verify out; grep state_hash err",
        "balsa backup /dev/fd/1 | balsa backup verify -",
        "mkfifo pipe; balsa backup pipe & balsa backup verify pipe; wait $!; test -p pipe",
        "touch real; ln -s real link; balsa backup link; test -L link; balsa backup verify real",
        "mkdir s3:; for to in ./s3://a at-12:30; do balsa backup $to; test -s $to; done",
    ] {
        let ran = shell(&cluster, line).await;
        assert_eq!(ran.code, 0, "{line}: {ran:?}");
    }
    for (line, why) in [
        ("balsa backup - | true", "Broken pipe"),
        ("balsa backup socket", "it is a socket"),
        ("ln -s nowhere broken; balsa backup broken", "follow the link"),
    ] {
        let ran = shell(&cluster, line).await;
        assert!(ran.code == 2 && ran.err.contains(why), "{line}: {ran:?}");
    }
    shell(&cluster, "head -c -1 out | balsa backup verify -").await.ends(1);

    cluster.nodes[0].terminate().await;
    let line = "mv data old; balsa backup --data-dir old/balsa-0 - | \
                balsa restore - --config balsa.toml --name balsa-0";
    shell(&cluster, line).await.ends(0);
    cluster.start_all();
    cluster.ready().await;
    assert_eq!(cluster.balsa(&["get", "a"]).await.ends(0), "b");
}
