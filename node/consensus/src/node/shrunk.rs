//! Notices when a cluster that could survive a failure has shrunk so far that it cannot.
//!
//! The empty file `was-redundant` keeps that over restarts. An operator who wants the small cluster
//! deletes it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::background::every;
use super::{Node, blocking};
use crate::meta;

const FILE: &str = "was-redundant";
/// The fewest voters of which one may fail.
const VOTERS_MIN: usize = 3;

impl Node {
    /// Ends once the cluster is known to have had enough voters.
    pub(super) async fn note_redundancy(&self) {
        let dir = self.0.storage.config.data_dir.clone();
        let (path, mut ticks) = (dir.join(FILE), every(Duration::from_millis(250)));
        let is_noted = blocking(move || path.exists()).await;
        while !is_noted && self.0.cluster.voters().len() < VOTERS_MIN {
            ticks.tick().await;
        }
        self.0.lifecycle.was_redundant.store(true, Ordering::Relaxed);
        if !is_noted && let Err(error) = blocking(move || meta::replace(&dir, FILE, "")).await {
            tracing::warn!(%error, "the cluster's size is not stored");
        }
    }

    /// A warning if the cluster has shrunk.
    pub(super) fn shrunk(&self) -> Option<String> {
        let voters = match self.0.cluster.voters().len() {
            1 => "one voter",
            2 => "two voters",
            _ => return None,
        };
        self.0.lifecycle.was_redundant.load(Ordering::Relaxed).then(|| {
            format!(
                "the cluster has shrunk to {voters}, and survives no failure; set \
                 cluster.replicas to 3 or more"
            )
        })
    }
}
