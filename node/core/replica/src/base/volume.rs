//! The volume of the data directory: how long the log may be, and what happens when space is
//! scarce.
//!
//! | free space | |
//! |---|---|
//! | at least twice `storage.reserve_bytes` | the log is kept as configured, and some more for slow members |
//! | less | the log is kept short |
//! | less than the reserve | the node reports that its disk is full |
//!
//! While the disk of any member is full, the leader logs commands as `bounded_call`: applying one
//! refuses it if it makes the state larger. Queries, deletes and writes that replace something
//! larger go on, so that clients can make room. The reserve is for what those need: the log, copies
//! of pages, checkpoints. An eighth of it is the budget for all else that entries store, such as
//! replies.
//!
//! A command of a few bytes can make the state larger by `command_write_bytes`, and once it is
//! logged, it will be applied. So the leader has only as many unapplied commands in the log as the
//! disks have room for. Others wait.
//!
//! The reserve suffices because all that uses it shrinks with the free space: checkpoints, the log,
//! its files, and the rate of commands.
//!
//! Until it is compacted, the state's file keeps the pages of deleted rows, and uses them again.
//! They therefore count as free, as long as half the reserve is free outside. So does a snapshot
//! that arrives, or the copy of a compaction, since it replaces the state.

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use balsa_consensus::config::Config;
use balsa_consensus::heal;
use balsa_consensus::log_store::LogHandle;
use balsa_consensus::origin::kept_data;
use balsa_consensus::raft::apply::Applier;
use balsa_consensus::raft::snapshot;
use balsa_consensus::raft::snapshot::TooLittle;
use balsa_engine::state_machine::ScratchFiles;
use balsa_engine::state_machine::{Received, Receiver};
use balsa_engine::storage::Files;
use balsa_engine::wasm::Cache;
use balsa_protocol::limits::RESERVE_BYTES_MIN;
use balsa_protocol::peer::SnapshotChunk;
use balsa_telemetry::measure::ReplicationMeter;
use futures::TryStreamExt;
use parking_lot::Mutex;
use prost::Message;
use tonic::{Status, Streaming};

use crate::base::Disks;

/// The limit of all compiled code in a data directory.
const COMPILED_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// A checkpoint can take so many times its changes on the disk: it copies a page of 4 KiB for each
/// small row at a random key.
const PAGE_BYTES_PER_CHANGED: u64 = 32;
/// Besides copies, it can take so many times its changes: pages may be half empty, and the
/// checkpoint before it may add as many to be copied.
const NEW_BYTES_PER_CHANGED: u64 = 4;
/// A lack of space makes no checkpoint smaller than this.
const SMALL_CHECKPOINT_BYTES: usize = 64 * 1024;

/// Free bytes for a data directory.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Space {
    /// On the file system, for this process, once it has written the changes in its memory.
    available: u64,
    /// In the state's file.
    reusable: u64,
    reserve: u64,
}

impl Space {
    /// Of the file system of `dir`. One that cannot be asked has plenty.
    pub(crate) fn of(dir: &Path, reserve: u64, reusable: u64) -> Self {
        let available = Files.capacity(dir).map_or(u64::MAX, |disk| disk.available);
        Self { available, reusable, reserve }
    }

    /// Whether the log has to be short.
    pub(crate) fn is_scarce(self) -> bool {
        self.available < self.reserve.saturating_mul(2)
    }

    /// Whether the state must not grow.
    pub(crate) fn is_full(self) -> bool {
        self.available.saturating_add(self.reusable) < self.reserve
            || self.available < self.reserve / 2
    }

    /// How many bytes may be written before the disk is full.
    pub(crate) fn room(self) -> u64 {
        let with_reusable = self.available.saturating_add(self.reusable);
        let outside = self.available.saturating_sub(self.reserve / 2);
        outside.min(with_reusable.saturating_sub(self.reserve))
    }

    /// The part of the reserve that the log and the budget count on. Far less than the reserve may
    /// be free, as on a volume that is smaller than it.
    pub(crate) fn usable_reserve(self) -> u64 {
        self.reserve.min(self.available.saturating_mul(2).max(RESERVE_BYTES_MIN))
    }

