//! The interface between a node and its gRPC services.
//!
//! The traits have two implementations: the node, and a fake for the tests of the services.

use std::any::Any;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Instant;

pub use balsa_consensus::error::{Result, ServiceError};
use balsa_engine::command::Executed;
use balsa_engine::policy::{Caller, Policy};
use balsa_engine::state_machine::Registry;
use balsa_engine::wasm::HostFault;
use balsa_protocol::live::Update;
use balsa_protocol::peer::operate_request::Call;
use balsa_protocol::peer::operate_response::Done;
use balsa_protocol::{admin, command};
pub use balsa_review::compare::why_refused;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;

use crate::stream::Messages;
use balsa_telemetry::traces::Parent;

/// A client's command.
#[derive(Debug, Clone, Default)]
pub struct Execute {
    /// Full gRPC path.
    pub method: String,
    /// The encoded request message.
    pub request: Bytes,
    /// Idempotency key, if the client sent one.
    pub key: Option<String>,
    /// Name of the caller, as in a [`Policy`]; empty: none.
    pub caller: String,
    /// The claims of its JWT, as in a [`Caller`].
    pub claims: String,
    /// The metadata that the module declares, in the same form.
    pub metadata: String,
    /// As in a [`Call`](balsa_protocol::command::Call); empty: none.
    pub canonical_hash: Bytes,
    /// As in a `Call` too. The replica sets it.
    pub received_ms: u64,
    /// When the client first sent it, if the client says so; 0: not known.
    pub first_sent_ms: u64,
    /// Whether a node has made `key`, in order to forward the command.
    pub has_key_of_node: bool,
    /// Its [place](balsa_engine::state_machine::place_in_stream) in a stream; 0: none.
    pub place: u64,
    /// When it was received, if it may have waited for a leader since then.
    pub waiting_since: Option<Instant>,
    /// When the client stops waiting. A command that was proposed is not cancelled by it.
    pub deadline: Option<Instant>,
    /// When the client stops waiting for the whole call, which may be a stream of commands.
    pub call_deadline: Option<Instant>,
    /// The parent span, if the call is traced.
    pub trace: Option<Parent>,
    /// A number for the client's address, which is the same on all nodes; 0: not known.
    pub host: u64,
    /// Tells this node's clients apart, as in a [`Query`].
    pub client: usize,
    /// Whether it undoes a call that has stopped waiting. No rate refuses that.
    pub is_undo: bool,
    /// Whether a stream that begins with it outlasts its leader.
    pub is_lasting: bool,
}

impl Execute {
    /// Tells callers apart: by name and issuer, and anonymous ones by address.
    pub(crate) fn identity(&self) -> impl Hash {
        let caller = Caller { name: &self.caller, claims: &self.claims, metadata: "" };
        (caller.name, caller.issuer(), caller.name.is_empty().then_some(self.host))
    }

    /// Its size, for the limits of queues.
    pub(crate) fn bytes(&self) -> usize {
        self.request.len() + self.claims.len()
    }
}

/// How fresh a read must be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consistency {
    /// Sees every command that was answered before the query arrived.
    Linearizable,
    /// This node's state as it is, but not before `min_index` (0: whatever it is).
    Stale {
        /// From the `balsa-index` of an earlier reply: read your writes.
        min_index: u64,
    },
}

/// A client's query.
#[derive(Debug, Clone)]
pub struct Query {
    /// Full gRPC path.
    pub method: String,
    /// The encoded request message.
    pub request: Bytes,
    /// How fresh.
    pub consistency: Consistency,
    /// Name of the caller, as in a [`Policy`]; empty: none.
    pub caller: String,
    /// The claims of its JWT, as in a [`Caller`].
    pub claims: String,
    /// The metadata that the module declares, in the same form.
    pub metadata: String,
    /// Tells clients apart: their queries take turns.
    pub client: usize,
    /// When the client stops waiting.
    pub deadline: Option<Instant>,
    /// Set if its stream outlasts delays of this node, and changes of its module's settings.
    pub lasting: Option<Lasting>,
    /// Whether its live stream says when it has caught up.
    pub wants_marks: bool,
    /// Set if it is a stream of live queries, and no method of a module.
    pub watch: Option<Box<Watch>>,
}

/// The live queries of one stream.
#[derive(Debug, Clone)]
pub struct Watch {
    /// Each with the digest of the result that its client has, or an empty one.
    pub queries: Vec<(LiveQuery, Bytes)>,
    /// Equal streams share their runs, and then use that of any one of them.
    pub updates: Arc<dyn Updates>,
}

/// A unary query that runs again when what it has read changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LiveQuery {
    /// The encoded request message.
    pub request: Bytes,
    /// Full gRPC path.
    pub method: String,
    /// As in a [`Query`].
    pub metadata: String,
}

impl LiveQuery {
    /// Its memory, with that of what a stream knows of it.
    pub fn bytes(&self) -> usize {
        256 + self.request.len() + self.method.len() + self.metadata.len()
    }
}

