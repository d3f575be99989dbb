//! The protocols of the web, translated from and to gRPC.
//!
//! | | body | status |
//! |---|---|---|
//! | Connect, one message | the message | HTTP's status, and JSON |
//! | Connect, a stream | messages with gRPC's prefix | the last message, with flag 2 |
//! | gRPC-Web | the same | the last message, with flag 128 |

use std::sync::Arc;

use balsa_consensus::service::ServiceError;
use balsa_engine::wasm::MethodKind;
use balsa_protocol::Reason;
use balsa_protocol::limits::REQUEST_BYTES_MAX;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use futures::stream;
use http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, Either, Full, StreamBody};
use hyper::body::Incoming;
use prost_reflect::MessageDescriptor;
use tonic::body::Body;
use tonic::{Code, Status};

use super::query::Query;
use super::{json, rest};
use crate::api::message::{self, ClientBody};
use crate::api::status::{failure, of_error};
use crate::transport::{Share, Usage};

/// The encoding of a request and of its response.
#[derive(Debug)]
pub(super) struct Format {
    content_type: &'static str,
    protocol: Protocol,
    is_json: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    /// For methods that return one message.
    Connect,
    /// For those that return a stream.
    ConnectStream,
    GrpcWeb,
    /// The same in base64.
    GrpcWebText,
}

const fn format(content_type: &'static str, protocol: Protocol, is_json: bool) -> Format {
    Format { content_type, protocol, is_json }
}

pub(super) static JSON: Format = format("application/json", Protocol::Connect, true);
static PROTO: Format = format("application/proto", Protocol::Connect, false);
static OTHERS: [Format; 7] = [
    format("application/connect+json", Protocol::ConnectStream, true),
    format("application/connect+proto", Protocol::ConnectStream, false),
    format("application/grpc-web", Protocol::GrpcWeb, false),
    format("application/grpc-web+proto", Protocol::GrpcWeb, false),
    format("application/grpc-web+json", Protocol::GrpcWeb, true),
    format("application/grpc-web-text", Protocol::GrpcWebText, false),
    format("application/grpc-web-text+proto", Protocol::GrpcWebText, false),
];

/// Where the message of a request is.
pub(super) enum Source {
    Body,
    Query(Query),
    /// Fields in the path, in the query and in the body, which is JSON.
    Rest(rest::Call, Query),
}

/// What the conversion of a response needs.
pub(super) struct Output {
    pub(super) message: MessageDescriptor,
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

    pub(super) fn has_streams(&self) -> bool {
        self.protocol != Protocol::Connect
    }

    pub(super) fn has_single_messages(&self) -> bool {
        self.protocol != Protocol::ConnectStream
    }

    /// Refuses a compressed request, and sets gRPC's timeout to that of Connect.
    pub(super) fn read_headers(&self, headers: &mut HeaderMap) -> Result<(), Status> {
        let encoding = match self.protocol {
            Protocol::ConnectStream => headers.get("connect-content-encoding"),
            _ => headers.get(CONTENT_ENCODING),
        };
        if let Some(encoding) = encoding.filter(|encoding| *encoding != "identity") {
            return Err(compressed(encoding.as_bytes()));
        }
        let timeout = message::once(headers, "connect-timeout-ms", Reason::InvalidMetadata)?;
        if let Some(timeout) = timeout.map(grpc_timeout) {
            headers.insert("grpc-timeout", timeout?);
        }
        Ok(())
    }

    /// The same request in gRPC. Its body is read and converted when the call needs it.
    pub(super) fn request(
        &'static self,
        request: Request<Incoming>,
        source: Source,
        input: MessageDescriptor,
        usage: &Arc<Usage>,
    ) -> Request<ClientBody> {
        let has_prefixes = matches!(self.protocol, Protocol::ConnectStream | Protocol::GrpcWeb);
        if has_prefixes && !self.is_json && matches!(source, Source::Body) {
            // As in gRPC. It can be larger than messages that are converted: a pushed module.
            return request.map(Either::Left);
        }
        let mut charge = usage.charge(Share::Bytes);
        request.map(|body| {
            let message = async move {
                let sent = match source {
                    Source::Body => message::collect(body, &mut charge, REQUEST_BYTES_MAX).await?,
                    Source::Query(query) => query.message()?,
                    Source::Rest(call, query) => {
                        let body = message::collect(body, &mut charge, REQUEST_BYTES_MAX).await?;
                        let (kind, fields) = (call.body_kind(&input), input.clone());
                        let join = move |body: &[u8]| call.message(body, &query, &fields);
                        json::parse(body, kind, join).await?
                    }
                };
                self.to_grpc(sent, input).await.map(Frame::data)
            };
            Either::Right(StreamBody::new(stream::once(message)).boxed_unsync())
        })
    }

