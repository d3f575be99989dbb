//! The path of a query: an index to read at, that index applied here, a thread to run on.
//!
//! Getting the read index takes a round trip, during which a linearizable query may run
//! speculatively. If it has read a state older than that index, it runs again. The leader
//! need not guess, because it [knows the index](Cluster::leader_commit) when the query arrives.
//! There the query runs as soon as that index is applied, and only its reply waits for the round
//! trip.

mod live;
mod probes;
mod queries;
mod streams;
mod this_node;

pub(crate) use self::live::Live;

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use balsa_consensus::cluster::{Cluster, LeaderCommit};
use balsa_consensus::fatal::Fatal;
use balsa_consensus::raft::read_index::Urgency;
use balsa_engine::command::Executed;
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::{QueryError, View};
use balsa_engine::wasm::{HostFault, Interrupted};
use balsa_protocol::command;
use balsa_protocol::limits::{STREAMS_MAX, UNCONFIRMED_REPLY_BYTES_MAX};
use futures::FutureExt;
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::Semaphore;

use self::probes::Warnings;
use self::queries::Queries;
use self::this_node::ThisNode;
use crate::base::{
    Applied, Base, Lifecycle, Patience, Quorum, Traffic, Volume, Waiter, Waiting, is_held_up, start,
};
use crate::health::{Fitness, Health, Rules};
use crate::service::{Consistency, Query, Result, ServiceError};

/// How long a query without a deadline is tried, and how long any waits for its `min_index`.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Between two attempts to get a read index from the same leader.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// How long after the answer to a command stale reads wait for this node to apply it.
const APPLY_DELAY_MAX: Duration = Duration::from_secs(1);

/// How long a node counts as having readers after a query.
const READERS_STAY: Duration = Duration::from_secs(1);

/// A query behind so many others asks for its read index only when it has run. By then, that of
/// another has usually served it, so slow queries do not cost a round of heartbeats each.
const BACKLOG: usize = 8;

/// Runs queries on this node.
pub(crate) struct Reads {
    cluster: Arc<Cluster>,
    applied: Arc<Applied>,
    lifecycle: Arc<Lifecycle>,
    quorum: Arc<Quorum>,
    volume: Arc<Volume>,
    traffic: Arc<Traffic>,
    waiting: Arc<Waiting>,
    fatal: Fatal,
    rules: Arc<Rules>,
    fitness: Arc<Fitness>,
    queries: Queries,
    /// For results that wait for their read index: a permit for each byte.
    unconfirmed: Semaphore,
    /// For queries that answer with a stream.
    streams: Arc<Semaphore>,
    live: Arc<Live>,
    /// When the last query began.
    last_query: Mutex<Option<Instant>>,
    warnings: Mutex<Warnings>,
    _node: Arc<ThisNode>,
}

impl Reads {
    pub(crate) fn new(base: &Base, health: &Health, live: Arc<Live>) -> Arc<Self> {
        Arc::new(Self {
            cluster: base.cluster.clone(),
            applied: base.applied.clone(),
            lifecycle: base.lifecycle.clone(),
            quorum: base.quorum.clone(),
            volume: base.volume.clone(),
            traffic: base.traffic.clone(),
            waiting: base.waiting.clone(),
            fatal: base.fatal.clone(),
            rules: health.rules.clone(),
            fitness: health.fitness.clone(),
            queries: Queries::start(base.volume.config().query_threads, &base.fatal),
            unconfirmed: Semaphore::new(UNCONFIRMED_REPLY_BYTES_MAX),
            streams: Arc::new(Semaphore::new(STREAMS_MAX as usize)),
            live,
            last_query: Mutex::default(),
            warnings: Mutex::default(),
            _node: ThisNode::new(base, health),
        })
    }

    pub(crate) fn start(self: &Arc<Self>, fatal: &Fatal) {
        start!(fatal, keep, self => watch_live_streams, watch_probes);
    }

    /// Counts queries that wait for a thread, streams that have one, and live streams.
    pub(crate) fn load(&self) -> [usize; 3] {
        [
            self.queries.waiting(),
            STREAMS_MAX as usize - self.streams.available_permits(),
            self.live.count(),
        ]
    }

