//! TLS: certificates are added, replaced and required while clients write. Others are refused.
//!
//! Nodes read their certificates from a [`Volume`], as from a Secret on Kubernetes. They look at
//! their files once a second, so each step of a test takes about two seconds.

use std::fs;
use std::process::Stdio;

use balsa_client::{ClientTls, RawCodec, Read};
use balsa_protocol::peer::ExecuteRequest;
use bytes::Bytes;
use prost::Message;
use tokio::process::Command;
use tonic::client::Grpc;
use tonic::transport::{self, Endpoint};
use tonic::{Code, Request, Status};

use crate::access::listeners::{IDENTIFY, STATUS, answer};
use crate::fixtures::hostile::{ADD, number, total};
use crate::fixtures::load::{Load, Tally};
use crate::harness::volume::Volume;
use crate::harness::{Access, Ca, Cluster, Node, SLOW_ELECTIONS, Setup, balsa, run, until};

const CLIENTS: usize = 4;
const VALUE_BYTES: usize = 100;

/// `[tls]`, with one mode for clients and peers.
pub(crate) fn tls(mode: &str) -> String {
    format!("[tls]\ndir = \"tls\"\nclients = {mode:?}\npeers = {mode:?}\n")
}

/// Elections are slow, so that clients would notice if nodes lost contact with each other.
pub(super) fn setup(security: &str) -> Setup<'_> {
    Setup { hostile: true, raft: Some(SLOW_ELECTIONS), security, ..Setup::default() }
}

pub(super) fn load(cluster: &Cluster) -> Load {
    Load::patient(cluster, CLIENTS, VALUE_BYTES).with_readers(cluster)
}

/// Stops the clients, and checks that no call failed.
pub(super) async fn unnoticed(load: Load) -> Tally {
    let tally = load.stop().await;
    assert_eq!((tally.refused, tally.unknown), (0, 0), "calls that failed");
    tally
}

/// Makes later clients use TLS, or plaintext. Returns once all nodes answer them.
async fn switch_clients(cluster: &mut Cluster, tls: Option<ClientTls>) {
    cluster.connect_with(&Access { tls, token: None });
    for node in &cluster.nodes {
        node.tells_own_status().await;
    }
}

/// Connects to a port and calls a method, without a second attempt.
async fn call(
    address: &str,
    tls: Option<&ClientTls>,
    path: &str,
    request: Request<Bytes>,
) -> Result<(), Status> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let channel = match tls {
        Some(tls) => endpoint.connect_with_connector(tls.clone()).await,
        None => endpoint.connect().await,
    };
    let refused = |error: transport::Error| Status::unavailable(format!("{error:?}"));
    let mut grpc = Grpc::new(channel.map_err(refused)?);
    grpc.ready().await.map_err(refused)?;
    grpc.unary(request, path.parse().unwrap(), RawCodec).await.map(drop)
}

/// Whether a node answers a client that has these files.
async fn serves(node: &Node, tls: &ClientTls) -> bool {
    call(&node.address(), Some(tls), STATUS, Request::new(Bytes::new())).await.is_ok()
}

