//! The volume of the data directory: how long the log may be, and what happens when space is
//! scarce.
//!
//! | free space | |
//! |---|---|
//! | at least twice `storage.reserve_bytes` | the log is kept as configured, and for slow members |
//! | less | the log is kept short |
//! | less than the reserve | the node reports that its disk is full |
//!
//! While the disk of any member is full, the leader logs commands as `bounded_call`: applying one
//! refuses it if it makes the state larger. Queries, deletes and writes that replace something
//! larger go on, so that clients can make room. The reserve is for what those need: the log, copies
//! of pages, checkpoints.
//!
//! A command of a few bytes can make the state larger by `command_write_bytes`, and once it is
//! logged, it will be applied. So the leader has only as many unapplied commands in the log as the
//! disks have room for. Others wait.
//!
//! The state's file does not become smaller when rows are deleted, but uses the pages again. What
//! deleted rows left there therefore counts as free, as long as half the reserve is free outside.
//! So does a snapshot that arrives, since it replaces the state.

use std::fs;
use std::mem::replace;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use balsa_engine::state_machine::{Received, Receiver};
use balsa_protocol::limits::PENDING_COMMANDS_MAX;
use balsa_protocol::peer::SnapshotChunk;
use openraft::RaftMetrics;
use tonic::{Status, Streaming};

use super::Node;
use super::background::every;
use super::stalls::Disks;
use crate::config::Config;
use crate::log_store::LogHandle;
use crate::measure::ReplicationMeter;
use crate::raft::apply::Applier;
use crate::raft::snapshot::{self, TooLittle};
use crate::raft::types::TypeConfig;

/// How long the state may take to become durable before the log is trimmed.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// What a command writes can take this many times its size, until old pages can be used again.
const COPIES: u64 = 2;
/// Commands that may be pending even without room: they use the reserve.
const PENDING_COMMANDS_MIN: usize = 8;
/// The log is kept for a member until its Raft has not answered for this long.
const FOLLOWS_FOR: Duration = Duration::from_secs(5);

/// Free bytes for a data directory.
#[derive(Debug, Clone, Copy)]
pub(super) struct Space {
    /// On the file system, for this process, once it has written the changes in its memory.
    available: u64,
    /// In the state's file.
    reusable: u64,
    reserve: u64,
}

impl Space {
    /// Of the file system of `dir`. One that cannot be asked has plenty.
    pub(super) fn of(dir: &Path, reserve: u64, reusable: u64) -> Self {
        let stats = rustix::fs::statvfs(dir);
        let available =
            stats.map_or(u64::MAX, |stats| stats.f_bavail.saturating_mul(stats.f_frsize));
        Self { available, reusable, reserve }
    }

    /// Whether the log has to be short.
    fn is_scarce(self) -> bool {
        self.available < self.reserve.saturating_mul(2)
    }

    /// Whether the state must not grow.
    fn is_full(self) -> bool {
        self.available.saturating_add(self.reusable) < self.reserve
            || self.available < self.reserve / 2
    }

    /// By how many bytes the state may grow.
    fn room(self) -> u64 {
        self.available.saturating_add(self.reusable).saturating_sub(self.reserve)
    }

    /// Why the state must not grow; empty if it may.
    fn complaint(self) -> String {
        if !self.is_full() {
            return String::new();
        }
        let mib = |bytes: u64| bytes / (1024 * 1024);
        format!(
            "its disk is full: {} MiB are free, {} MiB is the reserve; commands that make the \
             state larger are refused",
            mib(self.available),
            mib(self.reserve)
        )
    }

    /// By how much the log grows before it is trimmed, and how much of it is kept then.
    fn log_bytes(self, config: &Config) -> (u64, u64) {
        let raft = &config.raft;
        match self.is_scarce() {
            true => (
                raft.snapshot_log_bytes.min(self.reserve / 8),
                raft.keep_log_bytes.min(self.reserve / 2),
            ),
            false => (raft.snapshot_log_bytes, raft.keep_log_bytes),
        }
    }
}

/// How much of the log a start keeps, if space is scarce: applying entries needs some.
pub(super) fn log_bytes_at_start(config: &Config) -> Option<u64> {
    let space = Space::of(&config.data_dir, config.storage.reserve_bytes, 0);
    space.is_scarce().then(|| space.log_bytes(config).1)
}

