//! Whether the cluster that a waiting node joins has all entries of that node's log. Only then may
//! the node delete its data.
//!
//! A longer or newer log proves nothing, because after a restore it can have other entries. So the
//! node asks for its own last entry. Whatever cannot be compared counts as missing.

use std::sync::Arc;
use std::time::Duration;

use balsa_consensus::cluster::Cluster;
use balsa_consensus::raft::bootstrap::Met;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::{ShowLogRequest, ShowLogResponse};
use parking_lot::Mutex;

const TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct Coverage {
    cluster: Arc<Cluster>,
    /// A recovered cluster begins with an empty log, so it cannot be asked later.
    chosen: Mutex<Option<Covered>>,
}

/// The log of the node `by` had the entries of this node's log up to `index`.
#[derive(Clone, Copy)]
struct Covered {
    by: u64,
    index: u64,
}

impl Coverage {
    pub(super) fn new(cluster: &Arc<Cluster>) -> Self {
        Self { cluster: cluster.clone(), chosen: Mutex::default() }
    }

    /// Asks the node from whose log an operator is about to recover the cluster.
    pub(super) async fn compare_with_chosen(&self, name: &str) {
        let index = self.cluster.reach();
        let shown = match self.cluster.identity().configured_addr(name) {
            Some(addr) => self.ask(&addr, index).await,
            None => None,
        };
        let log = shown.filter(|shown| shown.has_entry).and_then(|shown| shown.log);
        *self.chosen.lock() = log.map(|log| Covered { by: log.id, index });
    }

    /// Whether the working cluster of these `members` has all entries of this node's log.
    pub(super) async fn is_complete(&self, members: &[Met<'_>]) -> bool {
        let index = self.cluster.reach();
        let chosen = *self.chosen.lock();
        for member in members {
            let is_recovered = self.cluster.peers().cluster() != Some(member.cluster);
            let chosen = chosen.filter(|it| is_recovered && it.index == index);
            let leader = member.leader.as_ref().map(|(id, _)| *id);
            let shown = self.ask(&member.place.peer_addr, index).await;
            if shown.is_some_and(|shown| proves(&shown, leader, chosen)) {
                return true;
            }
        }
        false
    }

    /// Asks the node at `addr` whether it has the same entry at `index`.
    async fn ask(&self, addr: &str, index: u64) -> Option<ShowLogResponse> {
        let request = ShowLogRequest { index, hash: self.cluster.entry_hash(index).await? };
        let peers = self.cluster.peers();
        peers.call(NodeId(0), addr, TIMEOUT, request, PeerClient::show_log).await.ok()
    }
}

/// A follower may be about to drop the entry, so only the leader counts. Of all nodes, only the
/// chosen one keeps its id in a recovery, so a second attempt from another log lacks that id.
fn proves(shown: &ShowLogResponse, leader: Option<NodeId>, chosen: Option<Covered>) -> bool {
    let is_leader = shown.log.as_ref().is_some_and(|log| Some(NodeId(log.id)) == leader);
    let is_member = |chosen: Covered| shown.members.iter().any(|member| member.id == chosen.by);
    (is_leader && shown.has_entry) || chosen.is_some_and(is_member)
}

#[cfg(test)]
mod tests {
    use balsa_protocol::admin::{ClusterMember, MemberLog};

    use super::*;

    fn sole_member(id: u64, has_entry: bool) -> ShowLogResponse {
        let log = Some(MemberLog { id, ..MemberLog::default() });
        let members = vec![ClusterMember { id, ..ClusterMember::default() }];
        ShowLogResponse { log, members, has_entry, ..ShowLogResponse::default() }
    }

    #[test]
    fn only_the_leaders_log_proves_that_the_cluster_has_an_entry() {
        let leader = Some(NodeId(1));
        assert!(proves(&sole_member(1, true), leader, None));
        assert!(!proves(&sole_member(1, false), leader, None));
        assert!(!proves(&sole_member(2, true), leader, None));
    }

    #[test]
    fn a_second_recovery_from_another_log_proves_nothing() {
        let chosen = Some(Covered { by: 1, index: 90 });
        assert!(proves(&sole_member(1, false), Some(NodeId(1)), chosen));
        assert!(!proves(&sole_member(2, false), Some(NodeId(2)), chosen));
    }
}
