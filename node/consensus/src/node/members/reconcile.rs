//! The leader brings the members to the desired state, with one step of [`super::decide`] at a
//! time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use balsa_protocol::ids::NodeId;
use openraft::ChangeMembers;
use openraft::raft::Precondition;

use super::decide::{ClusterView, MemberView, Step};
use super::{Node, reason};
use crate::raft::types::{Member, StoredMembership};
use crate::service::ServiceError::NotReady as Busy;
use crate::service::{Result, ServiceError};

/// Between two steps. A member that has what the leader's log had one interval ago has caught up:
/// under load none ever has all of it.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long members that answer may take to catch up that far.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a change may take to be committed before the next step takes it up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);

impl Node {
    /// Runs until the node stops.
    pub(in crate::node) async fn reconcile_members(&self) {
        let (cluster, members) = (&self.0.cluster, &self.0.members);
        let (mut last_index, mut logged) = (u64::MAX, Vec::new());
        loop {
            tokio::time::sleep(INTERVAL).await;
            cluster.peers.set_addrs(cluster.membership().nodes());
            let floor = std::mem::replace(&mut last_index, cluster.last_index());
            let waiting = match cluster.is_leader() && self.0.lifecycle.accepting().is_ok() {
                true => self.reconcile(floor).await,
                false => Vec::new(),
            };
            for why in waiting.iter().filter(|why| !logged.contains(*why)) {
                tracing::info!("members: {why}");
            }
            members.waiting.lock().clone_from(&waiting);
            logged = waiting;
        }
    }

    /// Makes one change at most. Returns the reasons for steps that have to wait.
    async fn reconcile(&self, floor: u64) -> Vec<String> {
        // During an operator's change, or while a node is admitted, there is nothing to decide.
        let Ok(_turn) = self.0.members.turn.try_lock() else {
            return self.0.members.waiting();
        };
        let membership = self.0.cluster.membership();
        if !self.0.cluster.is_committed(&membership) {
            return Vec::new();
        }
        if membership.membership().get_joint_config().len() > 1 {
            // A leader failed between the two halves of a change.
            tracing::info!(%membership, "completing an interrupted membership change");
            let finish = ChangeMembers::AddVoterIds(BTreeSet::new());
            let finished = self.change_membership(finish, false, &membership).await;
            return finished.err().map(reason).into_iter().collect();
        }
        let (mut step, mut waiting) = self.view(&membership, floor, None).next();
        if step.is_some() {
            // A status of a few seconds ago is not enough: a voter that died since would cost the
            // majority.
            (step, waiting) = self.settled_view(&membership, floor, SETTLE_TIMEOUT).await.next();
        }
        let done = match step {
            Some(step) => self.carry_out(step, &membership).await,
            None => self.update_addresses(&membership).await,
        };
        waiting.extend(done.err().map(reason));
        waiting
    }

