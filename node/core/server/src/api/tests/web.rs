//! Calls over the web: JSON, the Connect protocol, gRPC-Web, and what browsers may do.

use std::time::{Duration, Instant};

use balsa_engine::command::{Executed, GuestStatus, Outcome, TrapClass};
use balsa_engine::testing::Text;
use balsa_protocol::command::{Policy, Rule, Token};
use balsa_protocol::limits::{JSON_BYTES_MAX, REQUEST_BYTES_MAX, RESULT_BYTES_MAX};
use balsa_replica::service::ServiceError;
use balsa_tls::Mode;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use prost::Message;
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use super::fake::{Fake, GET, LATE, PUT, STREAM, TEST, WAIT, WATCH};
use super::{Server, TIMEOUT, framed, soon};
use crate::config::Source;

pub(super) type Headers<'a> = &'a [(&'static str, &'a str)];

pub(super) const JSON: Headers<'_> = &[("content-type", "application/json")];

/// A response to a web client.
#[derive(Debug)]
pub(super) struct Reply {
    pub(super) code: u16,
    headers: HeaderMap,
    pub(super) body: Bytes,
}

impl Reply {
    pub(super) async fn read(response: Response<Incoming>) -> Self {
        let (head, body) = response.into_parts();
        let body = soon(body.collect()).await.unwrap();
        assert!(body.trailers().is_none());
        Self { code: head.status.as_u16(), headers: head.headers, body: body.to_bytes() }
    }

    pub(super) fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    pub(super) fn text(&self) -> &str {
        std::str::from_utf8(&self.body).unwrap()
    }

    #[track_caller]
    pub(super) fn json(&self) -> Value {
        assert_eq!(self.header("content-type"), "application/json", "{self:?}");
        serde_json::from_slice(&self.body).unwrap()
    }

    /// HTTP's status, and code and reason of an error.
    #[track_caller]
    pub(super) fn failure(&self) -> (u16, String, String) {
        let json = self.json();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        (self.code, text(&json["code"]), text(&json["details"][0]["debug"]["reason"]))
    }

    /// The messages of a stream, with their flags.
    fn messages(&self) -> Vec<(u8, &[u8])> {
        let (mut rest, mut messages) = (&self.body[..], Vec::new());
        while !rest.is_empty() {
            let length = u32::from_be_bytes(rest[1..5].try_into().unwrap()) as usize;
            messages.push((rest[0], &rest[5..5 + length]));
            rest = &rest[5 + length..];
        }
        messages
    }
}

/// Sends a request over HTTP/1.1, by default to the host 127.0.0.1.
pub(super) async fn curl(
    server: &Server,
    method: &str,
    path: &str,
    headers: Headers<'_>,
    body: impl Into<Bytes>,
) -> Reply {
    Reply::read(send(server, method, path, headers, body).await).await
}

/// The same, without reading the response.
pub(super) async fn send(
    server: &Server,
    method: &str,
    path: &str,
    headers: Headers<'_>,
    body: impl Into<Bytes>,
) -> Response<Incoming> {
    send_over(TcpStream::connect(server.addr).await.unwrap(), method, path, headers, body).await
}

pub(super) async fn send_over(
    stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static,
    method: &str,
    path: &str,
    headers: Headers<'_>,
    body: impl Into<Bytes>,
) -> Response<Incoming> {
    let (mut requests, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    let mut request = Request::builder().method(method).uri(path);
    if !headers.iter().any(|(name, _)| *name == "host") {
        request = request.header("host", "127.0.0.1");
    }
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Full::new(body.into())).unwrap();
    soon(requests.send_request(request)).await.unwrap()
}

async fn post(server: &Server, path: &str, headers: Headers<'_>, body: impl Into<Bytes>) -> Reply {
    curl(server, "POST", path, headers, body).await
}

async fn server() -> Server {
    Server::start(Fake::serving(&[&*TEST, &*STREAM])).await
}

pub(super) fn text(text: &str) -> Vec<u8> {
    Text { text: text.to_owned() }.encode_to_vec()
}

pub(super) fn failure(code: u16, name: &str, reason: &str) -> (u16, String, String) {
    (code, name.to_owned(), reason.to_owned())
}

