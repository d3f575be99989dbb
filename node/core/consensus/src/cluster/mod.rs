//! The cluster as this node's Raft knows it: its leader, voters and members.

mod changes;
mod commit_time;
pub(crate) mod copy;
mod entry_hash;
mod failover;
mod inbound;
mod leader_commit;
mod proofs;
mod proposing;
mod settings;
#[cfg(any(test, feature = "testing"))]
#[allow(missing_docs, clippy::unwrap_used)]
pub mod testing;

pub use self::leader_commit::LeaderCommit;
pub use self::proposing::{LeaderTerm, MemberChange, Proposal};

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use balsa_engine::fail_point::FailPoint;
use balsa_protocol::Opaque;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::IdentifyResponse;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ForwardToLeader, LinearizableReadError, RaftError};
use openraft::{ReadPolicy, ServerState};
use parking_lot::Mutex;
use tokio::sync::watch;

use self::changes::{ServerMetrics, changes_of};
use self::failover::Streams;
use self::proofs::Proofs;
use self::settings::{identity, raft_config};
use crate::config::Config;
use crate::error::{Result, ServiceError};
use crate::fatal::Fatal;
use crate::holds::Holds;
use crate::log_store::{LogHandle, LogStore, Lost};
use crate::meta::Meta;
use crate::raft::Raft;
use crate::raft::acks::Sent;
use crate::raft::apply::Applier;
use crate::raft::bootstrap::{Identity, NotYet, identify_at};
use crate::raft::network::Network;
use crate::raft::patience::Patience;
use crate::raft::peers::Peers;
use crate::raft::types::{LogId, Member, StoredMembership, TypeConfig};
use crate::start::Error;

/// How long another voter may take to become the leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a leader that was replaced may take to answer what is under way.
const FAREWELL: Duration = Duration::from_secs(1);

/// How long one confirmation of the leader may take. Queries with time left join the next one.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);

/// Raft, and the connections to the other members.
pub struct Cluster {
    raft: Opaque<Raft>,
    log: LogHandle,
    peers: Peers,
    network: Network,
    identity: Identity,
    server: ServerMetrics,
    /// Signals a change of `server` that concerns the leader or the members.
    changes: watch::Receiver<()>,
    /// [`Self::stop`] was called.
    is_stopping: AtomicBool,
    leader_changes: AtomicU64,
    /// The last term in which this node has [resigned](Self::resign).
    resigned: AtomicU64,
    /// The term and the time of its last attempt to hand over.
    handed_over: Mutex<Option<(u64, Instant)>>,
    /// When the leader last changed.
    leader_since: Mutex<Instant>,
    /// The shortest and the longest.
    election_timeout: (Duration, Duration),
    /// Messages of other nodes are refused.
    is_fenced: AtomicBool,
    /// See [`Self::mute`].
    is_muted: AtomicBool,
    proofs: Proofs,
    /// See [`Self::elect`].
    stands: AtomicBool,
    streams: Streams,
    commit_time: commit_time::CommitTime,
}

impl std::fmt::Debug for Cluster {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Cluster")
            .field("name", &self.own_name())
            .field("id", &self.own_id())
            .finish()
    }
}

/// A node's place in Raft.
#[derive(Debug, Clone, Copy)]
pub struct Position {
    /// What Raft says, also after this node has [resigned](Cluster::resign).
    pub role: Role,
    /// The current term.
    pub term: u64,
    /// The end of its log.
    pub last_index: u64,
    /// The cluster's commit index, as far as replication has told.
    pub committed: Option<u64>,
    /// Up to this index, it may apply its own log.
    pub applicable: Option<u64>,
}

/// What a node does in Raft.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It has won its term.
    Leader,
    /// It votes.
    Follower,
    /// It asks for votes.
    Candidate,
    /// It has no vote.
    Learner,
    /// Its Raft has ended.
    Stopped,
}

/// The leader that this node follows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Leader {
    /// This node itself.
    This,
    /// Another member.
    Other(NodeId, Member),
    /// None, as far as this node knows.
    Unknown,
}

