//! A connection keeps nothing of a response that it has sent.

use balsa_protocol::LIVE_WATCH;
use balsa_protocol::kvstore::{GetRequest, PutRequest};
use balsa_protocol::live::{Query, WatchRequest};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use prost::Message;

use crate::harness::{Cluster, Setup};

const GET: &str = "/kvstore.v1.KvStore/Get";
const VALUE_BYTES: usize = 900_000;
const CONNECTIONS: usize = 100;

fn framed(message: &[u8]) -> Vec<u8> {
    [&[0][..], &(message.len() as u32).to_be_bytes(), message].concat()
}

#[tokio::test]
async fn idle_connections_of_each_protocol_hold_little_memory() {
    let cluster = Cluster::start_to_measure_memory(Setup { replicas: 1, ..Setup::default() }).await;
    let node = &cluster.nodes[0];
    let value = vec![b'v'; VALUE_BYTES].into();
    let put = PutRequest { key: "a".into(), value, ..PutRequest::default() };
    node.client().command("/kvstore.v1.KvStore/Put", put.encode_to_vec()).await.unwrap();
    let get = GetRequest { key: "a".into() }.encode_to_vec();
    let query = Query { method: GET.into(), request: get.clone().into(), ..Query::default() };
    let watch = framed(&WatchRequest { queries: vec![query] }.encode_to_vec());
    let mut idle = Vec::new();
    for (is_http2, kind, path, body) in [
        (false, "connect+proto", LIVE_WATCH, watch.clone()),
        (false, "grpc-web", LIVE_WATCH, watch.clone()),
        (false, "proto", GET, get),
        (false, "json", GET, br#"{"key": "YQ=="}"#.into()),
        (true, "connect+proto", LIVE_WATCH, watch.clone()),
        (true, "grpc-web", LIVE_WATCH, watch.clone()),
        (true, "grpc", LIVE_WATCH, watch),
    ] {
        let before = node.memory_bytes();
        for _ in 0..CONNECTIONS {
            let client = Client::builder(TokioExecutor::new()).http2_only(is_http2).build_http();
            let request = http::Request::post(format!("http://{}{path}", node.address()))
                .header("content-type", format!("application/{kind}"))
                .body(Full::new(Bytes::from(body.clone())));
            let mut response = client.request(request.unwrap()).await.unwrap();
            let mut received = 0;
            while (path == GET || received < VALUE_BYTES)
                && let Some(frame) = response.frame().await
            {
                received += frame.unwrap().data_ref().map_or(0, Bytes::len);
            }
            assert!(received >= VALUE_BYTES, "{kind}: {response:?}");
            idle.push((client, response));
        }
        let each = node.memory_bytes().saturating_sub(before) as usize / CONNECTIONS;
        assert!(each < VALUE_BYTES / 3, "{kind}, HTTP/2: {is_http2}: {each} bytes each");
    }
}
