//! Configuration: one `balsa.toml`, the same on every node.
//!
//! Layers, each above the one before: `defaults.toml`, the file, `BALSA_<SECTION>__<KEY>` of the
//! environment, arguments. [`Source::load`] merges and validates them; the result needs no further
//! checks. What differs between nodes follows from the node's ordinal, so that every node derives
//! the addresses of all others from the same file.
//!
//! Loading does not read the modules' files: a node that belongs to a cluster starts without them.
//! [`Config::check_modules`] does.

mod archive;
mod half_protections;
mod issuer;
mod mistakes;
mod network;
mod nodes;
mod oauth2;
mod policy;
mod rate;
mod secrets;
mod settings;
mod target;
mod template;
mod value;
mod webhook;

use std::ffi::OsString;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use balsa_consensus::config as consensus;
use balsa_engine::platform;
use balsa_engine::platform::allowance::Allowance;
use balsa_engine::wasm::binary;
use prost::encoding::{message, string};
use serde::Deserialize;

pub(crate) use self::half_protections::Accepted;
pub use self::issuer::{Issuer, is_loopback};
pub(crate) use self::issuer::{Transport, name_of, one_or_more, qualified, split_qualified};
pub(crate) use self::network::Network;
pub(crate) use self::policy::RIGHTS;
pub use self::secrets::without_secrets;
pub(crate) use self::settings::DEFAULTS;
pub use self::settings::{Effect, Error, Settings, Source};
pub use self::target::Target;
pub(crate) use self::webhook::{Scheme, Webhook};
use balsa_consensus::origin::{BirthTime, Origin, ReadClaim};
use balsa_consensus::raft::types::Member;
use balsa_engine::policy::Policy;
use balsa_engine::wasm::embedded;
use balsa_protocol::command::{self, ModuleLimits};
use balsa_protocol::limits::Replicated;
use balsa_replica::OpenStore;
use balsa_replica::desired::{Archive, Rate};
use balsa_tls::{Identity, Mode};

use self::value::{GIB, KIB, MIB, TIB, bytes, number, parsed};

/// The exit code of a process whose configuration is wrong.
pub const EXIT_CODE: u8 = 2;

/// Nine voters need five to agree; more only wait for more disks.
pub const REPLICAS_MAX: u32 = 9;

/// A validated configuration.
#[derive(Debug, Clone)]
pub struct Config {
    /// This node.
    pub node: Node,
    /// `[cluster]`, and the nodes that follow from it.
    pub cluster: Cluster,
    /// `[[module]]`, in the order of the file; empty: the built-in key/value store.
    pub modules: Vec<Module>,
    /// The limits this node proposes.
    pub limits: Replicated,
    /// `[raft]`
    pub raft: consensus::Raft,
    /// `[storage]`
    pub storage: consensus::Storage,
    /// `[log]`
    pub log: Log,
    /// `[otlp]`
    pub otlp: Otlp,
    /// `[tls]`
    pub tls: Tls,
    /// `[web]`
    pub web: Web,
    /// `[[token]]`, `[[allow]]`, and the replicated part of `[[target]]`
    pub policy: Policy,
    /// `[[issuer]]`
    pub issuers: Vec<Issuer>,
    /// `[[target]]`
    pub targets: Vec<Target>,
    /// `[[webhook]]`
    pub(crate) webhooks: Vec<Webhook>,
    /// `[[rate]]`
    pub(crate) rates: Vec<Rate>,
    /// `[archive]`, if it has a URL.
    pub archive: Option<Archive>,
    /// Opens its store.
    pub open_store: OpenStore,
    /// Tells copies of files from their originals. The simulator has its own.
    pub birth_time: BirthTime,
    /// Asks Kubernetes for the claim of the node's volume.
    pub read_claim: ReadClaim,
    /// From [`consensus::HOLD`].
    pub held_apply_version: Option<u32>,
    /// The merged keys, to be shown and compared.
    pub settings: Settings,
}

