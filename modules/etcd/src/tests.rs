//! Tests on the SDK's in-memory host. Those in `../tests` use etcd's own clients, and a real etcd.

mod compaction;
mod contenders;
mod import;
mod keys;
mod large;
mod leases;
mod model;
mod operators;
mod restores;
mod rights;
mod watchers;

use std::cell::Cell;
use std::fmt::Debug;
use std::time::Duration;

use balsa_sdk::testing::{Host, Live};
use balsa_sdk::{Bytes, Code, Status};

use crate::mvccpb::{Event, KeyValue};
use crate::rpc::request_op::Request;
use crate::rpc::watch_request::RequestUnion;
use crate::rpc::*;
use crate::{COLLECTIONS, Etcd, LIMITS, configure, error, init};

type Stream = Live<Option<WatchRequest>, WatchResponse>;

thread_local! {
    /// Lowered by tests, so that a few keys take several steps.
    pub(crate) static STEP_KEYS: Cell<usize> = const { Cell::new(2000) };
}

/// A host with helpers for common calls.
struct Store(Host);

impl Store {
    fn new() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[(&str, &str)]) -> Self {
        let mut host = Host::with(&COLLECTIONS);
        host.set_limits(LIMITS);
        host.set_now(Duration::from_secs(1_800_000_000));
        host.init(init).unwrap();
        host.configure(settings, configure).unwrap();
        Self(host)
    }

    fn pass(&mut self, seconds: u64) {
        self.0.advance(Duration::from_secs(seconds));
    }

    /// Returns the revision.
    fn put(&mut self, key: &str, value: &str) -> i64 {
        self.0.command(Etcd::put, put(key, value)).unwrap().header.unwrap().revision
    }

    fn attach(&mut self, key: &str, lease: i64) {
        self.0.command(Etcd::put, PutRequest { lease, ..put(key, "") }).unwrap();
    }

    fn delete(&mut self, key: &str, end: &str) -> DeleteRangeResponse {
        self.0.command(Etcd::delete_range, delete(key, end)).unwrap()
    }

    fn txn(&mut self, ops: impl IntoIterator<Item = Request>) -> Result<TxnResponse, Status> {
        self.0.command(Etcd::txn, txn(ops))
    }

    fn range(&mut self, request: RangeRequest) -> Result<RangeResponse, Status> {
        self.0.query(Etcd::range, request)
    }

    /// All keys at a revision, as text.
    fn at(&mut self, revision: i64) -> Result<String, Status> {
        Ok(show(&self.range(RangeRequest { revision, ..all() })?.kvs))
    }

    fn compact(&mut self, revision: i64) -> Result<(), Status> {
        self.0.command(Etcd::compact, CompactionRequest { revision, physical: false }).map(drop)
    }

    fn grant(&mut self, id: i64, ttl: i64) -> Result<LeaseGrantResponse, Status> {
        self.0.command(Etcd::lease_grant, LeaseGrantRequest { id, ttl })
    }

    fn read(&mut self, stream: &mut Stream) -> Vec<WatchResponse> {
        stream.next(&mut self.0).unwrap()
    }

    fn events(&mut self, stream: &mut Stream) -> Vec<Event> {
        self.read(stream).into_iter().flat_map(|response| response.events).collect()
    }

    fn size(&self) -> u64 {
        self.0.state().iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }

    fn rows(&self, map: &str) -> usize {
        self.0.state().keys().filter(|key| key.starts_with(map.as_bytes())).count()
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn put(key: &str, value: &str) -> PutRequest {
    PutRequest { key: bytes(key), value: bytes(value), ..Default::default() }
}

fn delete(key: &str, end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest { key: bytes(key), range_end: bytes(end), prev_kv: true }
}

fn range(key: &str, end: &str) -> RangeRequest {
    RangeRequest { key: bytes(key), range_end: bytes(end), ..Default::default() }
}

fn all() -> RangeRequest {
    range("\0", "\0")
}

fn txn(ops: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = ops.into_iter().map(|op| RequestOp { request: Some(op) }).collect();
    TxnRequest { success, ..Default::default() }
}

fn watcher(key: &str, end: &str, start_revision: i64) -> WatchCreateRequest {
    let (key, range_end) = (bytes(key), bytes(end));
    WatchCreateRequest { key, range_end, start_revision, prev_kv: true, ..Default::default() }
}

fn create(watcher: WatchCreateRequest) -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(watcher)) }
}

fn watch(watcher: WatchCreateRequest) -> Stream {
    Live::bidirectional(Etcd::watch, create(watcher))
}

fn show<'a>(kvs: impl IntoIterator<Item = &'a KeyValue>) -> String {
    let show = |kv: &KeyValue| format!("{}={}", kv.key.escape_ascii(), kv.value.escape_ascii());
    kvs.into_iter().map(show).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn fails(result: Result<impl Debug, Status>, error: error::Error) {
    assert_eq!(result.unwrap_err(), error.into());
}
