//! The client against servers on loopback.

mod answers;

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};

use balsa_engine::testing::courier;
use balsa_protocol::limits::ANSWER_BYTES_MAX;
use balsa_tls::create::Authority;
use balsa_tls::{Certificates, Identity, Mode, TargetTls};
use futures::{StreamExt, stream};
use http::{HeaderMap, Request, Response};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use hyper_util::server::conn::auto;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tonic::body::Body;

use super::*;
use crate::tests::until;

const TOKEN: &str = "s3cr/t+token=";

/// Has `serve` take each connection. Returns the URL, and counts the connections.
async fn listen<F>(serve: impl Fn(TcpStream) -> F + Send + 'static) -> (String, Arc<AtomicUsize>)
where
    F: Future<Output: Send> + Send + 'static,
{
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let count = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            counted.fetch_add(1, Ordering::Relaxed);
            tokio::spawn(serve(stream));
        }
    });
    (url, count)
}

/// A server of HTTP/1.1 and HTTP/2. A request's extension tells whether it came with a certificate.
pub(crate) async fn serve<F: Future<Output = Response<Body>> + Send + 'static>(
    tls: Identity,
    answer: impl Fn(Request<Bytes>) -> F + Clone + Send + Sync + 'static,
) -> (String, Arc<AtomicUsize>) {
    listen(move |stream| {
        let (tls, answer) = (tls.clone(), answer.clone());
        async move {
            let Ok((stream, certificate)) = tls.accept(stream).await else { return };
            let has_certificate = certificate.is_some();
            let service = service_fn(move |request: Request<Incoming>| {
                let ((mut head, body), answer) = (request.into_parts(), answer.clone());
                head.extensions.insert(has_certificate);
                async move {
                    let body = body.collect().await?.to_bytes();
                    Ok::<_, hyper::Error>(answer(Request::from_parts(head, body)).await)
                }
            });
            let server = auto::Builder::new(TokioExecutor::new());
            let _ = server.serve_connection(TokioIo::new(stream), service).await;
        }
    })
    .await
}

/// Answers with `first`, and then with `again` for ever. Without that, it hangs.
async fn raw(first: &str, again: &str) -> String {
    let texts = [first, again].map(|text| text.replace('\n', "\r\n"));
    let serve = move |mut stream: TcpStream| {
        let [first, again] = texts.clone();
        async move {
            stream.read_u8().await?;
            stream.write_all(first.as_bytes()).await?;
            while !again.is_empty() {
                stream.write_all(again.repeat(100).as_bytes()).await?;
            }
            stream.read_to_end(&mut Vec::new()).await
        }
    };
    listen(serve).await.0
}

async fn echo(request: Request<Bytes>) -> Response<Body> {
    let (head, body) = request.into_parts();
    let headers = head.headers.iter().filter(|(name, _)| *name != "host");
    let mut headers: Vec<_> =
        headers.map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
    headers.sort();
    let line = format!("{} {} {:?}", head.method, head.uri.path_and_query().unwrap(), head.version);
    let has_certificate = head.extensions.get::<bool>().unwrap();
    Response::new(Body::new(format!("{line}\n{}\n{body:?} {has_certificate}", headers.join("\n"))))
}

fn headers(pairs: &[(&str, &str)]) -> HeaderMap {
    pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
}

fn client_with(url: &str, timeout_ms: u64, tls: Option<TargetTls>) -> Client {
    let own = headers(&[("authorization", &format!("Bearer {TOKEN}")), ("x-version", "2")]);
    let target = pb::Target { timeout_ms, retry_on: vec![10, 429], ..courier::target("t") };
    Client::new(target, Endpoint::new(url.parse().unwrap(), true, own, tls).into())
}

fn client(url: &str) -> Client {
    client_with(url, 60_000, None)
}

fn effect(method: &str, path: &str) -> pb::Effect {
    let (key, handler) = ("k".into(), "h".into());
    pb::Effect { method: method.into(), path: path.into(), key, handler, ..pb::Effect::default() }
}

