//! Queries that answer with a stream.
//!
//! Such a query waits while its client is slow, so it has a thread of its own. A [live
//! stream](super::live) has one only for the first call of its query.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_consensus::holds::{Hold, Reading};
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::{QueryError, Reader, View};
use balsa_engine::wasm;
use balsa_engine::wasm::{HostFault, Interrupted, MethodKind};
use balsa_protocol::limits::STREAM_BYTES_MAX;
use bytes::Bytes;
use futures::stream::{BoxStream, StreamExt};

use super::live::{Client, FULL, Incoming, Patience, StandingQuery, generation, party};
use crate::base::every;
use crate::read::{Live, QUERY_TIMEOUT, RETRY_DELAY, Reads, refused, waiter};
use crate::service::{
    Consistency, Lasting, Memory, PendingPermit, Permit, Query, Requests, Result, ServiceError,
    Streaming,
};
use crate::stream;

/// How long a stream waits for its client to take a message.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a query may run: all that time, it holds a thread, and keeps the state file from
/// reusing the pages of its state.
const STREAM_TIMEOUT: Duration = Duration::from_secs(300);
/// Why a query ends whose hold was ended.
const STATE_HAS_GROWN: &str = "the node's state file grew too much while the query ran";
/// How soon live streams end on a node that is not ready any more.
const READY_INTERVAL: Duration = Duration::from_secs(1);

impl Reads {
    /// Runs `query`, which answers with a stream, on this node. `requests` has the messages after
    /// the first, if the client sends a stream.
    pub(crate) async fn run_stream(
        self: &Arc<Self>,
        mut query: Query,
        requests: Option<Requests>,
        turn: PendingPermit,
        memory: Memory,
    ) -> Result<Streaming> {
        self.expect_serving()?;
        match &query.watch {
            Some(watch) => self.traffic.note_watch(&self.applied.view(), &query, watch),
            None => self.traffic.note_query(&query),
        }
        let ready_by = query.deadline.unwrap_or_else(|| Instant::now() + QUERY_TIMEOUT);
        let requests = requests.map(|requests| self.consistent(requests, &query));
        query.consistency = self.wait_readable(query.consistency, query.lasting, ready_by).await?;

        if let Some(watch) = query.watch.take() {
            // New streams leave room for the others to grow.
            drop(memory.for_stream(STREAM_BYTES_MAX).ok_or(FULL)?);
            let (sender, messages) = stream::channel(Box::new(()), self.queries.deliver());
            let (view, listening) = self.live.listen();
            let mut client = self.live.client(sender, query.deadline, memory, None, listening);
            client.party = party(&query.caller, query.client);
            self.live.begin_watch(view.index(), query, *watch, client);
            return Ok(Streaming { index: view.index(), generation: 0, messages });
        }
        self.waiting.before_stream(waiter(&query, ready_by)).await;

        // Only now, so that all streams that wait for their turn share one read index.
        let permit = turn.await?;
        let own_permit = self.streams.clone().acquire_owned().await;
        let unread = memory.for_stream(STREAM_BYTES_MAX).ok_or(FULL)?;
        let longest = Instant::now() + STREAM_TIMEOUT;
        let deadline = query.deadline.map_or(longest, |deadline| deadline.min(longest));
        let (sender, messages) =
            stream::channel(Box::new((own_permit, permit)), self.queries.deliver());
        let (live, reader, fatal) =
            (self.live.clone(), self.applied.reader().clone(), self.fatal.clone());
        let (view, listening) = live.listen();
        let (index, generation) = (view.index(), generation(&view, &query.method).unwrap_or(0));
        let inbox = requests.map(|requests| live.inbox(requests));
        let client = live.client(sender, query.deadline, memory, inbox, listening);
        let hold = self.cluster.holds().begin(Reading::Query(query.method.clone()));
        let run = move || {
            if let Err(fault) = run(&live, reader, (view, hold), query, deadline, client, unread) {
                fatal.raise(fault);
            }
        };
        match wasm::spawn("stream", run) {
            Ok(_) => Ok(Streaming { index, generation, messages }),
            Err(_) => Err(ServiceError::Overloaded("no thread is available for another stream")),
        }
    }