/// Converts openraft's error for a node that is not the leader.
fn not_leader(to: ForwardToLeader<TypeConfig>) -> ServiceError {
    ServiceError::NotLeader { leader: to.leader_node.map(|member| member.client_addr) }
}

impl Cluster {
    /// Starts Raft. A node that is fenced or [waits](crate::origin) takes no part in it.
    pub async fn start(
        config: &Config,
        meta: Meta,
        log_store: LogStore,
        applier: Applier,
        is_fenced: bool,
        fatal: &Fatal,
    ) -> Result<Self, Error> {
        let peers = Peers::new(meta.node_id, meta.cluster_id, config.tls.clone());
        let patience = Patience(log_store.handle().metrics().clone());
        let network = Network::new(peers, &config.raft, patience, fatal.clone());
        let (raft_config, log) = (Arc::new(raft_config(config)?), log_store.handle());
        let raft = Raft::new(meta.node_id, raft_config, network.clone(), log_store, applier).await;
        let raft = raft.map_err(|error| Error::Raft(error.to_string()))?;
        network.pause.follow(raft.metrics());
        if is_fenced {
            raft.runtime_config().tick(false);
        }
        let (raft_timeouts, ms) = (&config.raft, Duration::from_millis);
        let cluster = Self {
            server: raft.server_metrics(),
            changes: changes_of(raft.server_metrics()),
            is_stopping: AtomicBool::new(false),
            raft: Opaque::new(raft),
            log,
            peers: network.peers.clone(),
            network,
            identity: identity(config, meta),
            leader_changes: AtomicU64::new(0),
            commit_time: commit_time::CommitTime::default(),
            resigned: AtomicU64::new(u64::MAX),
            handed_over: Mutex::default(),
            leader_since: Mutex::new(Instant::now()),
            election_timeout: (
                ms(raft_timeouts.election_timeout_min_ms),
                ms(raft_timeouts.election_timeout_max_ms),
            ),
            is_fenced: AtomicBool::new(is_fenced),
            is_muted: AtomicBool::new(false),
            proofs: Proofs::new(config.archived_index),
            stands: AtomicBool::new(false),
            streams: Streams::default(),
        };
        cluster.choose_side(&config.data_dir, &config.origin).await?;
        if config.origin.waits().is_some() && !FailPoint::CopyVotes.is_on() {
            cluster.mute();
        }
        cluster.elect(!is_fenced);
        Ok(cluster)
    }

    /// Stops Raft for good.
    pub async fn stop(&self) -> Result<(), Error> {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.raft.shutdown().await.map_err(|error| Error::Raft(error.to_string()))
    }

    /// Why Raft has stopped, if it has done so by itself.
    pub async fn failure(&self) -> Option<String> {
        match self.raft.with_raft_state(|_| ()).await {
            Ok(()) => None,
            // Raft gives the same error when one of its own tasks has panicked.
            Err(openraft::errors::Fatal::Stopped) if self.is_stopping.load(Ordering::Relaxed) => {
                None
            }
            Err(error) => Some(format!("Raft stopped: {error}")),
        }
    }

    /// Whether this node has won the last election that its log knows of.
    pub fn has_led_last(&self) -> bool {
        self.log
            .vote()
            .is_some_and(|vote| vote.is_committed() && vote.leader_id.voted_for == self.own_id())
    }

    /// Sets whether this node stands for elections. It never does while it has [lost](Self::lost)
    /// entries, lacks [archived](Self::behind_archive) ones, or is [muted](Self::mute).
    pub fn elect(&self, stands: bool) {
        let is_whole = self.lost().is_none() && self.behind_archive().is_none();
        let stands = stands && is_whole && !self.is_muted();
        self.stands.store(stands, Ordering::Relaxed);
        // Raft would stand soon after a hand-over that is slow, and win with its longer log.
        let for_others = 3 * self.election_timeout() + self.patience().slack();
        let is_recent =
            |(term, at): (u64, Instant)| term == self.term() && at.elapsed() < for_others;
        let hands_over = self.handed_over.lock().is_some_and(is_recent);
        self.raft.runtime_config().elect(stands && !hands_over);
    }

