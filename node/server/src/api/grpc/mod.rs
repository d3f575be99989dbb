//! One gRPC request of the client API, from its headers to its response.

mod commands;
mod health;
mod leaderless;
mod record;
mod stream;
mod waiting;

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use balsa_engine::command::Executed;
use balsa_engine::wasm::MethodKind;
use balsa_protocol::Reason;
use balsa_protocol::admin::admin_server::AdminServer;
use balsa_protocol::command::Metadatum;
use balsa_protocol::limits::{
    CALL_BYTES, LIVE_STREAM_BYTES, METHOD_BYTES_MAX, SERVICE_REQUEST_BYTES_MAX,
};
use balsa_replica::service::{
    self, AdminBackend, Backend, Execute, Permit, Query, ServiceError, Streaming,
};
use balsa_telemetry::metrics::Metrics;
use balsa_telemetry::traces::Traces;
use bytes::Bytes;
use futures::future::pending;
use futures::{FutureExt, StreamExt};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response};
use http_body_util::{Either, StreamBody};
use prost_reflect::MethodDescriptor;
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::{Code, Status};
use tonic_health::pb::health_server::HealthServer;

use self::health::HealthService;
use self::leaderless::Leaderless;
use self::record::CallRecord;
use self::stream::{Client, Stream};
use crate::api::admin::{self, AdminService, called_by, operators};
use crate::api::auth::access::{Access, DEEP_CHECK, log_refusal};
use crate::api::auth::credential::{Credential, Lease};
use crate::api::auth::senders::{self, Signed};
use crate::api::schema::reflection::own_method;
use crate::api::schema::routes::{Route, Routes, Table};
use crate::api::schema::{canonical, rest};
use crate::api::wire::message::{self, ClientBody, RECEIVE_TIMEOUT, RequestBody, late};
use crate::api::wire::requests::Requests;
use crate::api::wire::services::{Services, answer, within};
use crate::api::wire::status::{failure, of_error, outcome_for};
use crate::api::wire::{STREAM_WINDOW_BYTES, large, metadata};
use crate::transport::{Charge, Share, Usage};

/// Load balancers ask this, so it is answered even when all places for calls of the node's own
/// services are taken.
const HEALTH_CHECK: &str = "/grpc.health.v1.Health/Check";

/// A stream is refused when none of its client's has begun for so long.
const TURN_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 5 } else { 30 });

const BALSA_INDEX: HeaderName = HeaderName::from_static("balsa-index");
const BALSA_NODE: HeaderName = HeaderName::from_static("balsa-node");
const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// The backend and the routes of its current catalog.
struct Core<B> {
    backend: B,
    routes: Routes,
    stopping: CancellationToken,
}

impl<B: Backend> Core<B> {
    fn table(&self) -> Arc<Table> {
        self.routes.table(&self.backend.catalog())
    }

    /// Begins a query that returns a stream. `requests` are the client's further messages.
    async fn query_stream(
        &self,
        query: Query,
        requests: Option<service::Requests>,
        usage: &Arc<Usage>,
    ) -> Result<Streaming, Status> {
        let deadline = query.deadline.map(Instant::from_std);
        let bytes = LIVE_STREAM_BYTES + query.request.len() + query.claims.len();
        let _waiting = usage.take(Share::Live, bytes)?;
        let (waiter, share) = (Arc::clone(usage), Arc::clone(usage));
        let turn = async move {
            let turn = waiter.turn(TURN_TIMEOUT).await.map(|turn| Box::new(turn) as Permit);
            turn.map_err(|_| ServiceError::Overloaded("too many streams are being read"))
        };
        let memory = move |bytes| Some(Box::new(share.take(Share::Live, bytes).ok()?) as Permit);
        let begun = self.backend.query_stream(query, requests, turn.boxed(), Arc::new(memory));
        within(deadline, begun).await?.map_err(of_error)
    }
}

