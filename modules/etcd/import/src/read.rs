//! Reads a store through etcd's API, a piece at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::{Context, Result, bail, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use tonic::Code;

use crate::connection::{ANSWER_BYTES_MAX, Connection, Failure};
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{
    LeaseLeasesRequest, LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest, WatchResponse,
};
use crate::proto::mvccpb::event::EventType;
use crate::proto::mvccpb::{Event, KeyValue};

/// The lowest key. As the end of a range, it means none.
pub(crate) const ZERO: [u8; 1] = [0];
/// Pages are large, because a server counts all remaining keys for each one.
const PAGE_KEYS_MAX: i64 = 4096;
pub(crate) const LEASES_AT_ONCE: usize = 16;

/// The number and the checksum of what was read.
#[derive(Default)]
pub(crate) struct Sum {
    pub(crate) count: u64,
    pub(crate) hasher: blake3::Hasher,
}

impl Sum {
    pub(crate) fn add(&mut self, item: &impl Message) {
        self.count += 1;
        self.hasher.update(&item.encode_length_delimited_to_vec());
    }
}

async fn probe(store: &Connection, revision: i64) -> Result<RangeResponse, Failure> {
    let key = ZERO.into();
    let request = RangeRequest { key, revision, count_only: true, ..Default::default() };
    store.call(store.server.range, request).await
}

pub(crate) async fn newest_revision(store: &Connection) -> Result<i64> {
    Ok(probe(store, 0).await?.header.context("an answer has no header")?.revision)
}

/// The oldest revision that is not compacted.
pub(crate) async fn oldest_revision(store: &Connection, newest: i64) -> Result<i64> {
    let (mut low, mut high) = (1, newest);
    while low < high {
        let middle = low.midpoint(high);
        match probe(store, middle).await {
            Ok(_) => high = middle,
            Err(Failure { code: Code::OutOfRange, .. }) => low = middle + 1,
            Err(failure) => return Err(failure.into()),
        }
    }
    Ok(low)
}

pub(crate) async fn lease_ids(store: &Connection) -> Result<BTreeSet<i64>> {
    // A member of etcd lists the leases that it knows. This read makes it catch up.
    probe(store, 0).await?;
    let listed: LeaseLeasesResponse =
        store.call("/etcdserverpb.Lease/LeaseLeases", LeaseLeasesRequest {}).await?;
    Ok(listed.leases.iter().map(|lease| lease.id).collect())
}

/// The granted seconds of each lease, by id.
pub(crate) async fn leases(store: &Connection) -> Result<BTreeMap<i64, i64>> {
    let granted = async |id| {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let lease: LeaseTimeToLiveResponse =
            store.call("/etcdserverpb.Lease/LeaseTimeToLive", request).await?;
        anyhow::Ok((id, lease.granted_ttl))
    };
    let answers = stream::iter(lease_ids(store).await?).map(granted).buffered(LEASES_AT_ONCE);
    let mut leases: BTreeMap<_, _> = answers.try_collect().await?;
    // The others have just ended.
    leases.retain(|_, seconds| *seconds > 0);
    Ok(leases)
}

/// One key at `revision`, or with 0 at the newest.
pub(crate) async fn key(store: &Connection, key: &[u8], revision: i64) -> Result<Option<KeyValue>> {
    let request = RangeRequest { key: key.into(), revision, ..Default::default() };
    Ok(store.call::<RangeResponse>(store.server.range, request).await?.kvs.pop())
}

