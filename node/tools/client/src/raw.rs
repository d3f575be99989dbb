//! Calls with encoded messages.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use balsa_protocol::FIRST_SENT_HEADER;
use bytes::{Buf, BufMut, Bytes};
use futures::Stream;
use http::uri::PathAndQuery;
use tonic::client::Grpc;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::metadata::{AsciiMetadataValue, MetadataMap};
use tonic::{Request, Response, Status, Streaming};

use super::connection::Connection;
use super::{Call, Kind, Read, Reply};

/// Messages as they are on the wire.
#[derive(Debug, Clone, Copy, Default)]
#[allow(unreachable_pub, reason = "only tests reach it")]
pub struct RawCodec;

impl Codec for RawCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for RawCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

/// Sends `call` once. Nodes refuse it once they have forgotten the keys from the time `first_sent`.
pub(super) async fn unary(
    node: Connection,
    call: &Call,
    first_sent: Option<SystemTime>,
    timeout: Duration,
) -> Result<Reply, Status> {
    let (mut grpc, path) = ready(node, call).await?;
    let mut request = request(call, timeout)?;
    if let Some(since) = first_sent.and_then(|time| time.duration_since(UNIX_EPOCH).ok()) {
        request.metadata_mut().insert(FIRST_SENT_HEADER, (since.as_millis() as u64).into());
    }
    grpc.unary(request, path, RawCodec).await.map(reply)
}

/// Sends `call` once, and waits until its stream has begun, which may take `whole`. A node answers
/// when it has the first message, or when the stream waits for changes.
pub(super) async fn stream(
    node: Connection,
    call: &Call,
    whole: Duration,
) -> Result<Streaming<Bytes>, Status> {
    let (mut grpc, path) = ready(node, call).await?;
    Ok(grpc.server_streaming(request(call, whole)?, path, RawCodec).await?.into_inner())
}

/// Opens a bidirectional stream, which may take `whole`.
pub(super) async fn bidirectional_stream(
    node: Connection,
    call: &Call,
    whole: Duration,
    requests: impl Stream<Item = Bytes> + Send + 'static,
) -> Result<Streaming<Bytes>, Status> {
    let (mut grpc, path) = ready(node, call).await?;
    let request = request(call, whole)?.map(|_| requests);
    Ok(grpc.streaming(request, path, RawCodec).await?.into_inner())
}

async fn ready(node: Connection, call: &Call) -> Result<(Grpc<Connection>, PathAndQuery), Status> {
    let path = PathAndQuery::try_from(&call.path)
        .map_err(|_| Status::unimplemented(format!("'{}' is not a method's path", call.path)))?;
    // Nodes limit their responses.
    let mut grpc = Grpc::new(node).max_decoding_message_size(usize::MAX);
    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
    Ok((grpc, path))
}

fn request(call: &Call, timeout: Duration) -> Result<Request<Bytes>, Status> {
    let mut request = Request::new(call.request.clone());
    request.set_timeout(timeout);
    let metadata = request.metadata_mut();
    match &call.kind {
        Kind::Command { key } if key.is_empty() => {}
        Kind::Command { key } => {
            let key = AsciiMetadataValue::try_from(key)
                .map_err(|_| Status::invalid_argument("an idempotency key is printable ASCII"))?;
            metadata.insert("idempotency-key", key);
        }
        Kind::Query(Read::Linearizable) => {}
        Kind::Query(Read::Stale { min_index }) => {
            metadata.insert("balsa-consistency", AsciiMetadataValue::from_static("stale"));
            if *min_index > 0 {
                metadata.insert("balsa-min-index", AsciiMetadataValue::from(*min_index));
            }
        }
    }
    Ok(request)
}

fn reply(response: Response<Bytes>) -> Reply {
    let metadata = response.metadata();
    Reply { index: index(metadata), replayed: replayed(metadata), message: response.into_inner() }
}

/// `balsa-index`: in the initial metadata of a reply, in the trailers of an error.
pub(super) fn index(metadata: &MetadataMap) -> Option<u64> {
    text(metadata, "balsa-index")?.parse().ok()
}

/// `balsa-replayed`, in the same places.
pub(super) fn replayed(metadata: &MetadataMap) -> bool {
    text(metadata, "balsa-replayed") == Some("true")
}

/// A metadata value that is text.
pub(super) fn text<'a>(metadata: &'a MetadataMap, name: &str) -> Option<&'a str> {
    metadata.get(name)?.to_str().ok()
}
