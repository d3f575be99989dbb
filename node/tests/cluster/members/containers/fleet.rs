//! A cluster of containers with its own network.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::time::Instant;

use balsa_client::{Client, Endpoint, Options};
use balsa_protocol::admin::{NodeStatus, StatusResponse};
use futures::future::join_all;
use tempfile::TempDir;
use tokio::process::Command;

use super::engine::{Engine, clear_away};
use crate::fixtures::hostile;
use crate::fixtures::load::{Load, Tally};
use crate::harness::volume::Volume;
use crate::harness::{Ran, TIMEOUT, agreed_leader, get, run, show_end, until};

/// Where a node's volume is mounted.
const DATA: &str = "/var/lib/balsa";
const CLIENT_PORT: u16 = 6000;
const HTTP_PORT: u16 = 6080;
/// The shipped configuration.
const TOML: &str = include_str!("../../../../../docker/balsa.toml");
/// Clients in each case.
const WRITERS: usize = 6;
const VALUE_BYTES: usize = 200;

/// Three nodes with the built-in module and the hostile one.
pub(super) struct Fleet {
    pub(super) nodes: Vec<Node>,
    /// The configuration and modules of all nodes.
    files: Volume,
    /// The results of the clients of all cases.
    tally: Tally,
    cases: u32,
    run: String,
    /// The first three numbers of all addresses.
    subnet: [u8; 3],
    /// The last number of the newest address.
    host: u8,
    engine: Engine,
    _dir: TempDir,
}

/// A container and its volume.
#[derive(Debug, Clone)]
pub(super) struct Node {
    /// Its host name.
    name: String,
    /// Its name in Docker.
    container: String,
    pub(super) address: Ipv4Addr,
    /// It runs, and can be reached.
    answers: bool,
}

impl Fleet {
    /// Returns once all nodes serve both modules.
    pub(super) async fn start(engine: Engine) -> Self {
        let dir = tempfile::tempdir().unwrap();
        // The nodes run as another user.
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let files = Volume::new(dir.path().join("files"));
        files.replace_all(&[
            ("balsa.toml", toml().as_bytes()),
            ("kvstore-wasm.wasm", balsa_engine::wasm::embedded::KVSTORE),
            ("hostile.wasm", &fs::read(hostile::wasm()).unwrap()),
        ]);
        let run = format!("balsa-test-{:08x}", rand::random::<u32>());
        let subnet = make_network(&engine, &run).await;
        let mut fleet = Self {
            nodes: Vec::new(),
            files,
            tally: Tally::default(),
            cases: 0,
            run,
            subnet,
            // Docker uses the first address for the bridge.
            host: 1,
            engine,
            _dir: dir,
        };
        for ordinal in 0..3 {
            let name = format!("balsa-{ordinal}");
            let container = format!("{}-{name}", fleet.run);
            let node = Node { name, container, address: fleet.next_address(), answers: false };
            fleet.create(&node).await;
            fleet.nodes.push(node);
            fleet.restart(ordinal).await;
        }
        fleet.ready().await;
        // A node is ready when it has its first module.
        until("all nodes serve both modules", async || {
            let status = fleet.status().await;
            status.nodes.iter().all(|node| node.modules.len() == 2).then_some(())
        })
        .await;
        fleet
    }

    /// Makes the node's volume and container, as docker/compose.yaml would.
    async fn create(&self, node: &Node) {
        let Self { engine, run, .. } = self;
        let Node { name, container, address, .. } = node;
        let labels = ["--label", &engine.label, "--label", run];
        let volume = format!("{container}-data");
        docker(&[&["volume", "create"], &labels[..], &[&volume]].concat()).await;
        let data = format!("{volume}:{DATA}");
        let files = format!("{}:/etc/balsa:ro", self.files.path("").display());
        let address = address.to_string();
        let identity = ["--name", container, "--hostname", name, "--stop-timeout", "60"];
        let reached = ["--network", run, "--network-alias", name, "--ip", &address];
        let rights = ["--read-only", "--cap-drop", "ALL", "--security-opt", "no-new-privileges"];
        let mounts = ["--volume", &data, "--volume", &files];
        let options = [&labels[..], &identity, &reached, &rights, &mounts].concat();
        docker(&[&["create"], &options[..], &[&engine.image]].concat()).await;
    }

