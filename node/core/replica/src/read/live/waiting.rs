//! The streams that wait.

use std::collections::{BTreeMap, BTreeSet};
use std::iter;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;
use std::time::Instant;

use balsa_engine::state_machine::Changes;
use balsa_engine::storage::keys::after_prefix;
use balsa_engine::wasm::KeyRange;

use super::{Client, Party, Problem, StandingQuery};
use crate::service::ServiceError;

type Index = BTreeMap<Vec<u8>, BTreeSet<u64>>;

/// Indexes streams by the keys they wait for, so that a change is not compared with each stream.
/// The indexes have numbers of queries: to compare two queries can take as long as their ranges.
#[derive(Default)]
pub(super) struct Waiting {
    /// Changes up to this index have woken the streams that wait for them.
    pub(super) index: u64,
    /// With the number of each query.
    clients: BTreeMap<Arc<StandingQuery>, (u64, Vec<Client>)>,
    queries: BTreeMap<u64, Arc<StandingQuery>>,
    /// Queries that wait for a single key.
    keys: Index,
    /// Queries that wait for all keys with a prefix.
    prefixes: Index,
    /// Queries that wait for other ranges, by the [`stem`] of each.
    ranges: Index,
    /// Queries that wait for a signal that has not come yet, by its key.
    signals: Index,
    /// Queries that wait for a log time, after that time.
    times: BTreeSet<(u64, u64)>,
}

impl Waiting {
    pub(super) fn add(&mut self, query: Arc<StandingQuery>, clients: Vec<Client>) {
        let &mut (number, ref mut all) = self.clients.entry(query.clone()).or_insert_with(|| {
            let number = self.queries.last_key_value().map_or(0, |(last, _)| last + 1);
            self.queries.insert(number, query.clone());
            (number, Vec::new())
        });
        all.extend(clients);
        for range in &query.waits.ranges {
            let (index, key) = self.index_of(range);
            index.entry(key.to_vec()).or_default().insert(number);
        }
        if let Some(until_ms) = query.waits.until_ms {
            self.times.insert((until_ms, number));
        }
    }

    pub(super) fn remove(&mut self, query: &Arc<StandingQuery>) -> Vec<Client> {
        let Some((number, clients)) = self.clients.remove(query) else { return Vec::new() };
        for range in &query.waits.ranges {
            let (index, key) = self.index_of(range);
            if let Some(queries) = index.get_mut(key) {
                queries.remove(&number);
                if queries.is_empty() {
                    index.remove(key);
                }
            }
        }
        self.queries.remove(&number);
        if let Some(until_ms) = query.waits.until_ms {
            self.times.remove(&(until_ms, number));
        }
        clients
    }

    /// The party of a client of a waiting query.
    pub(super) fn party_of(&self, query: &Arc<StandingQuery>) -> Party {
        self.clients.get(query).and_then(|(_, all)| all.first()).map_or(0, |client| client.party)
    }

    /// Where queries that wait for a range are kept, and under which key.
    fn index_of<'a>(&mut self, range: &'a KeyRange) -> (&mut Index, &'a [u8]) {
        let KeyRange { start, end } = range;
        match end.as_ref().and_then(|end| end.strip_prefix(&start[..])) {
            Some([]) => (&mut self.signals, start),
            Some([0]) => (&mut self.keys, start),
            _ if *end == after_prefix(start) => (&mut self.prefixes, start),
            _ => (&mut self.ranges, stem(range)),
        }
    }

    fn numbered(&self, numbers: BTreeSet<u64>) -> Vec<Arc<StandingQuery>> {
        numbers.iter().map(|number| self.queries[number].clone()).collect()
    }

    /// The queries whose signal is among these changes. They go on waiting for all else.
    pub(super) fn signalled(&mut self, changes: &[Arc<Changes>]) -> Vec<Arc<StandingQuery>> {
        let keys = changes.iter().filter_map(|changes| changes.keys()).flatten();
        let signalled = keys.filter_map(|key| self.signals.remove(key)).flatten().collect();
        self.numbered(signalled)
    }

    /// The waiting query of the client with this inbox, if the inbox has a message.
    pub(super) fn with_message(&self, inbox: u64) -> Option<Arc<StandingQuery>> {
        let first = Arc::new(StandingQuery { inbox, ..StandingQuery::default() });
        let (query, (_, clients)) = self.clients.range(first..).next()?;
        let has_message = query.inbox == inbox && clients.iter().any(Client::has_message);
        has_message.then(|| query.clone())
    }

    /// The queries that wait for some of these changes, or for a time up to now.
    pub(super) fn concerned(
        &self,
        changes: Option<Vec<Arc<Changes>>>,
        time_ms: u64,
    ) -> Vec<Arc<StandingQuery>> {
        let all = || self.clients.keys().cloned().collect();
        let Some(changes) = changes else { return all() };
        let due = self.times.iter().take_while(|(until_ms, _)| *until_ms <= time_ms);
        let mut concerned: BTreeSet<u64> = due.map(|(_, number)| *number).collect();
        for changes in changes {
            let Some(keys) = changes.keys() else { return all() };
            let mut stems = BTreeMap::new();
            for key in keys {
                concerned.extend(self.for_key(key));
                stems.extend(prefixes_of(&self.ranges, key));
            }
            let near: BTreeSet<_> = stems.into_values().flatten().collect();
            concerned.extend(near.into_iter().filter(|it| self.queries[*it].concerns(&changes)));
        }
        self.numbered(concerned)
    }

    /// Whether a query may wait for some of these changes, or for a time up to now. Commands wait
    /// for the answer, so it does not look at each query.
    pub(super) fn may_concern(&self, changes: Option<Vec<Arc<Changes>>>, time_ms: u64) -> bool {
        let is_due = self.times.first().is_some_and(|(until_ms, _)| *until_ms <= time_ms);
        let has_candidate = |key: &Vec<u8>| {
            self.for_key(key).next().is_some()
                || self.signals.contains_key(key)
                || prefixes_of(&self.ranges, key).next().is_some()
        };
        let is_changed =
            |changes: &Arc<Changes>| changes.keys().is_none_or(|mut keys| keys.any(has_candidate));
        is_due || changes.is_none_or(|all| all.iter().any(is_changed))
    }

    /// The queries in `keys` and `prefixes` that wait for `key`.
    fn for_key<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a u64> {
        let prefixes = prefixes_of(&self.prefixes, key).map(|(_, queries)| queries);
        self.keys.get(key).into_iter().chain(prefixes).flatten()
    }

    pub(super) fn tidy(&mut self, problem: Option<&Problem>) {
        let now = Instant::now();
        let end = |query: &StandingQuery, client: &Client| match problem {
            Some(Problem { why, ends_all }) if *ends_all || !query.is_lasting => {
                Some(ServiceError::StreamEnded(format!("the node is not ready: {why}")))
            }
            _ => {
                let is_late = client.deadline.is_some_and(|deadline| deadline <= now);
                is_late.then_some(ServiceError::Deadline)
            }
        };
        let mut left = Vec::new();
        for (query, (_, clients)) in &mut self.clients {
            clients.retain(|client| match end(query, client) {
                Some(error) => {
                    client.sender.end(Err(error));
                    false
                }
                None => !client.sender.is_gone(),
            });
            if clients.is_empty() {
                left.push(query.clone());
            }
        }
        for query in &left {
            self.remove(query);
        }
    }
}

