//! A client's gRPC call, from its headers to its response.
//!
//! ```text
//!                      ┌ unary          ┐
//! route ─▶ admission ─▶│ stream         │─▶ answer
//!                      │ bidirectional  │
//!                      └ commands       ┘
//! ```
//!
//! Each shape of call needs the [`Admitted`] that only [`admission`] makes, and returns an
//! [`Answer`] or an error. Only [`answer`] turns these into a response, and ends the call's
//! [`record`]. The node's [`own`] services have no route, and tonic serves them, except for
//! [`live`] queries. A method that imitates another API can take a detour through [`compat`].
//!
//! For an unknown method, the catalog is refreshed once before the answer is UNIMPLEMENTED, which
//! clients never retry.
//!
//! Rare steps are boxed: the future of every call would have room for theirs.

mod admission;
mod answer;
mod bidirectional;
mod commands;
mod compat;
mod health;
mod live;
mod outage;
mod own;
mod record;
mod shared;
mod stream;
mod unary;

use std::sync::Arc;

use balsa_engine::wasm::{MethodKind, is_reserved};
use balsa_protocol::LIVE_WATCH;
use balsa_protojson::Plans;
use balsa_replica::service::{AdminBackend, Backend};
use balsa_telemetry::metrics::Metrics;
use balsa_telemetry::traces::Traces;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response};
use prost_reflect::MethodDescriptor;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use tonic::body::Body;

use self::admission::{Admitted, admit};
use self::answer::Answer;
use self::compat::Detour;
use self::own::OwnServices;
use self::record::CallRecord;
use self::shared::Core;
use crate::api::auth::access::{Access, log_refusal};
use crate::api::auth::logins::Logins;
use crate::api::schema::reflection::{OWN_PLANS, own_method};
use crate::api::schema::rest;
use crate::api::schema::routes::{Route, Routes, Table};
use crate::api::wire::message::ClientBody;
use crate::transport::Usage;

const BALSA_NODE: HeaderName = HeaderName::from_static("balsa-node");

/// The client API over gRPC: methods of modules, and the node's own services that change nothing.
/// Sessions of the console can also use the operators' methods.
pub(crate) struct GrpcService<B: Backend> {
    core: Arc<Core<B>>,
    node: HeaderValue,
    own: OwnServices,
}

impl<B: Backend + AdminBackend> GrpcService<B> {
    /// `stopping` is cancelled when the node stops.
    pub(crate) fn new(
        backend: B,
        traces: Traces,
        metrics: Arc<Metrics>,
        stopping: CancellationToken,
        access: Access,
    ) -> Self {
        let node = HeaderValue::from_str(backend.node_name())
            .unwrap_or(HeaderValue::from_static("unnamed"));
        let routes = Routes::new(backend.catalog(), Arc::clone(&metrics));
        let logins = Logins::new();
        let core = Arc::new(Core { backend, routes, access, logins, metrics, traces, stopping });
        Self { own: OwnServices::new(&core), core, node }
    }

    /// Answers one request.
    pub(super) async fn answer(
        &self,
        request: Request<ClientBody>,
        usage: &Arc<Usage>,
    ) -> Response<Body> {
        let core = &self.core;
        let started = Instant::now();
        let route = self.route(request.uri().path(), request.headers(), started, usage).await;

        let response = match route {
            Ok(Some(route)) => {
                let span =
                    core.traces.call(&route.method.path, request.headers(), started.into_std());
                let mut record = CallRecord::new(route, started, usage.from, span);
                let mut admitted = admit(core, request, &mut record, usage).await;
                let answer = match admitted {
                    Ok(ref mut call) => run(call).await,
                    Err(status) => Err(status),
                };
                answer::respond(record, answer)
            }
            Ok(None) if request.uri().path() == LIVE_WATCH => {
                let begun = Box::pin(live::watch(core, request, usage)).await;
                begun
                    .map(|(index, parts)| answer::unrecorded(index, parts))
                    .inspect_err(|status| log_refusal(LIVE_WATCH, usage.from, status))
            }
            Ok(None) => Box::pin(self.own.call(core, request, usage)).await,
            Err(status) => Err(status),
        };

        let mut response = response.unwrap_or_else(Status::into_http);
        response.headers_mut().insert(BALSA_NODE, self.node.clone());
        response
    }

    /// The method of a module with this path; `None` for the node's own services.
    async fn route(
        &self,
        path: &str,
        headers: &HeaderMap,
        started: Instant,
        usage: &Arc<Usage>,
    ) -> Result<Option<Arc<Route>>, Status> {
        self.check_tls(path, usage)?;
        let route = self.core.routes.get(&self.core.backend.catalog(), path);
        if route.is_some() || is_reserved(path) {
            return Ok(route);
        }
        Box::pin(self.core.find(path, headers, started, usage)).await.map(Some)
    }

    /// All methods, for a client that may connect like this.
    pub(super) fn table(&self, usage: &Usage) -> Result<Arc<Table>, Status> {
        self.core.access.check_tls(usage).map(|()| self.core.table())
    }

    /// The method that a web request with these headers calls, possibly by a REST path.
    pub(super) async fn method(
        &self,
        verb: &Method,
        path: &str,
        headers: &HeaderMap,
        usage: &Arc<Usage>,
    ) -> Result<(MethodKind, MethodDescriptor, Plans, Option<rest::Call>), Status> {
        self.check_tls(path, usage)?;
        let table = self.core.table();
        if is_reserved(path) {
            let (kind, method) = own_method(path).ok_or_else(|| self.core.unknown(&table, path))?;
            return Ok((kind, method, OWN_PLANS.clone(), None));
        }
        let (route, rest) = match table.find(verb, path) {
            Some(found) => found,
            None => match self.core.find(path, headers, Instant::now(), usage).await {
                Ok(route) => (route, None),
                Err(unknown) => self.core.table().find(verb, path).ok_or(unknown)?,
            },
        };
        Ok((route.method.kind, route.method.descriptor.clone(), route.plans.clone(), rest))
    }

    /// Whether a web request is for a probe of a module.
    pub(super) fn is_probe(&self, verb: &Method, path: &str) -> bool {
        let found = self.core.table().find(verb, path);
        !is_reserved(path) && found.is_some_and(|(route, _)| route.options.is_probe)
    }

    fn check_tls(&self, path: &str, usage: &Usage) -> Result<(), Status> {
        let checked = self.core.access.check_tls(usage);
        checked.inspect_err(|status| log_refusal(path, usage.from, status))
    }
}

/// Runs a call in the shape of its method.
async fn run<B: Backend>(call: &mut Admitted<'_, B>) -> Result<Answer, Status> {
    if let Some(detour) = Detour::of(&call.record.route)? {
        return Box::pin(detour.run(call)).await;
    }

    let method = &call.record.route.method;
    match (method.client_streaming && !method.collects(), method.streaming) {
        (false, false) => unary::run(call).await,
        (false, true) => Box::pin(stream::run(call)).await,
        (true, true) => bidirectional::run(call),
        (true, false) => Box::pin(commands::run(call)).await,
    }
}
