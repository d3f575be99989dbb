//! `balsa.live.v1.Live/Watch`: unary queries of modules, whose results one stream keeps up to date.
//!
//! The caller is identified here. Its rights are those of the state that each query reads.

use std::net::IpAddr;
use std::sync::{Arc, Weak};

use balsa_engine::command::Executed;
use balsa_engine::state_machine::Registry;
use balsa_engine::wasm::MethodKind;
use balsa_protocol::limits::{CALL_BYTES, LIVE_QUERIES_MAX, METHOD_BYTES_MAX};
use balsa_protocol::live::{self as pb, Update, WatchRequest, update};
use balsa_protocol::{LIVE_WATCH, Reason};
use balsa_replica::service::{Backend, LiveQuery, Query, ServiceError, Streaming, Updates, Watch};
use bytes::Bytes;
use futures::future::{FutureExt, pending};
use http::{HeaderMap, Request};
use prost::Message;
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use super::admission::Client;
use super::answer::Parts;
use super::shared::Core;
use super::stream::Stream;
use crate::api::auth::access::log_refusal;
use crate::api::auth::credential::{Credential, Lease};
use crate::api::schema::options::{is_login, webhook_of};
use crate::api::schema::routes::Table;
use crate::api::wire::message::{self, ClientBody, RECEIVE_TIMEOUT, late};
use crate::api::wire::metadata;
use crate::api::wire::status::{
    failure, not_allowed_anonymously, of_error, outcome_for, own_reason,
};
use crate::transport::{Share, Usage};

const DIGEST_BYTES: usize = 16;

/// A [`WatchRequest`] whose queries take no memory, to count them.
#[derive(Message)]
struct Counted {
    #[prost(message, repeated, tag = "1")]
    queries: Vec<()>,
}

/// Begins the stream. Also returns an index that its first results have reached.
pub(super) async fn watch<B: Backend>(
    core: &Arc<Core<B>>,
    request: Request<ClientBody>,
    usage: &Arc<Usage>,
) -> Result<(u64, Parts), Status> {
    let (query, caller) = admit(core, request, usage).await?;
    let _running = usage.running();
    let Streaming { index, messages, .. } = core.query_stream(query, None, usage).await?;
    let lease = Lease::new(caller, &core.access, usage, &core.backend);
    let client = Client { lease, shows_traps: false, usage: Arc::clone(usage) };
    let stream = Stream::begin(messages, core.stopping.clone(), pending().boxed(), client).await?;
    Ok((index, stream.parts()))
}

/// Reads the request, and finds its caller.
async fn admit<B: Backend>(
    core: &Arc<Core<B>>,
    request: Request<ClientBody>,
    usage: &Arc<Usage>,
) -> Result<(Query, Credential), Status> {
    let (http::request::Parts { headers, .. }, mut body) = request.into_parts();
    let held: usize = headers.iter().map(|(name, value)| name.as_str().len() + value.len()).sum();
    let mut charge = usage.take(Share::Bytes, CALL_BYTES + held)?;
    let started = Instant::now();
    let (deadline, latest) = (message::deadline(&headers, started)?, started + RECEIVE_TIMEOUT);
    let reading = message::read(&mut body, &headers, &mut charge);
    let read = timeout_at(deadline.map_or(latest, |it| it.min(latest)), reading).await;
    let queries = decode(read.map_err(|_| late())??)?;

    core.backend.rules_hold().map_err(of_error)?;
    let mut caller = identify(core, &headers, usage, &queries);
    if caller.is_err() {
        core.catch_up(&headers, deadline, usage).await?;
        caller = identify(core, &headers, usage, &queries);
    }
    let (caller, table) = (caller?, core.table());
    let queries = queries.into_iter().map(|query| prepare(query, &table, &headers));
    let updates = Arc::new(Wording { core: Arc::downgrade(core), from: usage.from });
    let query = Query {
        method: LIVE_WATCH.into(),
        request: Bytes::new(),
        consistency: message::consistency(&headers)?,
        caller: caller.name.clone(),
        claims: caller.claims.clone(),
        metadata: String::new(),
        client: charge.caller(),
        deadline: deadline.map(Instant::into_std),
        lasting: None,
        wants_marks: false,
        watch: Some(Box::new(Watch { queries: queries.collect::<Result<_, _>>()?, updates })),
    };
    Ok((query, caller))
}