    /// Reads from a state with all that was acknowledged, in turn with the queries of clients.
    pub(crate) async fn inspect<T: Send + 'static>(
        &self,
        deadline: Instant,
        read: impl FnOnce(&View) -> Result<T, HostFault> + Send + 'static,
    ) -> Result<T> {
        self.wait_consistent(Consistency::Linearizable, deadline).await?;
        let reader = self.applied.reader().clone();
        self.queries.run(0, deadline, move || read(&reader.view())).await
    }

    fn expect_serving(&self) -> Result<()> {
        self.lifecycle.serving()?;
        self.rules.expect_rules()
    }

    /// Whether clients read from this node, and so would notice if it applied entries later.
    pub(crate) fn has_readers(&self) -> bool {
        self.live.count() > 0
            || self.last_query.lock().is_some_and(|at| at.elapsed() < READERS_STAY)
    }

    /// Runs `query` in the newest state, on one of the threads for queries.
    async fn run(&self, query: Query, deadline: Instant) -> Result<Executed> {
        let reader = self.applied.reader().clone();
        let is_stale = query.consistency != Consistency::Linearizable;
        let Query { method, request, caller, claims, metadata, client, .. } = query;
        let scout = (reader.do_queries_wait() && self.queries.waiting() > 0).then(|| {
            let caller = Caller { name: &caller, claims: &claims, metadata: &metadata };
            reader.scout_query(&method, caller, request.clone())
        });
        let run = move || {
            drop(scout);
            let caller = Caller { name: &caller, claims: &claims, metadata: &metadata };
            let view = reader.view().for_reads(is_stale);
            let executed = view.query(&method, caller, request, Some(deadline));
            reader.note_query_waits();
            match executed {
                Ok(executed) => Ok(Ok(executed)),
                Err(QueryError::Fault(fault)) => Err(fault),
                Err(error) => Ok(Err(refused(&error))),
            }
        };
        self.queries.run(client, deadline, run).await?
    }

    /// Runs `query` on this node, and again after a migration that has held it up.
    pub(crate) async fn run_query(&self, query: Query) -> Result<Executed> {
        self.expect_serving()?;
        self.traffic.note_query(&query);
        let deadline = query.deadline.unwrap_or_else(|| Instant::now() + QUERY_TIMEOUT);

        let mut patience = Patience::default();
        loop {
            let executed = self.attempt(&query, deadline).await?;
            if !is_held_up(&executed.outcome) {
                return Ok(executed);
            }
            let call = waiter(&query, deadline);
            if !Box::pin(self.waiting.after_refusal(call, &executed, &mut patience)).await {
                return Ok(executed);
            }
        }
    }

    async fn attempt(&self, query: &Query, deadline: Instant) -> Result<Executed> {
        let is_linearizable = query.consistency == Consistency::Linearizable;
        let commit = if is_linearizable { self.cluster.leader_commit() } else { None };
        // If the whole log is applied, the state of any node is probably new enough already.
        let has_whole_log = || self.applied.published() + 1 >= self.volume.log().range().end;
        if commit.is_some() || (is_linearizable && has_whole_log()) {
            let min_index = commit.map_or(0, |commit| commit.index);
            let urgency =
                if self.queries.waiting() < BACKLOG { Urgency::Now } else { Urgency::Later };
            let is_confirmed = AtomicBool::new(false);
            // Both are large, and are not copied once they are pinned.
            let consistent = pin!(
                self.wait_read_index(commit, urgency, deadline)
                    .inspect(|_| is_confirmed.store(true, Relaxed))
            );
            let run = pin!(self.run_from(min_index, query, deadline).inspect(|_| {
                if urgency == Urgency::Later && !is_confirmed.load(Relaxed) {
                    self.quorum.hurry_read_index();
                }
            }));
            if let Some(executed) = speculate(run, consistent, &self.unconfirmed).await? {
                return Ok(executed);
            }
            return self.run_from(min_index, query, deadline).await;
        }

        let index = self.wait_consistent(query.consistency, deadline).await?;
        let executed = self.run(query.clone(), deadline).await?;
        debug_assert!(executed.index >= index, "a query sees the index that it has waited for");
        Ok(executed)
    }

    /// Runs `query` once this node's state has reached `index`.
    async fn run_from(&self, index: u64, query: &Query, deadline: Instant) -> Result<Executed> {
        if self.applied.published() < index {
            // In a box: the future of each query would contain it.
            Box::pin(self.applied.wait_published(index, deadline)).await?;
        }
        self.run(query.clone(), deadline).await
    }

    /// Waits until the state has the commands that this node has answered. Their replies leave
    /// before their batch is published, and before a follower knows that they are committed. A node
    /// that is cut off or behind reads what it has, in time: stale reads must not fail for this.
    async fn wait_answered(&self, deadline: Instant) {
        let ((index, at), now) = (self.applied.answered(), Instant::now());
        let until = (at + APPLY_DELAY_MAX).min(now + deadline.saturating_duration_since(now) / 2);
        if self.applied.published() < index && now < until {
            let _ = self.applied.wait_published(index, until).await;
        }
    }

    /// Waits until this node's state meets `consistency`, and returns the lowest index that does.
    /// Retries within the deadline during an election, and while this node is behind.
    pub(crate) async fn wait_consistent(
        &self,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<u64> {
        let Consistency::Stale { min_index } = consistency else {
            return self.wait_read_index(None, Urgency::Now, deadline).await;
        };
        *self.last_query.lock() = Some(Instant::now());
        // The log may never reach that index, and clients could let many queries wait for it.
        let deadline = deadline.min(Instant::now() + QUERY_TIMEOUT);
        self.wait_answered(deadline).await;
        self.applied.wait_published(min_index, deadline).await.map(|()| min_index)
    }

    /// Only the first attempt has that `urgency`, and uses the leader's `commit`. This node's state
    /// then has the read index, unless that is the index of `commit`.
    async fn wait_read_index(
        &self,
        mut commit: Option<LeaderCommit>,
        mut urgency: Urgency,
        deadline: Instant,
    ) -> Result<u64> {
        use ServiceError::{CutOff, Deadline, NoLeader, NotLeader, NotReady};
        *self.last_query.lock() = Some(Instant::now());
        // The time of a query that may never have asked says nothing about the leader.
        let mut error = if urgency == Urgency::Later { Deadline } else { NoLeader };
        loop {
            self.quorum.expect_entries_soon(self.volume.log().range().end.saturating_sub(1))?;
            let leader = self.cluster.leader();
            let urgency = std::mem::replace(&mut urgency, Urgency::Now);
            let index = match commit.take() {
                Some(commit) => self.quorum.confirm_commit(commit, urgency).left_future(),
                None => self.quorum.read_index_with(urgency).right_future(),
            };
            match tokio::time::timeout_at(deadline.into(), index).await {
                Err(_) => return Err(error),
                Ok(Ok(index)) => return Ok(index),
                Ok(Err(now)) => error = now,
            }
            if let Some(why) = self.lifecycle.fenced() {
                return Err(ServiceError::Fenced(why));
            }
            let is_transient = matches!(error, NoLeader | NotLeader { .. } | NotReady(_) | CutOff);
            if !is_transient || Instant::now() >= deadline {
                return Err(error);
            }
            self.cluster.leader_change(&leader, RETRY_DELAY).await;
        }
    }
}

