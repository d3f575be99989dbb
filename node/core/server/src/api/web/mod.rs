//! Calls from `curl`, browsers and webhooks: the Connect protocol, with JSON or protobuf, and
//! gRPC-Web, over HTTP/1.1 and HTTP/2.
//!
//! A request becomes the gRPC request of the same call, which [`GrpcService`] answers. So all
//! limits, access rules and metrics are the same. The [`request`] is read when the call reads it,
//! or else left [`unread`]. A [`Format`] translates the response. Messages in JSON are converted by
//! [`json`], and a URL's [`query`] can set their fields.
//!
//! Methods can also have [`rest`] paths. Their bodies can be a [`part`] of a message, or [`raw`].
//! A service can ask for the manners of a [`gateway`]. The request of a [`webhook`] is signed.

mod format;
mod gateway;
mod part;
mod query;
mod request;
mod unread;
mod webhook;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use balsa_engine::wasm::MethodKind;
use balsa_protocol::Reason;
use balsa_protocol::limits::CALL_BYTES;
use balsa_replica::service::{AdminBackend, Backend};
use bytes::Bytes;
use http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, ALLOW, CACHE_CONTROL, CONNECTION, CONTENT_TYPE, DATE,
    IF_NONE_MATCH, WWW_AUTHENTICATE, X_CONTENT_TYPE_OPTIONS,
};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::Full;
use prost_reflect::MethodDescriptor;
use tonic::Status;
use tonic::body::Body;

use self::format::{Format, GATEWAY, JSON, Output, http_status};
use self::query::Query;
use self::request::Source;
use self::unread::Sent;
use crate::api::auth::access::Access;
use crate::api::grpc::GrpcService;
use crate::api::schema::{OPENAPI, openapi, raw, rest};
use crate::api::wire::compress::Compressor;
use crate::api::wire::status::{failure, own_reason};
use crate::api::wire::{json, message};
use crate::console;
use crate::transport::{Incoming, Share, Usage};

/// More is not copied or encoded on the network thread.
const SMALL_BYTES: usize = 64 * 1024;

const HELP: &str = "\
This port serves gRPC over HTTP/2, and JSON, Connect and gRPC-Web also over HTTP/1.1:

  curl -H 'content-type: application/json' -d '{\"key\": \"aGVsbG8=\"}' \\
      http://127.0.0.1:6000/kvstore.v1.KvStore/Get

Probes and metrics are at http_addr, port 6080 unless configured otherwise.
";

/// Translates requests that are not gRPC.
pub(super) struct WebApi<B: Backend> {
    grpc: Arc<GrpcService<B>>,
    backend: B,
    access: Access,
    compressor: Compressor,
}

impl<B: Backend + AdminBackend> WebApi<B> {
    pub(super) fn new(
        grpc: Arc<GrpcService<B>>,
        backend: B,
        access: Access,
        compressor: Compressor,
    ) -> Self {
        Self { grpc, backend, access, compressor }
    }

