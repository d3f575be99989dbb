//! The state machine as its thread holds it: open, install a snapshot.
//!
//! An applied batch is in memory until a [checkpoint](super::checkpoint) makes it durable. A crash
//! in between loses only what the log still has.
//!
//! The caller decides when to make a checkpoint: when one is due, by time, before a snapshot, and
//! at the end. Dropping the state machine makes nothing durable, like a crash.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwap;
use balsa_protocol::ids::Digest;
use balsa_protocol::limits::STATE_CACHE_BYTES;
use balsa_protocol::raft::{LogId, Membership, StoredMembership};
use parking_lot::Mutex;
use prost::Message;

use super::budget::Budget;
use super::changes::{ChangeFeed, Changes};
use super::checkpoint::Checkpoints;
use super::digest::{Fold, Recent};
use super::effects::{EffectEvent, Outboxes};
use super::fork::Deviation;
use super::fork_file::ScratchFiles;
use super::query::Shared;
use super::scouts::Scouts;
use super::sessions::Sessions;
use super::snapshot_at::Requests;
use super::uploads::{self, Uploads};
use super::{
    Progress, Reader, Received, Receiver, Registry, Snapshot, View, alarms, gaps, rows, settings,
};
use crate::guest_log::GuestLog;
use crate::storage::keys::Key;
use crate::storage::{Database, Disk, Fence, Files, ReadView, Report, Scrubbed, Txn, Watch};
use crate::wasm::{Engine, HostFault};

/// Where the state is stored, and what gets notified.
#[derive(Clone)]
pub struct Options {
    /// Holds `state/`, `tmp/` and `fenced`.
    pub data_dir: PathBuf,
    /// Memory for redb's page cache.
    pub cache_bytes: usize,
    /// Memory for single rows that commands have read, which are found faster than in the pages.
    pub row_cache_bytes: usize,
    /// Memory for changes until a checkpoint must begin, and as much for those that it writes. The
    /// last command may exceed it by all that one command may write.
    pub checkpoint_bytes: usize,
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// Called on the state machine's thread with each published state.
    pub on_publish: Arc<dyn Fn(&View) + Send + Sync>,
    /// Gets the lines that modules log.
    pub guest_log: Arc<GuestLog>,
    /// Whether the directory has had a state, so that a missing one is damage.
    pub expects_state: bool,
    /// How fast the scrub reads the state; 0 for no scrub.
    pub scrub_bytes_per_second: u64,
    /// Called once, on any thread, when the state is found damaged, or marked as damaged at open.
    /// It must neither read the state nor wait for the state machine.
    pub on_damage: Report,
    /// Called when a thread that reads the state in the background fails for another reason.
    pub on_fault: Report,
}

/// The replicated state machine. One thread owns it.
pub struct StateMachine {
    pub(super) engine: Engine,
    pub(super) database: InDirectory<Database>,
    /// The state after the last applied entry, but for the rows, which are in `txn`.
    pub(super) view: View,
    pub(super) txn: Txn,
    pub(super) sessions: Sessions,
    pub(super) uploads: Uploads,
    /// The budget of the entry that is being applied.
    pub(super) budget: Option<Budget>,
    /// The last step of the digest, whose memory the next entry uses.
    pub(super) fold: Fold,
    /// Digests of the batch that is being applied.
    pub(super) digests: Vec<(u64, Digest)>,
    /// What the entry that is being applied has done with effects.
    pub(super) effects: Vec<EffectEvent>,
    pub(super) shared: Arc<Shared>,
    pub(super) feed: ChangeFeed,
    fence: InDirectory<Fence>,
    pub(super) checkpoints: Checkpoints,
    /// Whether a change is under way. Stays set after a fault, when only a part of it may be done.
    changing: bool,
    /// Only a fork has one, for one entry.
    pub(super) deviation: Option<Deviation>,
}

/// A part that needs the data directory. The state machine of a [`Fork`](super::Fork) lacks it: a
/// fork only applies entries, and lets nobody else reach its state machine.
pub(super) struct InDirectory<T>(Option<T>);

impl<T> Deref for InDirectory<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("a fork does not use the data directory")
    }
}

impl<T> DerefMut for InDirectory<T> {
    fn deref_mut(&mut self) -> &mut T {
        self.0.as_mut().expect("a fork does not use the data directory")
    }
}

