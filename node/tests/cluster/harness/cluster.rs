//! A cluster of processes in a temporary directory. Dropping it ends and removes both.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use balsa_client::{Client, Endpoint, Options, hash_states};
use balsa_protocol::admin::StatusResponse;
use futures::future::join_all;
use rustix::process::{Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tempfile::TempDir;

use super::access::Access;
use super::network::{Network, source};
use super::node::{Node, agreed_leader, one_says};
use super::ports::free_ports;
use super::programs::{RUN_TIMEOUT, Ran, balsa_within};
use super::shim::Shim;
use super::turns::{NodesPermit, turn, turn_alone};
use super::{TIMEOUT, until};

/// The configuration of a cluster.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Setup<'a> {
    /// `replicas` in its file.
    pub(crate) replicas: u16,
    /// Number of further nodes, which a test can start later.
    pub(crate) spare: u16,
    /// Runs the hostile module instead of the key/value store.
    pub(crate) hostile: bool,
    /// Lines for `[node]`.
    pub(crate) node: &'a str,
    /// Lines for `[raft]`. If they have timings, those replace [`TIMINGS`].
    pub(crate) raft: Option<&'a str>,
    /// Lines for `[limits]`.
    pub(crate) limits: &'a str,
    /// Lines for `[otlp]`.
    pub(crate) otlp: Option<&'a str>,
    /// `[tls]`, `[[token]]`, `[[allow]]`, `[[issuer]]` and `[[target]]`.
    pub(crate) security: &'a str,
    /// Whether a test can set each node's wall clock.
    pub(crate) clocks: bool,
    /// Modules' files. Each node has them, and its `balsa.toml`, in a directory of its own.
    pub(crate) modules: Option<&'a [File<'a>]>,
    /// Whether new versions in these files get no trial. Under load, each takes seven seconds.
    pub(crate) skips_trials: bool,
}

/// A `[[module]]` and its file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct File<'a> {
    /// The module's name; its file is `<name>.wasm`.
    pub(crate) name: &'a str,
    pub(crate) wasm: &'a [u8],
    pub(crate) allow_breaking: bool,
}

impl Default for Setup<'_> {
    fn default() -> Self {
        Self {
            replicas: 3,
            spare: 0,
            hostile: false,
            node: "",
            raft: None,
            limits: "",
            otlp: None,
            security: "",
            clocks: false,
            modules: None,
            skips_trials: false,
        }
    }
}

/// For [`Setup::raft`]: the default timings.
pub(crate) const DEFAULT_TIMINGS: &str = "# election_timeout_min_ms and the others are not set\n";
/// For [`Setup::raft`]: no election starts within a minute without a heartbeat. So an earlier one
/// has another reason than a slow leader.
pub(crate) const SLOW_ELECTIONS: &str = "heartbeat_interval_ms = 500\n\
    election_timeout_min_ms = 60000\nelection_timeout_max_ms = 90000\n";
/// An ordinal whose ports no node uses: for [`Cluster::twin`].
pub(crate) const ELSEWHERE: u16 = 5;
/// Elections are quick for the sake of the tests, but slow enough for two busy cores.
const TIMINGS: &str =
    "heartbeat_interval_ms = 100\nelection_timeout_min_ms = 600\nelection_timeout_max_ms = 1200\n";

pub(crate) struct Cluster {
    pub(crate) nodes: Vec<Node>,
    base: u16,
    dir: TempDir,
    /// Number of nodes that bootstrap it.
    initial: usize,
    network: Option<Network>,
    turn: NodesPermit,
}

impl Cluster {
    /// A cluster whose nodes do not run yet.
    pub(crate) async fn stopped(setup: Setup<'_>) -> Self {
        Self::stopped_in(turn().await, setup)
    }

    pub(crate) fn stopped_in(turn: NodesPermit, setup: Setup<'_>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let count = setup.replicas + setup.spare;
        let base = free_ports(3 * count);
        let config = dir.path().join("balsa.toml");
        fs::write(&config, toml(dir.path(), base, setup)).unwrap();
        let nodes =
            (0..count).map(|ordinal| Node::new(dir.path(), &config, base, ordinal)).collect();
        let initial = setup.replicas.into();
        let mut cluster = Self { nodes, base, dir, initial, network: None, turn };
        if setup.clocks {
            cluster.nodes.iter_mut().for_each(Node::give_clock);
        }
        // Tests of module changes need compiling to take its time on each node.
        if setup.modules.unwrap_or_default().iter().any(|module| module.name == "abacus") {
            cluster.nodes.iter_mut().for_each(Node::compile_alone);
        }
        if setup.modules.is_some() {
            cluster.nodes.iter_mut().for_each(|node| node.config = node.volume.path("balsa.toml"));
            cluster.give_all(setup);
        }
        cluster
    }

