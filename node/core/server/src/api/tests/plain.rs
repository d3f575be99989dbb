//! What programs expect of HTTP: gzip, streams as text, host names, and lasting connections.

use std::io::Write;
use std::time::Instant;

use balsa_engine::command::{Executed, Outcome};
use balsa_protocol::command::{Policy, Token};
use balsa_protocol::limits::{REQUEST_BYTES_MAX, REQUEST_TEXT_BYTES_MAX, VALUE_BYTES_MAX};
use balsa_replica::service::ServiceError;
use balsa_replica::stream::Sender;
use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::fake::{Fake, GET, PUT, STREAM, TEST, WATCH};
use super::rules::SHOP;
use super::web::{JSON, curl, failure, send, text};
use super::{Server, TIMEOUT, framed, soon};
use crate::config::Source;

const GZIP: (&str, &str) = ("content-encoding", "gzip");

async fn server() -> Server {
    Server::start(Fake::serving(&[&TEST, &STREAM, &SHOP])).await
}

fn gzip(data: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(data).unwrap();
    encoder.finish().unwrap()
}

fn compressed_frame(message: &[u8]) -> Vec<u8> {
    [&[1], &framed(&gzip(message))[1..]].concat()
}

/// Ends a stream without an error.
pub(super) fn succeed(sender: &Sender) {
    let outcome = Outcome::Ok(Bytes::new());
    sender.end(Ok(Executed::new(7, outcome)));
}

/// Reads a response until it has `text`, and returns it without fillers.
pub(super) async fn until_it_has(body: &mut Incoming, text: &str) -> String {
    let mut read = String::new();
    while !read.contains(text) {
        let frame = soon(body.frame()).await.unwrap_or_else(|| panic!("it ends with {read:?}"));
        read += std::str::from_utf8(&frame.unwrap().into_data().unwrap()).unwrap();
    }
    read.replace("\n ", "\n").trim_start_matches([' ', ':', '\n']).replace("\n:\n\n", "\n")
}

