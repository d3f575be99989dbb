//! Shared access to the log. Reading entries is in `reader.rs`.

use std::ops::Range;
use std::sync::{Arc, Weak};

use balsa_engine::marks::Mark;
use balsa_protocol::Opaque;
use parking_lot::{Condvar, Mutex};
use tokio::sync::SetOnce;

use super::Backlog;
use super::Options;
use super::dir::Dir;
use super::error::{Damage, Error};
use super::index::Size;
use super::kept::Kept;
use super::loss::Lost;
use super::view::View;
use crate::raft::types::{LogId, Vote};
use balsa_telemetry::log::LogMeter;

/// Reads and watches the log. Clones are cheap, and see appended entries at once.
#[derive(Debug, Clone)]
pub struct LogHandle(pub(super) Opaque<Shared>);

#[derive(Debug)]
pub(super) struct Shared {
    pub(super) options: Options,
    pub(super) dir: Dir,
    pub(super) salt: u32,
    /// Locked before the view.
    pub(super) kept: Mutex<Kept>,
    pub(super) view: Mutex<View>,
    pub(super) metrics: LogMeter,
    pub(super) backlog: Backlog,
    /// Signals a change of `flushed`, `closed` or `fault`; used with the view's lock.
    changed: Condvar,
    /// Set when the log fails. Then the node has to stop.
    fault: SetOnce<Arc<Error>>,
    damage: SetOnce<String>,
}

/// Keeps the entries from this index on, while it exists.
pub type Pin = Arc<u64>;

impl LogHandle {
    pub(super) fn new(dir: Dir, options: Options, salt: u32, view: View) -> Self {
        Self(Opaque::new(Shared {
            options,
            dir,
            salt,
            kept: Mutex::default(),
            view: Mutex::new(view),
            metrics: LogMeter::default(),
            backlog: Backlog::default(),
            changed: Condvar::new(),
            fault: SetOnce::new(),
            damage: SetOnce::new(),
        }))
    }

    /// The last durable log id.
    pub fn flushed(&self) -> Option<LogId> {
        self.0.view.lock().flushed
    }

    /// The entries that this node may have acknowledged, and does not have. It must help to elect
    /// no node whose log ends before them. Once this is `None`, it stays so.
    pub fn lost(&self) -> Option<Lost> {
        let view = self.0.view.lock();
        view.lost.map(|last| Lost { first: view.range().end.min(last.index), last })
    }

    /// The durable vote.
    pub fn vote(&self) -> Option<Vote> {
        self.0.view.lock().state.vote
    }

    /// The last log id known to be committed.
    pub fn committed(&self) -> Option<LogId> {
        self.0.view.lock().state.committed
    }

    /// The id of the entry at `index`, if the log has it.
    pub fn log_id(&self, index: u64) -> Option<LogId> {
        self.0.view.lock().log_id(index)
    }

    /// Blocks until `id` is durable. It must have been appended, or purged by a snapshot.
    pub fn wait_flushed(&self, id: LogId) -> Result<(), Error> {
        let mut view = self.0.view.lock();
        while view.flushed < Some(id) {
            self.check()?;
            if view.closed {
                return Err(Error::Closed);
            }
            self.0.changed.wait(&mut view);
        }
        Ok(())
    }

    /// Changes the view, and wakes those that wait for a change.
    pub(super) fn update(&self, change: impl FnOnce(&mut View)) {
        change(&mut self.0.view.lock());
        self.0.changed.notify_all();
    }

    /// Waits until the log fails.
    pub async fn failed(&self) -> Arc<Error> {
        self.0.fault.wait().await.clone()
    }

    /// Why the log needs a repair, which only a start can make. It can still be written.
    pub fn damage(&self) -> Option<String> {
        self.0.damage.get().cloned()
    }

    /// Waits for such damage.
    pub async fn damaged(&self) -> String {
        self.0.damage.wait().await.clone()
    }

    pub(crate) fn ask_for_repair(&self, why: String) {
        let _ = self.0.damage.set(why);
    }

    /// Asks for a repair if `error` is damage. What has the right checksums would only come back.
    pub(super) fn noted(&self, error: Error) -> Error {
        if let Error::Damaged { damage, .. } = &error
            && !matches!(damage, Damage::Malformed(_))
        {
            Mark::LogFoundDamaged.note();
            self.ask_for_repair(error.to_string());
        }
        error
    }

    /// An error if the log has failed.
    pub(super) fn check(&self) -> Result<(), Error> {
        self.0.fault.get().map_or(Ok(()), |fault| Err(Error::Poisoned(fault.clone())))
    }

    /// Fails the log. Only the first fault is kept.
    pub(super) fn poison(&self, fault: Arc<Error>) {
        if self.0.fault.set(fault.clone()).is_ok() {
            Mark::LogFailed.note();
            tracing::error!(%fault, "the log failed");
        }
        self.update(|_| ());
    }

    /// Indexes of the log. If it is empty, both ends are the next index.
    pub fn range(&self) -> Range<u64> {
        self.0.view.lock().range()
    }

    /// Size of the log on disk.
    pub fn size(&self) -> Size {
        self.0.view.lock().index.size()
    }

    /// Approximate bytes of log from `index` on.
    pub fn bytes_from(&self, index: u64) -> u64 {
        self.0.view.lock().index.bytes_from(index)
    }

    /// The index to purge before, if about `bytes` of log are to be kept. None if the log is
    /// smaller.
    pub fn index_keeping(&self, bytes: u64) -> Option<u64> {
        self.0.view.lock().index.index_with(bytes)
    }

    /// Keeps the entries from `index` on while the pin exists, for the receiver of a snapshot.
    pub fn pin(&self, index: u64) -> Pin {
        let pin = Arc::new(index);
        let pins = &mut self.0.view.lock().pins;
        pins.retain(|pin| pin.strong_count() > 0);
        pins.push(Arc::downgrade(&pin));
        pin
    }

    /// The pinned indexes. The node decides how much of the log they are worth.
    pub fn pinned(&self) -> Vec<u64> {
        self.0.view.lock().pins.iter().filter_map(Weak::upgrade).map(|index| *index).collect()
    }

    /// Counters of the log.
    pub fn metrics(&self) -> &LogMeter {
        &self.0.metrics
    }

    /// Records that are not synced yet.
    pub fn backlog(&self) -> &Backlog {
        &self.0.backlog
    }
}
