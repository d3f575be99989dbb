//! Conversion between openraft's types and protobuf messages (`proto/raft.proto`), which are the
//! same on disk and on the wire.

use std::collections::{BTreeMap, BTreeSet};

use balsa_protocol::ids::NodeId;
use balsa_protocol::raft as pb;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::vote::RaftLeaderId;

use super::types::{Command, Entry, LogId, Member, Membership, StoredMembership, TypeConfig, Vote};

/// A message that no node of this cluster wrote.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed {what}: {why}")]
pub struct Malformed {
    what: &'static str,
    why: String,
}

impl Malformed {
    /// `what` is the kind of message.
    pub fn new(what: &'static str, why: impl ToString) -> Self {
        Self { what, why: why.to_string() }
    }
}

type LeaderId = openraft::type_config::alias::LeaderIdOf<TypeConfig>;

/// The log id (term, index).
pub fn log_id(term: u64, index: u64) -> LogId {
    LogId::new_term_index(term, index)
}

/// Conversion to a protobuf message. (Rust does not allow `From` between types of other crates.)
pub trait ToPb<T> {
    /// The message.
    fn pb(&self) -> T;
}

/// Conversion to openraft's type.
pub trait ToRaft<T> {
    /// That type.
    fn raft(self) -> T;
}

impl ToPb<pb::LogId> for LogId {
    fn pb(&self) -> pb::LogId {
        pb::LogId { term: self.committed_leader_id().term, index: self.index() }
    }
}

impl ToRaft<LogId> for pb::LogId {
    fn raft(self) -> LogId {
        log_id(self.term, self.index)
    }
}

impl ToPb<pb::Vote> for Vote {
    fn pb(&self) -> pb::Vote {
        let Self { leader_id, committed } = *self;
        pb::Vote { term: leader_id.term, node: leader_id.voted_for.0, committed }
    }
}

impl ToRaft<Vote> for pb::Vote {
    fn raft(self) -> Vote {
        let Self { term, node, committed } = self;
        Vote { leader_id: LeaderId::new(term, NodeId(node)), committed }
    }
}

impl From<&Member> for pb::Member {
    fn from(member: &Member) -> Self {
        Self {
            name: member.name.clone(),
            peer_addr: member.peer_addr.clone(),
            client_addr: member.client_addr.clone(),
            pinned: member.pinned,
        }
    }
}

impl From<pb::Member> for Member {
    fn from(member: pb::Member) -> Self {
        let pb::Member { name, peer_addr, client_addr, pinned } = member;
        Self { name, peer_addr, client_addr, pinned }
    }
}

impl ToPb<pb::Membership> for Membership {
    fn pb(&self) -> pb::Membership {
        let voters = |voters: &BTreeSet<NodeId>| voters.iter().map(|id| id.0).collect();
        let configs = self.get_joint_config().iter();
        let nodes: BTreeMap<_, _> = self.nodes().collect();
        let nodes = nodes.into_iter();
        pb::Membership {
            configs: configs
                .map(|config| pb::membership::Config { voters: voters(config) })
                .collect(),
            nodes: nodes
                .map(|(id, member)| pb::membership::Node { id: id.0, member: Some(member.into()) })
                .collect(),
        }
    }
}

impl ToRaft<Result<Membership, Malformed>> for pb::Membership {
    fn raft(self) -> Result<Membership, Malformed> {
        let configs = self.configs.into_iter();
        let configs: Vec<BTreeSet<_>> =
            configs.map(|config| config.voters.into_iter().map(NodeId).collect()).collect();
        let nodes = self.nodes.into_iter();
        let nodes: BTreeMap<NodeId, Member> =
            nodes.map(|node| (NodeId(node.id), node.member.unwrap_or_default().into())).collect();
        if configs.is_empty() && nodes.is_empty() {
            return Ok(Membership::default());
        }
        Membership::new(configs, nodes).map_err(|error| Malformed::new("membership", error))
    }
}

impl ToPb<pb::StoredMembership> for StoredMembership {
    fn pb(&self) -> pb::StoredMembership {
        pb::StoredMembership {
            log_id: self.log_id().as_ref().map(ToPb::pb),
            membership: Some(self.membership().pb()),
        }
    }
}

impl ToRaft<Result<StoredMembership, Malformed>> for pb::StoredMembership {
    fn raft(self) -> Result<StoredMembership, Malformed> {
        let membership = self.membership.unwrap_or_default().raft()?;
        Ok(StoredMembership::new(self.log_id.map(ToRaft::raft), membership))
    }
}

impl ToPb<pb::Entry> for Entry {
    fn pb(&self) -> pb::Entry {
        use pb::entry::Payload;
        let payload = match &self.payload {
            EntryPayload::Blank => None,
            EntryPayload::Normal(command) => Some(Payload::Command(command.bytes.clone())),
            EntryPayload::Membership(membership) => Some(Payload::Membership(membership.pb())),
        };
        let pb::LogId { term, index } = self.log_id.pb();
        pb::Entry { term, index, payload }
    }
}

impl ToRaft<Result<Entry, Malformed>> for pb::Entry {
    fn raft(self) -> Result<Entry, Malformed> {
        use pb::entry::Payload;
        let payload = match self.payload {
            None => EntryPayload::Blank,
            Some(Payload::Command(bytes)) => EntryPayload::Normal(Command::encoded(bytes)),
            Some(Payload::Membership(membership)) => EntryPayload::Membership(membership.raft()?),
        };
        Ok(Entry::new(log_id(self.term, self.index), payload))
    }
}
