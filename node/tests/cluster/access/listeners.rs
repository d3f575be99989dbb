//! Clients use the client port, nodes the peer port, and operators the peer port or the node's
//! socket.

use std::os::unix::fs::PermissionsExt;

use balsa_client::RawCodec;
use balsa_protocol::admin::BackupRequest;
use balsa_protocol::admin::operator_client::OperatorClient;
use bytes::Bytes;
use http::uri::PathAndQuery;
use tonic::Code;
use tonic::client::Grpc;

use crate::fixtures::operator::connect;
use crate::harness::{Cluster, Node, Setup, balsa, program, run, until};

/// The answer of the server at `uri` to an empty message for `path`.
pub(crate) async fn answer(uri: String, path: &'static str) -> (Code, String) {
    let mut grpc = Grpc::new(connect(uri).await.unwrap());
    grpc.ready().await.unwrap();
    match grpc
        .unary(tonic::Request::new(Bytes::new()), PathAndQuery::from_static(path), RawCodec)
        .await
    {
        Ok(_) => (Code::Ok, String::new()),
        Err(status) => (status.code(), status.message().to_owned()),
    }
}

pub(crate) const LIST: &str = "/kvstore.v1.KvStore/List";
pub(crate) const STATUS: &str = "/balsa.admin.v1.Admin/Status";
const RETRY: &str = "/balsa.admin.v1.Operator/ModuleRetry";
pub(crate) const IDENTIFY: &str = "/balsa.peer.v1.Peer/Identify";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_ports_and_the_socket_of_a_node_each_serve_their_own_clients() {
    let mut cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    each_listener_serves_its_own_methods(&cluster.nodes[0]).await;
    peers_must_name_the_cluster_and_the_node(&cluster).await;
    a_node_makes_one_backup_at_a_time(&cluster).await;
    operators_find_the_socket_of_this_machines_node(&mut cluster).await;
}

async fn each_listener_serves_its_own_methods(node: &Node) {
    let clients = || node.uri();
    let peers = || format!("http://{}", node.peer_address());
    let socket = || format!("unix:{}", node.socket().display());

    assert_eq!(answer(clients(), LIST).await.0, Code::Ok);
    assert_eq!(answer(clients(), STATUS).await.0, Code::Ok);
    for path in [RETRY, IDENTIFY] {
        let (code, why) = answer(clients(), path).await;
        assert!(code == Code::Unimplemented && why.contains(path), "{why}");
    }

    for listener in [peers(), socket()] {
        assert_eq!(answer(listener.clone(), STATUS).await.0, Code::Ok, "{listener}");
        assert_eq!(answer(listener.clone(), RETRY).await.0, Code::Ok, "{listener}");
        let (code, why) = answer(listener.clone(), LIST).await;
        assert!(
            code == Code::Unimplemented && why.contains("clients are served on client_addr"),
            "{listener}: {why}"
        );
    }
    assert_eq!(answer(peers(), IDENTIFY).await.0, Code::Ok);
    assert_eq!(answer(socket(), IDENTIFY).await.0, Code::Unimplemented);
}

/// Other nodes may reuse names and addresses, so a node refuses requests for another cluster or
/// another node. Exceptions are those of the bootstrap, of a node that looks for its peers, and of
/// a recovery, in which a member may be empty or may already belong to the new cluster.
async fn peers_must_name_the_cluster_and_the_node(cluster: &Cluster) {
    let ours = cluster.status().await.cluster_id;
    let own = cluster.nodes[0].tells_own_status().await.id;
    let methods = include_str!("../../../core/protocol/proto/peer.proto")
        .lines()
        .filter_map(|line| line.trim().strip_prefix("rpc "));
    let methods: Vec<_> = methods.filter_map(|line| line.split('(').next()).collect();
    assert!(methods.len() > 15, "{methods:?}");
    let mut grpc =
        Grpc::new(connect(format!("http://{}", cluster.nodes[0].peer_address())).await.unwrap());
    let mut ask = async |method: &str, cluster: &str, to: u64| {
        let mut request = tonic::Request::new(Bytes::new());
        for (key, value) in [
            ("balsa-cluster", cluster),
            ("balsa-from", &format!("{:016x}", 7)),
            ("balsa-to", &format!("{to:016x}")),
        ] {
            request.metadata_mut().insert(key, value.parse().unwrap());
        }
        grpc.ready().await.unwrap();
        let path = format!("/balsa.peer.v1.Peer/{method}").parse().unwrap();
        match grpc.unary(request, path, RawCodec).await {
            Err(status) if status.code() == Code::FailedPrecondition => status.message().to_owned(),
            other => format!("answered: {:?}", other.map(|_| ())),
        }
    };
    for method in methods {
        let (foreign, misled) =
            (ask(method, &"ab".repeat(16), own).await, ask(method, &ours, own ^ 1).await);
        let (any_cluster, any_node) = match method {
            "Identify" | "ShowLog" => (true, true),
            "Adopt" | "Recover" => (true, false),
            _ => (false, false),
        };
        let refusal = "this node belongs to cluster ";
        assert!(
            foreign.starts_with(refusal) != any_cluster,
            "{method} from another cluster: {foreign}"
        );
        assert!(
            misled.starts_with("this is node ") != any_node,
            "{method} for another node: {misled}"
        );
    }
}

