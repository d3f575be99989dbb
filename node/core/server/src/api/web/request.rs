//! The message of a request: where it is, how it is compressed, and its translation to gRPC.

use std::sync::Arc;

use balsa_protocol::Reason;
use balsa_protocol::limits::{REQUEST_BYTES_MAX, REQUEST_TEXT_BYTES_MAX};
use balsa_protojson::Plan;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use futures::stream;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Request};
use http_body::Frame;
use http_body_util::{BodyExt, Either, StreamBody};
use tokio::time::timeout;
use tonic::Status;
use tonic::metadata::MetadataValue;

use super::format::{Format, Protocol};
use super::query::Query;
use super::unread::Sent;
use super::{SMALL_BYTES, gateway};
use crate::api::schema::{raw, rest};
use crate::api::wire::message::{self, ClientBody, PREFIX_BYTES, RECEIVE_TIMEOUT, late};
use crate::api::wire::status::failure;
use crate::api::wire::{gzip, json};
use crate::transport::{Charge, Share, Usage};

/// Where the message of a request is.
pub(super) enum Source {
    /// In the body alone: the query must not name a field.
    Body(Query),
    /// In the parameter `message`, or each field in a parameter.
    Query { query: Query, is_stream: bool },
    /// Fields in the path, in the query and in the body.
    Rest(rest::Call, Query),
}

/// Reads the message of one request.
struct Reader {
    format: &'static Format,
    input: Plan,
    /// Whether the whole body is compressed.
    body_is_gzip: bool,
    /// Whether a message with a prefix may be.
    frame_is_gzip: bool,
    /// Of the body, and of what is inflated.
    charge: Charge,
}

