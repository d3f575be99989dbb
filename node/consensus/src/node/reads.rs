//! The path of a query: an index to read at, that index applied here, a thread to run on.
//!
//! Getting the read index takes a round trip, during which a linearizable query may run
//! speculatively. If it has read a state older than that index, it runs again.

use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_engine::command::Executed;
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::{QueryError, Reader, View};
use balsa_protocol::ids::NodeId;
use balsa_protocol::limits::{STREAMS_MAX, UNCONFIRMED_REPLY_BYTES_MAX};
use balsa_protocol::peer::peer_client::PeerClient;
use balsa_protocol::peer::{ReadIndexRequest, read_index_response::Result as Answer};
use balsa_protocol::{admin, command};
use parking_lot::Mutex;
use prost::Message;
use tokio::sync::{Semaphore, watch};

use super::Node;
use super::cluster::Leader;
use super::lag::Lag;
use super::leadership::Leadership;
use super::live::Live;
use super::queries::Queries;
use crate::fatal::Fatal;
use crate::raft::peers::Purpose;
use crate::raft::read_index::ReadIndexBatcher;
use crate::service::{Consistency, Query, Result, ServiceError};

/// How long a query without a deadline is tried, and how long any waits for its `min_index`.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long one confirmation of the leader may take. Queries with time left join the next one.
pub(super) const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// The same for a follower, whose request may have to wait for a confirmation that is under way.
const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a node counts as having readers after a query.
const READERS_STAY: Duration = Duration::from_secs(1);

/// This node's state for readers, and how fresh it is.
pub(super) struct Reads {
    pub(super) reader: Reader,
    /// The index as of which the state can be read.
    pub(super) published: watch::Receiver<u64>,
    /// The log time of the next alarm; 0: none is set.
    pub(super) next_alarm: watch::Receiver<u64>,
    /// For this node's own queries: the index to read at, once it can be read here.
    pub(super) linearizable: ReadIndexBatcher,
    /// For followers: confirms that this node leads.
    pub(super) leadership: ReadIndexBatcher,
    pub(super) queries: Queries,
    /// For results that wait for their read index: a permit for each byte.
    unconfirmed: Semaphore,
    /// For queries that answer with a stream.
    pub(super) streams: Arc<Semaphore>,
    pub(super) live: Arc<Live>,
    pub(super) backups: Arc<Semaphore>,
    pub(super) deep_checks: Arc<Semaphore>,
    /// How far applying is behind committing.
    pub(super) lag: Mutex<Lag>,
    /// When a majority last confirmed the leader.
    pub(super) confirmed: Mutex<Leadership>,
    /// When the last query began.
    last_query: Mutex<Option<Instant>>,
}

impl Reads {
    pub(super) fn new(
        reader: Reader,
        published: watch::Receiver<u64>,
        next_alarm: watch::Receiver<u64>,
        live: Arc<Live>,
        query_threads: usize,
        fatal: &Fatal,
    ) -> Self {
        Self {
            reader,
            published,
            next_alarm,
            linearizable: ReadIndexBatcher::default(),
            leadership: ReadIndexBatcher::default(),
            queries: Queries::start(query_threads, fatal),
            unconfirmed: Semaphore::new(UNCONFIRMED_REPLY_BYTES_MAX),
            streams: Arc::new(Semaphore::new(STREAMS_MAX as usize)),
            live,
            backups: Arc::new(Semaphore::new(1)),
            deep_checks: Arc::new(Semaphore::new(1)),
            lag: Mutex::default(),
            confirmed: Mutex::new(Leadership::new(Instant::now())),
            last_query: Mutex::default(),
        }
    }

    pub(super) fn view(&self) -> Arc<View> {
        self.reader.view()
    }

    /// Whether the cluster has had a module.
    pub(super) fn has_module(&self) -> bool {
        self.view().registry().rows().next().is_some()
    }

    /// Whether clients read from this node, and so would notice if it applied entries later.
    pub(super) fn has_readers(&self) -> bool {
        self.live.count() > 0
            || self.last_query.lock().is_some_and(|at| at.elapsed() < READERS_STAY)
    }

    pub(super) fn published(&self) -> u64 {
        *self.published.borrow()
    }