/// A long prefix that all keys in a range have.
fn stem(KeyRange { start, end }: &KeyRange) -> &[u8] {
    let Some(end) = end else { return &[] };
    let shared = start.iter().zip(end).take_while(|(a, b)| a == b).count();
    // A later page of a prefix ends right after that prefix.
    let longer = start.get(..=shared).filter(|it| after_prefix(it).as_ref() == Some(end));
    longer.unwrap_or(&start[..shared])
}

/// The entries of `index` that begin `key`.
fn prefixes_of<'a>(
    index: &'a Index,
    key: &'a [u8],
) -> impl Iterator<Item = (&'a Vec<u8>, &'a BTreeSet<u64>)> {
    let mut rest = Some(key);
    // Each prefix of `rest` in the map is also a prefix of the last entry up to `rest`. So the
    // search goes on with what both have in common.
    iter::from_fn(move || {
        loop {
            let up_to_rest = (Unbounded, Included(rest?));
            let (prefix, queries) = index.range::<[u8], _>(up_to_rest).next_back()?;
            let shared = prefix.iter().zip(rest?).take_while(|(a, b)| a == b).count();
            if shared == prefix.len() {
                rest = shared.checked_sub(1).map(|shorter| &key[..shorter]);
                return Some((prefix, queries));
            }
            rest = Some(&key[..shared]);
        }
    })
}

#[cfg(test)]
mod tests {
    use balsa_engine::wasm::Waits;
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_queries_that_wait_for_a_key_are_found(
            ranges in vec((vec(253u8.., 0..4), 0..4usize, vec(253u8.., 0..4)), 0..20),
            key in vec(253u8.., 0..5),
        ) {
            let mut waiting = Waiting::default();
            let queries: Vec<_> = ranges.into_iter().map(|(start, kind, end)| {
                let end = match kind {
                    0 => Some([&start[..], &[0]].concat()),
                    1 => after_prefix(&start),
                    2 => Some(end),
                    _ => None,
                };
                let waits = Waits { ranges: vec![KeyRange { start, end }], ..Waits::default() };
                Arc::new(StandingQuery { waits, ..StandingQuery::default() })
            }).collect();
            queries.iter().for_each(|query| waiting.add(query.clone(), Vec::new()));
            let waits = |query: &Arc<StandingQuery>| {
                let KeyRange { start, end } = &query.waits.ranges[0];
                *start <= key && end.as_ref().is_none_or(|end| key < *end)
            };
            let indexed = waiting.numbered(waiting.for_key(&key).copied().collect());
            let near = prefixes_of(&waiting.ranges, &key).flat_map(|(_, queries)| queries);
            let others = waiting.numbered(near.copied().collect()).into_iter().filter(waits);
            let found: BTreeSet<_> = others.chain(indexed).collect();
            let expected = queries.iter().filter(|query| waits(query)).cloned();
            prop_assert_eq!(found, expected.collect::<BTreeSet<_>>());
            queries.iter().for_each(|query| drop(waiting.remove(query)));
            prop_assert!(waiting.prefixes.is_empty() && waiting.ranges.is_empty());
            prop_assert!(waiting.signals.is_empty() && waiting.keys.is_empty());
            prop_assert!(waiting.queries.is_empty());
        }
    }
}
