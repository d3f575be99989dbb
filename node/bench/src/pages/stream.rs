//! `Live/Watch` as a browser calls it: Connect with protobuf, on an HTTP/2 connection of its own.

use anyhow::{Context, Result, bail, ensure};
use balsa_client::Endpoint;
use balsa_protocol::LIVE_WATCH;
use balsa_protocol::live::{WatchRequest, WatchResponse};
use bytes::{Buf, BytesMut};
use prost::Message;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::task::JoinSet;

/// Before each message: its flags, and its length.
const PREFIX_BYTES: usize = 5;
/// Large enough never to be waited for.
const WINDOW_BYTES: u32 = 6 << 20;

pub(super) struct Stream {
    body: h2::RecvStream,
    /// Begins with the next message.
    received: BytesMut,
    _connection: JoinSet<Result<(), h2::Error>>,
}

impl Stream {
    pub(super) async fn open(node: &Endpoint, token: &str, request: &WatchRequest) -> Result<Self> {
        let Endpoint::Port(address) = node else { bail!("pages need a port without TLS") };
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (mut sender, connection) = builder.handshake::<_, bytes::Bytes>(socket).await?;
        let connection = JoinSet::from_iter([connection]);
        let head = hyper::Request::post(format!("http://{address}{LIVE_WATCH}"))
            .header("content-type", "application/connect+proto")
            .header("authorization", format!("Bearer {token}"));
        let (response, mut body) = sender.send_request(head.body(())?, false)?;
        let message = request.encode_to_vec();
        let length = u32::try_from(message.len())?.to_be_bytes();
        body.send_data([&[0][..], &length, &message].concat().into(), true)?;
        let response = response.await?;
        ensure!(response.status().is_success(), "HTTP status {}", response.status());
        Ok(Self { body: response.into_body(), received: BytesMut::new(), _connection: connection })
    }

    /// The end of the stream is an error.
    pub(super) async fn next(&mut self) -> Result<WatchResponse> {
        self.receive(PREFIX_BYTES).await?;
        let is_end = self.received.get_u8() != 0;
        let length = self.received.get_u32() as usize;
        self.receive(length).await?;
        let message = self.received.split_to(length).freeze();
        if is_end {
            let end: Value = serde_json::from_slice(&message)?;
            bail!("{}: {}", end["error"]["code"], end["error"]["message"]);
        }
        Ok(WatchResponse::decode(message)?)
    }

    async fn receive(&mut self, bytes: usize) -> Result<()> {
        while self.received.len() < bytes {
            let data = self.body.data().await.context("the stream has ended")??;
            self.body.flow_control().release_capacity(data.len())?;
            self.received.extend_from_slice(&data);
        }
        Ok(())
    }
}