async fn send(client: &Client, effect: &pb::Effect) -> String {
    match client.send(effect, "").await {
        Sent::Answered(it, _) => format!("{} {}", it.status, String::from_utf8_lossy(&it.body)),
        Sent::Unknown(why) => format!("unknown: {why}"),
        Sent::Failed(it) => format!("again in {}: {}", it.retry_after.as_secs(), it.why),
    }
}

async fn post(client: &Client) -> String {
    send(client, &effect("POST", "")).await
}

#[tokio::test]
async fn the_nodes_headers_replace_the_modules_and_requests_share_a_connection() {
    let (url, connections) = serve(Identity::default(), echo).await;
    let header = |name: &str| pb::Header { name: name.into(), value: "module".into() };
    let headers = ["x-version", "x-own", "idempotency-key"].map(header).into();
    let (client, put) =
        (client(&url), pb::Effect { headers, body: "hi".into(), ..effect("PUT", "/a") });
    assert_eq!(
        send(&client, &put).await,
        "200 PUT /a HTTP/1.1\naccept-encoding: identity\nauthorization: ********************\n\
         content-length: 2\nidempotency-key: k\nuser-agent: balsa\nx-own: module\nx-version: 2\n\
         b\"hi\" false"
    );
    for _ in 0..10 {
        assert!(post(&client).await.contains("content-length: 0"));
    }
    assert!(connections.load(Ordering::Relaxed) <= 2);
}

#[tokio::test]
async fn a_path_is_appended_and_the_urls_own_query_stays() {
    let (url, _) = serve(Identity::default(), echo).await;
    for (base, path, expected) in [
        ("", "", "/"),
        ("", "?a=1", "/?a=1"),
        ("/v1/", "", "/v1/"),
        ("/v1/", "/a%20b?c", "/v1/a%20b?c"),
        ("/v1?code=1", "", "/v1?code=1"),
        ("/v1?code=1", "/a?b=2&C%6fde=3", "/v1/a?code=1&b=2"),
        (
            "/hook/0123456789abcdef?k=0123456789%2Bcde",
            "",
            "**********************?******************",
        ),
    ] {
        let got = send(&client(&format!("{url}{base}")), &effect("GET", path)).await;
        assert_eq!(got.split(' ').nth(2), Some(expected));
    }
}

