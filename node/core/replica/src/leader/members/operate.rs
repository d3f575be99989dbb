//! Operators' changes: a node added, promoted or removed, or another leader. The leader carries
//! them out.

use std::time::{Duration, Instant};

use balsa_consensus::raft::types::StoredMembership;
use balsa_protocol::admin;
use balsa_protocol::admin::member_change::Kind;
use balsa_protocol::ids::NodeId;

use super::admit::BUSY;
use super::decide::{ClusterView, MemberView, Step};
use super::{Members, names};
use crate::health::Reason;
use crate::service::Result;
use crate::service::ServiceError::{Member as Refused, NotReady as Busy};

/// How long members that answer may take to catch up with the log as it is when an operator asks.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node that wants to join may take to ask a new leader.
const CANDIDATES_ASK_WITHIN: Duration = Duration::from_secs(5);

impl Members {
    /// Changes the members as an operator asks; returns what was done, in words. A repeated request
    /// succeeds again.
    pub(crate) async fn change_members(&self, request: &admin::MemberChange) -> Result<String> {
        let _changing = self.change_lock.lock().await;
        self.ensure_leader().await?;
        let cluster = &self.cluster;
        let membership = cluster.settled_membership().ok_or_else(|| Busy(BUSY.into()))?;
        let (floor, asked) = (cluster.last_index(), Instant::now());
        let view = self.settled_view(&membership, floor, SETTLE_TIMEOUT).await;
        match request.kind() {
            Kind::Add => self.add(&request.name, &view).await,
            Kind::Promote => self.promote(request, &view, &membership).await,
            Kind::Remove => self.remove(request, &view, &membership).await,
            Kind::TransferLeader => self.transfer(request, &view, asked).await,
            Kind::Unspecified => {
                Err(Refused("this version of balsa does not know this change".into()))
            }
        }
    }

    async fn promote(
        &self,
        request: &admin::MemberChange,
        view: &ClusterView,
        membership: &StoredMembership,
    ) -> Result<String> {
        let member = find(view, request, |member| !member.voter)?;
        if !member.voter {
            let step = view.promote(member);
            let step =
                step.map_err(|why| Refused(format!("{} stays a learner: {why}", member.name)))?;
            self.carry_out(step, membership).await?;
        }
        Ok(format!("{} ({}) is a voter now", member.name, member.id))
    }

    async fn remove(
        &self,
        request: &admin::MemberChange,
        view: &ClusterView,
        membership: &StoredMembership,
    ) -> Result<String> {
        let (name, id) = (&request.name, NodeId(request.id));
        if id.0 != 0 && !view.members.iter().any(|member| member.id == id) {
            return Ok(format!("{name} ({id}) is removed"));
        }
        let member = find(view, request, |_| true)?;
        if !request.yes {
            expect_not_desired(member, view)?;
        }
        let step = view
            .remove(member)
            .map_err(|why| Refused(format!("{} cannot be removed: {why}", member.name)))?;
        let was_leader = matches!(step, Step::TransferLeadership { .. });
        self.carry_out(step, membership).await?;
        if was_leader {
            return Err(Busy("it was the leader; leadership was transferred first".into()));
        }
        let kind = if member.voter { "voter" } else { "learner" };
        Ok(format!("{} ({}) is removed; it was a {kind}", member.name, member.id))
    }

    async fn add(&self, name: &str, view: &ClusterView) -> Result<String> {
        if view.is_desired(self.ordinal_of(name)) {
            return Err(Refused(format!(
                "{name} is one of the desired nodes: it joins when it is started"
            )));
        }
        let live = view.members.iter().find(|member| member.name == name && member.live);
        let id = match live {
            Some(MemberView { id, voter: true, .. }) => {
                return Err(Refused(format!(
                    "{name} is a member already ({id}); `balsa member list` shows all"
                )));
            }
            Some(learner) => learner.id,
            None => self.add_candidate(name).await?,
        };
        Ok(format!(
            "{name} ({id}) is a learner now; `balsa member promote {name}` makes it a voter"
        ))
    }