    /// A second cluster in the turn of this one. Its nodes do not run yet.
    pub(crate) fn beside(&self, setup: Setup<'_>) -> Self {
        Self::stopped_in(self.turn.clone(), setup)
    }

    /// A cluster whose links and disks can have faults, and whose nodes do not run yet. It has the
    /// whole machine. `None` if the test must be skipped.
    ///
    /// The nodes run `BALSA_TEST_BINARY`, if that is set.
    pub(crate) async fn with_faults(setup: Setup<'_>) -> Option<Self> {
        assert!(!setup.clocks, "these cannot be combined with faults");
        let program = std::env::var_os("BALSA_TEST_BINARY");
        let program = PathBuf::from(program.unwrap_or(env!("CARGO_BIN_EXE_balsa").into()));
        if !Shim::fits(&program).await {
            balsa_skip::skipped("a binary that is linked dynamically");
            return None;
        }
        let mut cluster = Self::stopped_in(turn_alone().await, setup);
        for (at, node) in cluster.nodes.iter_mut().enumerate() {
            node.program = Some(program.clone());
            node.shim = Some(Shim { source: source(at), disk: node.log.with_extension("disk") });
        }
        let addresses: Vec<_> = cluster.nodes.iter().map(Node::peer_address).collect();
        cluster.network = Some(Network::new(&addresses));
        cluster.configure(setup);
        if setup.modules.is_some() {
            cluster.give_all(setup);
        }
        Some(cluster)
    }

    /// The links between the nodes.
    pub(crate) fn network(&self) -> &Network {
        self.network.as_ref().expect("the cluster was set up with faults")
    }

    /// Replaces the files of every node.
    pub(crate) fn give_all(&self, setup: Setup<'_>) {
        self.nodes.iter().for_each(|node| self.give(node, setup));
    }

    /// Replaces the files of a node, all at once.
    pub(crate) fn give(&self, node: &Node, setup: Setup<'_>) {
        let toml = self.toml(setup);
        let modules = setup.modules.unwrap_or_default();
        let modules = modules
            .iter()
            .map(|module| (format!("{}.wasm", module.name), module.wasm))
            .collect::<Vec<_>>();
        let modules = modules.iter().map(|(name, wasm)| (name.as_str(), *wasm));
        let files: Vec<_> =
            std::iter::once(("balsa.toml", toml.as_bytes())).chain(modules).collect();
        node.volume.replace_all(&files);
    }

    /// This cluster's `balsa.toml` for another setup.
    pub(crate) fn toml(&self, setup: Setup<'_>) -> String {
        let relays = self.network.as_ref().map(Network::setting).unwrap_or_default();
        toml(self.dir(), self.base, setup).replacen("[node]\n", &format!("[node]\n{relays}"), 1)
    }

    /// Replaces one file of every node.
    pub(crate) fn put_all(&self, name: &str, bytes: &[u8]) {
        self.nodes.iter().for_each(|node| node.volume.put(name, bytes));
    }

    /// A cluster that serves.
    pub(crate) async fn start(setup: Setup<'_>) -> Self {
        Self::start_in(turn().await, setup).await
    }

    /// The same, in a turn that the test already has.
    pub(crate) async fn start_in(turn: NodesPermit, setup: Setup<'_>) -> Self {
        let mut cluster = Self::stopped_in(turn, setup);
        cluster.start_all();
        cluster.ready().await;
        cluster
    }

    /// Starts nodes whose memory is what they use. Otherwise it includes what the allocator has
    /// freed within a second, which is more on a faster machine.
    pub(crate) async fn start_to_measure_memory(setup: Setup<'_>) -> Self {
        let mut cluster = Self::stopped(setup).await;
        for node in &mut cluster.nodes {
            node.environment.push(("MIMALLOC_PURGE_DELAY", "0".into()));
        }
        cluster.start_all();
        cluster.ready().await;
        cluster
    }

    /// Replaces the configuration of all nodes, including running ones.
    pub(crate) fn configure(&self, setup: Setup<'_>) {
        let draft = self.dir().join("balsa.toml.new");
        fs::write(&draft, self.toml(setup)).unwrap();
        fs::rename(draft, self.dir().join("balsa.toml")).unwrap();
    }

    /// Restarts a cluster with modules as one that has had a token but no rule since 0.5.0. Only
    /// such a cluster accepts further credentials without a rule.
    pub(crate) async fn adopt_token_without_rule(&mut self, setup: Setup<'_>) {
        let token = format!("[[token]]\nname = 'old'\nhash = '{}'\n", "5f".repeat(32));
        for node in &mut self.nodes {
            assert!(node.terminate().await.success());
            fs::remove_file(node.data_dir.join("accepted-guards")).unwrap();
        }
        self.give_all(Setup { security: &token, ..setup });
        self.start_all();
        self.ready().await;
    }

