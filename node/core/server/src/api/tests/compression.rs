//! Compressed responses, as clients of each protocol get them.

use std::io::{Read, Write};
use std::sync::Arc;
use std::time::Instant;

use balsa_engine::command::{Executed, Outcome};
use balsa_protocol::LIVE_WATCH;
use balsa_protocol::limits::RESULT_BYTES_MAX;
use balsa_protocol::live::{Update, WatchResponse, update};
use balsa_replica::stream::Sender;
use bytes::{Buf, Bytes};
use flate2::read::GzDecoder;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::fake::{Fake, GET, STREAM, TEST, WATCH};
use super::web::{Headers, Reply, curl, send, text};
use super::{Server, TIMEOUT, framed, soon};
use crate::config::Compression;

const JSON: (&str, &str) = ("content-type", "application/json");
const FETCH: (&str, &str) = ("accept-encoding", "gzip, deflate, br");
const PROXY: (&str, &str) = ("x-forwarded-for", "192.0.2.7");
const FRAMES: (&str, &str) = ("accept", "application/connect+proto;filler=empty");
const QUERIES: &str = r#"{"queries":[{"method":"/test.v1.Test/Get"}]}"#;

async fn server(compression: Compression) -> Server {
    Server::with(Fake::serving(&[&*TEST, &*STREAM]), |it| it.compression = compression).await
}

/// Words that compress about as well as prose.
fn prose(seed: u64, bytes: usize) -> String {
    let mut random = StdRng::seed_from_u64(seed);
    let mut words = std::iter::repeat_with(|| format!("w{} ", random.random_range(0..500)));
    words.by_ref().take(bytes / 3).collect::<String>()[..bytes].into()
}

fn inflate(data: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    GzDecoder::new(data).read_to_end(&mut plain).unwrap();
    plain
}

/// The messages in a body, inflated if their flag says so, each with that flag.
fn messages(mut body: Bytes) -> Vec<(u8, Vec<u8>)> {
    let mut all = Vec::new();
    while let Ok(flag) = body.try_get_u8() {
        let length = body.get_u32() as usize;
        let message = body.split_to(length);
        all.push((flag, if flag == 1 { inflate(&message) } else { message.into() }));
    }
    all
}

async fn echo(server: &Server, headers: Headers<'_>, json: &str) -> bool {
    let reply = curl(server, "POST", GET, &[&[JSON], headers].concat(), json.to_owned()).await;
    if reply.header("content-encoding").is_empty() {
        assert_eq!(reply.text(), json);
        return false;
    }
    assert_eq!(
        [reply.header("content-encoding"), reply.header("vary")],
        ["gzip", "accept-encoding"]
    );
    assert!(inflate(&reply.body) == json.as_bytes() && reply.body.len() < json.len() / 2);
    true
}

