//! Volumes that a test can fill.

use std::path::PathBuf;
use std::process::Command;

use super::Node;

/// A file system of a fixed size as a node's data directory.
pub(crate) struct Mount(PathBuf);

impl Mount {
    /// `None` without the permission to mount.
    pub(crate) fn new(node: &Node, bytes: u64) -> Option<Self> {
        std::fs::create_dir_all(&node.data_dir).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={bytes},mode=700"), "volume"]);
        mount.arg(&node.data_dir).status().ok()?.success().then(|| Self(node.data_dir.clone()))
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.0).status();
    }
}