    fn next_address(&mut self) -> Ipv4Addr {
        self.host += 1;
        let [a, b, c] = self.subnet;
        Ipv4Addr::new(a, b, c, self.host)
    }

    /// `kill -9`.
    pub(super) async fn kill(&mut self, at: usize) {
        docker(&["kill", &self.nodes[at].container]).await;
        self.nodes[at].answers = false;
    }

    /// Starts a container with the address that it has.
    pub(super) async fn restart(&mut self, at: usize) {
        docker(&["start", &self.nodes[at].container]).await;
        self.nodes[at].answers = true;
    }

    /// Takes the container, running or not, off the network.
    pub(super) async fn disconnect(&mut self, at: usize) {
        docker(&["network", "disconnect", &self.run, &self.nodes[at].container]).await;
        self.nodes[at].answers = false;
    }

    /// Connects the container again, with a new address.
    pub(super) async fn connect(&mut self, at: usize) {
        let address = self.next_address();
        self.connect_as(at, address).await;
        self.nodes[at].answers = true;
    }

    /// Connects the container again, with this address.
    pub(super) async fn connect_as(&mut self, at: usize, address: Ipv4Addr) {
        let Node { name, container, .. } = &self.nodes[at];
        let ip = address.to_string();
        docker(&["network", "connect", "--ip", &ip, "--alias", name, &self.run, container]).await;
        self.nodes[at].address = address;
    }

    /// Returns once every node that can be reached is ready.
    async fn ready(&self) {
        for node in self.nodes.iter().filter(|node| node.answers) {
            until(&format!("{} is ready", node.name), async || node.is_ready().await.then_some(()))
                .await;
        }
    }

    /// Of the nodes that can be reached.
    fn endpoints(&self) -> Vec<Endpoint> {
        self.nodes.iter().filter(|node| node.answers).map(Node::endpoint).collect()
    }

    /// The cluster as one node sees it.
    async fn status(&self) -> StatusResponse {
        let client = Client::new(Options::new(self.endpoints(), TIMEOUT / 2));
        until("a node shows its status", async || client.status().await.ok()).await
    }

    /// The place of the leader, once the nodes that can be reached agree on it.
    pub(super) async fn leader(&self) -> usize {
        until("the nodes agree on a leader", async || {
            let asked = self.nodes.iter().enumerate().filter(|(_, node)| node.answers);
            let asked = asked.map(async |(at, node)| Some((at, node.own_status().await?)));
            let said: Vec<_> = join_all(asked).await.into_iter().collect::<Option<_>>()?;
            agreed_leader(&said)
        })
        .await
    }

    /// Something happens while clients write; then all nodes are ready again, and every
    /// acknowledged write is there.
    pub(super) async fn case(&mut self, title: &str, body: impl AsyncFnOnce(&mut Self, &Load)) {
        let begun = Instant::now();
        self.cases += 1;
        let prefix = format!("case-{}", self.cases);
        let load = Load::start_at(&self.endpoints(), &prefix, WRITERS, VALUE_BYTES);
        load.goes_on(50).await;
        body(self, &load).await;
        self.ready().await;
        load.goes_on(50).await;
        let count = load.acknowledged();
        self.tally.join(load.stop().await);
        let each = self.endpoints().into_iter().map(|endpoint| vec![endpoint]);
        let clients = each.map(|endpoint| Client::new(Options::new(endpoint, TIMEOUT / 2)));
        self.tally.assert_kept_by(&clients.collect::<Vec<_>>(), VALUE_BYTES).await;
        self.check().await;
        println!("--- {title}: {count} writes acknowledged; {:.1?}", begun.elapsed());
    }

