//! A running node's part in [healing](crate::heal): its own, and that of other members.

use std::sync::atomic::Ordering;
use std::time::{Duration, UNIX_EPOCH};

use balsa_protocol::peer::SnapshotChunk;
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use tonic::Status;

use super::background::every;
use super::{Node, blocking};
use crate::heal;
use crate::metrics::Metrics;
use crate::raft::snapshot;

/// Snapshots for healing members that are sent at once: all others of the largest cluster.
static PULLS: Semaphore = Semaphore::const_new(8);
/// How long a damaged leader tries to hand over. An election takes about as long.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(1);

impl Node {
    /// Streams the current state to a member that heals, if it includes entry `index_min`. All of
    /// it is committed, so this needs no leader. If a part turns out damaged, the stream ends
    /// without its trailer.
    pub(super) fn answer_pull(
        &self,
        index_min: u64,
    ) -> Result<BoxStream<'static, Result<SnapshotChunk, Status>>, Status> {
        self.vouch()?;
        let snapshot = self.0.reads.reader.snapshot();
        let snapshot = snapshot.ok_or_else(|| Status::unavailable("it has no state yet"))?;
        let index = snapshot.last_applied().index;
        if index < index_min {
            return Err(Status::out_of_range(format!("it has not applied entry {index_min} yet")));
        }
        let permit = PULLS.try_acquire();
        let permit =
            permit.map_err(|_| Status::resource_exhausted("it sends too many snapshots"))?;
        // If this node leads, the member then needs no second snapshot.
        let pin = self.0.storage.log.pin(index + 1);
        let (node, meter) = (self.clone(), self.peers().meter().clone());
        let chunks = snapshot::send(snapshot, meter).map(move |chunk| {
            let _held = (&permit, &pin);
            node.vouch().map(|()| chunk)
        });
        Ok(chunks.boxed())
    }

    /// Whether this node's state is the cluster's, as far as it knows.
    fn vouch(&self) -> Result<(), Status> {
        let lifecycle = &self.0.lifecycle;
        if lifecycle.fenced.initialized() {
            return Err(Status::unavailable("it has fenced itself"));
        }
        if lifecycle.draining.load(Ordering::Relaxed) {
            return Err(Status::unavailable("it is stopping"));
        }
        lifecycle.undecided.lock().clone().map_or(Ok(()), |why| Err(Status::unavailable(why)))
    }

    /// Keeps the file with the other members' addresses current.
    pub(super) async fn note_members(&self) {
        let (cluster, mut ticks, mut noted) =
            (&self.0.cluster, every(Duration::from_secs(1)), None);
        loop {
            ticks.tick().await;
            let others = cluster.others().into_iter().map(|(_, member)| member.peer_addr);
            let addrs: Vec<_> = others.collect();
            if cluster.voters().is_empty() || noted.as_ref() == Some(&addrs) {
                continue;
            }
            noted = Some(addrs.clone());
            let dir = self.0.storage.config.data_dir.clone();
            if let Err(error) = blocking(move || heal::members::store(&dir, &addrs)).await {
                tracing::warn!(%error, "the members' addresses are not stored");
            }
        }
    }

    pub(super) fn set_damage_gauges(&self, metrics: &Metrics) {
        let scrubbed = &self.meters().scrubbed;
        metrics.scrub_read_bytes.inner().store(scrubbed.bytes(), Ordering::Relaxed);
        metrics.scrub_passes.inner().store(scrubbed.passes(), Ordering::Relaxed);
        let healed = heal::healed_at(&self.0.storage.config.data_dir);
        let since = healed.and_then(|at| at.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
        metrics.state_healed_seconds.set(since.as_secs().cast_signed());
    }

    /// Ends serving at once, and then Raft, because the state is damaged.
    pub async fn abandon(&self) {
        let (lifecycle, raft) = (&self.0.lifecycle, &self.0.cluster.raft);
        lifecycle.stopping.store(true, Ordering::Relaxed);
        lifecycle.draining.store(true, Ordering::Relaxed);
        raft.runtime_config().elect(false);
        let _ = timeout(HAND_OVER_TIMEOUT, self.give_up_leadership()).await;
        // It may have stopped by itself.
        let _ = timeout(HAND_OVER_TIMEOUT, raft.shutdown()).await;
    }
}