/// A node: `[node]` for one ordinal.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    /// Its number in the cluster, from 0.
    pub ordinal: u32,
    /// Its name.
    pub name: String,
    /// Its directory.
    pub data_dir: PathBuf,
    /// Listen address for clients.
    pub client_addr: SocketAddr,
    /// Listen address for other nodes.
    pub peer_addr: SocketAddr,
    /// Listen address for probes and metrics.
    pub http_addr: SocketAddr,
    /// The operators' Unix socket.
    pub socket: PathBuf,
    /// Its addresses for others.
    pub member: Member,
    /// Threads that run queries.
    pub query_threads: usize,
    /// Threads that serve clients' connections. 0: Raft's thread does.
    pub client_threads: usize,
    /// Age at which clients' connections are closed, if any.
    pub connection_age: Option<Duration>,
    /// What the budgets of the client port grow with.
    pub client_memory_bytes: usize,
    /// Which responses are compressed.
    pub compression: Compression,
    /// How long clients are served after SIGTERM.
    pub drain_wait: Duration,
}

impl Node {
    /// Whether only this machine reaches the client port. A port on loopback with another
    /// advertised address is behind a proxy.
    pub(crate) fn has_local_clients(&self) -> bool {
        is_local(self.client_addr, &self.member.client_addr)
    }

    /// The same for the peer port.
    pub fn has_local_peers(&self) -> bool {
        is_local(self.peer_addr, &self.member.peer_addr)
    }
}

fn is_local(bound: SocketAddr, advertised: &str) -> bool {
    bound.ip().is_loopback() && is_loopback(&format!("http://{advertised}"))
}

/// Which larger responses are compressed, if their client accepts that.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Compression {
    /// Those for clients that may be far away, and live results that several streams share.
    #[default]
    Auto,
    /// All.
    Always,
    /// None.
    Off,
}

/// `[cluster]`, and the nodes that follow from it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cluster {
    /// Its name.
    pub name: String,
    /// The nodes that bootstrap it, by ordinal.
    pub nodes: Vec<Node>,
    /// Nodes with higher ordinals, up to [`REPLICAS_MAX`], as far as they have addresses.
    pub beyond: Vec<Member>,
    /// Names by ordinal, also beyond `nodes`.
    pub names: Vec<String>,
    /// The number of nodes, if the file has one.
    pub replicas: Option<u32>,
}

/// `[[module]]`
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Module {
    /// The name it was built with.
    pub name: String,
    /// The `.wasm` or `.wasm.zst` file; empty if it has a URL.
    #[serde(default)]
    pub path: PathBuf,
    #[serde(default, deserialize_with = "value::url")]
    url: Option<String>,
    #[serde(default, deserialize_with = "value::sha256")]
    sha256: Option<Vec<u8>>,
    /// Has a token for the origin of its URL.
    pub bearer_file: Option<PathBuf>,
    /// Whether it may be incompatible with clients of the active version.
    #[serde(default)]
    pub allow_breaking: bool,
    /// Whether a new version is activated without a trial on the cluster's calls.
    #[serde(default)]
    pub skip_trial: bool,
    /// The ids of the objections that are accepted.
    #[serde(default)]
    pub allow: Vec<String>,
    #[serde(default, deserialize_with = "number::<100_000, 1_000_000_000, _, _>")]
    command_fuel: Option<u64>,
    #[serde(default, deserialize_with = "number::<100_000, 60_000_000_000, _, _>")]
    query_fuel: Option<u64>,
    #[serde(default, deserialize_with = "bytes::<MIB, TIB, _, _>")]
    max_bytes: Option<u64>,
    /// Its settings, as in `sdk/ABI.md`.
    #[serde(default, deserialize_with = "value::settings")]
    pub config: String,
    /// Whether only operators see its settings.
    #[serde(default)]
    pub hide_config: bool,
}

