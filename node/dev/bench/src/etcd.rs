//! Messages of etcd, with the fields that are needed. Its `PutRequest` begins like ours.

use balsa_client::load::{Request, Store};
use balsa_protocol::kvstore::PutRequest;
use bytes::Bytes;
use prost::Message;

pub(crate) const RANGE: &str = "etcdserverpb.KV/Range";
pub(crate) const TXN: &str = "etcdserverpb.KV/Txn";
pub(crate) const WATCH: &str = "etcdserverpb.Watch/Watch";

pub(crate) const STORE: Store = Store {
    put: "etcdserverpb.KV/Put",
    get: |key, serializable| {
        Request::new(RANGE, &RangeRequest { key, serializable, ..<_>::default() })
    },
};

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RangeRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) range_end: Bytes,
    #[prost(int64, tag = "3")]
    pub(crate) limit: i64,
    #[prost(int64, tag = "4")]
    pub(crate) revision: i64,
    #[prost(bool, tag = "7")]
    pub(crate) serializable: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) create: Option<WatchCreateRequest>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WatchCreateRequest {
    #[prost(bytes = "bytes", tag = "1")]
    pub(crate) key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) range_end: Bytes,
    #[prost(bool, tag = "6")]
    pub(crate) prev_kv: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Header {
    #[prost(int64, tag = "3")]
    pub(crate) revision: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct WatchResponse {
    #[prost(message, repeated, tag = "11")]
    pub(crate) events: Vec<Event>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Event {
    #[prost(message, optional, tag = "2")]
    pub(crate) kv: Option<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct KeyValue {
    #[prost(int64, tag = "3")]
    pub(crate) mod_revision: i64,
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) value: Bytes,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RangeResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<Header>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) kvs: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TxnRequest {
    #[prost(message, repeated, tag = "1")]
    pub(crate) compare: Vec<Compare>,
    #[prost(message, repeated, tag = "2")]
    pub(crate) success: Vec<RequestOp>,
    #[prost(message, repeated, tag = "3")]
    pub(crate) failure: Vec<RequestOp>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct TxnResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<Header>,
    #[prost(bool, tag = "2")]
    pub(crate) succeeded: bool,
    #[prost(message, repeated, tag = "3")]
    pub(crate) responses: Vec<ResponseOp>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Compare {
    #[prost(int64, tag = "2")]
    pub(crate) target: i64,
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) key: Bytes,
    #[prost(int64, optional, tag = "6")]
    pub(crate) mod_revision: Option<i64>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RequestOp {
    #[prost(message, optional, tag = "1")]
    pub(crate) range: Option<RangeRequest>,
    #[prost(message, optional, tag = "2")]
    pub(crate) put: Option<PutRequest>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct ResponseOp {
    #[prost(message, optional, tag = "1")]
    pub(crate) range: Option<RangeResponse>,
}

impl Compare {
    /// Holds if the key was last changed at this revision; with 0, if it does not exist.
    pub(crate) fn unchanged(key: Bytes, revision: i64) -> Self {
        const MOD_REVISION: i64 = 2;
        Self { target: MOD_REVISION, key, mod_revision: Some(revision) }
    }
}

impl RequestOp {
    pub(crate) fn get(key: Bytes) -> Self {
        Self { range: Some(RangeRequest { key, ..RangeRequest::default() }), put: None }
    }

    pub(crate) fn put(key: Bytes, value: Bytes) -> Self {
        Self { range: None, put: Some(PutRequest { key, value, ..PutRequest::default() }) }
    }
}

/// A transaction without conditions.
pub(crate) fn txn(operations: impl IntoIterator<Item = RequestOp>) -> Request {
    let success = operations.into_iter().collect();
    Request::new(TXN, &TxnRequest { success, ..TxnRequest::default() })
}
