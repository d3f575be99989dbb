//! The status of the other members. Each node asks for it once a second.
//!
//! These calls also find members that have moved. One that did not answer the last call is asked at
//! its address in the membership, at the one that it gives in its own calls or that others tell,
//! and at the one in this node's file. Only a node with the right cluster id and node id accepts the
//! call. All other calls then go there, so a leader can be elected, which logs the addresses that
//! the members give.
//!
//! An address that this node has left in a move is asked only if the member gives it, as after a
//! move back. The original of a copy does not: it has never heard of this node's address.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::Cluster;
use balsa_consensus::raft::bootstrap::identify_at;
use balsa_consensus::raft::peers::Purpose;
use balsa_consensus::raft::types::Member;
use balsa_protocol::ids::NodeId;
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::{admin, peer};
use balsa_tls::Mode;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tonic::{Code, Status};

use crate::base::Base;

/// Timeout for a peer's status.
const EXCHANGE_TIMEOUT: Duration = Duration::from_millis(900);
/// An older status is ignored.
const FRESH: Duration = Duration::from_secs(5);
/// A member that was not heard from for this long is logged as silent.
const SILENCE: Duration = Duration::from_secs(3);

/// The last status of one peer.
#[derive(Debug)]
pub(crate) struct PeerView {
    pub(crate) status: admin::NodeStatus,
    pub(crate) causes: peer::Causes,
    pub(crate) at: Instant,
    /// Whether it [excludes](PeerStatus::excludes) this node.
    pub(crate) excludes: bool,
    /// How long a sync of its log has taken lately.
    pub(super) sync: Duration,
    /// Its [last index](Cluster::reach). A member that is too old does not say.
    pub(crate) reach: Option<u64>,
    /// Its wall clock then.
    clock_ms: u64,
}

/// A peer's refusal, for this node's log. Peers of all releases call themselves "this node".
fn about_peer(refusal: &str) -> String {
    refusal.strip_prefix("this node ").map_or_else(|| refusal.into(), |it| format!("the peer {it}"))
}

/// What the other members have last said of their peer ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MembersTls {
    /// No member requires TLS.
    NotRequired,
    /// A member requires TLS because its `balsa.toml` says so, or has not answered yet.
    MayBeRequired,
    /// A member requires TLS, although its `balsa.toml` does not say so.
    Raised,
}

impl PeerView {
    pub(crate) fn is_fresh(&self) -> bool {
        self.at.elapsed() < FRESH
    }

    /// Whether a majority can count on the member: it takes part, and has not begun to stop.
    pub(crate) fn stays(&self) -> bool {
        self.status.takes_part() && self.causes.departure() != peer::Departure::Leaves
    }

    /// Its wall clock now. This machine's own has no part in it: it may have been set since.
    pub(super) fn clock_at(&self, now: Instant) -> u64 {
        let since = now.saturating_duration_since(self.at).as_millis();
        self.clock_ms.saturating_add(u64::try_from(since).unwrap_or(0))
    }
}

#[derive(Debug, Default)]
struct Views(Mutex<BTreeMap<NodeId, Arc<PeerView>>>);

impl Views {
    /// Keeps the status of a peer, unless there is a newer one: calls overlap.
    fn note(&self, id: NodeId, view: PeerView) {
        let mut views = self.0.lock();
        if views.get(&id).is_none_or(|known| known.at < view.at) {
            views.insert(id, Arc::new(view));
        }
    }
}

/// How a call for a member's status has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Contact {
    Answered,
    Failed,
    /// A new node with its name has answered instead.
    Emptied,
}

/// The last status of each peer.
pub(crate) struct PeerStatus {
    cluster: Arc<Cluster>,
    views: Views,
    contacts: Mutex<BTreeMap<NodeId, Contact>>,
    /// The peers' own addresses, which may be newer than those in the membership.
    addrs: Mutex<BTreeMap<NodeId, String>>,
    /// Peers that refuse this node, and why.
    refusals: Mutex<BTreeMap<NodeId, String>>,
    /// Why the last unanswered call to each peer failed, for example an expired certificate.
    failures: Mutex<BTreeMap<NodeId, String>>,
    /// Peers that have not answered for [`SILENCE`].
    silent: Mutex<BTreeSet<NodeId>>,
    doubts: Notify,
}

