//! The committed state of a stopped node, for a backup.
//!
//! Opening a data directory changes it: an older format is converted, and the end of the log is
//! written again. This one may be the last of its cluster, so a copy is opened instead. The
//! copy has the same paths, on a disk of [`UnnamedFiles`], so no row outlives the process.

use std::fs::{self, File, TryLockError};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

use balsa_engine::state_machine::{Options, StateMachine};
use balsa_engine::storage::{Disk, UnnamedFiles};
use balsa_engine::wasm::Engine;
use balsa_protocol::ids::ClusterId;
use openraft::EntryPayload;

use super::{CACHE_BYTES, Error, Stopped};
use crate::log_store::{self, Lost, is_unreadable};
use crate::meta::{self, Meta, io_error};
use crate::raft::codec::ToPb;
use crate::raft::types::Membership;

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
    /// Damage that may hide further entries.
    pub doubts: Vec<String>,
}

impl Committed {
    /// Copies the data directory `dir` to the file system of `folder`, and applies the log to that
    /// copy. Needs a thread that can run modules.
    pub fn read(dir: &Path, folder: &Path, engine: Engine) -> Result<Self, Error> {
        let lock = File::open(dir.join("lock"));
        if let Ok(Err(TryLockError::WouldBlock)) = lock.as_ref().map(File::try_lock_shared) {
            return Err(meta::Error::InUse(dir.into()).into());
        }
        if !meta::has_cluster(dir) {
            return Err(Error::NoCluster(dir.into()));
        }

        let copy = UnnamedFiles::new(folder.into());
        let mut doubts = Vec::new();
        copy_all(&dir.join("fenced"), &copy, &mut doubts)?;
        if meta::has_log(dir) {
            copy_all(&dir.join("log"), &copy, &mut doubts)?;
        } else {
            doubts.push(format!("{} has no segment", dir.join("log").display()));
        }
        copy_all(&dir.join("state"), &copy, &mut doubts)?;

        let disk: Arc<dyn Disk> = Arc::new(copy);
        let node = open(dir, &disk, &mut doubts)?;
        drop(lock);

        let options = Options { cache_bytes: CACHE_BYTES, disk, ..Options::new(dir) };
        let (mut machine, log) = (StateMachine::open(engine, options)?, node.log.handle());
        let end = committed_end(&node)?;
        loop {
            let next = machine.last_applied().map_or(0, |id| id.index + 1);
            if next >= end {
                let left_out = log.range().end.saturating_sub(next);
                return Ok(Self {
                    cluster_id: node.cluster_id,
                    machine,
                    left_out,
                    lost: node.lost(),
                    doubts,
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

/// Opens a copy, also if its node would refuse to start without the rest of its log.
fn open(dir: &Path, copy: &Arc<dyn Disk>, doubts: &mut Vec<String>) -> Result<Stopped, Error> {
    let options =
        |is_copy| log_store::Options { is_copy, disk: Arc::clone(copy), ..<_>::default() };

    match Stopped::open_with(dir, Meta::for_copy(dir)?, options(false)) {
        Err(Error::Log(log_store::Error::Unrepaired(why))) => doubts.push(why.to_string()),
        opened => return opened,
    }
    Stopped::open_with(dir, Meta::for_copy(dir)?, options(true))
}

/// The index after the last committed entry. A sole voter is its own majority, so an entry is
/// committed, with all before it, once it is in that voter's log.
fn committed_end(node: &Stopped) -> Result<u64, Error> {
    let log = node.log.handle();
    let is_alone = |membership: &Membership| membership.voter_ids().eq([node.node_id()]);
    let [mut end, mut next] =
        [log.committed(), node.applied].map(|id| id.map_or(0, |id| id.index + 1));
    let mut decides = is_alone(node.membership.membership());
    while next < log.range().end {
        let entries = log.read(next..u64::MAX)?;
        next = entries.last().ok_or(Error::Missing(next))?.log_id.index + 1;
        for entry in entries {
            if let EntryPayload::Membership(membership) = &entry.payload {
                decides = is_alone(membership);
            }
            if decides {
                end = end.max(entry.log_id.index + 1);
            }
        }
    }
    Ok(end)
}

/// Copies a file or a directory, if it exists. The copy can be written even if it cannot.
fn copy_all(from: &Path, to: &UnnamedFiles, doubts: &mut Vec<String>) -> Result<(), meta::Error> {
    if from.is_dir() {
        return fs::read_dir(from).map_err(io_error("list", from))?.try_for_each(|entry| {
            copy_all(&entry.map_err(io_error("list", from))?.path(), to, doubts)
        });
    }
    match File::open(from) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        file => file
            .and_then(|file| copy_readable(&file, &to.create_file(from)?))
            .map(|is_whole| {
                doubts
                    .extend((!is_whole).then(|| format!("{} has unreadable pages", from.display())))
            })
            .map_err(io_error("copy", from)),
    }
}

/// Leaves zeros for pages that cannot be read. Checksums then show whether they are needed. Returns
/// whether all were read.
fn copy_readable(mut from: &File, mut to: &File) -> io::Result<bool> {
    match io::copy(&mut from, &mut to) {
        Err(error) if is_unreadable(&error) => {}
        copied => return copied.map(|_| true),
    }
    let (size, mut buffer) = (from.metadata()?.len(), [0; 4096]);
    for offset in (0..size).step_by(buffer.len()) {
        let length = buffer.len().min((size - offset) as usize);
        let page = &mut buffer[..length];
        match from.read_exact_at(page, offset) {
            Err(error) if is_unreadable(&error) => page.fill(0),
            read => read?,
        }
        to.write_all_at(page, offset)?;
    }
    Ok(false)
}
