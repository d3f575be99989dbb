//! Why a call failed, for programs: `google.rpc.ErrorInfo` with the domain [`DOMAIN`].
//!
//! `docs/reference/errors.md` is the list for users.

use tonic::Code;

/// Request metadata: when the first attempt with this idempotency key began, in ms since 1970.
pub const FIRST_SENT_HEADER: &str = "balsa-first-sent-ms";
/// Response metadata of [`Reason::KeyForgotten`], which is the same in all protocols.
pub const KEY_FORGOTTEN_HEADER: &str = "balsa-key-forgotten";

/// The domain of every [`Reason`].
pub const DOMAIN: &str = "balsa";

/// What a client may do with a failed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retry {
    /// Not applied: retry after a pause.
    Safe,
    /// May have been applied, or will be: retry commands with the same idempotency key only.
    SameKey,
    /// The same call would fail again, or has had its effect: do not retry.
    Never,
}

impl Retry {
    /// As the metadata of the ErrorInfo spells it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Safe => "safe",
            Self::SameKey => "same-key",
            Self::Never => "never",
        }
    }
}

macro_rules! reasons {
    ($($(#[$doc:meta])* $reason:ident = ($name:literal, $code:ident, $retry:ident),)*) => {
        /// Why a call failed, for programs. A closed list: a name is never reused or given another
        /// meaning.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Reason {
            $($(#[$doc])* $reason,)*
        }

        impl Reason {
            /// All of them, in the order of `docs/reference/errors.md`.
            pub const ALL: [Self; [$($name,)*].len()] = [$(Self::$reason,)*];

            const fn row(self) -> (&'static str, Code, Retry) {
                match self {
                    $(Self::$reason => ($name, Code::$code, Retry::$retry),)*
                }
            }
        }
    };
}

reasons! {
    /// The node cannot propose; the leader can.
    NotLeader = ("NOT_LEADER", Unavailable, Safe),
    /// No leader is known.
    NoLeader = ("NO_LEADER", Unavailable, Safe),
    /// The node starts, or lags behind what it must know.
    NotReady = ("NOT_READY", Unavailable, Safe),
    /// The cluster has no module yet.
    NoModule = ("NO_MODULE", Unavailable, Safe),
    /// The module is converting its data.
    Backfilling = ("BACKFILLING", Unavailable, Safe),
    /// The module calls a method that no active module serves.
    CalleeMissing = ("CALLEE_MISSING", Unavailable, Safe),
    /// Too many effects wait for a target.
    OutboxFull = ("OUTBOX_FULL", ResourceExhausted, Safe),
    /// A queue is full.
    Overloaded = ("OVERLOADED", ResourceExhausted, Safe),
    /// Proposed, and the outcome is not known yet.
    // Clients that know no idempotency keys would retry ABORTED and UNAVAILABLE.
    OutcomeUnknown = ("OUTCOME_UNKNOWN", Unknown, SameKey),
    /// The client's deadline passed.
    Deadline = ("DEADLINE", DeadlineExceeded, SameKey),
    /// The key is older than what is remembered.
    KeyForgotten = ("KEY_FORGOTTEN", FailedPrecondition, Never),
    /// The key belongs to a sequence that the cluster does not have.
    SequenceForgotten = ("SEQUENCE_FORGOTTEN", FailedPrecondition, Never),
    /// The key belongs to another request.
    KeyReused = ("KEY_REUSED", InvalidArgument, Never),
    /// A stream was sent again, and its commands have taken effect in another order.
    OutOfOrder = ("OUT_OF_ORDER", FailedPrecondition, Never),
    /// No room for another key.
    KeysFull = ("KEYS_FULL", ResourceExhausted, Safe),
    /// No room for the reply of a keyed command.
    // An earlier attempt may have been answered; then one with the same key is always
    // refused.
    ReplyTooLarge = ("REPLY_TOO_LARGE", ResourceExhausted, Never),
    /// The module's state is at its quota.
    QuotaExceeded = ("QUOTA_EXCEEDED", ResourceExhausted, Never),
    /// A member's disk is full, and the command would make the state larger.
    DiskFull = ("DISK_FULL", ResourceExhausted, Never),
    /// The text cannot be a key.
    KeyInvalid = ("KEY_INVALID", InvalidArgument, Never),
    /// Request metadata that is Balsa's and malformed.
    InvalidMetadata = ("INVALID_METADATA", InvalidArgument, Never),
    /// The JSON or base64 of the request is not a message of the method.
    InvalidMessage = ("INVALID_MESSAGE", InvalidArgument, Never),
    /// A plaintext connection to a port that requires TLS.
    TlsRequired = ("TLS_REQUIRED", Unauthenticated, Never),
    /// The token or the caller's name is not valid.
    Unauthenticated = ("UNAUTHENTICATED", Unauthenticated, Never),
    /// The name or the password of a login is wrong.
    LoginFailed = ("LOGIN_FAILED", Unauthenticated, Never),
    /// No rule allows this to an anonymous caller, which could log in.
    LoginRequired = ("LOGIN_REQUIRED", Unauthenticated, Never),
    /// A login, where there are no users or no rules.
    LoginOff = ("LOGIN_OFF", FailedPrecondition, Never),
    /// No rule allows the caller to do this.
    NotAllowed = ("NOT_ALLOWED", PermissionDenied, Never),
    /// No rule allows a call that the module makes, or the callee takes no second one.
    CalleeNotAllowed = ("CALLEE_NOT_ALLOWED", FailedPrecondition, Never),
    /// The target of an effect is unknown, or not for the module.
    TargetNotAllowed = ("TARGET_NOT_ALLOWED", FailedPrecondition, Never),
    /// No active module has the method.
    UnknownMethod = ("UNKNOWN_METHOD", Unimplemented, Never),
    /// The module was stopped.
    Trap = ("TRAP", Internal, Never),
    /// The request is above its limit.
    RequestTooLarge = ("REQUEST_TOO_LARGE", ResourceExhausted, Never),
    /// The result is above its limit.
    ResultTooLarge = ("RESULT_TOO_LARGE", ResourceExhausted, Never),
    /// The node's state differs from the majority's.
    Fenced = ("FENCED", Unavailable, Safe),
    /// The node is stopping.
    ShuttingDown = ("SHUTTING_DOWN", Unavailable, Safe),
    /// An operator's change of a module is invalid.
    ModuleRefused = ("MODULE_REFUSED", FailedPrecondition, Never),
    /// An operator's request about effects is invalid.
    EffectRefused = ("EFFECT_REFUSED", FailedPrecondition, Never),
    /// An operator's change of the members is invalid.
    MemberRefused = ("MEMBER_REFUSED", FailedPrecondition, Never),
}

impl Reason {
    /// The name on the wire.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// The code it goes with; TRAP has RESOURCE_EXHAUSTED as well, for fuel and memory.
    pub fn code(self) -> Code {
        self.row().1
    }

    /// What a client may do next.
    pub fn retry(self) -> Retry {
        self.row().2
    }
}
