//! Why a command failed, and the exit codes.
//!
//! A message names what is wrong and what would be right.

use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::ExitCode;

use balsa_client::endpoint::{FileError, Source};
use balsa_client::{Cause, Endpoints, Rejection};
use balsa_consensus::offline;
use balsa_engine::wasm::{self, HostFault, binary};
use balsa_protocol::code_name;
use balsa_protocol::ids::ClusterId;
use balsa_protocol::limits::KEY_BYTES_MAX;
use balsa_server::config;
use balsa_tables::import;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use prost_reflect::{DescriptorPool, DynamicMessage};
use prost_types::Any;
use serde_json::{Value, json};

use super::json::POOL;

/// Said of a reply that was not made for this call.
pub(crate) const REPLAYED: &str =
    "replayed: this is the stored reply to an earlier call with the same idempotency key";

/// The exit codes of `balsa`, as its help lists them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Exit {
    Ok = 0,
    No = 1,
    Usage = config::EXIT_CODE,
    Unavailable = 3,
    OutcomeUnknown = 4,
    Rejected = 5,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit as u8)
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot {action} {}: {error}", .path.display())]
    File { action: &'static str, path: PathBuf, error: io::Error },
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
    #[error("{0}")]
    Usage(&'static str),
    /// With a way on, or with what was probably meant.
    #[error("{error}")]
    Hinted { error: Box<Self>, hints: Vec<String> },
    #[error("{name}, {error}")]
    Script { name: String, error: balsa_host::script::LineError },
    #[error(transparent)]
    Export(#[from] balsa_tables::export::Error),
    #[error(transparent)]
    Follow(balsa_tables::follow::Error),
    #[error(transparent)]
    Import(Box<import::Error>),

    // --- Calls ---
    #[error(transparent)]
    Client(#[from] balsa_client::Error),
    /// The pool describes the details that the module may send.
    #[error("{error}")]
    Call { error: balsa_client::Error, pool: DescriptorPool },
    /// `line` is where the first unanswered command begins in the input.
    #[error("{error}")]
    InStream { error: Box<Self>, line: usize, fate: &'static str },
    #[error("nothing answers at {}: {last}; {advice}", places(.endpoints))]
    Unreachable { endpoints: Endpoints, last: String, advice: String },
    #[error(transparent)]
    Endpoints(#[from] FileError),
    #[error("the nodes do not name their peer ports; pass --peers or --socket")]
    NoPeers,
    #[error("a key has 1 to {KEY_BYTES_MAX} bytes, not {0}")]
    Key(usize),
    #[error(
        "'{}' is not hexadecimal; with --hex, write pairs of the digits 0-9 and a-f, such as \
         68656c6c6f", .0.display()
    )]
    Hex(OsString),
    #[error("the {what} is longer than {bytes_max} bytes, its limit")]
    TooLong { what: &'static str, bytes_max: usize },
    #[error(
        "the active key/value store does not support --ttl, and would keep the key for ever; \
         `balsa module push k8s/base/kvstore.wasm` activates one that supports it"
    )]
    WithoutTtl,
    #[error("the password {0}")]
    Password(String),
    #[error("the cluster serves no method '{0}'; `balsa call --list` shows all")]
    UnknownMethod(String),
    #[error("'{method}' is the name of several methods: {}", .candidates.join(", "))]
    Ambiguous { method: String, candidates: Vec<String> },
    #[error("'{method}' {why}")]
    Method { method: String, why: &'static str },
    #[error("the message is not a {message} in JSON: {error}; its fields: {fields}")]
    Json { message: String, error: serde_json::Error, fields: String },
    #[error("the reply cannot be shown as JSON: {0}")]
    Unprintable(serde_json::Error),
    /// The error of a single command.
    #[error("{error}")]
    Own { error: Box<dyn std::error::Error + Send + Sync>, exit: Exit },
    #[error("effect {key} {why}; nothing was changed")]
    Effect { key: String, why: &'static str },
    #[error("lost the lock {name}, and stopped the command: {why}")]
    LockLost { name: String, why: String },

    // --- Modules ---
    #[error("{} {why}", .path.display())]
    ModuleFile { path: PathBuf, why: binary::Error },
    #[error("{name} is refused: {why}")]
    Module { name: String, why: Box<wasm::Rejection> },
    #[error(
        "not decided in time ({last}); the last stage was '{stage}', and it may still finish: \
         see `balsa module list`"
    )]
    Undecided { stage: String, last: String },
    #[error("this version of {module} cannot convert the copy: {why}")]
    Conversion { module: String, why: String },
    #[error(transparent)]
    Project(#[from] balsa_project::Error),
    #[error("the build failed; the active module stays")]
    Build,
    #[error("this machine cannot run modules: {0}")]
    Engine(#[from] HostFault),
    #[error(transparent)]
    Host(#[from] balsa_host::Error),
    /// What a search cannot begin with.
    #[error("{0}")]
    Fuzz(String),
    #[error("{at}: {finding}")]
    Found { at: String, finding: Box<balsa_host::script::Finding> },

    // --- Certificates ---
    #[error(transparent)]
    Certificates(#[from] balsa_tls::Error),
    #[error("{dir} has no ca.key; `balsa cert create {dir}` creates a CA", dir = .0.display())]
    NoAuthority(PathBuf),

    // --- Nodes on this machine ---
    #[error("{}", .0.to_string().trim_end())]
    Config(#[from] config::Error),
    #[error(transparent)]
    Archive(#[from] balsa_archive::Error),
    #[error(transparent)]
    Store(#[from] balsa_archive::store::Error),
    #[error("--decrypt-with: {0}")]
    Keys(balsa_archive::seal::Error),
    /// A file or a directory, of an archive, a node or a project.
    #[error("{}: {why}", .path.display())]
    Unusable { path: PathBuf, why: String },
    #[error(transparent)]
    Offline(#[from] offline::Error),
    #[error(
        "{name} runs at {addr}, as a member of cluster {cluster}; two clusters at the same \
         addresses would mix up their clients: stop all nodes first, or pass --force"
    )]
    ClusterRuns { name: String, addr: String, cluster: ClusterId },
    #[error("stdin is not a terminal; pass --yes to confirm")]
    NoTerminal,
    #[error("the HTTP port {http} does not answer: {error}")]
    Http { http: String, error: io::Error },

    // --- Local clusters ---
    #[error("`{command}` already runs in {}; stop it first", .dir.display())]
    Running { command: &'static str, dir: PathBuf },
    #[error(
        "{} has other nodes or ports than --nodes and --port; edit it, or use another --dir",
        .0.display()
    )]
    Settled(PathBuf),
    #[error(
        "{} lacks the file of --module; use another --dir, or edit it to have:\n{}",
        .config.display(), .section.trim_end()
    )]
    NotListed { config: PathBuf, section: String },
    #[error(
        "no module {name} is installed in {}; pass a file, such as ./{name}.wasm. Balsa's own \
         come with its packages, or from `make modules` in a checkout: see \
         docs/modules/writing-modules.md",
        .dir.display()
    )]
    NotInstalled { name: String, dir: PathBuf },
    #[error(
        "only a majority of the {there} nodes can remove the others: run --nodes {least} first, \
         until `balsa member list` shows {least} voters"
    )]
    NoMajority { there: usize, least: usize },
    #[error(
        "{node} cannot listen on {addr} ({key}): {error}; stop what listens there, or use other \
         ports (--port for a new cluster)"
    )]
    Port { node: String, key: &'static str, addr: SocketAddr, error: io::Error },
}