/// The same request in gRPC. Its body is read and converted when the call needs it.
pub(super) fn to_grpc(
    mut request: Request<Sent>,
    (format, source): (&'static Format, Source),
    input: Plan,
    usage: &Arc<Usage>,
) -> Result<Request<ClientBody>, Status> {
    let headers = request.headers_mut();
    let gzip_in = |name: &str| is_gzip(headers.get(name).map(HeaderValue::as_bytes));
    let body_is_gzip = gzip_in(CONTENT_ENCODING.as_str())?;
    let frame_is_gzip = match format.protocol {
        Protocol::ConnectStream => gzip_in("connect-content-encoding")?,
        // Another encoding is an error only if a message uses it.
        _ => gzip_in("grpc-encoding").unwrap_or(false),
    };
    if frame_is_gzip {
        headers.remove("grpc-encoding");
    }
    let has_prefixes = matches!(format.protocol, Protocol::ConnectStream | Protocol::GrpcWeb);
    let checked = match &source {
        Source::Body(query) => query.expect_no_field_of(input.descriptor()),
        _ => Ok(()),
    };
    if has_prefixes && checked.is_ok() && !(format.is_json || body_is_gzip || frame_is_gzip) {
        // As in gRPC. It can be larger than messages that are converted: a pushed module.
        return Ok(request.map(|body| Either::Right(body.boxed_unsync())));
    }
    let content_type = headers.get(CONTENT_TYPE).cloned();
    let charge = usage.charge(Share::Bytes);
    let mut reader = Reader { format, input, body_is_gzip, frame_is_gzip, charge };
    Ok(request.map(|body| {
        let framed = async move {
            // Only a caller that is allowed learns what the fields are.
            checked?;
            let message = match source {
                Source::Body(_) => reader.of_body(body).await?,
                Source::Query { query, is_stream } => reader.of_query(&query, is_stream).await?,
                Source::Rest(call, query) if call.is_stream => {
                    return reader.of_stream(call, &query, body).await.map(Frame::data);
                }
                Source::Rest(call, query) => {
                    reader.of_rest(call, &query, content_type, body).await?
                }
            };
            let mut framed = BytesMut::with_capacity(PREFIX_BYTES + message.len());
            message::frame(&message, &mut framed);
            Ok(Frame::data(framed.freeze()))
        };
        Either::Right(StreamBody::new(stream::once(framed)).boxed_unsync())
    }))
}

impl Reader {
    async fn of_body(&mut self, body: Sent) -> Result<Bytes, Status> {
        let body = self.collect(body, self.bytes_max()).await?;
        let message = match self.format.protocol {
            Protocol::ConnectStream | Protocol::GrpcWeb => self.unframe(body).await?,
            Protocol::GrpcWebText => self.unframe(from_base64(&body)?).await?,
            _ => body,
        };
        self.decode(message).await
    }

    async fn of_query(&mut self, query: &Query, is_stream: bool) -> Result<Bytes, Status> {
        let fields = query.fields_of(self.input.descriptor(), is_stream)?;
        if !fields.is_empty() {
            return self.join(rest::Call::default(), Bytes::new(), fields).await;
        }
        let mut message = query.message()?;
        if is_gzip(query.get("compression"))? {
            message = self.inflate(message, self.bytes_max()).await?;
        }
        self.decode(message).await
    }

    async fn of_rest(
        &mut self,
        call: rest::Call,
        query: &Query,
        content_type: Option<HeaderValue>,
        body: Sent,
    ) -> Result<Bytes, Status> {
        if !call.takes_raw(self.input.descriptor()) {
            let body = self.collect(body, REQUEST_TEXT_BYTES_MAX).await?;
            return self.join(call, body, query.fields()?).await;
        }
        let data = self.collect(body, REQUEST_BYTES_MAX).await?;
        let is_cheap = data.len() <= SMALL_BYTES;
        let body = json::convert(is_cheap, move || {
            let content_type = content_type.as_ref().map(HeaderValue::as_bytes);
            Ok(raw::to_json(&String::from_utf8_lossy(content_type.unwrap_or_default()), &data))
        });
        let body = body.await?;
        self.charge.cover(body.len())?;
        self.join(call, body, query.fields()?).await
    }

    /// All requests in a body, with their prefixes.
    async fn of_stream(
        &mut self,
        call: rest::Call,
        query: &Query,
        body: Sent,
    ) -> Result<Bytes, Status> {
        let body = timeout(RECEIVE_TIMEOUT, self.collect(body, REQUEST_TEXT_BYTES_MAX)).await;
        let (body, mut all) = (body.map_err(|_| late())??, BytesMut::new());
        let texts = json::convert(body.len() <= SMALL_BYTES, move || gateway::requests(&body));
        for text in texts.await? {
            let message = self.join(call.clone(), text, query.fields()?).await?;
            self.charge.add(message.len())?;
            message::frame(&message, &mut all);
            // Many cheap conversions would add up.
            tokio::task::yield_now().await;
        }
        Ok(all.freeze())
    }

    /// The message with the fields of the path, of the body and of the query.
    async fn join(
        &mut self,
        call: rest::Call,
        body: Bytes,
        query: Vec<(String, String)>,
    ) -> Result<Bytes, Status> {
        let input = self.input.descriptor().clone();
        let kind = call.body_kind(&input);
        let text = json::parse(body, kind, move |body| call.message(body, &query, &input)).await?;
        self.charge.cover(text.len())?;
        json::read(text, &self.input).await
    }

    /// The message in protobuf.
    async fn decode(&self, message: Bytes) -> Result<Bytes, Status> {
        if self.format.is_json { json::read(message, &self.input).await } else { Ok(message) }
    }

    /// The call has its own limit for the converted message.
    fn bytes_max(&self) -> usize {
        let is_text = self.format.is_json || self.format.protocol == Protocol::GrpcWebText;
        if is_text { REQUEST_TEXT_BYTES_MAX } else { REQUEST_BYTES_MAX }
    }

    async fn collect(&mut self, body: Sent, max: usize) -> Result<Bytes, Status> {
        let body = message::collect(body, &mut self.charge, max).await?;
        if self.body_is_gzip { self.inflate(body, max).await } else { Ok(body) }
    }

    /// The only message in a body, without its prefix.
    async fn unframe(&mut self, body: Bytes) -> Result<Bytes, Status> {
        if !self.frame_is_gzip || body.first() != Some(&1) {
            return message::finish(body);
        }
        let mut body = BytesMut::from(body);
        body[0] = 0;
        self.inflate(message::finish(body.freeze())?, self.bytes_max()).await
    }

    /// Connect does not compress an empty message.
    async fn inflate(&mut self, data: Bytes, max: usize) -> Result<Bytes, Status> {
        let inflated = if data.is_empty() { data } else { gzip::inflate(data, max).await? };
        self.charge.add(inflated.len())?;
        Ok(inflated)
    }
}

/// Whether an encoding is gzip. Fails for other kinds of compression.
fn is_gzip(encoding: Option<&[u8]>) -> Result<bool, Status> {
    let Some(encoding) = encoding.filter(|it| !it.eq_ignore_ascii_case(b"identity")) else {
        return Ok(false);
    };
    if encoding.eq_ignore_ascii_case(b"gzip") {
        return Ok(true);
    }
    let encoding = String::from_utf8_lossy(&encoding[..encoding.len().min(64)]);
    let why = format!("the request has the encoding {encoding}; use gzip or identity");
    let mut status = Status::unimplemented(why);
    status.metadata_mut().insert("accept-encoding", MetadataValue::from_static("gzip"));
    Err(status)
}

fn from_base64(text: &[u8]) -> Result<Bytes, Status> {
    STANDARD.decode(text).map(Bytes::from).map_err(|error| {
        failure(Reason::InvalidMessage, &format!("the request is not in base64: {error}"))
    })
}

/// Sets gRPC's timeout, up to eight digits and a unit, to that of Connect, up to ten digits of
/// milliseconds.
pub(super) fn set_timeout(headers: &mut HeaderMap) -> Result<(), Status> {
    let timeout = message::once(headers, "connect-timeout-ms", Reason::InvalidMetadata)?;
    let Some(milliseconds) = timeout else { return Ok(()) };
    let is_valid = milliseconds.bytes().all(|byte| byte.is_ascii_digit());
    let timeout = match milliseconds.len() {
        1..=8 if is_valid => format!("{milliseconds}m"),
        9..=10 if is_valid => format!("{}S", &milliseconds[..milliseconds.len() - 3]),
        _ => {
            let message = "connect-timeout-ms is not one to ten digits";
            return Err(failure(Reason::InvalidMetadata, message));
        }
    };
    let timeout = HeaderValue::try_from(timeout).expect("digits and a letter are valid");
    headers.insert("grpc-timeout", timeout);
    Ok(())
}
