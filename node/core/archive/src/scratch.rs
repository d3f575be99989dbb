//! Copies of a state, for audits, dry runs and exports.

use std::env::temp_dir;
use std::sync::Arc;

use balsa_engine::guest_log::GuestLog;
use balsa_engine::state_machine::{Options, StateMachine};
use balsa_engine::storage::UnnamedFiles;
use balsa_engine::wasm::Engine;

use crate::Error;

/// Memory for the database's pages.
const CACHE_BYTES: usize = 64 * 1024 * 1024;
const SMALL_CACHE_BYTES: usize = 4 * 1024 * 1024;

/// A state in temporary files without a name.
#[derive(Debug)]
pub struct Scratch {
    pub machine: StateMachine,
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
        let options = Options {
            cache_bytes,
            disk: Arc::new(UnnamedFiles::new(temp_dir())),
            guest_log: Arc::new(GuestLog::new("dry-run")),
            ..Options::new(temp_dir())
        };
        let machine = StateMachine::open(engine, options).map_err(|fault| Error::Unusable {
            place: temp_dir().display().to_string(),
            why: format!("it takes no copy of the state, so set TMPDIR: {fault}"),
        })?;
        Ok(Self { machine })
    }
}
