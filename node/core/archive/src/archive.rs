//! An archive: backups, and the committed log between them, in files that never change.
//!
//! ```text
//! DIR/TIME-CLUSTER/            a history: one log without a gap. The newest one grows
//!     INDEX-TIME.backup        the state after that entry
//!     FIRST-LAST-TIME.log      those entries
//! DIR/CLUSTER.unshared         another place may have later entries of that cluster
//! ```
//!
//! The names say what a point needs, so there is no index to rewrite. Each file is compared with
//! its name when it is read. Files with other names are ignored, and never deleted.

use std::fs;

use crate::error::file_error;
use crate::fork::without_drills;
use crate::head::Head;
use crate::seal::Keys;
use crate::store::{Kind, OnOutage, Place, Store, block_on};
use crate::{Backup, Error, Folder, History, Input, Lock, Name, Point};

#[derive(Debug)]
pub struct Archive {
    /// As the operator has named it.
    place: String,
    pub(crate) store: Store,
    pub(crate) keys: Keys,
    pub(crate) prefetches: bool,
    /// Oldest first.
    pub histories: Vec<History>,
    _reading: Option<Lock>,
}

impl Archive {
    /// Whether a place has files below it, rather than being one.
    pub fn is_at(place: &Place, on_outage: OnOutage) -> Result<bool, Error> {
        if let Some(path) = place.path() {
            return Ok(path.is_dir());
        }
        if place.split().is_none() {
            return Ok(true);
        }
        match Store::open_to_read(place, on_outage)?.blocking().list("") {
            Ok(found) => Ok(!found.files.is_empty() || !found.folders.is_empty()),
            // One backup needs no right to list.
            Err(error) if matches!(error.kind, Kind::Denied) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Lists an archive, or the folder of one history. A directory is not pruned while this lives.
    pub fn open(place: &Place, keys: Keys, on_outage: OnOutage) -> Result<Self, Error> {
        let real = match place.path() {
            Some(dir) => Place::Directory(fs::canonicalize(dir).map_err(file_error("open", dir))?),
            None => place.clone(),
        };
        let one = real.split().and_then(|(top, name)| Some((top, Folder::parse(&name)?)));
        let (top, folder) = one.unzip();
        let store = Store::open_to_read(top.as_ref().unwrap_or(place), on_outage)?;
        let _reading = store.place().path().and_then(Lock::shared);
        let histories = match folder {
            _ if real.path().is_some_and(|path| !path.is_dir()) => Vec::new(),
            Some(folder) => vec![history(&store, folder)?],
            None => histories(&store)?,
        };
        let (place, prefetches) = (place.to_string(), place.path().is_none());
        let archive = Self { place, store, keys, prefetches, histories, _reading };
        match archive.histories.is_empty() {
            true => Err(archive.refuse("it is not an archive: it has no folder of a history")),
            false => Ok(archive),
        }
    }

    /// The histories in a store, if any. It takes no lock, and starts no thread.
    pub fn of(store: Store, keys: Keys) -> Result<Self, Error> {
        let (place, histories) = (store.to_string(), histories(&store)?);
        Ok(Self { place, store, keys, prefetches: false, histories, _reading: None })
    }

    pub fn open_backup(&self, history: &History, name: &Name) -> Result<Backup, Error> {
        let input = Input::stored(&self.store, &history.folder.key_of(name), &self.keys)?;
        let backup = Backup::open(input)?;
        history.expect_cluster(name, &backup.header.cluster_id)?;
        Ok(backup)
    }

    /// Whether the cluster of `history` required TLS between its nodes when the history ended. If
    /// no head says so, the backup from which `until` is restored answers.
    pub fn requires_peer_tls(
        &self,
        history: &History,
        until: Option<Point>,
    ) -> Result<bool, Error> {
        if let Some(said) = history.head.as_ref().and_then(|head| head.requires_peer_tls) {
            return Ok(said);
        }
        let Some(backup) = history.backup_before(until) else { return Ok(false) };
        Ok(self.open_backup(history, backup)?.header.requires_peer_tls)
    }

    /// An error that also says what the archive has.
    pub fn refuse(&self, why: &str) -> Error {
        let has: String = self.histories.iter().map(|history| format!("\n  {history}")).collect();
        let colon = if has.is_empty() { "" } else { ". It has:" };
        Error::Unusable { place: self.place.clone(), why: format!("{why}{colon}{has}") }
    }
}

fn histories(store: &Store) -> Result<Vec<History>, Error> {
    let names = store.blocking().list("")?.folders;
    let folders = names.iter().filter_map(|it| Folder::parse(it));
    folders.map(|it| history(store, it)).collect::<Result<_, _>>().map(without_drills)
}

fn history(store: &Store, folder: Folder) -> Result<History, Error> {
    // First, so that the listing has all files that it tells of.
    let head = block_on(Head::read(store, &folder))?;
    let found = store.blocking().list(&folder.to_string())?;
    let place = store.show(&folder.to_string());
    let mut history = History::new(place, folder, found.folders);
    let is_copy = !found.files.iter().any(|file| file.name == ".head");
    history.head = head;
    history.add(found.files);
    let mut history = history.sorted();
    // A copy without hidden files can still have `.heads`, from a later moment than its log.
    if is_copy && history.lost_end().is_some() {
        history.head = None;
    }
    Ok(history)
}
