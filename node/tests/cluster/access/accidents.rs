//! Ordinary actions and accidents of an operator do not open a cluster, and it says so.

use std::fs;
use std::time::Duration;

use balsa_client::{Options, Read};

use crate::access::listeners::{IDENTIFY, STATUS};
use crate::access::rules::{allow, token};
use crate::access::tls::{refuses_plaintext, tls};
use crate::backups::restores::restore;
use crate::fixtures::hostile::{self, TOTAL};
use crate::harness::volume::Volume;
use crate::harness::{Access, Ca, Cluster, File, Node, Setup, balsa, turn, until, until_at_once};

/// The result of one query, which reads whatever state the node has.
async fn read(node: &Node, access: &Access) -> Result<(), String> {
    let options = Options {
        token: access.token.clone(),
        ..Options::new(vec![node.address().parse().unwrap()], Duration::from_secs(1))
    };
    let read = balsa_client::Client::new(options)
        .query(TOTAL, Vec::new(), Read::Stale { min_index: 0 })
        .await;
    read.map(drop).map_err(|error| error.to_string())
}

async fn is_refused(node: &Node, access: &Access, reason: &str) {
    until(reason, async || read(node, access).await.err().filter(|why| why.contains(reason))).await;
}

async fn warns(node: &Node, text: &str) {
    until(text, async || node.status().await?.warnings.into_iter().find(|it| it.contains(text)))
        .await;
}

