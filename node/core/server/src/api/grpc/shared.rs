//! What all calls of the client port share.

use std::sync::Arc;
use std::time::Duration;

use balsa_protocol::Reason;
use balsa_protocol::limits::{LIVE_STREAM_BYTES, METHOD_BYTES_MAX};
use balsa_replica::service::{self, Allowance, Backend, Permit, Query, ServiceError, Streaming};
use balsa_telemetry::metrics::Metrics;
use balsa_telemetry::traces::Traces;
use futures::future::{BoxFuture, FutureExt};
use http::HeaderMap;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use crate::api::auth::access::Access;
use crate::api::auth::logins::Logins;
use crate::api::schema::routes::{Route, Routes, Table};
use crate::api::wire::services::within;
use crate::api::wire::status::{failure, of_error};
use crate::api::wire::{STREAM_WINDOW_BYTES, message};
use crate::transport::{Share, Usage};

/// A stream is refused when none of its client's has begun for so long.
const TURN_TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 5 } else { 30 });

/// The backend, the routes of its current catalog, and what the port requires of callers.
pub(super) struct Core<B> {
    pub(super) backend: B,
    pub(super) routes: Routes,
    pub(super) access: Access,
    pub(super) logins: Logins,
    pub(super) metrics: Arc<Metrics>,
    pub(super) traces: Traces,
    pub(super) stopping: CancellationToken,
}

/// The budgets of a connection's address.
struct OfClient(Arc<Usage>);

impl Allowance for OfClient {
    fn for_stream(&self, bytes: usize) -> Option<Permit> {
        Some(Box::new(self.0.take(Share::Live, bytes).ok()?))
    }

    fn for_results(&self, bytes: usize) -> Option<Permit> {
        Some(Box::new(self.0.take_room(Share::Results, bytes).ok()?))
    }

    fn wait_for_results(&self, bytes: usize) -> BoxFuture<'static, Option<Permit>> {
        let usage = Arc::clone(&self.0);
        async move { Some(Box::new(usage.room(Share::Results, bytes).await.ok()?) as Permit) }
            .boxed()
    }
}

impl<B: Backend> Core<B> {
    pub(super) fn table(&self) -> Arc<Table> {
        self.routes.table(&self.backend.catalog())
    }

    /// Begins a query that returns a stream. `requests` are the client's further messages.
    pub(super) async fn query_stream(
        &self,
        query: Query,
        requests: Option<service::Requests>,
        usage: &Arc<Usage>,
    ) -> Result<Streaming, Status> {
        let deadline = query.deadline.map(Instant::from_std);
        let bytes = LIVE_STREAM_BYTES + query.request.len() + query.claims.len();
        let watched = query.watch.iter().flat_map(|it| &it.queries).map(|(it, _)| it.bytes());
        let bytes = bytes + watched.sum::<usize>();
        let full = "this node has as many connections with streams as it takes; try another one";
        let _seat = usage.seat(false).ok_or_else(|| self.refuse(ServiceError::Overloaded(full)))?;
        let waiting = usage.take(Share::Live, bytes);
        let _waiting = waiting.inspect_err(|_| _ = self.metrics.streams_refused.inc())?;
        let waiter = Arc::clone(usage);
        let turn = async move {
            let turn = waiter.turn(TURN_TIMEOUT).await.map(|turn| Box::new(turn) as Permit);
            turn.map_err(|_| ServiceError::Overloaded("too many streams are being read"))
        };
        let memory = OfClient(Arc::clone(usage));
        let begun = self.backend.query_stream(query, requests, turn.boxed(), Arc::new(memory));
        within(deadline, begun).await?.map_err(|error| self.refuse(error))
    }

    /// The error of a stream that does not begin.
    fn refuse(&self, error: ServiceError) -> Status {
        if let ServiceError::Overloaded(why) = error
            && (self.metrics.streams_refused.inc() + 1).is_power_of_two()
        {
            tracing::warn!(
                why,
                "new streams are refused; see node.client_memory_bytes and ulimit -Hn"
            );
        }
        of_error(error)
    }

    /// Looks up a path that has no route yet. Its module may have been activated a moment ago,
    /// through another node.
    pub(super) async fn find(
        &self,
        path: &str,
        headers: &HeaderMap,
        started: Instant,
        usage: &Arc<Usage>,
    ) -> Result<Arc<Route>, Status> {
        if path.len() <= METHOD_BYTES_MAX {
            self.refresh(message::deadline(headers, started)?, usage).await?;
        }
        let table = self.table();
        table.routes.get(path).cloned().ok_or_else(|| self.unknown(&table, path))
    }

    /// Waits until this node has caught up with the modules and the policy of the leader.
    pub(super) async fn refresh(
        &self,
        deadline: Option<Instant>,
        usage: &Arc<Usage>,
    ) -> Result<(), Status> {
        // The request is not read meanwhile, and this much of it may come.
        let _window = usage.take(Share::Bytes, STREAM_WINDOW_BYTES as usize)?;
        within(deadline, self.backend.refresh()).await?.map_err(of_error)
    }

    pub(super) fn unknown(&self, table: &Table, path: &str) -> Status {
        self.metrics.unknown_methods.inc();
        match table.routes.is_empty() {
            true => of_error(ServiceError::NoModule),
            false => failure(Reason::UnknownMethod, &table.no_such_method(path)),
        }
    }

    /// An issuer's keys may have changed a moment ago, or the policy, through another node.
    pub(super) async fn catch_up(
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
}