impl From<import::Error> for Error {
    fn from(error: import::Error) -> Self {
        match error {
            import::Error::Client(error) => Self::Client(error),
            other => Self::Import(Box::new(other)),
        }
    }
}

/// For `map_err`.
pub(crate) fn file_error(
    action: &'static str,
    path: impl Into<PathBuf>,
) -> impl FnOnce(io::Error) -> Error {
    let path = path.into();
    move |error| Error::File { action, path, error }
}

impl Error {
    pub(crate) fn with_hints(self, hints: impl IntoIterator<Item = String>) -> Self {
        let hints = Vec::from_iter(hints);
        if hints.is_empty() { self } else { Self::Hinted { error: self.into(), hints } }
    }

    pub(crate) fn exit(&self) -> Exit {
        use balsa_client::Error as Client;
        use balsa_project::Error as Project;
        match self {
            Self::Client(error) | Self::Call { error, .. } => match error {
                Client::Unavailable { .. } | Client::Interrupted(_) => Exit::Unavailable,
                Client::OutcomeUnknown { .. } => Exit::OutcomeUnknown,
                Client::Rejected(_) => Exit::Rejected,
                Client::Refused(refusal) => match refusal.reason.as_deref().unwrap_or_default() {
                    "MODULE_REFUSED" | "MEMBER_REFUSED" | "DISK_FULL" | "QUOTA_EXCEEDED"
                    | "REPLY_TOO_LARGE" | "KEY_FORGOTTEN" | "NOT_ALLOWED"
                    | "CALLEE_NOT_ALLOWED" | "TARGET_NOT_ALLOWED" | "EFFECT_REFUSED" => {
                        Exit::Rejected
                    }
                    _ => Exit::Usage,
                },
                Client::Undecodable { .. }
                | Client::Certificates(_)
                | Client::Token { .. }
                | Client::TokenWithoutTls(_) => Exit::Usage,
            },
            Self::InStream { error, .. } | Self::Hinted { error, .. } => error.exit(),
            Self::Import(error) => match **error {
                import::Error::Unmet(_) => Exit::No,
                import::Error::Refused(_) => Exit::Rejected,
                _ => Exit::Usage,
            },
            Self::Own { exit, .. } => *exit,
            Self::Unreachable { .. }
            | Self::Endpoints(FileError::NotThere(_))
            | Self::Http { .. }
            | Self::Undecided { .. } => Exit::Unavailable,
            Self::ModuleFile {
                why: binary::Error::Missing | binary::Error::Unreadable(_), ..
            } => Exit::Usage,
            Self::ModuleFile { .. } | Self::Module { .. } => Exit::No,
            Self::Project(
                Project::Runtime { .. } | Project::Refused { .. } | Project::Upgrade { .. },
            ) => Exit::No,
            Self::Effect { .. } => Exit::No,
            Self::LockLost { .. } => Exit::OutcomeUnknown,
            _ => Exit::Usage,
        }
    }

