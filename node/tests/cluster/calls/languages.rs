//! Clients in other languages, with the features of any gRPC client, and clients without gRPC.

use std::fs;
use std::path::Path;

use balsa_engine::testing::module_wasm;
use serde_json::json;
use tokio::process::Command;

use crate::fixtures::python::{node_js, python};
use crate::fixtures::recipes::{Language, Recipes, Target};
use crate::harness::{Ca, Cluster, Node, Setup, run, until};
use crate::modules::side_by_side::file;

const TESTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients");
const PROTO: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../kvstore-wasm/proto");

#[tokio::test]
async fn python_calls_by_reflection() {
    let Some(python) = python() else { return };
    let cluster = Cluster::start(Setup::default()).await;

    let mut by_reflection = Command::new(&python);
    by_reflection.arg(format!("{TESTS}/reflection.py"));
    by_reflection.args([cluster.nodes[1].address(), cluster.nodes[2].address()]);
    assert_eq!(run(by_reflection).await.ends(0), "OK\n");
    a_refused_authority_is_logged_once(&cluster.nodes[0], &python).await;
}

/// Without `grpc.default_authority`, no call to a list of addresses succeeds.
async fn a_refused_authority_is_logged_once(node: &Node, python: &Path) {
    let calls = "import grpc, sys; \
        channel = grpc.insecure_channel(f'ipv4:{sys.argv[1]},{sys.argv[1]}'); \
        method = channel.unary_unary('/a.B/C'); \
        [method.future(b'', timeout=20).exception() for _ in range(3)]";
    let mut client = Command::new(python);
    client.args(["-c", calls, &node.address()]);
    run(client).await.ends(0);
    node.says(0, "need the option grpc.default_authority").await;
    assert_eq!(node.log().matches("malformed authority").count(), 1, "{}", node.log());
}

#[tokio::test]
async fn curl_and_the_clients_of_connect_call_a_module() {
    if balsa_skip::lacks("curl --version") {
        return;
    }
    let Some(python) = python() else { return };
    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let (dir, url) = (cluster.dir(), cluster.nodes[0].uri());
    let mut generate = Command::new(&python);
    generate.args(["-m", "grpc_tools.protoc", "-I", PROTO, "--python_out=."]).current_dir(dir);
    generate.args(["--descriptor_set_out=kvstore.bin", "kvstore.proto"]);
    run(generate).await.ends(0);

    let mut curl = Command::new("curl");
    curl.args(["-sS", "-H", "content-type: application/json", "-d", r#"{"key": "aGVsbG8="}"#]);
    curl.arg(format!("{url}/kvstore.v1.KvStore/Put"));
    assert_eq!(run(curl).await.json()["version"], "1");

    let mut connect = Command::new(&python);
    connect.env("PYTHONPATH", dir).arg(format!("{TESTS}/connect.py")).arg(&url);
    assert_eq!(run(connect).await.ends(0), "OK\n");
    if let Some(mut connect) = node_js(&python) {
        connect.arg(format!("{TESTS}/connect.js")).arg(&url).arg(dir.join("kvstore.bin"));
        assert_eq!(run(connect).await.ends(0), "OK\n");
    }
}

/// `alone::callers` has the workers' other cases.
#[tokio::test]
async fn the_workers_of_the_readme_notice_that_a_message_is_no_longer_theirs() {
    let wasm = module_wasm("queue");
    let setup = Setup { replicas: 1, modules: Some(&[file("queue", &wasm)]), ..Setup::default() };
    let cluster = Cluster::start(setup).await;
    let Some(recipes) = recipes(&cluster) else { return };
    let call = async |method: &str, request: serde_json::Value| {
        cluster.balsa(&["call", method, &request.to_string()]).await.json()
    };

    for (language, queue) in [(Language::Python, "py"), (Language::TypeScript, "ts")] {
        recipes.build(language).await;
        call("Queue/Configure", json!({ "queue": queue, "settings": { "maxAttempts": 1 } })).await;
        call("Queue/Enqueue", json!({ "queue": queue, "body": "am9i" })).await;
        let worker = recipes.worker(language, queue, queue);
        worker.says("sending job").await;
        call("Queue/Nack", json!({ "queue": queue, "receipt": "1.1" })).await;
        fs::write(recipes.dir.join("job"), "").unwrap();
        worker.says("another worker may do this job again").await;
        fs::remove_file(recipes.dir.join("job")).unwrap();

        // A job fails, since its body is not UTF-8.
        call("Queue/Enqueue", json!({ "queue": queue, "body": "/w==" })).await;
        let error = until("the job is given back", async || {
            let message = call("Queue/GetMessage", json!({ "queue": queue, "id": 2 })).await;
            message["message"]["lastError"].as_str().filter(|it| !it.is_empty()).map(str::to_owned)
        })
        .await;
        assert!(error.contains("utf-8"), "{error}");

        // A worker that is stopped finishes its job.
        call("Queue/Enqueue", json!({ "queue": queue, "body": "bGFzdA==" })).await;
        worker.says("sending last").await;
        worker.terminate();
        fs::write(recipes.dir.join("last"), "").unwrap();
        until("the job is acknowledged", async || {
            let stats = call("Queue/GetStats", json!({ "queue": queue })).await;
            (stats["stats"]["inFlight"] == "0").then(|| assert_eq!(stats["stats"]["dead"], "2"))
        })
        .await;
        fs::remove_file(recipes.dir.join("last")).unwrap();
    }
    recipes.check_types().await;
}

/// Runs the clients of clients.md against nodes that require TLS. They have the token in
/// `ci.token`.
pub(crate) async fn clients_use_tls_and_a_token(cluster: &Cluster, ca: &Ca) {
    fs::write(cluster.dir().join("ca.crt"), ca.certificate()).unwrap();
    let Some(recipes) = recipes(cluster).map(Recipes::with_tls) else { return };
    for (language, name) in [(Language::Python, "python"), (Language::NodeJs, "node")] {
        recipes.build(language).await;
        let caller = recipes.caller(language, name);
        caller.tell(&format!("{name}-first {name}"));
        caller.says(r#"{"version"#).await;
        caller.tell(&format!("{name}-second {name}"));
        caller.says("\"KEY_REUSED\"").await;
    }
}

fn recipes(cluster: &Cluster) -> Option<Recipes> {
    let addresses = cluster.nodes.iter().map(|node| node.address().parse().unwrap());
    Recipes::new(cluster.dir().to_owned(), Target::List(addresses.collect()))
}