    /// `toml` with the addresses of two nodes exchanged.
    pub(crate) fn exchanged(&self, toml: &str, [one, other]: [u16; 2]) -> String {
        let address = |ordinal, place| format!("\"127.0.0.1:{}\"", self.base + 3 * ordinal + place);
        (0..3).fold(toml.to_owned(), |toml, place| {
            let (one, other) = (address(one, place), address(other, place));
            toml.replace(&one, "\"\"").replace(&other, &one).replace("\"\"", &other)
        })
    }

    /// Gives all nodes new addresses, for their next start.
    pub(crate) fn move_all(&mut self, setup: Setup<'_>) {
        self.move_to(free_ports(3 * (setup.replicas + setup.spare)), setup);
    }

    /// The same with the ports from `base` on, which the test has reserved.
    pub(crate) fn move_to(&mut self, base: u16, setup: Setup<'_>) {
        self.base = base;
        for (ordinal, node) in (0..).zip(&mut self.nodes) {
            node.exchange_addresses(&mut Node::new(
                self.dir.path(),
                &node.config,
                self.base,
                ordinal,
            ));
        }
        self.configure(setup);
    }

    /// Gives two nodes each other's addresses, for their next start.
    pub(crate) fn exchange_addresses(&mut self, pair: [u16; 2]) {
        let path = self.dir().join("balsa.toml");
        fs::write(&path, self.exchanged(&fs::read_to_string(&path).unwrap(), pair)).unwrap();
        let [one, other] = self.nodes.get_disjoint_mut(pair.map(usize::from)).unwrap();
        one.exchange_addresses(other);
    }

    /// Another process under the name of the node at `at`, with a configuration of its own.
    pub(crate) fn twin(&self, at: usize, toml: &str) -> Node {
        let config = self.dir().join("twin.toml");
        fs::write(&config, toml).unwrap();
        let ordinal = u16::try_from(at).unwrap();
        let first = self.base + 3 * ELSEWHERE;
        Node {
            data_dir: self.dir().join("twin").join(&self.nodes[at].name),
            config,
            log: self.dir().join("twin.log"),
            endpoint: Endpoint::new("127.0.0.1", first),
            peer: Endpoint::new("127.0.0.1", first + 1),
            http: SocketAddr::from((Ipv4Addr::LOCALHOST, first + 2)),
            ..Node::new(self.dir(), Path::new(""), self.base, ordinal)
        }
    }

    /// Starts all nodes that do not run, except for the spare ones.
    pub(crate) fn start_all(&mut self) {
        self.nodes
            .iter_mut()
            .take(self.initial)
            .filter(|node| node.process.is_none())
            .for_each(Node::start);
    }

    /// The working directory of the nodes.
    pub(crate) fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns once every running node is ready.
    pub(crate) async fn ready(&self) {
        for node in self.running() {
            until(&format!("{} is ready", node.name), async || node.is_ready().await.then_some(()))
                .await;
        }
    }

