//! JSON that is small, and costly to convert, takes neither a node's memory nor its network thread.

use std::fs;

use balsa_engine::testing::{COMMAND, MethodRow, ModuleSection};
use futures::future::join_all;
use prost::Message;
use serde_json::Value;

use super::bounded::Group;
use crate::harness::{Cluster, File, Setup, calm, turn_alone};

const PROTO: &str = r#"
    syntax = "proto3";
    package echo.v1;
    import "google/protobuf/struct.proto";
    message Thing { google.protobuf.Value any = 1; }
    message Blob { bytes any = 1; }
    service Echo {
      rpc Say(Thing) returns (Thing);
      rpc Unpack(Blob) returns (Thing);
    }"#;

/// Each method answers with its request.
const ECHO: &str = r#"(module
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (memory (export "memory") 32)
  (func (export "balsa_abi_1"))
  (func (export "balsa_call") (param i32) (param $len i32) (result i32)
    (call $input_read (i32.const 0) (i32.const 0) (local.get $len))
    (call $output (i32.const 0) (local.get $len))
    (i32.const 0)))"#;

fn module() -> Vec<u8> {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("echo.proto"), PROTO).unwrap();
    let descriptors = protox::compile(["echo.proto"], [dir.path()]).unwrap();
    let method = |name| MethodRow { path: format!("/echo.v1.Echo/{name}"), kind: COMMAND };
    let mut wasm = wat::parse_str(ECHO).unwrap();
    let section = ModuleSection {
        abi: 1,
        declaration: None,
        request_metadata: Vec::new(),
        shares_index: false,
        name: "echo".into(),
        version: "0.1.0".into(),
        file_descriptor_set: descriptors.encode_to_vec(),
        methods: ["Say", "Unpack"].map(method).into(),
    };
    section.append_to(&mut wasm);
    wasm
}

/// A request with a list of so many values, each in so many lists.
fn lists(count: usize, depth: usize) -> String {
    let value = "[".repeat(depth) + "0" + &"]".repeat(depth);
    format!("{{\"any\":[{}]}}", vec![value; count].join(","))
}

async fn post(cluster: &Cluster, at: usize, method: &str, body: &str) -> Value {
    let answer = cluster.nodes[at].post_json(&format!("/echo.v1.Echo/{method}"), body).await;
    serde_json::from_str(&answer).unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn costly_json_is_refused_or_converted_within_512_mib_and_deposes_no_leader() {
    let turn = turn_alone().await;
    let groups: Option<Vec<_>> = (0..3).map(|at| Group::new(&format!("json-{at}"))).collect();
    let wasm = module();
    let files = [File { name: "echo", wasm: &wasm, allow_breaking: false }];
    let mut cluster =
        Cluster::stopped_in(turn, Setup { modules: Some(&files), ..Setup::default() });
    let dir = cluster.dir().to_owned();
    match &groups {
        Some(groups) => cluster
            .nodes
            .iter_mut()
            .zip(groups)
            .for_each(|(node, group)| node.program = Some(group.program(&dir))),
        None => balsa_skip::skipped("the right to create control groups"),
    }
    cluster.start_all();
    cluster.ready().await;

    let leader = cluster.leader().await;
    let refused = post(&cluster, leader, "Say", &lists(59_000, 10)).await;
    assert!(refused["message"].as_str().unwrap().contains("too many values"), "{refused}");
    // A `Value` with a list of 400 000 empty ones.
    let mut value = Vec::new();
    prost::encoding::bytes::encode(6, &b"\x0a\x00".repeat(400_000), &mut value);
    let blob = base64::Engine::encode(&base64::engine::general_purpose::STANDARD, value);
    let refused = post(&cluster, leader, "Unpack", &format!("{{\"any\":\"{blob}\"}}")).await;
    assert!(refused["message"].as_str().unwrap().contains("too many values or"), "{refused}");
    // Just below the limit, in both directions.
    let answer = post(&cluster, leader, "Say", &lists(50_000, 1)).await;
    assert_eq!(answer["any"].as_array().map(Vec::len), Some(50_000), "{}", answer["message"]);

    let small = lists(2_900, 10);
    assert!(small.len() < 64 * 1024);
    calm("eight costly requests", async || {
        let (leader, before) = (cluster.leader().await, cluster.term().await);
        for answer in join_all((0..8).map(|_| post(&cluster, leader, "Say", &small))).await {
            assert!(answer["any"].is_array(), "{answer}");
        }
        (before, cluster.term().await)
    })
    .await;
    for node in &cluster.nodes {
        assert!(node.memory_bytes() < 512 << 20, "{} MiB", node.memory_bytes() >> 20);
    }
}