    /// The entries that this node's disk has lost, until a leader has made up for them.
    pub fn lost(&self) -> Option<Lost> {
        self.log.lost()
    }

    /// The connections to other nodes.
    pub fn peers(&self) -> &Peers {
        &self.peers
    }

    /// The readers of this node's old states.
    pub fn holds(&self) -> &Holds {
        &self.network.holds
    }

    /// Who this node is, and which cluster it looks for.
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Makes a new cluster of the nodes in the configuration.
    pub async fn bootstrap(&self) -> Result<(), NotYet> {
        self.identity.bootstrap(&self.raft, &self.peers).await
    }

    /// The peer address that this node gives to other members. A [muted](Self::mute) copy gives
    /// that of its original, so that the members keep looking for the original there.
    pub fn announced_addr(&self) -> String {
        let last = self.peers.moves().addr_of(self.own_id()).filter(|_| self.is_muted());
        last.unwrap_or_else(|| self.identity.own.peer_addr.clone())
    }

    /// The longest election timeout.
    pub fn election_timeout(&self) -> Duration {
        self.election_timeout.1
    }

    /// How far slow syncs stretch the timeouts.
    pub fn patience(&self) -> &Patience {
        &self.network.patience
    }

    /// Logs that a peer's answers take too long, if they do.
    pub fn warn_if_late(&self, peer: &str, what: &str, round_trip: Duration) {
        self.network.warn_if_late(peer, what, round_trip);
    }

    /// This node's place in Raft.
    pub fn position(&self) -> Position {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let role = match metrics.state {
            ServerState::Leader => Role::Leader,
            ServerState::Follower => Role::Follower,
            ServerState::Candidate => Role::Candidate,
            ServerState::Learner => Role::Learner,
            _ => Role::Stopped,
        };
        Position {
            role,
            term: metrics.current_term,
            last_index: metrics.last_log_index.unwrap_or(0),
            committed: metrics.cluster_committed.map(|id| id.index()),
            applicable: metrics.local_committed.map(|id| id.index()),
        }
    }

    /// The term in which this node leads, if it does.
    pub fn leading_term(&self) -> Option<u64> {
        let metrics = self.server.borrow_watched();
        let term = metrics.vote.leader_id.term;
        let has_resigned = term == self.resigned.load(Ordering::Relaxed);
        (metrics.current_leader == Some(self.own_id()) && !has_resigned).then_some(term)
    }

    /// How long ago the leader last changed.
    pub fn leader_age(&self) -> Duration {
        self.leader_since.lock().elapsed()
    }

    /// This node's id.
    pub fn own_id(&self) -> NodeId {
        self.peers.own()
    }

    /// This node's name.
    pub fn own_name(&self) -> &str {
        &self.identity.own.name
    }

    /// The leader that this node follows.
    pub fn leader(&self) -> Leader {
        let metrics = self.server.borrow_watched();
        let has_resigned = metrics.vote.leader_id.term == self.resigned.load(Ordering::Relaxed);
        match metrics.current_leader {
            Some(_) if has_resigned => Leader::Unknown,
            Some(id) if id == self.own_id() => Leader::This,
            Some(id) => match metrics.membership_config.get_node(&id) {
                Some(member) => Leader::Other(id, self.routed(id, member)),
                None => Leader::Unknown,
            },
            None => Leader::Unknown,
        }
    }

    /// The term of this node's vote.
    pub fn term(&self) -> u64 {
        self.server.borrow_watched().vote.leader_id.term
    }

    /// Whether this node leads.
    pub fn is_leader(&self) -> bool {
        self.leading_term().is_some()
    }

    /// The leader's id and entry in the membership.
    pub fn leader_member(&self) -> Option<(NodeId, Member)> {
        match self.leader() {
            Leader::This => Some((self.own_id(), self.identity.own.clone())),
            Leader::Other(id, member) => Some((id, member)),
            Leader::Unknown => None,
        }
    }

