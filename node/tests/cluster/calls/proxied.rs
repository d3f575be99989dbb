//! A node behind Traefik, with the configuration in `docs/operating/hosts.md`.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use balsa_protocol::kvstore::PutRequest;
use futures::future::join_all;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::process::{Child, Command};
use tokio::time::timeout;

use crate::harness::{Cluster, Node, Setup, TIMEOUT, free_ports, until};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const PUT: &str = "/kvstore.v1.KvStore/Put";

fn setup() -> Setup<'static> {
    Setup { replicas: 1, node: "client_memory_bytes = '128 MiB'\n", ..Setup::default() }
}

/// The block of the page that begins with this comment.
fn documented(file: &str) -> String {
    let page = fs::read_to_string(format!("{ROOT}/docs/operating/hosts.md")).unwrap();
    let (_, rest) = page.split_once(&format!("```toml\n# {file}\n")).unwrap();
    rest.split_once("```").unwrap().0.to_owned()
}

struct Traefik {
    address: SocketAddr,
    _process: Child,
}

impl Traefik {
    /// It calls the node with this scheme: `h2c` or `http`.
    async fn start(cluster: &Cluster, scheme: &str) -> Option<Self> {
        let program = Path::new(ROOT).join("target/tools/traefik/bin/traefik");
        if !program.exists() {
            balsa_skip::skipped("Traefik");
            return None;
        }
        let (dir, address) =
            (cluster.dir().join(scheme), (Ipv4Addr::LOCALHOST, free_ports(1)).into());
        let main = documented("traefik.toml").replace(":8080", &format!("{address}"));
        let offline = "[global]\ncheckNewVersion = false\nsendAnonymousUsage = false\n";
        let mut routes = documented("routes.toml");
        for port in [6000, 6100, 6200] {
            let node = format!("{scheme}://{}\"", cluster.nodes[0].address());
            routes = routes.replace(&format!("h2c://127.0.0.1:{port}\""), &node);
        }
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("traefik.toml"), main + offline).unwrap();
        fs::write(dir.join("routes.toml"), routes).unwrap();
        let mut command = Command::new(program);
        command.arg("--configFile=traefik.toml").current_dir(dir).env_clear().kill_on_drop(true);
        let proxy = Self { address, _process: command.spawn().unwrap() };
        until("Traefik listens", async || TcpStream::connect(address).await.ok()).await;
        until("it has a route", async || proxy.put(1).await.contains("200 OK").then_some(())).await;
        Some(proxy)
    }

    /// Sends a request from 127.0.0.`host`, which claims to come from elsewhere.
    async fn send(&self, host: u8, path: &str, headers: &str, body: &str) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((Ipv4Addr::new(127, 0, 0, host), 0).into()).unwrap();
        let mut stream = socket.connect(self.address).await.unwrap();
        let request = format!(
            "POST {path} HTTP/1.0\r\nhost: localhost\r\nx-forwarded-for: 192.0.2.66\r\n{headers}\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        stream
    }

    async fn post(&self, host: u8, path: &str, body: &str) -> String {
        let (mut stream, mut answer) = (self.send(host, path, "", body).await, String::new());
        timeout(TIMEOUT, stream.read_to_string(&mut answer)).await.unwrap().unwrap();
        answer
    }

    async fn put(&self, host: u8) -> String {
        self.post(host, PUT, r#"{"key": "YQ=="}"#).await
    }

    /// A watch that has begun, of a prefix in base64.
    async fn watch(&self, prefix: &str) -> TcpStream {
        let request = format!(r#"{{"prefix": "{prefix}"}}"#);
        // Otherwise, Traefik asks for gzip, and then all events fit into its window.
        let plain = "accept-encoding: identity\r\n";
        let mut stream = self.send(2, "/kvstore.v1.KvStore/Watch", plain, &request).await;
        read_until(&mut stream, "historyId").await;
        stream
    }
}

async fn read_until(stream: &mut TcpStream, text: &str) {
    let mut read = Vec::new();
    while memchr::memmem::find(&read, text.as_bytes()).is_none() {
        let more = timeout(TIMEOUT, stream.read_buf(&mut read)).await.expect(text).unwrap();
        assert!(more > 0, "the stream has ended: {}", String::from_utf8_lossy(&read));
    }
}

/// The other ends of the open connections to a node's client port.
fn connections(node: &Node) -> BTreeSet<String> {
    let own = format!("0100007F:{:04X}", node.address().parse::<SocketAddr>().unwrap().port());
    let table = fs::read_to_string("/proc/net/tcp").unwrap();
    let rows = table.lines().map(|line| Vec::from_iter(line.split_whitespace()));
    rows.filter(|row| row[1] == own && row[3] == "01").map(|row| row[2].to_owned()).collect()
}

#[tokio::test]
async fn stalled_watchers_end_alone_on_a_connection_that_they_share_with_a_healthy_one() {
    const STALLED: usize = 8;
    let cluster = Cluster::start(setup()).await;
    let (node, client) = (&cluster.nodes[0], cluster.client());
    let Some(proxy) = Traefik::start(&cluster, "h2c").await else { return };
    let history = r#"{"changes": 2500, "maxBytes": 64000000}"#;
    assert!(proxy.post(1, "/kvstore.v1.KvStore/KeepHistory", history).await.contains("200 OK"));
    let put = async |key: &'static str, value: Vec<u8>| {
        let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        client.command(PUT, put.encode_to_vec()).await.unwrap();
    };
    let before = connections(node);
    let mut healthy = proxy.watch("b3du").await;
    let _stalled = join_all([(); STALLED].map(|()| proxy.watch("Ymln"))).await;
    assert!(connections(node).difference(&before).count() < STALLED / 2, "they share one");

    // More than the buffers of the proxy and of its sockets take.
    for _ in 0..12 {
        put("big", vec![7; 1_000_000]).await;
    }
    // Once they hold all memory of their address, an event waits until they have ended.
    let mut events = async || {
        put("own", [vec![7; 30_000], b"end".into()].concat()).await;
        read_until(&mut healthy, "ZW5k").await;
        node.log().contains("calls ended: their clients do not read").then_some(())
    };
    until("the stalled watchers have ended", &mut events).await;
    events().await;
    assert!(!node.log().contains("connections closed"));
}