    /// A remedy that the node's message lacks.
    fn hint(&self) -> Option<&'static str> {
        let (Self::Client(error) | Self::Call { error, .. }) = self else { return None };
        match error {
            balsa_client::Error::Unavailable { cause: Cause::CalleeMissing, .. } => {
                Some("activate the callee with `balsa module push` or `balsa dev --module`")
            }
            _ => None,
        }
    }

    /// The error as text: the message, and the module's details, a line each.
    pub(crate) fn text(&self) -> String {
        if let Self::InStream { error, line, fate } = self {
            return format!("{}\n  line {line}: {fate}", error.text());
        }
        if let Self::Hinted { error, hints } = self {
            return hints.iter().fold(error.text(), |text, hint| text + "\n  hint: " + hint);
        }
        if let Some(hint) = self.hint() {
            return format!("{}\n  hint: {hint}", self.message());
        }
        let Some((rejection, pool)) = self.rejection() else { return self.message() };
        let details = rejection
            .details
            .iter()
            .map(|detail| format!("\n  detail: {} {}", type_name(detail), describe(detail, pool)));
        // Of a limit, the first line is in the message.
        let trap = rejection.trap_detail.iter().flat_map(|text| text.lines());
        let trap = trap
            .filter(|line| !rejection.message.ends_with(line))
            .map(|line| format!("\n  trap: {line}"));
        let replayed = rejection.replayed.then(|| format!("\n  {REPLAYED}"));
        std::iter::once(self.to_string()).chain(details).chain(trap).chain(replayed).collect()
    }

    /// The error as JSON.
    pub(crate) fn to_json(&self) -> Value {
        if let Self::InStream { error, line, .. } = self {
            let mut json = error.to_json();
            json["line"] = (*line).into();
            return json;
        }
        if let Self::Hinted { error, hints } = self {
            let mut json = error.to_json();
            json["hints"] = json!(hints);
            return json;
        }
        let mut json = match self {
            Self::Client(balsa_client::Error::Refused(refusal))
            | Self::Call { error: balsa_client::Error::Refused(refusal), .. }
                if refusal.has_succeeded =>
            {
                let code = code_name(refusal.code);
                json!({ "code": code, "reason": refusal.reason, "outcome": "succeeded" })
            }
            Self::Client(balsa_client::Error::Refused(refusal)) => {
                json!({ "code": code_name(refusal.code), "reason": refusal.reason })
            }
            Self::Client(balsa_client::Error::OutcomeUnknown { key, .. })
            | Self::Call { error: balsa_client::Error::OutcomeUnknown { key, .. }, .. } => {
                json!({ "idempotency_key": key })
            }
            _ => self.rejection().map_or_else(
                || json!({}),
                |(rejection, pool)| {
                    let details = rejection.details.iter().map(|detail| {
                    json!({ "type": type_name(detail), "value": describe(detail, pool) })
                });
                    json!({
                        "code": code_name(rejection.code),
                        "reason": rejection.reason,
                        "details": details.collect::<Vec<_>>(),
                        "trap_detail": rejection.trap_detail,
                        "replayed": rejection.replayed,
                    })
                },
            ),
        };
        json["exit"] = (self.exit() as u8).into();
        json["message"] = self.message().into();
        json
    }

    /// A wrong argument may be a secret in the wrong place. A module's words stay as they are.
    fn message(&self) -> String {
        match (self.exit(), self.rejection()) {
            (Exit::Usage, None) => balsa_server::config::without_secrets(&self.to_string()),
            _ => self.to_string(),
        }
    }

    fn rejection(&self) -> Option<(&Rejection, &DescriptorPool)> {
        match self {
            Self::Client(balsa_client::Error::Rejected(rejection)) => Some((rejection, &POOL)),
            Self::Call { error: balsa_client::Error::Rejected(rejection), pool } => {
                Some((rejection, pool))
            }
            _ => None,
        }
    }
}

/// `package.Message`
fn type_name(detail: &Any) -> &str {
    detail.type_url.rsplit('/').next().unwrap_or_default()
}

/// A detail as JSON; in base64 if its type is not known.
fn describe(detail: &Any, pool: &DescriptorPool) -> Value {
    let descriptor = pool
        .get_message_by_name(type_name(detail))
        .or_else(|| POOL.get_message_by_name(type_name(detail)));
    descriptor
        .and_then(|descriptor| DynamicMessage::decode(descriptor, &*detail.value).ok())
        .and_then(|message| serde_json::to_value(message).ok())
        .unwrap_or_else(|| STANDARD.encode(&detail.value).into())
}

/// The addresses, and where they came from.
fn places(endpoints: &Endpoints) -> String {
    let list = endpoints.list.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    match &endpoints.source {
        Source::Given => list,
        Source::Peers => format!("{list} (the nodes' peer ports)"),
        Source::Configuration => format!("{list} (the socket of this machine's node)"),
        Source::File(path) => format!("{list} (from {})", path.display()),
        Source::Default => format!("{list} (the default)"),
    }
}
