//! The cluster as this node's Raft knows it: its leader, voters and members.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use balsa_protocol::ids::NodeId;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ForwardToLeader, LinearizableReadError, RaftError};
use openraft::type_config::alias::WatchReceiverOf;
use openraft::{RaftMetrics, ReadPolicy, ServerState};
use parking_lot::Mutex;

use super::reads::CONFIRM_TIMEOUT;
use crate::config;
use crate::raft::Raft;
use crate::raft::acks::Sent;
use crate::raft::bootstrap::{Identity, identify_at};
use crate::raft::network::Network;
use crate::raft::peers::Peers;
use crate::raft::types::{LogId, Member, StoredMembership, TypeConfig};
use crate::service::{Result, ServiceError};

/// How long another voter may take to become the leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a leader that was replaced may take to answer what is under way.
const FAREWELL: Duration = Duration::from_secs(1);

/// Raft, and the connections to the other members.
pub(super) struct Cluster {
    pub(super) raft: Raft,
    pub(super) peers: Peers,
    pub(super) network: Network,
    pub(super) identity: Identity,
    server: WatchReceiverOf<TypeConfig, openraft::metrics::RaftServerMetrics<TypeConfig>>,
    leader_changes: AtomicU64,
    /// The last term in which this node has [resigned](Self::resign).
    resigned: AtomicU64,
    /// When the leader last changed.
    pub(super) leader_since: Mutex<Instant>,
    /// The shortest and the longest.
    pub(super) election_timeout: (Duration, Duration),
    /// This machine's clock is off the majority's.
    pub(super) clock_off: AtomicBool,
}

/// The leader that this node follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Leader {
    This,
    Other(NodeId, Member),
    Unknown,
}

/// Converts openraft's error for a node that is not the leader.
pub(super) fn not_leader(to: ForwardToLeader<TypeConfig>) -> ServiceError {
    ServiceError::NotLeader { leader: to.leader_node.map(|member| member.client_addr) }
}

impl Cluster {
    pub(super) fn new(
        raft: Raft,
        network: Network,
        identity: Identity,
        config: &config::Raft,
    ) -> Self {
        let ms = Duration::from_millis;
        Self {
            server: raft.server_metrics(),
            raft,
            peers: network.peers.clone(),
            network,
            identity,
            leader_changes: AtomicU64::new(0),
            resigned: AtomicU64::new(u64::MAX),
            leader_since: Mutex::new(Instant::now()),
            election_timeout: (
                ms(config.election_timeout_min_ms),
                ms(config.election_timeout_max_ms),
            ),
            clock_off: AtomicBool::new(false),
        }
    }

    pub(super) fn own_id(&self) -> NodeId {
        self.peers.own()
    }

    pub(super) fn own_name(&self) -> &str {
        &self.identity.own.name
    }

    pub(super) fn leader(&self) -> Leader {
        let metrics = self.server.borrow_watched();
        let has_resigned = metrics.vote.leader_id.term == self.resigned.load(Ordering::Relaxed);
        match metrics.current_leader {
            Some(_) if has_resigned => Leader::Unknown,
            Some(id) if id == self.own_id() => Leader::This,
            Some(id) => match metrics.membership_config.get_node(&id) {
                Some(member) => Leader::Other(id, member.clone()),
                None => Leader::Unknown,
            },
            None => Leader::Unknown,
        }
    }

    pub(super) fn term(&self) -> u64 {
        self.server.borrow_watched().vote.leader_id.term
    }

    pub(super) fn is_leader(&self) -> bool {
        self.leader() == Leader::This
    }

    /// The leader's id and entry in the membership.
    pub(super) fn leader_member(&self) -> Option<(NodeId, Member)> {
        match self.leader() {
            Leader::This => Some((self.own_id(), self.identity.own.clone())),
            Leader::Other(id, member) => Some((id, member)),
            Leader::Unknown => None,
        }
    }

    /// Waits until the leader is not `known` any more, for `timeout` at most.
    pub(super) async fn leader_change(&self, known: &Leader, timeout: Duration) {
        let mut server = self.server.clone();
        let change = async {
            while self.leader() == *known {
                if server.changed().await.is_err() {
                    // Raft has stopped, and callers that try again must not do so at once.
                    std::future::pending::<()>().await;
                }
            }
        };
        let _ = tokio::time::timeout(timeout, change).await;
    }

