//! The nodes that follow from one file, and the checks that concern several keys.
//!
//! A node listens on IP addresses; others reach it at advertised ones, which are the same unless it
//! listens on every address of its host. Nodes whose peer addresses have the same host share that
//! host.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use balsa_archive::store::Store;
use balsa_consensus::config as consensus;
use balsa_consensus::raft::types::Member;
use balsa_protocol::command;
use balsa_protocol::limits::Replicated;
use balsa_tls::Mode;
use http::uri::{Authority, Scheme, Uri};
use serde::Deserialize;

use super::policy::{Rule, Token, User, policy};
use super::settings::DEFAULT;
use super::template::Variables;
use super::value::{GIB, MIB, bytes, number};
use super::{
    Cluster, Compression, Config, Issuer, Limits, Log, Module, Node, Otlp, REPLICAS_MAX, Raft,
    Settings, Storage, Target, Tls, Web, Webhook, archive, beside, rate, target, webhook,
};

/// Ordinals that names are known for: nodes beyond [`REPLICAS_MAX`] may be added by operators.
const ORDINALS_MAX: u32 = 64;

/// `balsa.toml`
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct File {
    node: NodeSection,
    cluster: ClusterSection,
    #[serde(default, rename = "module")]
    modules: Vec<Module>,
    #[serde(with = "Limits")]
    limits: Replicated,
    #[serde(with = "Raft")]
    raft: consensus::Raft,
    #[serde(with = "Storage")]
    pub(super) storage: consensus::Storage,
    archive: archive::Section,
    log: Log,
    otlp: Otlp,
    tls: Tls,
    web: Web,
    #[serde(default, rename = "token")]
    tokens: Vec<Token>,
    #[serde(default, rename = "user")]
    users: Vec<User>,
    #[serde(default, rename = "allow")]
    rules: Vec<Rule>,
    #[serde(default, rename = "issuer")]
    issuers: Vec<Issuer>,
    #[serde(default, rename = "target")]
    targets: Vec<Target>,
    #[serde(default, rename = "webhook")]
    webhooks: Vec<Webhook>,
    #[serde(default, rename = "rate")]
    rates: Vec<rate::Section>,
}

/// `[node]`, for all nodes.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NodeSection {
    name: Option<String>,
    data_dir: String,
    client_addr: PerNode,
    peer_addr: PerNode,
    http_addr: PerNode,
    socket: Option<String>,
    advertise_client_addr: Option<PerNode>,
    advertise_peer_addr: Option<PerNode>,
    #[serde(deserialize_with = "number::<1, 64, _, _>")]
    query_threads: usize,
    #[serde(deserialize_with = "number::<0, 64, _, _>")]
    client_threads: usize,
    #[serde(deserialize_with = "number::<0, 86_400_000, _, _>")]
    max_connection_age_ms: u64,
    #[serde(deserialize_with = "bytes::<{ 128 * MIB }, { 16 * GIB }, _, _>")]
    client_memory_bytes: usize,
    compression: Compression,
    #[serde(deserialize_with = "number::<0, 45_000, _, _>")]
    drain_wait_ms: u64,
}

/// `[cluster]`
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ClusterSection {
    name: String,
    node_name: String,
    #[serde(default, deserialize_with = "number::<1, { REPLICAS_MAX as u64 }, _, _>")]
    replicas: Option<u64>,
}

/// An address for each node.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected an address in quotes, or a list with one for each node")]
enum PerNode {
    /// With `{name}` or `{ordinal}` in it.
    Template(String),
    /// By ordinal.
    List(Vec<String>),
}

impl File {
    pub(super) fn build(mut self, settings: Settings) -> Result<Config, String> {
        self.check()?;
        let source = &settings.source;
        for file in self.modules.iter_mut().filter_map(|module| module.bearer_file.as_mut()) {
            *file = beside(source.path.as_deref(), file);
        }
        for module in self.modules.iter_mut().filter(|module| module.url.is_none()) {
            module.path = beside(source.path.as_deref(), &module.path);
        }
        for issuer in &mut self.issuers {
            issuer.resolve(source.path.as_deref())?;
        }
        let targets = target::resolve(&mut self.targets, source.path.as_deref())?;
        webhook::resolve(&mut self.webhooks, source.path.as_deref());
        let is_set = |key| settings.origin("tls", key) != DEFAULT;
        (self.tls.has_clients, self.tls.has_peers) = (is_set("clients"), is_set("peers"));
        self.tls.has_mode = self.tls.has_clients || self.tls.has_peers;
        let names: Vec<_> =
            (0..ORDINALS_MAX).map(|ordinal| self.name(ordinal)).collect::<Result<_, _>>()?;
        let given = self.cluster.replicas.map(|replicas| replicas as u32);
        let replicas = given.unwrap_or(1);
        let nodes: Vec<_> =
            (0..replicas).map(|ordinal| self.node(ordinal)).collect::<Result<_, _>>()?;
        check_nodes(&nodes)?;
        let is_new =
            |other: &Member| !nodes.iter().any(|node| node.member.peer_addr == other.peer_addr);
        let beyond =
            (replicas..REPLICAS_MAX).filter_map(|ordinal| Some(self.node(ordinal).ok()?.member));
        Ok(Config {
            node: self.node(self.identify(&names, source.host_name.as_deref())?)?,
            cluster: Cluster {
                beyond: beyond.filter(is_new).collect(),
                name: self.cluster.name,
                nodes,
                names,
                replicas: given,
            },
            modules: self.modules,
            // This conversion gives each limit of 0 its default.
            limits: command::Limits::from(self.limits).into(),
            raft: self.raft,
            storage: self.storage,
            log: self.log,
            otlp: self.otlp,
            tls: self.tls,
            web: self.web,
            policy: policy(self.tokens, self.users, self.rules, &self.issuers, targets)?,
            targets: self.targets,
            issuers: self.issuers,
            webhooks: self.webhooks,
            rates: rate::rates(self.rates)?,
            archive: self.archive.resolve(&settings),
            open_store: |place, _| Store::open(place),
            birth_time: balsa_consensus::origin::birth_time,
            read_claim: crate::claim::of_pod,
            held_apply_version: source.held_apply_version()?,
            settings,
        })
    }

