//! Bootstrap of a new cluster.
//!
//! Only the node with ordinal 0 bootstraps a cluster, and only if all other first members answer
//! that they are new: they have no vote, an empty log, and were never members. It stores a random
//! cluster id, asks each of the others to adopt it, and then initializes Raft with all of them.
//! Each node syncs the id before it answers. After a crash at any point, ordinal 0 starts over with
//! the same id.
//!
//! Two processes can claim ordinal 0, for example when a pod is replaced while its Kubernetes node
//! is partitioned. So a node adopts an id only from the process that it finds at the address of
//! ordinal 0.
//!
//! If ordinal 0 loses its volume during bootstrap, it comes back with another cluster id. The
//! others adopt that instead, as long as they have no vote and no entry.
//!
//! If ordinal 0 loses its volume later, it must not bootstrap a second cluster. So it looks for an
//! existing one first ([`Identity::find_cluster`]), also at the addresses of ordinals beyond
//! `replicas`. All other nodes join ([`Identity::join`]). A node that has begun to join never
//! bootstraps a cluster. How a leader admits it is in `node/members`.

use std::collections::BTreeMap;
use std::time::Duration;

use balsa_engine::command::APPLY_VERSION;
use balsa_protocol::ids::{ClusterId, NodeId};
use balsa_protocol::peer as pb;
use balsa_protocol::peer::peer_client::PeerClient;
use futures::future::join_all;
use openraft::async_runtime::WatchReceiver;
use parking_lot::Mutex;
use tonic::Code;

use super::Raft;
use super::peers::Peers;
use super::types::Member;
use crate::meta::{self, MemberState, Meta};
use crate::older::{self, OlderNodes};

/// For a peer to identify itself. Bootstrap is retried until it succeeds.
const IDENTIFY_TIMEOUT: Duration = Duration::from_secs(2);

const NEEDS_CERTIFICATES: &str = "it requires TLS between nodes: this node needs the cluster's \
                                  certificates in tls.dir, and tls.peers = \"required\"";

/// This node and the configured members of its cluster.
#[derive(Debug)]
pub struct Identity {
    /// The identity in the data directory.
    pub meta: Mutex<Meta>,
    /// Name of the cluster.
    pub cluster_name: String,
    /// Hash of the settings that the first members must agree on.
    pub bootstrap_hash: [u8; 32],
    /// This node's ordinal.
    pub ordinal: u32,
    /// This node.
    pub own: Member,
    /// The first members, by ordinal: those below `replicas`.
    pub members: Vec<Member>,
    /// Nodes with higher ordinals, which may be members from when `replicas` was higher.
    pub beyond: Vec<Member>,
}

/// A member of an existing cluster.
#[derive(Debug, Clone)]
pub struct Met<'a> {
    /// Its name and addresses in the configuration.
    pub place: &'a Member,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Number of voters, if a majority follows a leader; else 0.
    pub voters: u32,
    /// Id and peer address of the leader, if a majority follows it.
    pub leader: Option<(NodeId, String)>,
}

/// An existing cluster.
#[derive(Debug)]
pub struct Found {
    /// Its id.
    pub cluster: ClusterId,
    /// Id and peer address of its leader, if a member knows it.
    pub leader: Option<(NodeId, String)>,
    /// A member that has answered.
    pub member: Member,
}