    /// Admits a node that has asked to join, as a learner.
    async fn add_candidate(&self, name: &str) -> Result<NodeId> {
        let candidates = self.candidates();
        let Some(candidate) = candidates.iter().rev().find(|candidate| candidate.name == name)
        else {
            if self.cluster.leader_age() < CANDIDATES_ASK_WITHIN {
                return Err(Busy(format!("{name} has not asked the new leader yet")));
            }
            return Err(Refused(format!(
                "{name} has not asked to join; start it first (`balsa serve --name {name}` with \
                 this cluster's configuration): it asks every few seconds until it is added"
            )));
        };
        let id = NodeId(candidate.id);
        self.add_learner(id, name, &candidate.peer_addr, true).await?;
        Ok(id)
    }

    async fn transfer(
        &self,
        request: &admin::MemberChange,
        view: &ClusterView,
        asked: Instant,
    ) -> Result<String> {
        let (name, cluster) = (request.name.as_str(), &self.cluster);
        let to = if name.is_empty() {
            if ![0, cluster.own_id().0].contains(&request.id) {
                // An earlier attempt, whose answer was lost, has made this node the leader.
                return Ok(format!("{} leads now", cluster.own_name()));
            }
            let best = self.elections.best_successor(asked);
            let best = view.members.iter().find(|member| Some(member.id) == best);
            best.filter(|member| member.answers && member.caught_up)
                .ok_or_else(|| Refused("no other voter answers and has caught up".into()))?
        } else {
            find(view, request, |_| true)?
        };
        let why = match to {
            MemberView { own: true, .. } => return Ok(format!("{name} leads")),
            MemberView { voter: false, .. } => "is a learner; promote it first",
            MemberView { answers: false, .. } => "does not answer",
            MemberView { caught_up: false, .. } => "has not caught up with the log",
            _ => {
                self.hand_over(to.id, Reason::Operator).await?;
                return Ok(format!("{} leads now", to.name));
            }
        };
        Err(Refused(format!("{name} cannot lead: it {why}")))
    }
}

/// Refuses to remove a desired member, which would be admitted again as soon as it asks.
fn expect_not_desired(member: &MemberView, view: &ClusterView) -> Result<()> {
    let is_other =
        |other: &MemberView| other.name == member.name && other.id != member.id && other.voter;
    let Some(replicas) = view.replicas.filter(|_| view.is_desired(member.ordinal)) else {
        return Ok(());
    };
    if view.members.iter().any(is_other) {
        return Ok(());
    }
    Err(Refused(format!(
        "{name} is one of the {replicas} desired nodes. To shrink the cluster, lower `replicas` in \
         [cluster]: the nodes with the highest ordinals are removed. A lost volume needs no \
         removal: empty it and start {name}. With --yes, {name} is removed, and can join again \
         only with an empty data directory",
        name = member.name
    )))
}

/// Finds the member with a name or an id; of several, the one that `suits`.
fn find<'a>(
    view: &'a ClusterView,
    request: &admin::MemberChange,
    suits: fn(&MemberView) -> bool,
) -> Result<&'a MemberView> {
    let name = request.name.as_str();
    let is_meant = |member: &&MemberView| match request.id {
        0 => member.name == name || member.id.to_string() == name,
        id => member.id.0 == id,
    };
    let mut found: Vec<_> = view.members.iter().filter(is_meant).collect();
    if found.len() > 1 {
        found.retain(|member| suits(member));
    }
    match found[..] {
        [one] => Ok(one),
        [] => {
            let names = names(view.members.iter().map(|member| &member.name));
            Err(Refused(format!("{name} is not a member; the members are {names}")))
        }
        _ => {
            let ids: Vec<_> = found.iter().map(|member| member.id.to_string()).collect();
            let ids = ids.join(", ");
            Err(Refused(format!("several members are called {name}; say which by its id: {ids}")))
        }
    }
}