/// Calls `each` with all keys at `revision`, in order.
pub(crate) async fn keys(
    store: &Connection,
    revision: i64,
    mut each: impl AsyncFnMut(KeyValue) -> Result<()>,
) -> Result<Sum> {
    let (key, range_end) = (ZERO.into(), ZERO.into());
    let mut request = RangeRequest { key, range_end, revision, limit: 8, ..Default::default() };
    let mut sum = Sum::default();
    loop {
        // A request can limit the number of keys, but not their size.
        let too_large = |failure: &Failure| {
            request.limit > 1 && matches!(failure.code, Code::OutOfRange | Code::ResourceExhausted)
        };
        let answer = store.call_until(store.server.range, request.clone(), too_large).await;
        let page: RangeResponse = match answer {
            Err(failure) if too_large(&failure) => {
                request.limit = (request.limit / 8).max(1);
                continue;
            }
            page => page?,
        };
        if page.encoded_len() < ANSWER_BYTES_MAX / 4 {
            request.limit = (request.limit * 2).min(PAGE_KEYS_MAX);
        }
        let last = page.kvs.last().filter(|_| page.more);
        let next = last.map(|last| [&last.key[..], &ZERO].concat());
        for kv in page.kvs {
            sum.add(&kv);
            each(kv).await?;
        }
        let Some(next) = next else { return Ok(sum) };
        request.key = next;
    }
}

/// Calls `each` with the events of `revisions`, in order. The last revision must have some.
pub(crate) async fn events(
    store: &Connection,
    revisions: RangeInclusive<i64>,
    prev_kv: bool,
    mut each: impl AsyncFnMut(Event) -> Result<()>,
) -> Result<Sum> {
    let (name, mut sum) = (&store.name, Sum::default());
    if revisions.is_empty() {
        return Ok(sum);
    }
    let create = WatchCreateRequest {
        key: ZERO.into(),
        range_end: ZERO.into(),
        start_revision: *revisions.start(),
        prev_kv,
        fragment: true,
        ..Default::default()
    };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    // etcd checks the token when it creates a watcher, and reports that only as a text.
    store.log_in().await?;
    let requests = stream::iter([request]).chain(stream::pending());
    let mut responses = store.stream(store.server.watch, requests).await?;
    let mut revision = 0;
    loop {
        let response: Option<WatchResponse> = store.in_time(responses.message()).await?;
        let response = response.with_context(|| format!("{name} has ended a watch"))?;
        ensure!(response.compact_revision == 0, "{name} was compacted meanwhile");
        ensure!(!response.canceled, "{name} has ended a watch: {}", response.cancel_reason);
        for event in response.events {
            revision = event.kv.as_ref().context("an event has no key")?.mod_revision;
            if revision > *revisions.end() {
                return Ok(sum);
            }
            sum.add(&event);
            each(event).await?;
        }
        // Only fragments split a revision.
        if revision == *revisions.end() && !response.fragment {
            return Ok(sum);
        }
    }
}

/// Returns the `leases` that have ended since the revision `newest`. Any other change is an error.
pub(crate) async fn expect_no_writes(
    source: &Connection,
    newest: i64,
    leases: &BTreeMap<i64, i64>,
) -> Result<BTreeSet<i64>> {
    let written = format!("stop the clients of {}, which has changed", source.name);
    let revisions = newest + 1..=newest_revision(source).await?;
    let left = lease_ids(source).await?;
    if let Some(id) = left.iter().find(|id| !leases.contains_key(id)) {
        bail!("{written}: the lease {id:016x} is new");
    }
    let ended = &leases.keys().copied().collect::<BTreeSet<_>>() - &left;
    events(source, revisions, true, async |event| {
        let has_expired = event.r#type() == EventType::Delete
            && event.prev_kv.is_some_and(|previous| ended.contains(&previous.lease));
        let kv = event.kv.unwrap_or_default();
        let (key, revision) = (kv.key.escape_ascii(), kv.mod_revision);
        ensure!(has_expired, "{written}: the key \"{key}\" in revision {revision}");
        Ok(())
    })
    .await?;
    Ok(ended)
}

/// Whether there is neither a key nor a lease.
pub(crate) async fn is_empty(store: &Connection) -> Result<bool> {
    let (key, range_end) = (ZERO.into(), ZERO.into());
    let request = RangeRequest { key, range_end, count_only: true, ..Default::default() };
    let keys: RangeResponse = store.call(store.server.range, request).await?;
    Ok(keys.count == 0 && lease_ids(store).await?.is_empty())
}
