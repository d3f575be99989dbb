//! The file `home`, by which an archive tells this node from its copies.
//!
//! A node gets a new [`Home`] when its directory may be a copy, and when its peer address changes.
//! The latter also shows a copy that looks like its original, but runs beside it. A needless new
//! home costs at most a new timeline, whereas a copy with its original's home ruins the old one.

use std::fs;
use std::path::Path;

use balsa_archive::follow::Home;
use balsa_consensus::meta::{self, HOME};
use balsa_consensus::origin::Origin;
use balsa_consensus::start::blocking;
use serde::{Deserialize, Serialize};

use crate::config::Config;

#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    id: u64,
    is_copy: bool,
    peer_addr: String,
}

impl Record {
    /// A file that is missing or damaged says nothing.
    fn load(dir: &Path) -> Option<Self> {
        serde_json::from_slice(&fs::read(dir.join(HOME)).ok()?).ok()
    }

    /// The stored record if it still holds, or else a new one.
    fn now(dir: &Path, peer_addr: &str, is_noticed: bool) -> Self {
        match Self::load(dir) {
            Some(kept) if kept.peer_addr == peer_addr && !is_noticed => kept,
            old => Self {
                id: rand::random_range(1..=u64::MAX),
                is_copy: is_noticed || old.is_some(),
                peer_addr: peer_addr.into(),
            },
        }
    }

    fn of(config: &Config, origin: &Origin) -> Self {
        Self::now(&config.node.data_dir, &config.node.member.peer_addr, origin.may_be_copy())
    }

    fn store(&self, dir: &Path) {
        if Self::load(dir).as_ref() == Some(self) {
            return;
        }
        let text = serde_json::to_string(self).expect("text and numbers are valid JSON");
        if let Err(error) = meta::replace(dir, HOME, &text) {
            tracing::warn!("{error}; the next start may begin a new history in the archive");
            // The old file would make this node pass for its original.
            let _ = fs::remove_file(dir.join(HOME));
        }
    }

    fn home(&self) -> Home {
        Home { id: self.id, is_copy: self.is_copy }
    }
}

/// This node's home. If it is new, no archive has it yet.
pub(crate) fn find(config: &Config, origin: &Origin) -> Home {
    Record::of(config, origin).home()
}

/// The same, but durable. This must precede [`Origin::note_start`], which forgets a copy.
pub(crate) async fn settle(config: &Config, origin: &Origin) -> Home {
    let (record, dir) = (Record::of(config, origin), config.node.data_dir.clone());
    let home = record.home();
    // A node that waits archives nothing, and gets a new home when it goes on.
    if origin.waits().is_none() {
        blocking(move || record.store(&dir)).await;
    }
    home
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_home_lasts_until_its_node_is_copied_or_gets_another_address() {
        let dir = tempfile::tempdir().unwrap();
        let start = |peer_addr, is_noticed| {
            let record = Record::now(dir.path(), peer_addr, is_noticed);
            record.store(dir.path());
            record.home()
        };
        let first = start("a:1", false);
        assert!(!first.is_copy && start("a:1", false) == first);

        let mut ids = vec![first.id];
        for (peer_addr, is_noticed) in [("a:1", true), ("b:1", false), ("a:1", false)] {
            let home = start(peer_addr, is_noticed);
            assert!(home.is_copy && !ids.contains(&home.id));
            assert_eq!(start(peer_addr, false), home);
            ids.push(home.id);
        }
    }
}