/// Turns the results of live queries into what clients get, with digests.
pub trait Updates: Send + Sync {
    /// The error, if the method at `path` cannot be live.
    fn refusal(&self, modules: &Registry, path: &str) -> Option<Update>;
    /// For a result of the method at `path`.
    fn of(&self, path: &str, result: Result<Executed>) -> Update;
    /// For a result beyond the limit of its stream.
    fn too_large(&self, bytes_max: usize) -> Update;
}

impl fmt::Debug for dyn Updates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Updates")
    }
}

/// How a live stream goes on without a leader.
#[derive(Debug, Clone, Copy)]
pub struct Lasting {
    /// Whether its requests are stale reads then. Otherwise they wait.
    pub is_stale_without_leader: bool,
}

/// A query that answers with a stream, and has begun to.
#[derive(Debug)]
pub struct Streaming {
    /// The index it reads at.
    pub index: u64,
    /// The activation of its module; 0 for live queries.
    pub generation: u64,
    /// Its messages, and how it ends.
    pub messages: Messages,
}

/// A stream of commands, in the order in which they are to be applied.
pub type Commands = BoxStream<'static, Execute>;

/// The request messages of a bidirectional query, after the first.
pub type Requests = BoxStream<'static, Bytes>;

/// The outcomes of a stream of commands, in the same order. They end with the first failure, though
/// later commands may have been applied.
pub type Outcomes = BoxStream<'static, Result<Executed>>;

/// A snapshot's stream (`state_machine/snapshot.rs`), in pieces of about 1 MiB. It ends early after
/// a fault.
pub type BackupStream = BoxStream<'static, Result<Bytes, BackupError>>;

/// Why a backup has ended early.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The state cannot be read.
    #[error(transparent)]
    Fault(#[from] HostFault),
    /// The node has ended it, to protect its disk.
    #[error(
        "the backup was read too slowly, and the node's state file grew too much meanwhile; write \
         it to a faster place or under less load, or give the node a larger volume"
    )]
    TooSlow,
}

/// The recent lines of modules.
pub type Lines = BoxStream<'static, Result<admin::LogsResponse>>;
/// The committed log, as it grows.
pub type LogStream = BoxStream<'static, Result<admin::FollowLogResponse>>;

/// The stages of a module's change, and at last its result.
pub type Events = BoxStream<'static, Result<admin::ModulePushResponse>>;

/// Counts a stream against a limit until it is dropped.
pub type Permit = Box<dyn Any + Send>;

/// Completes when the first call of a stream may run.
pub type PendingPermit = BoxFuture<'static, Result<Permit>>;

/// Who reads a status.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Audience {
    /// Those with a right, or on a node's socket.
    Operators,
    /// Others, in an open cluster without rules. They read all but the values in files.
    Open,
    /// Others, in a cluster that is closed or has rules.
    #[default]
    Anyone,
}

/// A client's share of the memory for live streams.
pub type Memory = Arc<dyn Allowance>;

/// Takes bytes until the permit is dropped. `None`: the share is used up.
pub trait Allowance: Send + Sync {
    /// For what a stream holds while it waits.
    fn for_stream(&self, bytes: usize) -> Option<Permit>;
    /// For results on their way to the client.
    fn for_results(&self, bytes: usize) -> Option<Permit>;
    /// Memory for results, as soon as there is room. `None`: none was freed for a long time.
    fn wait_for_results(&self, bytes: usize) -> BoxFuture<'static, Option<Permit>>;
}

/// One of [`balsa_protocol::limits::PUSHES_MAX`] permits to push a module.
pub type PushPermit = tokio::sync::OwnedSemaphorePermit;

/// Stands in for a text that may quote a file.
pub(crate) const FOR_OPERATORS: &str =
    "the details are for operators: use --socket, or an operator's token or certificate";

/// Who answers a call, as in a [`Node`](balsa_engine::wasm::Node).
#[derive(Debug, Clone, Copy)]
pub struct Responder {
    /// 0: it has no cluster yet.
    pub cluster_id: u128,
    /// Its own id.
    pub node_id: u64,
    /// Its present term.
    pub term: u64,
}

