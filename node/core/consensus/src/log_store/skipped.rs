//! Entries that an operator has skipped, because they crash every node that applies them.
//!
//! The operator skips the entry on each stopped node ([`crate::offline::skip`]). From then on, the
//! log reads as if its leader had proposed a `Skip` instead. The node applies the `Skip` and
//! replicates it to others. The entry on disk does not change.

use balsa_engine::state_machine::skip_command;
use balsa_protocol::ids::EntryHash;
use openraft::EntryPayload;
use serde::{Deserialize, Serialize};

use crate::raft::types::{Command, Entry};

/// A decision to skip one entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Skipped {
    /// Its index.
    pub index: u64,
    /// Hash of its term, index and command.
    pub hash: EntryHash,
}

impl Skipped {
    /// The decision to skip `entry`; `None` if it is not a command.
    pub fn new(entry: &Entry) -> Option<Self> {
        let EntryPayload::Normal(command) = &entry.payload else { return None };
        let (term, index) = (entry.log_id.committed_leader_id().term, entry.log_id.index);
        let mut hasher = blake3::Hasher::new();
        hasher
            .update(b"balsa.skip.1")
            .update(&term.to_le_bytes())
            .update(&index.to_le_bytes())
            .update(&command.bytes);
        Some(Self { index, hash: EntryHash(*hasher.finalize().as_bytes()) })
    }

    /// Replaces the skipped entry in `entries`, which are consecutive.
    pub(super) fn replace_in(&self, entries: &mut [Entry]) {
        let at = entries.first().and_then(|first| self.index.checked_sub(first.log_id.index));
        let entry = at.and_then(|at| entries.get_mut(usize::try_from(at).ok()?));
        if let Some(entry) = entry.filter(|entry| Self::new(entry) == Some(*self))
            && let EntryPayload::Normal(command) = &mut entry.payload
        {
            *command = Command::new(&skip_command(command.bytes.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use balsa_protocol::command as pb;
    use balsa_protocol::command::command::Kind;
    use openraft::entry::RaftEntry;

    use super::*;
    use crate::raft::codec::log_id;

    fn entry(term: u64, index: u64) -> Entry {
        Entry::new(log_id(term, index), EntryPayload::Normal(Command::encoded(vec![1])))
    }

    #[test]
    fn only_the_entry_with_the_same_hash_is_replaced() {
        let skipped = Skipped::new(&entry(3, 7)).unwrap();
        let replaced = |first: u64, term: u64| {
            let before: Vec<_> = (first..first + 4).map(|index| entry(term, index)).collect();
            let mut after = before.clone();
            skipped.replace_in(&mut after);
            let changed = before.iter().zip(&after).filter(|(before, after)| before != after);
            changed.map(|(_, after)| after.clone()).collect::<Vec<_>>()
        };
        let [found] = &replaced(5, 3)[..] else { panic!("one is replaced") };
        assert_eq!(found.log_id, log_id(3, 7));
        let EntryPayload::Normal(command) = &found.payload else { panic!("it is a command") };
        let skip = Kind::Skip(pb::Skip { command: vec![1].into() });
        assert_eq!(command.decode().unwrap().kind, Some(skip));
        assert!(replaced(5, 4).is_empty(), "another leader's entry");
        assert!(replaced(8, 3).is_empty() && replaced(1, 3).is_empty());
        skipped.replace_in(&mut []);
    }
}
