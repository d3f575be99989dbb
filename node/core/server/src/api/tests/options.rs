//! The options of `balsa/v1/options.proto`.

use std::sync::LazyLock;
use std::time::Instant;

use balsa_engine::command::{Executed, GuestStatus, Outcome};
use balsa_engine::testing::{COMMAND, MethodRow, QUERY};
use balsa_engine::wasm::Module;
use balsa_protocol::command::{Policy, Token};
use balsa_protocol::limits::{CLIENT_MEMORY_BYTES, CONNECTION_CALLS_MAX};
use balsa_replica::service::{Consistency, ServiceError};
use http_body_util::BodyExt;
use prost::Message;
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;
use tonic::Code;

use super::access::rule;
use super::fake::{Fake, WAIT, compiled};
use super::web::{Headers, JSON, curl, send};
use super::{Answer, Server, TIMEOUT, reason_of, soon, until};
use crate::api::{RestPaths, client_port_with, problems_of_options};

static DESK: LazyLock<Module> = LazyLock::new(|| {
    desk(
        r#"
    option (balsa_v1.services) = {
      gateway: true
      require_leader { metadata: "led" }
      errors { reason: "NO_LEADER" code: "ABORTED" message: "desk: closed" }
      errors { reason: "FENCED" message: "desk: broken" }
    };
    service Desk {
      option (balsa_v1.service) = { errors { reason: "FENCED" code: "INTERNAL" } };
      rpc Put(M) returns (M) { option (google.api.http) = { post: "/put" body: "*" }; }
      rpc Load(stream M) returns (stream M) {
        option (google.api.http) = { post: "/load" body: "*" };
      }
      rpc Talk(stream M) returns (stream M) { READS
        option (google.api.http) = { post: "/talk" body: "*" };
        option (balsa_v1.method).stale_without_leader = true;
      }
      rpc Ready(M) returns (google.api.HttpBody) { READS
        option (google.api.http).get = "/readyz";
        option (balsa_v1.method).stale = true;
      }
      rpc If(M) returns (M) { READS option (balsa_v1.method).stale_if = "is_set"; }
      rpc Unless(M) returns (M) { READS option (balsa_v1.method).stale_unless = "is_set"; }
      rpc Take(M) returns (M) { option (balsa_v1.method) = { wait: "Await" undo: "Put" }; }
      rpc Await(M) returns (stream M) { READS }
    }"#,
    )
});

/// A module with the service `Desk`. `READS` marks its queries.
pub(super) fn desk(service: &str) -> Module {
    const HEAD: &str = r#"syntax = "proto3"; package desk;
        import "balsa/v1/options.proto";
        import "google/api/annotations.proto";
        import "google/api/httpbody.proto";
        message M { bool is_set = 1; repeated M in_list = 2; map<string, M> by_name = 3; }"#;
    let rows = service.split("rpc ").skip(1).map(|rpc| MethodRow {
        path: path(rpc.split_once('(').unwrap().0),
        kind: if rpc.contains("READS") { QUERY } else { COMMAND },
    });
    let text = service.replace("READS", "option idempotency_level = NO_SIDE_EFFECTS;");
    compiled("desk", &format!("{HEAD}{text}"), rows.collect())
}

fn path(method: &str) -> String {
    format!("/desk.Desk/{method}")
}

async fn server() -> Server {
    Server::start(Fake::serving(&[&DESK])).await
}

async fn begin(
    server: &Server,
    method: &str,
    headers: Headers<'static>,
    request: &'static [u8],
) -> JoinHandle<Answer> {
    let (client, path) = (server.client().await, path(method));
    tokio::spawn(async move { soon(client.call(&path, headers, request)).await })
}

fn not_found() -> Outcome {
    Outcome::Status(GuestStatus { code: 5, message: "gone".into(), details: "".into() })
}

