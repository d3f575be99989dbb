//! Skipping a log entry that crashes every node that applies it.
//!
//! The entry is skipped on each stopped node, by its index and hash, which are stored in
//! `node.meta`. From then on the log reads as if it had a `Skip` instead ([`Skipped`]), also for
//! nodes that join later.
//!
//! At the same time, the cluster id changes to a value derived from the old one and the hash. So
//! nodes that skip the same entries communicate with each other, but not with nodes that do not,
//! since their states would differ.

use balsa_engine::wasm::Engine;
use balsa_protocol::ids::ClusterId;

use super::{Error, Stopped};
use crate::log_store::Skipped;
use crate::raft::types::Entry;

impl Stopped {
    /// The entry at `index`.
    pub fn entry(&self, index: u64) -> Result<Entry, Error> {
        let log = self.log.handle();
        let last = log.range().end.saturating_sub(1);
        log.read(index..index + 1)?.pop().ok_or(Error::NoEntry { index, last })
    }

    /// Skips an entry of this log, and returns the new cluster id.
    pub fn skip(mut self, skipped: Skipped) -> Result<ClusterId, Error> {
        let index = skipped.index;
        if let Some(why) = self.retired() {
            return Err(Error::Retired(why.to_owned()));
        }
        if self.meta.skipped.iter().any(|known| known.index == index) {
            return Err(Error::AlreadySkipped(index));
        }
        if self.applied.is_some_and(|applied| applied.index >= index) {
            return Err(Error::AlreadyApplied(index));
        }
        // The hash must be checked, since skipping an entry cannot be undone.
        if Skipped::new(&self.entry(index)?) != Some(skipped) {
            return Err(Error::AnotherEntry(index));
        }
        Ok(self.meta.skip(skipped, self.cluster_id)?)
    }

    /// Applies the entries of the log one by one, without changing the state on disk. Calls
    /// `before` for each entry first. Needs a thread that can run modules.
    pub fn try_entries(&self, engine: Engine, before: &mut dyn FnMut(&Entry)) -> Result<(), Error> {
        self.apply_log(engine, 1, before).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use openraft::storage::{IOFlushed, RaftLogStorage};
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use crate::log_store::{LogStore, Options};
    use crate::meta::Meta;
    use crate::raft::codec::log_id;
    use crate::raft::types::{Command, TypeConfig};

    fn entry(index: u64) -> Entry {
        Entry::new(log_id(1, index), EntryPayload::Normal(Command::encoded(vec![7])))
    }

    #[test]
    fn only_an_entry_of_the_log_with_the_right_hash_can_be_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let old = ClusterId([7; 16]);
        Meta::open(dir.path(), "balsa-0").unwrap().adopt(old).unwrap();
        let append = |entries: Vec<Entry>| {
            let options = Options { segment_bytes: 64 * 1024, ..Options::default() };
            let mut log = LogStore::open(&dir.path().join("log"), options).unwrap();
            let (sender, done) = TypeConfig::oneshot();
            let appended = async {
                log.append(entries, IOFlushed::signal(sender)).await.unwrap();
                done.await.unwrap().unwrap();
            };
            super::super::block_on(appended);
        };
        append((0..3).map(entry).collect());
        let skip = |skipped| Stopped::open(dir.path(), "balsa-0").unwrap().skip(skipped);
        let right = Skipped::new(&entry(3)).unwrap();
        let wrong = Skipped { hash: balsa_protocol::ids::EntryHash([0; 32]), ..right };
        for behind in [right, wrong] {
            assert!(matches!(skip(behind), Err(Error::NoEntry { index: 3, last: 2 })));
        }
        append(vec![entry(3)]);
        assert!(matches!(skip(wrong), Err(Error::AnotherEntry(3))));
        assert_ne!(skip(right).unwrap(), old);
        assert!(matches!(skip(right), Err(Error::AlreadySkipped(3))));
    }
}