#[tokio::test]
async fn a_status_is_the_answer_or_is_retried_and_no_redirect_is_followed() {
    let (elsewhere, connections) = serve(Identity::default(), echo).await;
    let dates = "date: Sun, 06 Nov 1994 08:49:00 GMT\nretry-after: Sun, 06 Nov 1994 08:49:37 GMT";
    for (status, header, expected) in [
        (201, "content-encoding: gzip", "201 ok"),
        (307, &format!("location: {elsewhere}"), "307 ok"),
        (402, "retry-after: 7", "402 ok"),
        (429, "retry-after: 7", "again in 7: HTTP status 429"),
        (500, "retry-after: soon", "again in 0: HTTP status 500"),
        (503, dates, "again in 37: HTTP status 503"),
        (101, "upgrade: other", "again in 0: HTTP status 101"),
    ] {
        let url = raw(&format!("HTTP/1.1 {status} X\n{header}\ncontent-length: 2\n\nok"), "").await;
        assert_eq!(post(&client(&url)).await, expected);
    }
    assert_eq!(connections.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn answers_have_a_limit_and_without_a_handler_only_the_status_counts() {
    let sized = |bytes| format!("HTTP/1.1 200 OK\ncontent-length: {bytes}\n\n");
    let too_large = "unknown: the answer is larger than 256 KiB";
    for (first, expected) in [
        (&*sized(ANSWER_BYTES_MAX), &*format!("200 {}", "x".repeat(ANSWER_BYTES_MAX))),
        (&sized(ANSWER_BYTES_MAX + 1), too_large),
        ("HTTP/1.1 200 OK\n\n", too_large),
        ("HTTP/1.1 500 X\n\n", "again in 0: HTTP status 500"),
        ("HTTP/1.1 200 OK\netag: ", "unknown: the answer's headers are too large, or not valid"),
    ] {
        assert_eq!(post(&client(&raw(first, "xxxxxxxx").await)).await, expected);
    }
    let unhandled = pb::Effect { handler: String::new(), ..effect("POST", "") };
    assert_eq!(send(&client(&raw("HTTP/1.1 200 OK\n\n", "xxxx").await), &unhandled).await, "200 ");
}

#[tokio::test]
async fn one_deadline_ends_an_attempt_wherever_it_hangs() {
    let begun = "HTTP/1.1 200 OK\ncontent-length: 2\n\no";
    for (first, again) in [("", ""), ("HTTP/1.1 2", ""), (begun, ""), ("", "HTTP/1.1 102 X\n\n")] {
        let got = post(&client_with(&raw(first, again).await, 100, None)).await;
        assert!(got.starts_with("again") && got.contains("timed out"), "{got}");
    }
}

#[tokio::test]
async fn a_closed_port_is_unreachable_and_the_error_has_no_url() {
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let client = client(&format!("http://{}/hook", closed.local_addr().unwrap()));
    let Sent::Failed(failure) = client.send(&effect("GET", ""), "").await else { panic!() };
    assert!(
        failure.is_unreachable && failure.why.starts_with("cannot connect: Connection refused")
    );
    assert!(!format!("{failure:?} {:?}", client.endpoint).contains("hook"));
}

#[tokio::test]
async fn silent_connections_are_closed_and_not_used_again() {
    for method in ["POST", GRPC] {
        let closed = Arc::new(AtomicUsize::new(0));
        let count = Arc::clone(&closed);
        let (url, _) = listen(move |mut stream| {
            let count = Arc::clone(&count);
            async move {
                let _ = stream.read_to_end(&mut Vec::new()).await;
                count.fetch_add(1, Ordering::Relaxed);
            }
        })
        .await;
        let client = client_with(&url, 50, None);
        for _ in 0..6 {
            assert!(send(&client, &effect(method, "/a.B/C")).await.starts_with("again"));
        }
        until(|| closed.load(Ordering::Relaxed) >= 3).await;
    }
}

#[test]
fn few_files_lower_the_requests_in_flight() {
    for (connections, in_flight_max) in [(0, 1), (128, 32), (100_000, 64)] {
        let endpoint =
            Endpoint::new("http://localhost".parse().unwrap(), false, headers(&[]), None);
        let client =
            Client::new(courier::target("t"), endpoint.with_connections(connections).into());
        assert_eq!(client.in_flight_max, in_flight_max);
    }
}

#[tokio::test]
async fn a_connection_breaks_if_the_target_stops_reading() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
    let stream = (balsa_tls::Stream::Left(stream), false);
    let mut stream = connection::Connection::new(stream, Duration::from_millis(20), permit);
    let error = tokio::io::copy(&mut tokio::io::repeat(0), &mut stream).await.unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::TimedOut);
}

#[tokio::test]
async fn an_echoed_secret_is_blanked_also_if_it_is_escaped() {
    for form in [TOKEN, r"s3cr\/t\u002Btoken\u003d", "s3cr%2Ft%2btoken%3D"] {
        let head =
            format!("location: /{form}\nset-cookie: a\ncontent-length: {}", 2 * form.len() + 3);
        let url = raw(&format!("HTTP/1.1 400 X\n{head}\n\n{form} 2 {form}"), "").await;
        let stars = "*".repeat(form.len());
        let headers = vec![pb::Header { name: "location".into(), value: format!("/{stars}") }];
        let expected =
            pb::Response { status: 400, headers, body: format!("{stars} 2 {stars}").into() };
        assert_eq!(client(&url).send(&effect("GET", ""), "").await, Sent::Answered(expected, None));
    }
}

