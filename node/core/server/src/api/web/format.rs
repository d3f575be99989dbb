//! The protocols of the web, translated from and to gRPC.
//!
//! | | body | status |
//! |---|---|---|
//! | Connect, one message | the message | HTTP's status, and JSON |
//! | Connect, a stream | messages with gRPC's prefix | the last message, with flag 2 |
//! | gRPC-Web | the same | the last message, with flag 128 |
//! | JSON lines | `{"result": message}` on each line | the last line |
//! | server-sent events | an event for each message | the event `end` |
//! | frames, for live queries | as Connect's stream, with empty messages as filler | both of Connect's |

use std::sync::Arc;
use std::time::Duration;

use balsa_engine::wasm::MethodKind;
use balsa_protocol::{LIVE_WATCH, Reason};
use balsa_protojson::Plan;
use balsa_replica::service::ServiceError;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use futures::stream;
use http::header::{ACCEPT, CONTENT_SECURITY_POLICY, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody};
use prost_reflect::FieldDescriptor;
use tokio::time::timeout;
use tonic::body::Body;
use tonic::{Code, Status};

use super::query::Query;
use super::{SMALL_BYTES, gateway, part};
use crate::api::schema::raw;
use crate::api::wire::compress::Way;
use crate::api::wire::status::of_error;
use crate::api::wire::{json, large, message};
use crate::transport::{Charge, Share, Usage};

/// After this long without a message, a stream sends its filler. Proxies usually close a response
/// that is silent for 30 or 60 seconds.
const QUIET_MAX: Duration = Duration::from_secs(15);

const MARK: &str = "{\"caughtUp\":true}\n";

/// The encoding of a request and of its response.
#[derive(Debug)]
pub(super) struct Format {
    content_type: &'static str,
    pub(super) protocol: Protocol,
    pub(super) is_json: bool,
    /// Whether it has the manners of a [`gateway`].
    pub(super) is_gateway: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Protocol {
    /// For methods that return one message.
    Connect,
    /// For those that return a stream.
    ConnectStream,
    GrpcWeb,
    /// The same in base64.
    GrpcWebText,
    /// Streams of responses to requests in plain JSON.
    Lines,
    Events,
    /// Its results are not in base64, which would hide their text from compression.
    Frames,
}

const fn format(content_type: &'static str, protocol: Protocol, is_json: bool) -> Format {
    Format { content_type, protocol, is_json, is_gateway: false }
}

pub(super) static JSON: Format = format("application/json", Protocol::Connect, true);
pub(super) static GATEWAY: Format = Format { is_gateway: true, ..JSON };
static GATEWAY_LINES: Format = Format { protocol: Protocol::Lines, ..GATEWAY };
static PROTO: Format = format("application/proto", Protocol::Connect, false);
static LINES: Format = format("application/x-ndjson", Protocol::Lines, true);
/// With [`MARK`], whenever a live stream has caught up.
static MARKED_LINES: Format = format("application/x-ndjson;mark=caught-up", Protocol::Lines, true);
static EVENTS: Format = format("text/event-stream", Protocol::Events, true);
static FRAMES: Format = format("application/connect+proto;filler=empty", Protocol::Frames, false);
static OTHERS: [Format; 7] = [
    format("application/connect+json", Protocol::ConnectStream, true),
    format("application/connect+proto", Protocol::ConnectStream, false),
    format("application/grpc-web", Protocol::GrpcWeb, false),
    format("application/grpc-web+proto", Protocol::GrpcWeb, false),
    format("application/grpc-web+json", Protocol::GrpcWeb, true),
    format("application/grpc-web-text", Protocol::GrpcWebText, false),
    format("application/grpc-web-text+proto", Protocol::GrpcWebText, false),
];

/// What the conversion of a response needs.
pub(super) struct Output {
    pub(super) message: Plan,
    /// The only field of it that is sent.
    pub(super) field: Option<FieldDescriptor>,
    /// Whether that, or else the message, is sent as a [`raw`] body.
    pub(super) is_raw: bool,
    pub(super) kind: MethodKind,
    /// Of the client.
    pub(super) usage: Arc<Usage>,
}

impl Output {
    /// Charges converted messages to their client.
    fn charge(&self, data: Bytes) -> Result<Bytes, Status> {
        match (self.usage.take(Share::Bytes, data.len()), self.kind) {
            (Ok(charge), _) => Ok(message::charged(data, charge)),
            // It was applied, and a retry with its key gets the reply.
            (Err(_), MethodKind::Command) => Err(of_error(ServiceError::OutcomeUnknown)),
            (Err(full), MethodKind::Query) => Err(full.into()),
        }
    }
}

impl Format {
    /// The format of a request with these headers.
    pub(super) fn in_headers(headers: &HeaderMap) -> Option<&'static Self> {
        let content_type = headers.get(CONTENT_TYPE)?.to_str().ok()?;
        let name = content_type.split(';').next()?.trim();
        let is_named = |format: &&Self| format.content_type.eq_ignore_ascii_case(name);
        [&JSON, &PROTO].into_iter().chain(&OTHERS).find(is_named)
    }