fn decode(request: Bytes) -> Result<Vec<pb::Query>, Status> {
    // Clients retry a status without a reason, because it may be that of a proxy.
    let invalid = |why: String| failure(Reason::InvalidMessage, &why);
    let wrong = |error| invalid(format!("this is not a WatchRequest: {error}"));
    let count = Counted::decode(request.clone()).map_err(wrong)?.queries.len();
    if !(1..=LIVE_QUERIES_MAX).contains(&count) {
        let why = format!("a stream has from 1 to {LIVE_QUERIES_MAX} live queries, not {count}");
        return Err(invalid(why));
    }
    let queries = WatchRequest::decode(request).map_err(wrong)?.queries;
    for (position, pb::Query { method, digest, .. }) in queries.iter().enumerate() {
        let why = if !method.starts_with('/') || method.len() > METHOD_BYTES_MAX {
            "its method is not a path such as /package.Service/Method"
        } else if ![0, DIGEST_BYTES].contains(&digest.len()) {
            "its digest is not that of an update"
        } else {
            continue;
        };
        return Err(invalid(format!("query {position}: {why}")));
    }
    Ok(queries)
}

/// The caller. An anonymous one needs the right to a query, or strangers could hold streams open.
fn identify(
    core: &Core<impl Backend>,
    headers: &HeaderMap,
    usage: &Usage,
    queries: &[pb::Query],
) -> Result<Credential, Status> {
    let (policy, table, mut headers) = (core.backend.policy(), core.table(), headers.clone());
    // A service can have its own header for tokens.
    let routes = queries.iter().filter_map(|query| table.routes.get(&query.method));
    for route in routes.filter(|route| route.options.has_token_metadata()) {
        route.options.move_token(&mut headers);
    }
    core.access.survey_client(&headers, usage, &policy);
    let credential = core.access.identify(&headers, usage, &policy)?;
    let may = |it: &pb::Query| policy.may_call(credential.caller(), &it.method, MethodKind::Query);
    if credential.name.is_empty() && !queries.iter().any(may) {
        let why = "an anonymous caller may call none of these queries: it needs a token, or an \
                   [[allow]] in balsa.toml";
        return Err(not_allowed_anonymously(why));
    }
    Ok(credential)
}

/// A query with the headers that its module reads, and its digest.
fn prepare(
    query: pb::Query,
    table: &Table,
    headers: &HeaderMap,
) -> Result<(LiveQuery, Bytes), Status> {
    let metadata = match table.routes.get(&query.method) {
        Some(route) if !route.request_metadata.is_empty() => {
            let mut headers = headers.clone();
            route.options.move_token(&mut headers);
            metadata::of_request(&route.request_metadata, &headers)?
        }
        _ => String::new(),
    };
    // Copies, because the originals keep a larger buffer alive.
    let [request, digest] = [query.request, query.digest].map(|it| Bytes::copy_from_slice(&it));
    Ok((LiveQuery { request, method: query.method, metadata }, digest))
}

/// Gives each live query the errors of a single call.
struct Wording<B> {
    /// Weak, because its backend holds this.
    core: Weak<Core<B>>,
    from: Option<IpAddr>,
}

impl<B: Backend> Updates for Wording<B> {
    fn refusal(&self, modules: &Registry, path: &str) -> Option<Update> {
        let Some((_, _, method)) = modules.resolve(path) else {
            let why = format!("no active module serves {path}");
            return Some(update(Err(failure(Reason::UnknownMethod, &why))));
        };
        let what = if method.kind == MethodKind::Command {
            "is a command"
        } else if !method.is_unary() {
            "has a stream"
        } else if is_login(method) {
            "is a login"
        } else if webhook_of(method).is_some() {
            "is for a webhook"
        } else {
            return None;
        };
        Some(update(Err(Status::invalid_argument(format!("{path} {what}, so it cannot be live")))))
    }

    fn of(&self, path: &str, result: Result<Executed, ServiceError>) -> Update {
        let result = result.map_err(of_error).and_then(|executed| outcome_for(executed, false));
        update(result.map(|(response, _)| response).map_err(|status| {
            log_refusal(path, self.from, &status);
            match self.core.upgrade().and_then(|it| it.routes.get(&it.backend.catalog(), path)) {
                Some(route) => route.options.reword(status),
                None => status,
            }
        }))
    }

    fn too_large(&self, bytes_max: usize) -> Update {
        let why = format!("with this result, those of its stream have more than {bytes_max} bytes");
        update(Err(failure(Reason::ResultTooLarge, &why)))
    }
}

/// A result with its digest.
fn update(result: Result<Bytes, Status>) -> Update {
    let mut hasher = blake3::Hasher::new();
    let result = match result {
        Ok(response) => {
            hasher.update(&[0]).update(&response);
            update::Result::Response(response)
        }
        Err(status) => {
            let (code, message) = (status.code() as u32, status.message().to_owned());
            hasher.update(&[1]).update(&code.to_le_bytes());
            hasher.update(blake3::hash(message.as_bytes()).as_bytes());
            // The details of the node's own errors have a map, in any order.
            hasher.update(own_reason(&status).map_or(status.details(), |it| it.name().as_bytes()));
            let details = Bytes::copy_from_slice(status.details());
            update::Result::Error(pb::Error { code, message, details })
        }
    };
    let digest = Bytes::copy_from_slice(&hasher.finalize().as_bytes()[..DIGEST_BYTES]);
    Update { query: 0, result: Some(result), digest }
}
