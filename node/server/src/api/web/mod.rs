//! Calls from `curl`, browsers and webhooks: the Connect protocol, with JSON or protobuf, and
//! gRPC-Web, over HTTP/1.1 and HTTP/2.
//!
//! A request becomes the gRPC request of the same call, which [`GrpcService`] answers. So all
//! limits, access rules and metrics are the same. The request is read when the call reads it. Its
//! [`Format`] translates both ways, with messages in JSON by [`json`], and the parameters of a URL
//! by [`query`], within a [`cost`]. Methods can also have [`rest`] paths, and [`openapi`] describes
//! all of them. [`origins`] tells which web pages may call.

mod cost;
mod format;
mod json;
mod openapi;
mod origins;
mod query;
pub(super) mod rest;

use std::sync::Arc;

use balsa_consensus::metrics::Metrics;
use balsa_consensus::service::{AdminBackend, Backend};
use balsa_consensus::traces::Traces;
use balsa_engine::wasm::MethodKind;
use balsa_protocol::limits::CALL_BYTES;
use bytes::Bytes;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ALLOW, CACHE_CONTROL, CONTENT_TYPE, IF_NONE_MATCH,
    X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Version};
use http_body_util::{Either, Full};
use hyper::body::Incoming;
use prost_reflect::MethodDescriptor;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;

use self::format::{Format, JSON, Output, Source};
pub(crate) use self::origins::Origins;
use self::query::Query;
use super::access::Access;
use super::call::GrpcService;
use super::message;
use crate::console;
use crate::transport::{Service, Share, Usage};

const HELP: &str = "\
This port serves gRPC over HTTP/2, and JSON, Connect and gRPC-Web also over HTTP/1.1:

  curl -H 'content-type: application/json' -d '{\"key\": \"aGVsbG8=\"}' \\
      http://127.0.0.1:6000/kvstore.v1.KvStore/Get

Probes and metrics are at http_addr, port 6080 unless configured otherwise.
";

/// The API for clients.
pub(crate) struct ClientApi<B: Backend> {
    grpc: GrpcService<B>,
    origins: Origins,
}

impl<B: Backend + AdminBackend> ClientApi<B> {
    /// `stopping` is cancelled when the node stops.
    pub(crate) fn new(
        backend: B,
        traces: Traces,
        metrics: Arc<Metrics>,
        stopping: CancellationToken,
        access: Access,
    ) -> Self {
        let origins = access.origins.clone();
        Self { grpc: GrpcService::new(backend, traces, metrics, stopping, access), origins }
    }

    /// Answers a request that is not gRPC.
    async fn web(&self, request: Request<Incoming>, usage: &Arc<Usage>) -> Response<Body> {
        let page = self.origins.check(&request);
        let file = console_file(&request);
        // A console in plaintext would send its token before a port that requires TLS refuses it.
        if let Some(file) = file.filter(|_| page.is_ok() && self.grpc.table(usage).is_ok()) {
            return file;
        }
        let mut response = match &page {
            Err(why) => text(StatusCode::FORBIDDEN, why.clone()),
            Ok(Some(_)) if request.method() == Method::OPTIONS => preflight(request.headers()),
            Ok(_) => self.call(request, usage).await,
        };
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        if let Ok(Some(page)) = page {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, page);
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
        }
        response
    }

    async fn call(&self, request: Request<Incoming>, usage: &Arc<Usage>) -> Response<Body> {
        let format = Format::in_headers(request.headers());
        let is_get = request.method() == Method::GET;
        let called = match request.uri().path() {
            "/openapi.json" if is_get => {
                // Its headers would be held meanwhile.
                drop(request);
                self.openapi(usage).await
            }
            _ => self.call_method(request, format, usage).await,
        };
        called.unwrap_or_else(|status| format.unwrap_or(&JSON).failure(status, HeaderMap::new()))
    }

    /// Calls the method at the path of a request, whose headers have this format.
    async fn call_method(
        &self,
        mut request: Request<Incoming>,
        format: Option<&'static Format>,
        usage: &Arc<Usage>,
    ) -> Result<Response<Body>, Status> {
        format.unwrap_or(&JSON).read_headers(request.headers_mut())?;
        let (verb, path, headers) = (request.method(), request.uri().path(), request.headers());
        let (kind, method, rest) = self.grpc.method(verb, path, headers, usage).await?;
        let query = Query::of(request.uri());
        let (format, source) = match (rest, verb) {
            (Some(call), _) => {
                let is_json = !headers.contains_key(CONTENT_TYPE)
                    || format.is_some_and(Format::is_plain_json);
                (Some(&JSON).filter(|_| is_json), Source::Rest(call, query))
            }
            (None, &Method::GET) => (Format::in_query(&query), Source::Query(query)),
            (None, &Method::POST) => (format, Source::Body),
            _ => return Ok(text(StatusCode::METHOD_NOT_ALLOWED, HELP.into())),
        };
        let Some(format) = format else {
            return Ok(text(StatusCode::UNSUPPORTED_MEDIA_TYPE, HELP.into()));
        };
        if let Err((code, why)) = check(format, matches!(source, Source::Query(_)), kind, &method) {
            return Ok(text(code, why));
        }
        if let Source::Rest(call, _) = &source {
            *request.uri_mut() = call.method.parse().expect("`Binding::new` has parsed it");
        }
        let output = Output { message: method.output(), kind, usage: Arc::clone(usage) };
        let request = format.request(request, source, method.input(), usage);
        Ok(format.response(self.grpc.answer(request, usage).await, output).await)
    }

    async fn openapi(&self, usage: &Arc<Usage>) -> Result<Response<Body>, Status> {
        let table = self.grpc.table(usage)?;
        let mut charge = usage.take(Share::Bytes, CALL_BYTES)?;
        // The first request builds the document, which takes as long as a large conversion.
        let is_built = table.openapi.get().is_some();
        let document = move || {
            let document = || Bytes::from(openapi::document(&table).to_string());
            Ok(table.openapi.get_or_init(document).clone())
        };
        let document = json::convert(is_built, document).await?;
        charge.cover(document.len())?;
        let mut response = Response::new(Body::new(Full::new(message::charged(document, charge))));
        let json = HeaderValue::from_static("application/json");
        response.headers_mut().insert(CONTENT_TYPE, json);
        Ok(response)
    }
}

