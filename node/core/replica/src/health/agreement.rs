//! What the voters' files ask for.

use std::collections::BTreeMap;
use std::sync::Arc;

use balsa_consensus::cluster::Cluster;
use balsa_protocol::admin::DesiredState;

use crate::base::{Base, Files};
use crate::desired;
use crate::health::PeerStatus;

/// Compares the files of the voters.
pub(crate) struct Agreement {
    cluster: Arc<Cluster>,
    files: Files,
    peers: Arc<PeerStatus>,
}

impl Agreement {
    pub(crate) fn new(base: &Base, peers: &Arc<PeerStatus>) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            files: base.files.clone(),
            peers: peers.clone(),
        })
    }

    /// The desired state, if a majority of the voters agrees on it.
    pub(crate) fn agreed_state(&self) -> Option<DesiredState> {
        let (states, voters) = self.desired_states();
        desired::agreed(states.values(), voters).cloned()
    }

    /// The desired states of the voters that were heard from recently, by name; and the number of
    /// voters.
    pub(crate) fn desired_states(&self) -> (BTreeMap<String, DesiredState>, usize) {
        let (cluster, voters) = (&self.cluster, self.cluster.voters());
        let said = self.peers.fresh(&voters);
        let mut states: BTreeMap<_, _> = said
            .filter_map(|(_, view)| Some((view.status.name.clone(), view.status.desired.clone()?)))
            .collect();
        if voters.iter().any(|(id, _)| *id == cluster.own_id()) {
            states.insert(cluster.own_name().to_owned(), self.files.get().desired.clone());
        }
        (states, voters.len())
    }

    /// The desired number of nodes, if a majority of the voters agrees on it.
    pub(crate) fn desired_replicas(&self) -> Option<u32> {
        let (states, voters) = self.desired_states();
        desired::agreed_replicas(states.values(), voters)
    }
}
