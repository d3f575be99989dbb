//! Restoring a backup: it becomes the data directory of the only voter of a new cluster.
//!
//! The files are created in `restore.tmp/` below the directory, checked and synced. Then they are
//! moved to their places, `node.meta` last. No node starts without it ([`crate::meta`]), so a crash
//! leaves nothing or everything. The next restore removes the files of an unfinished one.
//!
//! The state is that of the backup, except for the membership. The log begins at an unused index
//! (see [`super`]), in the term of the backup's last entry.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use balsa_engine::state_machine::{Options, StateMachine};
use balsa_engine::wasm::Engine;
use balsa_protocol::ids::{ClusterId, NodeId};

use super::{CACHE_BYTES, Error, begin_cluster};
use crate::log_store::{self, LogStore};
use crate::meta::{self, Meta, RESTORING, TLS_MODES, io_error, sync_dir};
use crate::raft::types::Member;

/// Files that an empty directory may have: this process's lock, and one of the file system.
const IGNORED: [&str; 2] = ["lock", "lost+found"];
/// Files of an unfinished restore.
const UNFINISHED: [&str; 4] = [RESTORING, "log", "state", TLS_MODES];
/// Files of a node that has only waited for a cluster. The identity is last, since it shows that.
const OF_A_BLANK_NODE: [&str; 15] = [
    "log",
    "state",
    "tmp",
    "compiled",
    "ballast.bin",
    "balsa.sock",
    "origin",
    "members",
    "addresses",
    "accepted-guards",
    "issuer-keys",
    TLS_MODES,
    meta::HOME,
    meta::BEGIN_ANEW,
    meta::FILE,
];

/// The size of the first file of the log, which is filled with zeros. One of the usual size would
/// take as long as some hundred thousand rows. The node creates the next file in the background.
const FIRST_SEGMENT_BYTES: u64 = 4 * 1024 * 1024;

/// The cache if no command runs. It only has to hold the pages between two writes of a load, and
/// fresh memory is slow.
const LOAD_CACHE_BYTES: usize = 20 * 1024 * 1024;

/// A restore in progress. If it is dropped, its files are removed.
#[derive(Debug)]
pub struct Draft {
    dir: PathBuf,
    draft: PathBuf,
    machine: StateMachine,
    _lock: File,
}

/// A finished restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restored {
    /// The new cluster.
    pub cluster_id: ClusterId,
    /// The new node.
    pub node_id: NodeId,
    /// Index of the last entry in the backup.
    pub index: u64,
    /// Entries of the new log have higher indexes.
    pub log_begins_after: u64,
}

impl Draft {
    /// Begins a restore into `dir`, which must have no data, or not exist.
    pub fn begin(dir: &Path, engine: Engine) -> Result<Self, Error> {
        fs::create_dir_all(dir).map_err(io_error("create", dir))?;
        let lock = meta::lock(dir)?;
        meta::sync_parents(dir)?;
        if meta::is_blank(dir) {
            remove_blank_node(dir)?;
        }
        clear(dir)?;
        let draft = dir.join(RESTORING);
        fs::create_dir(&draft).map_err(io_error("create", &draft))?;
        sync_dir(dir)?;
        let cache_bytes = if engine.only_checks() { LOAD_CACHE_BYTES } else { CACHE_BYTES };
        let machine = StateMachine::open(engine, Options { cache_bytes, ..Options::new(&draft) })?;
        Ok(Self { dir: dir.into(), draft, machine, _lock: lock })
    }

    /// The state, into which the caller installs the backup.
    pub fn machine(&mut self) -> &mut StateMachine {
        &mut self.machine
    }

    /// Gives the node this text as its file [`TLS_MODES`].
    pub fn set_tls_modes(&self, text: &str) -> Result<(), Error> {
        Ok(meta::replace(&self.draft, TLS_MODES, text)?)
    }

    /// Makes `member` the only node of the new cluster.
    pub fn finish(mut self, member: Member) -> Result<Restored, Error> {
        let (cluster_id, mut meta) = (ClusterId::random(), Meta::new(&self.draft, &member.name));
        let last = self.machine.last_applied();
        let index = last.expect("a snapshot has a last entry").index;
        let options = log_store::Options {
            segment_bytes: FIRST_SEGMENT_BYTES,
            ..log_store::Options::default()
        };
        let mut log = LogStore::open(&self.draft.join("log"), options)?;
        let log_begins_after = begin_cluster(
            &mut self.machine,
            &mut log,
            last.map_or(0, |last| last.term),
            meta.node_id,
            member,
        )?;
        drop(log);
        meta.adopt(cluster_id)?;
        self.take_place()?;
        Ok(Restored { cluster_id, node_id: meta.node_id, index, log_begins_after })
    }