    /// What entries may store while the disk is full. It can take twice as much in the file.
    pub(crate) fn budget(self) -> u64 {
        self.usable_reserve().div_ceil(8)
    }

    /// Bytes for a compaction. It gets a part of the reserve, because it helps a full disk most.
    pub(crate) fn room_for_copy(self) -> u64 {
        self.available.saturating_sub(self.reserve / 4 * 3)
    }

    /// Whether a review can write so many bytes to its copy, and leave the whole reserve free.
    pub(crate) fn fits_review(self, bytes: u64) -> bool {
        self.available >= self.reserve.saturating_add(bytes)
    }

    /// How much may have been written to the state's file while one reader holds its pages. Those
    /// writes take from the room, so a reader gets half of it, and later ones reuse that half.
    pub(crate) fn room_for_reader(self, is_stalled: bool) -> u64 {
        if is_stalled { self.budget() } else { self.room().max(self.budget()) }
    }

    /// The bytes of changes whose checkpoint surely fits on the disk, beside the next one and the
    /// log. It copies at most the whole state file, which has `file_bytes`.
    fn room_for_changes(self, file_bytes: u64) -> usize {
        let room = (self.available.saturating_sub(self.reserve) / 2).max(self.available / 4);
        let beside_all_copies = room.saturating_sub(file_bytes) / NEW_BYTES_PER_CHANGED;
        let bytes = beside_all_copies.max(room / PAGE_BYTES_PER_CHANGED);
        usize::try_from(bytes).unwrap_or(usize::MAX).max(SMALL_CHECKPOINT_BYTES)
    }

    /// Why the state must not grow; empty if it may.
    fn complaint(self, dir: &Path) -> String {
        if !self.is_full() {
            return String::new();
        }

        let mib = |bytes: u64| bytes / (1024 * 1024);
        let remedy = kept_data(dir).map(|kept| {
            format!(". To make room, move {} off the volume: it has old data", kept.display())
        });
        format!(
            "its disk is full: {} MiB are free, {} MiB is the reserve; commands that make the \
             state larger are refused{}",
            mib(self.available),
            mib(self.reserve),
            remedy.unwrap_or_default()
        )
    }

