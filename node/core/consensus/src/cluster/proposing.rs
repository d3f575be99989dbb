//! Changes of the log: commands, memberships, and trimming.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use balsa_engine::command::Reply;
use balsa_engine::fail_point::FailPoint;
use balsa_protocol::ids::NodeId;
use openraft::errors::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::raft::{ClientWriteResult, Precondition};
use openraft::type_config::alias::CommittedLeaderIdOf;
use openraft::{ChangeMembers, EntryPayload, RaftMetrics};
use tokio::sync::oneshot;

use crate::client_thread;
use crate::cluster::{Cluster, not_leader};
use crate::error::{Result, ServiceError};
use crate::raft::types::{Command, Member, Membership, StoredMembership, TypeConfig};

/// How long a change of membership may take to be committed before the next step takes it up.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long the state may take to become durable before the log is trimmed.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a purge waits for members that are only just behind it.
const PURGE_GRACE: Duration = Duration::from_secs(1);
/// How long it waits for their streams to end. One that is being opened can take three seconds.
const PURGE_TIMEOUT: Duration = Duration::from_secs(4);
const PURGE_INTERVAL: Duration = Duration::from_millis(20);

/// A command that was proposed. Completes when it is applied, or its fate cannot be learned.
#[derive(Debug)]
pub struct Proposal(pub(super) oneshot::Receiver<ClientWriteResult<TypeConfig>>);

/// A term in which this node has led.
#[derive(Debug, Clone, Copy)]
pub struct LeaderTerm(CommittedLeaderIdOf<TypeConfig>);

/// One change of the membership.
#[derive(Debug)]
pub enum MemberChange {
    /// Adds a learner, and removes these others.
    Admit(NodeId, Member, BTreeSet<NodeId>),
    /// Replaces the voters. Those that are left out are removed.
    SetVoters(BTreeSet<NodeId>),
    /// Removes a voter.
    RemoveVoter(NodeId),
    /// Removes a learner.
    RemoveLearner(NodeId),
    /// Replaces the addresses of a member.
    Update(NodeId, Member),
    /// Completes a joint membership.
    Finish,
}

impl Proposal {
    /// Whether it would complete at once. A refused one does.
    pub fn has_result(&self) -> bool {
        !self.0.is_empty()
    }
}

impl Future for Proposal {
    type Output = Result<Reply>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|answer| match answer {
            Ok(Ok(response)) => Ok(response.data),
            Ok(Err(ClientWriteError::ForwardToLeader(to))) => Err(not_leader(to)),
            // Another leader's log replaced the entry, or Raft has stopped.
            Ok(Err(_)) | Err(_) => Err(ServiceError::OutcomeUnknown),
        })
    }
}

impl Cluster {
    /// Has a command replicated and applied, if this node leads.
    pub async fn propose(&self, command: Command) -> Result<Proposal> {
        let (responder, answered) = self.responder();
        let written = self.raft.client_write_ff(command, Some(responder)).await;
        written.map(|()| answered).map_err(|_| ServiceError::ShuttingDown)
    }

    /// The present term, for [`Self::propose_in`], if this node leads.
    pub fn leader_term(&self) -> Result<LeaderTerm> {
        Ok(LeaderTerm(self.raft.as_leader().map_err(not_leader)?.to_committed_leader_id()))
    }

    /// Like [`Self::propose`], but the command is refused in any other term.
    pub async fn propose_in(&self, term: LeaderTerm, command: Command) -> Result<Proposal> {
        let (responder, answered) = self.responder();
        let written = self.raft.write(command).with_leader(term.0).responder(responder).await;
        written.map(|()| answered).map_err(|_| ServiceError::ShuttingDown)
    }

    /// How long recent commands of this leader took from their proposal to their commit.
    pub fn commit_time(&self) -> Duration {
        self.commit_time.median()
    }

    fn responder(
        &self,
    ) -> (ProgressResponder<TypeConfig, ClientWriteResult<TypeConfig>>, Proposal) {
        client_thread::forbid();
        if !self.commit_time.is_due() {
            let (responder, answered) = ProgressResponder::<TypeConfig, _>::complete_only();
            return (responder, Proposal(answered));
        }
        let (responder, committed, answered) = ProgressResponder::<TypeConfig, _>::new();
        self.commit_time.measure(async { committed.await.is_ok() });
        (responder, Proposal(answered))
    }