/// What a node does for clients.
pub trait Backend: Clone + Send + Sync + 'static {
    /// Runs a command through the log, forwarding it to the leader where this node is not.
    fn execute(&self, command: Execute) -> impl Future<Output = Result<Executed>> + Send;
    /// Runs a stream of commands, with many in flight at once.
    fn execute_many(&self, commands: Commands) -> Outcomes;
    /// Runs a query on this node.
    fn query(&self, query: Query) -> impl Future<Output = Result<Executed>> + Send;
    /// Runs a query that answers with a stream on this node, in its `turn`, which lasts until it
    /// has ended, or waits for changes. Then the stream uses `memory`. Dropping the stream stops
    /// the query. `requests` has the messages after the first, if the method takes a stream of
    /// them.
    fn query_stream(
        &self,
        query: Query,
        requests: Option<Requests>,
        turn: PendingPermit,
        memory: Memory,
    ) -> impl Future<Output = Result<Streaming>> + Send;
    /// The active modules. Cheap.
    fn catalog(&self) -> Arc<Registry>;
    /// The newest policy that was applied here. Cheap.
    fn policy(&self) -> Arc<Policy>;
    /// Fails while that policy may be one that the files have replaced while the node was down.
    fn rules_hold(&self) -> Result<()>;
    /// Waits until this node has caught up with the leader's commit, so that `catalog` is current.
    fn refresh(&self) -> impl Future<Output = Result<()>> + Send;
    /// Whether clients should be sent here.
    fn ready(&self) -> bool;
    /// Whether a majority has confirmed no leader for longer than a failover takes. Cheap.
    fn is_leaderless(&self) -> bool;
    /// This node. Cheap.
    fn responder(&self) -> Responder;
    /// `balsa-0`
    fn node_name(&self) -> &str;
}

/// What a node does for operators.
pub trait AdminBackend: Clone + Send + Sync + 'static {
    /// The cluster as this node sees it.
    fn status(&self) -> impl Future<Output = admin::StatusResponse> + Send;
    /// The status without what this audience must not read, if this backend has any of that.
    fn status_for(&self, _: Audience) -> impl Future<Output = admin::StatusResponse> + Send {
        self.status()
    }
    /// The members of the cluster.
    fn members(&self) -> impl Future<Output = admin::MembersResponse> + Send;
    /// Hashes this node's state after entry `index`, or the present one if that is 0. Without a
    /// hash, the state after that entry is not available, and will not be soon. Then verifies the log,
    /// until `log_ms` have passed.
    fn deep_check(
        &self,
        index: u64,
        log_ms: u64,
    ) -> impl Future<Output = Result<admin::DeepCheckResponse>> + Send;
    /// The id of this node's cluster, in hex.
    fn cluster_id(&self) -> String;
    /// The whole state at one index.
    fn backup(&self, consistency: Consistency)
    -> impl Future<Output = Result<BackupStream>> + Send;
    /// The entries that are committed after this place, or from now on.
    fn follow_log(
        &self,
        after: Option<admin::LogPosition>,
    ) -> impl Future<Output = Result<LogStream>> + Send;
    /// The commands in this node's log from index `from` to `to`, as in an
    /// [`AuditRequest`](admin::AuditRequest).
    fn audit(&self, from: u64, to: u64) -> BoxStream<'static, Result<admin::AuditEntry>>;
    /// Activations and refusals of `module`, or of all modules, oldest first.
    fn module_history(
        &self,
        module: Option<String>,
    ) -> impl Future<Output = Result<Vec<command::Activation>>> + Send;
    /// The last trial of `module`, with details that are data of users.
    fn module_trial(
        &self,
        module: String,
    ) -> impl Future<Output = Result<admin::ModuleTrialResponse>> + Send;
    /// Permits an operator to push a module, if not too many do.
    fn push_permit(&self) -> Result<PushPermit>;
    /// Activates the module in `push`, which is not compressed.
    fn module_push(&self, push: admin::ModulePushRequest, permit: PushPermit) -> Events;
    /// Checks the module in `push` as the leader would, without activating it. `shows_data` says
    /// whether the caller may see users' data, such as the row at which a migration fails.
    fn module_check(
        &self,
        push: admin::ModulePushRequest,
        permit: PushPermit,
        shows_data: bool,
    ) -> Events;
    /// The lines of modules in this node's memory.
    fn logs(&self, request: admin::LogsRequest) -> Result<Lines>;
    /// A page of the rows of a module, from a linearizable read.
    fn rows(
        &self,
        request: admin::RowsRequest,
    ) -> impl Future<Output = Result<admin::RowsResponse>> + Send;
    /// Shows the members' logs, or recovers a cluster without a leader from the newest one.
    fn recover(
        &self,
        request: admin::RecoverRequest,
    ) -> impl Future<Output = Result<admin::RecoverResponse>> + Send;
    /// Has the leader change members or modules, or list or change effects.
    fn operate(&self, call: Call) -> impl Future<Output = Result<Done>> + Send;
}

#[cfg(test)]
mod tests {
    use balsa_engine::command::TrapClass;

    use super::*;

    #[test]
    fn a_migration_that_was_stopped_by_a_limit_says_which() {
        for class in TrapClass::all() {
            let refused = command::Refused {
                trap: class as u32,
                fuel: 2_000_000_000,
                ..command::Refused::default()
            };
            let why = why_refused(&refused);
            assert_eq!(why.ends_with("` in [limits])"), class.is_limit(), "{why}");
            let fuel = "the call used up its fuel: 2000000000 (`migrate_fuel` in [limits])";
            assert_eq!(why.ends_with(fuel), class == TrapClass::OutOfFuel, "{why}");
        }
    }
}