/// Returns once a port asks for TLS.
pub(crate) async fn refuses_plaintext(address: &str, method: &'static str) {
    until(&format!("{address} refuses plaintext"), async || {
        let (code, why) = answer(format!("http://{address}"), method).await;
        (code == Code::Unauthenticated && why.contains("requires TLS")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_cluster_moves_to_tls_and_back_without_a_failed_call() {
    let [off, optional, required] = ["off", "optional", "required"].map(tls);
    // There are no certificates yet, so this is plaintext.
    let mut cluster = Cluster::start(setup(&optional)).await;
    let plaintext = load(&cluster);
    plaintext.goes_on(100).await;

    let ca = Ca::create(cluster.dir(), "ca");
    ca.renew(&Volume::new(cluster.dir().join("tls")), &[&ca]);
    switch_clients(&mut cluster, Some(ca.anonymous())).await;
    let encrypted = load(&cluster);
    encrypted.goes_on(100).await;
    let mut tally = unnoticed(plaintext).await;

    cluster.configure(setup(&required));
    for node in &cluster.nodes {
        refuses_plaintext(&node.address(), STATUS).await;
        refuses_plaintext(&node.peer_address(), IDENTIFY).await;
    }
    encrypted.goes_on(100).await;

    cluster.configure(setup(&optional));
    switch_clients(&mut cluster, None).await;
    let plaintext = load(&cluster);
    plaintext.goes_on(100).await;
    tally.join(unnoticed(encrypted).await);

    cluster.configure(setup(&off));
    for node in &cluster.nodes {
        until(&format!("{} has no TLS", node.name), async || {
            (!serves(node, &ca.anonymous()).await).then_some(())
        })
        .await;
    }
    plaintext.goes_on(100).await;
    tally.join(unnoticed(plaintext).await);
    tally.assert_kept(&cluster, VALUE_BYTES).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn certificates_and_their_ca_are_replaced_without_a_failed_call() {
    let mut cluster = Cluster::stopped(setup(&tls("required"))).await;
    let [old, new] = ["old", "new"].map(|name| Ca::create(cluster.dir(), name));
    let files = Volume::new(cluster.dir().join("tls"));
    old.renew(&files, &[&old]);
    // The clients trust both CAs from the start.
    let both = cluster.dir().join("both.crt");
    fs::write(&both, [old.certificate(), new.certificate()].concat()).unwrap();
    let ca = Some(both);
    cluster.start_all();
    switch_clients(&mut cluster, Some(ClientTls { ca: ca.clone(), ..ClientTls::default() })).await;
    cluster.ready().await;
    let load = load(&cluster);
    load.goes_on(100).await;

    // A key that does not fit changes nothing, and the status names it.
    files.put("tls.key", &fs::read(old.node("balsa").key.unwrap()).unwrap());
    for node in &cluster.nodes {
        until(&format!("{} names the wrong key", node.name), async || {
            let problems = node.own_status().await?.problems;
            problems.iter().any(|problem| problem.contains("tls.key is not")).then_some(())
        })
        .await;
    }

    // Nodes trust the new CA before it issues their certificates, and the old one until then.
    let all_serve = async |tls: ClientTls, expected: bool| {
        for node in &cluster.nodes {
            until(&format!("{} serves {tls:?}: {expected}", node.name), async || {
                (serves(node, &tls).await == expected).then_some(())
            })
            .await;
        }
    };
    old.renew(&files, &[&old, &new]);
    all_serve(ClientTls { ca: ca.clone(), ..new.client("alice") }, true).await;
    new.renew(&files, &[&old, &new]);
    all_serve(new.anonymous(), true).await;
    new.renew(&files, &[&new]);
    all_serve(ClientTls { ca, ..old.client("alice") }, false).await;
    load.goes_on(100).await;

    // All connections of a restarted node are new.
    let follower = cluster.follower().await;
    assert!(cluster.nodes[follower].terminate().await.success());
    cluster.nodes[follower].start();
    cluster.ready().await;
    load.goes_on(100).await;
    unnoticed(load).await.assert_kept(&cluster, VALUE_BYTES).await;
    cluster.assert_same_state().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_requires_tls_refuses_other_connections() {
    let required = tls("required");
    let setup = Setup { replicas: 1, hostile: true, security: &required, ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    let [ca, other] = ["ca", "other"].map(|name| Ca::create(cluster.dir(), name));
    ca.renew(&Volume::new(cluster.dir().join("tls")), &[&ca]);
    cluster.start_all();
    switch_clients(&mut cluster, Some(ca.anonymous())).await;
    cluster.ready().await;
    only_nodes_of_the_cluster_are_peers(&cluster, &ca, &other).await;
    errors_say_what_the_other_end_speaks(&cluster, &ca, &other).await;
    openssl_finds_tls_1_3_and_http_2(&cluster, &ca).await;
    let metrics = cluster.nodes[0].tells("/metrics").await;
    assert!(metrics.contains("\nbalsa_certificate_expires_seconds{} "), "{metrics}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_tls_says_why_its_peers_refuse_it() {
    let mut cluster = Cluster::stopped(setup(&tls("required"))).await;
    let ca = Ca::create(cluster.dir(), "ca");
    ca.renew(&Volume::new(cluster.dir().join("tls")), &[&ca]);
    cluster.nodes[2].environment.push(("BALSA_TLS__PEERS", "off".into()));
    cluster.start_all();
    cluster.nodes[2].says(0, "this node needs the cluster's certificates in tls.dir").await;
}

/// Every request is complete, so only the certificate decides.
async fn only_nodes_of_the_cluster_are_peers(cluster: &Cluster, ca: &Ca, other: &Ca) {
    let node = &cluster.nodes[0];
    let id = format!("{:016x}", node.tells_own_status().await.id);
    let cluster_id = cluster.status().await.cluster_id;
    let ask = async |tls: Option<&ClientTls>, method: &str| {
        let add = ExecuteRequest {
            method: ADD.into(),
            request: number(1).into(),
            ..ExecuteRequest::default()
        };
        let message = if method == "Forward" { add.encode_to_vec() } else { Vec::new() };
        let mut request = Request::new(Bytes::from(message));
        let metadata = [("balsa-cluster", &cluster_id), ("balsa-from", &id), ("balsa-to", &id)];
        for (key, value) in metadata {
            request.metadata_mut().insert(key, value.parse().unwrap());
        }
        call(&node.peer_address(), tls, &format!("/balsa.peer.v1.Peer/{method}"), request).await
    };
    for (who, tls, code) in [
        ("plaintext", None, Code::Unauthenticated),
        ("no certificate", Some(ca.anonymous()), Code::PermissionDenied),
        ("a client", Some(ca.client("alice")), Code::PermissionDenied),
        ("a node of another cluster", Some(ca.node("other")), Code::PermissionDenied),
    ] {
        for method in ["Identify", "Adopt", "Forward", "Append"] {
            let refused = ask(tls.as_ref(), method).await.expect_err(who);
            assert_eq!(refused.code(), code, "{who}, {method}: {refused:?}");
        }
    }
    // The CA decides in the handshake, and the name afterwards.
    let unknown = ClientTls { ca: ca.anonymous().ca, ..other.node("balsa") };
    ask(Some(&unknown), "Forward").await.expect_err("a node with another CA");
    let client = node.client();
    assert_eq!(total(&client, Read::Linearizable).await.unwrap(), 0);
    let peer = ca.node("balsa");
    ask(Some(&peer), "Identify").await.unwrap();
    ask(Some(&peer), "Forward").await.unwrap();
    assert_eq!(total(&client, Read::Linearizable).await.unwrap(), 1);
}

async fn errors_say_what_the_other_end_speaks(cluster: &Cluster, ca: &Ca, other: &Ca) {
    let node = &cluster.nodes[0];
    let [ca, other] = [ca, other].map(|ca| ca.anonymous().ca.unwrap().display().to_string());
    let says = async |port: String, options: &[&str], sentence: &str| {
        let status = ["--endpoints", &port, "--timeout", "1s", "status"];
        let ran = balsa(cluster.dir(), &[&status, options].concat()).await;
        assert!(ran.code != 0 && ran.err.contains(sentence), "{sentence}: {ran:?}");
    };
    says(node.address(), &[], "this port requires TLS").await;
    says(node.address(), &["--ca", &other], "no CA in").await;
    says(node.http_address(), &["--ca", &ca], "the server does not speak TLS").await;
    cluster.balsa(&["status"]).await.ends(0);
}

async fn openssl_finds_tls_1_3_and_http_2(cluster: &Cluster, ca: &Ca) {
    if balsa_skip::lacks("openssl version") {
        return;
    }
    let (address, ca) = (cluster.nodes[0].address(), ca.anonymous().ca.unwrap());
    let connect = async |version: &str| {
        let mut openssl = Command::new("openssl");
        openssl.args(["s_client", "-connect", &address, version, "-alpn", "h2", "-CAfile"]);
        openssl.arg(&ca).args(["-verify_ip", "127.0.0.1", "-verify_return_error"]);
        openssl.stdin(Stdio::null());
        run(openssl).await
    };
    let seen = connect("-tls1_3").await.ends(0);
    for line in ["New, TLSv1.3, ", "ALPN protocol: h2\n", "Verify return code: 0 (ok)\n"] {
        assert!(seen.contains(line), "{line}: {seen}");
    }
    connect("-tls1_2").await.ends(1);
}

#[tokio::test]
async fn a_new_node_that_others_can_reach_needs_a_decision_about_tls() {
    let mut cluster = Cluster::stopped(Setup { replicas: 1, ..Setup::default() }).await;
    let [undecided, decided] = ["", "[tls]\npeers = \"off\"\n"].map(|security| {
        let toml = cluster.toml(Setup { replicas: 1, security, ..Setup::default() });
        let loopback = toml.lines().find(|line| line.starts_with("peer_addr")).unwrap();
        let open = loopback.replace("127.0.0.1", "0.0.0.0");
        toml.replace(loopback, &format!("advertise_{loopback}\n{open}"))
    });
    let node = &mut cluster.nodes[0];
    node.start_with(&undecided);
    assert_eq!(node.exited().await.code(), Some(2));
    assert!(node.log().contains("[tls] sets neither"), "{}", node.log());
    assert!(!node.data_dir.exists());
    node.start_with(&decided);
    cluster.ready().await;

    // After an upgrade, the file may still be that of an earlier version.
    assert!(cluster.nodes[0].terminate().await.success());
    cluster.nodes[0].start_with(&undecided);
    cluster.ready().await;
}