    pub(super) async fn answer(
        &self,
        request: Request<Incoming>,
        usage: &Arc<Usage>,
    ) -> Response<Body> {
        let is_head = request.method() == Method::HEAD;
        let is_http_1 = request.version() < http::Version::HTTP_2;
        let (request, unread) = unread::watch(request);
        let mut response = self.respond(request, usage).await;
        if response.status() == StatusCode::UNAUTHORIZED {
            let challenge = HeaderValue::from_static(r#"Bearer realm="balsa""#);
            response.headers_mut().entry(WWW_AUTHENTICATE).or_insert(challenge);
        }
        if is_head {
            *response.body_mut() = Body::empty();
        }
        // Behind one address, such as a Service, the client's next connection avoids this node.
        let is_unavailable = response.status() == StatusCode::SERVICE_UNAVAILABLE;
        let sends_away = is_http_1 && is_unavailable && !self.backend.ready();
        if !unread.discard().await || sends_away {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    async fn respond(&self, request: Request<Sent>, usage: &Arc<Usage>) -> Response<Body> {
        let origins = &self.access.origins;
        let is_safe = match usage.connection().encrypted || !origins.may_be_rebound(&request) {
            true => Ok(true),
            false if self.is_probe(&request) => Ok(true),
            false => self.access.has_token(request.headers(), usage, &self.backend.policy()).await,
        };
        let page = origins.check(&request, is_safe.as_ref().is_ok_and(|is_safe| *is_safe));
        let file = console_file(&request);
        // A console in plaintext would send its token before a port that requires TLS refuses it.
        if let Some(file) = file.filter(|_| page.is_ok() && self.grpc.table(usage).is_ok()) {
            return file;
        }
        let mut response = match (&page, is_safe) {
            (Err(_), Err(invalid_token)) => JSON.failure(invalid_token, HeaderMap::new()),
            (Err(why), _) => text(StatusCode::FORBIDDEN, why.clone()),
            (Ok(Some(_)), _) if request.method() == Method::OPTIONS => preflight(request.headers()),
            (Ok(_), _) => self.call(request, usage).await,
        };
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        // Also over HTTP/2: a browser's own clock may be too wrong for idempotency keys.
        let date = HeaderValue::try_from(httpdate::fmt_http_date(SystemTime::now()));
        headers.insert(DATE, date.expect("a date is ASCII"));
        if let Ok(Some(page)) = page {
            headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, page);
            headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
        }
        response
    }

    /// A probe's REST path can also match what the node answers itself.
    fn is_probe<T>(&self, request: &Request<T>) -> bool {
        let (verb, path) = (request.method(), request.uri().path());
        path != OPENAPI && console_file(request).is_none() && self.grpc.is_probe(verb, path)
    }

    async fn call(&self, request: Request<Sent>, usage: &Arc<Usage>) -> Response<Body> {
        let format = Format::in_headers(request.headers());
        let is_get = request.method() == Method::GET;
        let called = match request.uri().path() {
            OPENAPI if is_get => {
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
        mut request: Request<Sent>,
        format: Option<&'static Format>,
        usage: &Arc<Usage>,
    ) -> Result<Response<Body>, Status> {
        request::set_timeout(request.headers_mut())?;
        let (verb, path, headers) = (request.method(), request.uri().path(), request.headers());
        let found = self.grpc.method(verb, path, headers, usage).await;
        let (kind, method, plans, rest) = match found {
            Ok(found) => found,
            Err(status) if format.is_some_and(|it| !it.is_plain_json()) => return Err(status),
            Err(status) => return self.wrong_verb(verb, path, status, usage),
        };
        let (query, is_stream) = (Query::of(request.uri()), method.is_server_streaming());
        let field = rest.as_ref().and_then(|call| call.response.clone());
        let is_raw = rest.is_some() && !is_stream && raw::is_raw(&method.output(), field.as_ref());
        let fails_in_text = is_raw && self.grpc.is_probe(verb, path);
        let sender = self.sender(rest.as_ref().map_or(path, |call| &call.method), usage)?;
        // Connect and gRPC-Web get the refusal of an unsigned call in their own format.
        let sender = sender.filter(|_| {
            rest.is_some() || (verb == Method::POST && format.is_none_or(Format::is_plain_json))
        });
        let (format, source) = match (rest, verb) {
            (rest, _) if sender.is_some() => {
                (Some(&JSON), Source::Rest(rest::Call::of_webhook(rest, path), Query::default()))
            }
            (Some(call), _) => {
                let fits = !headers.contains_key(CONTENT_TYPE)
                    || format.is_some_and(Format::is_plain_json)
                    || call.takes_raw(&method.input())
                    || (call.is_gateway && gateway::takes_any_type(headers));
                let format = if call.is_gateway { &GATEWAY } else { &JSON };
                (Some(format).filter(|_| fits), Source::Rest(call, query))
            }
            (None, &Method::GET) => (Format::in_query(&query), Source::Query { query, is_stream }),
            (None, &Method::POST) => (format, Source::Body(query)),
            _ => {
                let verbs = if kind == MethodKind::Query { "GET, POST" } else { "POST" };
                return Ok(not_allowed(text(StatusCode::OK, HELP.into()), verbs));
            }
        };
        let Some(format) = format else {
            return Ok(text(StatusCode::UNSUPPORTED_MEDIA_TYPE, HELP.into()));
        };
        if let Some(refusal) =
            refusal(format, matches!(source, Source::Query { .. }), kind, &method)
        {
            return Ok(refusal);
        }
        let answer = if is_stream { format.of_stream(path, headers) } else { format };
        let offer = self.compressor.offer((path, headers), answer.ways(), answer.is_json, usage);
        if answer.has_marks() {
            request.extensions_mut().insert(message::WantsMarks);
        }
        if let Source::Rest(call, _) = &source {
            *request.uri_mut() = call.method.parse().expect("`Binding::new` has parsed it");
        }
        if let Some(sender) = sender.clone() {
            request = Box::pin(webhook::verify(request, sender, &self.access.senders, usage)).await;
        }
        let input = plans.of(&method.input());
        let request = match request::to_grpc(request, (format, source), input, usage) {
            Ok(request) => request,
            Err(status) => return Ok(answer.failure(status, HeaderMap::new())),
        };
        let (message, client) = (plans.of(&method.output()), Arc::clone(usage));
        let output = Output { message, field, is_raw, kind, usage: client };
        let mut response = self.grpc.answer(request, usage).await;
        if fails_in_text
            && let Some(status) = Status::from_header_map(response.headers())
            && own_reason(&status).is_none()
        {
            return Ok(text(http_status(&status), format!("{}\n", status.message())));
        }
        if let Some(sender) = sender {
            webhook::log_unfit(&sender, response.headers());
        }
        if method.is_client_streaming() {
            response = gateway::begun(response).await;
        }
        let response = answer.response(response, output).await;
        Ok(match offer {
            Some(offer) => Box::pin(offer.apply(response)).await,
            None => response,
        })
    }

    /// The sender of webhooks that may call the method with this path.
    fn sender(&self, path: &str, usage: &Usage) -> Result<Option<String>, Status> {
        let table = self.grpc.table(usage)?;
        let route = table.routes.get(path).filter(|route| route.method.is_unary());
        Ok(route.and_then(|route| route.options.webhook.clone()))
    }

    /// Turns the error for an unknown method into 405, if other verbs have this REST path.
    fn wrong_verb(
        &self,
        verb: &Method,
        path: &str,
        status: Status,
        usage: &Usage,
    ) -> Result<Response<Body>, Status> {
        let table = self.grpc.table(usage)?;
        let verbs: BTreeSet<_> = table.rest.iter().filter_map(|it| it.verb_at(path)).collect();
        let is_wrong = !verbs.is_empty() && !verbs.contains(verb.as_str());
        if !is_wrong || !json::has_reason(&status, Reason::UnknownMethod) {
            return Err(status);
        }
        let verbs = Vec::from_iter(verbs).join(", ");
        let status = failure(Reason::UnknownMethod, &format!("this path takes only {verbs}"));
        Ok(not_allowed(JSON.failure(status, HeaderMap::new()), &verbs))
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
fn refusal(
    format: &Format,
    is_get: bool,
    kind: MethodKind,
    method: &MethodDescriptor,
) -> Option<Response<Body>> {
    let refuse =
        |why| text(StatusCode::UNSUPPORTED_MEDIA_TYPE, format!("{} {why}\n", method.full_name()));
    Some(match method.is_server_streaming() {
        _ if method.is_client_streaming() && !format.is_gateway => {
            refuse("takes a stream of requests, which only gRPC clients can send")
        }
        true if !format.has_streams() => {
            refuse("returns a stream: use application/json or application/connect+proto")
        }
        false if !format.has_single_messages() => {
            refuse("returns one message: use application/json or application/proto")
        }
        _ if is_get && kind == MethodKind::Command => {
            not_allowed(refuse("is a command: use POST"), "POST")
        }
        _ => return None,
    })
}

/// A response in plain text.
fn text(code: StatusCode, text: String) -> Response<Body> {
    let mut response = Response::new(Body::new(Full::from(text)));
    *response.status_mut() = code;
    let plain = HeaderValue::from_static("text/plain; charset=utf-8");
    response.headers_mut().insert(CONTENT_TYPE, plain);
    response
}

/// The same response with status 405, for a path that takes these verbs.
fn not_allowed(mut response: Response<Body>, verbs: &str) -> Response<Body> {
    *response.status_mut() = StatusCode::METHOD_NOT_ALLOWED;
    let verbs = HeaderValue::try_from(verbs).expect("methods of HTTP are valid in a header");
    response.headers_mut().insert(ALLOW, verbs);
    response
}