    /// Waits until the state as of `index` can be read here.
    pub(super) async fn wait_published(&self, index: u64, deadline: Instant) -> Result<()> {
        let mut published = self.published.clone();
        match tokio::time::timeout_at(deadline.into(), published.wait_for(|at| *at >= index)).await
        {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ServiceError::ShuttingDown),
            Err(_) => Err(ServiceError::NotReady(format!(
                "it has applied the log up to {}, and {index} is needed",
                self.published()
            ))),
        }
    }

    /// Runs `query` in the newest state, on one of the threads for queries.
    async fn run(&self, query: Query, deadline: Instant) -> Result<Executed> {
        let reader = self.reader.clone();
        let is_stale = query.consistency != Consistency::Linearizable;
        let Query { method, request, caller, claims, metadata, client, .. } = query;
        let run = move || {
            let caller = Caller { name: &caller, claims: &claims, metadata: &metadata };
            match reader.view().for_reads(is_stale).query(&method, caller, request, Some(deadline))
            {
                Ok(executed) => Ok(Ok(executed)),
                Err(QueryError::Fault(fault)) => Err(fault),
                Err(error) => Ok(Err(refused(&error))),
            }
        };
        self.queries.run(client, deadline, run).await?
    }

    /// About `count` recent digests of the state.
    pub(super) fn recent_digests(&self, count: usize) -> Vec<admin::IndexDigest> {
        let digests = self.reader.recent_digests(count).into_iter();
        digests
            .map(|(index, digest)| admin::IndexDigest { index, digest: digest.0.to_vec().into() })
            .collect()
    }
}

impl Node {
    /// Runs `query` on this node.
    pub(super) async fn run_query(&self, query: Query) -> Result<Executed> {
        let deadline = query.deadline.unwrap_or_else(|| Instant::now() + QUERY_TIMEOUT);
        let reads = &self.0.reads;
        let consistent = self.wait_consistent(query.consistency, deadline);
        // If the whole log is applied, the state is probably new enough already.
        if query.consistency == Consistency::Linearizable
            && reads.published() + 1 >= self.0.storage.log.range().end
        {
            let run = reads.run(query.clone(), deadline);
            if let Some(executed) = speculate(run, consistent, &reads.unconfirmed).await? {
                return Ok(executed);
            }
        } else {
            consistent.await?;
        }
        reads.run(query, deadline).await
    }