    /// Waits until the leader is not `known` any more, for `timeout` at most.
    pub async fn leader_change(&self, known: &Leader, timeout: Duration) {
        let mut changes = self.changes.clone();
        let change = async {
            while self.leader() == *known {
                if changes.changed().await.is_err() {
                    // Raft has stopped, and callers that try again must not do so at once.
                    std::future::pending::<()>().await;
                }
            }
        };
        let _ = tokio::time::timeout(timeout, change).await;
    }

    /// Runs `call`, which goes to the present leader. `None` if there is a new leader first: the
    /// connection to one that is gone without a word breaks only seconds later.
    pub async fn unless_replaced<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        let term = self.term();
        tokio::select! {
            biased;
            done = call => Some(done),
            () = self.replaced(term) => None,
        }
    }

    /// Waits until the leader of `term` was replaced, and has had time for its last answers. One
    /// that has handed over can still say what it did.
    pub async fn gone(&self, term: u64) {
        self.replaced(term).await;
        tokio::time::sleep(FAREWELL).await;
    }

    /// Waits until a leader of another term is known.
    async fn replaced(&self, term: u64) {
        let mut changes = self.changes.clone();
        while self.term() == term || self.leader() == Leader::Unknown {
            if changes.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Notes that this node has begun to transfer its leadership of `term`, which is final. If its
    /// disk hangs, Raft cannot store the new leader's vote, and goes on saying that it leads.
    pub fn resign(&self, term: u64) {
        self.resigned.store(term, Ordering::Relaxed);
    }

    /// Calls `on_change` with the term whenever the leader changes, until Raft stops.
    pub async fn watch_leader(&self, on_change: impl Fn(u64)) {
        let mut changes = self.changes.clone();
        let mut known = None;
        while changes.changed().await.is_ok() {
            let (leader, term) = {
                let metrics = self.server.borrow_watched();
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

    /// How often the leader has changed since the start.
    pub fn leader_changes(&self) -> u64 {
        self.leader_changes.load(Ordering::Relaxed)
    }

    /// Confirms with a majority that this node leads; returns the index to read at. The confirmed
    /// term is one that [`Self::term`] has had during this call.
    pub async fn confirm_leadership(&self) -> Result<u64> {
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
            if since.term != self.term() {
                return Err(ServiceError::NoLeader);
            }
            let membership = self.membership();
            let voters = membership.membership().get_joint_config();
            self.network.acks.majority_after(since, self.own_id(), voters).await;
            Ok(read_at.index())
        };
        let confirmed = tokio::time::timeout(CONFIRM_TIMEOUT, self.unless_replaced(confirmed));
        confirmed.await.ok().flatten().unwrap_or(Err(ServiceError::NoLeader))
    }

    /// Transfers leadership to the voter `to`.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<()> {
        *self.handed_over.lock() = Some((self.term(), Instant::now()));
        self.elect(self.stands.load(Ordering::Relaxed));
        let stopped = self.raft.trigger().transfer_leader(to).await;
        stopped.map_err(|_| ServiceError::ShuttingDown)?;
        // The voter has that long to complete its log and stand. A second one would split the votes.
        let timeout = (self.election_timeout.0 + self.patience().election()).min(TRANSFER_TIMEOUT);
        self.leader_change(&Leader::This, timeout).await;
        match self.is_leader() {
            true => Err(ServiceError::NotReady(format!("{to} has not become the leader"))),
            false => Ok(()),
        }
    }

    /// The latest membership in the log, committed or not.
    pub fn membership(&self) -> Arc<StoredMembership> {
        self.server.borrow_watched().membership_config.clone()
    }

    /// The latest membership, if it is committed and not a joint one.
    pub fn settled_membership(&self) -> Option<Arc<StoredMembership>> {
        let membership = self.membership();
        let uniform = membership.membership().get_joint_config().len() == 1;
        (uniform && self.is_committed(&membership)).then_some(membership)
    }

    /// Whether this is the last committed membership.
    pub fn is_committed(&self, membership: &StoredMembership) -> bool {
        *self.server.borrow_watched().committed_membership_config == *membership
    }

    /// Whether this node is a voter of a committed membership.
    pub fn is_committed_voter(&self) -> bool {
        let metrics = self.server.borrow_watched();
        metrics.committed_membership_config.voter_ids().any(|id| id == self.own_id())
    }

    /// Whether a committed membership has this node.
    pub fn is_committed_member(&self) -> bool {
        self.server.borrow_watched().committed_membership_config.get_node(&self.own_id()).is_some()
    }

    /// Whether this node knows a membership, and neither the last nor the last committed one has
    /// `id`.
    pub fn is_stranger(&self, id: NodeId) -> bool {
        let metrics = self.server.borrow_watched();
        let committed = &metrics.committed_membership_config;
        let known = committed.nodes().next().is_some();
        known
            && committed.get_node(&id).is_none()
            && metrics.membership_config.get_node(&id).is_none()
    }

    /// The voters of the latest membership.
    pub fn voters(&self) -> Vec<(NodeId, Member)> {
        let membership = self.membership();
        let voter = |id| Some((id, self.routed(id, membership.get_node(&id)?)));
        membership.voter_ids().filter_map(voter).collect()
    }

    /// All members but this node.
    pub fn others(&self) -> Vec<(NodeId, Member)> {
        let (own, membership) = (self.own_id(), self.membership());
        let others = membership.nodes().filter(|(id, _)| **id != own);
        others.map(|(id, member)| (*id, self.routed(*id, member))).collect()
    }

    /// The member with the peer address at which it answers. Only [`Self::membership`] has the one
    /// in the log.
    fn routed(&self, id: NodeId, member: &Member) -> Member {
        Member { peer_addr: self.peers.route(id, &member.peer_addr), ..member.clone() }
    }

    /// The last index of this node's log.
    pub fn last_index(&self) -> u64 {
        self.raft.metrics().borrow_watched().last_log_index.unwrap_or(0)
    }

    /// On the leader: how far each other member's log is known to match.
    pub fn matched(&self) -> BTreeMap<NodeId, Option<LogId>> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let leads = metrics.state == ServerState::Leader;
        metrics.replication.filter(|_| leads).unwrap_or_default()
    }

    /// On the leader: the next entry that each member needs whose Raft answers.
    pub fn needed_by_followers(&self) -> Vec<u64> {
        let (term, members) = (self.term(), self.matched().into_iter());
        let followers = members.filter(|(id, _)| self.network.acks.follows(*id, term));
        followers.filter_map(|(_, end)| Some(end?.index() + 1)).collect()
    }

    /// On the leader: whether a majority has answered a heartbeat that is younger than the lease.
    pub fn hears_majority(&self) -> bool {
        self.hears_majority_with(Duration::ZERO)
    }

    /// The same with a lease that is longer by `slack`.
    pub fn hears_majority_with(&self, slack: Duration) -> bool {
        let (voters, ages) = (self.voters(), self.heartbeat_ages());
        let is_heard = |id| ages.get(id).is_some_and(|age| *age <= self.election_timeout() + slack);
        let silent = voters.iter().filter(|(id, _)| *id != self.own_id() && !is_heard(id));
        silent.count() * 2 < voters.len()
    }

    /// On the leader: the age of the last heartbeat that each other member's Raft has answered. A
    /// fenced node answers other calls, and no heartbeats.
    pub fn heartbeat_ages(&self) -> BTreeMap<NodeId, Duration> {
        let acks = self.network.acks.in_term(self.term()).into_iter();
        acks.map(|(id, sent)| (id, sent.elapsed())).collect()
    }

    /// Whether the node at `addr` is of this cluster, and has this id.
    pub async fn answers_as(&self, id: NodeId, addr: &str) -> bool {
        self.identify_member(id, addr).await.is_some()
    }

    async fn identify_member(&self, id: NodeId, addr: &str) -> Option<IdentifyResponse> {
        let them = identify_at(&self.peers, addr).await.ok()?;
        (them.id == id.0 && self.peers.cluster()?.0[..] == them.cluster_id[..]).then_some(them)
    }
}
