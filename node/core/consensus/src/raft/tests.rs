//! openraft's conformance suite for storage, with our log, state machine and apply thread.
//!
//! An adapter is needed, because the suite does three things that our state machine rejects:
//!
//! - It applies entries with gaps. The adapter fills them with blank entries.
//! - It applies entries that are not in the log, but our checkpoints wait for the log. So the state
//!   machine has a log of its own, with the entries it applies.
//! - It expects a snapshot although nothing was applied. The adapter returns an empty one.
//!
//! `applied_state` opens a copy of the files, so the suite also tests what is durable.

#![allow(clippy::unwrap_used)]

use std::io;
use std::path::Path;

use balsa_engine::state_machine::{self, Receiver, StateMachine};
use futures::{Stream, StreamExt, TryStreamExt, stream};
use openraft::entry::RaftEntry;
use openraft::storage::{
    EntryResponder, RaftLogStorageExt, RaftStateMachine, Snapshot, SnapshotMeta,
};
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::alias::{self, SnapshotMetaOf};
use openraft::{OptionalSend, RaftSnapshotBuilder, StorageError};

use super::apply::Applier;
use super::codec::{ToRaft, log_id};
use super::snapshot::SnapshotData;
use super::types::{Entry, LogId, StoredMembership, TypeConfig};
use crate::fatal::Fatal;
use crate::log_store::{LogStore, Options};
use balsa_telemetry::traces::Traces;

/// The state machine as the suite sees it.
struct Filled {
    applier: Applier,
    receiver: Receiver,
    log: LogStore,
    /// The last entry it was given.
    last: Option<LogId>,
    dir: tempfile::TempDir,
}

fn open_state(dir: &Path) -> StateMachine {
    StateMachine::open(balsa_engine::testing::engine(), state_machine::Options::new(dir)).unwrap()
}

/// Nothing is cached, so that the log is read from segments.
fn open_log(dir: &Path) -> LogStore {
    LogStore::open(dir, Options { segment_bytes: 16 * 1024, cache_bytes: 0, ..Options::default() })
        .unwrap()
}

impl Filled {
    fn open() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let log = open_log(&dir.path().join("log"));
        let state = open_state(dir.path());
        let receiver = state.receiver();
        let applier = Applier::start(state, log.handle(), Traces::off(), Fatal::default());
        Self { applier, receiver, log, last: None, dir }
    }

    /// The state as a start would find it.
    fn reopened(&self) -> StateMachine {
        let copy = tempfile::tempdir().unwrap();
        std::fs::create_dir(copy.path().join("state")).unwrap();
        for file in std::fs::read_dir(self.dir.path().join("state")).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), copy.path().join("state").join(file.file_name())).unwrap();
        }
        open_state(copy.path())
    }

    /// Blank entries between the last one and `next`, of the term of `next`.
    fn gap(&self, next: LogId) -> impl Iterator<Item = Entry> + use<> {
        let first = self.last.map_or(next.index.min(1), |last| last.index + 1);
        (first..next.index).map(move |index| Entry::new_blank(LogId::new(next.leader_id, index)))
    }

    /// A snapshot as a peer gets it: read in chunks, written into a file of its own, checked.
    fn sent(&self, snapshot: SnapshotData) -> SnapshotData {
        let SnapshotData::Outgoing { snapshot, .. } = snapshot else {
            panic!("the suite has none but ours")
        };
        let (mut reader, mut writer) = (snapshot.reader(), self.receiver.begin().unwrap());
        while let Some(chunk) = reader.next_chunk().unwrap() {
            writer.write(&chunk).unwrap();
        }
        SnapshotData::Incoming(Box::new(writer.finish().unwrap()))
    }
}

/// Of a state to which nothing was applied there is no snapshot.
type Data = Option<SnapshotData>;
type SnapshotOf = alias::SnapshotOf<TypeConfig, Data>;

/// Builds a snapshot of what the state machine then has.
struct Builder(Applier);

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Data;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf> {
        let nothing = Snapshot { meta: SnapshotMeta::default(), snapshot: None };
        Ok(self.0.snapshot().await?.map_or(nothing, optional))
    }
}

fn optional(snapshot: alias::SnapshotOf<TypeConfig, SnapshotData>) -> SnapshotOf {
    Snapshot { meta: snapshot.meta, snapshot: Some(snapshot.snapshot) }
}

impl RaftStateMachine<TypeConfig> for Filled {
    type SnapshotData = Data;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        // This makes the state durable.
        self.applier.snapshot().await?;
        let found = self.reopened();
        let membership = found.membership().clone().raft().expect("it is its own");
        Ok((found.last_applied().map(ToRaft::raft), membership))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let given: Vec<EntryResponder<TypeConfig>> = entries.try_collect().await?;
        for (entry, responder) in given {
            let filled: Vec<Entry> = self.gap(entry.log_id).chain([entry]).collect();
            self.last = filled.last().map(|entry| entry.log_id);
            self.log.blocking_append(filled.clone()).await.unwrap();
            let (last, gap) = filled.split_last().unwrap();
            let gap = gap.iter().map(|blank| Ok((blank.clone(), None)));
            self.applier
                .apply(stream::iter(gap.chain([Ok((last.clone(), responder))])).boxed())
                .await?;
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder(self.applier.get_snapshot_builder().await)
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<TypeConfig>,
        snapshot: Data,
    ) -> io::Result<()> {
        self.last = meta.last_log_id;
        let received = self.sent(snapshot.unwrap());
        self.applier.install_snapshot(meta, received).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf>> {
        Ok(self.applier.get_current_snapshot().await?.map(optional))
    }
}

/// A fresh log and a fresh state in directories that go with them.
struct Fresh;

impl StoreBuilder<TypeConfig, LogStore, Filled, tempfile::TempDir> for Fresh {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore, Filled), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let log = open_log(dir.path());
        Ok((dir, log, Filled::open()))
    }
}

/// The entries are never in the log, so a checkpoint waits until the log is closed, and then fails.
#[tokio::test]
async fn entries_do_not_wait_for_a_checkpoint_and_its_fault_ends_the_node() {
    let dir = tempfile::tempdir().unwrap();
    let (log, state) = (open_log(&dir.path().join("log")), open_state(dir.path()));
    let (reader, fatal) = (state.reader(), Fatal::default());
    let mut applier = Applier::start(state, log.handle(), Traces::off(), fatal.clone());
    for index in 1..=2 {
        let entry = Entry::new_blank(log_id(1, index));
        applier.apply(stream::iter([Ok((entry, None))])).await.unwrap();
        applier.end_period(1).await.unwrap();
    }
    assert_eq!(reader.view().index(), 2);
    drop(log);
    fatal.raised().await;
}

#[test]
fn log_and_state_machine_pass_openraft_s_conformance_suite() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(Suite::test_all(Fresh)).unwrap();
}