/// The method and the request of each command.
fn commands(server: &Server) -> Vec<String> {
    let all = server.fake.commands().into_iter();
    all.map(|it| format!("{} {}", it.method.replace(&path(""), ""), it.request.escape_ascii()))
        .collect()
}

#[tokio::test]
async fn each_kind_of_call_fails_in_the_words_of_its_service() {
    let server = server().await;
    let (client, mut answers) = (server.client().await, Vec::new());
    for method in ["Put", "If", "Load", "Talk", "Await", "Take"] {
        server.fake.answer(Err(ServiceError::NoLeader));
        answers.push(client.call(&path(method), &[], b"").await);
    }
    server.fake.answer(Err(ServiceError::CutOff));
    let first_attempt = [("grpc-timeout", "1M"), ("idempotency-key", "k")];
    answers.push(client.call(&path("Put"), &first_attempt, b"").await);
    let call = begin(&server, "Await", &[], b"").await;
    let stream = server.fake.next_stream().await;
    stream.send("first".into(), Instant::now() + TIMEOUT).unwrap();
    stream.end(Err(ServiceError::NoLeader));
    answers.push(call.await.unwrap());
    for status in answers.iter().map(Answer::status) {
        assert_eq!((status.code(), status.message()), (Code::Aborted, "desk: closed"));
        let details = tonic_types::Status::decode(status.details()).unwrap();
        assert_eq!((details.code, &*details.message), (10, "desk: closed"));
        let (reason, facts) = reason_of(&status).unwrap();
        assert_eq!((&*reason, &*facts["retry"]), ("NO_LEADER", "safe"));
        assert_eq!(facts["message"], ServiceError::NoLeader.to_string());
    }
    let fenced = ServiceError::Fenced("at 7".into());
    for (error, code) in [(fenced, Code::Internal), (ServiceError::OutcomeUnknown, Code::Unknown)] {
        server.fake.answer(Err(error.clone()));
        let status = client.call(&path("Put"), &[], b"").await.status();
        assert_eq!((status.code(), status.message()), (code, &*error.to_string()));
    }
}

#[tokio::test]
async fn a_stream_with_marks_does_not_outlast_its_leader() {
    let module = desk(
        "option (balsa_v1.services) = { lasting_streams: true };
        service Desk { rpc Await(M) returns (stream M) { READS } }",
    );
    let (server, path) = (Server::start(Fake::serving(&[&module])).await, path("Await"));
    for (accepted, lasts) in [("*/*", true), ("application/x-ndjson;mark=caught-up", false)] {
        server.fake.answer(Err(ServiceError::NoLeader));
        curl(&server, "GET", &path, &[("accept", accepted)], "").await;
        assert_eq!(server.fake.queries().pop().unwrap().lasting.is_some(), lasts, "{accepted}");
    }
}

#[tokio::test]
async fn calls_that_require_a_leader_fail_and_end_without_one() {
    const LED: Headers<'_> = &[("led", "true")];
    let server = server().await;
    let (mut calls, mut streams) = (Vec::new(), Vec::new());
    for (method, headers) in [("Await", LED), ("Talk", LED), ("Await", &[])] {
        calls.push(begin(&server, method, headers, b"").await);
        streams.push(server.fake.next_stream().await);
    }
    let patient = calls.pop().unwrap();
    // These have not sent a request yet.
    let socket = TcpStream::connect(server.addr).await.unwrap();
    let (client, connection) = h2::client::handshake(socket).await.unwrap();
    tokio::spawn(connection);
    let mut silent = Vec::new();
    for method in ["Talk", "Load"] {
        let request = http::Request::post(format!("http://balsa{}", path(method)));
        let request = request.header("content-type", "application/grpc").header("led", "true");
        let mut client = client.clone().ready().await.unwrap();
        let (response, open) = client.send_request(request.body(()).unwrap(), false).unwrap();
        silent.push((soon(response).await.unwrap().into_body(), open));
    }

    server.fake.lose_leader();
    for (mut body, _open) in silent {
        assert_eq!(soon(body.trailers()).await.unwrap().unwrap()["grpc-status"], "10");
    }
    for method in ["Put", "Ready", "Load", "Talk", "Await", "Take"] {
        calls.push(begin(&server, method, LED, b"").await);
    }
    for call in calls {
        assert_eq!(call.await.unwrap().status().message(), "desk: closed");
    }
    assert!(commands(&server).is_empty());
    server.client().await.call(&path("Put"), &[("led", "false")], b"").await.message();
    streams[2].end(Ok(Executed::new(7, not_found())));
    assert_eq!(patient.await.unwrap().code(), Code::NotFound);
}