/// The client API over gRPC: methods of modules, and the node's own services that change nothing.
/// Sessions of the console can also use the operators' methods.
pub(crate) struct GrpcService<B: Backend> {
    core: Arc<Core<B>>,
    node: HeaderValue,
    metrics: Arc<Metrics>,
    traces: Traces,
    services: Services,
    operators: Services,
    access: Access,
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
        let operators = operators(&backend, &access);
        let admin = AdminService { backend: backend.clone(), access: access.clone() };
        let admin = AdminServer::new(admin);
        let core = Arc::new(Core { backend, routes, stopping });
        let health = HealthServer::new(HealthService(Arc::clone(&core)));
        let services = Services::default()
            .with(health.max_decoding_message_size(SERVICE_REQUEST_BYTES_MAX))
            .with(admin.max_decoding_message_size(SERVICE_REQUEST_BYTES_MAX));
        Self { core, node, metrics, traces, services, operators, access }
    }

    /// Answers one request.
    pub(super) async fn answer(
        &self,
        request: Request<ClientBody>,
        usage: &Arc<Usage>,
    ) -> Response<Body> {
        let replied = self.respond(request, usage).await;
        let mut response = replied.unwrap_or_else(Status::into_http);
        response.headers_mut().insert(BALSA_NODE, self.node.clone());
        response
    }

    /// All methods, for a client that may connect like this.
    pub(super) fn table(&self, usage: &Usage) -> Result<Arc<Table>, Status> {
        self.access.check_tls(usage).map(|()| self.core.table())
    }

    /// The method that a web request with these headers calls, possibly by a REST path.
    pub(super) async fn method(
        &self,
        verb: &Method,
        path: &str,
        headers: &HeaderMap,
        usage: &Arc<Usage>,
    ) -> Result<(MethodKind, MethodDescriptor, Option<rest::Call>), Status> {
        self.check_tls(path, usage)?;
        let table = self.core.table();
        if is_own(path) {
            let (kind, method) = own_method(path).ok_or_else(|| self.unknown(&table, path))?;
            return Ok((kind, method, None));
        }
        let (route, rest) = match table.find(verb, path) {
            Some(found) => found,
            None => match self.find(path, headers, Instant::now(), usage).await {
                Ok(route) => (route, None),
                Err(unknown) => self.core.table().find(verb, path).ok_or(unknown)?,
            },
        };
        Ok((route.method.kind, route.method.descriptor.clone(), rest))
    }

    fn check_tls(&self, path: &str, usage: &Usage) -> Result<(), Status> {
        let checked = self.access.check_tls(usage);
        checked.inspect_err(|status| log_refusal(path, usage.connection().from, status))
    }

    /// Rare steps are boxed: the future of every call would have room for theirs, and futures are
    /// copied.
    async fn respond(
        &self,
        request: Request<ClientBody>,
        usage: &Arc<Usage>,
    ) -> Result<Response<Body>, Status> {
        let (path, started) = (request.uri().path(), Instant::now());
        self.check_tls(path, usage)?;
        if let Some(route) = self.core.table().routes.get(path) {
            let called = self.call(Arc::clone(route), request, usage, started).await;
            return called.map_err(|status| route.options.reword(status));
        }
        if is_own(path) {
            return Box::pin(self.own(request, usage)).await;
        }
        let route = Box::pin(self.find(path, request.headers(), started, usage)).await?;
        let called = self.call(Arc::clone(&route), request, usage, started).await;
        called.map_err(|status| route.options.reword(status))
    }

    /// Looks up a path that has no route yet. Its module may have been activated a moment ago,
    /// through another node.
    async fn find(
        &self,
        path: &str,
        headers: &HeaderMap,
        started: Instant,
        usage: &Arc<Usage>,
    ) -> Result<Arc<Route>, Status> {
        if path.len() <= METHOD_BYTES_MAX {
            self.refresh(message::deadline(headers, started)?, usage).await?;
        }
        let table = self.core.table();
        table.routes.get(path).cloned().ok_or_else(|| self.unknown(&table, path))
    }

    /// Waits until this node has caught up with the modules and the policy of the leader.
    async fn refresh(&self, deadline: Option<Instant>, usage: &Arc<Usage>) -> Result<(), Status> {
        // The request is not read meanwhile, and this much of it may come.
        let _window = usage.take(Share::Bytes, STREAM_WINDOW_BYTES as usize)?;
        within(deadline, self.core.backend.refresh()).await?.map_err(of_error)
    }

    fn unknown(&self, table: &Table, path: &str) -> Status {
        self.metrics.unknown_methods.inc();
        match table.routes.is_empty() {
            true => of_error(ServiceError::NoModule),
            false => failure(Reason::UnknownMethod, &table.no_such_method(path)),
        }
    }

    /// A method of one of the node's own services.
    async fn own(
        &self,
        mut request: Request<ClientBody>,
        usage: &Arc<Usage>,
    ) -> Result<Response<Body>, Status> {
        let (path, table, backend) = (request.uri().path(), self.core.table(), &self.core.backend);
        let session = self.access.check_session(path, request.headers(), &backend.policy());
        let operator = session.inspect_err(|it| log_refusal(path, usage.connection().from, it))?;
        if path == DEEP_CHECK {
            admin::admit(path, request.headers(), &self.access, usage, backend).await?;
        }
        let services = if operator.is_some() { &self.operators } else { &self.services };
        let service = services.get(path).or_else(|| table.reflection.get(path));
        let service = service.ok_or_else(|| self.unknown(&table, path))?;
        let place = (path != HEALTH_CHECK).then(|| usage.take(Share::Services, 1)).transpose()?;
        let stopping = self.core.stopping.clone();
        let may_go_on =
            operator.and_then(|it| called_by(it, &mut request, (&self.access, usage), backend));
        admin::note_reader(&mut request, (&self.access, usage), backend);
        let (mut head, mut body) = request.into_parts();
        if message::is_gzip(&head.headers) {
            body = Requests::open(body, &head.headers, usage, CancellationToken::new())?.inflated();
            head.headers.remove(message::ENCODING);
        }
        let request = Request::from_parts(head, RequestBody::new(body, usage, stopping));
        answer(service, request, usage, place, may_go_on).await
    }

    /// A method of a module.
    async fn call(
        &self,
        route: Arc<Route>,
        request: Request<ClientBody>,
        usage: &Arc<Usage>,
        started: Instant,
    ) -> Result<Response<Body>, Status> {
        let (http::request::Parts { headers, mut extensions, .. }, body) = request.into_parts();
        let span = self.traces.call(&route.method.path, &headers, started.into_std());
        let (from, code) = (usage.connection().from, Code::Cancelled);
        let record = CallRecord { route, started, from, span, code, counts: true };
        let (charge, caller) = (usage.charge(Share::Bytes), Credential::default());
        let (deadline, metadata) = (None, String::new());
        let leaderless = Leaderless(record.route.options.without_leader(&headers));
        let mut call = Call {
            headers,
            body,
            charge,
            deadline,
            metadata,
            caller,
            signed: extensions.remove(),
            shows_traps: false,
            leaderless,
            record,
        };
        let method = &call.record.route.method;
        match (method.client_streaming && !method.collects(), method.streaming) {
            (true, false) => return Box::pin(self.commands(call, usage)).await,
            (true, true) => return Box::pin(self.bidirectional_query(call, usage)).await,
            (false, true) => {
                let begun = Box::pin(self.stream(&mut call, usage)).await;
                let (index, stream) = begun.inspect_err(|error| call.record.ends(Some(error)))?;
                let body = StreamBody::new(stream.frames(call.record));
                return Ok(success(Body::new(body), Some(index), false));
            }
            (false, false) => {}
        }
        let executed = self.unary(&mut call, usage).await;
        call.record.ends(executed.as_ref().err());
        let (message, set, index, replayed) = executed?;
        let mut response =
            success(message::reply(&message, &set, call.charge), Some(index), replayed);
        metadata::append(response.headers_mut(), set.iter().filter(|it| !it.is_trailer));
        Ok(response)
    }

    /// A stream of commands. The response's headers are sent at once, unless the module can set
    /// any: clients can wait for them before they send a request.
    async fn commands(&self, mut call: Call, usage: &Arc<Usage>) -> Result<Response<Body>, Status> {
        let admitted = self.admit(&mut call, usage).await;
        admitted.inspect_err(|error| call.record.ends(Some(error)))?;
        let lease = self.lease(&call, usage);
        let (body, headers) = commands::run(call, lease, usage, &self.core.backend).await?;
        let mut response = success(body, None, false);
        response.headers_mut().extend(headers);
        Ok(response)
    }

    fn lease(&self, call: &Call, usage: &Arc<Usage>) -> Arc<Lease> {
        Lease::new(call.caller.clone(), &self.access, usage, &self.core.backend)
    }

    /// A query with streams in both directions. Its headers are sent at once, too.
    async fn bidirectional_query(
        &self,
        mut call: Call,
        usage: &Arc<Usage>,
    ) -> Result<Response<Body>, Status> {
        let admitted =
            self.admit(&mut call, usage).await.and_then(|()| call.query(&self.core.backend));
        let mut query = admitted.inspect_err(|error| call.record.ends(Some(error)))?;
        let lease = self.lease(&call, usage);
        let Call { body, headers, shows_traps, leaderless, mut record, .. } = call;
        let (core, usage) = (Arc::clone(&self.core), Arc::clone(usage));
        let frames = async move {
            let begun = async {
                // The query continues while its connection closes.
                let never = CancellationToken::new();
                let requests = Requests::open(body, &headers, &usage, never)?;
                drop(headers);
                let (first, further, failure) = requests.split().await?;
                lease.check()?;
                query.request = first;
                let _running = usage.running();
                let begun = core.query_stream(query, Some(further), &usage).await?;
                record.at(begun.index, false);
                let (stopping, client) =
                    (core.stopping.clone(), Client { lease, shows_traps, usage });
                let failure = leaderless.or(failure, &core.backend);
                Stream::begin(begun.messages, stopping, failure, client).await
            };
            match leaderless.ends(Box::pin(begun), &core.backend).await {
                Ok(stream) => stream.frames(record),
                Err(status) => {
                    record.ends(Some(&status));
                    let status = record.route.options.reword(status);
                    futures::stream::iter([Ok(message::trailers(Some(status)))]).boxed()
                }
            }
        };
        let body = StreamBody::new(frames.flatten_stream());
        Ok(success(Body::new(body), None, false))
    }

    /// Reads the headers, and finds the caller, who must be allowed to call the method.
    ///
    /// This only refuses early. What counts is the policy at a command's own index, and for a query
    /// that of the state it reads.
    async fn admit(&self, call: &mut Call, usage: &Arc<Usage>) -> Result<(), Status> {
        call.read_headers()?;
        let webhook = call.record.route.options.webhook.as_deref();
        let sender = senders::caller(webhook, call.signed.take())?;
        call.leaderless.check(&self.core.backend)?;
        self.core.backend.rules_hold().map_err(of_error)?;
        let admit = |call: &Call| {
            let (policy, method) = (self.core.backend.policy(), &call.record.route.method);
            let caller =
                self.access.admit(sender.as_ref(), &call.headers, usage, &policy, method)?;
            if let Some(wait) = call.record.route.options.wait()? {
                for method in [&wait.query].into_iter().chain(&wait.undo) {
                    self.access.admit(sender.as_ref(), &call.headers, usage, &policy, method)?;
                }
            }
            Ok::<_, Status>((self.access.shows_traps(&caller, &policy), caller))
        };
        let mut admitted = admit(call);
        if admitted.is_err() {
            Box::pin(self.catch_up(&call.headers, call.deadline, usage)).await?;
            admitted = admit(call);
        }
        (call.shows_traps, call.caller) = admitted?;
        Ok(())
    }

    /// An issuer's keys may have changed a moment ago, or the policy, through another node.
    async fn catch_up(
        &self,
        headers: &HeaderMap,
        deadline: Option<Instant>,
        usage: &Arc<Usage>,
    ) -> Result<(), Status> {
        let window = usage.take(Share::Bytes, STREAM_WINDOW_BYTES as usize)?;
        within(deadline, self.access.look_for_key(headers)).await?;
        drop(window);
        self.refresh(deadline, usage).await
    }

    /// The request message. While it arrives, the caller's credential may lapse.
    async fn message(&self, call: &mut Call, usage: &Arc<Usage>) -> Result<Bytes, Status> {
        let message = match call.record.route.method.collects() {
            true => Box::pin(call.messages(usage)).await?,
            false => call.message().await?,
        };
        self.access.check_again(&call.caller, || self.core.backend.policy())?;
        Ok(message)
    }

    /// The command of a call, which gives up its caller and its metadata for it.
    async fn command(&self, call: &mut Call, usage: &Arc<Usage>) -> Result<Execute, Status> {
        let (key, request) = (message::key(&call.headers)?, self.message(call, usage).await?);
        Ok(Execute {
            canonical_hash: match key {
                Some(_) => canonical::hash(&call.record.route, &request).await,
                None => Bytes::new(),
            },
            key,
            request,
            metadata: std::mem::take(&mut call.metadata),
            method: call.record.route.method.path.clone(),
            caller: std::mem::take(&mut call.caller.name),
            claims: std::mem::take(&mut call.caller.claims),
            deadline: call.deadline.map(Instant::into_std),
            trace: call.record.span.as_ref().map(|span| span.parent()),
            received_ms: message::first_sent_ms(&call.headers)?,
        })
    }

    /// The query of a call, with its request.
    async fn query(&self, call: &mut Call, usage: &Arc<Usage>) -> Result<Query, Status> {
        let mut query = call.query(&self.core.backend)?;
        query.request = self.message(call, usage).await?;
        if call.record.route.options.is_stale(&query.request) {
            call.prefer_stale();
            query.consistency = message::consistency(&call.headers)?;
        }
        Ok(query)
    }

    /// A command with the option `wait`. While it waits, it is charged as a live stream.
    async fn waiting(&self, call: &mut Call, usage: &Arc<Usage>) -> Result<Executed, Status> {
        let (lease, shows_traps) = (self.lease(call, usage), call.shows_traps);
        let client = Client { lease, shows_traps, usage: Arc::clone(usage) };
        let command = self.command(call, usage).await?;
        let charge = std::mem::replace(&mut call.charge, usage.charge(Share::Bytes));
        call.headers = HeaderMap::new();
        let _task = usage.take(Share::Live, CALL_BYTES)?;
        let wait = call.record.route.options.wait()?.expect("`unary` has found it");
        waiting::run(&self.core, (command, charge), wait, client).await
    }

    /// The reply, its metadata, its index in the log, and whether it is a stored one.
    async fn unary(
        &self,
        call: &mut Call,
        usage: &Arc<Usage>,
    ) -> Result<(Bytes, Vec<Metadatum>, u64, bool), Status> {
        let backend = self.core.backend.clone();
        let kind = call.record.route.method.kind;
        self.admit(call, usage).await?;
        let executed = match kind {
            MethodKind::Command if call.record.route.options.wait()?.is_some() => {
                Ok(Box::pin(self.waiting(call, usage)).await?)
            }
            MethodKind::Command => {
                let command = self.command(call, usage).await?;
                let _running = call.charge.running();
                // In a task of its own: neither a deadline nor a client that hangs up cancels it.
                // Boxed, because it is large and moved several times.
                let executed = Box::pin(async move { backend.execute(command).await });
                let executed = async { tokio::spawn(executed).await };
                within(call.deadline, executed).await?.unwrap_or(Err(ServiceError::OutcomeUnknown))
            }
            MethodKind::Query => {
                let query = self.query(call, usage).await?;
                let _running = call.charge.running();
                within(call.deadline, Box::pin(backend.query(query))).await?
            }
        }
        .map_err(of_error)?;
        let (index, replayed) = (executed.index, executed.replayed);
        call.record.at(index, replayed);
        if let (Some(span), MethodKind::Query) = (&call.record.span, kind) {
            self.traces.nested(span.parent(), &executed.nested);
        }
        let (message, metadata) = outcome_for(executed, call.shows_traps)?;
        let message =
            call.record.route.options.fill.apply(message, || self.core.backend.responder());
        call.charge.cover(large::share(&message, kind)).map_err(|full| match kind {
            // It was applied, and a retry with its key gets the reply.
            MethodKind::Command => of_error(ServiceError::OutcomeUnknown),
            MethodKind::Query => full.into(),
        })?;
        Ok((message, metadata, index, replayed))
    }

    /// A query that answers with a stream, and the index it reads at.
    async fn stream(&self, call: &mut Call, usage: &Arc<Usage>) -> Result<(u64, Stream), Status> {
        self.admit(call, usage).await?;
        let query = self.query(call, usage).await?;
        let _running = call.charge.running();
        // Thousands of streams may wait for their turn, so they are charged as live ones.
        (call.charge, call.headers) = (usage.charge(Share::Bytes), HeaderMap::new());
        let begun = Box::pin(self.core.query_stream(query, None, usage));
        let Streaming { index, messages } = call.leaderless.ends(begun, &self.core.backend).await?;
        call.record.at(index, false);
        let stopping = self.core.stopping.clone();
        let failure = call.leaderless.or(pending().boxed(), &self.core.backend);
        let (lease, shows_traps) = (self.lease(call, usage), call.shows_traps);
        let client = Client { lease, shows_traps, usage: Arc::clone(usage) };
        Ok((index, Stream::begin(messages, stopping, failure, client).await?))
    }
}

