//! Automatic membership changes.
//!
//! ```text
//! a new node ─▶ [`join`]: finds the cluster, asks its leader ─▶ [`admit`]: a learner
//!                                                                │ caught up
//! `replicas` of the files, status of the members                 ▼
//!   ─▶ [`decide`]: the next step, or why none ─▶ [`reconcile`] ─▶ a voter; the old id is removed
//! an operator ─▶ [`operate`]
//! ```
//!
//! A node is identified by a random id, which exists as long as its log, not by its name. A node
//! with a new volume is therefore a new member with an old name. It joins as a learner. Once it has
//! caught up, it replaces the old id in one joint change, unless that id still answers.
//!
//! Nothing is remembered outside the log: a new leader finds the membership as it is and goes on.
//! Changes on one leader take turns.
//!
//! A node that was removed while it was away learns it from the first peer that refuses it, has the
//! leader confirm it, and stops for good.

mod admit;
mod decide;
mod join;
mod operate;
mod reconcile;
mod rival;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_protocol::ids::NodeId;
use balsa_protocol::{admin, peer};
use parking_lot::Mutex;

use self::rival::Rival;
use super::Node;
use crate::desired;
use crate::raft::types::Member;
use crate::service::ServiceError;

/// How long a refused candidate is shown.
const CANDIDATE_SHOWN_FOR: Duration = Duration::from_secs(30);

/// What a node knows about the membership beside its log.
#[derive(Debug, Default)]
pub(super) struct Members {
    /// The names that nodes may have, by ordinal.
    names: Vec<String>,
    /// Held by the one change that is under way, and while the apply version is raised.
    pub(super) turn: tokio::sync::Mutex<()>,
    /// Nodes that the leader did not admit, and when they asked.
    candidates: Mutex<BTreeMap<NodeId, (admin::Candidate, Instant)>>,
    /// Steps that the leader cannot take yet, and why.
    waiting: Mutex<Vec<String>>,
    /// Another cluster under the same names.
    rival: Mutex<Option<Rival>>,
    /// Held while this node asks whether it was removed.
    checking: Arc<tokio::sync::Mutex<()>>,
}

/// Why the members were not changed, without the kind of error.
fn reason(error: ServiceError) -> String {
    match error {
        ServiceError::Member(why) | ServiceError::NotReady(why) => why,
        ServiceError::OutcomeUnknown => "the membership change is not committed yet".into(),
        error => error.to_string(),
    }
}

/// Names of members, each once.
fn names<'a>(members: impl Iterator<Item = &'a String>) -> String {
    let names: BTreeSet<_> = members.map(String::as_str).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

impl Members {
    pub(super) fn new(names: Vec<String>) -> Self {
        Self { names, ..Self::default() }
    }

    fn ordinal_of(&self, name: &str) -> Option<u32> {
        self.names.iter().position(|known| known == name).and_then(|at| u32::try_from(at).ok())
    }

    /// Steps that the leader cannot take yet, and why.
    pub(super) fn waiting(&self) -> Vec<String> {
        self.waiting.lock().clone()
    }

    /// Nodes that were refused lately.
    pub(super) fn candidates(&self) -> Vec<admin::Candidate> {
        let mut candidates = self.candidates.lock();
        candidates.retain(|_, (_, at)| at.elapsed() < CANDIDATE_SHOWN_FOR);
        candidates.values().map(|(candidate, _)| candidate.clone()).collect()
    }

    fn note_candidate(&self, request: &peer::JoinRequest, why: &str) {
        let (name, id, addr) = (&request.name, NodeId(request.id), &request.peer_addr);
        let candidate = admin::Candidate {
            name: name.clone(),
            id: request.id,
            peer_addr: addr.clone(),
            refused: why.to_owned(),
        };
        let before = self.candidates.lock().insert(id, (candidate, Instant::now()));
        if before.is_none_or(|(before, _)| before.refused != why) {
            tracing::info!(name, %id, addr, why, "a node is not admitted");
        }
    }
}

impl Node {
    /// The desired number of nodes, if a majority of the voters agrees on it.
    fn desired_replicas(&self) -> Option<u32> {
        let (states, voters) = self.desired_states();
        desired::agreed_replicas(states.values(), voters)
    }

    /// The members as this node knows them.
    pub(super) fn member_list(&self) -> admin::MembersResponse {
        let (cluster, peers) = (&self.0.cluster, &self.0.peer_status);
        let (own, membership) = (cluster.own_id(), cluster.membership());
        let leader = cluster.leader_member().map(|(id, _)| id);
        let voters: Vec<_> = membership.voter_ids().collect();
        let one = |(id, member): (&NodeId, &Member)| admin::ClusterMember {
            name: member.name.clone(),
            id: id.0,
            voter: voters.contains(id),
            leader: leader == Some(*id),
            reachable: *id == own || peers.is_fresh(*id),
            pinned: member.pinned,
            peer_addr: member.peer_addr.clone(),
            client_addr: member.client_addr.clone(),
        };
        let mut members: Vec<_> = membership.nodes().map(one).collect();
        members.sort_by(|left, right| (&left.name, left.id).cmp(&(&right.name, right.id)));
        // The other nodes know these from the leader's status.
        let told = leader.filter(|id| *id != own).and_then(|id| peers.of(id));
        let (candidates, mut waiting) = match told {
            Some(view) => (view.status.candidates.clone(), view.status.waiting.clone()),
            None => (self.0.members.candidates(), self.0.members.waiting()),
        };
        waiting.extend(self.0.members.rival());
        admin::MembersResponse {
            members,
            replicas: self.desired_replicas().unwrap_or(0),
            candidates,
            waiting,
            answered_by: cluster.own_name().to_owned(),
        }
    }
}