/// `[limits]`
#[derive(Deserialize)]
#[serde(remote = "Replicated", deny_unknown_fields)]
struct Limits {
    #[serde(deserialize_with = "number::<100_000, 1_000_000_000, _, _>")]
    command_fuel: u64,
    #[serde(deserialize_with = "number::<100_000, 60_000_000_000, _, _>")]
    query_fuel: u64,
    #[serde(deserialize_with = "bytes::<MIB, { 256 * MIB }, _, _>")]
    memory_bytes: u64,
    #[serde(deserialize_with = "number::<1_000, 86_400_000, _, _>")]
    idempotency_window_ms: u64,
    #[serde(default, alias = "opaque_keys_min_ms")]
    #[serde(deserialize_with = "number::<1_000, 31_536_000_000, _, _>")]
    idempotency_keep_ms: u64,
    // Files of 0.6.0 can have these three. 0 stands for the default.
    #[serde(default, deserialize_with = "number::<1_000, 100_000_000, _, _>")]
    idempotency_keys: u64,
    #[serde(default, deserialize_with = "bytes::<MIB, { 64 * GIB }, _, _>")]
    idempotency_bytes: u64,
    #[serde(default, deserialize_with = "bytes::<{ 64 * 1024 }, TIB, _, _>")]
    opaque_keys_bytes: u64,
    #[serde(deserialize_with = "number::<1_000_000, 60_000_000_000, _, _>")]
    migrate_fuel: u64,
    #[serde(deserialize_with = "number::<1, 10_000_000, _, _>")]
    migrate_writes: u64,
    #[serde(deserialize_with = "bytes::<MIB, GIB, _, _>")]
    migrate_bytes: u64,
    #[serde(deserialize_with = "bytes::<MIB, GIB, _, _>")]
    command_write_bytes: u64,
}

/// `[raft]`
#[derive(Deserialize)]
#[serde(remote = "consensus::Raft", deny_unknown_fields)]
struct Raft {
    #[serde(deserialize_with = "number::<10, 60_000, _, _>")]
    heartbeat_interval_ms: u64,
    #[serde(deserialize_with = "number::<50, 600_000, _, _>")]
    election_timeout_min_ms: u64,
    #[serde(deserialize_with = "number::<50, 600_000, _, _>")]
    election_timeout_max_ms: u64,
    #[serde(deserialize_with = "bytes::<MIB, { 64 * GIB }, _, _>")]
    snapshot_log_bytes: u64,
    #[serde(deserialize_with = "bytes::<0, TIB, _, _>")]
    keep_log_bytes: u64,
}

/// `[storage]`
#[derive(Deserialize)]
#[serde(remote = "consensus::Storage", deny_unknown_fields)]
struct Storage {
    #[serde(deserialize_with = "bytes::<MIB, TIB, _, _>")]
    cache_bytes: usize,
    #[serde(deserialize_with = "bytes::<{ 64 * KIB }, { 4 * GIB }, _, _>")]
    checkpoint_bytes: u64,
    #[serde(deserialize_with = "number::<10, 3_600_000, _, _>")]
    checkpoint_interval_ms: u64,
    #[serde(deserialize_with = "bytes::<0, TIB, _, _>")]
    reserve_bytes: u64,
    #[serde(skip)]
    adapted: consensus::Adapted,
    #[serde(skip)]
    log: consensus::LogSizes,
    #[serde(skip)]
    always_compile: bool,
    #[serde(skip)]
    row_cache_bytes_min: usize,
}

/// `[log]`
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Log {
    /// The form of a line.
    pub format: LogFormat,
    /// The log level.
    #[serde(deserialize_with = "parsed")]
    pub level: tracing::Level,
}

/// The form of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// For people.
    Text,
    /// One object a line.
    Json,
}