    /// The nodes that run and are not frozen.
    pub(crate) fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.process.is_some() && !node.frozen)
    }

    /// Whether all running nodes have purged their logs up to `index`.
    pub(crate) async fn has_purged(&self, index: u64) -> bool {
        for node in self.running() {
            if node.metric("balsa_log_first_index").await.is_none_or(|first| first <= index) {
                return false;
            }
        }
        true
    }

    /// How all clients connect from now on, except for those that exist.
    pub(crate) fn connect_with(&mut self, access: &Access) {
        self.nodes.iter_mut().for_each(|node| node.access = access.clone());
    }

    /// A client of all nodes.
    pub(crate) fn client(&self) -> Client {
        Client::new(self.options())
    }

    /// The options of [`Cluster::client`].
    pub(crate) fn options(&self) -> Options {
        let endpoints = self.nodes.iter().map(|node| node.endpoint.clone());
        self.nodes[0].access.options(endpoints, TIMEOUT / 2)
    }

    /// For `--endpoints`.
    pub(crate) fn endpoints(&self) -> String {
        self.nodes.iter().map(|node| node.endpoint.to_string()).collect::<Vec<_>>().join(",")
    }

    /// The place of the leader, once the running nodes agree on it.
    pub(crate) async fn leader(&self) -> usize {
        until("the running nodes agree on a leader", async || {
            let running = self.nodes.iter().enumerate().filter(|(_, node)| node.answers());
            let asked = running.map(async |(at, node)| Some((at, node.own_status().await?)));
            let said: Vec<_> = join_all(asked).await.into_iter().collect::<Option<_>>()?;
            agreed_leader(&said)
        })
        .await
    }

    /// Transfers leadership to the node at `at`.
    pub(crate) async fn lead(&self, at: usize) {
        let name = &self.nodes[at].name;
        until(&format!("{name} leads"), async || {
            self.balsa(&["member", "transfer-leader", name]).await;
            (self.leader().await == at).then_some(())
        })
        .await;
    }

    /// The place of a node that does not lead.
    pub(crate) async fn follower(&self) -> usize {
        let leader = self.leader().await;
        (0..self.nodes.len())
            .find(|at| *at != leader && self.nodes[*at].answers())
            .expect("two nodes run")
    }

    /// The length of each node's log, for [`Cluster::one_says`].
    pub(crate) fn said(&self) -> Vec<usize> {
        self.nodes.iter().map(|node| node.log().len()).collect()
    }

    /// The place of the first node that logs `text` after these lengths. Use it for lines of the
    /// leader, which may change meanwhile.
    pub(crate) async fn one_says(&self, said: &[usize], text: &str) -> usize {
        let nodes: Vec<_> = self.nodes.iter().zip(said.iter().copied()).collect();
        one_says(&nodes, text).await
    }

    /// The term that the running nodes agree on.
    pub(crate) async fn term(&self) -> u64 {
        self.nodes[self.leader().await].tells_own_status().await.term
    }

    /// The cluster as the first running node sees it.
    pub(crate) async fn status(&self) -> StatusResponse {
        let node = self.running().next().expect("a node runs");
        until("a node shows its status", async || node.status().await).await
    }

    /// Checks that all running nodes have the same state and the same history.
    pub(crate) async fn assert_same_state(&self) {
        let clients: Vec<_> = self.running().map(Node::client).collect();
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        let states = hash_states(&clients, 0, deadline).await.expect("all nodes answer");
        assert!(states.iter().all(|state| !state.hash.is_empty()), "no common index: {states:?}");
        let index = states[0].index;
        for state in &states[1..] {
            assert_eq!(state.hash, states[0].hash, "the stored bytes differ at index {index}");
            assert_eq!(state.digest, states[0].digest, "the histories differ at index {index}");
        }
    }

    /// Runs `balsa` with these arguments against all nodes.
    pub(crate) async fn balsa(&self, arguments: &[&str]) -> Ran {
        self.balsa_within(RUN_TIMEOUT, arguments).await
    }

    /// The same for a command with a long `--timeout` of its own.
    pub(crate) async fn balsa_within(&self, limit: Duration, arguments: &[&str]) -> Ran {
        let (endpoints, access) = (self.endpoints(), self.nodes[0].access.arguments());
        let access: Vec<_> = access.iter().map(String::as_str).collect();
        let arguments = [&["--endpoints", &endpoints], &access[..], arguments].concat();
        balsa_within(limit, self.dir(), &arguments).await
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let ids: Vec<_> = self.nodes.iter().filter(|node| node.runs()).map(Node::id).collect();
        for id in &ids {
            let _ = kill_process(*id, Signal::KILL);
        }
        // The directory and the turn are released when no process writes there any more. Tokio can
        // still collect the processes.
        for id in ids {
            let _ = waitid(WaitId::Pid(id), WaitIdOptions::EXITED | WaitIdOptions::NOWAIT);
        }
        if std::thread::panicking() {
            self.nodes.iter().for_each(Node::show_log);
        }
    }
}

fn toml(dir: &Path, base: u16, setup: Setup<'_>) -> String {
    // By ordinal.
    let address = |place: u16| {
        let ports = (0..9).map(|ordinal| base + place + 3 * ordinal);
        format!("{:?}", ports.map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>())
    };
    let (client, peer, http) = (address(0), address(1), address(2));
    let raft = setup.raft.unwrap_or_default();
    let timings = if raft.contains("election_timeout_min_ms") { "" } else { TIMINGS };
    let skip_trial = if setup.skips_trials { "skip_trial = true\n" } else { "" };
    let module = |file: &File<'_>| {
        let File { name, allow_breaking, .. } = file;
        format!(
            "[[module]]\nname = {name:?}\npath = \"{name}.wasm\"\n\
             allow_breaking = {allow_breaking}\n{skip_trial}"
        )
    };
    let modules: String = match setup.hostile {
        true => format!(
            "[[module]]\nname = \"hostile\"\npath = {:?}\n",
            balsa_engine::testing::module_path("hostile")
        ),
        false => setup.modules.unwrap_or_default().iter().map(module).collect(),
    };
    let otlp = setup.otlp.map(|lines| format!("[otlp]\n{lines}\n")).unwrap_or_default();
    format!(
        "[cluster]\nreplicas = {}\n\n[node]\ndata_dir = \"{}/data/{{name}}\"\n\
         client_addr = {client}\npeer_addr = {peer}\n\
         http_addr = {http}\n{}\n[raft]\n{timings}{raft}\n[limits]\n{}\n{otlp}{}{modules}",
        setup.replicas,
        dir.display(),
        setup.node,
        setup.limits,
        setup.security
    )
}