impl Options {
    /// The real file system and the default cache, without a callback or a scrub.
    pub fn new(data_dir: impl Into<PathBuf>) -> Self {
        let Watch { expects_state, scrub_bytes_per_second, on_damage, on_fault } = Watch::default();
        Self {
            data_dir: data_dir.into(),
            cache_bytes: STATE_CACHE_BYTES as usize,
            row_cache_bytes: 1 << 20,
            checkpoint_bytes: STATE_CACHE_BYTES as usize / 4,
            disk: Arc::new(Files),
            on_publish: Arc::new(|_: &View| ()),
            guest_log: Arc::default(),
            expects_state,
            scrub_bytes_per_second,
            on_damage,
            on_fault,
        }
    }
}

impl StateMachine {
    /// Opens the state at its last checkpoint and compiles the modules in it.
    pub fn open(engine: Engine, options: Options) -> Result<Self, HostFault> {
        let fence = Fence::new(options.disk.clone(), &options.data_dir);
        let Options { expects_state, scrub_bytes_per_second, on_damage, on_fault, .. } = options;
        let watch = Watch { expects_state, scrub_bytes_per_second, on_damage, on_fault };
        let database =
            Database::open_watched(options.disk, &options.data_dir, options.cache_bytes, watch)?;
        let state = database.view()?;
        let registry = Registry::load(&engine, &state)?;
        let view = View::load(state, registry, options.guest_log)?;
        view.guest_log.skip_to(view.index());
        Ok(Self {
            database: InDirectory(Some(database)),
            txn: Txn::with_row_cache(view.state.clone(), options.row_cache_bytes),
            fence: InDirectory(Some(fence)),
            checkpoints: Checkpoints::new(options.checkpoint_bytes, view.progress.last_applied),
            ..Self::without_directory(engine, view, options.on_publish)?
        })
    }

    /// A state machine that continues after `view`, and can make nothing durable.
    pub(super) fn without_directory(
        engine: Engine,
        view: View,
        on_publish: Arc<dyn Fn(&View) + Send + Sync>,
    ) -> Result<Self, HostFault> {
        let shared = Shared {
            view: ArcSwap::from_pointee(view.clone()),
            recent: Mutex::new(Recent::default()),
            on_publish,
            requests: Requests::default(),
            scouts: Scouts::default(),
            taps: Mutex::default(),
        };
        shared.restart(&view.progress);
        Ok(Self {
            engine,
            txn: Txn::new(view.state.clone()),
            sessions: Sessions::default(),
            uploads: uploads::load(&view.state)?,
            budget: None,
            fold: Fold::default(),
            digests: Vec::new(),
            effects: Vec::new(),
            shared: Arc::new(shared),
            feed: ChangeFeed::default(),
            fence: InDirectory(None),
            checkpoints: Checkpoints::new(0, None),
            changing: false,
            deviation: None,
            database: InDirectory(None),
            view,
        })
    }

    pub(super) fn is_fork(&self) -> bool {
        self.database.0.is_none()
    }

    /// Access to what is published, for other threads.
    pub fn reader(&self) -> Reader {
        Reader { shared: self.shared.clone() }
    }

    /// The last applied entry.
    pub fn last_applied(&self) -> Option<LogId> {
        self.view.progress.last_applied
    }

    /// Memory of the changes since the last checkpoint.
    pub fn dirty_bytes(&self) -> u64 {
        self.txn.view().changed_bytes() as u64
    }

    /// The bytes of all rows, as of the last checkpoint.
    pub fn live_bytes(&self) -> u64 {
        self.database.live_bytes()
    }

    /// About how many bytes of rows the state's file has room for without growing.
    pub fn reusable_bytes(&self) -> u64 {
        self.database.reusable_bytes()
    }

    /// The counters of the scrub.
    pub fn scrubbed(&self) -> Scrubbed {
        self.database.scrubbed()
    }

    /// The last applied membership.
    pub fn membership(&self) -> &StoredMembership {
        &self.view.membership
    }

    /// How far the state has come.
    pub fn progress(&self) -> &Progress {
        &self.view.progress
    }

    /// The state of the last checkpoint; `None` if nothing was applied before it. The log may be
    /// purged up to there.
    pub fn snapshot(&self) -> Result<Option<Snapshot>, HostFault> {
        Snapshot::load(self.database.view()?)
    }

    /// What receives snapshots, on any thread.
    pub fn receiver(&self) -> Receiver {
        Receiver::new(self.engine.clone(), self.database.receiver())
    }

    /// Makes temporary files beside the state, on any thread. The next start removes what is left.
    pub fn scratch_files(&self) -> ScratchFiles {
        Arc::new(self.database.scratch())
    }