/// `[otlp]`
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Otlp {
    /// `http://host:port` of the collector. Without it, there are no traces.
    pub endpoint: Option<String>,
    /// Part of the calls without a `traceparent` that is traced.
    #[serde(deserialize_with = "parsed")]
    pub sample_ratio: f64,
}

/// `[tls]`
#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Tls {
    /// The directory with `tls.crt`, `tls.key` and `ca.crt`.
    pub dir: Option<PathBuf>,
    /// A certificate for the client port, in place of that in `dir`.
    pub clients_cert: Option<PathBuf>,
    /// Its key.
    pub clients_key: Option<PathBuf>,
    /// The CAs that the client port trusts then.
    pub clients_ca: Option<PathBuf>,
    /// With these, the client port accepts TLS 1.2 too.
    pub clients_tls12_suites: Vec<balsa_tls::Tls12Suite>,
    /// The port for clients.
    pub clients: Mode,
    /// The port for peers, and connections to them.
    pub peers: Mode,
    /// Whether one of the two is set, even if to the default.
    #[serde(skip)]
    pub has_mode: bool,
    /// Whether `clients` is set.
    #[serde(skip)]
    pub has_clients: bool,
    /// Whether `peers` is set.
    #[serde(skip)]
    pub has_peers: bool,
}

impl Tls {
    /// Certificate, key and CAs of the client port, if it has its own.
    pub(crate) fn clients_files(&self) -> Option<[PathBuf; 3]> {
        Some([self.clients_cert.clone()?, self.clients_key.clone()?, self.clients_ca.clone()?])
    }
}

/// With this variable, which `balsa dev` sets, pages from loopback need not be in `[web]`, and the
/// node reads [`MADE_UP_USERS`].
pub const LOCAL_PAGES: &str = "BALSA_DEV_PAGES";
/// A file beside the configuration of `balsa dev`: the claims of each user, by its name.
pub const MADE_UP_USERS: &str = "users.json";

/// `[web]`
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Web {
    /// Web pages that may call this node: `scheme://host` or `scheme://host:port`.
    #[serde(deserialize_with = "policy::origins")]
    pub origins: Vec<String>,
    /// Further host names of the nodes.
    #[serde(deserialize_with = "policy::hosts")]
    pub hosts: Vec<String>,
    /// Proxies that tell the addresses of their clients.
    pub(crate) trusted_proxies: Vec<Network>,
}

impl Module {
    /// Its path, unless it has a URL.
    pub fn file(&self) -> Option<&Path> {
        self.url.is_none().then_some(&self.path)
    }

    /// Its URL and the SHA-256 of the file there, unless it has a path.
    pub fn remote(&self) -> Option<(&str, &[u8])> {
        self.url.as_deref().zip(self.sha256.as_deref())
    }

    /// Its own limits.
    pub fn limits(&self) -> ModuleLimits {
        let Self { command_fuel, query_fuel, max_bytes, .. } = *self;
        ModuleLimits { command_fuel, query_fuel, max_bytes }
    }
}

impl Config {
    /// The part for the replica, with its TLS settings.
    pub fn consensus(&self, tls: Identity) -> consensus::Config {
        let Otlp { endpoint, sample_ratio } = self.otlp.clone();
        consensus::Config {
            name: self.node.name.clone(),
            ordinal: self.node.ordinal,
            data_dir: self.node.data_dir.clone(),
            query_threads: self.node.query_threads,
            large_message_bytes: self.node.client_memory_bytes,
            held_apply_version: self.held_apply_version,
            cluster: consensus::Cluster {
                name: self.cluster.name.clone(),
                members: self.cluster.nodes.iter().map(|node| node.member.clone()).collect(),
                beyond: self.cluster.beyond.clone(),
                own: self.node.member.clone(),
                names: self.cluster.names.clone(),
                bootstrap_hash: self.bootstrap_hash(),
            },
            raft: self.raft,
            storage: self.storage,
            otlp: endpoint.map(|endpoint| consensus::Otlp { endpoint, sample_ratio }),
            tls,
            origin: Origin::unknown(&self.node.data_dir),
            archived_index: 0,
        }
    }