    /// The message with its prefix.
    async fn to_grpc(&self, sent: Bytes, input: MessageDescriptor) -> Result<Bytes, Status> {
        let mut message = match self.protocol {
            Protocol::Connect => sent,
            Protocol::ConnectStream | Protocol::GrpcWeb => message::finish(sent)?,
            Protocol::GrpcWebText => return from_base64(&sent),
        };
        if self.is_json {
            message = json::read(message, input).await?;
        }
        let mut framed = BytesMut::with_capacity(message::PREFIX_BYTES + message.len());
        message::frame(&message, &mut framed);
        Ok(framed.freeze())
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
            return Response::from_parts(head, self.stream(body, output));
        }
        match self.single_message(body, &output).await {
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
            Protocol::Connect => {
                content_type = JSON.content_type;
                *response.status_mut() = http_status(&status);
                *response.body_mut() = Body::new(Full::from(json::error(&status)));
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

    /// The message of a successful call.
    async fn single_message(&self, body: Body, output: &Output) -> Result<Bytes, Status> {
        let body = body.collect().await?;
        let status = body.trailers().and_then(Status::from_header_map);
        match status.filter(|status| status.code() != Code::Ok) {
            Some(status) => Err(status),
            None => message::finish(self.messages(body.to_bytes(), output).await?),
        }
    }

    fn stream(&'static self, body: Body, output: Output) -> Body {
        let next = move |open: Option<(Body, Output)>| async move {
            let (mut body, output) = open?;
            let frame = body.frame().await?;
            let frame = frame.unwrap_or_else(|status| message::trailers(Some(status)));
            let trailers = match frame.into_data() {
                Ok(data) => match self.messages(data, &output).await {
                    Ok(data) => return Some((Ok(Frame::data(data)), Some((body, output)))),
                    Err(status) => message::trailers(Some(status)),
                },
                Err(trailers) => trailers,
            };
            Some((Ok::<_, Status>(Frame::data(self.end(trailers))), None))
        };
        Body::new(StreamBody::new(stream::unfold(Some((body, output)), next)))
    }

    /// Messages with their prefixes, converted to this format.
    async fn messages(&self, data: Bytes, output: &Output) -> Result<Bytes, Status> {
        if self.is_json {
            output.charge(json::write(data, output.message.clone()).await?)
        } else if self.protocol == Protocol::GrpcWebText {
            output.charge(STANDARD.encode(data).into())
        } else {
            Ok(data)
        }
    }

    /// The message that ends a stream.
    fn end(&self, trailers: Frame<Bytes>) -> Bytes {
        let trailers = trailers.into_trailers().unwrap_or_default();
        let (flag, text) = match self.protocol {
            Protocol::Connect | Protocol::ConnectStream => (2, json::end(&trailers)),
            Protocol::GrpcWeb | Protocol::GrpcWebText => {
                let line = |(name, value): (&http::HeaderName, &HeaderValue)| {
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

/// The error for a compressed request.
pub(super) fn compressed(encoding: &[u8]) -> Status {
    let encoding = String::from_utf8_lossy(encoding);
    Status::unimplemented(format!("the request has the encoding {encoding}; use identity"))
}

fn from_base64(text: &[u8]) -> Result<Bytes, Status> {
    STANDARD.decode(text).map(Bytes::from).map_err(|error| {
        failure(Reason::InvalidMessage, &format!("the request is not in base64: {error}"))
    })
}

/// Converts a timeout of Connect, up to ten digits of milliseconds, to that of gRPC, up to eight
/// digits and a unit.
fn grpc_timeout(milliseconds: &str) -> Result<HeaderValue, Status> {
    let is_valid = milliseconds.bytes().all(|byte| byte.is_ascii_digit());
    let timeout = match milliseconds.len() {
        1..=8 if is_valid => format!("{milliseconds}m"),
        9..=10 if is_valid => format!("{}S", &milliseconds[..milliseconds.len() - 3]),
        _ => {
            let message = "connect-timeout-ms is not one to ten digits";
            return Err(failure(Reason::InvalidMetadata, message));
        }
    };
    Ok(HeaderValue::try_from(timeout).expect("digits and a letter are valid"))
}

/// The HTTP status of an error, as Connect defines it.
fn http_status(status: &Status) -> StatusCode {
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
