//! Checkpoints by time, compaction, the length of the log, slow readers, the ballast, and the file
//! with the members' addresses.

use std::io;
use std::mem::replace;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::ballast;
use balsa_consensus::cluster::Cluster;
use balsa_consensus::fatal::Fatal;
use balsa_consensus::heal;
use balsa_consensus::meta::Meta;
use balsa_consensus::start::blocking;
use balsa_engine::marks::Mark;

use crate::base::{Applied, Base, Lifecycle, Space, Volume, every, start};

/// The log grows by up to so many times the state for members that are behind. If a member's link
/// is faster than the writes, less than one state is written while it receives a snapshot. The rest
/// is for its disk.
const STATES_OF_LOG: u64 = 4;
/// A reader of the state whose receiver takes nothing for so long is worth little space.
const READER_STALL: Duration = Duration::from_secs(60);
/// Under a heavy load, so many default intervals may pass between two checkpoints. That bounds the
/// commands that a restart applies again.
const BUSY_PERIODS_MAX: u32 = 6;
/// How often what may fill the disk is compared with its free space.
const SPACE_INTERVAL: Duration = Duration::from_millis(250);

/// Keeps the data directory in order.
pub(crate) struct Maintenance {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    volume: Arc<Volume>,
}

impl Maintenance {
    pub(crate) fn new(base: &Base) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            volume: base.volume.clone(),
        })
    }

    pub(crate) fn start(self: &Arc<Self>, fatal: &Fatal) {
        start!(fatal, keep, self => maintain_storage, note_members, scrub_log, scrub_identity);
        start!(fatal, keep, self => guard_space, fit_checkpoints);
        start!(fatal, spawn, self => create_ballast, regain_entries);
    }

    async fn scrub_log(&self) {
        self.volume.log().scrub().await;
    }

    /// Writes the node's identity again if its file is damaged. A start could not.
    async fn scrub_identity(&self) {
        let mut ticks = every(Duration::from_secs(5));
        loop {
            ticks.tick().await;
            let (cluster, dir) = (self.cluster.clone(), self.volume.config().data_dir.clone());
            let repair = move || Meta::damage(&dir).map(|_| cluster.identity().meta.lock().store());
            match blocking(repair).await {
                Some(Ok(())) => tracing::error!("node.meta was damaged, and is written again"),
                Some(Err(error)) => tracing::error!(%error, "node.meta is damaged"),
                None => {}
            }
        }
    }

    async fn regain_entries(&self) {
        // A restored node would start over again and again, since it copies no state.
        if self.cluster.is_muted() {
            return;
        }
        heal::entries::regain(self.volume.config(), self.cluster.peers(), self.volume.log()).await;
    }

    /// Makes checkpoints by time, compacts the state file, and trims the log. Runs until the node
    /// stops; each may wait for the disk.
    async fn maintain_storage(&self) {
        let storage = &self.volume;
        let mut seconds = every(Duration::from_secs(1));
        let interval = Duration::from_millis(storage.config().storage.checkpoint_interval_ms);
        let started = Instant::now();
        let period = || checkpoint_period(started.elapsed(), interval, storage.config().ordinal);
        let (mut checkpointed, mut trimmed) = (period(), 0);
        loop {
            seconds.tick().await;
            let now = period();
            let has_period_ended = replace(&mut checkpointed, now) != now;
            if self.prompt_checkpoints(has_period_ended).await.is_err() {
                // The apply thread has reported its fault, or the node closes.
                return;
            }
            trimmed = self.trim_log(storage.space(), trimmed).await.unwrap_or(trimmed);
        }
    }

    /// Tells the apply thread how large a checkpoint the disk has room for. Unlike
    /// [`Self::maintain_storage`], this never waits for a trim.
    async fn fit_checkpoints(&self) {
        let (mut ticks, mut told_bytes) = (every(SPACE_INTERVAL), 0);
        loop {
            ticks.tick().await;
            let (applier, bytes) = (self.volume.applier(), self.volume.fit_checkpoints());
            let has_changed = replace(&mut told_bytes, bytes) != bytes;
            if has_changed && applier.resize_checkpoints(bytes).await.is_err() {
                // The apply thread has reported its fault, or the node closes.
                return;
            }
        }
    }

    /// Tells the apply thread how much room a compaction has, and whether a period has ended.
    async fn prompt_checkpoints(&self, has_period_ended: bool) -> io::Result<()> {
        let (applier, config) = (self.volume.applier(), self.volume.config());
        let space = self.volume.space();
        applier.compact(space.room_for_copy()).await?;

        let is_adapted = config.storage.adapted.checkpoint_interval;
        if space.is_full() || is_adapted && self.lifecycle.is_stopping() {
            // Deletes make room only with a checkpoint. And the last checkpoint gets only seconds,
            // which is too little for one that was put off.
            applier.end_period(1).await?;
        } else if has_period_ended {
            applier.end_period(if is_adapted { BUSY_PERIODS_MAX } else { 1 }).await?;
        }
        Ok(())
    }

    /// Once the log has grown enough since it was trimmed at the index `trimmed`, makes the state
    /// durable and purges the log behind it, but for what is kept. Returns where it was trimmed
    /// now.
    ///
    /// What counts is entries, not files: a file is given back only when no entry in it is needed.
    async fn trim_log(&self, space: Space, trimmed: u64) -> Option<u64> {
        let log = self.volume.log();
        let (growth, keep) = space.log_bytes(self.volume.config());
        let bytes = log.bytes_from(log.range().start.max(trimmed));
        if bytes < growth + keep {
            return None;
        }
        let unneeded = || self.needed_from(space).saturating_sub(1);
        let upto = log.index_keeping(keep)?.min(self.applied.published()).min(unneeded());
        // A trim makes the state durable, so it has to be worth that.
        if upto < log.range().start || bytes - log.bytes_from(upto + 1).min(bytes) < growth / 2 {
            return None;
        }
        // Raft drops nothing that is not in a snapshot, and does not wait for one.
        if !self.cluster.snapshot(upto).await {
            return None;
        }
        // A follower may have asked for a snapshot meanwhile.
        let upto = upto.min(unneeded());
        Mark::LogTrimmed.note();
        tracing::info!(upto, bytes, "trimming the log");
        debug_assert!(upto <= self.applied.published(), "only applied entries are purged");
        self.cluster.purge(upto).await.then_some(upto)
    }

    /// The first entry that a snapshot on its way or a member that follows the log needs next.
    /// Without it, a member would need another snapshot, and under steady load one after the other.
    /// Those that are too far behind do not count.
    fn needed_from(&self, space: Space) -> u64 {
        let (log, config) = (self.volume.log(), self.volume.config());
        let extra = config.storage.log.segment_bytes + STATES_OF_LOG * self.volume.state_bytes();
        let mut longest = config.raft.snapshot_log_bytes + config.raft.keep_log_bytes + extra;
        if space.is_scarce() {
            // Still some, because the member may have no room for a snapshot.
            longest = longest.min(space.usable_reserve() / 4);
        }
        let first = log.index_keeping(longest).unwrap_or(0).max(log.range().start);

        let needed = self.cluster.needed_by_followers().into_iter().chain(log.pinned());
        needed.filter(|next| *next >= first).min().unwrap_or(u64::MAX)
    }

    /// Keeps slow work from filling the disk, which would make the whole cluster refuse commands.
    /// Unlike a trim, this never waits for the disk.
    async fn guard_space(&self) {
        let mut ticks = every(SPACE_INTERVAL);
        loop {
            ticks.tick().await;
            self.volume.log().backlog().set_clogged(self.volume.is_clogged());
            self.end_costly_readers();
        }
    }

    /// Ends the [readers](balsa_consensus::holds) for which the state's file grows too much.
    fn end_costly_readers(&self) {
        for hold in self.cluster.holds().open() {
            let bytes = hold.cost(self.volume.disks().state.written_bytes());
            if bytes > self.volume.space().room_for_reader(hold.stall() >= READER_STALL) {
                Mark::ReaderEnded.note();
                tracing::warn!(
                    bytes,
                    "ending {}: it is read too slowly, and the state's file grows meanwhile",
                    hold.reading()
                );
                hold.end();
            }
        }
    }

    /// Creates the ballast as soon as there is room for it.
    async fn create_ballast(&self) {
        let mut seconds = every(Duration::from_secs(1));
        loop {
            seconds.tick().await;
            let volume = self.volume.clone();
            match blocking(move || ballast::grow(volume.config())).await {
                Ok(false) => {}
                Ok(true) => return,
                Err(error) => {
                    tracing::warn!(%error, "no space is set aside for a start on a full disk");
                    return;
                }
            }
        }
    }

    /// Keeps the file with the other members' addresses current.
    async fn note_members(&self) {
        let (cluster, mut ticks, mut noted) = (&self.cluster, every(Duration::from_secs(1)), None);
        loop {
            ticks.tick().await;
            let others = cluster.others().into_iter().map(|(_, member)| member.peer_addr);
            let addrs: Vec<_> = others.collect();
            if cluster.voters().is_empty() || noted.as_ref() == Some(&addrs) {
                continue;
            }
            noted = Some(addrs.clone());
            let dir = self.volume.config().data_dir.clone();
            if let Err(error) = blocking(move || heal::members::store(&dir, &addrs)).await {
                tracing::warn!(%error, "the members' addresses are not stored");
            }
        }
    }
}

/// A number that changes when a checkpoint is due. Nodes that have started together take turns, in
/// three groups, so that a checkpoint slows down only a minority.
fn checkpoint_period(uptime: Duration, interval: Duration, ordinal: u32) -> u128 {
    (uptime + interval * (ordinal % 3) / 3).as_millis() / interval.as_millis()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_take_turns_with_their_checkpoints() {
        let due = |ordinal| -> Vec<u64> {
            let interval = Duration::from_secs(9);
            let period = |second| checkpoint_period(Duration::from_secs(second), interval, ordinal);
            (1..=18).filter(|second| period(*second) != period(second - 1)).collect()
        };
        assert_eq!([0, 1, 2, 3].map(due), [[9, 18], [6, 15], [3, 12], [9, 18]]);
    }
}