    /// Replaces the whole state by a received snapshot, durably. After a crash it is the old state
    /// or the new one. A snapshot that is behind this state is refused.
    pub fn install(&mut self, received: Received) -> Result<(), HostFault> {
        let (snapshot, applied) = (received.last_applied(), self.last_applied());
        if snapshot < applied {
            let shown = |id: Option<LogId>| id.map_or("nothing".into(), |id| format!("entry {id}"));
            return Err(HostFault(format!(
                "the snapshot ends at {}, which is behind what is applied here already ({})",
                shown(snapshot),
                shown(applied)
            )));
        }
        // It would be written to a file that is replaced.
        self.end_checkpoint(true)?;
        self.begin_change()?;
        assert!(self.checkpoints.writing.is_none(), "a checkpoint would replace the snapshot");
        let (incoming, registry) = received.into_parts();
        self.database.install(incoming)?;
        let (state, guest_log) = (self.database.view()?, self.view.guest_log.clone());
        let surroundings = self.view.surroundings.clone();
        self.view = View { surroundings, ..View::load(state.clone(), registry, guest_log)? };
        self.view.guest_log.skip_to(self.view.index());
        self.uploads = uploads::load(&state)?;
        self.txn.restart(state);
        self.sessions = Sessions::default();
        self.checkpoints.durable = self.view.progress.last_applied;
        debug_assert_eq!(self.last_applied(), snapshot, "another state was installed");
        self.digests.clear();
        self.feed.changes = Changes::all();
        self.shared.restart(&self.view.progress);
        self.publish();
        self.end_change();
        Ok(())
    }

    /// Makes this state the first one of another cluster, whose only membership is `membership` and
    /// whose log continues after `last`. Effects are paused: the earlier cluster may have sent them.
    pub fn begin_anew(&mut self, last: LogId, membership: Membership) -> Result<(), HostFault> {
        self.begin_change()?;
        self.add_gap(last.index)?;
        if self.evicts_sequences() {
            self.review_sequences()?;
        }
        // Also before the apply version of effects: earlier releases keep the row without reading it.
        self.pause_effects(true);
        self.view.progress.last_applied = Some(last);
        self.set_membership(last, membership);
        self.commit();
        self.end_change();
        Ok(())
    }

    pub(super) fn set_membership(&mut self, set_by: LogId, membership: Membership) {
        let stored = StoredMembership { log_id: Some(set_by), membership: Some(membership) };
        self.txn.put(Key::Membership.encode(), stored.encode_to_vec());
        self.view.membership = Arc::new(stored);
    }

    /// Why this node fenced itself, if it did.
    pub fn fence(&self) -> &Fence {
        &self.fence
    }

    /// After a fault nothing more is applied or made durable: the node must stop, and begin again
    /// from its last checkpoint.
    pub(super) fn begin_change(&mut self) -> Result<(), HostFault> {
        match std::mem::replace(&mut self.changing, true) {
            false => Ok(()),
            true => Err(HostFault(
                "the state machine has stopped after an earlier fault; restart the node".into(),
            )),
        }
    }

    pub(super) fn end_change(&mut self) {
        debug_assert!(self.changing, "a change ends that has not begun");
        self.changing = false;
    }
}

impl View {
    /// The state in the database, whose modules are in `registry`.
    fn load(
        state: ReadView,
        registry: Registry,
        guest_log: Arc<GuestLog>,
    ) -> Result<Self, HostFault> {
        Ok(Self {
            progress: Progress::load(&state)?,
            membership: Arc::new(load_membership(&state)?),
            limits: settings::load(&state)?,
            policy: Arc::new(settings::load_policy(&state)?),
            registry: Arc::new(registry),
            alarms: Arc::new(alarms::load(&state)?),
            outboxes: Arc::new(Outboxes::load(&state)?),
            gaps: gaps::load(&state)?,
            is_stale: false,
            surroundings: Arc::default(),
            guest_log,
            state,
        })
    }
}

impl Shared {
    pub(super) fn restart(&self, progress: &Progress) {
        if progress.last_applied.is_some() {
            self.recent.lock().restart(progress.index(), progress.digest());
        }
    }
}

/// The membership in `view`.
pub fn load_membership(view: &ReadView) -> Result<StoredMembership, HostFault> {
    Ok(rows::load(view, Key::Membership)?.unwrap_or_default())
}

impl fmt::Debug for StateMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StateMachine")
            .field("progress", &self.view.progress)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options").field("data_dir", &self.data_dir).finish_non_exhaustive()
    }
}