#[tokio::test]
async fn idle_connections_of_a_proxy_outlast_one_that_sends_no_request() {
    let cluster = Cluster::start(setup()).await;
    let (node, mut pools) = (&cluster.nodes[0], Vec::new());
    for scheme in ["http", "h2c"] {
        let before = connections(node);
        let Some(proxy) = Traefik::start(&cluster, scheme).await else { return };
        pools.push((proxy, &connections(node) - &before));
    }
    let mut silent = TcpStream::connect(node.address()).await.unwrap();
    assert_eq!(timeout(TIMEOUT, silent.read(&mut [0])).await.unwrap().unwrap(), 0);
    for (proxy, pool) in pools {
        assert!(!pool.is_disjoint(&connections(node)));
        assert!(proxy.put(1).await.contains("200 OK"));
    }
}

#[tokio::test]
async fn rates_and_the_audit_have_a_client_s_address_only_if_its_proxy_is_trusted() {
    let token = format!("[[token]]\nname = 'ci'\nhash = '{}'\n", "5f".repeat(32));
    let token = token + "[[allow]]\nwho = ['*']\ncall = ['*']\n";
    let cluster = Cluster::start(Setup { security: &token, ..setup() }).await;
    let node = &cluster.nodes[0];
    let Some(proxy) = Traefik::start(&cluster, "h2c").await else { return };
    let is_audited_as = async |address: &str| {
        let said = node.log().len();
        let logged = async || {
            let mut call = proxy.send(2, PUT, "authorization: Bearer wrong\r\n", "{}").await;
            call.read_to_end(&mut Vec::new()).await.unwrap();
            node.log()[said..].lines().find(|line| line.contains("call refused")).map(str::to_owned)
        };
        until("a refusal is logged", logged).await.contains(address)
    };
    assert!(is_audited_as("127.0.0.1").await);

    let rate = "[[rate]]\nname = 'each'\nwho = ['*']\ncommands_per_second = 4\n";
    cluster.configure(Setup { security: &(documented("balsa.toml") + rate + &token), ..setup() });
    until("the proxy is trusted", async || is_audited_as("127.0.0.2").await.then_some(())).await;
    let refusal = async |count: usize, host: u8| {
        let answers = join_all((0..count).map(|_| proxy.put(host))).await;
        answers.into_iter().find(|answer| !answer.contains("200 OK"))
    };
    let answer = until("a put is refused", async || refusal(16, 2).await).await;
    assert!(answer.contains("over the rate"), "{answer}");
    assert_eq!(refusal(4, 3).await, None);
}