    /// Changes the membership, if it is still the one that the decision was made for.
    pub async fn change_members(
        &self,
        change: MemberChange,
        decided_for: &StoredMembership,
    ) -> Result<()> {
        let finish = || ChangeMembers::AddVoterIds(BTreeSet::new());
        let (voters, changes) = match change {
            MemberChange::Admit(id, member, stale) => {
                let add = ChangeMembers::AddNodes([(id, member)].into());
                (None, ChangeMembers::Batch(vec![ChangeMembers::RemoveNodes(stale), add]))
            }
            MemberChange::SetVoters(voters) => (Some(voters), finish()),
            MemberChange::RemoveVoter(id) => {
                (Some(decided_for.voter_ids().filter(|voter| *voter != id).collect()), finish())
            }
            MemberChange::RemoveLearner(id) => (None, ChangeMembers::RemoveNodes([id].into())),
            MemberChange::Update(id, member) => {
                (None, ChangeMembers::SetNodes([(id, member)].into()))
            }
            MemberChange::Finish => (None, finish()),
        };
        let joint = voters.map(|voters| joint(decided_for.membership(), voters)).transpose()?;
        let raft = self.raft.clone();
        let mut last = *decided_for.log_id();
        // In a task of its own: a change that was begun goes on when its caller gives up.
        let change = tokio::spawn(async move {
            let is_last = |id| [Precondition::LastMembershipLogId { last_membership_log_id: id }];
            if let Some(joint) = joint {
                let appended = raft.append_membership(joint, EntryPayload::Blank, is_last(last));
                last = Some(appended.await?.log_id);
            }
            raft.change_membership_if(changes, false, is_last(last)).await
        });
        let why = match tokio::time::timeout(CHANGE_TIMEOUT, change).await {
            Ok(Ok(Ok(_))) => return Ok(()),
            Ok(Ok(Err(error))) => format!("the membership was not changed: {error}"),
            Ok(Err(stopped)) => stopped.to_string(),
            Err(_) => return Err(ServiceError::OutcomeUnknown),
        };
        Err(ServiceError::NotReady(why))
    }

    /// Makes the state durable, at least up to `index`. Returns whether that is done.
    pub async fn snapshot(&self, index: u64) -> bool {
        if self.raft.trigger().snapshot().await.is_err() {
            return false;
        }
        let is_covered = |raft: &RaftMetrics<TypeConfig>| {
            raft.snapshot.is_some_and(|last| last.index() >= index)
        };
        let wait = self.raft.wait(Some(SNAPSHOT_TIMEOUT));
        let waited = wait.metrics(is_covered, "the snapshot to trim the log with").await;
        waited.inspect_err(|error| tracing::warn!(%error, "the log stays as long as it is")).is_ok()
    }

    /// Drops the entries up to `index`, which a [snapshot](Self::snapshot) must have, even if
    /// members still need them. Returns whether they are gone.
    pub async fn purge(&self, index: u64) -> bool {
        if let Err(error) = self.raft.trigger().purge_log(index).await {
            tracing::warn!(%error, "cannot trim the log");
            return false;
        }
        if self.is_purged_within(index, PURGE_GRACE).await || FailPoint::PinnedLog.is_on() {
            return true;
        }

        self.network.laggards.leave_behind(index, self.is_purged_within(index, PURGE_TIMEOUT)).await
    }

    /// Asks the log itself: Raft's metrics also count a purge that waits for a closed stream.
    async fn is_purged_within(&self, index: u64, timeout: Duration) -> bool {
        let purged = async {
            while self.log.range().start <= index {
                tokio::time::sleep(PURGE_INTERVAL).await;
            }
        };
        tokio::time::timeout(timeout, purged).await.is_ok()
    }
}

/// The step towards other voters. openraft would add or remove a single voter without this step,
/// but every node [asserts](crate::raft::invariants) that voters change through a joint membership.
fn joint(present: &Membership, voters: BTreeSet<NodeId>) -> Result<Membership> {
    let sets = present.get_joint_config().last().cloned().into_iter().chain([voters]);
    let nodes: BTreeMap<_, _> = present.nodes().map(|(id, member)| (*id, member.clone())).collect();
    Membership::new(sets.collect(), nodes).map_err(|error| ServiceError::Member(error.to_string()))
}
