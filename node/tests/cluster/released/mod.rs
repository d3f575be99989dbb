//! What worked with the newest release still works.
//!
//! `$BALSA_PREVIOUS_BINARY` names the release's binary, which `.ci/previous` builds: that of the
//! last commit in `.ci/releases`, or in `make test-long` an older one. All that these tests know of
//! it comes from that binary and from git, so a new release needs only its line in that file.

mod answers;
mod archives;
mod command_line;
mod elections;
mod migrations;
mod modules;
mod moved;
mod quoted_keys;
mod served;
mod settings;
mod stored;
mod targets;
mod timers;
mod traffic;
mod upgrade;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::harness::{Cluster, Ran, Setup, program_at, run};

/// The root of this checkout.
fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("node/ is in a workspace")
}

/// The binary under test.
fn current() -> &'static Path {
    Path::new(env!("CARGO_BIN_EXE_balsa"))
}

/// Runs one of the two binaries in `dir`.
async fn balsa_at(binary: &Path, dir: &Path, arguments: &[&str]) -> Ran {
    let mut command = program_at(binary);
    command.args(arguments).current_dir(dir).stdin(Stdio::null());
    run(command).await
}

/// The lines of `.ci/releases`, oldest first.
fn lines() -> impl Iterator<Item = &'static str> {
    include_str!("../../../../.ci/releases").lines().filter(|line| !line.starts_with('#'))
}

fn commits() -> Vec<&'static str> {
    lines().map(|line| line.split(' ').next().unwrap()).collect()
}

struct Release {
    commit: &'static str,
    /// `version` in its `node.meta`.
    data_format: i64,
    binary: PathBuf,
}

impl Release {
    /// `None` if its binary was not built: the test is skipped.
    fn newest() -> Option<Self> {
        let binary = std::env::var_os("BALSA_PREVIOUS_BINARY").filter(|path| !path.is_empty());
        let Some(binary) = binary else {
            balsa_skip::skipped("the binary of a release");
            return None;
        };
        let mut releases = lines().map(|line| {
            let fields: Vec<_> = line.split(' ').collect();
            let data_format = fields[1].parse().unwrap();
            Self { commit: fields[0], data_format, binary: PathBuf::from(&binary) }
        });
        let release = releases.find(|release| binary.to_string_lossy().contains(release.commit));
        Some(release.expect("the path in BALSA_PREVIOUS_BINARY has a commit of .ci/releases"))
    }

    /// What git prints.
    fn git(arguments: &[&str]) -> Vec<u8> {
        let output = Command::new("git").args(arguments).current_dir(root()).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    /// A file of its commit.
    fn file(&self, path: &str) -> Vec<u8> {
        Self::git(&["show", &format!("{}:{path}", self.commit)])
    }

    fn text(&self, path: &str) -> String {
        String::from_utf8(self.file(path)).unwrap()
    }

    /// The folder that has the source of `balsa-server` in the release's commit.
    fn server_source(&self) -> &'static str {
        let grouped = "node/core/server/src";
        let is_grouped = !Self::git(&["ls-tree", self.commit, grouped]).is_empty();
        if is_grouped { grouped } else { "node/server/src" }
    }

    /// Its command line, against all nodes of `cluster`.
    async fn balsa(&self, cluster: &Cluster, arguments: &[&str]) -> Ran {
        let endpoints = cluster.endpoints();
        let arguments = [&["--endpoints", &endpoints], arguments].concat();
        balsa_at(&self.binary, cluster.dir(), &arguments).await
    }

    /// A cluster of its nodes, which do not run yet.
    async fn cluster(&self, setup: Setup<'_>) -> Cluster {
        let mut cluster = Cluster::stopped(setup).await;
        cluster.nodes.iter_mut().for_each(|node| node.program = Some(self.binary.clone()));
        cluster
    }
}

/// The names that programs can use, such as flags, one to a line.
type Surface = BTreeSet<String>;

/// Fails if a name of the release is missing, or if `example` is none of them: then they were not
/// read properly.
#[track_caller]
fn assert_none_is_gone(released: &Surface, current: &Surface, example: &str) {
    assert!(released.contains(example), "{example:?} is not among {released:#?}");
    let gone: Vec<_> = released.difference(current).collect();
    assert!(gone.is_empty(), "the release has these, and this version does not: {gone:#?}");
}