    fn take_place(&self) -> Result<(), Error> {
        for name in ["log", "state"] {
            self.put(name)?;
        }
        if self.draft.join(TLS_MODES).exists() {
            self.put(TLS_MODES)?;
        }
        sync_dir(&self.dir)?;
        self.put(meta::FILE)?;
        Ok(sync_dir(&self.dir)?)
    }

    fn put(&self, name: &str) -> Result<(), Error> {
        let target = self.dir.join(name);
        Ok(fs::rename(self.draft.join(name), &target).map_err(io_error("move in", &target))?)
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        // If this fails, the next restore or the start of the node removes the files.
        let is_node = self.dir.join(meta::FILE).exists();
        if is_node {
            let _ = fs::remove_dir_all(&self.draft);
        } else {
            let _ = clear(&self.dir);
        }
    }
}

/// Nodes that have lost their volumes have usually started again before anyone can restore.
fn remove_blank_node(dir: &Path) -> Result<(), Error> {
    for name in OF_A_BLANK_NODE {
        for path in [dir.join(format!("{name}.new")), dir.join(name)] {
            let Ok(found) = fs::symlink_metadata(&path) else { continue };
            let remove = if found.is_dir() { fs::remove_dir_all } else { fs::remove_file };
            remove(&path).map_err(io_error("remove", &path))?;
        }
        sync_dir(dir)?;
    }
    Ok(())
}

/// Removes the files of an unfinished restore. An error if there are others.
fn clear(dir: &Path) -> Result<(), Error> {
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(io_error("list", dir))? {
        let name = entry.map_err(io_error("list", dir))?.file_name().to_string_lossy().into_owned();
        names.push(name);
    }
    names.retain(|name| !IGNORED.contains(&name.as_str()));
    names.sort();
    let unfinished = names.iter().any(|name| name == RESTORING);
    let other = names.iter().find(|name| !(unfinished && UNFINISHED.contains(&name.as_str())));
    if let Some(found) = other {
        return Err(Error::NotEmpty { dir: dir.into(), found: found.clone() });
    }
    // `restore.tmp` is removed last, since it marks the restore as unfinished.
    for name in UNFINISHED.iter().rev().filter(|name| names.iter().any(|there| there == *name)) {
        let path = dir.join(name);
        let remove = if *name == TLS_MODES { fs::remove_file } else { fs::remove_dir_all };
        remove(&path).map_err(io_error("remove", &path))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restore_that_fails_in_its_last_step_leaves_no_files() {
        let dir = tempfile::tempdir().unwrap();
        let draft = Draft::begin(dir.path(), balsa_engine::testing::engine()).unwrap();
        fs::create_dir(draft.draft.join("log")).unwrap();
        draft.put("log").unwrap();
        draft.set_tls_modes("{}").unwrap();
        draft.put(TLS_MODES).unwrap();
        fs::create_dir_all(dir.path().join("state/in the way")).unwrap();
        assert!(draft.put("state").is_err());
        drop(draft);
        let left: Vec<_> =
            fs::read_dir(dir.path()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
        assert_eq!(left, ["lock"]);
    }

    #[test]
    fn a_node_gives_way_to_a_restore_only_if_it_has_never_found_a_cluster() {
        let begins = |cluster: Option<ClusterId>| {
            let dir = tempfile::tempdir().unwrap();
            let mut meta = Meta::open(dir.path(), "balsa-0").unwrap();
            cluster.into_iter().for_each(|id| meta.adopt(id).unwrap());
            drop(meta);
            fs::create_dir(dir.path().join("log")).unwrap();

            let is_begun = Draft::begin(dir.path(), balsa_engine::testing::engine()).is_ok();
            (is_begun, dir.path().join("log").exists())
        };
        assert_eq!(begins(None), (true, false));
        assert_eq!(begins(Some(ClusterId::random())), (false, true));
    }

    #[test]
    fn only_files_of_an_unfinished_restore_are_removed() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("log")).unwrap();
        assert!(
            matches!(clear(dir.path()), Err(Error::NotEmpty { .. })),
            "a log without a restore"
        );
        fs::create_dir(dir.path().join(RESTORING)).unwrap();
        fs::write(dir.path().join(meta::FILE), "").unwrap();
        assert!(matches!(clear(dir.path()), Err(Error::NotEmpty { .. })), "it is finished");
        fs::remove_file(dir.path().join(meta::FILE)).unwrap();
        clear(dir.path()).unwrap();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