fn waiter(query: &Query, deadline: Instant) -> Waiter<'_> {
    Waiter {
        method: &query.method,
        bytes: query.request.len() + query.claims.len() + query.metadata.len(),
        client: query.client,
        deadline: Some(deadline),
        has_key: false,
    }
}

/// Runs a query while waiting for its `read_index`. If the result is ready first, it takes a permit
/// of `memory` for each byte. Returns `None` if the query has to run again: it failed, read a state
/// older than the index, or got no permits.
async fn speculate(
    run: impl Future<Output = Result<Executed>>,
    read_index: impl Future<Output = Result<u64>>,
    memory: &Semaphore,
) -> Result<Option<Executed>> {
    let (mut run, mut read_index) = (pin!(run), pin!(read_index));
    let (index, executed) = tokio::select! {
        biased;
        index = &mut read_index => (index?, run.await.ok()),
        executed = &mut run => {
            let kept = executed.ok().and_then(|executed| {
                let detail = executed.trap_detail.as_ref().map_or(0, String::len);
                let bytes = command::Outcome::from(&executed.outcome).encoded_len() + detail;
                Some((memory.try_acquire_many(bytes.try_into().ok()?).ok()?, executed))
            });
            (read_index.await?, kept.map(|(_, executed)| executed))
        }
    };
    Ok(executed.filter(|executed| executed.index >= index))
}

/// Why a query has no outcome, for its client.
pub(crate) fn refused(error: &QueryError) -> ServiceError {
    match error {
        QueryError::NoModule => ServiceError::NoModule,
        // The module has changed since the query was routed. The next attempt uses the new catalog.
        QueryError::UnknownMethod | QueryError::NotAQuery | QueryError::OtherAnswer => {
            ServiceError::UnknownMethod
        }
        QueryError::NotAllowed => ServiceError::NotAllowed(error.to_string()),
        QueryError::Interrupted(Interrupted::NoMemory) => ServiceError::Overloaded(
            "the response is larger than what is free of node.client_memory_bytes",
        ),
        QueryError::Interrupted(_) => ServiceError::Deadline,
        QueryError::Fault(_) => ServiceError::ShuttingDown,
    }
}

#[cfg(test)]
mod tests;