impl<B: Backend + AdminBackend> Service for ClientApi<B> {
    async fn answer(&self, request: Request<Incoming>, usage: &Arc<Usage>) -> Response<Body> {
        let is_grpc = message::is_grpc(request.headers())
            && request.method() == Method::POST
            && request.version() == Version::HTTP_2;
        match is_grpc {
            true => self.grpc.answer(request.map(Either::Left), usage).await,
            // Boxed, so that the future of a gRPC call has no room for this one.
            false => Box::pin(self.web(request, usage)).await,
        }
    }
}

/// The response to a GET of the console.
fn console_file<T>(request: &Request<T>) -> Option<Response<Body>> {
    let known = request.headers().get(IF_NONE_MATCH).and_then(|known| known.to_str().ok());
    let path = Some(request.uri().path()).filter(|_| request.method() == Method::GET)?;
    console::asset(path, known)
}

/// The response to a CORS preflight request of an allowed page.
fn preflight(asked: &HeaderMap) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = StatusCode::NO_CONTENT;
    let headers = response.headers_mut();
    headers.insert(ACCESS_CONTROL_MAX_AGE, HeaderValue::from_static("7200"));
    for (asks, allows) in [
        (ACCESS_CONTROL_REQUEST_METHOD, ACCESS_CONTROL_ALLOW_METHODS),
        (ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_ALLOW_HEADERS),
    ] {
        if let Some(value) = asked.get(asks) {
            headers.insert(allows, value.clone());
        }
    }
    response
}

/// Refuses a format that does not fit the method, and GET for commands.
fn check(
    format: &Format,
    is_get: bool,
    kind: MethodKind,
    method: &MethodDescriptor,
) -> Result<(), (StatusCode, String)> {
    let unsupported = StatusCode::UNSUPPORTED_MEDIA_TYPE;
    let (code, why) = match method.is_server_streaming() {
        _ if method.is_client_streaming() => {
            (unsupported, "takes a stream of requests, which only gRPC clients can send")
        }
        true if !format.has_streams() => {
            (unsupported, "returns a stream: use `balsa call`, or application/connect+json")
        }
        false if !format.has_single_messages() => {
            (unsupported, "returns one message: use application/json or application/proto")
        }
        _ if is_get && kind == MethodKind::Command => {
            (StatusCode::METHOD_NOT_ALLOWED, "is a command: use POST")
        }
        _ => return Ok(()),
    };
    Err((code, format!("{} {why}\n", method.full_name())))
}

/// A response in plain text.
fn text(code: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::from(text)));
    *response.status_mut() = code;
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
    if code == StatusCode::METHOD_NOT_ALLOWED {
        headers.insert(ALLOW, HeaderValue::from_static("POST"));
    }
    response
}
