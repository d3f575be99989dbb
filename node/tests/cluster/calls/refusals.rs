//! Faults of a module and excessive requests have their status on every node, and leave no trace in
//! the state.

use std::time::Duration;

use balsa_client::{Call, Client, Code, Error, RawCodec, Read, Rejection};
use bytes::Bytes;
use prost::Message;
use tokio::task::JoinSet;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Request, Status};

use crate::fixtures::hostile::{ADD, GET, GetRequest, GetResponse, PUT, PutRequest, number, total};
use crate::harness::{Cluster, SLOW_ELECTIONS, Setup};

/// Commands that fail: method, the number in the request, and the code. `hostile.proto` describes
/// the methods.
const COMMANDS: [(&str, u64, Code); 19] = [
    ("Spin", 0, Code::ResourceExhausted),
    ("Recurse", 0, Code::Internal),
    ("Allocate", 0, Code::ResourceExhausted),
    ("Allocate", 1 << 40, Code::ResourceExhausted),
    ("Trap", 0, Code::Internal),
    ("PutThenTrap", 0, Code::Internal),
    ("PutThenFail", 0, Code::FailedPrecondition),
    ("Garbage", 99, Code::Internal),
    ("Garbage", u64::MAX, Code::Internal),
    ("OversizeOutput", 5 << 20, Code::Internal),
    ("NoOutput", 0, Code::Internal),
    ("TwoOutputs", 0, Code::Internal),
    ("BigKey", 0, Code::Internal),
    ("BigKey", 70_000, Code::Internal),
    ("BigValue", 2 << 20, Code::Internal),
    ("Exit", 0, Code::Internal),
    ("OutOfBounds", 0, Code::Internal),
    ("DivideByZero", 0, Code::Internal),
    ("Fail", 5, Code::NotFound),
];
const QUERIES: [(&str, Code); 3] = [
    ("SpinQuery", Code::ResourceExhausted),
    ("WriteInQuery", Code::Internal),
    ("DeleteInQuery", Code::Internal),
];
/// Values of `hostile.v1.Wild`. Higher ones are WASI's, which may return an errno instead.
const WILD_POINTERS: std::ops::RangeInclusive<u64> = 0..=19;

fn path(method: &str) -> String {
    format!("/hostile.v1.Hostile/{method}")
}

async fn rejection(client: &Client, call: Call) -> Rejection {
    match client.call(&call).await {
        Err(Error::Rejected(rejection)) => *rejection,
        other => panic!("{} was not rejected: {other:?}", call.path),
    }
}

async fn trace(client: &Client) -> Option<Bytes> {
    let request = GetRequest { key: "trace".into() }.encode_to_vec();
    let reply = client.query(GET, request, Read::Linearizable).await.unwrap();
    GetResponse::decode(reply.message).unwrap().value
}

#[tokio::test]
async fn failed_commands_and_overload_have_their_status_and_leave_no_trace() {
    // A leader without a majority refuses writes after an election timeout. This one must accept
    // them until its queue is full.
    let node = "client_memory_bytes = \"128 MiB\"\n";
    let setup = Setup { hostile: true, node, raft: Some(SLOW_ELECTIONS), ..Setup::default() };
    let mut cluster = Cluster::start(setup).await;
    every_failure_has_its_status_and_leaves_no_trace(&cluster).await;
    requests_have_a_size_limit(&cluster).await;
    overload_is_refused(&mut cluster).await;
    cluster.assert_same_state().await;
}

async fn every_failure_has_its_status_and_leaves_no_trace(cluster: &Cluster) {
    let clients: Vec<_> = cluster.nodes.iter().map(|node| node.client()).collect();
    clients[0].command(ADD, number(42)).await.unwrap();
    let wild = WILD_POINTERS.map(|pointer| ("WildPointer", pointer, Code::Internal));
    for (at, (method, argument, code)) in COMMANDS.into_iter().chain(wild).enumerate() {
        let client = &clients[at % 3];
        let call = Call::command(&path(method), number(argument));
        let first = rejection(client, call.clone()).await;
        assert_eq!(first.code, code, "{method} {argument}: {first:?}");
        // A retry through another node gets the stored outcome.
        let again = rejection(&clients[(at + 1) % 3], call).await;
        assert!(again.replayed && again.code == code, "{method} {argument}: {again:?}");
        assert_eq!(trace(client).await, None, "{method} {argument}");
    }
    for (method, code) in QUERIES {
        for client in &clients {
            let answer =
                rejection(client, Call::query(&path(method), Vec::new(), Read::Linearizable)).await;
            assert_eq!(answer.code, code, "{method}: {answer:?}");
        }
    }
    let trap = rejection(&clients[0], Call::command(&path("Trap"), Vec::new())).await;
    assert!(trap.trap_detail.unwrap_or_default().contains("hostile panics on purpose"));
    let fail = rejection(&clients[1], Call::command(&path("PutThenFail"), Vec::new())).await;
    assert_eq!(fail.message, "hostile fails on purpose");
    assert!(fail.details[0].type_url.ends_with("/hostile.v1.Payload"));
    assert_eq!(total(&clients[2], Read::Linearizable).await.unwrap(), 42);
    assert_eq!(trace(&clients[2]).await, None);
}

/// One attempt, without the client library's retries.
async fn put_once(uri: String, key: String, bytes: usize) -> Result<(), Status> {
    let channel = Channel::from_shared(uri).unwrap().connect().await.unwrap();
    let mut request = Request::new(
        PutRequest { key: key.into(), value: vec![7; bytes].into() }.encode_to_vec().into(),
    );
    request.set_timeout(Duration::from_secs(30));
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.unwrap();
    grpc.unary(request, PUT.parse().unwrap(), RawCodec).await.map(|_| ())
}

/// The client is told when to retry.
async fn overload_is_refused(cluster: &mut Cluster) {
    let leader = cluster.leader().await;
    for at in (0..3).filter(|at| *at != leader) {
        cluster.nodes[at].freeze();
    }
    // Nothing is committed now, so none of these frees its memory. One address has 20 MiB.
    let uri = cluster.nodes[leader].uri();
    let mut puts: JoinSet<_> =
        (0..90).map(|number| put_once(uri.clone(), format!("much/{number}"), 1 << 20)).collect();
    let mut refused = 0;
    while refused <= 10 {
        let put =
            puts.join_next().await.unwrap_or_else(|| panic!("{refused} of 90 MiB were refused"));
        let status = put.unwrap().expect_err("there is no majority");
        if status.code() == Code::ResourceExhausted {
            assert!(status.metadata().get("grpc-retry-pushback-ms").is_some(), "{status:?}");
            refused += 1;
        }
    }
    for at in (0..3).filter(|at| *at != leader) {
        cluster.nodes[at].thaw();
    }
    cluster.ready().await;
    cluster.client().command(ADD, number(1)).await.unwrap();
}

async fn requests_have_a_size_limit(cluster: &Cluster) {
    for node in &cluster.nodes {
        put_once(node.uri(), "large".into(), 1 << 20).await.unwrap();
        let status = put_once(node.uri(), "larger".into(), 2 << 20).await.unwrap_err();
        assert_eq!(status.code(), Code::ResourceExhausted, "{status:?}");
    }
}
