//! `Live/Watch` as a browser calls it, with TLS, on an HTTP/2 connection of its own.

use std::io::Write;

use anyhow::{Context, Result, bail, ensure};
use balsa_client::Endpoint;
use balsa_protocol::LIVE_WATCH;
use balsa_protocol::live::{Update, WatchRequest, WatchResponse, update};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes, BytesMut};
use flate2::write::GzDecoder;
use hyper::header::CONTENT_ENCODING;
use prost::Message;
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tower::Service;

use super::Site;

/// Before each frame: its flags, and its length.
const PREFIX_BYTES: usize = 5;
/// Large enough never to be waited for.
const WINDOW_BYTES: u32 = 6 << 20;

/// What a page accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Format {
    /// JSON lines
    Json,
    /// Protobuf, as the TypeScript client does
    Frames,
}

pub(super) struct Stream {
    body: h2::RecvStream,
    format: Format,
    gzip: Option<GzDecoder<Vec<u8>>>,
    /// Begins with the next message.
    received: BytesMut,
    /// Of the body, as it came, since this was last taken.
    pub(super) bytes: usize,
    _connection: JoinSet<Result<(), h2::Error>>,
}

impl Stream {
    pub(super) async fn open(
        site: &Site,
        node: &Endpoint,
        token: &str,
        request: &WatchRequest,
    ) -> Result<Self> {
        let Endpoint::Port(address) = node else { bail!("pages need a host and a port") };
        let url: hyper::Uri = format!("https://{address}{LIVE_WATCH}").parse()?;
        let socket = site.tls.clone().call(url.clone()).await?.into_inner();
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (mut sender, connection) = builder.handshake::<_, Bytes>(socket).await?;
        let connection = JoinSet::from_iter([connection]);

        let accepted = match site.format {
            Format::Json => "application/x-ndjson",
            Format::Frames => "application/connect+proto;filler=empty",
        };
        let head = hyper::Request::post(url)
            .header("content-type", "application/json")
            .header("accept", accepted)
            .header(
                "accept-encoding",
                if site.takes_gzip { "gzip, deflate, br" } else { "identity" },
            )
            .header("sec-fetch-site", "same-origin")
            .header("authorization", format!("Bearer {token}"));
        let (response, mut body) = sender.send_request(head.body(())?, false)?;
        let queries = request.queries.iter();
        let queries =
            queries.map(|it| json!({ "method": it.method, "digest": STANDARD.encode(&it.digest) }));
        body.send_data(json!({ "queries": Vec::from_iter(queries) }).to_string().into(), true)?;

        let response = response.await?;
        ensure!(response.status().is_success(), "HTTP status {}", response.status());
        let is_gzip = response.headers().contains_key(CONTENT_ENCODING);
        Ok(Self {
            body: response.into_body(),
            format: site.format,
            gzip: is_gzip.then(|| GzDecoder::new(Vec::new())),
            received: BytesMut::new(),
            bytes: 0,
            _connection: connection,
        })
    }

    /// The end of the stream is an error.
    pub(super) async fn next(&mut self) -> Result<WatchResponse> {
        loop {
            let taken = match self.format {
                Format::Json => self.take_line()?,
                Format::Frames => self.take_frame()?,
            };
            match taken {
                Some(response) => return Ok(response),
                None => self.receive().await?,
            }
        }
    }

    fn take_line(&mut self) -> Result<Option<WatchResponse>> {
        let Some(end) = self.received.iter().position(|byte| *byte == b'\n') else {
            return Ok(None);
        };
        let line: Value = serde_json::from_slice(&self.received.split_to(end + 1))?;
        let result = line.get("result").with_context(|| ended(&line))?;
        let updates = result["updates"].as_array().into_iter().flatten().map(update_of);
        Ok(Some(WatchResponse { index: 0, updates: updates.collect::<Result<_>>()? }))
    }

    fn take_frame(&mut self) -> Result<Option<WatchResponse>> {
        while let Some([flag, length @ ..]) = self.received.first_chunk::<PREFIX_BYTES>().copied()
            && let length = u32::from_be_bytes(length) as usize
            && self.received.len() >= PREFIX_BYTES + length
        {
            self.received.advance(PREFIX_BYTES);
            let message = self.received.split_to(length).freeze();
            ensure!(flag == 0, ended(&serde_json::from_slice(&message)?));
            if length > 0 {
                return Ok(Some(WatchResponse::decode(message)?));
            }
        }
        Ok(None)
    }

    async fn receive(&mut self) -> Result<()> {
        let data = self.body.data().await.context("the stream has ended")??;
        self.body.flow_control().release_capacity(data.len())?;
        self.bytes += data.len();
        let Some(gzip) = &mut self.gzip else {
            self.received.extend_from_slice(&data);
            return Ok(());
        };
        gzip.write_all(&data)?;
        gzip.flush()?;
        self.received.extend_from_slice(&std::mem::take(gzip.get_mut()));
        Ok(())
    }
}

fn ended(end: &Value) -> String {
    format!("{}: {}", end["error"]["code"], end["error"]["message"])
}

fn update_of(json: &Value) -> Result<Update> {
    let bytes = |name| {
        let text = json[name].as_str().with_context(|| format!("a live query failed: {json}"))?;
        anyhow::Ok(Bytes::from(STANDARD.decode(text)?))
    };
    let (query, digest) = (json["query"].as_u64().unwrap_or(0) as u32, bytes("digest")?);
    Ok(Update { query, result: Some(update::Result::Response(bytes("response")?)), digest })
}