/// Whether a path belongs to the node's own services. Modules cannot use such names.
fn is_own(path: &str) -> bool {
    path.starts_with("/grpc.") || path.starts_with("/balsa.")
}

/// A request for a method of a module.
struct Call {
    headers: HeaderMap,
    body: ClientBody,
    charge: Charge,
    /// When the client stops waiting.
    deadline: Option<Instant>,
    /// What the module gets of the headers.
    metadata: String,
    /// The caller, once it is admitted.
    caller: Credential,
    signed: Option<Signed>,
    /// Whether it gets the text of a trap.
    shows_traps: bool,
    leaderless: Leaderless,
    record: CallRecord,
}

impl Call {
    /// Charges the headers, and sets the deadline and the metadata.
    fn read_headers(&mut self) -> Result<(), Status> {
        let header = |(name, value): (&HeaderName, &HeaderValue)| name.as_str().len() + value.len();
        self.charge.add(CALL_BYTES + self.headers.iter().map(header).sum::<usize>())?;
        self.deadline = message::deadline(&self.headers, self.record.started)?;
        self.metadata = metadata::of_request(&self.record.route.request_metadata, &self.headers)?;
        Ok(())
    }

    /// Makes this a stale read, unless its headers say otherwise.
    fn prefer_stale(&mut self) {
        self.headers.entry("balsa-consistency").or_insert(HeaderValue::from_static("stale"));
    }

