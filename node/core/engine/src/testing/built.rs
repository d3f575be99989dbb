//! Finds or builds the modules of this workspace.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use parking_lot::Mutex;

/// The file of a package's module. Make builds all modules, and sets `$BALSA_MODULES_DIR`. Without
/// that, cargo brings the file up to date, once in each process.
pub fn module_path(package: &str) -> PathBuf {
    static BUILT: Mutex<BTreeMap<String, PathBuf>> = Mutex::new(BTreeMap::new());
    let directory = match std::env::var_os("BALSA_MODULES_DIR") {
        Some(directory) => directory.into(),
        None => BUILT.lock().entry(package.into()).or_insert_with(|| build(package)).clone(),
    };
    directory.join(format!("{}.wasm", package.replace('-', "_")))
}

/// The contents of [`module_path()`].
pub fn module_wasm(package: &str) -> Vec<u8> {
    read(&module_path(package))
}

/// The module that misbehaves on purpose.
pub fn hostile_wasm() -> Vec<u8> {
    module_wasm("hostile")
}

/// Returns the directory that has the module.
fn build(package: &str) -> PathBuf {
    let mut script = Command::new(root().join("modules/build"));
    let built = script.args(["--locked", "--package", package]).output().expect("the script runs");
    let errors = String::from_utf8_lossy(&built.stderr);
    assert!(built.status.success(), "the module {package} cannot be built:\n{errors}");
    root().join(String::from_utf8_lossy(&built.stdout).trim_end())
}

/// The counter in C. Without the tools that build it, the test is skipped.
#[cfg(test)]
pub fn counter_in_c() -> Option<Vec<u8>> {
    use std::sync::OnceLock;

    static WASM: OnceLock<Option<Vec<u8>>> = OnceLock::new();
    let wasm = WASM.get_or_init(|| {
        let build = tempfile::tempdir().unwrap();
        let make = |target: &str| {
            let mut make = Command::new("make");
            make.arg(target).arg(format!("BUILD={}", build.path().display()));
            make.current_dir(root().join("modules/counter-c")).output()
        };
        make("compiler").ok().filter(|probe| probe.status.success())?;
        let made = make("module").unwrap();
        assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
        Some(read(&build.path().join("counter.wasm")))
    });
    if wasm.is_none() {
        balsa_skip::skipped("clang for wasm, and protoc");
    }
    wasm.clone()
}

fn read(path: &Path) -> Vec<u8> {
    fs::read(path).unwrap_or_else(|error| panic!("cannot read {}: {error}", path.display()))
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}
