//! The types that openraft is used with.

use std::fmt;

use balsa_engine::command::Reply;
use balsa_protocol::command as pb;
use balsa_protocol::ids::NodeId;
use bytes::Bytes;
use openraft::impls::leader_id_std;
use openraft::type_config::alias;
use prost::Message;

use balsa_telemetry::traces::Parent;

/// An encoded `balsa.command.v1.Command`.
#[derive(Clone)]
pub struct Command {
    /// The message that is replicated, stored and applied.
    pub bytes: Bytes,
    /// The parent span, if the command is traced. It is replicated next to the entry and never
    /// stored, so a restart does not trace entries again.
    pub trace: Option<Box<Parent>>,
}

impl Command {
    /// Encodes `command`.
    pub fn new(command: &pb::Command) -> Self {
        Self::encoded(command.encode_to_vec())
    }

    /// An encoded command.
    pub fn encoded(bytes: impl Into<Bytes>) -> Self {
        Self { bytes: bytes.into(), trace: None }
    }

    /// Decodes the command. Its byte fields share the entry's buffer.
    pub fn decode(&self) -> Result<pb::Command, prost::DecodeError> {
        pb::Command::decode(self.bytes.clone())
    }
}

impl PartialEq for Command {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl Eq for Command {}

impl fmt::Debug for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Command({} bytes)", self.bytes.len())
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// Name and addresses of a member. Its identity is its [`NodeId`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Member {
    /// `balsa-0`
    pub name: String,
    /// `host:port` for nodes.
    pub peer_addr: String,
    /// `host:port` for clients.
    pub client_addr: String,
    /// An operator added it, so `replicas` does not remove it.
    pub pinned: bool,
}

openraft::declare_raft_types!(
    /// openraft's type parameters. With this leader id, a term has at most one leader, as in the
    /// Raft paper, and a log id is (term, index).
    pub TypeConfig:
        D = Command,
        R = Reply,
        NodeId = NodeId,
        Node = Member,
        LeaderId = leader_id_std::LeaderId<u64, NodeId>,
);

/// (term, index).
pub type LogId = alias::LogIdOf<TypeConfig>;
/// A vote; committed if a quorum granted it.
pub type Vote = alias::VoteOf<TypeConfig>;
/// A log entry.
pub type Entry = alias::EntryOf<TypeConfig>;
/// The members of the cluster.
pub type Membership = openraft::Membership<NodeId, Member>;
/// A membership and the id of its entry.
pub type StoredMembership = alias::StoredMembershipOf<TypeConfig>;

/// The command of an entry, unless it is one of Raft's own.
pub fn command_of(entry: &Entry) -> Option<&Command> {
    match &entry.payload {
        openraft::EntryPayload::Normal(command) => Some(command),
        _ => None,
    }
}

/// Whether an entry is a membership.
pub fn changes_members(entry: &Entry) -> bool {
    matches!(entry.payload, openraft::EntryPayload::Membership(_))
}

/// The parent span of an entry, if it is traced.
pub fn trace_of(entry: &Entry) -> Option<&Parent> {
    command_of(entry)?.trace.as_deref()
}
