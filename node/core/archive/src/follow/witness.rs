//! Looks whether a machine that does not write an archive sees what another one writes. In a
//! directory that they do not share, each would have only the times when it was the writer.

use std::time::Duration;

use tokio::time::Instant;

use crate::Folder;
use crate::head::Head;
use crate::store::{self, Store};

/// Writers that begin at once begin a history each. So the newest need not be the one that went on.
const CANDIDATES: usize = 4;
/// NFS may show a directory as it was a minute ago.
const PATIENCE: Duration = Duration::from_secs(90);

/// Compares a store with the word of its writer.
#[derive(Debug)]
pub struct Witness {
    store: Store,
    cluster_id: String,
    /// An index that the writer has archived, and since when it is not seen here.
    awaited: Option<(u64, Instant)>,
}

impl Witness {
    /// Does nothing until it [looks](Self::look).
    pub fn new(store: Store, cluster_id: String) -> Self {
        Self { store, cluster_id, awaited: None }
    }

    /// The writer says `now` that it has archived `index`. Returns why that is not so here, once no
    /// cache can explain it.
    pub async fn look(&mut self, index: u64, now: Instant) -> Option<String> {
        let (seen, why) = match self.reach().await {
            Ok(None) => return Some(format!("{} has no files of this cluster", self.store)),
            Ok(Some(seen)) => (seen, format!("{} lacks the newest files", self.store)),
            Err(error) => (0, error.to_string()),
        };
        if self.awaited.is_none_or(|(awaited, _)| seen >= awaited) {
            self.awaited = (seen < index).then_some((index, now));
        }
        // A writer that is stuck may have a backup, and no head that tells of it.
        self.awaited.filter(|(awaited, since)| index > *awaited && now > *since + PATIENCE)?;
        Some(why)
    }

    /// The last index in a head. `None`: the cluster has no history.
    async fn reach(&self) -> Result<Option<u64>, store::Error> {
        let mut folders = self.folders().await?;
        if folders.is_empty() {
            // It writes to the directory, after which no cached listing is used.
            self.store.prepare().await?;
            folders = self.folders().await?;
        }
        let mut reach = None;
        for folder in folders.iter().rev().take(CANDIDATES) {
            let head = Head::read(&self.store, folder).await?;
            reach = reach.max(Some(head.map_or(0, |head| head.idle_index)));
        }
        Ok(reach)
    }

    async fn folders(&self) -> Result<Vec<Folder>, store::Error> {
        let names = self.store.list("").await?.folders;
        let folders = names.iter().filter_map(|name| Folder::parse(name));
        Ok(folders.filter(|folder| folder.cluster_id == self.cluster_id).collect())
    }
}