/// Bytes of snapshots that are being received in `dir`. Each replaces the state or is removed.
fn arriving_bytes(dir: &Path) -> u64 {
    let files = fs::read_dir(dir.join("tmp")).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// The log, the state and the volume that they lie on.
pub(super) struct Storage {
    pub(super) config: Config,
    pub(super) disks: Disks,
    pub(super) log: LogHandle,
    pub(super) applier: Applier,
    pub(super) receiver: Receiver,
    /// The disk when the last snapshot did not fit.
    pub(super) too_little: TooLittle,
}

impl Storage {
    fn space(&self) -> Space {
        let dir = &self.config.data_dir;
        let meter = self.applier.meter();
        let reusable = meter.reusable_bytes.load(Ordering::Relaxed);
        let mut space = Space::of(dir, self.config.storage.reserve_bytes, reusable);
        let unwritten = meter.dirty_bytes.load(Ordering::Relaxed);
        space.available = space.available.saturating_sub(unwritten);
        // Reading the directory takes longer, and matters only then.
        if space.is_scarce() {
            space.reusable += arriving_bytes(dir);
        }
        space
    }

    /// By how many bytes this node's state may grow.
    pub(super) fn room(&self) -> u64 {
        self.space().room()
    }

    /// Whether a checkpoint is being written, and the changes since it began take more than half of
    /// their memory. If that is full, all commands wait for the checkpoint.
    pub(super) fn is_behind(&self) -> bool {
        let bytes = self.applier.meter().dirty_bytes.load(Ordering::Relaxed);
        bytes > self.config.storage.changes_bytes_max() as u64 * 3 / 2
    }

    /// Why this node's state must not grow; empty if it may.
    pub(super) fn disk_full(&self) -> String {
        self.space().complaint()
    }

    /// Receives a snapshot, if it leaves half the reserve free.
    pub(super) async fn receive_snapshot(
        &self,
        chunks: Streaming<SnapshotChunk>,
        meter: &ReplicationMeter,
    ) -> Result<Received, Status> {
        let room = || {
            let space = self.space();
            space.available.saturating_sub(space.reserve / 2)
        };
        snapshot::receive(&self.receiver, chunks, meter, room, &self.too_little).await
    }
}

impl Node {
    /// Makes checkpoints by time, and trims the log. Runs until the node stops; both may wait for
    /// the disk.
    pub(super) async fn maintain_storage(&self) {
        let storage = &self.0.storage;
        let mut seconds = every(Duration::from_secs(1));
        let interval = Duration::from_millis(storage.config.storage.checkpoint_interval_ms);
        let started = Instant::now();
        let period = || checkpoint_period(started.elapsed(), interval, storage.config.ordinal);
        let (mut checkpointed, mut trimmed) = (period(), 0);
        loop {
            seconds.tick().await;
            let now = period();
            if replace(&mut checkpointed, now) != now
                && storage.applier.begin_checkpoint().await.is_err()
            {
                // The apply thread has reported its fault, or the node closes.
                return;
            }
            trimmed = self.trim_log(storage.space(), trimmed).await.unwrap_or(trimmed);
        }
    }

    /// Adapts the limits of commands to the free space of all members.
    pub(super) fn check_disks(&self) {
        let (own, proposals) = (self.0.storage.space(), &self.0.proposals);
        let others = self.0.peer_status.fresh(&self.0.cluster.others());
        let (mut full, mut room) = (own.is_full(), own.room());
        for (_, view) in others {
            full |= !view.status.disk_full.is_empty();
            room = room.min(view.status.disk_room.unwrap_or(u64::MAX));
        }
        let write_bytes = self.0.reads.view().limits().command_write_bytes;
        // Commands that make nothing larger need no limit.
        let max = if full { PENDING_COMMANDS_MAX } else { logged_max(room, write_bytes) };
        proposals.admission.limit_logged(max);
        match (full, proposals.disk_full.swap(full, Ordering::Relaxed)) {
            (true, false) => tracing::warn!("a member's disk is full: the state must not grow"),
            (false, true) => tracing::info!("the members' disks have room again"),
            _ => {}
        }
    }

    /// Once the log has grown enough since it was trimmed at the index `trimmed`, makes the state
    /// durable and purges the log behind it, but for what is kept. Returns where it was trimmed
    /// now.
    ///
    /// What counts is entries, not files: a file is given back only when no entry in it is needed.
    async fn trim_log(&self, space: Space, trimmed: u64) -> Option<u64> {
        let (log, raft) = (&self.0.storage.log, &self.0.cluster.raft);
        let (growth, keep) = space.log_bytes(&self.0.storage.config);
        let bytes = log.bytes_from(log.range().start.max(trimmed));
        if bytes < growth + keep {
            return None;
        }
        let mut upto = log.index_keeping(keep)?.min(self.0.reads.published());
        if !space.is_scarce() {
            upto = upto.min(self.needed_from().saturating_sub(1));
        }
        // A trim makes the state durable, so it has to be worth that.
        if upto < log.range().start || bytes - log.bytes_from(upto + 1).min(bytes) < growth / 2 {
            return None;
        }
        raft.trigger().snapshot().await.ok()?;
        // Raft drops nothing that is not in a snapshot, and does not wait for one.
        let is_covered =
            |raft: &RaftMetrics<TypeConfig>| raft.snapshot.is_some_and(|last| last.index() >= upto);
        let wait = raft.wait(Some(SNAPSHOT_TIMEOUT));
        if let Err(error) = wait.metrics(is_covered, "the snapshot to trim the log with").await {
            tracing::warn!(%error, "the log stays as long as it is");
            return None;
        }
        // A follower may have asked for a snapshot meanwhile.
        if !space.is_scarce() {
            upto = upto.min(self.needed_from().saturating_sub(1));
        }
        tracing::info!(upto, bytes, "trimming the log");
        if let Err(error) = raft.trigger().purge_log(upto).await {
            tracing::warn!(%error, "cannot trim the log");
        }
        Some(upto)
    }

    /// The first entry that a snapshot on its way or a member that follows the log needs next.
    fn needed_from(&self) -> u64 {
        let (log, ages) = (&self.0.storage.log, self.0.cluster.heartbeat_ages());
        let members = self.0.cluster.matched().into_iter();
        let members = members.filter_map(|(id, end)| Some((end?.index(), *ages.get(&id)?)));
        needed_from(log.range().start, log.pinned(), members)
    }
}

/// A number that changes when a checkpoint is due. Nodes that have started together take turns, in
/// three groups, so that a checkpoint slows down only a minority.
fn checkpoint_period(uptime: Duration, interval: Duration, ordinal: u32) -> u128 {
    (uptime + interval * (ordinal % 3) / 3).as_millis() / interval.as_millis()
}

/// How many commands may be in the log before they are applied, if the state may grow by `room`
/// bytes and each of them may write `write_bytes`.
fn logged_max(room: u64, write_bytes: u64) -> usize {
    let max = usize::try_from(room / (COPIES * write_bytes)).unwrap_or(usize::MAX);
    max.clamp(PENDING_COMMANDS_MIN, PENDING_COMMANDS_MAX)
}

/// The first entry of a log that begins at `first` that is needed: after a snapshot on its way
/// (`pinned`), or after the ends of members' logs that this one goes on from. Without it a member
/// would need another snapshot, and under steady load one after the other.
///
/// `members`: where the log of each ends, and how long ago its Raft answered. One that is lost or
/// fenced does not follow.
fn needed_from(
    first: u64,
    pinned: Option<u64>,
    members: impl Iterator<Item = (u64, Duration)>,
) -> u64 {
    let follow = members.filter(|(_, heard)| *heard < FOLLOWS_FOR);
    follow
        .map(|(end, _)| end + 1)
        .filter(|next| *next >= first)
        .chain(pinned)
        .min()
        .unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn space(available: u64, reusable: u64) -> Space {
        Space { available, reusable, reserve: 100 }
    }

    #[test]
    fn the_log_is_shortened_before_commands_are_refused() {
        let stages = [
            (200, false, false),
            (199, true, false),
            (100, true, false),
            (99, true, true),
            (0, true, true),
        ];
        for (available, scarce, full) in stages {
            let space = space(available, 0);
            assert_eq!((space.is_scarce(), space.is_full()), (scarce, full), "{available}");
            assert_eq!(space.complaint().is_empty(), !full);
        }
    }

    #[test]
    fn what_deleted_rows_left_is_free_while_half_the_reserve_is() {
        assert!(space(60, 30).is_full());
        assert!(!space(60, 40).is_full());
        assert!(space(49, 1000).is_full());
    }

    #[test]
    fn the_state_may_grow_until_the_disk_is_full() {
        assert_eq!(space(250, 30).room(), 180);
        assert_eq!(space(60, 30).room(), 0);
    }

    #[test]
    fn what_commands_in_the_log_write_fits_on_the_disks() {
        const MIB: u64 = 1 << 20;
        assert_eq!(logged_max(3200 * MIB, 16 * MIB), 100);
        assert_eq!(logged_max(0, 16 * MIB), 8, "the reserve is for these");
        assert_eq!(logged_max(u64::MAX, 16 * MIB), PENDING_COMMANDS_MAX);
    }

    #[test]
    fn nodes_take_turns_with_their_checkpoints() {
        let due = |ordinal| -> Vec<u64> {
            let interval = Duration::from_secs(9);
            let period = |second| checkpoint_period(Duration::from_secs(second), interval, ordinal);
            (1..=18).filter(|second| period(*second) != period(second - 1)).collect()
        };
        assert_eq!([0, 1, 2, 3].map(due), [[9, 18], [6, 15], [3, 12], [9, 18]]);
    }

    #[test]
    fn without_a_reserve_no_disk_is_full() {
        assert!(!Space { available: 0, reusable: 0, reserve: 0 }.is_full());
    }

    #[test]
    fn the_log_stays_for_a_snapshot_on_its_way_and_for_members_that_follow() {
        let needed = |pinned, ends: &[u64]| {
            needed_from(10, pinned, ends.iter().map(|end| (*end, Duration::ZERO)))
        };
        assert_eq!(needed(None, &[90, 80]), 81);
        assert_eq!(needed(Some(50), &[90, 80]), 50);
        // That one needs a snapshot anyway.
        assert_eq!(needed(None, &[90, 3]), 91);
        assert_eq!(needed(None, &[]), u64::MAX);
    }

    #[test]
    fn the_log_does_not_stay_for_a_member_whose_raft_does_not_answer() {
        let members = [(90, Duration::ZERO), (80, FOLLOWS_FOR)];
        assert_eq!(needed_from(10, None, members.into_iter()), 91);
    }
}