    /// The ordinal of this node: by its name, else by the host's, else the only one.
    fn identify(&self, names: &[String], host: Option<&str>) -> Result<u32, String> {
        let given = self.node.name.as_deref();
        let host = host.map(|host| host.split('.').next().unwrap_or(host));
        let Some(own) = given.or(host) else { return Ok(0) };
        if let Some((ordinal, _)) = (0..).zip(names).find(|(_, name)| *name == own) {
            return Ok(ordinal);
        }
        let from = match given {
            Some(_) => "node.name",
            None if self.cluster.replicas.unwrap_or(1) == 1 => return Ok(0),
            None => "the host's name",
        };
        Err(format!(
            "{from} is {own:?}; the nodes are called {:?}, {:?}, ...: see cluster.node_name and \
             `serve --name`",
            names[0], names[1]
        ))
    }

    fn name(&self, ordinal: u32) -> Result<String, String> {
        let variables = Variables { ordinal, name: None, cluster: &self.cluster.name };
        let name = fill("cluster.node_name", &self.cluster.node_name, &variables)?;
        let is_valid = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let begins = name.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_');
        if begins && name.len() <= 63 && name.chars().all(is_valid) {
            return Ok(name);
        }
        Err(format!(
            "cluster.node_name gives {name:?}; a name has 1 to 63 letters, digits, `-`, `_` and `.`"
        ))
    }

    /// The node with this ordinal.
    fn node(&self, ordinal: u32) -> Result<Node, String> {
        let name = self.name(ordinal)?;
        let (section, cluster) = (&self.node, &*self.cluster.name);
        let scope = Scope { ordinal, name: &name, cluster };
        let client_addr = scope.listen("node.client_addr", &section.client_addr)?;
        let peer_addr = scope.listen("node.peer_addr", &section.peer_addr)?;
        let http_addr = scope.listen("node.http_addr", &section.http_addr)?;
        let clients = section.advertise_client_addr.as_ref();
        let peers = section.advertise_peer_addr.as_ref();
        let member = Member {
            name: name.clone(),
            client_addr: scope.reach("node.advertise_client_addr", clients, client_addr)?,
            peer_addr: scope.reach("node.advertise_peer_addr", peers, peer_addr)?,
            pinned: false,
        };
        let data_dir = PathBuf::from(scope.fill("node.data_dir", &section.data_dir)?);
        let socket = match &section.socket {
            Some(socket) => scope.fill("node.socket", socket)?.into(),
            None => data_dir.join("balsa.sock"),
        };
        Ok(Node {
            ordinal,
            name,
            data_dir,
            client_addr,
            peer_addr,
            http_addr,
            socket,
            member,
            query_threads: section.query_threads,
            client_threads: section.client_threads,
            connection_age: Some(section.max_connection_age_ms)
                .filter(|age| *age > 0)
                .map(Duration::from_millis),
            client_memory_bytes: section.client_memory_bytes,
            compression: section.compression,
            drain_wait: Duration::from_millis(section.drain_wait_ms),
        })
    }