#[tokio::test]
async fn a_request_can_be_compressed() {
    let server = server().await;
    let (json, proto) = (br#"{"text":"hi"}"#, text("hi"));
    let in_frame = ("grpc-encoding", "gzip");
    for (content_type, encoding, body) in [
        ("application/json", GZIP, gzip(json)),
        ("application/proto", GZIP, gzip(&proto)),
        ("application/grpc-web", GZIP, gzip(&framed(&proto))),
        ("application/grpc-web", in_frame, compressed_frame(&proto)),
        ("application/grpc-web", in_frame, framed(&proto).to_vec()),
        ("application/grpc-web+json", in_frame, compressed_frame(json)),
        ("application/grpc-web-text", in_frame, STANDARD.encode(compressed_frame(&proto)).into()),
    ] {
        let before = server.fake.commands().len();
        let reply =
            curl(&server, "POST", PUT, &[("content-type", content_type), encoding], body).await;
        let commands = server.fake.commands();
        assert_eq!(commands.get(before).map(|it| &it.request[..]), Some(&proto[..]), "{reply:?}");
    }
    assert_eq!(curl(&server, "POST", PUT, &[JSON[0], GZIP], "").await.text(), "{}");
    let rest = curl(&server, "PATCH", "/v1/files/a", &[GZIP], gzip(br#"{"count":2}"#)).await;
    assert_eq!(rest.json(), json!({"firstItem": {"id": "a", "count": 2}}));
    let message = URL_SAFE_NO_PAD.encode(gzip(json));
    let get = format!("{GET}?base64=1&compression=gzip&message={message}");
    assert_eq!(curl(&server, "GET", &get, &[], "").await.json(), json!({"text": "hi"}));

    for (content_type, message) in
        [("application/connect+json", &json[..]), ("application/connect+proto", &proto)]
    {
        let headers = [("content-type", content_type), ("connect-content-encoding", "gzip")];
        let watch = curl(&server, "POST", WATCH, &headers, compressed_frame(message));
        tokio::join!(watch, async { succeed(&*server.fake.next_stream().await) });
        assert_eq!(server.fake.queries().pop().unwrap().request, proto);
    }
}

#[tokio::test]
async fn limits_apply_to_the_inflated_and_to_the_converted_message() {
    let server = server().await;
    let too_large = failure(429, "resource_exhausted", "REQUEST_TOO_LARGE");
    let long = json!({"text": "t".repeat(REQUEST_BYTES_MAX)}).to_string();
    for (content_type, body, expected) in [
        ("application/proto", gzip(&vec![0; REQUEST_BYTES_MAX + 1]), &too_large),
        ("application/json", gzip(&vec![b' '; REQUEST_TEXT_BYTES_MAX + 1]), &too_large),
        ("application/json", gzip(long.as_bytes()), &too_large),
        ("application/json", b"{}".into(), &failure(400, "invalid_argument", "INVALID_MESSAGE")),
    ] {
        let refused =
            curl(&server, "POST", PUT, &[("content-type", content_type), GZIP], body).await;
        assert_eq!(&refused.failure(), expected);
    }
    let other = curl(&server, "POST", PUT, &[JSON[0], ("content-encoding", "br")], "").await;
    assert_eq!((other.code, other.header("accept-encoding")), (501, "gzip"));
    assert!(server.fake.commands().is_empty());
}

#[tokio::test]
async fn the_largest_value_can_be_sent_as_json() {
    let server = server().await;
    let code = json!({"code": STANDARD.encode(vec![7; VALUE_BYTES_MAX])});
    let put = curl(&server, "POST", "/google.api.Shop/Put", JSON, code.to_string()).await;
    assert!(put.json() == code);
    let escaped = format!(r#"{{"id": "{}"}}"#, "\\u00fc".repeat(VALUE_BYTES_MAX / 2));
    assert_eq!(curl(&server, "PATCH", "/v1/files/a", JSON, escaped).await.code, 200);
}

#[tokio::test]
async fn a_stream_can_be_json_lines_or_events() {
    let server = server().await;
    let (get, events) = (format!("{WATCH}?text=hi"), [("accept", "text/event-stream")]);
    let lines = ["application/x-ndjson", "{\"result\":{\"text\":\"a\\nb\"}}\n", ""];
    let event = ["text/event-stream", "data: {\"text\":\"a\\nb\"}\n\n", "event: end\ndata: "];
    for (verb, path, headers, body, [content_type, first, end]) in [
        ("POST", WATCH, JSON, r#"{"text":"hi"}"#, lines),
        ("GET", &get, &[], "", lines),
        ("GET", &get, &events, "", event),
    ] {
        let (response, sender) = tokio::join!(send(&server, verb, path, headers, body), async {
            let sender = server.fake.next_stream().await;
            sender.send(text("a\nb").into(), Instant::now() + TIMEOUT).unwrap();
            sender
        });
        assert_eq!(server.fake.queries().pop().unwrap().request, text("hi"));
        assert_eq!(response.headers()["content-type"], content_type);
        assert_eq!(response.headers()["x-accel-buffering"], "no");
        let mut body = response.into_body();
        assert_eq!(until_it_has(&mut body, first).await, first);
        sender.end(Err(ServiceError::ShuttingDown));
        let last = until_it_has(&mut body, "}\n").await;
        let last: Value = serde_json::from_str(last.strip_prefix(end).unwrap()).unwrap();
        assert_eq!(last["error"]["code"], "unavailable");
    }
    server.fake.answer(Err(ServiceError::NoLeader));
    let early = curl(&server, "GET", WATCH, &events, "").await;
    assert_eq!(early.failure(), failure(503, "unavailable", "NO_LEADER"));
}

#[tokio::test]
async fn json_lines_have_marks_if_the_client_asks() {
    let server = server().await;
    let (marked, plain) = ("application/x-ndjson;mark=caught-up", "application/x-ndjson");
    for (accepted, content_type) in
        [("application/x-ndjson; mark=\"caught-up\"", marked), (plain, plain)]
    {
        let headers = [("accept", accepted)];
        let (response, sender) = tokio::join!(send(&server, "GET", WATCH, &headers, ""), async {
            let sender = server.fake.next_stream().await;
            sender.pause();
            sender
        });
        let wants_marks = server.fake.queries().pop().unwrap().wants_marks;
        assert_eq!(response.headers()["content-type"], content_type);
        assert_eq!(wants_marks, content_type == marked);
        assert_eq!(response.headers().contains_key("balsa-activation"), wants_marks);
        if wants_marks {
            sender.resume(&[text("a").into()], Box::new(()));
            sender.mark();
            let lines = until_it_has(&mut response.into_body(), "true}\n").await;
            assert_eq!(lines, "{\"result\":{\"text\":\"a\"}}\n{\"caughtUp\":true}\n");
        }
    }
}

#[tokio::test]
async fn other_host_names_need_a_setting_or_a_valid_token() {
    let config = Source::default().parse("[web]\nhosts = [\"Balsa.example.com\"]").unwrap();
    let with_config = |options: &mut super::Options| options.access.origins.set(&config);
    let server = Server::with(Fake::serving(&[&TEST]), with_config).await;
    let get = async |host: &str, header: (&'static str, &str)| {
        curl(&server, "GET", "/openapi.json", &[("host", host), header], "").await.code
    };
    let (plain, token) = (("accept", "*/*"), ("authorization", "Bearer secret"));
    assert_eq!(get("balsa.shop.svc:6000", plain).await, 200);
    assert_eq!(get("balsa.example.com:443", plain).await, 200);
    assert_eq!(get("balsa.svc.example", plain).await, 403);
    assert_eq!(get("127.0.0.1", ("origin", "https://balsa.example.com")).await, 403, "no CORS");
    assert_eq!(get("other.example", token).await, 403, "a page can send any header");

    let hash = blake3::hash(b"secret").as_bytes().to_vec().into();
    server
        .fake
        .set_policy(Policy { tokens: vec![Token { name: "ci".into(), hash }], ..<_>::default() });
    assert_eq!(get("other.example", token).await, 200);
    assert_eq!(get("other.example", ("authorization", "Bearer wrong")).await, 401);
    assert_eq!(get("other.example", plain).await, 403);

    let wrong = Source::default().parse("[web]\nhosts = [\"https://a.example\"]").unwrap_err();
    assert!(wrong.to_string().contains("a host name without a scheme"), "{wrong}");
}

#[tokio::test]
async fn any_host_name_can_be_used_with_tls() {
    if balsa_skip::lacks("curl --version") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let authority = balsa_tls::create::Authority::open_or_create(dir.path(), "test").unwrap();
    authority.issue_node(dir.path(), "shop", &["127.0.0.1".into()]).unwrap();
    let certificates = balsa_tls::Certificates::load(dir.path(), "shop").unwrap();
    let server = Server::with(Fake::serving(&[&TEST]), |options| {
        options.access.tls.set(certificates.into(), balsa_tls::Mode::Optional);
        options.port.tls = options.access.tls.clone();
    })
    .await;
    for (scheme, code) in [("https", "200"), ("http", "403")] {
        let mut curl = tokio::process::Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "-o", "/dev/null", "-w", "%{http_code}", "--cacert"]);
        curl.arg(dir.path().join("ca.crt")).args(["-H", "host: balsa.example.com"]);
        let ran =
            soon(curl.arg(format!("{scheme}://{}{GET}", server.addr)).output()).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&ran.stdout), code, "{ran:?}");
    }
}

/// The head of the next response, whose body is skipped.
async fn next_head(stream: &mut TcpStream) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        head.push(soon(stream.read_u8()).await.unwrap().into());
    }
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    soon(stream.read_exact(&mut vec![0; length.parse().unwrap()])).await.unwrap();
    head
}