    /// Asks every member, and returns the cluster as it is then. Members that answer have `timeout`
    /// to catch up with the log up to `floor`, except fenced ones.
    pub(super) async fn settled_view(
        &self,
        membership: &StoredMembership,
        floor: u64,
        timeout: Duration,
    ) -> ClusterView {
        let asked = Instant::now();
        // Confirming its leadership, the leader asks every member's Raft at once.
        let _ = futures::join!(self.exchange_status(), self.ensure_leader());
        loop {
            let view = self.view(membership, floor, Some(asked));
            let is_expected = |member: &MemberView| {
                let said = self.0.peer_status.of(member.id);
                let talks =
                    said.is_some_and(|said| said.at >= asked && said.status.fenced.is_empty());
                talks && !(member.answers && member.caught_up)
            };
            if asked.elapsed() >= timeout || !view.members.iter().any(is_expected) {
                return view;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// The cluster as this leader sees it. A member has caught up if its log goes to `floor`, and
    /// answers only if its Raft did since `asked`.
    pub(super) fn view(
        &self,
        membership: &StoredMembership,
        floor: u64,
        asked: Option<Instant>,
    ) -> ClusterView {
        let cluster = &self.0.cluster;
        let (matched, ages) = (cluster.matched(), cluster.heartbeat_ages());
        let voters: BTreeSet<_> = membership.voter_ids().collect();
        let one = |(id, member): (&NodeId, &Member)| {
            let own = *id == cluster.own_id();
            let said = self.0.peer_status.of(*id).filter(|said| said.is_fresh());
            let answers = said.as_ref().is_some_and(|said| said.status.fenced.is_empty())
                && asked
                    .is_none_or(|asked| ages.get(id).is_some_and(|age| *age <= asked.elapsed()));
            let index = matched.get(id).copied().flatten().map_or(0, |id| id.index());
            MemberView {
                id: *id,
                name: member.name.clone(),
                ordinal: self.0.members.ordinal_of(&member.name),
                voter: voters.contains(id),
                pinned: member.pinned,
                live: own || said.is_some(),
                answers: own || answers,
                caught_up: own || index >= floor,
                own,
            }
        };
        let mut members: Vec<_> = membership.nodes().map(one).collect();
        members.sort_by(|left, right| {
            (left.ordinal, &left.name, left.id).cmp(&(right.ordinal, &right.name, right.id))
        });
        ClusterView { members, replicas: self.desired_replicas() }
    }

    /// Carries out `step`. The caller holds `turn`.
    pub(super) async fn carry_out(&self, step: Step, membership: &StoredMembership) -> Result<()> {
        self.ensure_leader().await?;
        let name = |id: &NodeId| {
            membership.get_node(id).map_or_else(|| id.to_string(), |member| member.name.clone())
        };
        match step {
            Step::Promote { learner: id, instead_of } => {
                for old in &instead_of {
                    let Some(member) = membership.get_node(old) else { continue };
                    if self.0.cluster.answers_as(*old, &member.peer_addr).await {
                        let name = &member.name;
                        return Err(Busy(format!(
                            "{name} answers as {old} again, so {id} stays a learner"
                        )));
                    }
                }
                let voters = membership.voter_ids().filter(|voter| !instead_of.contains(voter));
                let voters = ChangeMembers::ReplaceAllVoters(voters.chain([id]).collect());
                tracing::info!(name = name(&id), %id, "promoting to voter");
                self.change_membership(voters, false, membership).await?;
                tracing::info!(name = name(&id), %id, ?instead_of, "promoted to voter");
            }
            Step::RemoveVoter(id) => {
                let remove = ChangeMembers::RemoveVoters(BTreeSet::from([id]));
                self.change_membership(remove, false, membership).await?;
                tracing::info!(name = name(&id), %id, "removed; it was a voter");
            }
            Step::RemoveLearner(id) => {
                let remove = ChangeMembers::RemoveNodes(BTreeSet::from([id]));
                self.change_membership(remove, true, membership).await?;
                tracing::info!(name = name(&id), %id, "removed; it was a learner");
            }
            Step::TransferLeadership { to } => {
                self.0.cluster.transfer_leadership(to).await?;
                tracing::info!(
                    to = name(&to),
                    "transferred leadership, since this node is to be removed"
                );
            }
        }
        Ok(())
    }

    /// Changes the membership, if it is still the one that the decision was made for.
    pub(super) async fn change_membership(
        &self,
        changes: ChangeMembers<NodeId, Member>,
        retain: bool,
        decided_for: &StoredMembership,
    ) -> Result<()> {
        let (raft, last_membership_log_id) = (self.0.cluster.raft.clone(), *decided_for.log_id());
        // In a task of its own: a change that was begun goes on when its caller gives up.
        let change = tokio::spawn(async move {
            let same = [Precondition::LastMembershipLogId { last_membership_log_id }];
            raft.change_membership_if(changes, retain, same).await
        });
        let why = match tokio::time::timeout(CHANGE_TIMEOUT, change).await {
            Ok(Ok(Ok(_))) => return Ok(()),
            Ok(Ok(Err(error))) => format!("the membership was not changed: {error}"),
            Ok(Err(stopped)) => stopped.to_string(),
            Err(_) => return Err(ServiceError::OutcomeUnknown),
        };
        Err(Busy(why))
    }

    /// Confirms that this node leads and a majority follows it.
    pub(super) async fn ensure_leader(&self) -> Result<()> {
        if !self.0.cluster.is_leader() {
            return Err(Busy("this node does not lead any more".into()));
        }
        self.0.lifecycle.accepting()?;
        let confirmed = self.0.reads.leadership.read_index();
        match tokio::time::timeout(CHANGE_TIMEOUT, confirmed).await {
            Ok(confirmed) => confirmed.map(drop),
            Err(_) => Err(Busy("no majority confirms that this node leads".into())),
        }
    }

    /// Updates the addresses of one member, if it answers there.
    async fn update_addresses(&self, membership: &StoredMembership) -> Result<()> {
        let mut noted = Ok(());
        for (id, member) in membership.nodes() {
            let Some(now) = self.new_addresses(*id, member) else { continue };
            let (name, addr) = (&now.name, &now.peer_addr);
            let cluster = &self.0.cluster;
            if *id != cluster.own_id() && !cluster.answers_as(*id, addr).await {
                noted = Err(Busy(format!(
                    "{name} gives the address {addr}, but does not answer there"
                )));
                continue;
            }
            self.ensure_leader().await?;
            let update = ChangeMembers::SetNodes(BTreeMap::from([(*id, now.clone())]));
            self.change_membership(update, true, membership).await?;
            let was = &member.peer_addr;
            tracing::info!(name, was, now = addr, "a member's addresses have changed");
            break;
        }
        noted
    }

    /// The member with the addresses that it gives, if the membership has others.
    fn new_addresses(&self, id: NodeId, member: &Member) -> Option<Member> {
        let (peer_addr, client_addr) = if id == self.0.cluster.own_id() {
            let own = &self.0.cluster.identity.own;
            (own.peer_addr.clone(), own.client_addr.clone())
        } else {
            let said = self.0.peer_status.of(id).filter(|said| said.is_fresh())?;
            (said.status.peer_addr.clone(), said.status.client_addr.clone())
        };
        let now = Member { peer_addr, client_addr, ..member.clone() };
        (now != *member && !now.peer_addr.is_empty()).then_some(now)
    }
}
