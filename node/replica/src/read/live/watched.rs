//! Live queries: unary queries that one stream keeps up to date.
//!
//! The stream waits for all that they have read. Then only those run whose reads have changed. The
//! others would give the same result again, so all results hold in one state.

use std::sync::Arc;
use std::time::Instant;

use balsa_engine::command::{Outcome, Refusal};
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::{Changes, QueryError, View};
use balsa_engine::wasm::{HostFault, Waits};
use balsa_protocol::limits::{LIVE_QUERIES_MAX, RESULT_BYTES_MAX};
use balsa_protocol::live::{Update, WatchResponse};
use bytes::Bytes;
use prost::Message;

use super::{Client, Live, StandingQuery};
use crate::read::{QUERY_TIMEOUT, refused};
use crate::service::{Consistency, LiveQuery, Query, ServiceError, Updates, Watch};
use crate::stream::room_of;

/// How often a query runs whose result can change without a write, in log time.
const PERIOD_MS: u64 = 1000;
/// For all results of a stream. The rest of a response is for the errors of those beyond it.
const RESULTS_BYTES_MAX: usize = RESULT_BYTES_MAX - 512 * LIVE_QUERIES_MAX;

/// A query, and what is known of its last run.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::read) struct Watched {
    pub(super) query: Arc<LiveQuery>,
    /// Of the result that the client has.
    digest: Bytes,
    /// The size of its result; `None`: there was no room for it.
    bytes: Option<usize>,
    /// How many ranges of the stream are its own. They follow those of the query before.
    ranges: usize,
    is_periodic: bool,
}

/// Why a stream does not go on.
enum Stop {
    End(ServiceError),
    Fault(HostFault),
}

impl Live {
    /// Runs all queries of a new stream.
    pub(in crate::read) fn begin_watch(
        &self,
        view: Arc<View>,
        query: Query,
        watch: Watch,
        mut client: Client,
    ) -> Result<(), HostFault> {
        let new = |(query, digest)| Watched { query: Arc::new(query), digest, ..<_>::default() };
        let stream = StandingQuery {
            watched: watch.queries.into_iter().map(new).collect(),
            caller: query.caller,
            claims: query.claims,
            is_stale: query.consistency != Consistency::Linearizable,
            ..StandingQuery::default()
        };
        client.updates = Some(watch.updates.clone());
        self.run_watch(view, &stream, None, &*watch.updates, vec![client])
    }

    /// Sends the results that have changed since the state of index `seen`, and lets the clients
    /// wait again. Without that index, this is the first response, which is sent in any case.
    pub(super) fn run_watch(
        &self,
        view: Arc<View>,
        stream: &StandingQuery,
        seen: Option<u64>,
        updates: &dyn Updates,
        mut clients: Vec<Client>,
    ) -> Result<(), HostFault> {
        let changes = seen.and_then(|seen| self.recent.lock().after(seen));
        let refreshed = refresh(&view.for_reads(stream.is_stale), stream, changes, updates);
        let (next, response) = match refreshed {
            Ok(refreshed) => refreshed,
            Err(Stop::Fault(fault)) => return Err(fault),
            Err(Stop::End(error)) => {
                clients.iter().for_each(|client| client.sender.end(Err(error.clone())));
                return Ok(());
            }
        };
        if seen.is_none() {
            clients.iter().for_each(|client| client.sender.pause());
        }
        if seen.is_none() || !response.updates.is_empty() {
            let messages = [Bytes::from(response.encode_to_vec())];
            clients.retain(|client| client.send(&messages, room_of(&messages[0])));
        }
        self.wait(next, response.index, clients);
        Ok(())
    }
}

/// Runs the queries that `changes` concern, or all if those are not known.
fn refresh(
    view: &View,
    stream: &StandingQuery,
    changes: Option<Vec<Arc<Changes>>>,
    updates: &dyn Updates,
) -> Result<(StandingQuery, WatchResponse), Stop> {
    let (deadline, now_ms) = (Instant::now() + QUERY_TIMEOUT, view.progress().time_ms);
    let is_time = stream.waits.until_ms.is_some_and(|until_ms| until_ms <= now_ms);
    let mut response = WatchResponse { index: view.index(), updates: Vec::new() };
    let mut next = stream.with(Waits::default());
    let (mut later, mut room) = (&stream.waits.ranges[..], RESULTS_BYTES_MAX);
    for (position, watched) in (0..).zip(&mut next.watched) {
        let ranges;
        (ranges, later) = later.split_at(watched.ranges);
        let is_due = watched.is_periodic && is_time
            || watched.bytes.is_none_or(|bytes| bytes > room)
            || changes.as_ref().is_none_or(|all| all.iter().any(|some| some.touch_any(ranges)));
        if is_due {
            let update = watched.run(view, stream, deadline, updates, &mut next.waits)?;
            let update = watched.news(update, room, updates);
            response.updates.extend(update.map(|update| Update { query: position, ..update }));
        } else {
            next.waits.ranges.extend_from_slice(ranges);
        }
        room -= watched.bytes.unwrap_or(0);
        if watched.is_periodic {
            // The same time for all streams, so that equal ones share their runs.
            next.waits.until_ms = Some((now_ms + 1).next_multiple_of(PERIOD_MS));
        }
    }
    Ok((next, response))
}

impl Watched {
    /// Runs the query, and adds what it has read to `waits`.
    fn run(
        &mut self,
        view: &View,
        stream: &StandingQuery,
        deadline: Instant,
        updates: &dyn Updates,
        waits: &mut Waits,
    ) -> Result<Update, Stop> {
        let LiveQuery { method, request, metadata } = &*self.query;
        (self.ranges, self.is_periodic) = (0, false);
        if let Some(refusal) = updates.refusal(view.registry(), method) {
            return Ok(refusal);
        }
        if deadline <= Instant::now() {
            return Err(Stop::End(ServiceError::Deadline));
        }
        let caller = Caller { name: &stream.caller, claims: &stream.claims, metadata };
        let (executed, read) = match view.query_live(method, caller, request.clone(), deadline) {
            Ok(ran) => ran,
            Err(QueryError::Fault(fault)) => return Err(Stop::Fault(fault)),
            Err(error @ QueryError::Interrupted(_)) => return Err(Stop::End(refused(&error))),
            // Other modules or rights wake all streams.
            Err(error) => return Ok(updates.of(method, Err(refused(&error)))),
        };
        if executed.outcome == Outcome::Refused(Refusal::LacksMetadata) {
            let why = "a new version of a module reads other headers";
            return Err(Stop::End(ServiceError::StreamEnded(why.into())));
        }
        self.is_periodic =
            read.has_clock || executed.outcome == Outcome::Refused(Refusal::Backfilling);
        self.ranges = read.ranges.len();
        waits.ranges.extend(read.ranges);
        Ok(updates.of(method, Ok(executed)))
    }

    /// What the client gets of a result that has so much `room`, unless it has that already.
    fn news(&mut self, mut update: Update, room: usize, updates: &dyn Updates) -> Option<Update> {
        self.bytes = Some(update.encoded_len()).filter(|bytes| *bytes <= room);
        if self.bytes.is_none() {
            update = updates.too_large(RESULTS_BYTES_MAX);
        }
        let known = std::mem::replace(&mut self.digest, update.digest.clone());
        (known != update.digest).then_some(update)
    }
}
