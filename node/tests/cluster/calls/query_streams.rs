//! Queries that return a stream: as large as fuel allows, as slow as the client, and without
//! delaying other calls.

use std::net::IpAddr;

use balsa_client::{Client, Error, RawCodec, Read};
use bytes::Bytes;
use futures::future::join_all;
use prost::Message;
use tokio_stream::StreamExt;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

use crate::fixtures::hostile::{ADD, STREAM, StreamRequest, number, total};
use crate::harness::{Cluster, Node, Setup, TIMEOUT, until};

/// Streams that a node runs at once.
const STREAMS_MAX: usize = 8;
/// How much a node may grow while it sends much more.
const GROWTH_BYTES: u64 = 64 * 1024 * 1024;

fn asked(count: u32, bytes: u32) -> Vec<u8> {
    StreamRequest { count, bytes, ending: 0 }.encode_to_vec()
}

/// Reads a whole stream, and returns the number of its messages.
async fn read(client: &Client, count: u32, bytes: u32) -> Result<usize, Error> {
    let mut stream = client.query_stream(STREAM, asked(count, bytes), Read::Linearizable).await?;
    let mut messages = 0;
    while let Some(message) = stream.next().await? {
        assert!(message.len().abs_diff(bytes as usize) < 8);
        messages += 1;
    }
    Ok(messages)
}

/// A stream of `node` whose client has read its first message and reads no more: little of it fits
/// the windows. The client has the address 127.0.1.`client`, for one address gets half of all
/// streams.
async fn unread(node: &Node, client: usize) -> Result<Streaming<Bytes>, Status> {
    let address = IpAddr::from([127, 0, 1, client as u8]);
    let endpoint = Endpoint::from_shared(node.uri()).unwrap().local_address(Some(address));
    let small = endpoint.initial_stream_window_size(65_535).initial_connection_window_size(65_535);
    let mut grpc: Grpc<Channel> = Grpc::new(small.connect().await.unwrap());
    grpc.ready().await.unwrap();
    let request = Request::new(Bytes::from(asked(50, 1_000_000)));
    let response = grpc.server_streaming(request, STREAM.parse().unwrap(), RawCodec).await?;
    assert!(response.metadata().contains_key("balsa-index"));
    let mut stream = response.into_inner();
    stream.message().await?;
    Ok(stream)
}

#[tokio::test]
async fn large_and_slow_streams_delay_no_other_call() {
    let limits = "query_fuel = 2000000000";
    let setup = Setup { hostile: true, limits, ..Setup::default() };
    let cluster = Cluster::start_to_measure_memory(setup).await;
    a_stream_ends_with_its_status(&cluster).await;
    let follower = &cluster.nodes[cluster.follower().await];
    let client = follower.client_within(2 * TIMEOUT);
    client.command(ADD, number(42)).await.unwrap();

    // Small and many, then 100 MB with little of it in memory.
    assert_eq!(read(&client, 50_000, 10).await.unwrap(), 50_000);
    let before = follower.memory_bytes();
    assert_eq!(read(&client, 100, 1_000_000).await.unwrap(), 100);
    let grown = follower.memory_bytes().saturating_sub(before);
    assert!(grown < GROWTH_BYTES, "the node grew by {grown} bytes");

    // As many slow clients as possible. All other calls are served.
    let slow = join_all((1..=STREAMS_MAX).map(|client| unread(follower, client))).await;
    let mut slow: Vec<_> = slow.into_iter().map(Result::unwrap).collect();
    let others = async {
        assert_eq!(total(&client, Read::Linearizable).await.unwrap(), 42);
        client.command(ADD, number(1)).await.unwrap();
        drop(slow.pop());
    };
    // Another stream waits, until a client hangs up.
    let (another, ()) = tokio::join!(unread(follower, STREAMS_MAX + 1), others);
    let another = another.unwrap();

    // One that goes on gets all.
    let rest = slow.pop().unwrap().collect::<Result<Vec<_>, _>>();
    let rest = tokio::time::timeout(2 * TIMEOUT, rest).await.expect("the rest of a stream comes");
    assert_eq!(rest.unwrap().len(), 49);
    drop((slow, another));
    until("all streams are free", async || read(&client, 3, 10).await.ok()).await;
}

async fn a_stream_ends_with_its_status(cluster: &Cluster) {
    let ended = async |ending: &str| {
        let request = format!(r#"{{"count":3,"bytes":2,"ending":"{ending}"}}"#);
        cluster.balsa(&["call", "hostile.v1.Hostile/Stream", &request]).await
    };
    let lines = "{\"payload\":\"c3M=\"}\n".repeat(3);
    assert_eq!(ended("WELL").await.ends(0), lines);
    assert_eq!(ended("FAIL").await.ends(5), lines);
    assert_eq!(ended("PANIC").await.ends(5), lines);
    assert_eq!(ended("NEVER").await.ends(5), lines);

    let client = cluster.nodes[0].client();
    let request = StreamRequest { count: 3, bytes: 2, ending: 2 }.encode_to_vec();
    let mut stream = client.query_stream(STREAM, request, Read::Linearizable).await.unwrap();
    let error = loop {
        match stream.next().await {
            Ok(message) => assert!(message.is_some(), "it does not end well"),
            Err(error) => break error,
        }
    };
    let Error::Rejected(rejection) = error else { panic!("{error:?}") };
    assert_eq!(rejection.reason.as_deref(), Some("TRAP"));
    assert!(rejection.trap_detail.unwrap().contains("hostile panics in mid-stream"));
}
