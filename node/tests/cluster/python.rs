//! A Python for tests.

use std::path::{Path, PathBuf};

use balsa_skip::skipped;

/// The Python in which `.ci/setup test` has installed `.ci/requirements.txt`. Without it, the test
/// is skipped.
pub(crate) fn python() -> Option<PathBuf> {
    let environment = Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/venv");
    if !environment.join("ready").exists() {
        skipped("Python");
        return None;
    }
    Some(environment.join("bin/python"))
}
