//! Why a call failed, for programs: `google.rpc.ErrorInfo` with the domain [`DOMAIN`].
//!
//! The table in `docs/reference/errors.md` is generated from the doc comments of the reasons. The
//! first paragraph of each says what has happened, and the second what a user should do. Links
//! start at the root of the repository.

use tonic::Code;

/// Request metadata: when the first attempt with this idempotency key began, in ms since 1970.
pub const FIRST_SENT_HEADER: &str = "balsa-first-sent-ms";
/// Response metadata of [`Reason::KeyForgotten`], which is the same in all protocols.
pub const KEY_FORGOTTEN_HEADER: &str = "balsa-key-forgotten";
/// The same, only if the first attempt has succeeded.
pub const SUCCEEDED_HEADER: &str = "balsa-succeeded";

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
    /// This node cannot propose commands. The metadata `leader` is the leader's client address, if
    /// known.
    ///
    /// Use the leader or any other node.
    NotLeader = ("NOT_LEADER", Unavailable, Safe),
    /// No leader is known, or the leader does not respond, as during a
    /// [failover](docs/reference/configuration.md#failover).
    ///
    /// Wait and retry.
    NoLeader = ("NO_LEADER", Unavailable, Safe),
    /// The node is starting, has not caught up, has had no leader for 4 s, or lacks a webhook's
    /// secret. A stream also ends so if its node or connection closes, the leader changes, or its
    /// module is replaced or stopped.
    ///
    /// Retry, or use another node.
    NotReady = ("NOT_READY", Unavailable, Safe),
    /// The first module is not active yet.
    ///
    /// Wait and retry.
    NoModule = ("NO_MODULE", Unavailable, Safe),
    /// The module, or one that it calls, is migrating its data, and the call has
    /// [waited](docs/reference/limits.md#calls-during-a-migration) as long as it may. Or the call
    /// needs an index that is being built, or adds a key to a unique index that is being repaired.
    ///
    /// Wait and retry.
    Backfilling = ("BACKFILLING", Unavailable, Safe),
    /// The module calls a method that no active module serves. The command was undone.
    ///
    /// Retry when `balsa status` shows that module.
    CalleeMissing = ("CALLEE_MISSING", Unavailable, Safe),
    /// Too many [effects](docs/reference/limits.md#effects) of a target are waiting or have failed.
    /// The command was undone.
    ///
    /// Retry later. The operator should run `balsa effects list`.
    OutboxFull = ("OUTBOX_FULL", ResourceExhausted, Safe),
    /// A queue of this node is full, a [rate](docs/reference/limits.md#rates) is exceeded, or your
    /// address has used its [share](docs/reference/limits.md#clients).
    ///
    /// Wait for `grpc-retry-pushback-ms`, and send less.
    Overloaded = ("OVERLOADED", ResourceExhausted, Safe),
    /// The command was proposed, and the node cannot tell whether it was applied.
    ///
    /// Retry with the same idempotency key. Without one, read before you write again.
    // Clients that know no idempotency keys would retry ABORTED and UNAVAILABLE.
    OutcomeUnknown = ("OUTCOME_UNKNOWN", Unknown, SameKey),
    /// Your `grpc-timeout` passed, the request arrived too slowly, or a stream was read too slowly
    /// or took too long. A command that was proposed continues.
    ///
    /// As for `OUTCOME_UNKNOWN`. Consider a longer timeout.
    Deadline = ("DEADLINE", DeadlineExceeded, SameKey),
    /// The cluster [no longer has](docs/start/guarantees.md#exactly-once) the idempotency key or
    /// its response, or the key is from before a restore. The command did not run now, but may have
    /// run earlier. The metadata `outcome` is `succeeded` if only the response is gone.
    ///
    /// After `succeeded`, do not send the command again. Otherwise read the state, and after a
    /// restore also the records of its effects' targets. Use a new key for a new command.
    KeyForgotten = ("KEY_FORGOTTEN", FailedPrecondition, Never),
    /// The command's client session (sequence) has expired, was evicted, or is from before a
    /// restore. The command did not run now, but may have run earlier.
    ///
    /// Read the state if an earlier attempt is in doubt. Open a new client session.
    SequenceForgotten = ("SEQUENCE_FORGOTTEN", FailedPrecondition, Never),
    /// The idempotency key was used with another request.
    ///
    /// Fix the client: one key for one request.
    KeyReused = ("KEY_REUSED", InvalidArgument, Never),
    /// A stream of commands was sent again, and an earlier attempt had applied this command before
    /// the one that it follows. Later commands may have been applied too.
    ///
    /// Read the state and repair it. If the commands may run twice, send the stream with a new key.
    OutOfOrder = ("OUT_OF_ORDER", FailedPrecondition, Never),
    /// There is no room for another [idempotency key](docs/reference/limits.md#idempotency-keys),
    /// for this caller's opaque keys, or for a client session; a
    /// [full disk](docs/reference/limits.md#a-full-disk) can be the cause. The command did not run.
    ///
    /// Retry later. If the message names keys that are no UUIDv7, send a UUIDv7, or
    /// [make room](docs/reference/alerts.md#balsaopaquekeysfull).
    KeysFull = ("KEYS_FULL", ResourceExhausted, Safe),
    /// There is no room to keep the response, or this retry would write although the first attempt
    /// wrote nothing. The command was undone.
    ///
    /// Send it later with a new key, or ask for less.
    // An earlier attempt may have been answered; then one with the same key is always
    // refused.
    ReplyTooLarge = ("REPLY_TOO_LARGE", ResourceExhausted, Never),
    /// The state of the module, or of one that it calls, would exceed its quota. The command was
    /// undone.
    ///
    /// Delete something, or raise the module's `max_bytes`.
    QuotaExceeded = ("QUOTA_EXCEEDED", ResourceExhausted, Never),
    /// A node's disk is nearly full, and the command would have enlarged the module's state. The
    /// command was undone.
    ///
    /// Delete something, or [make room](docs/reference/alerts.md#balsadiskfull).
    DiskFull = ("DISK_FULL", ResourceExhausted, Never),
    /// The idempotency key was sent twice, or breaks
    /// [its limits](docs/reference/limits.md#requests-and-responses), as does a UUIDv7 from the
    /// future.
    ///
    /// Send a UUIDv7, and check the client's clock.
    KeyInvalid = ("KEY_INVALID", InvalidArgument, Never),
    /// `balsa-consistency`, `balsa-first-sent-ms`, `balsa-min-index`, `grpc-timeout` or
    /// `connect-timeout-ms` is malformed or was sent twice. Or the metadata for the module is too
    /// large.
    ///
    /// Fix the client.
    InvalidMetadata = ("INVALID_METADATA", InvalidArgument, Never),
    /// The request's JSON or base64 is not a message of the method, or a list of live queries is
    /// malformed.
    ///
    /// Fix the field that the message names.
    InvalidMessage = ("INVALID_MESSAGE", InvalidArgument, Never),
    /// The client uses plaintext on a port that requires TLS, or sends a token or a password in
    /// plaintext to a closed cluster.
    ///
    /// Connect with TLS.
    TlsRequired = ("TLS_REQUIRED", Unauthenticated, Never),
    /// The token in `authorization`, a webhook's signature or the caller's name is not valid, or
    /// has lapsed while its stream was open.
    ///
    /// Get a new token.
    Unauthenticated = ("UNAUTHENTICATED", Unauthenticated, Never),
    /// The user's name or password is wrong.
    ///
    /// Correct them.
    LoginFailed = ("LOGIN_FAILED", Unauthenticated, Never),
    /// Replaces `NOT_ALLOWED` for an anonymous caller, if the cluster has users and the service has
    /// `token_metadata`, as [etcd](docs/operating/etcd.md) has.
    ///
    /// Log in.
    LoginRequired = ("LOGIN_REQUIRED", Unauthenticated, Never),
    /// A client logs in, but the cluster has no `[[user]]` or no access rules.
    ///
    /// Call without a password.
    LoginOff = ("LOGIN_OFF", FailedPrecondition, Never),
    /// No [access rule](docs/operating/access.md) permits this call. The metadata `anonymous` is
    /// `true` if the caller has proved no name.
    ///
    /// Ask the operator for an access rule.
    NotAllowed = ("NOT_ALLOWED", PermissionDenied, Never),
    /// No access rule permits a call that the module makes, or the callee takes
    /// [only one command](docs/reference/limits.md#calls-between-modules) in a log entry. The
    /// command was undone.
    ///
    /// Ask for an access rule for the module, or for a callee that shares its log index.
    CalleeNotAllowed = ("CALLEE_NOT_ALLOWED", FailedPrecondition, Never),
    /// The target of an effect is unknown or not for this module, or the command alone sends more
    /// effects than `max_waiting`. The command was undone.
    ///
    /// Add the `[[target]]`, list the module in its `modules`, or raise its `max_waiting`.
    TargetNotAllowed = ("TARGET_NOT_ALLOWED", FailedPrecondition, Never),
    /// No active module serves this path.
    ///
    /// Compare the path with those that the message lists.
    UnknownMethod = ("UNKNOWN_METHOD", Unimplemented, Never),
    /// The module [trapped](#traps), and its writes were undone.
    ///
    /// Fix the module, or ask it for less.
    Trap = ("TRAP", Internal, Never),
    /// The request exceeds [its limit](docs/reference/limits.md#requests-and-responses).
    ///
    /// Send less.
    RequestTooLarge = ("REQUEST_TOO_LARGE", ResourceExhausted, Never),
    /// One call of a live stream has sent more than [its limit](docs/reference/limits.md#streams),
    /// or a response is [too large as JSON](docs/reference/limits.md#requests-and-responses). Any
    /// other result above its limit is a `TRAP`.
    ///
    /// Ask for less, or fix the module.
    ResultTooLarge = ("RESULT_TOO_LARGE", ResourceExhausted, Never),
    /// This node's state differed from the majority's, so the node stopped serving.
    ///
    /// Use another node, and tell the operator.
    Fenced = ("FENCED", Unavailable, Safe),
    /// This node is stopping.
    ///
    /// Use another node.
    ShuttingDown = ("SHUTTING_DOWN", Unavailable, Safe),
    /// An admin command about a module cannot be done.
    ///
    /// Follow the message.
    ModuleRefused = ("MODULE_REFUSED", FailedPrecondition, Never),
    /// An admin command about effects cannot be done.
    ///
    /// Follow the message.
    EffectRefused = ("EFFECT_REFUSED", FailedPrecondition, Never),
    /// An admin command about a member cannot be done.
    ///
    /// Follow the message.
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