    /// Refuses modules' files that are missing or broken. It fetches no URL.
    pub fn check_modules(&self) -> Result<(), Error> {
        self.modules.iter().filter_map(Module::file).try_for_each(|path| {
            let refused = |error| Error::Module { path: path.into(), error };
            binary::read(path).map(drop).map_err(refused)
        })
    }

    /// Valid settings that are probably mistakes.
    pub fn warnings(&self) -> Vec<String> {
        let replicas = self.cluster.nodes.len();
        let even = replicas.is_multiple_of(2).then(|| {
            let fewer = replicas - 1;
            format!(
                "cluster.replicas is {replicas}, which survives no more failures than {fewer}; \
                 use an odd number"
            )
        });
        let replaced = !self.modules.is_empty()
            && self.modules.iter().all(|module| module.name != embedded::NAME);
        let replaced = replaced.then(|| {
            format!(
                "no [[module]] is called {}, so a new cluster would lack the built-in key/value \
                 store",
                embedded::NAME
            )
        });
        let general = even.into_iter().chain(replaced).chain(self.no_tls_mode());
        let general = general.chain(self.half_protections());
        general.chain(self.access_warnings()).chain(self.archive_warning()).collect()
    }

    /// Whether a new cluster with this configuration is closed.
    pub fn begins_closed(&self) -> bool {
        self.tls.clients != Mode::Off && !self.node.has_local_clients()
    }

    /// A message if others can reach this node, and `[tls]` sets no mode. A new node does not start
    /// then.
    pub fn no_tls_mode(&self) -> Option<String> {
        let ports = [("peer_addr", self.node.peer_addr), ("client_addr", self.node.client_addr)];
        let (key, addr) = ports.into_iter().find(|(_, addr)| !addr.ip().is_loopback())?;
        let text = format!(
            "others can reach node.{key} ({addr}), and [tls] sets neither `clients` nor `peers`: \
             set both to \"required\", with certificates from `balsa cert create`, or to \"off\" \
             if a firewall restricts the ports"
        );
        Some(text).filter(|_| !self.tls.has_mode)
    }

    /// A hash of what nodes must agree on before they bootstrap a cluster: its name, its members
    /// and their limits. Only nodes of the same release compare this hash.
    pub fn bootstrap_hash(&self) -> [u8; 32] {
        let mut agreed = Vec::new();
        string::encode(1, &self.cluster.name, &mut agreed);
        for node in &self.cluster.nodes {
            string::encode(2, &node.name, &mut agreed);
            string::encode(3, &node.member.peer_addr, &mut agreed);
        }
        message::encode(4, &command::Limits::from(self.limits), &mut agreed);
        blake3::hash(&agreed).into()
    }
}

/// The host's name.
pub fn host_name() -> Option<String> {
    platform::current().host_name().filter(|name| !name.is_empty())
}

/// Memory that this process may use: that of its container or service, else of the machine. A
/// small address space lowers it.
pub fn memory_bytes() -> Option<u64> {
    Some(platform::current().memory_bytes()?.min(Allowance::current().memory_bytes()))
}

/// Cores that this process may use, within the quota of its container or service, and as far as it
/// has threads for them.
pub fn cores() -> Option<u64> {
    let cores = std::thread::available_parallelism().ok()?.get() as u64;
    Some(cores.min(Allowance::current().cores()))
}

/// The process's environment. What is not text keeps U+FFFD, which names and addresses refuse.
pub fn environment() -> Vec<(String, String)> {
    let text = |name: OsString| name.to_string_lossy().into_owned();
    std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
}

/// `path`, from the directory of the configuration file.
fn beside(config: Option<&Path>, path: &Path) -> PathBuf {
    config.and_then(Path::parent).unwrap_or(Path::new("")).join(path)
}

#[cfg(test)]
mod tests;
