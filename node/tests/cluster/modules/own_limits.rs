//! A module with settings and limits of its own, large messages, and facts about its node.

use std::time::Duration;

use balsa_client::Read;
use balsa_engine::testing::module_wasm;
use balsa_protocol::admin::NodeStatus;
use balsa_protocol::limits::REQUEST_BYTES_MAX;
use balsa_replica::service::why_refused;
use balsa_sdk::Member;
use bytes::Bytes;
use prost::Message;

use crate::fixtures::abacus::Abacus;
use crate::fixtures::operator::{decided, refused};
use crate::harness::{Cluster, Node, Setup, until};
use crate::modules::side_by_side::file;

const NAME: &str = "balsa-sdk-large";

#[derive(Message)]
struct Blocks {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    blocks: Vec<Bytes>,
}

#[track_caller]
fn assert_blocks(message: Bytes, count: u8) {
    let expected = (0..count).map(|number| vec![number; 1 << 20]).chain([Vec::new()]);
    assert!(Blocks::decode(message).unwrap().blocks.into_iter().eq(expected));
}

fn path(method: &str) -> String {
    format!("/large.v1.Large/{method}")
}

async fn text(node: &Node, method: &str) -> String {
    let reply = node.client().query(&path(method), "", Read::Linearizable).await;
    String::decode(reply.unwrap().message).unwrap()
}

async fn messages_are_as_large_as_module_and_memory_allow(cluster: &Cluster) {
    let node = &cluster.nodes[cluster.follower().await];
    let client = node.client_within(Duration::from_secs(120));

    let request = vec![7; REQUEST_BYTES_MAX - 4];
    let measured = client.command(&path("Measure"), request.encode_to_vec()).await.unwrap();
    assert_eq!(u32::decode(measured.message), Ok(request.len() as u32));

    let refusal = node.post_json(&path("Read"), "129").await;
    assert!(refusal.contains("node.client_memory_bytes"), "{refusal}");
    // More than the budget for calls and the fuel of a query. Each time, the memory is free again.
    for _ in 0..2 {
        let read = client.query(&path("Read"), 70.encode_to_vec(), Read::Linearizable).await;
        assert_blocks(read.unwrap().message, 70);
    }
    for method in ["Read", "Write"] {
        let json: serde_json::Value = node.post_json(&path(method), "4").await.parse().unwrap();
        assert_eq!(json["blocks"].as_array().map(Vec::len), Some(5));
    }

    let (follow, ranges) = (path("Follow"), 20_000.encode_to_vec());
    let mut stream = client.query_stream(&follow, ranges, Read::Linearizable).await.unwrap();
    assert_blocks(stream.next().await.unwrap().unwrap(), 4);
    let too_large = client.command(&path("Write"), 15.encode_to_vec()).await;
    let too_large = format!("{:?}", too_large.err());
    assert!(too_large.contains("the limit of a command"), "{too_large}");
    assert_blocks(client.command(&path("Write"), 14.encode_to_vec()).await.unwrap().message, 14);
    assert_blocks(stream.next().await.unwrap().unwrap(), 14);

    // It has the reply, for a retry.
    let backup = cluster.dir().join("backup").display().to_string();
    cluster.balsa(&["backup", &backup]).await.ends(0);
}

#[tokio::test]
async fn a_module_has_settings_and_large_messages_and_its_queries_know_their_node() {
    let wasm = module_wasm(NAME);
    let modules = [file(NAME, &wasm)];
    let node = "client_memory_bytes = \"128 MiB\"";
    let setup = Setup { modules: Some(&modules), node, ..Setup::default() };
    let mut cluster = Cluster::stopped(setup).await;
    let toml = cluster.toml(setup);
    let with = |setting: &str| format!("{toml}config = {{ {setting} }}").into_bytes();
    cluster.put_all("balsa.toml", &with("greeting = 'later'"));
    cluster.start_all();
    cluster.ready().await;
    let greets = async |expected: &str| {
        for node in &cluster.nodes {
            until(expected, async || (text(node, "Greet").await == expected).then_some(())).await;
        }
    };
    // The timer has waited for the backfill, and has not replaced it.
    greets("later LATER 1").await;
    cluster.put_all("balsa.toml", &with("greeting = 'hello'"));
    greets("hello HELLO 1").await;

    let index = cluster.status().await.nodes.iter().map(|it| it.applied_index).max().unwrap();
    cluster.put_all("balsa.toml", &with("greting = 'bye'"));
    assert_eq!(
        why_refused(refused(&decided(&cluster, NAME, &wasm, index).await)),
        "its configure refused: config.greting is unknown; there are: greeting"
    );
    greets("hello HELLO 1").await;

    // A push has no settings, and keeps those in force.
    let next = cluster.dir().join("next.wasm").display().to_string();
    std::fs::write(&next, wasm).unwrap();
    cluster.balsa(&["module", "push", &next]).await.ends(0);
    greets("hello HELLO 1").await;

    settings_that_nothing_reads_are_refused(&cluster, &with("greting = 'bye'")).await;
    queries_know_what_the_status_says(&cluster).await;
    messages_are_as_large_as_module_and_memory_allow(&cluster).await;
    cluster.assert_same_state().await;
}

async fn settings_that_nothing_reads_are_refused(cluster: &Cluster, toml: &[u8]) {
    let wasm = Abacus { name: "deaf", ..Abacus::default() }.wasm();
    cluster.put_all("deaf.wasm", &wasm);
    let deaf = b"\n[[module]]\nname = 'deaf'\npath = 'deaf.wasm'\nconfig = { a = 1 }";
    cluster.put_all("balsa.toml", &[toml, deaf].concat());
    let row = decided(cluster, "deaf", &wasm, 0).await;
    assert!(refused(&row).reason.ends_with("reads no settings"), "{row:?}");
}

async fn queries_know_what_the_status_says(cluster: &Cluster) {
    for (at, node) in cluster.nodes.iter().enumerate() {
        until("a query knows what the status says", async || {
            let status = node.tells_status().await;
            let NodeStatus { id, leader_id, term, .. } = status.nodes[at];
            let first = format!("{} {id} Some({leader_id}) {term}", status.cluster_id);
            let expected = status.nodes.into_iter().fold(first, |text, it| {
                let NodeStatus { id, name, peer_addr, client_addr, .. } = it;
                let member = Member {
                    id,
                    name,
                    peer_addr,
                    client_addr,
                    is_voter: true,
                    ..Member::default()
                };
                format!("{text}\n{member:?}")
            });
            (text(node, "Describe").await == expected).then_some(())
        })
        .await;
    }
}