    /// Runs `call`, which goes to the present leader. `None` if there is a new leader first: the
    /// connection to one that is gone without a word breaks only seconds later.
    pub(super) async fn unless_replaced<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let term = self.term();
        tokio::select! {
            biased;
            done = call => Some(done),
            () = self.replaced(term) => None,
        }
    }

    /// Waits until the leader of `term` was replaced, and has had time for its last answers. One
    /// that has handed over can still say what it did.
    pub(super) async fn gone(&self, term: u64) {
        self.replaced(term).await;
        tokio::time::sleep(FAREWELL).await;
    }

    /// Waits until a leader of another term is known.
    async fn replaced(&self, term: u64) {
        let mut server = self.server.clone();
        while self.term() == term || self.leader() == Leader::Unknown {
            if server.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Notes that this node has begun to transfer its leadership of `term`, which is final. If its
    /// disk hangs, Raft cannot store the new leader's vote, and goes on saying that it leads.
    pub(super) fn resign(&self, term: u64) {
        self.resigned.store(term, Ordering::Relaxed);
    }

    /// Calls `on_change` with the term whenever the leader changes, until Raft stops.
    pub(super) async fn watch_leader(&self, on_change: impl Fn(u64)) {
        let (mut server, mut known) = (self.server.clone(), None);
        while server.changed().await.is_ok() {
            let (leader, term) = {
                let metrics = server.borrow_watched();
                // A new member can get a heartbeat before the entry that names its sender.
                let is_named = |id: &NodeId| {
                    *id == self.own_id() || metrics.membership_config.get_node(id).is_some()
                };
                (metrics.current_leader.filter(is_named), metrics.vote.leader_id.term)
            };
            if leader != known {
                known = leader;
                self.leader_changes.fetch_add(1, Ordering::Relaxed);
                *self.leader_since.lock() = Instant::now();
                on_change(term);
            }
        }
    }

    pub(super) fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// Confirms with a majority that this node leads; returns the index to read at.
    pub(super) async fn confirm_leadership(&self) -> Result<u64> {
        let begun = Instant::now();
        let confirmed = async {
            // This sends the heartbeats.
            let read_at = match self.raft.get_read_linearizer(ReadPolicy::ReadIndex).await {
                Ok(linearizer) => *linearizer.read_log_id().log_id(),
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                    return Err(not_leader(to));
                }
                Err(RaftError::APIError(_)) => return Err(ServiceError::NoLeader),
                Err(RaftError::Fatal(_)) => return Err(ServiceError::ShuttingDown),
            };
            // The entry is of the leader's own term.
            let since = Sent { term: read_at.committed_leader_id().term, at: begun };
            let membership = self.membership();
            let voters = membership.membership().get_joint_config();
            self.network.acks.majority_after(since, self.own_id(), voters).await;
            Ok(read_at.index())
        };
        let confirmed = tokio::time::timeout(CONFIRM_TIMEOUT, self.unless_replaced(confirmed));
        confirmed.await.ok().flatten().unwrap_or(Err(ServiceError::NoLeader))
    }

    /// Transfers leadership to the voter `to`.
    pub(super) async fn transfer_leadership(&self, to: NodeId) -> Result<()> {
        let stopped = self.raft.trigger().transfer_leader(to).await;
        stopped.map_err(|_| ServiceError::ShuttingDown)?;
        // The voter has that long to complete its log.
        let timeout = self.election_timeout.0.min(TRANSFER_TIMEOUT);
        self.leader_change(&Leader::This, timeout).await;
        match self.is_leader() {
            true => Err(ServiceError::NotReady(format!("{to} has not become the leader"))),
            false => Ok(()),
        }
    }

    /// The latest membership in the log, committed or not.
    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        self.server.borrow_watched().membership_config.clone()
    }

    /// The latest membership, if it is committed and not a joint one.
    pub(super) fn settled_membership(&self) -> Option<Arc<StoredMembership>> {
        let membership = self.membership();
        let uniform = membership.membership().get_joint_config().len() == 1;
        (uniform && self.is_committed(&membership)).then_some(membership)
    }

    pub(super) fn is_committed(&self, membership: &StoredMembership) -> bool {
        *self.server.borrow_watched().committed_membership_config == *membership
    }

    /// Whether this node is a voter of a committed membership.
    pub(super) fn is_committed_voter(&self) -> bool {
        let metrics = self.server.borrow_watched();
        metrics.committed_membership_config.voter_ids().any(|id| id == self.own_id())
    }

    /// Whether a committed membership has this node.
    pub(super) fn is_committed_member(&self) -> bool {
        self.server.borrow_watched().committed_membership_config.get_node(&self.own_id()).is_some()
    }

    /// Whether this node knows a membership, and neither the last nor the last committed one has
    /// `id`.
    pub(super) fn is_stranger(&self, id: NodeId) -> bool {
        let metrics = self.server.borrow_watched();
        let committed = &metrics.committed_membership_config;
        let known = committed.nodes().next().is_some();
        known
            && committed.get_node(&id).is_none()
            && metrics.membership_config.get_node(&id).is_none()
    }

    pub(super) fn voters(&self) -> Vec<(NodeId, Member)> {
        let membership = self.membership();
        let voter = |id| Some((id, membership.get_node(&id)?.clone()));
        membership.voter_ids().filter_map(voter).collect()
    }

    /// All members but this node.
    pub(super) fn others(&self) -> Vec<(NodeId, Member)> {
        let (own, membership) = (self.own_id(), self.membership());
        let others = membership.nodes().filter(|(id, _)| **id != own);
        others.map(|(id, member)| (*id, member.clone())).collect()
    }

    pub(super) fn metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The last index of this node's log.
    pub(super) fn last_index(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0)
    }

    /// On the leader: how far each other member's log is known to match.
    pub(super) fn matched(&self) -> BTreeMap<NodeId, Option<LogId>> {
        let metrics = self.metrics();
        let leads = metrics.state == ServerState::Leader;
        metrics.replication.filter(|_| leads).unwrap_or_default()
    }

    /// On the leader: the age of the last heartbeat that each other member's Raft has answered. A
    /// fenced node answers other calls, and no heartbeats.
    pub(super) fn heartbeat_ages(&self) -> BTreeMap<NodeId, Duration> {
        let acks = self.network.acks.in_term(self.term()).into_iter();
        acks.map(|(id, sent)| (id, sent.elapsed())).collect()
    }

    /// Whether the node at `addr` is the one with this id.
    pub(super) async fn answers_as(&self, id: NodeId, addr: &str) -> bool {
        identify_at(&self.peers, addr).await.is_ok_and(|them| them.id == id.0)
    }
}
