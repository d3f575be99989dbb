//! Live queries: unary queries that one stream keeps up to date.
//!
//! The stream waits for all that they have read. Then only those run whose reads have changed. The
//! others would give the same result again, so all results hold in one state. For the same reason,
//! a query can take the [run](super::runs) of another stream.

use std::sync::Arc;

use balsa_engine::command::{Outcome, Refusal};
use balsa_engine::policy::Caller;
use balsa_engine::state_machine::{QueryError, View};
use balsa_engine::wasm::{HostFault, KeyRange, Waits};
use balsa_protocol::limits::{LIVE_QUERIES_MAX, RESULT_BYTES_MAX};
use bytes::Bytes;

use super::response::Response;
use super::runs::Run;
use super::{Client, Live, StandingQuery, Stint, lock};
use crate::read::refused;
use crate::service::{Consistency, LiveQuery, Query, ServiceError, Updates, Watch};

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
    has_run: bool,
}

/// Why a stream does not go on.
enum Stop {
    End(ServiceError),
    Fault(HostFault),
}

/// The work for one response of a stream.
struct Refresh<'a> {
    live: &'a Arc<Live>,
    view: Arc<View>,
    stream: &'a StandingQuery,
    updates: &'a dyn Updates,
    stint: &'a mut Stint,
    /// The new results, each with the position of its query.
    news: Vec<(u32, Arc<Run>)>,
}

impl Live {
    /// Has all queries of a new stream run, in the state of index `seen` or a later one.
    pub(in crate::read) fn begin_watch(
        &self,
        seen: u64,
        query: Query,
        watch: Watch,
        mut client: Client,
    ) {
        let new = |(query, digest)| Watched { query: Arc::new(query), digest, ..<_>::default() };
        let stream = StandingQuery {
            watched: watch.queries.into_iter().map(new).collect(),
            caller: query.caller,
            claims: query.claims,
            is_stale: query.consistency != Consistency::Linearizable,
            ..StandingQuery::default()
        };
        client.updates = Some(watch.updates);
        if client.hold(stream.bytes()) {
            self.call(Arc::new(stream), seen, vec![client]);
        }
    }

    /// Sends the results that have changed since the state of index `seen`, and lets the clients
    /// wait again. The first response is sent in any case.
    pub(super) fn run_watch(
        self: &Arc<Self>,
        stream: &Arc<StandingQuery>,
        seen: u64,
        updates: &dyn Updates,
        clients: Vec<Client>,
        stint: &mut Stint,
    ) -> Result<(), HostFault> {
        let view = self.recent.lock().view.clone().for_reads(stream.is_stale);
        let index = view.index();
        let refresh = Refresh { live: self, view, stream, updates, stint, news: Vec::new() };
        let (mut next, response) = match refresh.all(seen) {
            Ok(refreshed) => refreshed,
            Err(Stop::Fault(fault)) => return Err(fault),
            Err(Stop::End(error)) => {
                clients.iter().for_each(|client| client.sender.end(Err(error.clone())));
                return Ok(());
            }
        };
        let mut served = Vec::new();
        for mut client in clients {
            client.is_slow = stint.is_long();
            if let Some(response) = &response {
                match response.charge(&mut client) {
                    Ok(charges) => client.sender.send_pieces(&response.pieces, Box::new(charges)),
                    Err(bytes) => {
                        self.call_with_memory(stream.clone(), seen, client, bytes);
                        continue;
                    }
                }
            }
            served.push(client);
        }
        let bytes = next.bytes();
        if !served.iter_mut().all(|client| client.try_hold(bytes)) {
            next.widen();
        }
        self.wait(next, index, served);
        Ok(())
    }
}

impl StandingQuery {
    /// Saves memory: each query waits for one range, around all that it has read.
    fn widen(&mut self) {
        let mut ranges = std::mem::take(&mut self.waits.ranges).into_iter();
        for watched in &mut self.watched {
            let around = ranges.by_ref().take(watched.ranges).reduce(|a, b| KeyRange {
                start: a.start.min(b.start),
                end: a.end.zip(b.end).map(|(a, b)| a.max(b)),
            });
            watched.ranges = usize::from(around.is_some());
            self.waits.ranges.extend(around);
        }
    }
}

