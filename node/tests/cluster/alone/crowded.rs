//! Many live streams of one address, opened at once, as after each restart of a node.

use balsa_client::RawCodec;
use balsa_engine::testing::{FOLLOW, HEAR, ModuleSection, PUT, board};
use bytes::Bytes;
use futures::future::join_all;
use futures::stream::{self, StreamExt};
use prost::Message;
use prost_types::FileDescriptorSet;
use tonic::client::Grpc;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Streaming};

use crate::harness::{Cluster, Node, Setup, turn_alone};
use crate::modules::side_by_side::file;

const STREAMS_OF_A_CONNECTION: usize = 500;

fn text(text: &str) -> Bytes {
    text.to_owned().encode_to_vec().into()
}

/// The board, with another last section: clients can send [`HEAR`] a stream of requests.
fn board_with_two_way_streams() -> Vec<u8> {
    const NAME: &[u8] = b"balsa.module";
    let mut wasm = board();
    let at = wasm.windows(NAME.len()).rposition(|name| name == NAME).unwrap();
    let mut section = ModuleSection::decode(&wasm[at + NAME.len()..]).unwrap();
    let mut files = FileDescriptorSet::decode(&*section.file_descriptor_set).unwrap();
    files.file[0].service[0].method[2].client_streaming = Some(true);
    (wasm[at], section.file_descriptor_set) = (b'_', files.encode_to_vec());
    section.append_to(&mut wasm);
    wasm
}

/// Opens a stream for the key `k`, without retries, and reads its first message.
async fn open(channel: Channel, is_two_way: bool, value: &str) -> Streaming<Bytes> {
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.unwrap();
    let more = stream::pending().take(usize::from(is_two_way));
    let requests = Request::new(stream::iter([text("k")]).chain(more));
    let path = if is_two_way { HEAR } else { FOLLOW };
    let opened = grpc.streaming(requests, path.parse().unwrap(), RawCodec).await;
    let mut stream = opened.unwrap().into_inner();
    assert_eq!(stream.message().await.unwrap(), Some(text(value)));
    stream
}

/// All streams begin with the value `old`, and get the next one.
async fn follow(node: &Node, [watches, two_way]: [usize; 2], [old, new]: [&'static str; 2]) {
    let endpoint = Endpoint::from_shared(node.uri()).unwrap();
    let all = watches + two_way;
    let channels: Vec<_> =
        (0..all.div_ceil(STREAMS_OF_A_CONNECTION)).map(|_| endpoint.connect_lazy()).collect();
    let opened = (0..all).zip(channels.iter().cycle());
    let opened = opened.map(|(at, channel)| tokio::spawn(open(channel.clone(), at < two_way, old)));
    let streams = join_all(opened).await;
    node.client().command(PUT, text(&format!("k={new}"))).await.unwrap();
    let read = streams.into_iter().map(async |stream| stream.unwrap().message().await.unwrap());
    assert_eq!(join_all(read).await, vec![Some(text(new)); all]);
}

async fn none_is_refused(counts: [usize; 2], client_memory: &str) {
    let (board, node) =
        (board_with_two_way_streams(), format!("client_memory_bytes = {client_memory:?}\n"));
    let modules = [file("board", &board)];
    let setup = Setup { modules: Some(&modules), node: &node, ..Setup::default() };
    let mut cluster = Cluster::start_in(turn_alone().await, setup).await;
    cluster.client().command(PUT, text("k=1")).await.unwrap();
    let at = cluster.follower().await;
    follow(&cluster.nodes[at], counts, ["1", "2"]).await;
    cluster.nodes[at].kill().await;
    cluster.nodes[at].start();
    cluster.ready().await;
    follow(&cluster.nodes[at], counts, ["2", "3"]).await;
}

#[tokio::test]
async fn hundreds_of_streams_open_at_once_without_a_refusal() {
    none_is_refused([700, 300], "128 MiB").await;
}

mod long {
    #[tokio::test]
    #[ignore = "long"]
    async fn twelve_thousand_streams_open_at_once_without_a_refusal() {
        super::none_is_refused([10_000, 2000], "512 MiB").await;
    }
}
