//! Projects of `balsa module new`, and cargo in them.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::balsa;

/// Cargo's target directory for new projects, kept between runs.
pub(crate) fn target_dir() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name("module-new")
}

/// `balsa module new NAME`, at the same place in each run.
pub(crate) async fn new_project(name: &str) -> PathBuf {
    let projects = target_dir().with_file_name("module-new-projects");
    let _ = fs::remove_dir_all(projects.join(name));
    fs::create_dir_all(&projects).unwrap();
    balsa(&projects, &["module", "new", name]).await.ends(0);
    projects.join(name)
}

/// Timeout of cargo, which shares the machine with other tests.
pub(crate) const BUILD: Duration = Duration::from_secs(15 * 60);

pub(crate) async fn cargo_test(project: &Path) {
    cargo(project, "test").await;
}

pub(crate) async fn cargo(project: &Path, arguments: &str) {
    let mut cargo =
        tokio::process::Command::new(std::env::var_os("CARGO").unwrap_or("cargo".into()));
    cargo.args(arguments.split(' ')).env("CARGO_NET_OFFLINE", "true").current_dir(project);
    cargo.env("CARGO_TARGET_DIR", target_dir()).kill_on_drop(true);
    let output = tokio::time::timeout(BUILD, cargo.output()).await.expect("cargo ends").unwrap();
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "cargo {arguments}: {}", String::from_utf8_lossy(&said));
}
