//! What a [`Host`](crate::Host) takes and returns.

use std::sync::Arc;

use balsa_engine::command::Outcome;
use balsa_engine::wasm::{Engine, HostFault, Module, Rejection};
use balsa_protocol::command as pb;
use balsa_review::compare::Allowed;
use bytes::Bytes;

/// Why the host has not done what it was asked. What a module answers is no error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// It makes no sense in this state, such as a call of an unknown method. The host can go on.
    #[error("{0}")]
    Invalid(String),
    /// A cluster would refuse this change of a module. The host can go on.
    #[error("{0}")]
    Refused(String),
    /// The host itself has failed.
    #[error(transparent)]
    Fault(#[from] HostFault),
}

/// A compiled module with its bytes. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Code {
    /// Its name, methods and descriptors.
    pub module: Module,
    /// Uncompressed.
    pub wasm: Bytes,
}

impl Code {
    /// Whether its `balsa_check` does more than compare indexes.
    pub fn has_invariant(&self) -> bool {
        self.module.has_invariant()
    }

    /// Checks and compiles `wasm`, as a leader does.
    pub fn load(engine: &Engine, wasm: impl Into<Bytes>) -> Result<Self, Rejection> {
        let wasm = wasm.into();
        Ok(Self { module: Module::load_new(engine, &wasm)?, wasm })
    }
}

/// What `[[module]]` says besides the file.
#[derive(Debug, Clone, Default)]
pub struct Activation {
    /// Names and values. `None`: the module keeps its settings.
    pub settings: Option<Vec<(String, String)>>,
    /// Its fuel and its quota. `None`: it keeps them.
    pub limits: Option<pb::ModuleLimits>,
    /// The objections that are accepted.
    pub allowed: Allowed,
}

/// Who calls. The default is anonymous.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Caller {
    /// Such as `token:ada` or `jwt:ada`.
    pub name: String,
    /// Besides those that the name was [granted](crate::Host::grant).
    pub roles: Vec<String>,
    /// Names and values; a list repeats its name.
    pub claims: Vec<(String, String)>,
}

/// A call of a method.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Call {
    /// The full path: `/package.Service/Method`.
    pub method: String,
    /// Encoded. For a method that collects a stream of requests, see [`collect`](crate::collect).
    pub request: Bytes,
    /// Who makes it.
    pub caller: Arc<Caller>,
    /// Headers. The module gets those that it declares.
    pub metadata: Vec<(String, String)>,
    /// The idempotency key; empty: none.
    pub key: String,
}

/// How a call has ended, or how far a stream has come.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Called {
    /// The response or the error. A stream has no response here.
    pub outcome: Outcome,
    /// The text of a trap or a refusal.
    pub detail: Option<String>,
    /// The log index at which a command took effect, or at which a query read.
    pub index: u64,
    /// Whether it is the stored outcome of an earlier call with the same key.
    pub replayed: bool,
    /// The headers and trailers that the module has set.
    pub metadata: Vec<pb::Metadatum>,
    /// What a streaming query has sent.
    pub messages: Vec<Bytes>,
    /// The number of its stream, while that is open.
    pub stream: Option<u64>,
}

/// What becomes of an attempt to send an effect.
#[derive(Debug, Clone, PartialEq)]
pub enum Answer {
    /// The target responds. If its status is one that is retried, the effect still waits.
    Response(pb::Response),
    /// The request may have arrived, and no response does. It still waits, unless its target has
    /// `at_most_once`.
    Lost,
    /// The request may have arrived, no response does, and the leader gives it up.
    Unknown,
    /// The target cannot be reached, and the leader gives it up.
    Unsent,
}

/// A module whose `balsa_check` or `balsa_check_effects` has failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Broken {
    /// Its name.
    pub module: String,
    /// A status or a trap.
    pub outcome: Outcome,
    /// The message of the status, or the text of the trap.
    pub why: String,
}

/// Work of a module that has failed, and has not succeeded since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// Its name.
    pub module: String,
    /// Such as `timer expiries`, `handler charged`, `alarm` or `backfill`.
    pub task: String,
    /// The last error. The state has none for an alarm or a backfill: see their [`Run`](crate::Run).
    pub why: String,
    /// How often it has failed.
    pub count: u32,
    /// Whether it is tried again as time passes. A failed handler waits for an operator.
    pub is_retried: bool,
    /// Whether the task is the handler of an effect.
    pub is_handler: bool,
}
