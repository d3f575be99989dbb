//! Prepares a node's log for a snapshot that no leader has sent. The node's own state is such a
//! snapshot if the log has lost its end, and with it perhaps a truncation.
//!
//! The snapshot ends with a committed entry, which is not before the log's beginning.
//!
//! | the log | |
//! |---|---|
//! | has that entry | it stays as it is, and Raft applies the later ones |
//! | ends before it | Raft purges it at its start, since the snapshot covers it |
//! | contradicts it | those entries can never be committed, and are truncated, as by a leader |
//!
//! Nothing is purged here: until the snapshot is the state, the log may have the only other copy of
//! a committed entry.

use std::io;

use balsa_engine::marks::Mark;
use balsa_protocol::ids::NodeId;
use openraft::storage::RaftLogStorage;

use crate::log_store::LogStore;
use crate::offline::vote;
use crate::raft::codec::ToPb;
use crate::raft::types::LogId;

/// Lets Raft start with `log` and a state that ends with `last`. The log stays valid for any other
/// snapshot.
pub async fn prepare(log: &mut LogStore, node: NodeId, last: LogId) -> io::Result<()> {
    let (handle, term) = (log.handle(), last.pb().term);
    // Otherwise the node could follow an earlier leader, which lacks the snapshot's entries.
    if handle.vote().is_none_or(|own| own.pb().term < term) {
        log.save_vote(&vote(term, node)).await?;
    }
    let purged = log.get_log_state().await?.last_purged_log_id;
    if [purged, handle.log_id(last.index)].contains(&Some(last)) {
        let committed = handle.committed().map_or(0, |id| id.index).max(last.index);
        if handle.range().end > committed + 1 {
            Mark::UncommittedEntriesKept.note();
        }
        return Ok(());
    }
    let range = handle.range();
    if range.contains(&last.index) {
        Mark::EntryContradicted.note();
    }
    let before = (range.start..range.end.min(last.index)).rev();
    let kept = before.filter_map(|index| handle.log_id(index)).find(|id| *id < last).or(purged);
    if kept < handle.committed() || kept > Some(last) {
        let why = format!("the snapshot ends with entry {last}, which contradicts committed ones");
        return Err(io::Error::other(why));
    }
    log.truncate_after(kept).await
}

#[cfg(test)]
mod tests {
    use balsa_engine::state_machine::{self, StateMachine};
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use openraft::storage::{IOFlushed, StorageHelper};
    use openraft::type_config::TypeConfigExt;

    use super::*;
    use crate::fatal::Fatal;
    use crate::log_store::Options;
    use crate::raft::apply::Applier;
    use crate::raft::codec::log_id;
    use crate::raft::types::{Entry, Membership, TypeConfig, Vote};
    use balsa_telemetry::traces::Traces;

    const OWN: NodeId = NodeId(1);

    /// A vote for another node, in the term of the log's last entries.
    fn voted() -> Vote {
        vote(4, NodeId(2))
    }

    /// Starts openraft with a snapshot that ends with `last`. Before that, the log had entry 1
    /// purged, 2 committed, 3 of term 2, and 4 and 5 of term 4. Returns the last entry after
    /// `prepare` and after the start, and the vote.
    async fn started(last: LogId) -> io::Result<(LogId, LogId, Vote)> {
        let dir = tempfile::tempdir().unwrap();
        let options = || Options { segment_bytes: 64 * 1024, ..Options::default() };
        let open = || LogStore::open(&dir.path().join("log"), options()).unwrap();
        let (mut log, (sender, done)) = (open(), TypeConfig::oneshot());
        let entry = |(index, term)| Entry::new(log_id(term, index), EntryPayload::Blank);
        log.save_vote(&voted()).await?;
        log.append((0..).zip([1, 1, 2, 2, 4, 4]).map(entry), IOFlushed::signal(sender)).await?;
        done.await.unwrap()?;
        log.purge(log_id(1, 1)).await?;
        log.save_committed(Some(log_id(2, 2))).await?;
        prepare(&mut log, OWN, last).await?;
        drop(log);

        let mut log = open();
        let (handle, prepared) = (log.handle(), log.handle().flushed().unwrap());
        let options = state_machine::Options::new(dir.path());
        let mut machine = StateMachine::open(balsa_engine::testing::engine(), options).unwrap();
        machine.begin_anew(last.pb(), Membership::default().pb()).unwrap();
        machine.checkpoint(&mut |_| Ok(())).unwrap();
        let mut applier = Applier::start(machine, handle.clone(), Traces::off(), Fatal::default());
        StorageHelper::new(&mut log, &mut applier).with_id(OWN).get_initial_state().await.unwrap();
        Ok((prepared, log.get_log_state().await?.last_log_id.unwrap(), handle.vote().unwrap()))
    }

    #[tokio::test]
    async fn a_log_that_has_the_snapshots_last_entry_stays_as_it_is() {
        for last in [log_id(1, 1), log_id(2, 3), log_id(4, 5)] {
            assert_eq!(started(last).await.unwrap(), (log_id(4, 5), log_id(4, 5), voted()));
        }
    }

    #[tokio::test]
    async fn a_log_that_ends_earlier_is_kept_until_the_snapshot_is_the_state() {
        let (same_term, later) = (log_id(4, 9), log_id(6, 9));
        assert_eq!(started(same_term).await.unwrap(), (log_id(4, 5), same_term, voted()));
        assert_eq!(started(later).await.unwrap(), (log_id(4, 5), later, vote(6, OWN)));
    }

    #[tokio::test]
    async fn entries_that_contradict_the_snapshot_are_truncated() {
        for (last, kept) in [
            (log_id(5, 5), log_id(4, 4)),
            (log_id(5, 3), log_id(2, 2)),
            // An entry of an earlier term, which a later leader has committed.
            (log_id(3, 5), log_id(2, 3)),
            (log_id(3, 9), log_id(2, 3)),
        ] {
            let (prepared, started, _) = started(last).await.unwrap();
            assert_eq!((prepared, started), (kept, last));
        }
    }

    #[tokio::test]
    async fn a_committed_entry_is_never_truncated() {
        for last in [log_id(3, 2), log_id(1, 9), log_id(2, 1)] {
            let error = started(last).await.unwrap_err().to_string();
            assert!(error.ends_with("contradicts committed ones"), "{error}");
        }
    }
}
