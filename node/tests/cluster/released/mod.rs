//! What worked with the newest release still works.
//!
//! `$BALSA_PREVIOUS_BINARY` names the binary of the last commit in `.ci/releases`, which
//! `.ci/previous` builds. All that these tests know of the release comes from that binary and from
//! git. [`crate::frozen`] has the tests of older releases' data.

mod answers;
mod archives;
mod command_line;
mod default_module;
mod elections;
mod migrations;
mod modules;
mod older_nodes;
mod quoted_keys;
mod removals;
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

use self::removals::assert_none_is_gone;
use crate::harness::{Cluster, Ran, Setup, program_at, run};

/// The folder that has the source of `balsa-server` in the release's commit.
const SERVER_SOURCE: &str = "node/core/server/src";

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

struct Release {
    commit: &'static str,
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
        let commit = &include_str!("../../../../.ci/releases").lines().last().unwrap()[..40];
        let is_newest = binary.to_string_lossy().contains(commit);
        assert!(is_newest, "the path in BALSA_PREVIOUS_BINARY lacks the commit {commit}");
        Some(Self { commit, binary: binary.into() })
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