#[tokio::test]
async fn a_query_can_be_stale_only_without_a_leader() {
    let server = server().await;
    let is_stale = async |method, headers| {
        server.fake.answer(Err(ServiceError::NoLeader));
        begin(&server, method, headers, b"").await.await.unwrap();
        server.fake.queries().pop().unwrap().consistency != Consistency::Linearizable
    };
    assert!(!is_stale("Talk", &[]).await);
    server.fake.lose_leader();
    assert!(is_stale("Talk", &[]).await && !is_stale("Await", &[]).await);
    assert!(!is_stale("Talk", &[("balsa-consistency", "linearizable")]).await);
}

#[tokio::test]
async fn the_node_fills_in_fields_of_the_responses_of_commands() {
    let module = desk(
        r#"message Head {
      uint64 cluster = 1 [(balsa_v1.field).fill = CLUSTER_ID];
      uint64 node = 2 [(balsa_v1.field).fill = NODE_ID];
      bool own = 3;
    }
    message N {
      Head head = 1;
      uint64 term = 2 [(balsa_v1.field).fill = TERM];
      repeated Head list = 3;
      oneof either { Head left = 4; bool right = 5; }
    }
    service Desk {
      rpc Put(N) returns (N);
      rpc Load(stream N) returns (stream N);
      rpc Get(N) returns (N) { READS }
    }"#,
    );
    let server = Server::start(Fake::serving(&[&module])).await;
    let body = r#"{"head": {"node": 9, "own": true}, "right": true}"#;
    let head = json!({"cluster": u64::MAX.to_string(), "node": "2", "own": true});
    let reply = curl(&server, "POST", &path("Put"), JSON, body).await;
    assert_eq!(reply.json(), json!({"head": head, "term": "3", "right": true}));
    let client = server.client().await;
    let response = async |method| client.call(&path(method), &[], b"").await.message().to_vec();
    assert_eq!(response("Load").await, response("Put").await);
    assert_eq!(response("Get").await, b"");
}

