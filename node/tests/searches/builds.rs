//! Builds the example modules from other sources than the checkout's.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::bugs::Bug;
use crate::{MODULES, root};

/// A copy of the SDK and the modules. All copies share one directory, one after the other.
pub(crate) struct Sources {
    dir: PathBuf,
    _turn: File,
}

impl Sources {
    pub(crate) fn of_checkout() -> Self {
        Self::unpacked("tar -c")
    }

    /// `None` in a checkout without that commit.
    pub(crate) fn of_release(commit: &str) -> Option<Self> {
        let mut git = Command::new("git");
        let found = git.args(["cat-file", "-e", commit]).current_dir(root()).output();
        if !found.is_ok_and(|found| found.status.success()) {
            balsa_skip::skipped("the history (git fetch --unshallow)");
            return None;
        }
        Some(Self::unpacked(&format!("git archive {commit}")))
    }

    fn unpacked(pack: &str) -> Self {
        fs::create_dir_all(scratch()).unwrap();
        let turn = File::create(scratch().join("sources.lock")).unwrap();
        turn.lock().unwrap();
        let dir = scratch().join("sources");
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir).unwrap();
        let members = MODULES.map(|name| format!("modules/{name}"));
        // With new modification times, so that cargo takes nothing from the previous copy.
        let script = format!("{pack} sdk \"$@\" | tar -xm -C \"$0\"; cp Cargo.lock \"$0\"");
        succeeds(Command::new("sh").args(["-ec", &script]).arg(&dir).args(&members), root());

        let mut manifest: toml::Table =
            fs::read_to_string(root().join("Cargo.toml")).unwrap().parse().unwrap();
        manifest.remove("patch");
        let workspace = manifest["workspace"].as_table_mut().unwrap();
        workspace.remove("default-members");
        workspace["members"] = members.to_vec().into();
        fs::write(dir.join("Cargo.toml"), manifest.to_string()).unwrap();
        Self { dir, _turn: turn }
    }

    /// Builds a module, and keeps it as `MODULE-LABEL.wasm`.
    pub(crate) fn build(&self, module: &str, label: &str) -> PathBuf {
        // Not the directory of `make modules`, whose files have the same names.
        let target = scratch().join("target");
        let mut cargo = Command::new(env!("CARGO"));
        cargo.args(["build", "--offline", "--profile", "wasm", "--target", "wasm32-wasip1"]);
        succeeds(cargo.args(["-p", module, "--target-dir"]).arg(&target), &self.dir);
        let kept = scratch().join(format!("{module}-{label}.wasm"));
        fs::copy(target.join(format!("wasm32-wasip1/wasm/{module}.wasm")), &kept).unwrap();
        kept
    }

    pub(crate) fn build_with(&self, bug: &Bug) -> PathBuf {
        let file = self.dir.join(bug.path());
        let sound = fs::read_to_string(&file).unwrap();
        fs::write(&file, bug.planted_in(&sound)).unwrap();
        let wasm = self.build(bug.module, bug.name);
        fs::write(&file, sound).unwrap();
        wasm
    }
}

/// Where builds and failures are kept.
pub(crate) fn scratch() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("searches")
}

fn succeeds(command: &mut Command, dir: &Path) {
    let output = command.current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