    /// The query, without its request.
    fn query(&mut self, backend: &impl Backend) -> Result<Query, Status> {
        if self.record.route.options.is_stale_without_leader && backend.is_leaderless() {
            self.prefer_stale();
        }
        Ok(Query {
            consistency: message::consistency(&self.headers)?,
            request: Bytes::new(),
            method: self.record.route.method.path.clone(),
            caller: self.caller.name.clone(),
            claims: self.caller.claims.clone(),
            metadata: self.metadata.clone(),
            client: self.charge.caller(),
            deadline: self.deadline.map(Instant::into_std),
        })
    }

    /// All messages of a stream of requests, as one. Its client may pause between them.
    async fn messages(&mut self, usage: &Arc<Usage>) -> Result<Bytes, Status> {
        let body = std::mem::replace(&mut self.body, Either::Right(Default::default()));
        let requests = Requests::open(body, &self.headers, usage, usage.closing.clone())?;
        (self.charge, self.headers) = (usage.charge(Share::Bytes), HeaderMap::new());
        let all = within(self.deadline, requests.collect()).await??;
        self.charge.add(CALL_BYTES + all.len())?;
        Ok(all)
    }

    /// The request message, unless it takes too long.
    async fn message(&mut self) -> Result<Bytes, Status> {
        let mut reading =
            std::pin::pin!(message::read(&mut self.body, &self.headers, &mut self.charge));
        // The message of most calls came with their headers: no need for a timer then.
        if let Poll::Ready(message) = futures::poll!(reading.as_mut()) {
            return message;
        }
        let timeout = self.record.started + RECEIVE_TIMEOUT;
        let timeout = self.deadline.map_or(timeout, |deadline| deadline.min(timeout));
        timeout_at(timeout, reading).await.unwrap_or_else(|_| Err(late()))
    }
}

fn success(body: Body, index: Option<u64>, replayed: bool) -> Response<Body> {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.reserve(4);
    headers.insert(http::header::CONTENT_TYPE, GRPC);
    if let Some(index) = index {
        let mut index = HeaderValue::from(index);
        // Otherwise, `h2` keeps the last 80 indexes for reuse, and compares each new one with them.
        index.set_sensitive(true);
        headers.insert(BALSA_INDEX, index);
    }
    if replayed {
        headers.insert("balsa-replayed", HeaderValue::from_static("true"));
    }
    response
}