    /// The format of a GET request.
    pub(super) fn in_query(query: &Query) -> Option<&'static Self> {
        match query.get("encoding") {
            None | Some(b"json") => Some(&JSON),
            Some(b"proto") => Some(&PROTO),
            Some(_) => None,
        }
    }

    pub(super) fn is_plain_json(&self) -> bool {
        self.protocol == Protocol::Connect && self.is_json
    }

    /// The format of a stream of responses to a request with this format, path and headers.
    pub(super) fn of_stream(&'static self, path: &str, headers: &HeaderMap) -> &'static Self {
        let accepts = |format: &Self| {
            let mut accepted = headers.get_all(ACCEPT).iter().filter_map(|it| it.to_str().ok());
            accepted.any(|it| it.replace([' ', '"'], "").contains(format.content_type))
        };
        match self.is_plain_json() {
            true if self.is_gateway => &GATEWAY_LINES,
            true if path == LIVE_WATCH && accepts(&FRAMES) => &FRAMES,
            true if accepts(&EVENTS) => &EVENTS,
            true if accepts(&MARKED_LINES) => &MARKED_LINES,
            true => &LINES,
            false => self,
        }
    }

    /// The ways in which its responses can be compressed, the best one first.
    pub(super) fn ways(&self) -> &'static [Way] {
        match self.protocol {
            Protocol::Connect => &[Way::Whole],
            Protocol::ConnectStream => &[Way::Connect, Way::Stream],
            Protocol::GrpcWeb => &[Way::Grpc, Way::Stream],
            // Its results cannot be told apart.
            Protocol::GrpcWebText => &[],
            // Some of its clients parse chunks.
            Protocol::Lines if self.is_gateway => &[],
            Protocol::Lines | Protocol::Events | Protocol::Frames => &[Way::Stream],
        }
    }

    pub(super) fn has_marks(&self) -> bool {
        self.content_type == MARKED_LINES.content_type
    }

    pub(super) fn has_streams(&self) -> bool {
        self.protocol != Protocol::Connect || self.is_json
    }

    pub(super) fn has_single_messages(&self) -> bool {
        self.protocol != Protocol::ConnectStream
    }

    /// The response for this format.
    pub(super) async fn response(
        &'static self,
        response: Response<Body>,
        output: Output,
    ) -> Response<Body> {
        let (mut head, body) = response.into_parts();
        if let Some(status) = Status::from_header_map(&head.headers) {
            return self.failure(status, HeaderMap::new());
        }
        head.headers.insert(CONTENT_TYPE, HeaderValue::from_static(self.content_type));
        if self.protocol != Protocol::Connect {
            // Otherwise, nginx holds messages back until its buffer is full.
            head.headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
            let body = self.stream(body, output, QUIET_MAX);
            let body = if self.is_gateway { gateway::in_chunks(body) } else { body };
            return Response::from_parts(head, body);
        }
        match self.single_message(body, &output, &mut head.headers).await {
            Ok(message) => Response::from_parts(head, Body::new(Full::from(message))),
            Err(status) => self.failure(status, head.headers),
        }
    }

    /// The response of a call without messages, with these headers.
    pub(super) fn failure(&self, mut status: Status, mut headers: HeaderMap) -> Response<Body> {
        headers.extend(std::mem::take(status.metadata_mut()).into_headers());
        let mut response = Response::new(Body::empty());
        let mut content_type = self.content_type;
        match self.protocol {
            Protocol::Connect | Protocol::Lines | Protocol::Events | Protocol::Frames => {
                content_type = JSON.content_type;
                *response.status_mut() = http_status(&status);
                *response.body_mut() = Body::new(Full::from(self.error(&status)));
            }
            Protocol::ConnectStream => {
                let end = self.end(message::trailers(Some(status)));
                *response.body_mut() = Body::new(Full::from(end));
            }
            Protocol::GrpcWeb | Protocol::GrpcWebText => {
                status.add_header(&mut headers).expect("`status` makes valid headers");
            }
        }
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
        *response.headers_mut() = headers;
        response
    }

    /// An error in JSON.
    fn error(&self, status: &Status) -> Vec<u8> {
        match self.is_gateway {
            true => gateway::error(status, http_status(status), self.protocol == Protocol::Lines),
            false => json::error(status),
        }
    }

    /// The message of a successful call. Its trailers are added to `headers`.
    async fn single_message(
        &'static self,
        body: Body,
        output: &Output,
        headers: &mut HeaderMap,
    ) -> Result<Bytes, Status> {
        let body =
            large::joined(body, output.usage.clone(), output.kind, self.is_json && !output.is_raw);
        let body = body.collect().await?;
        let status = body.trailers().and_then(Status::from_header_map);
        let mut status = status.unwrap_or_else(|| Status::ok(""));
        if status.code() != Code::Ok {
            return Err(status);
        }
        for (name, value) in &std::mem::take(status.metadata_mut()).into_headers() {
            if let Ok(name) = HeaderName::try_from(format!("trailer-{name}")) {
                headers.append(name, value.clone());
            }
        }
        if !output.is_raw {
            return message::finish(self.messages(body.to_bytes(), output, None).await?);
        }
        let message = message::finish(body.to_bytes())?;
        let (content_type, data) = raw::of_response(message, output.field.as_ref())?;
        headers.insert(CONTENT_TYPE, content_type);
        // A page of a module must not run with the origin of the console.
        headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static("sandbox"));
        Ok(data)
    }

    fn stream(&'static self, body: Body, output: Output, quiet_max: Duration) -> Body {
        let body = large::joined(body, output.usage.clone(), output.kind, self.is_json);
        let next = move |open: Option<(Body, Output)>| async move {
            let (mut body, output) = open?;
            let frame = match self.filler() {
                None => body.frame().await?,
                Some(filler) => match timeout(quiet_max, body.frame()).await {
                    Ok(frame) => frame?,
                    Err(_) => return Some((Ok(Frame::data(filler)), Some((body, output)))),
                },
            };
            let frame = frame.unwrap_or_else(|status| message::trailers(Some(status)));
            let trailers = match frame.into_data() {
                Ok(data) if data.is_empty() && self.has_marks() => {
                    return Some((Ok(Frame::data(MARK.into())), Some((body, output))));
                }
                Ok(data) => match self.streamed(data, &mut body, &output).await {
                    Ok(data) => return Some((Ok(Frame::data(data)), Some((body, output)))),
                    Err(status) => message::trailers(Some(status)),
                },
                Err(trailers) => trailers,
            };
            Some((Ok::<_, Status>(Frame::data(self.end(trailers))), None))
        };
        Body::new(StreamBody::new(stream::unfold(Some((body, output)), next)))
    }

    /// Converts what begins with this frame of a stream.
    async fn streamed(
        &'static self,
        first: Bytes,
        body: &mut Body,
        output: &Output,
    ) -> Result<Bytes, Status> {
        if !self.is_json && self.protocol != Protocol::GrpcWebText {
            return Ok(first);
        }
        let convert = async {
            let (whole, room, kept) = large::join_pieces(first, body, &output.usage).await?;
            Ok(message::charged(self.messages(whole, output, room).await?, kept))
        };
        // Each waiting stream would have room for it.
        Box::pin(convert).await
    }

    /// What clients ignore between two messages. Connect and gRPC-Web have nothing of the kind.
    fn filler(&self) -> Option<Bytes> {
        match self.protocol {
            _ if self.is_gateway => None,
            // Not an empty line, which is not JSON.
            Protocol::Lines => Some(" ".into()),
            Protocol::Events => Some(":\n\n".into()),
            Protocol::Frames => Some(Bytes::from_static(&[0; message::PREFIX_BYTES])),
            _ => None,
        }
    }

    /// Messages with their prefixes, converted to this format. `room` covers the copies in between.
    async fn messages(
        &'static self,
        data: Bytes,
        output: &Output,
        room: Option<Charge>,
    ) -> Result<Bytes, Status> {
        let converted = if self.is_json {
            let max = json::bytes_max(&output.usage);
            let texts = json::write(data, &output.message, self.is_gateway, max).await?;
            let field = output.field.clone();
            if field.is_none() && !matches!(self.protocol, Protocol::Lines | Protocol::Events) {
                texts
            } else {
                let texts = if room.is_some() { texts } else { output.charge(texts)? };
                let is_cheap = texts.len() <= SMALL_BYTES;
                json::convert(is_cheap, move || Ok(self.arrange(texts, field.as_ref()))).await?
            }
        } else if self.protocol == Protocol::GrpcWebText {
            STANDARD.encode(data).into()
        } else {
            return Ok(data);
        };
        drop(room);
        output.charge(converted)
    }

    /// Turns JSON with prefixes into lines or events, and leaves only `field` of each message.
    fn arrange(&self, mut texts: Bytes, field: Option<&FieldDescriptor>) -> Bytes {
        let mut all = BytesMut::new();
        while let Some(mut text) = message::next(&mut texts) {
            if let Some(field) = field {
                text = part::of(text, field, self.is_gateway);
            }
            let parts: [&[u8]; 3] = match self.protocol {
                Protocol::Lines => [b"{\"result\":", &text, b"}\n"],
                Protocol::Events => [b"data: ", &text, b"\n\n"],
                _ => {
                    message::frame(&text, &mut all);
                    continue;
                }
            };
            parts.iter().for_each(|part| all.extend_from_slice(part));
        }
        all.freeze()
    }

    /// The message that ends a stream.
    fn end(&self, trailers: Frame<Bytes>) -> Bytes {
        let trailers = trailers.into_trailers().unwrap_or_default();
        let (flag, text) = match self.protocol {
            _ if self.is_gateway => {
                let error = Status::from_header_map(&trailers).filter(|it| it.code() != Code::Ok);
                return error.map(|status| self.error(&status)).unwrap_or_default().into();
            }
            Protocol::Lines => return [&json::end(&trailers)[..], b"\n"].concat().into(),
            Protocol::Events => {
                return [b"event: end\ndata: ", &json::end(&trailers)[..], b"\n\n"].concat().into();
            }
            Protocol::Connect | Protocol::ConnectStream | Protocol::Frames => {
                (2, json::end(&trailers))
            }
            Protocol::GrpcWeb | Protocol::GrpcWebText => {
                let line = |(name, value): (&HeaderName, &HeaderValue)| {
                    [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat()
                };
                (128, trailers.iter().flat_map(line).collect())
            }
        };
        let mut framed = BytesMut::new();
        message::frame(&text, &mut framed);
        framed[0] = flag;
        match self.protocol {
            Protocol::GrpcWebText => STANDARD.encode(framed).into(),
            _ => framed.freeze(),
        }
    }
}

