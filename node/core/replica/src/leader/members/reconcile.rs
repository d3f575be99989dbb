//! The leader brings the members to the desired state, with one step of [`super::decide`] at a
//! time.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::MemberChange;
use balsa_consensus::raft::types::{Member, StoredMembership};
use balsa_engine::marks::Mark;
use balsa_protocol::ids::NodeId;

use super::decide::{ClusterView, MemberView, Step};
use super::{Members, reason};
use crate::health::Reason;
use crate::service::Result;
use crate::service::ServiceError::NotReady as Busy;

/// Between two steps. A member that has what the leader's log had one interval ago has caught up:
/// under load none ever has all of it.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long members that answer may take to catch up that far.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a majority may take to confirm this leader.
const CONFIRM_WITHIN: Duration = Duration::from_secs(5);

impl Members {
    /// Runs until the term ends.
    pub(crate) async fn reconcile_members(&self) {
        while !self.term.has_ended() {
            let floor = self.cluster.last_index();
            tokio::time::sleep(INTERVAL).await;
            let waiting = match self.term.holds() && self.lifecycle.accepting().is_ok() {
                true => self.reconcile(floor).await,
                false => Vec::new(),
            };
            let logged = std::mem::replace(&mut *self.waiting.lock(), waiting.clone());
            for why in waiting.iter().filter(|why| !logged.contains(*why)) {
                tracing::info!("members: {why}");
            }
        }
    }

    /// Makes one change at most. Returns the reasons for steps that have to wait.
    async fn reconcile(&self, floor: u64) -> Vec<String> {
        // During an operator's change, or while a node is admitted, there is nothing to decide.
        let Ok(_changing) = self.change_lock.try_lock() else {
            return self.waiting();
        };
        let membership = self.cluster.membership();
        if !self.cluster.is_committed(&membership) {
            return Vec::new();
        }
        if membership.membership().get_joint_config().len() > 1 {
            // A leader failed between the two halves of a change.
            Mark::JointCompleted.note();
            tracing::info!(%membership, "completing an interrupted membership change");
            let finished = self.cluster.change_members(MemberChange::Finish, &membership).await;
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
        let _ = futures::join!(self.peers.exchange_status(), self.ensure_leader());
        loop {
            let view = self.view(membership, floor, Some(asked));
            let is_expected = |member: &MemberView| {
                let said = self.peers.of(member.id);
                let talks = said.is_some_and(|said| said.at >= asked && said.stays());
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
        let cluster = &self.cluster;
        let (matched, ages) = (cluster.matched(), cluster.heartbeat_ages());
        let voters: BTreeSet<_> = membership.voter_ids().collect();
        let one = |(id, member): (&NodeId, &Member)| {
            let own = *id == cluster.own_id();
            let said = self.peers.of(*id).filter(|said| said.is_fresh());
            let answers = said.as_ref().is_some_and(|said| said.stays())
                && asked
                    .is_none_or(|asked| ages.get(id).is_some_and(|age| *age <= asked.elapsed()));
            let index = matched.get(id).copied().flatten().map_or(0, |id| id.index());
            MemberView {
                id: *id,
                name: member.name.clone(),
                ordinal: self.ordinal_of(&member.name),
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
        ClusterView { members, replicas: self.agreement.desired_replicas() }
    }

    /// Carries out `step`. The caller holds `change_lock`.
    pub(super) async fn carry_out(&self, step: Step, membership: &StoredMembership) -> Result<()> {
        self.ensure_leader().await?;
        let name = |id: &NodeId| {
            membership.get_node(id).map_or_else(|| id.to_string(), |member| member.name.clone())
        };
        match step {
            Step::Promote { learner: id, instead_of } => {
                for old in &instead_of {
                    let Some(member) = membership.get_node(old) else { continue };
                    let addr = self.cluster.peers().route(*old, &member.peer_addr);
                    if self.cluster.answers_as(*old, &addr).await {
                        let name = &member.name;
                        return Err(Busy(format!(
                            "{name} answers as {old} again, so {id} stays a learner"
                        )));
                    }
                }
                let voters = membership.voter_ids().filter(|voter| !instead_of.contains(voter));
                let voters = MemberChange::SetVoters(voters.chain([id]).collect());
                tracing::info!(name = name(&id), %id, "promoting to voter");
                self.cluster.change_members(voters, membership).await?;
                Mark::LearnerPromoted.note();
                tracing::info!(name = name(&id), %id, ?instead_of, "promoted to voter");
            }
            Step::RemoveVoter(id) => {
                let remove = MemberChange::RemoveVoter(id);
                self.cluster.change_members(remove, membership).await?;
                Mark::VoterRemoved.note();
                tracing::info!(name = name(&id), %id, "removed; it was a voter");
            }
            Step::RemoveLearner(id) => {
                let remove = MemberChange::RemoveLearner(id);
                self.cluster.change_members(remove, membership).await?;
                tracing::info!(name = name(&id), %id, "removed; it was a learner");
            }
            Step::TransferLeadership { to } => {
                self.hand_over(to, Reason::Removed).await?;
                tracing::info!(
                    to = name(&to),
                    "transferred leadership, since this node is to be removed"
                );
            }
        }
        Ok(())
    }

    /// Waits for the effects under way, and transfers leadership unless `to` has gone meanwhile.
    pub(super) async fn hand_over(&self, to: NodeId, why: Reason) -> Result<()> {
        self.effects.settle().await;
        let limit = 2 * self.cluster.election_timeout() + self.cluster.patience().slack();
        if self.cluster.heartbeat_ages().get(&to).is_none_or(|age| *age > limit) {
            return Err(Busy(format!("{to} does not answer any more")));
        }
        self.elections.transfer(to, why).await
    }

    /// Confirms that this node leads and a majority follows it.
    pub(super) async fn ensure_leader(&self) -> Result<()> {
        if !self.term.holds() {
            return Err(Busy("this node does not lead any more".into()));
        }
        self.lifecycle.accepting()?;
        let confirmed = self.quorum.confirm_own_lead();
        match tokio::time::timeout(CONFIRM_WITHIN, confirmed).await {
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
            let cluster = &self.cluster;
            if *id != cluster.own_id() && !cluster.answers_as(*id, addr).await {
                noted = Err(Busy(format!(
                    "{name} gives the address {addr}, but does not answer there"
                )));
                continue;
            }
            self.ensure_leader().await?;
            let update = MemberChange::Update(*id, now.clone());
            self.cluster.change_members(update, membership).await?;
            let was = &member.peer_addr;
            tracing::info!(name, was, now = addr, "a member's addresses have changed");
            break;
        }
        noted
    }

    /// The member with the addresses that it gives, if the membership has others.
    fn new_addresses(&self, id: NodeId, member: &Member) -> Option<Member> {
        let (peer_addr, client_addr) = if id == self.cluster.own_id() {
            let own = &self.cluster.identity().own;
            (own.peer_addr.clone(), own.client_addr.clone())
        } else {
            let said = self.peers.of(id).filter(|said| said.is_fresh())?;
            (said.status.peer_addr.clone(), said.status.client_addr.clone())
        };
        let now = Member { peer_addr, client_addr, ..member.clone() };
        (now != *member && !now.peer_addr.is_empty()).then_some(now)
    }
}