    /// `balsa check --deep`, in a container of its own that knows the nodes' names.
    async fn check(&self) {
        let names: Vec<_> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        let endpoints = names.iter().map(|name| format!("{name}:{CLIENT_PORT}"));
        let endpoints = format!("BALSA_ENDPOINTS={}", endpoints.collect::<Vec<_>>().join(","));
        let Self { engine, run, .. } = self;
        let container = ["run", "--rm", "--network", run, "--label", &engine.label, "--label", run];
        let check = ["--env", &endpoints, &engine.image, "--timeout", "60s", "check", "--deep"];
        let out = try_docker(&[&container[..], &check].concat()).await.ends(0);
        let read = format!("read them back through {}\n", names.join(", "));
        assert!(out.contains(&read), "{out}");
    }

    /// All containers of this cluster, by name.
    fn containers(&self) -> Vec<String> {
        let list = format!("docker ps --all --filter label={} --format '{{{{.Names}}}}'", self.run);
        let output = std::process::Command::new("sh").args(["-c", &list]).output();
        let names = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        names.unwrap_or_default().lines().map(str::to_owned).collect()
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for container in self.containers() {
                let log = std::process::Command::new("docker").args(["logs", &container]).output();
                let log = log.map(|output| String::from_utf8_lossy(&output.stderr).into_owned());
                show_end(&container, &log.unwrap_or_default());
            }
        }
        // What is left over is removed by the next run.
        drop(std::process::Command::new("sh").args(["-c", &clear_away(&self.run)]).output());
    }
}

impl Node {
    fn endpoint(&self) -> Endpoint {
        Endpoint::new(&self.address.to_string(), CLIENT_PORT)
    }

    async fn is_ready(&self) -> bool {
        let http = SocketAddr::from((self.address, HTTP_PORT));
        get(http, "/readyz").await.is_some_and(|answer| answer.starts_with("HTTP/1.1 200"))
    }

    /// The status of this node alone.
    async fn own_status(&self) -> Option<NodeStatus> {
        let client = Client::new(Options::new(vec![self.endpoint()], TIMEOUT / 6));
        let status = client.status().await.ok()?;
        status.nodes.into_iter().find(|node| node.name == self.name)
    }
}

fn toml() -> String {
    // There is no load balancer.
    let toml = TOML.replace("[node]\n", "[node]\ndrain_wait_ms = 200\n");
    // No service creates certificates here, as in compose.yaml.
    let toml = toml.replace("\"optional\"", "\"off\"");
    let module = |name| format!("[[module]]\nname = {name:?}\npath = \"{name}.wasm\"\n");
    format!("{toml}\n{}{}", module("kvstore-wasm"), module("hostile"))
}

/// Runs the `docker` command, which must succeed.
async fn docker(arguments: &[&str]) {
    try_docker(arguments).await.ends(0);
}

async fn try_docker(arguments: &[&str]) -> Ran {
    let mut command = Command::new("docker");
    command.args(arguments).stdin(std::process::Stdio::null());
    run(command).await
}

/// A network without a way out, with addresses that this machine does not use yet.
async fn make_network(engine: &Engine, name: &str) -> [u8; 3] {
    for _ in 0..50 {
        let subnet = [10, 200 + rand::random::<u8>() % 50, rand::random()];
        let [a, b, c] = subnet;
        let range = format!("{a}.{b}.{c}.0/24");
        let labels = ["--label", &engine.label, "--label", name];
        let create = ["network", "create", "--internal", "--subnet", &range];
        let ran = try_docker(&[&create, &labels[..], &[name]].concat()).await;
        if ran.code == 0 {
            return subnet;
        }
        assert!(ran.err.contains("overlap"), "{ran:?}");
    }
    panic!("no addresses are free for a network");
}