#[tokio::test]
async fn json_calls_a_method_over_http_1_and_2() {
    let server = server().await;
    let headers = [JSON[0], ("idempotency-key", "k-1"), ("connect-timeout-ms", "9000")];
    let put = post(&server, PUT, &headers, r#"{"text": "hi"}"#).await;
    assert_eq!((put.code, put.text()), (200, r#"{"text":"hi"}"#));
    assert_eq!((put.header("balsa-index"), put.header("balsa-node")), ("7", "balsa-0"));
    let command = &server.fake.commands()[0];
    assert_eq!((&command.request[..], command.key.as_deref()), (&text("hi")[..], Some("k-1")));
    let left = command.deadline.unwrap() - Instant::now();
    assert!(left < Duration::from_secs(9) && left > Duration::from_secs(2), "{left:?}");

    let request = Request::post(format!("http://balsa{GET}"))
        .header("content-type", "application/json; charset=utf-8")
        .body(Full::from(r#"{"text": "ü"}"#))
        .unwrap();
    let get = Reply::read(server.client().await.request(request).await.unwrap()).await;
    assert_eq!((get.code, get.json()), (200, json!({"text": "ü"})));
    assert_eq!(&server.fake.queries()[0].request[..], text("ü"));
}

#[tokio::test]
async fn protobuf_messages_have_no_prefix() {
    let server = server().await;
    let proto = [("content-type", "application/proto")];
    for message in [text("hi"), Vec::new()] {
        let put = post(&server, PUT, &proto, message.clone()).await;
        assert_eq!((put.code, &put.body[..]), (200, &message[..]));
        assert_eq!(put.header("content-type"), "application/proto");
    }
}

#[tokio::test]
async fn a_query_can_be_a_get_request_and_a_command_cannot() {
    let server = server().await;
    let base64 = |text: &[u8]| URL_SAFE_NO_PAD.encode(text);
    for (query, expected) in [
        (String::new(), &b"{}"[..]),
        (
            "?connect=v1&encoding=json&message=%7B%22text%22%3A%22a+b%22%7D".into(),
            b"{\"text\":\"a b\"}",
        ),
        (
            format!("?message={}%3D&base64=1&encoding=json", base64(b"{\"text\":\"\xc3\xbc\"}")),
            "{\"text\":\"ü\"}".as_bytes(),
        ),
        (format!("?encoding=proto&base64=1&message={}", base64(&text("hi"))), &text("hi")),
    ] {
        let get = curl(&server, "GET", &format!("{GET}{query}"), &[], "").await;
        assert_eq!((get.code, &get.body[..]), (200, expected), "{query}");
    }
    let put = curl(&server, "GET", &format!("{PUT}?encoding=json&message=%7B%7D"), &[], "").await;
    assert_eq!((put.code, put.text()), (405, "test.v1.Test.Put is a command: use POST\n"));
    assert_eq!(put.header("allow"), "POST");
    assert!(server.fake.commands().is_empty());
    for query in ["?encoding=json&message=%FF", "?base64=1&message=***"] {
        let invalid = curl(&server, "GET", &format!("{GET}{query}"), &[], "").await;
        assert_eq!(invalid.failure(), failure(400, "invalid_argument", "INVALID_MESSAGE"));
    }
}

#[tokio::test]
async fn errors_are_json_with_a_reason_and_the_http_status_of_their_code() {
    let server = server().await;
    let guest = |code| {
        let details = Bytes::from_static(b"\x08\x05\x12\x02no");
        Outcome::Status(GuestStatus { code, message: "not now: 100 %, ü".into(), details })
    };
    for (code, status, name) in [
        (1, 499, "canceled"),
        (2, 500, "unknown"),
        (3, 400, "invalid_argument"),
        (4, 504, "deadline_exceeded"),
        (5, 404, "not_found"),
        (6, 409, "already_exists"),
        (7, 403, "permission_denied"),
        (8, 429, "resource_exhausted"),
        (9, 400, "failed_precondition"),
        (10, 409, "aborted"),
        (11, 400, "out_of_range"),
        (12, 501, "unimplemented"),
        (13, 500, "internal"),
        (14, 503, "unavailable"),
        (15, 500, "data_loss"),
        (16, 401, "unauthenticated"),
    ] {
        server.fake.outcome(guest(code));
        let refused = post(&server, PUT, &[("content-type", "application/proto")], "").await;
        let expected = json!({"code": name, "message": "not now: 100 %, ü"});
        assert_eq!((refused.code, refused.json()), (status, expected));
        let challenge = if status == 401 { r#"Bearer realm="balsa""# } else { "" };
        assert_eq!(refused.header("www-authenticate"), challenge);
        assert_eq!((refused.header("balsa-index"), refused.header("grpc-status")), ("7", ""));
    }
    server.fake.outcome(Outcome::Trap(TrapClass::Unreachable));
    let trap = post(&server, PUT, JSON, "").await;
    assert_eq!(trap.failure(), failure(500, "internal", "TRAP"));
    let detail = &trap.json()["details"][0];
    assert_eq!(detail["type"], "google.rpc.ErrorInfo");
    assert_eq!(detail["debug"]["metadata"], json!({"retry": "never", "trap": "unreachable"}));
    server.fake.answer(Err(ServiceError::Overloaded("commands")));
    let overloaded = post(&server, PUT, JSON, "").await;
    assert_eq!(overloaded.failure(), failure(429, "resource_exhausted", "OVERLOADED"));
    assert_ne!(overloaded.header("grpc-retry-pushback-ms"), "");
}

#[tokio::test]
async fn an_invalid_request_is_explained_and_nothing_runs() {
    let server = server().await;
    for (body, why) in [
        (r#"{"txet": "hi"}"#, "unrecognized field name 'txet'"),
        (r#"{"text": 7}"#, "its fields: text"),
        (r#"{"text": "hi"} x"#, "trailing characters"),
        ("nonsense", "shared.v1.Text in JSON"),
        ("\"", "EOF while parsing"),
    ] {
        let refused = post(&server, PUT, JSON, body).await;
        assert_eq!(refused.failure(), failure(400, "invalid_argument", "INVALID_MESSAGE"));
        assert!(refused.text().contains(why), "{why}: {}", refused.text());
    }
    for (header, status) in [
        (("connect-timeout-ms", "soon"), failure(400, "invalid_argument", "INVALID_METADATA")),
        (
            ("connect-timeout-ms", "12345678901"),
            failure(400, "invalid_argument", "INVALID_METADATA"),
        ),
        (("idempotency-key", "two words"), failure(400, "invalid_argument", "KEY_INVALID")),
        (("content-encoding", "br"), failure(501, "unimplemented", "")),
    ] {
        assert_eq!(post(&server, PUT, &[JSON[0], header], "").await.failure(), status);
    }
    let large = format!(r#"{{"text": "{}"}}"#, "t".repeat(REQUEST_BYTES_MAX));
    let large = post(&server, PUT, JSON, large).await;
    assert_eq!(large.failure(), failure(429, "resource_exhausted", "REQUEST_TOO_LARGE"));
    assert!(server.fake.commands().is_empty());
}

#[tokio::test]
async fn an_unknown_method_is_looked_up_and_then_not_found() {
    let server = server().await;
    let unknown = post(&server, "/late.v1.Test/Put", JSON, "").await;
    assert_eq!(unknown.failure(), failure(404, "unimplemented", "UNKNOWN_METHOD"));
    server.fake.refresh_brings(Ok(&[&LATE]));
    assert_eq!(post(&server, "/late.v1.Test/Put", JSON, "{}").await.code, 200);
    let operator = post(&server, "/balsa.admin.v1.Operator/ModuleDrop", JSON, "{}").await;
    assert_eq!(operator.failure(), failure(404, "unimplemented", "UNKNOWN_METHOD"));
}

#[tokio::test]
async fn a_request_that_is_not_a_call_gets_help() {
    let server = server().await;
    for (method, path, content_type, code) in [
        ("PUT", GET, "application/json", 405),
        ("HEAD", GET, "", 405),
        ("GET", "/test.v1.Test/Get?encoding=xml", "", 415),
        ("POST", GET, "", 415),
        ("POST", GET, "application/grpc", 415),
        ("POST", GET, "text/plain", 415),
        ("POST", GET, "application/x-www-form-urlencoded", 415),
        ("POST", GET, "multipart/form-data; boundary=x", 415),
    ] {
        let help = curl(&server, method, path, &[("content-type", content_type)], "{}").await;
        assert_eq!(help.code, code, "{method} {path} {content_type}");
        assert_eq!(help.header("content-type"), "text/plain; charset=utf-8");
        assert!(method == "HEAD" || help.text().contains("\n  curl -H 'content-type: "));
    }
    assert!(server.fake.queries().is_empty());
    let stream = post(&server, WATCH, &[("content-type", "application/proto")], "").await;
    assert!(stream.code == 415 && stream.text().contains("returns a stream"), "{stream:?}");
    let single = post(&server, GET, &[("content-type", "application/connect+json")], "").await;
    assert!(single.code == 415 && single.text().contains("returns one message"), "{single:?}");
}

#[tokio::test]
async fn the_console_is_at_the_root_for_browsers_that_use_a_name_of_the_node() {
    let server = server().await;
    let page = curl(&server, "GET", "/", &[], "").await;
    assert_eq!((page.code, page.header("content-type")), (200, "text/html; charset=utf-8"));
    assert!(page.header("content-security-policy").starts_with("default-src 'none'"));
    let known = [("if-none-match", page.header("etag"))];
    assert_eq!(curl(&server, "GET", "/", &known, "").await.code, 304);
    assert_eq!(curl(&server, "GET", "/", &[("host", "evil.example")], "").await.code, 403);
}

/// Calls `Watch`, which sends `one` and `two` and then ends.
async fn watch(server: &Server, content_type: &str, body: Vec<u8>, end: Outcome) -> Reply {
    let headers = [("content-type", content_type)];
    let (reply, ()) = tokio::join!(post(server, WATCH, &headers, body), async {
        let sender = server.fake.next_stream().await;
        for message in ["one", "two"] {
            sender.send(text(message).into(), Instant::now() + TIMEOUT).unwrap();
        }
        let trap_detail = Some("at lib.rs:1".into());
        sender.end(Ok(Executed { trap_detail, ..Executed::new(7, end) }));
    });
    assert_eq!((reply.code, reply.header("content-type")), (200, content_type));
    assert_eq!((reply.header("balsa-index"), reply.header("x-accel-buffering")), ("7", "no"));
    assert_eq!(&server.fake.queries().pop().unwrap().request[..], text("hi"));
    reply
}

#[tokio::test]
async fn connect_has_streams_in_json_and_protobuf() {
    let server = server().await;
    let well = || Outcome::Ok(Bytes::new());
    let json = framed(br#"{"text": "hi"}"#).to_vec();
    let reply = watch(&server, "application/connect+json", json.clone(), well()).await;
    let expected = [(0, &br#"{"text":"one"}"#[..]), (0, br#"{"text":"two"}"#), (2, b"{}")];
    assert_eq!(reply.messages(), expected);

    let proto = framed(&text("hi")).to_vec();
    let reply = watch(&server, "application/connect+proto", proto, well()).await;
    assert_eq!(reply.messages(), [(0, &text("one")[..]), (0, &text("two")), (2, b"{}")]);

    let trap = Outcome::Trap(TrapClass::Unreachable);
    let reply = watch(&server, "application/connect+json", json, trap).await;
    let (flag, end) = reply.messages()[2];
    let end: Value = serde_json::from_slice(end).unwrap();
    assert_eq!((flag, &end["error"]["code"]), (2, &"internal".into()));
    assert_eq!(end["error"]["details"][0]["debug"]["reason"], "TRAP");
    assert_eq!(end["metadata"]["balsa-index"], json!(["7"]));
}

#[tokio::test]
async fn a_stream_that_does_not_begin_has_only_an_end() {
    let server = server().await;
    server.fake.answer(Err(ServiceError::NoLeader));
    let connect = [("content-type", "application/connect+json")];
    let reply = post(&server, WATCH, &connect, framed(b"{}")).await;
    let end: Value = serde_json::from_slice(reply.messages()[0].1).unwrap();
    assert_eq!((reply.code, reply.messages()[0].0), (200, 2));
    assert_eq!(end["error"]["code"], "unavailable");

    server.fake.answer(Err(ServiceError::NoLeader));
    let grpc_web = [("content-type", "application/grpc-web+proto")];
    let reply = post(&server, WATCH, &grpc_web, framed(b"")).await;
    assert_eq!((reply.code, reply.header("grpc-status"), reply.body.len()), (200, "14", 0));
    assert_eq!(reply.header("content-type"), grpc_web[0].1);
}

#[tokio::test]
async fn a_query_with_a_stream_of_responses_takes_one_request() {
    let server = server().await;
    let twice = [framed(b""), framed(b"")].concat();
    for content_type in ["application/connect+json", "application/connect+proto"] {
        for body in [Vec::new(), twice.clone()] {
            let reply = post(&server, WATCH, &[("content-type", content_type)], body).await;
            let end: Value = serde_json::from_slice(reply.messages()[0].1).unwrap();
            assert_eq!((reply.code, &end["error"]["code"]), (200, &"unimplemented".into()));
        }
    }
    assert!(server.fake.queries().is_empty());
}

#[tokio::test]
async fn grpc_web_has_its_trailers_in_the_body() {
    let server = server().await;
    let message = framed(&text("hi"));
    for content_type in ["application/grpc-web", "application/grpc-web+proto"] {
        let put = post(&server, PUT, &[("content-type", content_type)], message.clone()).await;
        assert_eq!((put.code, put.header("content-type")), (200, content_type));
        assert_eq!(put.messages(), [(0, &text("hi")[..]), (128, b"grpc-status: 0\r\n")]);
    }
    let json = [("content-type", "application/grpc-web+json")];
    let put = post(&server, PUT, &json, framed(br#"{"text":"hi"}"#)).await;
    assert_eq!(put.messages()[0], (0, &br#"{"text":"hi"}"#[..]));

    let fails = Outcome::Status(GuestStatus { code: 5, ..GuestStatus::default() });
    let watched = watch(&server, "application/grpc-web+proto", message.to_vec(), fails).await;
    let (flag, trailers) = watched.messages()[2];
    let trailers = std::str::from_utf8(trailers).unwrap();
    assert!(flag == 128 && trailers.contains("grpc-status: 5\r\n"), "{trailers}");
}

#[tokio::test]
async fn grpc_web_text_is_base64() {
    let server = server().await;
    let (kind, body) = ("application/grpc-web-text", STANDARD.encode(framed(&text("hi"))));
    let reply = watch(&server, kind, body.into_bytes(), Outcome::Ok(Bytes::new())).await;
    // Each part can have padding at its end.
    let parts = reply.text().as_bytes().chunks(4).map(|digits| STANDARD.decode(digits).unwrap());
    let body = parts.collect::<Vec<_>>().concat();
    let reply = Reply { body: body.into(), ..reply };
    assert_eq!(reply.messages().len(), 3);
    assert_eq!(reply.messages()[2], (128, &b"grpc-status: 0\r\n"[..]));
}

#[tokio::test]
async fn the_node_s_own_services_speak_json_too() {
    let server = server().await;
    let status = curl(&server, "GET", "/balsa.admin.v1.Admin/Status", &[], "").await;
    assert_eq!(status.json(), json!({"answeredBy": "balsa-0", "tasks": [{"detail": "a key"}]}));
    let session = curl(&server, "GET", "/balsa.admin.v1.Admin/ConsoleSession", &[], "").await;
    assert_eq!(session.code, 405, "it changes something");
    let health = r#"{"service": "test.v1.Test"}"#;
    let health = post(&server, "/grpc.health.v1.Health/Check", JSON, health).await;
    assert_eq!(health.json(), json!({"status": "SERVING"}));
    let unknown = r#"{"service": "no.Such"}"#;
    let unknown = post(&server, "/grpc.health.v1.Health/Check", JSON, unknown).await;
    assert_eq!(unknown.failure(), failure(404, "not_found", ""));
    let question = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let question = post(&server, question, &[("content-type", "application/connect+json")], "");
    assert_eq!(question.await.code, 415);
}

#[tokio::test]
async fn large_messages_are_converted_while_others_are_served() {
    let server = server().await;
    let large = "t".repeat(REQUEST_BYTES_MAX - 100);
    let put = post(&server, PUT, JSON, json!({"text": large}).to_string()).await;
    assert_eq!(put.json()["text"], large);
    // As JSON, each character takes six.
    let control = "\u{1}".repeat(RESULT_BYTES_MAX - 100);
    assert!(6 * control.len() > JSON_BYTES_MAX);
    server.fake.outcome(Outcome::Ok(text(&control).into()));
    let too_large = post(&server, PUT, JSON, "{}").await;
    assert_eq!(too_large.failure(), failure(429, "resource_exhausted", "RESULT_TOO_LARGE"));
    assert_eq!(too_large.header("balsa-index"), "7");
    server.fake.outcome(Outcome::Ok(Bytes::from_static(b"\x0a\xff")));
    let invalid = post(&server, PUT, JSON, "{}").await;
    assert_eq!(invalid.failure(), failure(500, "internal", ""));
}

#[tokio::test]
async fn a_request_is_read_only_for_a_caller_that_is_allowed() {
    let fake = Fake::serving(&[&TEST]);
    let hash = blake3::hash(b"secret").as_bytes().to_vec().into();
    let call = vec!["test.v1.Test/Put".to_owned()];
    let rule = Rule { who: vec!["token:ci".into()], call, ..Rule::default() };
    fake.set_policy(Policy {
        tokens: vec![Token { name: "ci".into(), hash }],
        rules: vec![rule],
        ..Policy::default()
    });
    let server = Server::start(fake).await;
    let allowed = [JSON[0], ("authorization", "Bearer secret")];
    assert_eq!(post(&server, PUT, &allowed, "{}").await.code, 200);
    assert_eq!(server.fake.commands()[0].caller, "token:ci");
    for (path, headers, status) in [
        (PUT, JSON, failure(403, "permission_denied", "NOT_ALLOWED")),
        (GET, &allowed[..], failure(403, "permission_denied", "NOT_ALLOWED")),
        (
            PUT,
            &[JSON[0], ("authorization", "Bearer wrong")],
            failure(401, "unauthenticated", "UNAUTHENTICATED"),
        ),
    ] {
        assert_eq!(post(&server, path, headers, "nonsense").await.failure(), status);
    }
}

#[tokio::test]
async fn plaintext_gets_an_explanation_in_json_if_tls_is_required() {
    let dir = tempfile::tempdir().unwrap();
    let authority = balsa_tls::create::Authority::open_or_create(dir.path(), "test").unwrap();
    authority.issue_node(dir.path(), "shop", &["127.0.0.1".into()]).unwrap();
    let certificates = balsa_tls::Certificates::load(dir.path(), "shop").unwrap();
    let server = Server::with(Fake::serving(&[&TEST]), |options| {
        options.access.tls.set(certificates.into(), Mode::Required);
    })
    .await;
    for path in [PUT, "/balsa.admin.v1.Admin/Status", "/no.Such/Method"] {
        let refused = post(&server, path, JSON, "{}").await;
        assert_eq!(refused.failure(), failure(401, "unauthenticated", "TLS_REQUIRED"), "{path}");
    }
    let refused = curl(&server, "GET", "/", &[], "").await;
    assert_eq!(refused.failure(), failure(401, "unauthenticated", "TLS_REQUIRED"));
}

#[tokio::test]
async fn a_client_that_hangs_up_ends_its_query_and_not_its_command() {
    let server = server().await;
    for (at, path) in (1..).zip([PUT, GET]) {
        let stream = TcpStream::connect(server.addr).await.unwrap();
        let (mut requests, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
        let connection = tokio::spawn(connection);
        let request = Request::post(path)
            .header("host", "balsa")
            .header("content-type", "application/proto")
            .body(Full::new(Bytes::from_static(WAIT)))
            .unwrap();
        let call = tokio::spawn(async move { requests.send_request(request).await.map(drop) });
        server.fake.until_waiting(at).await;
        connection.abort();
        call.abort();
        let kind = if path == PUT { "commands" } else { "queries" };
        let method = path.trim_start_matches('/');
        let labels = format!(r#"module="test",method="{method}",code="CANCELLED""#);
        server.until_counted(&format!("balsa_{kind}_total{{{labels}}} 1")).await;
    }
    server.fake.open();
    server.fake.until_finished(1).await;
}

/// A server with these lines in `balsa.toml`.
async fn configured(toml: &str) -> Server {
    let config = Source::default().parse(toml).unwrap();
    let with_config = |options: &mut super::Options| options.access.origins.set(&config);
    Server::with(Fake::serving(&[&TEST]), with_config).await
}

const APP: &str = "https://app.example.com";

#[tokio::test]
async fn pages_call_only_their_own_host_unless_they_are_allowed() {
    let server = configured(&format!("[web]\norigins = [\"{APP}\"]")).await;
    for (host, origin, code) in [
        ("127.0.0.1:6000", "http://127.0.0.1:6000", 200),
        ("localhost:6000", "http://localhost:6000", 200),
        ("127.0.0.1:6000", APP, 200),
        ("127.0.0.1:6000", "HTTPS://APP.example.com", 200),
        ("127.0.0.1:6000", "http://127.0.0.1:8080", 403),
        ("127.0.0.1:6000", "http://app.example.com", 403),
        ("127.0.0.1:6000", "https://evil.example", 403),
        ("127.0.0.1:6000", "null", 403),
        // Its name resolves to the node now.
        ("evil.example:6000", "http://evil.example:6000", 403),
    ] {
        let headers = [JSON[0], ("host", host), ("origin", origin)];
        let reply = post(&server, PUT, &headers, "{}").await;
        assert_eq!(reply.code, code, "{host} {origin}");
        let is_foreign = code == 200 && !origin.ends_with(host);
        let allowed = if is_foreign { origin } else { "" };
        assert_eq!(reply.header("access-control-allow-origin"), allowed);
        assert!(code == 200 || reply.text().contains("` of [web]"), "{reply:?}");
    }
    assert_eq!(server.fake.commands().len(), 4);
}

#[tokio::test]
async fn a_page_without_an_origin_can_only_link_to_a_node() {
    let server = server().await;
    for (site, dest, code) in [
        ("cross-site", "image", 403),
        ("same-site", "iframe", 403),
        ("cross-site", "document", 200),
        ("same-origin", "script", 200),
        ("none", "document", 200),
    ] {
        let headers = [("sec-fetch-site", site), ("sec-fetch-dest", dest)];
        assert_eq!(curl(&server, "GET", GET, &headers, "").await.code, code, "{site} {dest}");
    }
}

#[tokio::test]
async fn browsers_may_only_use_host_names_that_an_attacker_cannot_register() {
    let node = "[node]\nadvertise_client_addr = \"Balsa.example.org.:6000\"";
    let server = configured(&format!("{node}\n[web]\norigins = [\"{APP}:444\"]")).await;
    for (host, code) in [
        ("127.0.0.1", 200),
        ("10.1.2.3:6000", 200),
        ("[2001:db8::1]:6000", 200),
        ("balsa:6000", 200),
        ("a.localhost", 200),
        ("balsa-0.local.:6000", 200),
        ("balsa.default.svc.cluster.local", 200),
        ("vm.internal", 200),
        ("balsa.example.org:7000", 200),
        ("app.example.com", 200),
        ("evil.example", 403),
        ("local.example", 403),
        ("127.0.0.1.evil.example", 403),
        ("app.example.com.evil.example", 403),
        ("", 403),
    ] {
        let get = curl(&server, "GET", GET, &[("host", host)], "").await;
        assert_eq!(get.code, code, "{host}");
        // Other programs may use any name.
        assert_eq!(post(&server, GET, &[JSON[0], ("host", host)], "").await.code, 200);
    }
}

#[tokio::test]
async fn a_browser_is_told_what_an_allowed_page_may_send() {
    let server = configured(&format!("[web]\norigins = [\"{APP}\"]")).await;
    let asks = |origin| {
        [
            ("origin", origin),
            ("access-control-request-method", "POST"),
            ("access-control-request-headers", "authorization,content-type"),
        ]
    };
    let allowed = curl(&server, "OPTIONS", PUT, &asks(APP), "").await;
    assert_eq!((allowed.code, allowed.header("access-control-allow-origin")), (204, APP));
    assert_eq!(allowed.header("access-control-allow-methods"), "POST");
    assert_eq!(allowed.header("access-control-allow-headers"), "authorization,content-type");
    assert_eq!(curl(&server, "OPTIONS", PUT, &asks("https://evil.example"), "").await.code, 403);
    assert_eq!(curl(&server, "OPTIONS", PUT, &[], "").await.code, 405);
    assert!(server.fake.commands().is_empty());
}

#[tokio::test]
async fn responses_over_http_2_have_a_date() {
    let server = Server::start(Fake::serving(&[&TEST])).await;
    let request = Request::get("http://127.0.0.1/openapi.json").body(Default::default()).unwrap();
    let reply = Reply::read(server.client().await.request(request).await.unwrap()).await;
    assert!(httpdate::parse_http_date(reply.header("date")).is_ok(), "{reply:?}");
}