#[tokio::test]
async fn after_an_early_error_a_connection_is_usable_or_says_that_it_closes() {
    let server = server().await;
    server.fake.set_policy(Policy { tokens: vec![Token::default()], ..<_>::default() });
    for (path, header, code) in [
        (PUT, "authorization: Bearer wrong", 401),
        (PUT, "origin: https://other.example", 403),
        ("/test.v1.Test/Nothing", "accept: */*", 404),
        ("/test.v1.Test/Nothing", "expect: 100-continue", 404),
    ] {
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: balsa\r\ncontent-type: application/json\r\n\
             {header}\r\ncontent-length: 2\r\n\r\n"
        );
        let mut stream = TcpStream::connect(server.addr).await.unwrap();
        // With its body, and then without.
        for (body, closes) in [("{}", false), ("", true)] {
            if header.starts_with("expect") && !closes {
                continue;
            }
            stream.write_all(format!("{request}{body}").as_bytes()).await.unwrap();
            let head = next_head(&mut stream).await;
            assert!(head.starts_with(&format!("HTTP/1.1 {code}")), "{head}");
            let challenge = r#"www-authenticate: Bearer realm="balsa", error="invalid_token""#;
            assert_eq!(head.contains(challenge), code == 401, "{head}");
            assert_eq!(head.contains("connection: close"), closes, "{head}");
        }
    }
    for content_type in ["application/json", "application/grpc-web"] {
        let read = curl(&server, "POST", PUT, &[("content-type", content_type)], framed(b"")).await;
        assert_eq!(read.header("connection"), "", "its body was read");
    }
}

#[tokio::test]
async fn a_refusal_ends_the_connection_only_if_the_node_is_not_ready() {
    let server = server().await;
    for (is_ready, connection) in [(true, ""), (false, "close")] {
        server.fake.set_ready(is_ready);
        server.fake.answer(Err(ServiceError::NoLeader));
        let refused = curl(&server, "POST", PUT, JSON, "{}").await;
        assert_eq!((refused.code, refused.header("connection")), (503, connection));
    }
}
