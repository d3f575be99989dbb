//! Joining a cluster, and noticing a removal from it.
//!
//! A node that was never a member looks for a cluster until it finds one. It notes the cluster
//! before it asks to join ([`MemberState::Joining`]), so that a crash in between changes nothing.
//! It learns from its own log that it was admitted.

use std::time::Duration;

use balsa_protocol::peer as pb;
use balsa_protocol::peer::peer_client::PeerClient;

use super::Node;
use crate::meta::MemberState;
use crate::node::cluster::Leader;
use crate::raft::bootstrap::{Found, NotYet, meet};

/// Between two attempts, at first.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(300);
/// Between two attempts that failed for the same reason.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(3);
/// How long the leader has to answer; it asks others meanwhile.
const LEADER_TIMEOUT: Duration = Duration::from_secs(8);

impl Node {
    /// Bootstraps a cluster or joins one; returns once this node is a member.
    pub(in crate::node) async fn join_cluster(&self) {
        let (cluster, lifecycle) = (&self.0.cluster, &self.0.lifecycle);
        let (mut logged, mut delay) = (String::new(), RETRY_DELAY_MIN);
        loop {
            if cluster.is_committed_member()
                || cluster.identity.meta.lock().member_state == MemberState::Member
            {
                *lifecycle.joining.lock() = None;
                return self.note_member_state(MemberState::Member);
            }
            if lifecycle.retired.initialized() || lifecycle.fenced.initialized() {
                return;
            }
            if cluster.membership().get_node(&cluster.own_id()).is_some() {
                *lifecycle.joining.lock() = None;
            } else if let Err(why) = self.try_to_join().await {
                delay =
                    if why == logged { (delay * 2).min(RETRY_DELAY_MAX) } else { RETRY_DELAY_MIN };
                if why != logged {
                    tracing::info!("not a member of a cluster yet: {why}");
                    logged = why;
                }
            }
            match cluster.leader() {
                Leader::Unknown => cluster.leader_change(&Leader::Unknown, delay).await,
                // The leader has added this node, and will soon have committed that.
                _ => tokio::time::sleep(RETRY_DELAY_MIN).await,
            }
        }
    }

    async fn try_to_join(&self) -> Result<(), String> {
        let cluster = &self.0.cluster;
        let (identity, peers) = (&cluster.identity, &cluster.peers);
        let fatal_if_io = |error: NotYet| {
            if let NotYet::Meta(error) = &error {
                self.0.fatal.raise(error);
            }
            error.to_string()
        };
        // A node joins an existing cluster rather than bootstrap another one.
        let found = match identity.find_cluster(peers).await {
            Err(NotYet::NoCluster(_)) if identity.may_bootstrap() => {
                identity.bootstrap(&cluster.raft, peers).await.map_err(fatal_if_io)?;
                tracing::info!(replicas = identity.members.len(), "bootstrapped a new cluster");
                return Ok(());
            }
            found => found.map_err(fatal_if_io)?,
        };
        identity.join(found.cluster, peers).map_err(fatal_if_io)?;
        let joined = self.ask_to_join(found).await;
        *self.0.lifecycle.joining.lock() = joined.as_ref().err().cloned();
        joined
    }

    async fn ask_to_join(&self, found: Found) -> Result<(), String> {
        let (id, addr) = found.leader.ok_or("the cluster has no known leader")?;
        let (peers, own) = (&self.0.cluster.peers, &self.0.cluster.identity.own);
        let request = pb::JoinRequest {
            name: own.name.clone(),
            id: peers.own().0,
            peer_addr: own.peer_addr.clone(),
        };
        let answer = peers.call(id, &addr, LEADER_TIMEOUT, request, PeerClient::join).await;
        match answer {
            Ok(response) if response.refused.is_empty() => Ok(()),
            Ok(response) => Err(response.refused),
            Err(status) => Err(format!("the leader at {addr}: {}", status.message())),
        }
    }

    /// Checks whether this node was removed, after a peer did not know it.
    pub(in crate::node) fn check_membership(&self) {
        let Ok(checking) = self.0.members.checking.clone().try_lock_owned() else { return };
        let node = self.clone();
        self.0.fatal.spawn("check_membership", async move {
            node.retire_if_removed().await;
            drop(checking);
        });
    }

    /// Asks the leader, and retires if a majority confirms the removal.
    async fn retire_if_removed(&self) {
        let cluster = &self.0.cluster;
        let (identity, peers, own) = (&cluster.identity, &cluster.peers, cluster.own_id());
        // A node that was never a member asks to join instead.
        if identity.meta.lock().member_state != MemberState::Member
            && !cluster.is_committed_member()
        {
            return;
        }
        let known: Vec<_> = cluster.others().into_iter().map(|(_, member)| member).collect();
        let known = known.iter().chain(identity.others());
        let met = meet(peers, &identity.cluster_name, known).await;
        let leaders = met.into_iter().filter(|one| Some(one.cluster) == peers.cluster());
        for (id, addr) in leaders.filter_map(|one| one.leader) {
            let request = pb::CheckMemberRequest {};
            let answer =
                peers.call(id, &addr, LEADER_TIMEOUT, request, PeerClient::check_member).await;
            let Ok(pb::CheckMemberResponse { member, removed }) = answer else { continue };
            if member {
                return;
            }
            if !removed.is_empty() {
                return self.retire(format!(
                    "was removed from its cluster ({removed}), which does not accept its id {own} \
                     any more. Its data is kept. To start a new node with this name, empty its \
                     data directory"
                ));
            }
        }
    }

    /// Durably marks this node as removed, and ends it.
    fn retire(&self, why: String) {
        self.0.cluster.raft.runtime_config().elect(false);
        self.note_member_state(MemberState::Removed(why.clone()));
        let _ = self.0.lifecycle.retired.set(why);
    }

    fn note_member_state(&self, state: MemberState) {
        if let Err(error) = self.0.cluster.identity.meta.lock().set_member_state(state) {
            self.0.fatal.raise(error);
        }
    }
}
