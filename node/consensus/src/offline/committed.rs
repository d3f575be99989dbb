//! The committed state of a stopped node, for a backup.
//!
//! Opening a data directory changes it: an older format is converted, and the end of the log is
//! written again. This one may be the last of its cluster, so a copy is opened instead.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::path::Path;

use balsa_engine::state_machine::{Options, StateMachine};
use balsa_engine::wasm::Engine;
use balsa_protocol::ids::ClusterId;

use super::{CACHE_BYTES, Error, Stopped};
use crate::log_store::Lost;
use crate::meta::{self, io_error};
use crate::raft::codec::ToPb;

/// What a stopped node knows to be committed.
#[derive(Debug)]
pub struct Committed {
    /// Its cluster.
    pub cluster_id: ClusterId,
    /// The state.
    pub machine: StateMachine,
    /// Later entries of its log, which may not be committed.
    pub left_out: u64,
    /// Entries that its disk has lost.
    pub lost: Option<Lost>,
}

impl Committed {
    /// Copies the data directory `dir` into the empty directory `copy`, and applies the log there.
    /// Needs a thread that can run modules.
    pub fn read(dir: &Path, copy: &Path, engine: Engine) -> Result<Self, Error> {
        let lock = File::open(dir.join("lock"));
        if let Ok(Err(TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
            return Err(meta::Error::InUse(dir.into()).into());
        }
        if !meta::has_cluster(dir) {
            return Err(Error::NoCluster(dir.into()));
        }
        for name in [meta::FILE, "fenced", "log", "state"] {
            copy_all(&dir.join(name), &copy.join(name))?;
        }
        drop(lock);
        let node = Stopped::open(copy, "copy")?;
        let options = Options { cache_bytes: CACHE_BYTES, ..Options::new(copy) };
        let (mut machine, log) = (StateMachine::open(engine, options)?, node.log.handle());
        let end = log.committed().map_or(0, |id| id.index + 1);
        loop {
            let next = machine.last_applied().map_or(0, |id| id.index + 1);
            if next >= end {
                let left_out = log.range().end.saturating_sub(next);
                return Ok(Self {
                    cluster_id: node.cluster_id,
                    machine,
                    left_out,
                    lost: node.lost(),
                });
            }
            let entries: Vec<_> = log.read(next..end)?.iter().map(ToPb::pb).collect();
            if machine.apply(&entries, &mut |_, _| ())? == 0 {
                return Err(Error::Missing(next));
            }
            machine.checkpoint_if_due()?;
        }
    }
}

/// Copies a file or a directory, if it exists. The copy can be written even if it cannot.
fn copy_all(from: &Path, to: &Path) -> Result<(), meta::Error> {
    if from.is_dir() {
        fs::create_dir(to).map_err(io_error("create", to))?;
        return fs::read_dir(from).map_err(io_error("list", from))?.try_for_each(|entry| {
            let name = entry.map_err(io_error("list", from))?.file_name();
            copy_all(&from.join(&name), &to.join(&name))
        });
    }
    match File::open(from) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        file => file
            .and_then(|mut file| io::copy(&mut file, &mut File::create(to)?).map(drop))
            .map_err(io_error("copy", from)),
    }
}
