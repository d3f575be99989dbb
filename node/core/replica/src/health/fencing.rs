//! Fences this node if its state differs from the majority's.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::fatal::Fatal;
use balsa_consensus::raft::exchange::{DigestComparison, Digests, compare, first_difference};
use balsa_engine::marks::Event;
use balsa_protocol::ids::{Digest, NodeId};
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::{admin, peer};

use crate::base::{Applied, Base, Lifecycle, Volume};
use crate::health::{Elections, Health, PeerStatus};

/// Timeout for all digests of a peer.
const DIGESTS_TIMEOUT: Duration = Duration::from_millis(900);

/// Compares digests with the other voters.
pub(crate) struct Fencing {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    volume: Arc<Volume>,
    fatal: Fatal,
    peers: Arc<PeerStatus>,
    elections: Arc<Elections>,
}

impl Fencing {
    pub(crate) fn new(base: &Base, health: &Health) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            volume: base.volume.clone(),
            fatal: base.fatal.clone(),
            peers: health.peers.clone(),
            elections: health.elections.clone(),
        })
    }

    /// Compares digests. `odd` are the nodes that differed from the majority at the last
    /// comparison.
    pub(super) async fn check_digests(&self, odd: &mut Vec<NodeId>) {
        let lifecycle = &self.lifecycle;
        // A restored node serves nothing anyway. If it differs, it may have writes that the others
        // have lost, and a fence would keep an operator from recovering those.
        if lifecycle.is_fenced() || self.cluster.is_muted() {
            return;
        }
        let (voters, own) = (self.cluster.voters(), self.cluster.own_id());
        let said: Vec<_> = self.peers.fresh(&voters).collect();
        let others = comparable(said.iter().map(|(id, view)| (*id, &view.status)));
        let named = others.values().flat_map(|digests| digests.keys());
        let reader = self.applied.reader();
        let ours = named.filter_map(|index| Some((*index, reader.digest_at(*index)?))).collect();
        let votes = voters.iter().any(|(id, _)| *id == own);
        let verdict = compare(&ours, votes, &others, voters.len());
        let undecided = match &verdict {
            DigestComparison::Undecided(index) => Some(format!(
                "the nodes' states differ at index {index} and none has a majority; no commands \
                 are accepted"
            )),
            _ => None,
        };
        let before = lifecycle.set_undecided(undecided.clone());
        if let (Some(why), None) = (undecided, before) {
            tracing::error!("{why}");
        }
        let differ = match verdict {
            DigestComparison::OthersDiffer(ids) => ids,
            DigestComparison::Fence { index, own, majority, witness } => {
                return self.fence(index, own, majority, witness).await;
            }
            DigestComparison::Agrees | DigestComparison::Undecided(_) => Vec::new(),
        };
        if !differ.is_empty() && differ != *odd {
            Event::Diverged.note();
            tracing::error!(ids = ?differ, "these nodes' states differ from the majority's");
        }
        *odd = differ;
    }

    /// Durably fences this node, which then serves nothing.
    async fn fence(&self, index: u64, own: Digest, majority: Digest, witness: NodeId) {
        let first = self.first_difference_with(witness).await.unwrap_or(index);
        let (own, majority) = (own.short(), majority.short());
        let why = format!(
            "its state differs from the majority's: first seen at index {first} (at {index} its \
             digest is {own}, the majority's {majority}); it serves nothing any more. Its data \
             directory may have writes that the others have lost: keep a copy of it before you \
             replace the node (docs/operating/recovery.md, A lost node)"
        );
        Event::Diverged.note();
        tracing::error!("this node fences itself: {why}");
        self.lifecycle.fence(why.clone());
        self.cluster.fence();
        if let Err(error) = self.volume.applier().fence(why).await {
            self.fatal.raise(error);
        }
        self.elections.give_up_leadership().await;
        if let Err(error) = self.cluster.stop().await {
            self.fatal.raise(error);
        }
    }

    async fn first_difference_with(&self, witness: NodeId) -> Option<u64> {
        let cluster = &self.cluster;
        let addr = cluster.peers().addr_of(witness)?;
        let (request, rpc) = (peer::DigestsRequest {}, PeerClient::digests);
        let theirs =
            cluster.peers().call(witness, &addr, DIGESTS_TIMEOUT, request, rpc).await.ok()?;
        let own = self.applied.recent_digests(usize::MAX);
        first_difference(&digests(&own), &digests(&theirs.digests))
    }
}

/// The digests of the nodes that are not fenced. A fenced node computes no new ones. Since a status
/// has digests at some indexes only, the others would soon have none in common with it.
fn comparable<'a>(
    said: impl Iterator<Item = (NodeId, &'a admin::NodeStatus)>,
) -> BTreeMap<NodeId, Digests> {
    let unfenced = said.filter(|(_, status)| status.fenced.is_empty());
    unfenced.map(|(id, status)| (id, digests(&status.recent))).collect()
}

fn digests(said: &[admin::IndexDigest]) -> Digests {
    said.iter()
        .filter_map(|one| Some((one.index, Digest::try_from(&one.digest[..]).ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fenced_node_does_not_make_the_others_undecided() {
        // After more than 64 entries, a status has every second index.
        let status = |first: u64, byte: u8, fenced: &str| {
            let digest = |index| admin::IndexDigest { index, digest: vec![byte; 32].into() };
            let recent = (first..=100).step_by(2).map(digest).collect();
            admin::NodeStatus { recent, fenced: fenced.into(), ..admin::NodeStatus::default() }
        };
        let (healthy, fenced) = (status(0, 1, ""), status(1, 2, "its state differs"));
        let others = comparable([(NodeId(2), &healthy), (NodeId(3), &fenced)].into_iter());
        let own = (0..=100).map(|index| (index, Digest([1; 32]))).collect();
        assert_eq!(compare(&own, true, &others, 3), DigestComparison::Agrees);
    }
}
