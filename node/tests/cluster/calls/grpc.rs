//! What gRPC's clients send, through a follower: maps in any order, metadata, gzip, and streams of
//! requests with one response. The module is the SDK's fixture.

use std::io::Write;

use balsa_engine::testing::module_wasm;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::stream;
use http::{HeaderMap, Request};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use prost_types::{Struct, Value};
use tokio::net::TcpStream;

use crate::harness::{Cluster, Node, Setup, until};
use crate::modules::side_by_side::file;

const HEADER: &str = "x-grpc-test-echo-initial";
const TRAILER: &str = "x-grpc-test-echo-trailing-bin";
const KEY: &str = "idempotency-key";

#[derive(Debug, PartialEq)]
struct Answer {
    headers: HeaderMap,
    body: Bytes,
    /// The headers, too, if the call ended with them.
    trailers: HeaderMap,
}

impl Answer {
    /// The `Size` in each response of a success, if it is below 128.
    #[track_caller]
    fn sizes(&self) -> Vec<u8> {
        assert_eq!(self.trailers["grpc-status"], "0", "{self:?}");
        self.body.chunks(7).map(|framed| framed[6]).collect()
    }

    #[track_caller]
    fn fails(&self, text: &str) {
        assert!(self.trailers["grpc-message"].to_str().unwrap().contains(text), "{self:?}");
    }
}

/// Calls a method of `Echoes`, again while the node cannot tell the outcome.
async fn call(
    node: &Node,
    method: &str,
    metadata: &[(&str, &str)],
    messages: &[Vec<u8>],
) -> Answer {
    let is_gzip = metadata.contains(&("grpc-encoding", "gzip"));
    until("the call has an outcome", async || {
        let frames: Vec<_> = messages.iter().map(|message| Ok(framed(message, is_gzip))).collect();
        let answer = send(node, method, metadata, frames).await.unwrap();
        (answer.trailers["grpc-status"] != "14").then_some(answer)
    })
    .await
}

fn framed(message: &[u8], is_gzip: bool) -> Frame<Bytes> {
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(message).unwrap();
    let message = if is_gzip { gzip.finish().unwrap() } else { message.to_vec() };
    let length = (message.len() as u32).to_be_bytes();
    Frame::data([&[u8::from(is_gzip)], &length[..], &message].concat().into())
}

async fn send(
    node: &Node,
    method: &str,
    metadata: &[(&str, &str)],
    frames: Vec<Result<Frame<Bytes>, &'static str>>,
) -> hyper::Result<Answer> {
    let socket = TokioIo::new(TcpStream::connect(node.address()).await.unwrap());
    let (mut client, connection) = http2::handshake(TokioExecutor::new(), socket).await?;
    tokio::spawn(connection);
    let request = Request::post(format!("http://balsa/fixture.v1.Echoes/{method}"));
    let all = metadata.iter().chain(&[("content-type", "application/grpc")]);
    let request = all.fold(request, |request, (name, value)| request.header(*name, *value));
    let request = request.body(StreamBody::new(stream::iter(frames))).unwrap();
    let (head, body) = client.send_request(request).await?.into_parts();
    let body = body.collect().await?;
    let trailers = body.trailers().unwrap_or(&head.headers).clone();
    Ok(Answer { headers: head.headers, trailers, body: body.to_bytes() })
}

/// A `Struct` with a field for each letter, in this order.
fn fields(letters: &str) -> Vec<u8> {
    let one = |letter: char| Struct { fields: [(letter.into(), Value::from(1))].into() };
    letters.chars().flat_map(|letter| one(letter).encode_to_vec()).collect()
}

/// A `Zeros` with so many bytes.
fn zeros(bytes: usize) -> Vec<u8> {
    [2, 1].into_iter().fold(vec![0; bytes], |inner, number| {
        let mut outer = Vec::new();
        prost::encoding::bytes::encode(number, &inner, &mut outer);
        outer
    })
}

