//! A stream of `Live/Watch`, in two protocols.

use balsa_client::{Client, Read, Stream};
use balsa_protocol::LIVE_WATCH;
use balsa_protocol::live::{WatchRequest, WatchResponse};
use prost::Message;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::cluster::CLIENT_PORT;
use crate::moves;
use crate::report::fail;

pub(super) enum Responses {
    Grpc(Box<Stream>),
    /// Nothing reads ahead, as HTTP/2 would, so the node feels a slow reader.
    Connect(BufReader<TcpStream>),
}

impl Responses {
    pub(super) async fn of_grpc(
        client: &Client,
        request: &WatchRequest,
        read: Read,
    ) -> Option<Self> {
        let stream = client.query_stream(LIVE_WATCH, request.encode_to_vec(), read).await.ok()?;
        Some(Self::Grpc(Box::new(stream)))
    }

    pub(super) async fn of_connect(
        node: usize,
        request: &WatchRequest,
        read: Read,
    ) -> Option<Self> {
        let message = request.encode_to_vec();
        let body = [&[0][..], &(message.len() as u32).to_be_bytes(), &message].concat();
        let consistency = match read {
            Read::Linearizable => "linearizable".into(),
            Read::Stale { min_index } => format!("stale\r\nbalsa-min-index: {min_index}"),
        };
        // HTTP/1.0 has no chunks.
        let head = format!(
            "POST {LIVE_WATCH} HTTP/1.0\r\ncontent-type: application/connect+proto\r\n\
             content-length: {}\r\nbalsa-consistency: {consistency}\r\n\r\n",
            body.len()
        );
        let mut socket = TcpStream::connect(moves::address(node, CLIENT_PORT)).await.ok()?;
        socket.write_all(&[head.as_bytes(), &body].concat()).await.ok()?;
        let mut socket = BufReader::new(socket);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            socket.read_line(&mut head).await.ok().filter(|bytes| *bytes > 0)?;
        }
        (head.split(' ').nth(1) == Some("200")).then_some(Self::Connect(socket))
    }

    /// `None` if the stream has failed.
    pub(super) async fn next(&mut self) -> Option<WatchResponse> {
        let message = match self {
            Self::Grpc(stream) => {
                let message = stream.next().await.ok()?;
                message.unwrap_or_else(|| fail("live queries have ended without an error"))
            }
            Self::Connect(socket) => {
                // Only the end has a flag.
                socket.read_u8().await.ok().filter(|flags| *flags == 0)?;
                let mut message = vec![0; socket.read_u32().await.ok()? as usize];
                socket.read_exact(&mut message).await.ok()?;
                message.into()
            }
        };
        Some(WatchResponse::decode(message).unwrap_or_else(|error| fail(error)))
    }
}
