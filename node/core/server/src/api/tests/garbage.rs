//! Random requests: each gets an answer, and the next one is served.

use std::sync::Arc;

use balsa_engine::testing::{cases, engine};
use balsa_engine::wasm::{METADATA_SECTION, Module};
use balsa_protocol::command::{Policy, Token};
use balsa_telemetry::metrics::Metrics;
use http_body_util::BodyExt;
use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use tokio::runtime::Runtime;

use super::fake::{Fake, GET, PUT, SHELF, TEST};
use super::{Client, Server, framed, soon};
use crate::api::schema::routes::Table;

/// What a client sends.
#[derive(Debug, Clone)]
struct Sent {
    path: String,
    metadata: Vec<(&'static str, String)>,
    body: Vec<u8>,
}

fn sent() -> impl Strategy<Value = Sent> {
    let names = [
        "grpc-timeout",
        "grpc-encoding",
        "idempotency-key",
        "balsa-consistency",
        "balsa-min-index",
        "authorization",
        "x-other",
    ];
    let known = [
        "1S",
        "0n",
        "99999999H",
        "identity",
        "gzip",
        "stale",
        "linearizable",
        "7",
        "-1",
        "",
        "018f",
        "a b",
        "Bearer e30.e30.e30",
    ];
    let value = prop_oneof![
        2 => prop::sample::select(known.to_vec()).prop_map(str::to_owned),
        1 => "[ -~]{0,200}",
    ];
    let path = prop_oneof![
        4 => prop::sample::select(vec![PUT, GET]).prop_map(str::to_owned),
        1 => "/[a-zA-Z0-9._]{0,40}(/[a-zA-Z0-9._]{0,600})?",
        1 => "/(grpc|balsa)[a-z.1]{0,20}/[A-Z][a-z]{0,9}",
        2 => prop::sample::select(vec![
            "/grpc.health.v1.Health/Check",
            "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo",
            "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo",
            "/balsa.admin.v1.Admin/Status",
            "/balsa.admin.v1.Admin/DeepCheck",
        ])
        .prop_map(str::to_owned),
    ];
    let message = prop::collection::vec(any::<u8>(), 0..64);
    let body = prop_oneof![message.clone(), message.prop_map(|message| framed(&message).to_vec())];
    (path, prop::collection::vec((prop::sample::select(names.to_vec()), value), 0..4), body)
        .prop_map(|(path, metadata, body)| Sent { path, metadata, body })
}

/// Whether there was an answer with a status.
async fn answered(client: &Client, sent: &Sent) -> bool {
    let metadata: Vec<_> =
        sent.metadata.iter().map(|(name, value)| (*name, value.as_str())).collect();
    let answer = soon(client.send(&sent.path, &metadata, sent.body.clone().into())).await;
    answer.is_ok_and(|answer| {
        let status = |headers: &http::HeaderMap| headers.contains_key("grpc-status");
        status(&answer.head) || status(&answer.trailers)
    })
}

#[test]
fn whatever_is_sent_is_answered() {
    let runtime = Runtime::new().unwrap();
    let fake = Fake::serving(&[&*TEST]);
    fake.set_policy(Policy { tokens: vec![Token::default()], ..<_>::default() });
    let server = runtime.block_on(Server::start(fake));
    let client = runtime.block_on(server.client());
    let outcome = TestRunner::new(config(256)).run(&sent(), |sent| {
        prop_assert!(runtime.block_on(answered(&client, &sent)));
        let next = runtime.block_on(client.call(GET, &[], b"still here"));
        prop_assert_eq!(next.message(), b"still here");
        Ok(())
    });
    outcome.unwrap();
}

/// A request of the web: HTTP method, path, content type and body.
fn web_request() -> impl Strategy<Value = (&'static str, String, &'static str, String)> {
    let verbs = prop::sample::select(vec!["GET", "POST", "POST", "POST", "PUT", "OPTIONS"]);
    let paths = prop::sample::select(vec![
        "/shelf.v1.Shelf/Put",
        "/shelf.v1.Shelf/Get",
        "/v1/books/a",
        "/v1/books/a/next",
        "/balsa.admin.v1.Admin/DeepCheck",
        "/openapi.json",
    ]);
    let types = prop::sample::select(vec![
        "application/json",
        "application/proto",
        "application/connect+json",
        "application/grpc-web+json",
        "application/grpc-web-text",
        "text/plain",
    ]);
    let member =
        r#""(name|pages|lent|tags|next|x)":("[ -~]{0,9}"|-?[0-9]{1,20}|true|null|\[\]|\{)"#;
    let object = format!(r"\{{({member},?){{0,4}}\}}{{0,3}}");
    let object = prop::string::string_regex(&object).unwrap();
    let body = prop_oneof![object, "[ -~]{0,40}"];
    let query = r"(\?[a-z.]{1,9}=[a-zA-Z0-9%&=+_-]{0,40})?";
    (verbs, (paths, query).prop_map(|(path, query)| format!("{path}{query}")), types, body)
}

#[test]
fn whatever_the_web_sends_is_answered() {
    let runtime = Runtime::new().unwrap();
    let server = runtime.block_on(Server::start(Fake::serving(&[&*SHELF])));
    let client = runtime.block_on(server.client());
    let outcome = TestRunner::new(config(512)).run(&web_request(), |(verb, path, kind, body)| {
        let request = http::Request::builder().method(verb).uri(format!("http://balsa{path}"));
        let request = request.header("content-type", kind).body(body.into()).unwrap();
        let answered = soon(async { client.request(request).await?.collect().await });
        prop_assert!(runtime.block_on(answered).is_ok());
        Ok(())
    });
    outcome.unwrap();
}

/// If a module with such descriptors can be loaded, its methods have routes and reflection.
#[test]
fn descriptors_with_changed_bytes_are_served_or_refused() {
    const KVSTORE: &[u8] = include_bytes!("../../../../../tests/fixtures/abi-1/kvstore.wasm");
    let name = METADATA_SECTION.as_bytes();
    let section = KVSTORE.windows(name.len()).position(|bytes| bytes == name).unwrap();
    let change = (section..KVSTORE.len(), any::<u8>());
    let mut runner = TestRunner::new(config(64));
    let outcome = runner.run(&prop::collection::vec(change, 1..4), |changes| {
        let mut wasm = KVSTORE.to_vec();
        changes.into_iter().for_each(|(at, byte)| wasm[at] = byte);
        if let Ok(module) = Module::load(&engine(), &wasm) {
            let catalog = Arc::new([module].into_iter().collect());
            prop_assert!(!Table::new(catalog, &Metrics::new()).routes.is_empty());
        }
        Ok(())
    });
    outcome.unwrap();
}

fn config(usual: u32) -> ProptestConfig {
    ProptestConfig { cases: cases(usual), failure_persistence: None, ..ProptestConfig::default() }
}
