//! Keeps this node from harming members that are too old for its entries.
//!
//! Such a member would stop at the first entry that this node logs. So while one answers, this node
//! neither leads nor serves clients. The node still stores and applies the old leader's entries,
//! and the earlier release can take its data directory back.
//!
//! Once the cluster uses [`OLDEST_APPLY_VERSION`], none of this applies: a stray old node must not
//! stop a healthy cluster.

use std::sync::Arc;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::older::OlderNodes;
use balsa_engine::command::OLDEST_APPLY_VERSION;
use balsa_protocol::admin::NodeStatus;

use super::PeerStatus;
use crate::base::{Applied, Base, Lifecycle};
use crate::service::{Result, ServiceError};

/// Looks for members that are too old, in their statuses.
pub(crate) struct OlderMembers {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    peers: Arc<PeerStatus>,
}

impl OlderMembers {
    pub(super) fn new(base: &Base, peers: &Arc<PeerStatus>) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            peers: peers.clone(),
        })
    }

    /// Stops or resumes serving, after new statuses have arrived.
    pub(super) fn check(&self) {
        let why = self.find().map(|older| older.to_string());
        let before = self.lifecycle.set_beside_older(why.clone());
        if let Some(why) = why.filter(|why| Some(why) != before.as_ref()) {
            tracing::error!("{why}");
        }
    }

    /// Fails unless a leader may raise the state to [`OLDEST_APPLY_VERSION`]. The votes for that
    /// leader prove nothing, because old nodes vote too.
    pub(crate) fn expect_none(&self) -> Result<()> {
        if let Some(older) = self.find() {
            return Err(ServiceError::NotReady(older.to_string()));
        }

        let voters = self.cluster.voters();
        let with_this_node = self.peers.fresh(&voters).count() + 1;
        if with_this_node <= voters.len() / 2 {
            return Err(ServiceError::NotReady("the releases of its peers are not known".into()));
        }
        Ok(())
    }

    fn find(&self) -> Option<OlderNodes> {
        if self.applied.apply_version() >= OLDEST_APPLY_VERSION {
            return None;
        }

        let statuses = self.peers.fresh(&self.cluster.others());
        let older = statuses.filter(|(_, view)| is_older(&view.status));
        let names: Vec<_> = older.map(|(_, view)| view.status.name.clone()).collect();
        (!names.is_empty()).then_some(OlderNodes(names))
    }
}

/// Whether a member lacks [`OLDEST_APPLY_VERSION`], or is pinned below that version.
fn is_older(status: &NodeStatus) -> bool {
    status.known_apply_version < OLDEST_APPLY_VERSION
        || (1..OLDEST_APPLY_VERSION).contains(&status.held_apply_version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_previous_release_is_too_old_only_with_a_pin_below_its_own_version() {
        let is_too_old = |(known_apply_version, held_apply_version)| {
            is_older(&NodeStatus { known_apply_version, held_apply_version, ..<_>::default() })
        };
        let (own, before) = (OLDEST_APPLY_VERSION, OLDEST_APPLY_VERSION - 1);
        assert_eq!([(own, 0), (own, own)].map(is_too_old), [false; 2]);
        assert_eq!([(own, before), (before, 0), (0, 0)].map(is_too_old), [true; 3]);
    }
}