    fn check(&self) -> Result<(), String> {
        let raft = &self.raft;
        let timeouts = [
            ("heartbeat_interval_ms", raft.heartbeat_interval_ms),
            ("election_timeout_min_ms", raft.election_timeout_min_ms),
            ("election_timeout_max_ms", raft.election_timeout_max_ms),
        ];
        for [(low, least), (high, value)] in timeouts.array_windows() {
            if value <= least {
                return Err(format!("raft.{high} ({value}) must be above raft.{low} ({least})"));
            }
        }
        for (at, Module { name, path, url, sha256, bearer_file, .. }) in
            self.modules.iter().enumerate()
        {
            if path.as_os_str().is_empty() != url.is_some() || url.is_some() != sha256.is_some() {
                return Err(format!(
                    "the [[module]] {name:?} needs either `path`, or `url` and `sha256`"
                ));
            }
            if bearer_file.is_some() && !url.as_deref().is_some_and(takes_token) {
                return Err(format!(
                    "`bearer_file` of the [[module]] {name:?} needs a `url` with https, or on this \
                     machine, and without a user"
                ));
            }
            let is_same = |other: &Module| other.name == *name || other.file() == Some(path);
            if self.modules[..at].iter().any(is_same) {
                return Err(format!("two [[module]] have the name {name:?} or the path {path:?}"));
            }
        }
        let Tls { clients_cert: cert, clients_key: key, clients_ca: ca, .. } = &self.tls;
        if [key, ca].iter().any(|file| file.is_some() != cert.is_some()) {
            return Err("set all of tls.clients_cert, clients_key and clients_ca, or none".into());
        }
        let clients = if cert.is_some() { Mode::Off } else { self.tls.clients };
        if self.tls.dir.is_none() && [clients, self.tls.peers] != [Mode::Off; 2] {
            return Err("tls.dir is not set: `clients` and `peers` need a directory with \
                        certificates, which `balsa cert create` creates"
                .to_owned());
        }
        let is_url = |url: &Uri| url.scheme() == Some(&Scheme::HTTP) && url.port().is_some();
        match &self.otlp.endpoint {
            Some(endpoint) if !endpoint.parse().is_ok_and(|url| is_url(&url)) => Err(format!(
                "otlp.endpoint is {endpoint:?}; it must be such as \"http://otel-collector:4317\""
            )),
            _ => Ok(()),
        }
    }
}

fn fill(key: &str, template: &str, variables: &Variables<'_>) -> Result<String, String> {
    variables.fill(template).map_err(|error| format!("{key} is {template:?}; {error}"))
}

/// What differs between nodes.
struct Scope<'a> {
    ordinal: u32,
    name: &'a str,
    cluster: &'a str,
}

impl Scope<'_> {
    fn fill(&self, key: &str, template: &str) -> Result<String, String> {
        let Self { ordinal, name, cluster } = *self;
        fill(key, template, &Variables { ordinal, name: Some(name), cluster })
    }

    fn address(&self, key: &str, addresses: &PerNode) -> Result<String, String> {
        let address = match addresses {
            PerNode::Template(template) => self.fill(key, template),
            PerNode::List(list) => list.get(self.ordinal as usize).cloned().ok_or_else(|| {
                format!(
                    "{key} has no address for {}: its list ends after {}",
                    self.name,
                    list.len()
                )
            }),
        }?;
        let port = address.rsplit_once(':').and_then(|(_, port)| port.parse::<u128>().ok());
        if port.is_some_and(|port| port > u16::MAX.into()) {
            let name = self.name;
            return Err(format!("{key} is {address:?} for {name}; a port is at most 65535"));
        }
        Ok(address)
    }

    /// An address to listen on.
    fn listen(&self, key: &str, addresses: &PerNode) -> Result<SocketAddr, String> {
        let address = self.address(key, addresses)?;
        address.parse().map_err(|_| {
            format!(
                "{key} is {address:?} for {}; it must be an IP address and a port, such as \
                 \"127.0.0.1:6000\"",
                self.name
            )
        })
    }

    /// An address that others connect to; by default the one that is `listening`.
    fn reach(
        &self,
        key: &str,
        addresses: Option<&PerNode>,
        listening: SocketAddr,
    ) -> Result<String, String> {
        let default = || Ok(listening.to_string());
        let address = addresses.map_or_else(default, |own| self.address(key, own))?;
        let port = address.parse().ok().and_then(|host: Authority| host.port_u16());
        let is_any = address.parse().is_ok_and(|addr: SocketAddr| addr.ip().is_unspecified());
        if port.is_some_and(|port| port > 0) && !is_any {
            return Ok(address);
        }
        Err(format!(
            "{key} must be a host and a port that others can connect to, such as \
             \"{{name}}.balsa-headless:{}\"; it is {address:?} for {}",
            listening.port(),
            self.name
        ))
    }
}

/// Refuses nodes that share a name or an address.
fn check_nodes(nodes: &[Node]) -> Result<(), String> {
    let mut users = BTreeMap::new();
    for Node { name, member, http_addr, .. } in nodes {
        let host = member.peer_addr.rsplit_once(':').map_or("", |(host, _)| host);
        let own = [name, &member.client_addr, &member.peer_addr].map(String::to_owned);
        for used in own.into_iter().chain([format!("{host}:{}", http_addr.port())]) {
            if let Some(other) = users.insert(used.clone(), name) {
                return Err(format!(
                    "{used} is used twice, by {other} and {name}; addresses that differ between \
                     nodes have {{ordinal}} or {{name}} in them, or are a list"
                ));
            }
        }
    }
    Ok(())
}

/// Whether a token would be the only credential for this URL, and not cross a network in plaintext.
fn takes_token(url: &str) -> bool {
    let has_user = url.split('/').nth(2).is_some_and(|authority| authority.contains('@'));
    super::Transport::of(url).is_some() && !has_user
}