#[tokio::test]
async fn a_large_response_is_compressed_unless_its_client_is_near_or_does_not_accept_that() {
    let json = |bytes| format!(r#"{{"text":"{}"}}"#, prose(1, bytes));
    let (auto, large) = (server(Compression::Auto).await, json(5000));
    for (headers, is_compressed) in [
        (&[FETCH][..], false),
        (&[FETCH, PROXY], true),
        (&[FETCH, ("sec-fetch-site", "same-origin")], true),
        (&[("accept-encoding", "br, GZIP;q=0.5"), PROXY], true),
        (&[("accept-encoding", "gzip; q=0.0, br"), PROXY], false),
        (&[PROXY], false),
    ] {
        assert_eq!(echo(&auto, headers, &large).await, is_compressed, "{headers:?}");
    }
    assert!(!echo(&auto, &[FETCH, PROXY], &json(900)).await);
    assert!(echo(&auto, &[FETCH, PROXY], &json(700_000)).await);
    assert!(echo(&server(Compression::Always).await, &[FETCH], &large).await);
    assert!(!echo(&server(Compression::Off).await, &[FETCH, PROXY], &large).await);
}

#[tokio::test]
async fn grpc_gets_a_compressed_message_only_if_that_is_smaller() {
    let server = server(Compression::Always).await;
    let (client, accepts) = (server.client().await, ("grpc-accept-encoding", "identity, gzip"));
    let mut noise = vec![0; 5000];
    StdRng::seed_from_u64(1).fill(&mut noise[..]);
    let large = prose(3, RESULT_BYTES_MAX + 1).into_bytes();
    for (message, flag) in [(text(&prose(2, 5000)), 1), (text("short"), 0), (noise, 0), (large, 1)]
    {
        server.fake.outcome(Outcome::Ok(message.clone().into()));
        let answer = client.call(GET, &[accepts], b"").await;
        assert_eq!(answer.header("grpc-encoding"), Some("gzip"));
        assert_eq!(answer.code(), tonic::Code::Ok);
        assert!(messages(answer.body) == [(flag, message)], "flag {flag}");
    }
    let plain = client.call(GET, &[], &text(&prose(2, 5000))).await;
    assert_eq!((plain.header("grpc-encoding"), plain.body[0]), (None, 0));
}

#[tokio::test]
async fn connect_and_grpc_web_compress_the_large_messages_of_a_stream() {
    let server = server(Compression::Always).await;
    let sent = ["a", &prose(1, 2000), "b", &prose(2, 40_000), "c"].map(text);
    for (content_type, accepts, encoding, end) in [
        ("application/connect+proto", "connect-accept-encoding", "connect-content-encoding", 2),
        ("application/grpc-web+proto", "grpc-accept-encoding", "grpc-encoding", 128),
    ] {
        let headers = [("content-type", content_type), (accepts, "gzip"), FETCH];
        let feed = async {
            let sender = server.fake.next_stream().await;
            for message in &sent {
                sender.send(message.clone().into(), Instant::now() + TIMEOUT).unwrap();
            }
            sender.end(Ok(Executed::new(7, Outcome::Ok(Bytes::new()))));
        };
        let (reply, ()) = tokio::join!(curl(&server, "POST", WATCH, &headers, framed(b"")), feed);
        assert_eq!([reply.header(encoding), reply.header("content-encoding")], ["gzip", ""]);
        let (flags, got): (Vec<_>, Vec<_>) = messages(reply.body).into_iter().unzip();
        assert_eq!(flags, [0, 1, 0, 1, 0, end]);
        assert!(got[..5] == sent);
    }
}

/// Live queries of a page, whose response has HTTP's encoding.
struct Page {
    sender: Arc<Sender>,
    body: Incoming,
    gzip: flate2::write::GzDecoder<Vec<u8>>,
}

impl Page {
    async fn open(server: &Server, headers: Headers<'_>) -> Self {
        let headers = [&[JSON, FETCH], headers].concat();
        let begin = async {
            let sender = server.fake.next_stream().await;
            sender.pause();
            sender
        };
        let (response, sender) =
            tokio::join!(send(server, "POST", LIVE_WATCH, &headers, QUERIES), begin);
        assert_eq!(response.headers()["content-encoding"], "gzip");
        Self { sender, body: response.into_body(), gzip: flate2::write::GzDecoder::new(Vec::new()) }
    }

    /// Sends results in pieces, as a replica does. Returns the size of what the page needs to read them
    /// all, and that inflated. It fails if a part is held back.
    async fn show(&mut self, results: &[&str]) -> (usize, Vec<u8>) {
        let (mut pieces, mut own) =
            (Vec::new(), WatchResponse { index: 7, updates: vec![] }.encode_to_vec());
        for (query, result) in (1..).zip(results) {
            let result = Some(update::Result::Response(result.as_bytes().to_vec().into()));
            let shared = Update { result, ..Update::default() }.encode_to_vec();
            let rest = Update { query, result: None, digest: "the digest".into() }.encode_to_vec();
            encode_key(2, WireType::LengthDelimited, &mut own);
            encode_varint((shared.len() + rest.len()) as u64, &mut own);
            pieces.extend([own, shared].map(Bytes::from));
            own = rest;
        }
        pieces.push(own.into());
        self.sender.send_pieces(&pieces, Box::new(()));

        let (mut bytes, whole) = (0, pieces.concat());
        let is_complete = |plain: &[u8]| plain.ends_with(b"\n") || plain.ends_with(&whole);
        while !is_complete(self.gzip.get_ref()) {
            let data = soon(self.body.frame()).await.unwrap().unwrap().into_data().unwrap();
            self.gzip.write_all(&data).and_then(|()| self.gzip.flush()).unwrap();
            bytes += data.len();
        }
        (bytes, std::mem::take(self.gzip.get_mut()))
    }
}

#[tokio::test]
async fn a_live_result_arrives_at_once_and_no_other_result_changes_its_size() {
    let server = server(Compression::Auto).await;
    let (secret, other) = (prose(1, 6000), prose(2, 6000));
    for headers in [&[PROXY][..], &[PROXY, FRAMES]] {
        let mut page = Page::open(&server, headers).await;
        page.show(&["short"]).await;
        let (alone, plain) = page.show(&[&secret]).await;
        assert!(alone < plain.len() * 3 / 5, "{alone} of {}", plain.len());

        // A guess that is right would be much smaller, beside the secret or after it.
        let (again, _) = page.show(&[&secret]).await;
        let (guessed, _) = page.show(&[&secret, &secret]).await;
        let (missed, _) = page.show(&[&secret, &other]).await;
        assert!(again.abs_diff(alone) < 10 && guessed.abs_diff(missed) < 100, "{guessed} {missed}");
    }
}

#[tokio::test]
async fn a_near_page_gets_a_live_result_compressed_only_if_another_has_had_it() {
    let (server, result) = (server(Compression::Auto).await, prose(1, 6000));
    let (first, plain) = Page::open(&server, &[FRAMES]).await.show(&[&result]).await;
    let (second, same) = Page::open(&server, &[FRAMES]).await.show(&[&result]).await;
    assert!(first > 6000 && second < 3000 && plain == same, "{first} {second}");
}

#[tokio::test]
async fn a_compressed_stream_ends_with_its_status_and_its_checksum() {
    let server = server(Compression::Always).await;
    let long = prose(1, 3000);
    let feed = async {
        let sender = server.fake.next_stream().await;
        sender.send(text(&long).into(), Instant::now() + TIMEOUT).unwrap();
        sender.end(Ok(Executed::new(7, Outcome::Ok(Bytes::new()))));
    };
    let (response, ()) = tokio::join!(send(&server, "POST", WATCH, &[JSON, FETCH], "{}"), feed);
    let expected = format!("{{\"result\":{{\"text\":\"{long}\"}}}}\n{{}}\n");
    assert_eq!(inflate(&Reply::read(response).await.body), expected.as_bytes());
}