#[tokio::test]
async fn maps_metadata_gzip_and_collected_requests_work_through_any_node() {
    let fixture = module_wasm("balsa-sdk-fixture");
    let modules = [file("balsa-sdk-fixture", &fixture)];
    let cluster = Cluster::start(Setup { modules: Some(&modules), ..Setup::default() }).await;
    let nodes = [&cluster.nodes[cluster.follower().await], &cluster.nodes[cluster.leader().await]];
    equal_maps_are_the_same_request(nodes).await;
    metadata_come_back(nodes).await;
    requests_are_collected_whole_or_not_at_all(&cluster, nodes[0]).await;
    cluster.assert_same_state().await;
}

async fn equal_maps_are_the_same_request([one, other]: [&Node; 2]) {
    let key = [(KEY, "map"), ("grpc-encoding", "gzip")];
    assert_eq!(call(one, "Count", &key[..1], &[fields("abc")]).await.sizes(), [3]);
    let again = call(other, "Count", &key, &[fields("cab")]).await;
    assert!(again.sizes() == [3] && again.headers["balsa-replayed"] == "true");
    call(one, "Count", &key, &[fields("abd")]).await.fails("another%20request");

    assert_eq!(call(one, "CountEach", &key, &["ab", "cd"].map(fields)).await.sizes(), [5, 7]);
    assert_eq!(call(one, "CountEach", &key, &["ba", "dc"].map(fields)).await.sizes(), [5, 7]);
}

async fn metadata_come_back([one, other]: [&Node; 2]) {
    let sent = [(KEY, "echo"), (HEADER, "a b"), (TRAILER, "q6ur"), ("x-other", "unseen")];
    let echoed =
        |answer: &Answer| (answer.headers[HEADER].clone(), answer.trailers[TRAILER].clone());
    let expected = ("a b".try_into().unwrap(), "q6ur".try_into().unwrap());
    for method in ["Fill", "FillEach"] {
        assert_eq!(echoed(&call(one, method, &sent, &[vec![]]).await), expected);
        let again = call(other, method, &sent[..1], &[vec![]]).await;
        assert_eq!(echoed(&again), expected, "a retry gets the first outcome");
    }
    let failure = b"\x3a\x04\x12\x02no".to_vec();
    let failed = call(one, "Fill", &sent[1..], &[failure]).await;
    failed.fails("no");
    assert_eq!(echoed(&failed), expected);
    let streamed = call(one, "FillAll", &sent, &[b"\x12\x00".to_vec()]).await;
    assert_eq!((streamed.trailers[HEADER].clone(), streamed.trailers[TRAILER].clone()), expected);
    call(one, "Fill", &[(HEADER, &"a".repeat(5000))], &[vec![]]).await.fails("4096%20bytes");
    call(one, "Fill", &[(HEADER, "a\tb")], &[vec![]]).await.fails("not%20printable");
}

async fn requests_are_collected_whole_or_not_at_all(cluster: &Cluster, node: &Node) {
    let key = [(KEY, "all"), ("grpc-encoding", "gzip")];
    for metadata in [&key[..1], &key] {
        assert_eq!(call(node, "Measure", metadata, &[3, 0, 7].map(zeros)).await.sizes(), [10]);
    }
    assert_eq!(call(node, "Measure", &[], &[]).await.body, [0; 5][..], "there may be none");
    call(node, "Measure", &key[1..], &[1_100_000; 2].map(zeros)).await.fails("together");
    call(node, "Measure", &key[1..], &[zeros(2 << 20)]).await.fails("inflated");
    let broken = vec![Ok(framed(&zeros(1), false)), Err("the client gives up")];
    send(node, "Measure", &[], broken).await.unwrap_err();
    let json = r#"{"payload": {"body": "AAA="}} {"payload": {"body": "AA=="}}"#;
    assert_eq!(cluster.balsa(&["call", "Echoes/Measure", json]).await.ends(0), "{\"size\":3}\n");
    cluster.balsa(&["call", "Echoes/Measure", &json[..json.len() - 3]]).await.ends(2);
    assert_eq!(call(node, "Count", &[], &[vec![]]).await.sizes(), [7 + 10 + 3]);
}