async fn operators_find_the_socket_of_this_machines_node(cluster: &mut Cluster) {
    let mode = std::fs::metadata(cluster.nodes[0].socket()).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);

    // With `kubectl exec`, the environment of the pod names the configuration.
    let retry = async |cluster: &Cluster| {
        let mut command = program();
        command.args(["module", "retry"]).current_dir(cluster.dir());
        command.env("BALSA_CONFIG", cluster.nodes[0].config()).env("BALSA_NODE__NAME", "balsa-0");
        run(command).await
    };
    assert!(retry(cluster).await.ends(1).contains("nothing was refused or waits"));
    for (name, says) in [("status", "seen by balsa-0"), ("health", "[+]")] {
        let mut command = program();
        command.arg(name).current_dir(cluster.dir());
        command.env("BALSA_CONFIG", cluster.nodes[0].config()).env("BALSA_NODE__NAME", "balsa-0");
        let ran = run(command).await;
        assert!(ran.out.contains(says), "{ran:?}");
    }
    for variable in ["BALSA_ENDPOINTS", "BALSA_SOCKET"] {
        let mut probe = program();
        probe.arg("health").current_dir(cluster.dir()).env(variable, "unix:absent.sock");
        probe.env("BALSA_CONFIG", cluster.nodes[0].config()).env("BALSA_NODE__NAME", "balsa-0");
        let ran = run(probe).await;
        assert!(ran.out.contains("[+]"), "{variable}: {ran:?}");
    }
    let (peer, socket) =
        (cluster.nodes[0].peer_address(), cluster.nodes[0].socket().display().to_string());
    for listener in [["--peers", &peer], ["--socket", &socket]] {
        let retry = [&["module", "retry"], &listener[..]].concat();
        balsa(cluster.dir(), &retry).await.ends(1);
    }

    // A killed node leaves its socket, which the next start replaces; one that stops removes it.
    cluster.nodes[0].kill().await;
    assert!(cluster.nodes[0].socket().exists());
    let ran = retry(cluster).await;
    assert!(
        ran.code == 3 && ran.err.contains("balsa.sock (the socket of this machine's node)"),
        "{ran:?}"
    );
    cluster.nodes[0].start();
    cluster.ready().await;
    retry(cluster).await.ends(1);
    assert!(cluster.nodes[0].terminate().await.success());
    assert!(!cluster.nodes[0].socket().exists());
}

async fn a_node_makes_one_backup_at_a_time(cluster: &Cluster) {
    // More than the buffers of an unread stream hold.
    std::fs::write(cluster.dir().join("value"), vec![b'v'; 1_000_000]).unwrap();
    for number in 0..12 {
        cluster.balsa(&["put", &format!("key-{number}"), "@value"]).await.ends(0);
    }
    let socket = format!("unix:{}", cluster.nodes[0].socket().display());
    let backup = async || {
        let mut operator = OperatorClient::new(connect(socket.clone()).await?);
        Ok::<_, tonic::Status>(operator.backup(BackupRequest {}).await?.into_inner())
    };
    let first = backup().await.unwrap();
    let refused = backup().await.unwrap_err();
    assert!(
        refused.code() == Code::ResourceExhausted && refused.message().contains("another backup"),
        "{refused:?}"
    );
    drop(first);
    let mut second = until("the first is given up", async || backup().await.ok()).await;
    let mut bytes = 0;
    while let Some(chunk) = second.message().await.unwrap() {
        bytes += chunk.data.len();
    }
    assert!(bytes > 12_000_000, "{bytes}");
}
