//! Copies of a state, for audits, dry runs and exports.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;

use balsa_engine::guest_log::GuestLog;
use balsa_engine::state_machine::{Options, StateMachine};
use balsa_engine::wasm::Engine;
use tempfile::TempDir;

use crate::error::file_error;
use crate::{Error, Lock};

/// Memory for the database's pages.
const CACHE_BYTES: usize = 64 * 1024 * 1024;
const SMALL_CACHE_BYTES: usize = 4 * 1024 * 1024;
const PREFIX: &str = "balsa-state-";
/// The file that marks a copy. It is created once the directory is locked.
const MARK: &str = "temporary-copy";

/// A state in a temporary directory.
#[derive(Debug)]
pub struct Scratch {
    pub machine: StateMachine,
    /// Deleted when this is dropped.
    _directory: TempDir,
    _lock: Option<Lock>,
}

impl Scratch {
    pub fn new(engine: Engine) -> Result<Self, Error> {
        Self::with_cache(engine, CACHE_BYTES)
    }

    /// For a state that is mostly written and read in the order of its keys.
    pub fn small(engine: Engine) -> Result<Self, Error> {
        Self::with_cache(engine, SMALL_CACHE_BYTES)
    }

    fn with_cache(engine: Engine, cache_bytes: usize) -> Result<Self, Error> {
        sweep(&std::env::temp_dir());
        let private = Permissions::from_mode(0o700);
        let directory = tempfile::Builder::new().prefix(PREFIX).permissions(private).tempdir();
        let directory = directory.map_err(file_error("create", std::env::temp_dir()))?;
        let lock = Lock::shared(directory.path());
        if lock.is_some() {
            fs::write(directory.path().join(MARK), "")
                .map_err(file_error("write", directory.path()))?;
        }
        let guest_log = Arc::new(GuestLog::new("dry-run"));
        let options = Options { cache_bytes, guest_log, ..Options::new(directory.path()) };
        Ok(Self {
            machine: StateMachine::open(engine, options)?,
            _directory: directory,
            _lock: lock,
        })
    }
}

/// Deletes the copies that interrupted commands have left.
fn sweep(dir: &Path) {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    for entry in entries.filter(|it| it.file_name().to_string_lossy().starts_with(PREFIX)) {
        let path = entry.path();
        if path.join(MARK).exists() && File::open(&path).is_ok_and(|it| Lock::exclusive(it).is_ok())
        {
            let _ = fs::remove_dir_all(path);
        }
    }
}

#[cfg(test)]
mod tests {
    use balsa_engine::testing::engine;

    use super::*;

    #[test]
    fn only_abandoned_copies_are_deleted() {
        let [used, abandoned] = [(); 2].map(|()| Scratch::new(engine()).unwrap());
        let foreign = TempDir::with_prefix(PREFIX).unwrap();
        drop(abandoned._lock);
        // The sweep of another test may be deleting it.
        let is_gone = (0..100)
            .any(|_| Scratch::new(engine()).is_ok() && !abandoned._directory.path().exists());
        assert!(is_gone && used._directory.path().exists() && foreign.path().exists());
    }
}
