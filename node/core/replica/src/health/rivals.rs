//! Another cluster at the addresses of this node's file.
//!
//! This happens if a backup is restored on several nodes, or if a node is restored or recovered
//! beside running ones. Clients would get different data, depending on the node that they reach. So
//! the smaller of two clusters is not ready, and of two equal ones neither is. A node whose cluster
//! has no leader serves no clients: `status` names it, but it has no effect.

use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::raft::bootstrap::meet;
use parking_lot::Mutex;

use crate::base::Base;
use crate::service::Result;

/// How often to look for other clusters.
const INTERVAL: Duration = Duration::from_secs(1);

/// Another cluster that was met.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Rival {
    /// What it is, and what to do.
    why: String,
    /// Whether it is at least as large as this node's cluster.
    prevails: bool,
}

/// Looks for other clusters.
pub(crate) struct Rivals {
    cluster: Arc<Cluster>,
    rival: Mutex<Option<Rival>>,
}

impl Rivals {
    pub(crate) fn new(base: &Base) -> Arc<Self> {
        Arc::new(Self { cluster: base.cluster.clone(), rival: Mutex::default() })
    }

    /// Describes the other cluster, if there is one.
    pub(crate) fn warning(&self) -> Option<String> {
        self.rival.lock().as_ref().map(|rival| rival.why.clone())
    }

    /// Whether this node's cluster is the only one, or the larger one.
    pub(super) fn prevails(&self) -> Result<(), String> {
        let rival = self.rival.lock();
        rival.as_ref().filter(|rival| rival.prevails).map_or(Ok(()), |rival| Err(rival.why.clone()))
    }

    /// Runs until the node stops.
    pub(super) async fn watch_for_rivals(&self) {
        loop {
            tokio::time::sleep(INTERVAL).await;
            let rival = self.find_rival().await;
            let mut known = self.rival.lock();
            if let Some(Rival { why, .. }) = rival.as_ref().filter(|_| rival != *known) {
                tracing::warn!("{why}");
            }
            *known = rival;
        }
    }

    async fn find_rival(&self) -> Option<Rival> {
        let cluster = &self.cluster;
        let own = cluster.peers().cluster().filter(|_| cluster.is_committed_member())?;
        let identity = cluster.identity();
        let met = meet(cluster.peers(), &identity.cluster_name, identity.others()).await;
        let rival = met.iter().filter(|one| one.cluster != own).max_by_key(|one| one.voters)?;
        let (name, addr, theirs) = (&rival.place.name, &rival.place.peer_addr, rival.cluster);
        let why = format!(
            "{name} at {addr} is a member of cluster {theirs}, and this node of cluster {own}: \
             keep one of them, back up the other, and start its nodes with empty data directories \
             (docs/operating/recovery.md, Two clusters)"
        );
        let prevails = rival.voters > 0 && rival.voters as usize >= cluster.voters().len();
        Some(Rival { why, prevails })
    }
}
