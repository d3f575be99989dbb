//! A library that is preloaded into a node (`shim.c`). It makes the node's syncs wait, sets its
//! wall clock ahead, and gives its connections a source address by which the
//! [`network`](super::network) knows it. It can also slow reads, and limit threads and addresses.

use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use tokio::process::Command;

use super::programs::{program_at, run};

/// How a node's disk completes `fsync` and `fdatasync`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disk {
    Healthy,
    /// None returns until the disk changes.
    Hung,
}

/// The library's settings for one node.
pub(super) struct Shim {
    pub(super) source: Ipv4Addr,
    /// The file from which it reads the state of the disk.
    pub(super) disk: PathBuf,
}

impl Shim {
    /// Whether `program` loads the library. A static one does not.
    pub(super) async fn fits(program: &Path) -> bool {
        let mut command = program_at(program);
        command.arg("--version").env("LD_PRELOAD", &*LIBRARY).env("LD_TRACE_LOADED_OBJECTS", "1");
        run(command).await.out.contains(LIBRARY.to_str().unwrap())
    }

    pub(super) fn preload(&self, command: &mut Command) {
        command.env("LD_PRELOAD", &*LIBRARY);
        command.env("SHIM_SOURCE", self.source.to_string()).env("SHIM_DISK", &self.disk);
    }

    pub(super) fn set_disk(&self, disk: Disk) {
        let draft = self.disk.with_extension("new");
        fs::write(&draft, if disk == Disk::Hung { "1" } else { "0" }).unwrap();
        fs::rename(draft, &self.disk).unwrap();
    }
}

pub(super) static LIBRARY: LazyLock<PathBuf> = LazyLock::new(|| {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/harness/shim.c");
    let library = Path::new(env!("CARGO_TARGET_TMPDIR")).join("shim.so");
    // Nodes of another run may have the old file open.
    let draft = library.with_extension(std::process::id().to_string());
    let mut compiler = std::process::Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-Wall", source, "-o"]).arg(&draft);
    assert!(compiler.status().expect("a C compiler is installed").success(), "{compiler:?}");
    fs::rename(draft, &library).unwrap();
    library
});