    /// Waits until a request of a stream can be read, and returns with which consistency.
    async fn wait_readable(
        &self,
        wanted: Consistency,
        lasting: Option<Lasting>,
        deadline: Instant,
    ) -> Result<Consistency> {
        const STALE: Consistency = Consistency::Stale { min_index: 0 };
        let may_be_stale = wanted == Consistency::Linearizable
            && lasting.is_some_and(|it| it.is_stale_without_leader);
        let leaderless = async {
            while !self.quorum.is_leaderless() {
                tokio::time::sleep(READY_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = leaderless, if may_be_stale => Ok(STALE),
            waited = self.wait_consistent(wanted, deadline) => match waited {
                Err(ServiceError::CutOff) if may_be_stale => Ok(STALE),
                waited => waited.map(|_| wanted),
            },
        }
    }

    /// Holds each message back until a query could read with the consistency of `query`. Otherwise
    /// its call could miss a write that its client has seen acknowledged: replies leave before
    /// their batch is published, and before followers have applied it.
    fn consistent(
        self: &Arc<Self>,
        requests: Requests,
        query: &Query,
    ) -> BoxStream<'static, Incoming> {
        use ServiceError::{CutOff, NoLeader, NotLeader, NotReady};
        let (reads, wanted, lasting) = (self.clone(), query.consistency, query.lasting);
        let wait = move |message| {
            let reads = reads.clone();
            async move {
                loop {
                    let deadline = Instant::now() + QUERY_TIMEOUT;
                    match reads.wait_readable(wanted, lasting, deadline).await {
                        Ok(consistency) => return Ok((message, consistency)),
                        // Until `watch_live_streams` ends the stream.
                        Err(NoLeader | NotLeader { .. } | NotReady(_) | CutOff)
                            if lasting.is_some() =>
                        {
                            tokio::time::sleep(RETRY_DELAY).await;
                        }
                        Err(error) => return Err(ServiceError::StreamEnded(error.to_string())),
                    }
                }
            }
        };
        requests.then(wait).boxed()
    }

    /// Ends live streams while this node is not ready, so that their clients use another one.
    pub(super) async fn watch_live_streams(&self) {
        let (mut ticks, mut patience) = (every(READY_INTERVAL), Patience::default());
        loop {
            ticks.tick().await;
            let readiness = self.fitness.readiness();
            let is_leaderless = self.quorum.is_leaderless();
            self.live.tidy(patience.check(readiness, self.applied.published(), is_leaderless));
        }
    }
}

/// Runs the query on this thread. Ends it early if a new policy no longer allows it, or the
/// hold on its view is ended.
///
/// `unread` is the memory of messages that the client has not taken yet. A slow client can need it
/// long after the query has ended.
pub(crate) fn run(
    live: &Live,
    reader: Reader,
    (view, hold): (Arc<View>, Arc<Hold>),
    query: Query,
    deadline: Instant,
    mut client: Client,
    unread: Permit,
) -> Result<(), HostFault> {
    client.party = party(&query.caller, query.client);
    let is_stale = query.consistency != Consistency::Linearizable;
    let view = view.for_reads(is_stale);
    let Query { method, request, caller, claims, metadata, lasting, wants_marks, .. } = query;
    let is_allowed = {
        let (method, name, claims) = (method.clone(), caller.clone(), claims.clone());
        move || {
            let caller = Caller { name: &name, claims: &claims, metadata: "" };
            reader.policy().may_call(caller, &method, MethodKind::Query)
        }
    };
    let (queue, may_go_on) = (client.sender.clone(), is_allowed.clone());
    let own_hold = hold.clone();
    let sink = move |message: Bytes| {
        hold.note_sent(message.len());
        let latest = deadline.min(Instant::now() + STALL_TIMEOUT);
        match may_go_on() && !hold.is_ended() && queue.send(message, latest).is_ok() {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    };
    let sink = Box::new(sink);
    let who = Caller { name: &caller, claims: &claims, metadata: &metadata };
    let ended = view.query_stream(&method, who, request.clone(), Some(deadline), sink, None);
    let (seen, generation) = (view.index(), generation(&view, &method).unwrap_or_default());
    let has_cost_too_much = own_hold.is_ended();
    drop((view, own_hold));
    client.keep_until_read(unread);
    let end = match ended {
        Err(QueryError::Fault(fault)) => return Err(fault),
        _ if !is_allowed() => Err(refused(&QueryError::NotAllowed)),
        Ok((_, Some(waits))) => {
            let inbox = client.inbox.as_ref().map_or(0, |inbox| inbox.number);
            // A copy, because the original keeps a larger buffer alive. A query with an inbox does
            // not get its first message again.
            let request = if inbox == 0 { Bytes::copy_from_slice(&request) } else { Bytes::new() };
            client.pause(&waits, wants_marks);
            let query = StandingQuery {
                inbox,
                is_stale,
                is_lasting: lasting.is_some(),
                method,
                caller,
                claims,
                metadata,
                request,
                generation,
                waits,
                watched: Vec::new(),
            };
            live.wait(query, seen, vec![client]);
            return Ok(());
        }
        Ok((executed, None)) => Ok(executed),
        Err(QueryError::Interrupted(Interrupted::Disconnected)) if has_cost_too_much => {
            Err(ServiceError::StreamEnded(STATE_HAS_GROWN.into()))
        }
        Err(QueryError::Interrupted(Interrupted::Disconnected)) if Instant::now() < deadline => {
            Err(ServiceError::SlowClient)
        }
        Err(error) => Err(refused(&error)),
    };
    client.sender.end(end);
    Ok(())
}