/// A service whose methods are named after how they end.
async fn grpc(request: Request<Bytes>) -> Response<Body> {
    assert_eq!(request.headers()["content-type"], "application/grpc");
    let (method, message) = (&request.uri().path()[5..], request.body().clone());
    let (count, message, code) = match method {
        "Proxy" => return Response::builder().status(404).body(Body::empty()).unwrap(),
        "Early" => return tonic::Status::not_found(format!("né {TOKEN}")).into_http(),
        "Twice" => (2, message, "0"),
        "Large" => (20, vec![0; 16 * 1024].into(), "0"),
        "Endless" => (usize::MAX, vec![0; 16 * 1024].into(), "0"),
        code => (1, message, code),
    };
    let end = stream::iter([Frame::trailers(headers(&[("grpc-status", code)]))]);
    let frames = stream::repeat(message).take(count).map(Frame::data).chain(end);
    Response::new(Body::new(StreamBody::new(frames.map(Ok::<_, Infallible>))))
}

#[tokio::test]
async fn a_grpc_call_to_a_server_of_http_1_names_http_2() {
    let client = client(&raw("HTTP/1.1 400 Bad Request\n\n", "").await);
    let said = send(&client, &effect(GRPC, "/a.B/C")).await;
    assert!(said.ends_with("(gRPC needs a target with HTTP/2)"), "{said}");
}

#[tokio::test]
async fn a_grpc_call_gets_one_message_or_a_status() {
    let client = client(&serve(Identity::default(), grpc).await.0);
    for (method, handler, expected) in [
        ("0", "h", "0 hello"),
        ("9", "h", "9 "),
        ("Early", "h", "5 né *************"),
        ("10", "h", "again in 0: gRPC status ABORTED"),
        ("14", "h", "again in 0: gRPC status UNAVAILABLE"),
        ("99", "h", "again in 0: gRPC status UNKNOWN"),
        ("Proxy", "h", "again in 0: HTTP status 404 without a status of gRPC"),
        ("Twice", "h", "unknown: the answer is not one valid message"),
        ("Large", "", "0 "),
        ("Endless", "h", "unknown: the answer is larger than 256 KiB"),
        ("Endless", "", "unknown: the answer is larger than 4096 KiB"),
    ] {
        let call = effect(GRPC, &format!("/a.B/{method}"));
        let call = pb::Effect { body: "hello".into(), handler: handler.into(), ..call };
        assert_eq!(send(&client, &call).await, expected);
    }
}

#[tokio::test]
async fn tls_verifies_ca_and_name_and_presents_the_certificate() {
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let [authority, _] =
        [&dir, &other].map(|it| Authority::open_or_create(it.path(), "ca").unwrap());
    authority.issue_node(dir.path(), "t", &["localhost".into()]).unwrap();
    authority.issue_client(dir.path(), "own").unwrap();
    let identity = Identity::default();
    identity.set(Certificates::load(dir.path(), "t").unwrap().into(), Mode::Required);
    let [ca, cert, key] = ["ca.crt", "own.crt", "own.key"].map(|file| dir.path().join(file));
    let secure = |url: &str, host: &str, ca: Option<&std::path::Path>, pair| {
        let url = url.replace("http://127.0.0.1", &format!("https://{host}"));
        client_with(&url, 60_000, Some(TargetTls::load(ca, pair).unwrap()))
    };
    let (url, plain) = (serve(identity.clone(), echo).await.0, raw("HTTP/1.1 400 X\n\n", "").await);
    for (client, expected) in [
        (secure(&url, "localhost", Some(&ca), None), "200 POST / HTTP/2.0"),
        (secure(&url, "localhost", Some(&ca), Some((&*cert, &*key))), "b\"\" true"),
        (secure(&url, "127.0.0.1", Some(&ca), None), "for [\"localhost\"], not for the host of"),
        (secure(&url, "localhost", Some(&other.path().join("ca.crt")), None), "no CA in the"),
        (secure(&url, "localhost", None, None), "no CA in the"),
        (secure(&plain, "localhost", Some(&ca), None), "it does not answer with TLS"),
    ] {
        let got = post(&client).await;
        assert!(got.contains(expected), "{got}");
    }
    let client = secure(&serve(identity, grpc).await.0, "localhost", Some(&ca), None);
    assert_eq!(send(&client, &effect(GRPC, "/a.B/0")).await, "0 ");
}
