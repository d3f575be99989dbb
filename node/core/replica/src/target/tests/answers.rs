//! Answers as real servers give them, and the connections that they come on.

use std::io::Read;

use flate2::Compression;
use flate2::read::{DeflateEncoder, GzEncoder, ZlibEncoder};
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};

use super::*;

fn packed(form: &str, text: &str) -> Vec<u8> {
    let (mut all, text, level) = (Vec::new(), text.as_bytes(), Compression::fast());
    match form {
        "gzip" => GzEncoder::new(text, level).read_to_end(&mut all),
        "deflate" => ZlibEncoder::new(text, level).read_to_end(&mut all),
        _ => DeflateEncoder::new(text, level).read_to_end(&mut all),
    }
    .unwrap();
    all
}

/// A client that inflates, of a target that always gives this answer.
async fn answering(status: u16, pairs: &[(&str, &str)], body: Vec<u8>) -> Client {
    let headers = headers(pairs);
    let answer = move |_| {
        let mut response = Response::new(Body::new(Full::new(Bytes::from(body.clone()))));
        *response.status_mut() = status.try_into().unwrap();
        *response.headers_mut() = headers.clone();
        std::future::ready(response)
    };
    let url = serve(Identity::default(), answer).await.0.parse().unwrap();
    let endpoint = Endpoint::new(url, false, super::headers(&[("x-key", TOKEN)]), None);
    let options = Options { inflate: true, ..Options::default() };
    Client::new(courier::target("t"), endpoint.with_options(options).into())
}

/// Reads a request without a body.
async fn request(stream: impl AsyncRead + Unpin) -> Option<()> {
    let mut lines = BufReader::new(stream).lines();
    while !lines.next_line().await.ok()??.is_empty() {}
    Some(())
}

#[tokio::test]
async fn compressed_answers_are_inflated_within_the_limit_and_then_blanked() {
    let largest = "x".repeat(ANSWER_BYTES_MAX);
    for (encoding, body, expected) in [
        ("gzip", packed("gzip", &format!("paid {TOKEN}")), "0 paid *************"),
        ("deflate", packed("deflate", "paid"), "0 paid"),
        ("Deflate", packed("bare", "paid"), "0 paid"),
        ("gzip", packed("gzip", &largest), &largest),
        ("gzip", packed("gzip", &format!("{largest}x")), "unknown: the answer is larger than 256"),
        ("gzip", packed("gzip", "paid")[..14].to_vec(), "unknown: the answer cannot be inflated"),
        ("deflate", packed("deflate", "paid")[..5].to_vec(), "unknown: the answer cannot be"),
        ("br", b"paid".to_vec(), "unknown: the answer's encoding is not"),
    ] {
        let message = [&[1][..], &(body.len() as u32).to_be_bytes(), &body].concat();
        let grpc =
            answering(200, &[("grpc-encoding", encoding), ("grpc-status", "0")], message).await;
        let http = answering(200, &[("content-encoding", encoding)], body).await;
        for got in [post(&http).await, send(&grpc, &effect(GRPC, "/a.B/C")).await] {
            assert!(got.contains(expected), "{expected:.50}: {got:.100}");
        }
    }
}

#[tokio::test]
async fn an_answer_with_many_headers_is_not_asked_for_again() {
    for (count, expected) in [(900, "0 "), (2000, "unknown: the answer's headers are too large")] {
        let pairs = [vec![("x-a", "1"); count], vec![("grpc-status", "0")]].concat();
        let client = answering(200, &pairs, vec![0; 5]).await;
        for method in ["POST", GRPC] {
            let got = send(&client, &effect(method, "/a.B/C")).await;
            assert!(got.contains(expected) && !got.starts_with("again"), "{method}: {got}");
        }
    }
}

#[tokio::test]
async fn a_body_can_end_without_close_notify_unless_a_part_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let authority = Authority::open_or_create(dir.path(), "ca").unwrap();
    authority.issue_node(dir.path(), "t", &["localhost".into()]).unwrap();
    let identity = Identity::default();
    identity.set(Certificates::load(dir.path(), "t").unwrap().into(), Mode::Required);
    let tls = TargetTls::load(Some(&dir.path().join("ca.crt")), None).unwrap();
    for (header, expected) in [("x-a: 1", Some("paid")), ("content-length: 5", None)] {
        let identity = identity.clone();
        let (url, _) = listen(move |stream| {
            let identity = identity.clone();
            async move {
                let (mut stream, _) = identity.accept(stream).await.ok()?;
                request(&mut stream).await?;
                let answer = format!("HTTP/1.1 200 OK\r\n{header}\r\n\r\npaid");
                stream.write_all(answer.as_bytes()).await.ok()?;
                stream.flush().await.ok()
            }
        })
        .await;
        // A `Client` would agree on HTTP/2 with this server.
        let stream = TcpStream::connect(&url["http://".len()..]).await.unwrap();
        let stream = tls.connect("localhost", stream).await.unwrap();
        let permit = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
        let stream = TokioIo::new(connection::Connection::new(stream, IDLE_TIMEOUT, permit));
        let (mut sender, driver) = hyper::client::conn::http1::handshake(stream).await.unwrap();
        tokio::spawn(driver);
        let response = sender.send_request(Request::new(String::new())).await.unwrap();
        let body = response.into_body().collect().await.ok();
        assert_eq!(body.map(|it| it.to_bytes()), expected.map(Bytes::from));
    }
}

#[tokio::test]
async fn a_moved_target_is_found_whether_its_old_server_fails_or_not() {
    for (status, age_max) in [(503, Duration::MAX), (404, Duration::from_millis(100))] {
        let current = Arc::new(AtomicUsize::new(status));
        let own = Arc::clone(&current);
        let (url, _) = listen(move |mut stream| {
            let status = own.load(Ordering::Relaxed);
            let answer = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
            async move {
                while request(&mut stream).await.is_some() {
                    stream.write_all(answer.as_bytes()).await.unwrap();
                }
            }
        })
        .await;
        let client = Client { age_max, ..client(&url) };
        // The pool may open a second connection at first.
        for _ in 0..10 {
            assert!(post(&client).await.contains(&status.to_string()));
        }
        current.store(200, Ordering::Relaxed);
        let found = async { while post(&client).await != "200 " {} };
        tokio::time::timeout(AGE_MAX, found).await.expect("the connection is replaced");
    }
}

#[tokio::test]
async fn a_failure_has_the_targets_words_and_its_wish_for_fewer_requests() {
    let long = format!("{}\n {TOKEN} and more", "x".repeat(490));
    let cut = format!("{} ******...", "x".repeat(490));
    let grpc = [("grpc-status", "14"), ("grpc-message", "a%20b"), ("grpc-retry-pushback-ms", "9")];
    for (method, status, pairs, body, expected) in [
        ("POST", 503, &[("retry-after", "9")][..], long.into_bytes(), (&*cut, true)),
        ("POST", 503, &[("content-encoding", "gzip")], packed("gzip", "busy"), ("busy", false)),
        ("POST", 500, &[("retry-after", "9")], Vec::new(), ("", false)),
        (GRPC, 200, &grpc, Vec::new(), ("a b", true)),
        (GRPC, 200, &grpc[..2], Vec::new(), ("a b", false)),
    ] {
        let sent = answering(status, pairs, body).await.send(&effect(method, "/a.B/C"), "").await;
        let Sent::Failed(failure) = sent else { panic!("{sent:?}") };
        assert_eq!((&*failure.excerpt, failure.is_rate_limited), expected);
    }
}
