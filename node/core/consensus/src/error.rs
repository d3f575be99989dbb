//! Why a call has no outcome.

use balsa_engine::wasm::HostFault;
use balsa_protocol::limits::STREAM_BYTES_MAX;

/// The result of a call.
pub type Result<T, E = ServiceError> = std::result::Result<T, E>;

/// Why a node with [`ServiceError::CutOff`] is not ready.
pub const CUT_OFF: &str = "it has had no leader for several election timeouts";

/// Why a call has no outcome. Unless it says otherwise, the command was surely not applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ServiceError {
    /// This node cannot propose and was asked not to forward (or was forwarded to by mistake).
    #[error(
        "this node is not the leader{}",
        .leader
            .as_ref()
            .map(|at| format!("; the leader's client address is {at}"))
            .unwrap_or_default()
    )]
    NotLeader {
        /// The leader's client address, if known.
        leader: Option<String>,
    },
    /// No leader is known, or it does not answer.
    #[error("no leader is known at present; an election may be under way")]
    NoLeader,
    /// The node does not serve yet.
    #[error("the node is not ready: {0}")]
    NotReady(String),
    /// The node has had no leader for longer than an election takes.
    #[error("the node is not ready: {CUT_OFF}")]
    CutOff,
    /// The genesis entry is not applied yet.
    #[error("no module is active yet")]
    NoModule,
    /// A queue is full.
    #[error("overloaded: {0}")]
    Overloaded(&'static str),
    /// A `[[rate]]` has no room for the command.
    #[error("{why}")]
    RateExceeded {
        /// Names the rate.
        why: String,
        /// When it has room again; at least 1.
        retry_ms: u32,
    },
    /// The command was proposed, and whether it was applied is not known: retry with the same
    /// idempotency key.
    #[error(
        "the command was proposed but its outcome is not known; retry it with the same \
         idempotency-key"
    )]
    OutcomeUnknown,
    /// A command of a stream was applied, by an earlier attempt, before the one that it follows.
    #[error(
        "this command was applied by an earlier attempt, before the command that it follows; the \
         state may not be what the order of the stream gives"
    )]
    OutOfOrder,
    /// No active module serves the method.
    #[error("no active module serves this method")]
    UnknownMethod,
    /// The deadline passed. For a command: it may still be applied.
    #[error("the deadline passed before the outcome was known")]
    Deadline,
    /// The client of a stream did not read on.
    #[error("the client did not read the stream for too long")]
    SlowClient,
    /// A stream cannot go on here. Its client may open it again. All commands that were sent on it
    /// have an outcome.
    #[error("the stream has ended, and can be opened again: {0}")]
    StreamEnded(String),
    /// A live stream sent too much at once.
    #[error(
        "the module sent more than {STREAM_BYTES_MAX} bytes in one call of a live stream, and more \
         than it declares"
    )]
    ResultTooLarge,
    /// The node's state differs from the majority's.
    #[error("this node has fenced itself: {0}")]
    Fenced(String),
    /// The node is stopping.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// An operator's request about a module cannot be carried out.
    #[error("{0}")]
    Module(String),
    /// An operator's request about a member cannot be carried out.
    #[error("{0}")]
    Member(String),
    /// An operator's request about effects cannot be carried out.
    #[error("{0}")]
    Effect(String),
    /// The idempotency key cannot be one.
    #[error("the idempotency-key is not valid: {0}")]
    KeyInvalid(String),
    /// No rule of the policy allows the caller to do this.
    #[error("{0}")]
    NotAllowed(String),
}

/// A state that cannot be read ends the node wherever it is used.
impl From<HostFault> for ServiceError {
    fn from(fault: HostFault) -> Self {
        Self::NotReady(fault.to_string())
    }
}
