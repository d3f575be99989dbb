//! Admission: the leader's answers to nodes that ask to join, or whether they were removed.

use std::collections::BTreeSet;

use balsa_consensus::cluster::MemberChange;
use balsa_consensus::raft::bootstrap::identify_at;
use balsa_consensus::raft::types::{Member, StoredMembership};
use balsa_engine::marks::Mark;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer as pb;

use super::decide::MemberView;
use super::{Members, names, reason};
use crate::service::Result;
use crate::service::ServiceError::{Member as Refused, NotReady as Busy};

/// The answer during another change.
pub(super) const BUSY: &str = "another membership change is in progress";

impl Members {
    /// Admits a node as a learner.
    pub(crate) async fn answer_join(&self, request: pb::JoinRequest) -> pb::JoinResponse {
        let Err(error) = self.admit_node(&request).await else {
            return pb::JoinResponse::default();
        };
        let refused = reason(error);
        self.note_candidate(&request, &refused);
        pb::JoinResponse { refused }
    }

    async fn admit_node(&self, request: &pb::JoinRequest) -> Result<()> {
        let (id, name) = (NodeId(request.id), &request.name);
        let _changing = self.change_lock.try_lock().map_err(|_| Busy(BUSY.into()))?;
        if self.cluster.membership().get_node(&id).is_some() {
            return Ok(());
        }
        let Some(replicas) = self.agreement.desired_replicas() else {
            return Err(Refused(
                "no majority of the voters agrees on `replicas` in [cluster]".into(),
            ));
        };
        if self.ordinal_of(name).is_none_or(|ordinal| ordinal >= replicas) {
            return Err(Refused(format!(
                "{name} is not one of the {replicas} desired nodes; raise `replicas` in \
                 [cluster], or add the node with `balsa member add {name}`"
            )));
        }
        self.add_learner(id, name, &request.peer_addr, false).await
    }

    /// Makes the node a learner, after checking its id and those of other nodes with its name. The
    /// caller holds `change_lock`. A `pinned` member is not removed because of `replicas`.
    pub(super) async fn add_learner(
        &self,
        id: NodeId,
        name: &str,
        addr: &str,
        pinned: bool,
    ) -> Result<()> {
        self.ensure_leader().await?;
        let cluster = &self.cluster;
        let membership = cluster.settled_membership().ok_or(Busy(BUSY.into()))?;
        let them = identify_at(cluster.peers(), addr).await;
        let them = them.map_err(|why| {
            Refused(format!("{name} does not answer the leader at {addr}: {why}"))
        })?;
        if (them.id, them.name.as_str()) != (id.0, name) {
            let (found, found_id) = (&them.name, NodeId(them.id));
            return Err(Refused(format!(
                "{name} ({id}) gave the address {addr}, where {found} ({found_id}) answers"
            )));
        }
        if cluster.peers().cluster().is_none_or(|own| own.0[..] != them.cluster_id[..]) {
            return Err(Busy(format!("{name} has not found this cluster yet")));
        }
        self.expect_knows_version(name, them.known_apply_version).await?;
        let stale = self.stale_namesakes(&membership, id, name, addr).await?;
        let member = Member {
            name: name.to_owned(),
            peer_addr: addr.to_owned(),
            client_addr: them.client_addr,
            pinned,
        };
        cluster.change_members(MemberChange::Admit(id, member, stale), &membership).await?;
        Mark::LearnerAdmitted.note();
        tracing::info!(name, %id, addr, "admitted as a learner");
        self.candidates.lock().remove(&id);
        // From now on it is known to be live.
        self.peers.exchange_status().await;
        Ok(())
    }

    /// Learners of the same name that do not answer. A live member of that name is an error, and so
    /// is another live learner: they become voters one at a time. The new node has just
    /// answered at `new_addr`.
    async fn stale_namesakes(
        &self,
        membership: &StoredMembership,
        id: NodeId,
        name: &str,
        new_addr: &str,
    ) -> Result<BTreeSet<NodeId>> {
        let view = self.view(membership, 0, None);
        let (namesakes, others): (Vec<_>, Vec<_>) =
            view.members.iter().filter(|one| one.id != id).partition(|one| one.name == name);
        for MemberView { id: old, live, .. } in &namesakes {
            let addr = membership.get_node(old).map(|member| member.peer_addr.as_str());
            let addr = self.cluster.peers().route(*old, addr.unwrap_or_default());
            if *live && addr == new_addr {
                return Err(Refused(format!(
                    "{name} has just replaced the member {old} at its address, and is admitted in \
                     a few seconds, when that member has stayed silent"
                )));
            }
            if *live || self.cluster.answers_as(*old, &addr).await {
                return Err(Refused(format!(
                    "two live nodes of one name: {name} is a member as {old} and answered within \
                     the last seconds; this one is {id}. If the other is gone for good, this one \
                     is admitted soon; else give it another name, or stop it"
                )));
            }
        }
        if let Some(other) = others.iter().find(|one| !one.voter && !one.pinned && one.live) {
            let name = &other.name;
            return Err(Busy(format!("{name} is becoming a voter; nodes join one at a time")));
        }
        Ok(namesakes.iter().filter(|one| !one.voter).map(|one| one.id).collect())
    }

    /// Whether a node belongs to the cluster. Only a leader that a majority follows denies it.
    pub(crate) async fn answer_check_member(&self, id: NodeId) -> pb::CheckMemberResponse {
        if self.ensure_leader().await.is_err() {
            if self.cluster.is_stranger(id) {
                Mark::RemovalUnconfirmed.note();
            }
            return pb::CheckMemberResponse::default();
        }
        // Read after the majority has confirmed: later leaders know at least this membership.
        let membership = self.cluster.settled_membership();
        let Some(membership) = membership.filter(|settled| settled.get_node(&id).is_none()) else {
            let member = !self.cluster.is_stranger(id);
            return pb::CheckMemberResponse { member, removed: String::new() };
        };
        let index = membership.log_id().map_or(0, |id| id.index());
        let names = names(membership.nodes().map(|(_, member)| &member.name));
        let own = self.cluster.own_name();
        let removed =
            format!("since index {index} the members are {names}, according to the leader {own}");
        pb::CheckMemberResponse { member: false, removed }
    }
}