#[tokio::test]
async fn a_method_or_a_field_asks_for_a_stale_read() {
    let server = server().await;
    let client = server.client().await;
    let (fresh, stale) = (Consistency::Linearizable, |min_index| Consistency::Stale { min_index });
    let cases: [(_, Headers<'_>, &[u8], _); _] = [
        ("Ready", &[], &[], stale(0)),
        ("Ready", &[("balsa-min-index", "5")], &[], stale(5)),
        ("Ready", &[("balsa-consistency", "linearizable")], &[], fresh),
        ("If", &[], &[], fresh),
        ("If", &[], &[18, 0, 8, 1], stale(0)),
        // The last value counts, and not that of an inner message.
        ("If", &[], &[8, 1, 8, 0], fresh),
        ("If", &[], &[18, 2, 8, 1], fresh),
        ("Unless", &[], &[], stale(0)),
        ("Unless", &[], &[8, 1], fresh),
        ("Unless", &[], &[8], fresh),
    ];
    for (method, headers, request, expected) in cases {
        client.call(&path(method), headers, request).await.message();
        let query = server.fake.queries().pop().unwrap();
        assert_eq!(query.consistency, expected, "{method} {request:?}");
    }
}

#[tokio::test]
async fn a_gateway_has_proto_names_and_numeric_codes_and_ignores_unknown_fields() {
    let server = server().await;
    let body = r#"{"x": 1, "inList": [{"isSet": true, "x": {}}], "by_name": {"x": {"x": 1}}}"#;
    let reply = curl(&server, "POST", "/put?x=1", JSON, body).await;
    assert_eq!(reply.json(), json!({"in_list": [{"is_set": true}], "by_name": {"x": {}}}));
    let connect = curl(&server, "POST", &path("Put"), JSON, body).await;
    assert_eq!(connect.json()["code"], "invalid_argument");
    server.fake.outcome(not_found());
    let reply = curl(&server, "POST", "/put", JSON, "").await;
    let error = json!({"error": "gone", "code": 5, "message": "gone"});
    assert_eq!((reply.code, reply.json()), (404, error));
    server.fake.outcome(Outcome::Ok("\x12\x02ok".into()));
    assert_eq!(curl(&server, "GET", "/readyz?verbose", &[], "").await.text(), "ok");
}

#[tokio::test]
async fn a_gateway_takes_the_form_of_curl_and_not_that_of_a_page() {
    let server = server().await;
    for (header, code) in [
        (("origin", "https://example.com"), 403),
        (("origin", "null"), 403),
        (("referer", "https://example.com/"), 415),
        (("sec-fetch-site", "cross-site"), 415),
        (("user-agent", "curl"), 200),
    ] {
        let headers = [("content-type", "application/x-www-form-urlencoded"), header];
        assert_eq!(curl(&server, "POST", "/put", &headers, "{}").await.code, code, "{header:?}");
    }
    assert_eq!(commands(&server), ["Put "]);
}

#[tokio::test]
async fn a_gateway_takes_streams_of_requests_and_sends_a_chunk_for_each_result() {
    let server = server().await;
    for (body, code) in [("{} {", 400), (r#"{} {"is_set": 7}"#, 400), (&"{}".repeat(1025), 429)] {
        let reply = curl(&server, "POST", "/load", JSON, body.to_owned()).await;
        assert_eq!((reply.code, &reply.json()["error"]["http_code"]), (code, &json!(code)));
    }
    assert!(commands(&server).is_empty());
    let response = send(&server, "POST", "/load", JSON, "{}{\"is_set\": true}\n").await;
    assert!(!response.headers().contains_key("connection"));
    let mut body = response.into_body();
    for line in ["{\"result\":{}}\n", "{\"result\":{\"is_set\":true}}\n"] {
        assert_eq!(soon(body.frame()).await.unwrap().unwrap().into_data().unwrap(), line);
    }
    assert!(soon(body.frame()).await.is_none());

    server.fake.outcome(Outcome::Ok("".into()));
    server.fake.outcome(not_found());
    let reply = curl(&server, "POST", "/load", JSON, "{}{}").await;
    let last: Value = serde_json::from_str(reply.text().lines().nth(1).unwrap()).unwrap();
    assert_eq!((reply.code, &last["error"]["grpc_code"]), (200, &json!(5)));

    server.fake.answer(Err(ServiceError::NoLeader));
    assert_eq!(curl(&server, "POST", "/talk", JSON, r#"{"is_set": true}"#).await.code, 409);
    assert_eq!(server.fake.queries()[0].request[..], [8, 1]);
}

#[tokio::test]
async fn a_command_waits_for_the_first_message_of_a_query_also_over_an_election() {
    let server = server().await;
    server.fake.outcome(Outcome::Ok("ticket".into()));
    let call = begin(&server, "Take", &[], b"ann").await;
    server.fake.next_stream().await.end(Err(ServiceError::StreamEnded("no leader".into())));
    let stream = server.fake.next_stream().await;
    stream.send("yours".into(), Instant::now() + TIMEOUT).unwrap();
    assert_eq!(call.await.unwrap().message(), b"yours");
    until(|| stream.is_gone()).await;
    let query = server.fake.queries().pop().unwrap();
    assert_eq!((query.method, query.request), (path("Await"), "ticket".into()));
    assert_eq!(commands(&server), ["Take ann"]);
}

#[tokio::test]
async fn a_command_is_undone_if_its_client_gives_up() {
    let server = server().await;
    server.fake.outcome(Outcome::Ok("ticket".into()));
    let call = begin(&server, "Take", &[], b"ann").await;
    let stream = server.fake.next_stream().await;
    server.fake.answer(Err(ServiceError::Overloaded("commands")));
    call.abort();
    until(|| stream.is_gone() && commands(&server) == ["Take ann", "Put ticket", "Put ticket"])
        .await;

    // Also while the command runs.
    let (before, call) =
        (Instant::now(), begin(&server, "Take", &[("grpc-timeout", "60S")], WAIT).await);
    server.fake.until_waiting(1).await;
    let patience = server.fake.commands()[3].deadline.unwrap() - before;
    assert!(patience.as_secs() >= 70, "its outcome is needed after the deadline, too");
    call.abort();
    let is_counted = |line: &str| line.contains("CANCELLED") && line.ends_with(" 2");
    until(|| server.metrics.encode().to_uppercase().lines().any(is_counted)).await;
    server.fake.open();
    until(|| commands(&server)[3..] == ["Take wait", "Put wait"]).await;
}

#[tokio::test]
async fn a_wait_that_fails_is_undone_unless_its_call_has_a_key() {
    let cases: [(Headers<'_>, _, _, _); _] = [
        (&[], Ok(not_found()), Code::NotFound, 2),
        (&[], Ok(Outcome::Ok("".into())), Code::Internal, 2),
        (&[], Err(ServiceError::ShuttingDown), Code::Unknown, 2),
        (&[("idempotency-key", "a")], Err(ServiceError::ShuttingDown), Code::Unknown, 1),
    ];
    for (headers, end, code, count) in cases {
        let server = server().await;
        let call = begin(&server, "Take", headers, b"ann").await;
        server.fake.next_stream().await.end(end.map(|outcome| Executed::new(7, outcome)));
        assert_eq!(call.await.unwrap().code(), code);
        assert_eq!(commands(&server), ["Take ann", "Put ann"][..count]);
    }
    let server = server().await;
    server.fake.outcome(not_found());
    assert_eq!(begin(&server, "Take", &[], b"").await.await.unwrap().code(), Code::NotFound);
    assert_eq!((commands(&server).len(), server.fake.queries().len()), (1, 0));
}

#[tokio::test]
async fn all_steps_of_a_wait_are_calls_of_its_caller() {
    const SECRET: Headers<'_> = &[("authorization", "Bearer secret")];
    let server = server().await;
    let allow = |methods: &[&str], token: &[u8]| {
        let hash = blake3::hash(token).as_bytes().to_vec().into();
        let rules = methods.iter().map(|it| rule("token:ci", &path(it)[1..], "")).collect();
        server.fake.set_policy(Policy {
            tokens: vec![Token { name: "ci".into(), hash }],
            rules,
            ..Policy::default()
        });
    };
    for methods in [["Take", "Await"], ["Take", "Put"], ["Await", "Put"]] {
        allow(&methods, b"secret");
        let call = begin(&server, "Take", SECRET, b"").await;
        assert_eq!(call.await.unwrap().code(), Code::PermissionDenied);
    }
    allow(&["*"], b"secret");
    let call = begin(&server, "Take", SECRET, b"").await;
    let stream = server.fake.next_stream().await;
    allow(&["*"], b"another");
    stream.send("yours".into(), Instant::now() + TIMEOUT).unwrap();
    assert!(call.await.unwrap().status().message().contains("token was removed"));
    let callers = server.fake.commands().into_iter().map(|it| it.caller);
    let callers = callers.chain(server.fake.queries().into_iter().map(|it| it.caller));
    assert_eq!(callers.collect::<Vec<_>>(), ["token:ci"; 3]);
}

#[tokio::test]
async fn with_more_memory_more_calls_wait_on_one_connection() {
    let port = client_port_with(2 * CLIENT_MEMORY_BYTES);
    let server = Server::with(Fake::serving(&[&DESK]), |options| options.port = port).await;
    let (client, mut waiting) = (server.client().await, Vec::new());
    for _ in 0..=CONNECTION_CALLS_MAX {
        let client = client.clone();
        let call = tokio::spawn(async move { client.call(&path("Take"), &[], b"").await });
        let stream = server.fake.next_stream().await;
        stream.pause();
        waiting.push((call, stream));
    }
    for (call, stream) in waiting {
        stream.resume(&["yours".into()], Box::new(()));
        assert_eq!(soon(call).await.unwrap().message(), b"yours");
    }
}

#[tokio::test]
async fn options_that_cannot_work_are_named_and_no_wait_is_skipped() {
    assert!(problems_of_options(&DESK).is_empty() && RestPaths::of(&DESK).problems.is_empty());
    let module = desk(
        r#"service Desk {
      option (balsa_v1.service) = {
        errors { reason: "LEADERLESS" }
        errors { reason: "FENCED" code: "OK" }
        errors { reason: "NO_MODULE" }
        require_leader { metadata: "a b" }
      };
      rpc A(M) returns (M) { option (balsa_v1.method).stale = true; }
      rpc A2(M) returns (M) { option (balsa_v1.method).fallback = "A"; }
      rpc B(M) returns (M) { READS option (balsa_v1.method).stale_if = "in_list"; }
      rpc C(M) returns (M) { READS option (balsa_v1.method) = { stale: true stale_if: "is_set" }; }
      rpc D(M) returns (M) { option (balsa_v1.method).wait = "B"; }
      rpc E(M) returns (M) { option (balsa_v1.method) = { wait: "G" undo: "B" }; }
      rpc F(M) returns (M) { option (balsa_v1.method).undo = "A"; }
      rpc G(M) returns (stream M) { READS option (balsa_v1.method).wait = "G"; }
      rpc H(M) returns (N) { option (balsa_v1.method).stale_without_leader = true; }
    }
    message N { string term = 1 [(balsa_v1.field).fill = TERM]; }"#,
    );
    let problems = problems_of_options(&module).into_iter();
    let problems: Vec<_> = problems.map(|it| it.replace(" an option cannot work:", "")).collect();
    let expected = [
        "desk.Desk/A2: its service has no query A with the same request and response",
        "desk.Desk/A: only a query with one request can be stale",
        "desk.Desk/B: desk.M has no plain bool in_list",
        "desk.Desk/C: set only one of `stale`, `stale_if` and `stale_unless`",
        "desk.Desk/D: its service has no query `rpc B(M) returns (stream M)`",
        "desk.Desk/E: its service has no command `rpc B(M)`",
        "desk.Desk/F: `undo` needs `wait`",
        "desk.Desk/G: only a command without streams can wait",
        "desk.Desk/H: only a query can be stale",
        "desk.Desk: \"LEADERLESS\" is not a reason, as NO_LEADER is",
        "desk.Desk: \"OK\" is not the code of an error, as UNAVAILABLE is",
        "desk.Desk: \"a b\" is not a name of metadata",
        "desk.Desk: a call fails with NO_MODULE before its service is known",
        "desk.N.term: only a plain uint64 can be filled in",
    ];
    assert_eq!(problems, expected);
    let server = Server::start(Fake::serving(&[&module])).await;
    assert_eq!(begin(&server, "D", &[], b"").await.await.unwrap().code(), Code::Unimplemented);
    assert!(commands(&server).is_empty());
}