impl PeerStatus {
    pub(crate) fn new(base: &Base) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            views: Views::default(),
            contacts: Mutex::default(),
            addrs: Mutex::default(),
            refusals: Mutex::default(),
            failures: Mutex::default(),
            silent: Mutex::default(),
            doubts: Notify::new(),
        })
    }

    /// Notes the address that a member has given.
    pub(crate) fn note_addr(&self, id: NodeId, addr: String) {
        self.addrs.lock().insert(id, addr);
    }

    /// Waits until a peer next says that it does not know this node.
    pub(crate) async fn doubted(&self) {
        self.doubts.notified().await;
    }

    pub(crate) fn of(&self, id: NodeId) -> Option<Arc<PeerView>> {
        self.views.0.lock().get(&id).cloned()
    }

    /// The recent statuses of these nodes.
    pub(crate) fn fresh(
        &self,
        nodes: &[(NodeId, Member)],
    ) -> impl Iterator<Item = (NodeId, Arc<PeerView>)> + use<> {
        let nodes = nodes.iter().filter_map(|(id, _)| Some((*id, self.of(*id)?)));
        nodes.filter(|(_, view)| view.is_fresh()).collect::<Vec<_>>().into_iter()
    }

    pub(crate) fn is_fresh(&self, id: NodeId) -> bool {
        self.of(id).is_some_and(|view| view.is_fresh())
    }

    pub(crate) fn members_tls(&self) -> MembersTls {
        let views: Vec<_> = self.cluster.others().iter().map(|(id, _)| self.of(*id)).collect();
        if views.iter().flatten().any(|view| view.causes.is_tls_raised) {
            return MembersTls::Raised;
        }

        let required = Mode::Required.to_string();
        let may_require =
            views.iter().any(|view| view.as_ref().is_none_or(|it| it.status.tls_peers == required));
        if may_require { MembersTls::MayBeRequired } else { MembersTls::NotRequired }
    }

    /// Whether the last call for this member's status has succeeded.
    pub(crate) fn has_answered(&self, id: NodeId) -> bool {
        self.contacts.lock().get(&id) == Some(&Contact::Answered)
    }

    /// Whether a new node runs in the place of this member.
    pub(crate) fn is_emptied(&self, id: NodeId) -> bool {
        self.contacts.lock().get(&id) == Some(&Contact::Emptied)
    }

    /// Asks all other members for their status.
    pub(crate) async fn exchange_status(&self) {
        let membership = self.cluster.membership();
        let others = membership.nodes().filter(|(id, _)| **id != self.cluster.own_id());
        let exchanges: Vec<_> =
            others.map(|(id, member)| self.exchange_with(*id, member)).collect();
        futures::future::join_all(exchanges).await;
    }

    /// Asks `member`, as the membership has it, at all its possible addresses at once.
    pub(crate) async fn exchange_with(&self, id: NodeId, member: &Member) {
        let addrs = self.possible_addrs(id, member);
        let mut calls: FuturesOrdered<_> =
            addrs.iter().map(|addr| self.ask(id, member, addr)).collect();
        let mut failures = Vec::new();
        while let Some(answer) = calls.next().await {
            let addr = addrs[failures.len()].as_str();
            match answer {
                Ok(view) => return self.note_answer(id, member, addr, view),
                Err(status) => failures.push((addr, status)),
            }
        }
        self.note_failures(id, member, failures).await;
    }

    /// Where to ask a member. If several addresses answer, the first one counts.
    fn possible_addrs(&self, id: NodeId, member: &Member) -> Vec<String> {
        if self.has_answered(id) {
            return vec![self.cluster.peers().route(id, &member.peer_addr)];
        }
        let given = self.addrs.lock().get(&id).cloned();
        // It makes no calls to a node that its own log does not have yet.
        let moved = self.cluster.peers().moved_to(id);
        let configured = self.cluster.identity().configured_addr(&member.name);
        let expected = self.cluster.peers().expected(id, &member.peer_addr);

        let mut addrs = vec![expected];
        for addr in [given, moved, configured].into_iter().flatten() {
            if !addrs.contains(&addr) {
                addrs.push(addr);
            }
        }
        addrs
    }

    async fn ask(&self, id: NodeId, member: &Member, addr: &str) -> Result<PeerView, Status> {
        let (peers, sent) = (self.cluster.peers(), Instant::now());
        let peer_addr = self.cluster.announced_addr();
        let request = peers.addressed(id, peer::ExchangeRequest { peer_addr });
        let rpc = PeerClient::exchange;
        let response = peers.send(addr, Purpose::Heartbeat, EXCHANGE_TIMEOUT, request, rpc).await?;
        if response.stranger {
            self.doubts.notify_waiters();
        }
        if let Some(index) = response.synced_index {
            self.cluster.note_synced(id, index);
        }
        // The first call also waits for the connection.
        if self.is_fresh(id) {
            self.cluster.warn_if_late(&member.name, "calls", sent.elapsed());
        }
        // It answered about half of the round trip ago.
        let at = sent + sent.elapsed() / 2;
        let (status, clock_ms) = (response.status.unwrap_or_default(), response.clock_ms);
        let sync = Duration::from_millis(response.sync_ms.into());
        let causes = response.causes.unwrap_or_default();
        let (excludes, reach) = (response.excludes, response.reach);
        Ok(PeerView { status, causes, at, excludes, sync, reach, clock_ms })
    }

    fn note_answer(&self, id: NodeId, member: &Member, addr: &str, view: PeerView) {
        let (peers, logged) = (self.cluster.peers(), &member.peer_addr);
        let was = peers.route(id, logged);
        if was != addr {
            tracing::info!(peer = member.name, was, addr, "the peer answers at another address");
        }
        peers.note_reached(id, logged, addr);
        self.contacts.lock().insert(id, Contact::Answered);
        self.refusals.lock().remove(&id);
        self.views.note(id, view);
    }

    async fn note_failures(&self, id: NodeId, member: &Member, failures: Vec<(&str, Status)>) {
        let (refused, failed): (Vec<_>, Vec<_>) =
            failures.into_iter().partition(|(_, status)| status.code() == Code::FailedPrecondition);
        // Of several addresses, the one in the membership is most likely outdated.
        if let Some((addr, status)) = failed.last() {
            let at = if *addr == member.peer_addr { String::new() } else { format!("at {addr}: ") };
            self.failures.lock().insert(id, at + status.message());
        } else if let Some((_, status)) = refused.last() {
            let why = format!("it runs, but refuses this node: {}", about_peer(status.message()));
            self.failures.lock().insert(id, why);
        }
        let mut contact = Contact::Failed;
        if let Some((addr, status)) = refused.last() {
            self.note_refusal(id, &member.name, addr, status.message());
            self.doubts.notify_waiters();
            if self.is_new_namesake(id, &member.name, addr).await {
                contact = Contact::Emptied;
            }
        }
        self.contacts.lock().insert(id, contact);
    }

    /// Logs each new reason for which a peer refuses this node.
    fn note_refusal(&self, id: NodeId, peer: &str, addr: &str, why: &str) {
        if self.refusals.lock().insert(id, why.to_owned()).as_deref() != Some(why) {
            tracing::warn!(peer, addr, "the peer refuses this node: {}", about_peer(why));
        }
    }

    /// Whether the node at `addr` has a member's name but not its id, and is of no other cluster.
    async fn is_new_namesake(&self, id: NodeId, name: &str, addr: &str) -> bool {
        let peers = self.cluster.peers();
        let asked = tokio::time::timeout(EXCHANGE_TIMEOUT, identify_at(peers, addr));
        let Ok(Ok(them)) = asked.await else { return false };
        let is_ours = peers.cluster().is_some_and(|own| own.0[..] == them.cluster_id[..]);
        let is_new = them.pristine && them.cluster_name == self.cluster.identity().cluster_name;
        them.name == name && them.id != id.0 && (is_ours || is_new)
    }

    /// Whether this node's calls reach a majority of the voters, but not `peer`.
    pub(crate) fn excludes(&self, peer: NodeId) -> bool {
        let (voters, silent) = (self.cluster.voters(), self.silent.lock());
        let reached = voters.iter().filter(|(id, _)| !silent.contains(id)).count();
        silent.contains(&peer) && reached > voters.len() / 2
    }

    /// Logs once when a peer goes silent and once when it returns.
    pub(super) fn note_silence(&self, started: Instant) {
        let (members, mut silent) = (self.cluster.others(), self.silent.lock());
        silent.retain(|id| members.iter().any(|(member, _)| member == id));
        for (id, member) in members {
            let heard = self.of(id).map_or(started, |view| view.at);
            let (peer, addr) = (&member.name, &member.peer_addr);
            if heard.elapsed() < SILENCE {
                if silent.remove(&id) {
                    tracing::info!(peer, addr, "the peer answers again");
                }
            } else if silent.insert(id) {
                let why = self.failures.lock().get(&id).cloned().unwrap_or_default();
                tracing::warn!(peer, addr, why, "the peer does not answer");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_later_of_two_answers_counts_even_if_it_arrives_first() {
        let (peers, id, now) = (Views::default(), NodeId(2), Instant::now());
        for (second, known) in [(1, 1), (3, 3), (2, 3)] {
            let status = admin::NodeStatus { term: second, ..admin::NodeStatus::default() };
            let at = now + Duration::from_secs(second);
            peers.note(
                id,
                PeerView {
                    status,
                    causes: peer::Causes::default(),
                    at,
                    excludes: false,
                    sync: Duration::ZERO,
                    reach: None,
                    clock_ms: 0,
                },
            );
            assert_eq!(peers.0.lock()[&id].status.term, known);
        }
    }
}
