//! Notices when a cluster that could survive a failure has shrunk so far that it cannot.
//!
//! The empty file `was-redundant` keeps that over restarts. An operator who wants the small cluster
//! deletes it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::meta;
use balsa_consensus::start::blocking;

use crate::base::{Base, Volume, every};

const FILE: &str = "was-redundant";
/// The fewest voters of which one may fail.
const VOTERS_MIN: usize = 3;

/// Remembers the size of the cluster.
pub(crate) struct Shrunk {
    cluster: Arc<Cluster>,
    volume: Arc<Volume>,
    /// The cluster has had enough voters to survive a failure.
    was_redundant: AtomicBool,
}

impl Shrunk {
    pub(crate) fn new(base: &Base) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            volume: base.volume.clone(),
            was_redundant: AtomicBool::new(false),
        })
    }

    /// Ends once the cluster is known to have had enough voters.
    pub(super) async fn note_redundancy(&self) {
        let dir = self.volume.config().data_dir.clone();
        let (path, mut ticks) = (dir.join(FILE), every(Duration::from_millis(250)));
        let is_noted = blocking(move || path.exists()).await;
        while !is_noted && self.cluster.voters().len() < VOTERS_MIN {
            ticks.tick().await;
        }
        self.was_redundant.store(true, Ordering::Relaxed);
        if !is_noted && let Err(error) = blocking(move || meta::replace(&dir, FILE, "")).await {
            tracing::warn!(%error, "the cluster's size is not stored");
        }
    }

    /// A warning if the cluster has shrunk. `replicas` is the desired number of nodes.
    pub(crate) fn warning(&self, replicas: Option<u32>) -> Option<String> {
        let voters = match self.cluster.voters().len() {
            1 => "one voter",
            2 => "two voters",
            _ => return None,
        };
        let remedy = match replicas {
            Some(replicas) if replicas as usize >= VOTERS_MIN => "",
            _ => "; set cluster.replicas to 3 or more, and start the new nodes (`balsa serve`)",
        };
        let has_shrunk = self.was_redundant.load(Ordering::Relaxed);
        has_shrunk
            .then(|| format!("the cluster has shrunk to {voters}, and survives no failure{remedy}"))
    }
}
