//! Archives that have fallen into parts, because the nodes do not all write to the same place.
//!
//! Each part looks complete, and the node beside it may be dead by the time another leader goes on
//! elsewhere. So a node marks its part as soon as any node misses the leader's files. Only the
//! writer removes a mark, since its part has the newest state.

use std::thread;
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use crate::choice::UNARCHIVED_MS;
use crate::head::Head;
use crate::store::{self, Kind, Store, block_on};
use crate::{Archive, Error, History};

/// Longer than a [`Witness`](crate::follow::Witness) waits before it misses a file.
const CALM: Duration = Duration::from_secs(120);
/// Between two looks for a new head.
const POLL: Duration = Duration::from_millis(250);
/// For the operator who finds the file. Only its name is read.
const TEXT: &str = "Not all nodes of this cluster see this archive, so another place may have \
                    later commands.\nSee docs/operating/backups.md#a-shared-directory\n";

/// What a node knows about the places to which its cluster archives.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sharing {
    /// Some node misses the leader's files.
    Split,
    /// This node writes, and all others answer and miss nothing.
    Whole,
    Unknown,
}

/// Sets and removes the mark of one cluster in one node's archive.
#[derive(Debug)]
pub struct Marker {
    store: Store,
    key: String,
    /// What is known, and since when.
    known: Option<(Sharing, Instant)>,
    /// Whether the store agrees with that.
    is_stored: bool,
}

impl Marker {
    pub fn new(store: Store, cluster_id: &str) -> Self {
        Self { store, key: key(cluster_id), known: None, is_stored: false }
    }

    /// Takes what is known `now`. After an error, the next call tries again.
    pub async fn update(&mut self, sharing: Sharing, now: Instant) -> Result<(), store::Error> {
        if self.known.take_if(|(known, _)| *known != sharing).is_some() {
            self.is_stored = false;
        }
        let (_, since) = *self.known.get_or_insert((sharing, now));

        match sharing {
            _ if self.is_stored => {}
            Sharing::Split => self.store.put(&self.key, Bytes::from(TEXT)).await?,
            Sharing::Whole if now > since + CALM => {
                // A bucket with versioning would record the deletion of a missing file too.
                if exists(&self.store, &self.key).await? {
                    self.store.delete(&self.key).await?;
                }
            }
            Sharing::Whole | Sharing::Unknown => return Ok(()),
        }
        self.is_stored = true;
        Ok(())
    }
}

impl Archive {
    /// Why another place may have later commands than `history`, if that is so.
    pub(crate) fn doubt_of_end(&self, history: &History) -> Result<Option<Error>, Error> {
        let key = key(&history.folder.cluster_id);
        if !block_on(exists(&self.store, &key))? {
            return Ok(None);
        }

        let (mark, last) = (self.store.show(&key), history.end().map_or(0, |end| end.last));
        Ok(Some(self.refuse(&format!(
            "not all nodes of its cluster have shared it, so another node's archive may have later \
             commands. If none reaches further, restore with `--until {last}`, or delete {mark}"
        ))))
    }

    /// Whether a writer extends `history`. It waits as long as a writer may take for that.
    pub(crate) fn grows(&self, history: &History) -> Result<bool, Error> {
        let Some(listed) = &history.head else { return Ok(false) };
        let deadline = Instant::now() + Duration::from_millis(UNARCHIVED_MS);
        while Instant::now() < deadline {
            let head = block_on(Head::read(&self.store, &history.folder))?;
            if head.is_some_and(|head| head.idle_index > listed.idle_index) {
                return Ok(true);
            }
            thread::sleep(POLL);
        }
        Ok(false)
    }
}

fn key(cluster_id: &str) -> String {
    format!("{cluster_id}.unshared")
}

async fn exists(store: &Store, key: &str) -> Result<bool, store::Error> {
    match store.size(key).await {
        Ok(_) => Ok(true),
        // Credentials may reach only the folder of one history.
        Err(error) if matches!(error.kind, Kind::Missing | Kind::Denied) => Ok(false),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::Sharing::{Split, Unknown, Whole};
    use super::*;
    use crate::store::Memory;

    #[tokio::test]
    async fn a_mark_is_set_at_once_and_removed_after_two_minutes_without_a_doubt() {
        let (memory, begun) = (Memory::default(), Instant::now());
        let mut marker = Marker::new(memory.store(), "a");
        for (seconds, sharing, is_marked) in [
            (0, Unknown, false),
            (1, Split, true),
            (2, Unknown, true),
            (200, Unknown, true),
            (201, Whole, true),
            (300, Unknown, true),
            (301, Whole, true),
            (421, Whole, true),
            (422, Whole, false),
            (423, Split, true),
        ] {
            marker.update(sharing, begun + Duration::from_secs(seconds)).await.unwrap();
            assert_eq!(memory.files().contains_key("a.unshared"), is_marked, "after {seconds} s");
        }
    }
}
