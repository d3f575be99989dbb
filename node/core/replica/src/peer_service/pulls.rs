//! A running node's part in the [healing](balsa_consensus::heal) of other members.

use std::sync::Arc;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::heal;
use balsa_consensus::holds::Reading;
use balsa_consensus::raft::codec::ToPb;
use balsa_consensus::raft::snapshot;
use balsa_consensus::start::blocking;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::{PullEntriesResponse, SnapshotChunk};
use futures::StreamExt;
use futures::stream::BoxStream;
use tokio::sync::Semaphore;
use tonic::Status;

use crate::base::{Applied, Base, Lifecycle, Volume};

/// Snapshots for healing members that are sent at once: all others of the largest cluster.
const PULLS_MAX: usize = 8;

/// Sends this node's state to members that heal.
pub(crate) struct Pulls {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    volume: Arc<Volume>,
    permits: Arc<Semaphore>,
}

impl Pulls {
    pub(crate) fn new(base: &Base) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            volume: base.volume.clone(),
            permits: Arc::new(Semaphore::new(PULLS_MAX)),
        })
    }

    /// Streams the current state to a member that heals, if it includes entry `index_min`. All of
    /// it is committed, so this needs no leader. If a part turns out damaged, the stream ends
    /// without its trailer.
    pub(super) fn answer_pull(
        self: &Arc<Self>,
        from: NodeId,
        index_min: u64,
    ) -> Result<BoxStream<'static, Result<SnapshotChunk, Status>>, Status> {
        self.vouch()?;
        let snapshot = self.applied.reader().snapshot();
        let snapshot = snapshot.ok_or_else(|| Status::unavailable("it has no state yet"))?;
        let index = snapshot.last_applied().index;
        if index < index_min {
            return Err(Status::out_of_range(format!("it has not applied entry {index_min} yet")));
        }
        let permit = self.permits.clone().try_acquire_owned();
        let permit =
            permit.map_err(|_| Status::resource_exhausted("it sends too many snapshots"))?;

        let name = self.cluster.membership().get_node(&from).map(|member| member.name.clone());
        let reading = Reading::Snapshot(name.unwrap_or_else(|| from.to_string()));
        let hold = self.cluster.holds().begin(reading);
        // If this node leads, the member then needs no second snapshot.
        let pin = self.volume.log().pin(index + 1);
        let (pulls, meter) = (self.clone(), self.cluster.peers().meter().clone());
        let chunks = snapshot::send(snapshot, hold, meter).map(move |chunk| {
            let _held = (&permit, &pin);
            pulls.vouch().map(|()| chunk)
        });
        Ok(chunks.boxed())
    }

    /// Entries up to the index `last`, for a member whose log has a hole.
    pub(super) async fn offer_entries(&self, last: u64) -> Result<PullEntriesResponse, Status> {
        self.vouch()?;
        let log = self.volume.log().clone();
        let is_voter = self.cluster.voters().iter().any(|(id, _)| *id == self.cluster.own_id());
        let stands_with = log.flushed().filter(|_| is_voter && log.lost().is_none());
        let entries = blocking(move || heal::entries::offer(&log, last)).await;
        Ok(PullEntriesResponse {
            entries: entries.map_err(|error| Status::unavailable(error.to_string()))?,
            stands_with: stands_with.as_ref().map(ToPb::pb),
            applied_index: self.applied.published(),
        })
    }

    /// Whether this node's state is the cluster's, as far as it knows.
    fn vouch(&self) -> Result<(), Status> {
        let lifecycle = &self.lifecycle;
        if lifecycle.is_fenced() {
            return Err(Status::unavailable("it has fenced itself"));
        }
        if lifecycle.is_draining() {
            return Err(Status::unavailable("it is stopping"));
        }
        lifecycle.undecided().map_or(Ok(()), |why| Err(Status::unavailable(why)))
    }
}