/// The HTTP status of an error, as Connect defines it.
pub(super) fn http_status(status: &Status) -> StatusCode {
    let code = match status.code() {
        Code::Ok => 200,
        Code::InvalidArgument | Code::FailedPrecondition | Code::OutOfRange => 400,
        Code::Unauthenticated => 401,
        Code::PermissionDenied => 403,
        Code::NotFound => 404,
        Code::Unimplemented if json::has_reason(status, Reason::UnknownMethod) => 404,
        Code::AlreadyExists | Code::Aborted => 409,
        Code::ResourceExhausted => 429,
        Code::Cancelled => 499,
        Code::Unknown | Code::Internal | Code::DataLoss => 500,
        Code::Unimplemented => 501,
        Code::Unavailable => 503,
        Code::DeadlineExceeded => 504,
    };
    StatusCode::from_u16(code).expect("it is a valid one")
}

#[cfg(test)]
mod tests {
    use prost_reflect::DescriptorPool;

    use super::*;

    fn output() -> Output {
        let message = DescriptorPool::global().get_message_by_name("google.protobuf.Empty");
        let (message, usage) = (message.unwrap(), Usage::for_test());
        let message = balsa_protojson::Plans::new(message.parent_pool()).of(&message);
        Output { message, field: None, is_raw: false, kind: MethodKind::Query, usage }
    }