/// Why this node cannot bootstrap or find a cluster yet.
#[derive(Debug, thiserror::Error)]
pub enum NotYet {
    /// No node that answers belongs to a cluster.
    #[error("waiting for the cluster to bootstrap, or to answer: no member is found among {0}")]
    NoCluster(String),
    /// No node that answers belongs to a cluster, but these have the data of one.
    #[error(
        "nodes wait on restored volumes: {0}. Start all nodes, and delete no data. If they elect \
         no leader, run `balsa recover --all` once (docs/operating/recovery.md#volume-snapshots)"
    )]
    Restored(String),
    /// A condition that a later attempt, or an operator, may change.
    #[error("{0}")]
    Waiting(String),
    /// Only nodes answer that are too old.
    #[error(transparent)]
    Older(#[from] OlderNodes),
    /// The data directory.
    #[error(transparent)]
    Meta(#[from] meta::Error),
}

fn waiting<T>(why: String) -> Result<T, NotYet> {
    Err(NotYet::Waiting(why))
}

impl Identity {
    /// Whether this node may bootstrap a cluster, if there is none.
    pub fn may_bootstrap(&self) -> bool {
        self.ordinal == 0 && self.meta.lock().member_state == MemberState::New
    }

    fn replicas(&self) -> u32 {
        u32::try_from(self.members.len()).expect("a cluster is small")
    }

    /// Describes this node to a peer.
    pub async fn identify(&self, raft: &Raft) -> pb::IdentifyResponse {
        let is_new = !raft.is_initialized().await.unwrap_or(true);
        let metrics = raft.server_metrics();
        let committed = metrics.borrow_watched().committed_membership_config.clone();
        let meta = self.meta.lock();
        pb::IdentifyResponse {
            name: self.own.name.clone(),
            id: meta.node_id.0,
            cluster_id: meta.cluster_id.map(|id| id.0.to_vec().into()).unwrap_or_default(),
            pristine: is_new && meta.member_state == MemberState::New,
            cluster_name: self.cluster_name.clone(),
            replicas: self.replicas(),
            peer_addr: self.own.peer_addr.clone(),
            client_addr: self.own.client_addr.clone(),
            bootstrap_hash: self.bootstrap_hash.to_vec().into(),
            member: committed.get_node(&meta.node_id).is_some(),
            voters: 0,
            leader: None,
            known_apply_version: APPLY_VERSION,
            synced_index: 0,
            waits_for_recovery: false,
        }
    }

    /// Durably adopts the id of the cluster that the node `from` bootstraps, or says why not.
    pub async fn adopt(
        &self,
        from: NodeId,
        request: pb::AdoptRequest,
        raft: &Raft,
        peers: &Peers,
    ) -> Result<NodeId, String> {
        let id = ClusterId::try_from(&request.cluster_id[..])
            .map_err(|_| "a cluster id has 16 bytes".to_owned())?;
        if request.bootstrap_hash[..] != self.bootstrap_hash {
            return Err("its configuration differs".to_owned());
        }
        self.check_bootstrap_node(from, peers).await?;
        let initialized = raft.is_initialized().await.map_err(|error| error.to_string())?;
        let mut meta = self.meta.lock();
        match meta.cluster_id {
            Some(own) if own == id => {}
            Some(own) if initialized || meta.member_state != MemberState::New => {
                return Err(format!("this node belongs to cluster {own}"));
            }
            None if initialized => {
                return Err("this node has a log or a vote, so it is not new".to_owned());
            }
            _ => meta.adopt(id).map_err(|error| error.to_string())?,
        }
        peers.set_cluster(id);
        Ok(meta.node_id)
    }

    /// Checks that `from` is the node at the address of ordinal 0.
    async fn check_bootstrap_node(&self, from: NodeId, peers: &Peers) -> Result<(), String> {
        let first = self.members.first().ok_or("its configuration names no nodes")?;
        let (name, addr) = (&first.name, &first.peer_addr);
        let found = identify_at(peers, addr).await.map_err(|why| {
            format!("{name}, which bootstraps the cluster, does not answer it at {addr}: {why}")
        })?;
        if found.id == from.0 {
            let is_recent = older::expect_none(&self.cluster_name, [&found]);
            return is_recent.map_err(|older| older.to_string());
        }
        // The address may have changed since the connection was made.
        peers.forget(addr);
        let found = NodeId(found.id);
        Err(format!(
            "node {from} is not {name}, which bootstraps the cluster: {addr} is node {found}"
        ))
    }

    /// The other first members, if they all answer, agree with this node, and are new.
    pub async fn new_members(
        &self,
        peers: &Peers,
    ) -> Result<Vec<(&Member, pb::IdentifyResponse)>, NotYet> {
        let own = self.meta.lock().cluster_id;
        let mut others = Vec::new();
        for member in self.others() {
            let (name, addr) = (&member.name, &member.peer_addr);
            match identify_at(peers, addr).await {
                Ok(found) => {
                    self.check_new(member, &found, own)?;
                    others.push((member, found));
                }
                Err(why) => return waiting(format!("{name} at {addr} does not answer yet: {why}")),
            }
        }
        Ok(others)
    }

    /// Bootstraps the cluster, if all its first members agree and are new.
    pub async fn bootstrap(&self, raft: &Raft, peers: &Peers) -> Result<(), NotYet> {
        let others = self.new_members(peers).await?;
        let own = self.meta.lock().cluster_id;
        let cluster = own.unwrap_or_else(ClusterId::random);
        self.meta.lock().adopt(cluster)?;
        peers.set_cluster(cluster);
        let mut members = BTreeMap::from([(peers.own(), self.own.clone())]);
        for (member, found) in others {
            let request = pb::AdoptRequest {
                cluster_id: cluster.0.to_vec().into(),
                bootstrap_hash: found.bootstrap_hash,
            };
            // The peer calls back before it answers.
            let (addr, timeout) = (&member.peer_addr, 2 * IDENTIFY_TIMEOUT);
            match peers.call(NodeId(found.id), addr, timeout, request, PeerClient::adopt).await {
                Ok(adopted) => members.insert(NodeId(adopted.id), member.clone()),
                Err(status) => {
                    return waiting(format!("{} did not join: {}", member.name, status.message()));
                }
            };
        }
        let initialized = raft.initialize(members).await;
        initialized.or_else(|error| waiting(format!("Raft cannot be initialized: {error}")))
    }

    /// Looks for an existing cluster of this name, at all configured addresses.
    pub async fn find_cluster(&self, peers: &Peers) -> Result<Found, NotYet> {
        let beyond = self.beyond.iter().filter(|member| member.name != self.own.name);
        let places: Vec<_> = self.others().chain(beyond).collect();
        let answers = join_all(places.iter().map(|it| identify_at(peers, &it.peer_addr))).await;
        let met: Vec<_> = (places.iter().zip(&answers))
            .filter_map(|(place, it)| as_member(it.as_ref().ok()?, &self.cluster_name, place))
            .collect();
        let Some(first) = met.first() else {
            older::expect_none(&self.cluster_name, answers.iter().flatten())?;
            return Err(self.why_no_cluster(&answers));
        };
        let (cluster, name) = (first.cluster, &first.place.name);
        if let Some(other) = met.iter().find(|other| other.cluster != cluster) {
            return waiting(format!(
                "{name} and {} belong to different clusters; empty the data directory of the wrong \
                 one, but keep a copy",
                other.place.name
            ));
        }
        match self.meta.lock().cluster_id {
            Some(own) if own != cluster => waiting(format!(
                "this data directory belongs to cluster {own}, and {name} to {cluster}; to join \
                 that one, empty the directory, but keep a copy"
            )),
            _ => Ok(Found {
                cluster,
                member: first.place.clone(),
                leader: met.into_iter().find_map(|member| member.leader),
            }),
        }
    }

    /// `answers` begins with those of [`Self::others`], and has none of a cluster's member.
    fn why_no_cluster(&self, answers: &[Result<pb::IdentifyResponse, String>]) -> NotYet {
        let (mut asked, mut restored) = (Vec::new(), Vec::new());
        for (Member { name, peer_addr, .. }, answer) in self.others().zip(answers) {
            match answer {
                Ok(found) if found.waits_for_recovery && found.name == *name => {
                    restored.push(name.as_str());
                }
                Ok(_) => asked.push(format!("{name} at {peer_addr}")),
                Err(why) => asked.push(format!("{name} at {peer_addr} ({why})")),
            }
        }

        if restored.is_empty() {
            NotYet::NoCluster(asked.join(", "))
        } else {
            NotYet::Restored(restored.join(", "))
        }
    }

    /// Notes durably that this node joins `cluster`.
    pub fn join(&self, cluster: ClusterId, peers: &Peers) -> Result<(), NotYet> {
        let mut meta = self.meta.lock();
        if meta.cluster_id.is_none() {
            // In this order: a new node with the id of a cluster could bootstrap it again.
            meta.set_member_state(MemberState::Joining)?;
            meta.adopt(cluster)?;
        }
        peers.set_cluster(cluster);
        Ok(())
    }

    /// The peer address that the configuration has for this name.
    pub fn configured_addr(&self, name: &str) -> Option<String> {
        let member = self.members.iter().chain(&self.beyond).find(|member| member.name == name)?;
        Some(member.peer_addr.clone())
    }

    /// The first members without this node.
    pub fn others(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| member.name != self.own.name)
    }

    /// Whether the node `found` is configured for the same cluster as this node.
    ///
    /// Another release can have other limits and defaults, and so another hash for the same file.
    /// Then only the cluster's name and size are compared.
    fn agrees_with(&self, found: &pb::IdentifyResponse) -> bool {
        if found.known_apply_version == APPLY_VERSION {
            return found.bootstrap_hash[..] == self.bootstrap_hash;
        }
        found.cluster_name == self.cluster_name && found.replicas == self.replicas()
    }

    /// Checks that the node `found` at the address of `member` can become a first member.
    fn check_new(
        &self,
        member: &Member,
        found: &pb::IdentifyResponse,
        own: Option<ClusterId>,
    ) -> Result<(), NotYet> {
        let Member { name, peer_addr, .. } = member;
        if found.name != *name {
            return waiting(format!("the node at {peer_addr} is {}, not {name}", found.name));
        }
        older::expect_none(&self.cluster_name, [found])?;
        if !self.agrees_with(found) {
            return waiting(format!(
                "{name} has another configuration (cluster {:?} of {}, here {:?} of {}); the first \
                 members must agree on the cluster's name, its members' names and peer addresses, \
                 and [limits]",
                found.cluster_name,
                found.replicas,
                self.cluster_name,
                self.replicas()
            ));
        }
        // It may have adopted the id of this cluster in an earlier attempt.
        let has_own_id = own.is_some_and(|own| own.0[..] == found.cluster_id[..]);
        if !found.member && (found.pristine || has_own_id) {
            return Ok(());
        }
        let cluster = ClusterId::try_from(&found.cluster_id[..])
            .map_or("an unknown cluster".to_owned(), |id| format!("cluster {id}"));
        waiting(format!(
            "{name} at {peer_addr} belongs to {cluster}; only new nodes can bootstrap a cluster"
        ))
    }
}