impl Refresh<'_> {
    /// Runs the queries that the changes after `seen` concern, or all if those are not known.
    fn all(mut self, seen: u64) -> Result<(StandingQuery, Option<Response>), Stop> {
        let stream = self.stream;
        let changes = self.live.recent.lock().between(seen, self.view.index());
        let now_ms = self.view.progress().time_ms;
        let is_time = stream.waits.until_ms.is_some_and(|until_ms| until_ms <= now_ms);
        let mut next = stream.with(Waits::default());
        let mut later = &stream.waits.ranges[..];
        let mut room = RESULTS_BYTES_MAX;
        for (position, watched) in (0..).zip(&mut next.watched) {
            let ranges;
            (ranges, later) = later.split_at(watched.ranges);
            let is_due = watched.is_periodic && is_time
                || watched.bytes.is_none_or(|bytes| bytes > room)
                || changes.as_ref().is_none_or(|all| all.iter().any(|some| some.touch_any(ranges)));
            if is_due {
                self.live.give_way(self.stint).map_err(Stop::Fault)?;
                let run = self.run_or_share(watched)?;
                next.waits.ranges.extend_from_slice(&run.ranges);
                self.news.extend(watched.take(run, room, self.updates).map(|it| (position, it)));
            } else {
                next.waits.ranges.extend_from_slice(ranges);
            }
            room -= watched.bytes.unwrap_or(0);
            if watched.is_periodic {
                next.waits.until_ms = Some(self.period_end_ms());
            }
        }
        let is_sent = !self.news.is_empty() || stream.watched.iter().any(|it| !it.has_run);
        Ok((next, is_sent.then(|| Response::new(self.view.index(), &self.news))))
    }

    /// The same time for all streams, so that they share their runs.
    fn period_end_ms(&self) -> u64 {
        (self.view.progress().time_ms + 1).next_multiple_of(PERIOD_MS)
    }

    fn caller<'a>(&'a self, query: &'a LiveQuery) -> Caller<'a> {
        Caller { name: &self.stream.caller, claims: &self.stream.claims, metadata: &query.metadata }
    }

    fn run_or_share(&self, watched: &Watched) -> Result<Arc<Run>, Stop> {
        let query = &*watched.query;
        if !self.view.would_run(&query.method, self.caller(query)) {
            return Ok(self.run(query)?.0);
        }
        let key = (query.request.clone(), query.method.clone(), self.stream.is_stale);
        let shared = self.live.runs.lock().of(&key, query);
        let mut known = lock(&shared);
        for (held_at, run) in known.runs.iter_mut().flatten() {
            if self.holds(run, *held_at, watched) {
                *held_at = self.view.index().max(*held_at);
                return Ok(run.clone());
            }
        }
        // Nobody should wait for a run that is probably of no use to them.
        let locked = Some(known).filter(|known| !known.is_personal);
        let (run, is_personal) = self.run(query)?;
        let mut known = locked.unwrap_or_else(|| lock(&shared));
        known.is_personal = is_personal;
        if is_personal {
            known.runs = Default::default();
            return Ok(run);
        }
        known.runs[1] = Some((self.view.index(), run.clone()));
        known.runs.sort_by_key(|it| std::cmp::Reverse(it.as_ref().map(|(index, _)| *index)));
        let bytes: usize = known.runs.iter().flatten().map(|(_, run)| run.bytes()).sum();
        drop(known);
        self.live.runs.lock().keep(&key, shared.clone(), query.bytes() + bytes);
        Ok(run)
    }

    /// Whether a run that held at one index also holds in this state.
    fn holds(&self, run: &Run, held_at: u64, watched: &Watched) -> bool {
        let index = self.view.index();
        // A first result is linearizable, also if it has the time.
        let is_current = run.periodic.is_none_or(|(ran_at, end_ms)| {
            ran_at == index || watched.has_run && ran_at < index && end_ms == self.period_end_ms()
        });
        let changes = || self.live.recent.lock().between(index.min(held_at), index.max(held_at));
        is_current && changes().is_some_and(|all| !all.iter().any(|it| it.touch_any(&run.ranges)))
    }

    /// Runs a query. Also returns whether its result depends on the caller.
    fn run(&self, query: &LiveQuery) -> Result<(Arc<Run>, bool), Stop> {
        let LiveQuery { method, request, .. } = query;
        if let Some(refusal) = self.updates.refusal(self.view.registry(), method) {
            return Ok((Arc::new(Run::of(refusal)), true));
        }
        let deadline = self.stint.deadline().ok_or(Stop::End(ServiceError::Deadline))?;
        let ran = self.view.query_live(method, self.caller(query), request.clone(), deadline);
        let (executed, read) = match ran {
            Ok(ran) => ran,
            Err(QueryError::Fault(fault)) => return Err(Stop::Fault(fault)),
            Err(error @ QueryError::Interrupted(_)) => return Err(Stop::End(refused(&error))),
            // Other modules or rights wake all streams.
            Err(error) => {
                let refusal = self.updates.of(method, Err(refused(&error)));
                return Ok((Arc::new(Run::of(refusal)), true));
            }
        };
        if executed.outcome == Outcome::Refused(Refusal::LacksMetadata) {
            let why = "a new version of a module reads other headers";
            return Err(Stop::End(ServiceError::StreamEnded(why.into())));
        }
        let is_periodic =
            read.has_clock || executed.outcome == Outcome::Refused(Refusal::Backfilling);
        let run = Run {
            ranges: read.ranges,
            periodic: is_periodic.then(|| (self.view.index(), self.period_end_ms())),
            ..Run::of(self.updates.of(method, Ok(executed)))
        };
        Ok((Arc::new(run), read.has_caller))
    }
}

impl Watched {
    /// Notes a run whose result has so much `room`. Returns what the client gets, unless it has
    /// that already.
    fn take(&mut self, mut run: Arc<Run>, room: usize, updates: &dyn Updates) -> Option<Arc<Run>> {
        self.has_run = true;
        self.ranges = run.ranges.len();
        self.is_periodic = run.periodic.is_some();
        self.bytes = Some(run.result.len()).filter(|bytes| *bytes <= room);
        if self.bytes.is_none() {
            run = Arc::new(Run::of(updates.too_large(RESULTS_BYTES_MAX)));
        }
        let known = std::mem::replace(&mut self.digest, run.digest.clone());
        (known != run.digest).then_some(run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_without_memory_waits_for_one_range_around_the_reads_of_each_query() {
        let range =
            |start, end: Option<u8>| KeyRange { start: vec![start], end: end.map(|it| vec![it]) };
        let ranges = vec![range(4, Some(5)), range(1, Some(2)), range(9, None), range(7, Some(8))];
        let mut stream = StandingQuery {
            watched: [2, 0, 2].map(|ranges| Watched { ranges, ..Watched::default() }).into(),
            waits: Waits { ranges, ..Waits::default() },
            ..StandingQuery::default()
        };
        stream.widen();
        assert_eq!(stream.waits.ranges, [range(1, Some(5)), range(7, None)]);
        assert_eq!(Vec::from_iter(stream.watched.iter().map(|it| it.ranges)), [1, 0, 1]);
    }
}