    /// Waits until this node's state meets `consistency`, and returns the lowest index that does.
    /// Retries within the deadline while there is no leader or this node is behind.
    pub(super) async fn wait_consistent(
        &self,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<u64> {
        use ServiceError::{NoLeader, NotLeader, NotReady};
        let reads = &self.0.reads;
        *reads.last_query.lock() = Some(Instant::now());
        if let Consistency::Stale { min_index } = consistency {
            // The log may never reach that index, and clients could let many queries wait for it.
            let deadline = deadline.min(Instant::now() + QUERY_TIMEOUT);
            return reads.wait_published(min_index, deadline).await.map(|()| min_index);
        }
        let mut error = NoLeader;
        loop {
            let leader = self.0.cluster.leader();
            let index = reads.linearizable.read_index();
            match tokio::time::timeout_at(deadline.into(), index).await {
                Err(_) => return Err(error),
                Ok(Ok(index)) => return Ok(index),
                Ok(Err(now)) => error = now,
            }
            if let Some(why) = self.0.lifecycle.fenced.get() {
                return Err(ServiceError::Fenced(why.clone()));
            }
            let is_transient = matches!(error, NoLeader | NotLeader { .. } | NotReady(_));
            if !is_transient || Instant::now() >= deadline {
                return Err(error);
            }
            self.0.cluster.leader_change(&leader, Duration::from_millis(50)).await;
        }
    }

    /// Has the leader confirm that it leads; returns the index that is committed then.
    pub(super) async fn confirm_leader(&self) -> Result<u64> {
        match self.0.cluster.leader() {
            Leader::This => self.0.reads.leadership.read_index().await,
            Leader::Other(id, member) => {
                let asked = self.ask_read_index(id, &member.peer_addr);
                self.0.cluster.unless_replaced(asked).await.unwrap_or(Err(ServiceError::NoLeader))
            }
            Leader::Unknown => Err(ServiceError::NoLeader),
        }
    }

    async fn ask_read_index(&self, id: NodeId, addr: &str) -> Result<u64> {
        let peers = &self.0.cluster.peers;
        let request = peers.addressed(id, ReadIndexRequest {});
        let (purpose, rpc) = (Purpose::Heartbeat, PeerClient::read_index);
        match peers.send(addr, purpose, ASK_TIMEOUT, request, rpc).await.map(|it| it.result) {
            Ok(Some(Answer::Index(index))) => Ok(index),
            Ok(Some(Answer::Failure(failure))) => Err(failure.into()),
            Ok(None) | Err(_) => Err(ServiceError::NoLeader),
        }
    }

    /// Confirms an index, and waits until it can be read here.
    pub(super) async fn linearizable_round(&self) -> Result<u64> {
        let index = self.confirm_leader().await?;
        self.0.reads.wait_published(index, Instant::now() + CONFIRM_TIMEOUT).await?;
        Ok(index)
    }

    /// Whether a leader is known and a majority has confirmed it lately; if not, why not.
    pub(super) fn expect_led(&self) -> Result<(), String> {
        let leader = self.0.cluster.leader_member().map(|(_, leader)| leader.name);
        self.0.reads.confirmed.lock().check(leader.as_deref(), Instant::now())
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
pub(super) fn refused(error: &QueryError) -> ServiceError {
    match error {
        QueryError::NoModule => ServiceError::NoModule,
        // The module has changed since the query was routed. The next attempt uses the new catalog.
        QueryError::UnknownMethod | QueryError::NotAQuery | QueryError::OtherAnswer => {
            ServiceError::UnknownMethod
        }
        QueryError::NotAllowed => ServiceError::NotAllowed(error.to_string()),
        QueryError::Interrupted(_) => ServiceError::Deadline,
        QueryError::Fault(_) => ServiceError::ShuttingDown,
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::pin::pin;

    use balsa_engine::command::Outcome;
    use futures::{FutureExt, poll};
    use tokio::sync::oneshot;

    use super::*;

    /// The result of a query that read at `index`.
    fn executed(index: u64, bytes: usize) -> Executed {
        let outcome = Outcome::Ok(vec![0; bytes].into());
        Executed::new(index, outcome)
    }

    #[test]
    fn a_speculative_result_counts_only_if_its_state_includes_the_read_index() {
        let memory = Semaphore::new(100);
        let of = |run| speculate(ready(run), ready(Ok(7)), &memory).now_or_never().unwrap();
        assert_eq!(of(Ok(executed(6, 10))), Ok(None));
        assert_eq!(of(Ok(executed(7, 10))), Ok(Some(executed(7, 10))));
        assert_eq!(of(Ok(executed(8, 10))), Ok(Some(executed(8, 10))));
        assert_eq!(of(Err(ServiceError::UnknownMethod)), Ok(None), "a newer state may have it");
    }

    #[test]
    fn a_speculative_result_is_not_returned_without_a_read_index() {
        let (memory, run) = (Semaphore::new(100), || ready(Ok(executed(7, 10))));
        assert_eq!(speculate(run(), pending(), &memory).now_or_never(), None);
        let (no_leader, error) = (|| ready(Err(ServiceError::NoLeader)), ServiceError::NoLeader);
        assert_eq!(speculate(run(), no_leader(), &memory).now_or_never(), Some(Err(error.clone())));
        assert_eq!(speculate(pending(), no_leader(), &memory).now_or_never(), Some(Err(error)));
    }

    #[tokio::test]
    async fn speculative_results_that_wait_have_limited_memory() {
        let (memory, run) = (Semaphore::new(100), || ready(Ok(executed(7, 60))));
        let (send, read_index) = oneshot::channel();
        let read_index = read_index.map(Result::unwrap).shared();
        let mut kept = pin!(speculate(run(), read_index.clone(), &memory));
        let mut dropped = pin!(speculate(run(), read_index, &memory));
        assert!(poll!(&mut kept).is_pending() && poll!(&mut dropped).is_pending());
        send.send(Ok(7)).unwrap();
        assert_eq!(dropped.await, Ok(None));
        assert_eq!(kept.await, Ok(Some(executed(7, 60))));
        assert_eq!(memory.available_permits(), 100);
    }

    #[tokio::test]
    async fn a_result_that_does_not_wait_may_have_any_size() {
        let (memory, large) = (Semaphore::new(100), executed(7, 1000));
        let late = tokio::task::yield_now().map(|()| Ok(large.clone()));
        assert_eq!(speculate(late, ready(Ok(7)), &memory).await, Ok(Some(large)));
    }
}