    /// By how much the log grows before it is trimmed, and how much of it is kept then.
    pub(crate) fn log_bytes(self, config: &Config) -> (u64, u64) {
        let (raft, reserve) = (&config.raft, self.usable_reserve());
        // A log that grows into the reserve must leave room for the budget.
        let kept_share = if self.available >= self.reserve { 2 } else { 16 };
        match self.is_scarce() {
            true => (
                raft.snapshot_log_bytes.min(reserve / 8),
                raft.keep_log_bytes.min(reserve / kept_share),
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

/// The bytes of changes at which a checkpoint begins now. They shrink with the free space, because
/// a checkpoint that does not fit on the disk would stop the node.
pub(super) fn checkpoint_bytes(config: &Config) -> usize {
    let (dir, storage) = (&config.data_dir, &config.storage);
    let file_bytes = fs::metadata(heal::state_file(dir)).map_or(u64::MAX, |file| file.len());
    let room = Space::of(dir, storage.reserve_bytes, 0).room_for_changes(file_bytes);
    storage.changes_bytes_max().min(room)
}

/// Where compiled code is kept, unless space is scarce.
pub(super) fn code_cache(config: &Config) -> Option<Cache> {
    let own = Cache {
        dir: config.data_dir.join("compiled"),
        bytes: COMPILED_BYTES_MAX,
        free_bytes: config.storage.reserve_bytes.saturating_mul(2),
    };
    (!config.storage.always_compile).then(|| Cache::of_tests().unwrap_or(own))
}

/// Bytes of unfinished snapshots and compactions in `dir`. Each replaces the state or is removed.
fn arriving_bytes(dir: &Path) -> u64 {
    let files = fs::read_dir(dir.join("tmp")).into_iter().flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|file| file.len()).sum()
}

/// What the files in `dir` take on disk, which may be less than their length. A file that goes away
/// meanwhile takes nothing.
pub(crate) fn files_bytes(dir: &Path) -> u64 {
    let files = fs::read_dir(dir).into_iter().flatten();
    let sizes = files.filter_map(|file| {
        Some(std::os::unix::fs::MetadataExt::blocks(&file.ok()?.metadata().ok()?) * 512)
    });
    sizes.sum()
}

/// The log, the state and the volume that they lie on.
pub(crate) struct Volume {
    config: Config,
    disks: Disks,
    log: LogHandle,
    applier: Applier,
    receiver: Receiver,
    scratch_files: ScratchFiles,
    /// The disk when the last snapshot did not fit.
    too_little: TooLittle,
    /// The last result of [`Self::fit_checkpoints`].
    checkpoint_bytes: AtomicUsize,
    /// The bytes so far of the snapshot that arrives, if one does.
    received: Mutex<Weak<AtomicU64>>,
}

impl Volume {
    pub(super) fn new(
        config: Config,
        disks: Disks,
        log: LogHandle,
        applier: Applier,
        receiver: Receiver,
        scratch_files: ScratchFiles,
    ) -> Arc<Self> {
        let (too_little, received) = Default::default();
        let checkpoint_bytes = AtomicUsize::new(config.storage.changes_bytes_max());
        Arc::new(Self {
            config,
            disks,
            log,
            applier,
            receiver,
            scratch_files,
            too_little,
            checkpoint_bytes,
            received,
        })
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    pub(crate) fn disks(&self) -> &Disks {
        &self.disks
    }

    pub(crate) fn log(&self) -> &LogHandle {
        &self.log
    }

    pub(crate) fn applier(&self) -> &Applier {
        &self.applier
    }

    pub(crate) fn scratch_files(&self) -> ScratchFiles {
        self.scratch_files.clone()
    }

    pub(crate) fn space(&self) -> Space {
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

    /// The bytes of all rows, which is about the size of a snapshot.
    pub(crate) fn state_bytes(&self) -> u64 {
        self.applier.meter().live_bytes.load(Ordering::Relaxed)
    }

    /// How much has arrived of a snapshot, while this node receives one.
    pub(crate) fn received_bytes(&self) -> Option<u64> {
        self.received.lock().upgrade().map(|bytes| bytes.load(Ordering::Relaxed))
    }

    /// Whether more entries would fill the disk, because applying, checkpoints and so trims do not
    /// keep up. Only committed entries count: later ones may be needed to commit the others.
    pub(crate) fn is_clogged(&self) -> bool {
        let (first, space) = (self.log.range().start, self.space());
        let committed = self.log.committed().map_or(0, |id| id.index);
        let bytes = self.log.bytes_from(first).saturating_sub(self.log.bytes_from(committed));

        // Trims to 5/8 of the reserve have been due since twice the reserve was free.
        let is_low = space.available < space.reserve.saturating_add(space.reserve / 2);
        is_low && bytes > space.usable_reserve() / 4 * 3
    }

    /// By how many bytes this node's state may grow.
    pub(crate) fn room(&self) -> u64 {
        self.space().room()
    }

    /// Sizes checkpoints by the space that is free now, and returns their bytes of changes.
    pub(crate) fn fit_checkpoints(&self) -> usize {
        let bytes = checkpoint_bytes(&self.config);
        self.checkpoint_bytes.store(bytes, Ordering::Relaxed);
        bytes
    }

    /// Whether a checkpoint is being written, and the changes since it began take more than half of
    /// their memory. If that is full, all commands wait for the checkpoint.
    pub(crate) fn is_behind(&self) -> bool {
        let bytes = self.applier.meter().dirty_bytes.load(Ordering::Relaxed);
        bytes > self.checkpoint_bytes.load(Ordering::Relaxed) as u64 * 3 / 2
    }

    /// Why this node's state must not grow; empty if it may.
    pub(crate) fn disk_full(&self) -> String {
        self.space().complaint(&self.config.data_dir)
    }

    /// Receives a snapshot, if it leaves half the reserve free.
    pub(crate) async fn receive_snapshot(
        &self,
        chunks: Streaming<SnapshotChunk>,
        meter: &ReplicationMeter,
    ) -> Result<Received, Status> {
        let room = || {
            let space = self.space();
            space.available.saturating_sub(space.reserve / 2)
        };

        let received = Arc::<AtomicU64>::default();
        *self.received.lock() = Arc::downgrade(&received);
        let chunks = chunks.inspect_ok(|chunk| {
            received.fetch_add(chunk.encoded_len() as u64, Ordering::Relaxed);
        });
        snapshot::receive(&self.receiver, chunks, meter, room, &self.too_little).await
    }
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
            assert_eq!(space.complaint(Path::new(".")).is_empty(), !full);
        }
    }

    #[test]
    fn a_full_disk_names_the_data_that_the_node_has_kept_aside() {
        let dir = tempfile::tempdir().unwrap();
        assert!(space(0, 0).complaint(dir.path()).ends_with("refused"));
        fs::create_dir(dir.path().join("replaced-7")).unwrap();
        assert!(space(0, 0).complaint(dir.path()).contains("replaced-7 off the volume"));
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
        assert_eq!(space(60, 1000).room(), 10, "the log cannot use the state's file");
    }

    #[test]
    fn a_compaction_does_not_fill_the_disk() {
        assert_eq!([200, 100, 60].map(|free| space(free, 500).room_for_copy()), [125, 25, 0]);
        assert!(!space(200 - 125, 125).is_full());
    }

    #[test]
    fn a_review_gets_all_room_above_the_reserve_and_none_of_the_reserve() {
        assert_eq!([20, 21].map(|bytes| space(120, 500).fits_review(bytes)), [true, false]);
        assert!(!space(99, 500).fits_review(0));
    }

    #[test]
    fn a_reader_gets_the_room_unless_it_stalls_and_a_little_on_a_full_disk() {
        assert_eq!([false, true].map(|stalls| space(900, 0).room_for_reader(stalls)), [800, 13]);
        assert_eq!(space(60, 0).room_for_reader(false), 13);
    }

    #[test]
    fn a_reserve_that_is_not_free_enlarges_neither_the_log_nor_the_budget() {
        let mut config = crate::tests::config(".".into());
        (config.raft.snapshot_log_bytes, config.raft.keep_log_bytes) = (1 << 40, 1 << 40);
        let of = |reserve: u64| Space { available: 128 << 20, reusable: 0, reserve };
        assert_eq!(of(1 << 40).budget(), 32 << 20);
        assert_eq!(of(1 << 40).log_bytes(&config), (32 << 20, 16 << 20));
    }

    #[test]
    fn a_node_starts_with_a_short_log_if_space_is_scarce() {
        let mut config = crate::tests::config(".".into());
        (config.storage.reserve_bytes, config.raft.keep_log_bytes) = (1 << 50, 1 << 51);
        assert!(log_bytes_at_start(&config).is_some_and(|bytes| bytes <= 1 << 46));
        config.storage.reserve_bytes = 0;
        assert_eq!(log_bytes_at_start(&config), None);
    }

    #[test]
    fn checkpoints_shrink_with_the_free_space_unless_the_whole_state_fits() {
        let kib = |free_mib: u64, file_mib: u64| {
            let space = Space { available: free_mib << 20, reusable: 1 << 40, reserve: 512 << 20 };
            space.room_for_changes(file_mib << 20) >> 10
        };
        assert_eq!([0, 64, 512, 2560].map(|free| kib(free, 4096)), [64, 512, 4096, 32 << 10]);
        assert_eq!(kib(2560, 512), 128 << 10);
    }

    #[tokio::test]
    async fn alarms_leave_clients_half_of_the_memory_for_changes() {
        let (node, _dir) = crate::tests::open(&Default::default()).await;
        let storage = &node.0.base.volume;
        let max = storage.config.storage.changes_bytes_max() as u64;
        // The checkpoint that is being written has as much as fits.
        let is_behind = |since_then: u64| {
            let dirty = &storage.applier.meter().dirty_bytes;
            dirty.store(max + since_then, Ordering::Relaxed);
            storage.is_behind()
        };
        assert_eq!([0, max / 2, max / 2 + 1].map(is_behind), [false, false, true]);
    }
}