    #[tokio::test]
    async fn a_quiet_stream_sends_what_its_clients_ignore() {
        for (format, filler) in [(&LINES, " "), (&EVENTS, ":\n\n"), (&FRAMES, "\0\0\0\0\0")] {
            let quiet = StreamBody::new(stream::pending::<Result<Frame<Bytes>, Status>>());
            let mut body = format.stream(Body::new(quiet), output(), Duration::from_millis(1));
            for _ in 0..2 {
                assert_eq!(body.frame().await.unwrap().unwrap().into_data().unwrap(), filler);
            }
        }
    }

    #[tokio::test]
    async fn trailers_of_a_single_message_are_headers_with_a_prefix() {
        let mut trailers = message::trailers(None).into_trailers().unwrap();
        trailers.append("cost", 1.into());
        trailers.append("cost", 2.into());
        let frames = [Frame::data(Bytes::from_static(&[0; 5])), Frame::trailers(trailers)];
        let body = Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Status>))));
        let response = Response::builder().header("shard", "a").body(body).unwrap();
        let response = JSON.response(response, output()).await;
        let header =
            |(name, value): (_, &HeaderValue)| format!("{name}: {}", value.to_str().unwrap());
        let headers: Vec<_> = response.headers().iter().map(header).collect();
        let json = "content-type: application/json";
        assert_eq!(headers, ["shard: a", json, "trailer-cost: 1", "trailer-cost: 2"]);
    }
}