async fn measures(node: &Node, name: &str, value: u64) {
    until(name, async || node.metric(name).await.filter(|it| *it == value)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_last_client_is_revoked_beside_a_missing_module_and_only_a_line_opens_the_cluster() {
    let wasm = fs::read(hostile::wasm()).unwrap();
    let files = [File { name: "hostile", wasm: &wasm, allow_breaking: false }];
    let setup = Setup { modules: Some(&files), ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    let (file, lines) = token(&cluster, "ci").await;
    let (ci, anyone) = (Access { token: Some(file), tls: None }, Access::default());
    cluster.give_all(Setup { security: &(lines + &allow(&["token:ci"], "*")), ..setup });
    cluster.start_all();
    cluster.ready().await;
    until("the token works", async || read(&cluster.nodes[0], &ci).await.ok()).await;

    let put = |node: &Node, setup| node.volume.put("balsa.toml", cluster.toml(setup).as_bytes());
    for node in &cluster.nodes {
        node.volume.remove("hostile.wasm");
        put(node, Setup { limits: "query_fuel = 7000000", ..setup });
    }
    for node in &cluster.nodes {
        is_refused(node, &ci, "UNAUTHENTICATED").await;
        is_refused(node, &anyone, "NOT_ALLOWED").await;
        measures(node, "balsa_files_problems ", 1).await;
    }
    let node = &cluster.nodes[0];
    warns(node, "nobody may call modules").await;
    until("the limits hold", async || {
        node.own_status().await.filter(|it| it.modules[0].query_fuel == 7_000_000)
    })
    .await;

    let security = allow(&["*"], "*");
    put(node, Setup { security: &security, limits: "query_fuel = 7000000", ..setup });
    measures(node, "balsa_files_differ ", 1).await;
    is_refused(node, &anyone, "NOT_ALLOWED").await;
    cluster.give_all(Setup { security: &security, replicas: 1, ..setup });
    until("it is open", async || read(node, &anyone).await.ok()).await;
    warns(node, "has shrunk to one voter").await;
    measures(node, "balsa_files_problems ", 0).await;
    cluster.nodes[0].kill().await;
    cluster.nodes[0].start();
    measures(&cluster.nodes[0], "balsa_cluster_shrunk ", 1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn required_tls_outlasts_its_section_and_a_restart() {
    let one = |security| Setup { replicas: 1, security, ..Setup::default() };
    let [off, optional, required] = ["off", "optional", "required"].map(tls);
    let mut cluster = Cluster::stopped(one(&required)).await;
    let ca = Ca::create(cluster.dir(), "ca");
    ca.renew(&Volume::new(cluster.dir().join("tls")), &[&ca]);
    cluster.connect_with(&Access { tls: Some(ca.anonymous()), token: None });
    cluster.start_all();
    cluster.ready().await;
    let (dir, socket) = (cluster.dir().to_owned(), cluster.nodes[0].socket().display().to_string());
    let status = async || balsa(&dir, &["status", "--socket", &socket]).await.ends(0);

    for (security, why) in
        [("", "does not set it any more"), (&*off, "first set it to \"optional\"")]
    {
        cluster.configure(one(security));
        for restarts in [false, true] {
            if restarts {
                cluster.nodes[0].kill().await;
                cluster.nodes[0].start();
                cluster.ready().await;
            }
            let node = &cluster.nodes[0];
            warns(node, why).await;
            refuses_plaintext(&node.address(), STATUS).await;
            refuses_plaintext(&node.peer_address(), IDENTIFY).await;
            measures(node, "balsa_files_problems ", 2).await;
        }
    }
    assert!(status().await.contains("\nTLS: clients required, peers required\n"));
    let node = &cluster.nodes[0];
    node.says(0, "call refused method=\"/balsa.peer.v1.Peer/Identify\" from=127.0.0.1").await;
    let stranger = Ca::create(cluster.dir(), "stranger").client("eve");
    let tls = Some(balsa_client::ClientTls { ca: ca.anonymous().ca, ..stranger });
    node.client_with(&Access { tls, token: None })
        .until(tokio::time::Instant::now() + Duration::from_secs(3))
        .status()
        .await
        .unwrap_err();
    node.says(
        0,
        "TLS handshake refused from=127.0.0.1 port=\"clients\" why=\"the client's certificate",
    )
    .await;

    for (security, change) in
        [(&optional, "before=required now=optional"), (&off, "before=optional now=off")]
    {
        cluster.configure(one(security));
        node.says(0, &format!("the TLS mode has changed port=\"peers\" {change}")).await;
    }
    until("the status shows it", async || {
        status().await.contains("clients off, peers off").then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_or_restarted_node_answers_nobody_under_earlier_rules() {
    let turn = turn().await;
    let one = |security| Setup { replicas: 1, hostile: true, security, ..Setup::default() };
    let mut old = Cluster::start_in(turn.clone(), one("")).await;
    let backup = old.dir().join("open.backup");
    let (path, socket) =
        (backup.display().to_string(), old.nodes[0].socket().display().to_string());
    balsa(old.dir(), &["backup", &path, "--socket", &socket]).await.ends(0);
    old.nodes[0].kill().await;

    let rules = allow(&["cert:ann"], "*");
    let mut new = Cluster::stopped_in(turn, one(&rules));
    restore(&new, &backup).await.ends(0);
    let missing = new.toml(one(&rules)).replace(&format!("{:?}", hostile::wasm()), "\"gone.wasm\"");
    new.nodes[0].start_with(&missing);
    is_never_open(&new.nodes[0]).await;
    new.nodes[0].kill().await;
    old.configure(one(&rules));
    old.nodes[0].start();
    is_never_open(&old.nodes[0]).await;
}

/// Calls a node from its start until its rules refuse a client and an operator.
async fn is_never_open(node: &Node) {
    let answer = async |address: String, path| {
        let channel = crate::fixtures::operator::connect(format!("http://{address}")).await.ok()?;
        let mut grpc = tonic::client::Grpc::new(channel);
        grpc.ready().await.ok()?;
        let path = http::uri::PathAndQuery::from_static(path);
        let called =
            grpc.unary(tonic::Request::new(bytes::Bytes::new()), path, balsa_client::RawCodec);
        let code = called.await.expect_err("it is served").code();
        (code == tonic::Code::PermissionDenied).then_some(())
    };
    let refused = |address: String, path| {
        until_at_once(path, async move || answer(address.clone(), path).await)
    };
    tokio::join!(
        refused(node.address(), TOTAL),
        refused(node.address(), "/balsa.admin.v1.Admin/DeepCheck"),
        refused(node.peer_address(), "/balsa.admin.v1.Operator/Rows"),
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_cluster_that_others_can_reach_says_so() {
    let one = |security| Setup { replicas: 1, security, ..Setup::default() };
    let mut cluster = Cluster::stopped(one("")).await;
    let closed = format!("[tls]\nclients = \"off\"\n{}", allow(&["*"], "queries"));
    let [open, closed] = ["[tls]\nclients = \"off\"\n", &closed].map(|security| {
        let toml = cluster.toml(one(security));
        let loopback = toml.lines().find(|line| line.starts_with("client_addr")).unwrap();
        let any = loopback.replace("127.0.0.1", "0.0.0.0");
        toml.replace(loopback, &format!("advertise_{loopback}\n{any}"))
    });
    let node = &mut cluster.nodes[0];
    node.start_with(&open);
    warns(node, "the cluster is open: anyone who can reach balsa-0").await;
    measures(node, "balsa_access_open ", 1).await;
    fs::write(node.config(), closed).unwrap();
    measures(node, "balsa_access_open ", 0).await;
}
