//! Ends the wait of a node whose data directory was [restored](balsa_consensus::origin).

use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::Cluster;
use balsa_consensus::meta;
use balsa_consensus::origin::Origin;
use balsa_consensus::raft::bootstrap::Met;
use balsa_consensus::start::{self, blocking};
use balsa_protocol::ids::ClusterId;

use super::Lifecycle;
use super::coverage::Coverage;

/// How long a node tells of a restore that it has dealt with.
const NOTE_TIME: Duration = Duration::from_secs(24 * 3600);
/// What happens next to a waiting node, until an operator orders a recovery.
const BEFORE_AN_ORDER: &str = "It rejoins by itself once a majority of the other nodes has a \
                               leader. If that majority is gone, run `balsa recover --all` once";
/// What happens next after such an order.
const AFTER_AN_ORDER: &str = "An operator has begun a recovery, and this node becomes a member of \
                              the new cluster by itself. Only if that recovery has failed, run \
                              `balsa recover --all` again";

/// Why this node cannot take its part in a recovery, or rejoin its cluster.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("this node belongs to no cluster")]
    NoCluster,
    /// The order for the next start cannot be stored.
    #[error(transparent)]
    Store(meta::Error),
    #[error(transparent)]
    StopRaft(start::Error),
}

/// What this node does about a restored data directory, its own or that of other members.
pub(crate) struct Restored {
    origin: Origin,
    cluster: Arc<Cluster>,
    lifecycle: Arc<Lifecycle>,
    coverage: Coverage,
    started: Instant,
}

impl Restored {
    /// Also tells `lifecycle` what the start has found.
    pub(super) fn new(
        origin: Origin,
        cluster: &Arc<Cluster>,
        lifecycle: &Arc<Lifecycle>,
    ) -> Arc<Self> {
        let coverage = Coverage::new(cluster);
        let (cluster, lifecycle) = (cluster.clone(), lifecycle.clone());
        let restored = Self { origin, cluster, lifecycle, coverage, started: Instant::now() };
        restored.announce_wait(BEFORE_AN_ORDER);
        Arc::new(restored)
    }

    /// What has lately happened because of a copy of the data directory, unless the node waits.
    pub(crate) fn note(&self) -> Option<&str> {
        let is_shown = self.started.elapsed() < NOTE_TIME && self.lifecycle.restored().is_none();
        self.origin.note().filter(|_| is_shown)
    }

    /// Why this node has not read its claim yet.
    pub(crate) fn unread_claim(&self) -> Option<String> {
        self.origin.unread_claim()
    }

    /// Whether nothing on this node's volume would show a restore.
    pub(crate) fn lacks_evidence(&self) -> bool {
        self.origin.lacks_evidence()
    }

    /// The cluster of the data directory, even if its data cannot be opened.
    pub(crate) fn cluster_id(&self) -> Option<ClusterId> {
        self.cluster.peers().cluster().or(self.origin.cluster_id())
    }

    /// Why the data cannot be opened or recovered. The log and the state are then empty.
    pub(crate) fn damage(&self) -> Option<String> {
        self.origin.damage().map(Into::into)
    }

    /// Durably ends this node's part in its cluster. It joins the cluster that is recovered from
    /// the log of the node `chosen`, when that cluster runs.
    pub(crate) async fn give_way(&self, chosen: &str) -> Result<(), Error> {
        self.coverage.compare_with_chosen(chosen).await;
        self.store(Origin::give_way).await?;
        self.leave_raft().await
    }

    /// Durably orders a recovery from this node's log. The node then starts over to carry it out.
    pub(crate) async fn lead(&self) -> Result<(), Error> {
        let old = self.cluster_id().ok_or(Error::NoCluster)?;
        self.store(move |origin| origin.order_to_lead(old)).await?;
        self.lifecycle.start_over("an operator recovers the cluster from this node's log".into());
        self.leave_raft().await
    }

    /// Durably orders this waiting node to become a new member of `cluster`, beside these
    /// `members`, and starts over.
    pub(crate) async fn join(&self, cluster: ClusterId, members: &[Met<'_>]) -> Result<(), Error> {
        // The log of a fenced node does not describe its state.
        let is_covered = !self.lifecycle.is_fenced() && self.coverage.is_complete(members).await;
        self.store(move |origin| origin.order_to_join(is_covered)).await?;
        self.lifecycle.start_over(format!("the cluster {cluster} works without this node"));
        Ok(())
    }

    async fn store(
        &self,
        change: impl FnOnce(&Origin) -> Result<(), meta::Error> + Send + 'static,
    ) -> Result<(), Error> {
        let origin = self.origin.clone();
        blocking(move || change(&origin)).await.map_err(Error::Store)
    }

    /// Stops a Raft that has run, because a leader or a candidate would go on sending.
    async fn leave_raft(&self) -> Result<(), Error> {
        if self.cluster.is_muted() {
            self.announce_wait(AFTER_AN_ORDER);
            return Ok(());
        }
        self.cluster.mute();
        self.announce_wait(AFTER_AN_ORDER);
        self.cluster.stop().await.map_err(Error::StopRaft)
    }

    fn announce_wait(&self, next: &str) {
        let Some(why) = self.origin.waits() else { return };
        let damage = self.damage().map(|it| format!(" Its data is damaged: {it}."));
        let text = format!(
            "{why}.{} This node does not vote, and keeps its data. {next} \
             (docs/operating/recovery.md#volume-snapshots)",
            damage.unwrap_or_default()
        );
        tracing::error!("{text}");
        self.lifecycle.set_restored(Some(text));
    }
}