/// Calls these addresses, and returns the nodes that are members of a cluster of that name and have
/// the expected name.
pub async fn meet<'a>(
    peers: &Peers,
    cluster: &str,
    places: impl Iterator<Item = &'a Member>,
) -> Vec<Met<'a>> {
    let answers = join_all(places.map(|place| meet_at(peers, cluster, place))).await;
    answers.into_iter().flatten().collect()
}

async fn meet_at<'a>(peers: &Peers, cluster: &str, place: &'a Member) -> Option<Met<'a>> {
    as_member(&identify_at(peers, &place.peer_addr).await.ok()?, cluster, place)
}

/// `None` if the node that was `found` at `place` is no member of a cluster of that name, or is
/// too old.
fn as_member<'a>(
    found: &pb::IdentifyResponse,
    cluster: &str,
    place: &'a Member,
) -> Option<Met<'a>> {
    let is_usable = found.member && !older::is_older(found);
    let matches = is_usable && found.cluster_name == cluster && found.name == place.name;
    let cluster = ClusterId::try_from(&found.cluster_id[..]).ok().filter(|_| matches);
    let leader = found.leader.clone().map(|leader| (NodeId(leader.id), leader.addr));
    cluster.map(|cluster| Met { place, cluster, voters: found.voters, leader })
}

/// Identifies the node at an address.
pub async fn identify_at(peers: &Peers, addr: &str) -> Result<pb::IdentifyResponse, String> {
    let (any, request) = (NodeId(0), pb::IdentifyRequest::default());
    let found = peers.call(any, addr, IDENTIFY_TIMEOUT, request, PeerClient::identify).await;
    found.map_err(|status| match status.code() {
        // The port's own advice is for clients.
        Code::Unauthenticated => NEEDS_CERTIFICATES.to_owned(),
        _ => status.message().to_owned(),
    })
}
